//! Runs each simulation in [its own process](simulator::isolate), and collects its story.

use std::{
    fs::{self, File},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use futures::{FutureExt, future::LocalBoxFuture};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{machine, tell};
use crate::harness::{SEED, seed};

/// This variable names a deliberate bug that all members have.
pub(crate) const BUG: &str = "RAFTNODE_BUG";

/// A run that takes this much real time hangs.
pub(crate) const HANGS: Duration = Duration::from_secs(600);

/// These settings keep freed memory at hand. Only one thread runs at a time, so one arena is enough.
const ALLOCATOR: [&str; 4] = [
    "glibc.malloc.arena_max=1",
    "glibc.malloc.tcache_count=200",
    "glibc.malloc.mmap_threshold=16777216",
    "glibc.malloc.trim_threshold=268435456",
];

/// The start of the last line of a story.
const END: &str = "the run ends with the fingerprint";

/// Starts runs of one test.
pub(crate) struct Launcher {
    test: String,
}

/// The result of a run.
pub(crate) struct Outcome {
    pub(crate) has_passed: bool,
    /// All that the run has printed.
    pub(crate) story: String,
    /// The real time that it took.
    pub(crate) took: Duration,
}

impl Outcome {
    /// Returns the simulated time of a run that has passed.
    pub(crate) fn simulated(&self) -> Option<Duration> {
        let (seconds, _) = self.story.lines().last()?.trim().split_once(' ')?;
        seconds.parse().ok().map(Duration::from_secs_f64)
    }
}

/// Calls `launch`, which may run `test` with any seeds.
pub(crate) fn run_many(test: impl AsyncFnOnce() + Send, launch: impl FnOnce(&Launcher)) {
    let test = Box::new(move || async move { test().await }.boxed_local());
    run_erased(test, Box::new(launch));
}

/// Has no type parameters, so that the code of a thread and a runtime is not compiled again for each test.
fn run_erased<'a>(
    test: Box<dyn FnOnce() -> LocalBoxFuture<'a, ()> + Send + 'a>,
    launch: Box<dyn FnOnce(&Launcher) + '_>,
) {
    if !simulator::is_isolated() {
        let test = thread::current().name().expect("a test").to_owned();
        return launch(&Launcher { test });
    }
    // All members share this limit.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    setrlimit(Resource::Nofile, Rlimit { current, maximum }).expect("limit");
    // Only one thread runs at a time, and passing the turn is much quicker within a core.
    let mut cores = rustix::thread::CpuSet::new();
    cores.set(rustix::thread::sched_getcpu());
    rustix::thread::sched_setaffinity(None, &cores).expect("core");
    machine::prepare();
    simulator::run(seed(), || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("runtime");
        runtime.block_on(test());
        tell(format_args!("{END} {:016x}", simulator::fingerprint()));
    });
}

impl Launcher {
    pub(crate) fn run(&self, seed: u64) -> Outcome {
        self.run_with(seed, &[], HANGS)
    }

    /// Runs a seed with more variables in its environment, and ends it at a `limit` of real time.
    pub(crate) fn run_with(
        &self,
        seed: u64,
        variables: &[(&str, &str)],
        limit: Duration,
    ) -> Outcome {
        // The names of temporary files follow from the seed, so runs must not share a folder.
        let folder = tempfile::tempdir().expect("temporary directory");
        let (began, story) = (Instant::now(), folder.path().join("story"));
        let mut child = simulator::isolate(&self.test)
            .env(SEED, seed.to_string())
            .envs(variables.iter().copied())
            // Otherwise TLS mixes the instructions RDRAND and RDSEED of x86 into its random numbers.
            .env("OPENSSL_ia32cap", "~0x4000000000000000:~0x40000")
            .env("GLIBC_TUNABLES", ALLOCATOR.join(":"))
            .env("TMPDIR", folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&story).expect("file"))
            .spawn()
            .expect("the test starts");
        let status = loop {
            match child.try_wait().expect("status") {
                None if began.elapsed() < limit => thread::sleep(Duration::from_millis(10)),
                None => child.kill().expect("kill"),
                Some(status) => break status,
            }
        };
        let story = String::from_utf8_lossy(&fs::read(story).expect("story")).into_owned();
        let mut story = story.replace(folder.path().to_str().expect("UTF-8"), "TMPDIR");
        let has_passed = status.success() && story.contains(END);
        if !has_passed {
            story += &format!(
                "the run has ended after {:.0?} with {status}\n",
                began.elapsed()
            );
        }
        Outcome {
            has_passed,
            story,
            took: began.elapsed(),
        }
    }
}
