//! The things that can notice a removal: a seed, or any other test. Each runs in its own process.

use std::{
    env, fmt, fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;

use crate::{
    harness::simulation::{Launcher, Outcome},
    scenarios::bad_days::search::on_all_cores,
};

/// Tests mostly wait, so this many share a core.
const TESTS_PER_CORE: usize = 3;

pub(super) enum Case {
    Seed(u64),
    Test {
        program: PathBuf,
        /// The folder of its package.
        folder: PathBuf,
        name: String,
    },
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seed(seed) => write!(f, "seed {seed}"),
            Self::Test { name, .. } => f.write_str(name),
        }
    }
}

impl Case {
    /// Returns the tests that are not ignored. `SIMULATE_BUILD` names the output of `cargo test --no-run`, as JSON.
    pub(super) fn all_tests() -> Vec<Self> {
        let build = env::var_os("SIMULATE_BUILD").expect("SIMULATE_BUILD names a file");
        let build = fs::read_to_string(build).expect("the output of Cargo");
        let messages = build
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));

        let mut tests = Vec::new();
        for message in messages.filter(|it| it["profile"]["test"] == true) {
            let program = Path::new(message["executable"].as_str().expect("a program"));
            let manifest = Path::new(message["manifest_path"].as_str().expect("a manifest"));

            let ignored = list(program, &["--ignored"]);
            let names = list(program, &[]).into_iter();
            tests.extend(
                names
                    .filter(|it| !ignored.contains(it))
                    .map(|name| Self::Test {
                        program: program.to_owned(),
                        folder: manifest.with_file_name(""),
                        name,
                    }),
            );
        }
        tests
    }

    /// Runs it with another variable in its environment, and ends it at a `limit` of real time.
    pub(super) fn run(
        &self,
        launcher: &Launcher,
        variable: (&str, &str),
        limit: Duration,
    ) -> Outcome {
        let (program, folder, name) = match self {
            Self::Seed(seed) => return launcher.run_with(*seed, &[variable], limit),
            Self::Test {
                program,
                folder,
                name,
            } => (program, folder, name),
        };

        // A test that hangs must take its members with it.
        let mut command = Command::new(program);
        command
            .args([name, "--exact"])
            .current_dir(folder)
            .process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut child = command.envs([variable]).spawn().expect("the test starts");

        let began = Instant::now();
        while child.try_wait().expect("status").is_none() {
            if began.elapsed() > limit {
                kill_process_group(Pid::from_child(&child), Signal::KILL).expect("kill");
            }
            thread::sleep(Duration::from_millis(10));
        }

        Outcome {
            has_passed: child.wait().expect("status").success(),
            story: String::new(),
            took: began.elapsed(),
        }
    }
}

/// Returns the names of the tests in a program.
fn list(program: &Path, flags: &[&str]) -> Vec<String> {
    let listed = Command::new(program).arg("--list").args(flags).output();
    let listed = String::from_utf8(listed.expect("a list").stdout).expect("UTF-8");

    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    names.map(str::to_owned).collect()
}

/// The kind of all cases in a survey.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Seeds,
    Tests,
}

impl Kind {
    /// Calls `run` with items, as many at once as suits cases of this kind.
    pub(super) fn spread<T>(self, items: impl Iterator<Item = T> + Send, run: impl Fn(T) + Sync) {
        if self == Self::Seeds {
            return on_all_cores(items, |item| {
                run(item);
                true
            });
        }

        let items = Mutex::new(items);
        let next = || items.lock().next();
        let cores = thread::available_parallelism().map_or(1, usize::from);
        thread::scope(|scope| {
            for _ in 0..TESTS_PER_CORE * cores {
                scope.spawn(|| std::iter::from_fn(next).for_each(&run));
            }
        });
    }
}
