//! Keeps hold of the processes of supervised commands, even if raftctl is killed.
//!
//! raftctl adopts their orphans as a child subreaper. That ends with raftctl, so they also have a mark: a huge random
//! number as their soft limit of file locks. Linux does not enforce this limit, but each process inherits it, and
//! `/proc` shows it. A cgroup or a PID namespace would need privileges. A subreaper between raftctl and the command
//! would change the parent of the command, and scripts rely on that.
//!
//! The guard is this program, started once more under the name [`NAME`]. It reads the identity of each command from a
//! pipe. When the pipe ends with raftctl, it kills their family.
//!
//! # Caveats
//!
//! `su` and `sudo` may reset the limits. If such a process also loses its parent, only adoption finds it. So the guard
//! notes the family now and then, and misses such a process if it is newer. A raftctl that has other children never
//! finds it.

use std::{
    ffi::OsString,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, ChildStdin, Command, ExitCode, Stdio},
    sync::{
        OnceLock,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use rustix::process::Pid;

use super::{
    CURRENT_EXE, PAUSE,
    family::Family,
    has_children,
    process::{Identity, Process},
};
use crate::output::{self, error::reason};

/// The name of the guard process.
const NAME: &str = "raftctl-guard";

/// The name of the process that starts the guard and exits.
const LAUNCHER: &str = "raftctl-launcher";

/// The pauses of the guard between two searches. They grow, because most daemons start with their command.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The side of raftctl.
#[derive(Default)]
pub(super) struct Guard {
    mark: Option<u64>,
    /// This process, if each child of it comes from a command.
    adopter: Option<Identity>,
    pipe: Option<ChildStdin>,
}

impl Guard {
    /// Returns the guard of this program. The first call starts it.
    pub(super) fn get() -> &'static Self {
        static GUARD: OnceLock<Guard> = OnceLock::new();
        GUARD.get_or_init(|| {
            let mut guard = Self::default();
            if let Some(own) = Process::current()
                && let Err(error) = guard.start(own.identity)
            {
                let reason = reason(&error);
                output::warning(&format!(
                    "if raftctl is killed, processes of CMD may continue: {reason}"
                ));
            }
            guard
        })
    }

    /// Sets up as much as the system permits.
    fn start(&mut self, own: Identity) -> io::Result<()> {
        // A limit has the width of an address.
        let mark = rand::random_range(usize::MAX / 4..usize::MAX / 2) as u64;
        let marked = with_mark(Some(mark), || ()).map(|()| self.mark = Some(mark));
        // Process 1 adopts strangers, too, and all processes end with it.
        if own.id.is_init() {
            return Ok(());
        }
        // A shell that replaces itself leaves its children to this program.
        let adopter = (!has_children()).then_some(own);
        // The guard must have lost its parent before this program adopts orphans.
        let launched = launch(mark, adopter).map(|pipe| self.pipe = pipe);
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(own.id))?;
        self.adopter = adopter;
        launched.and(marked)
    }

    /// Starts a command with the mark.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        let started = match self.mark {
            Some(mark) => with_mark(Some(mark), || command.spawn())??,
            None => command.spawn()?,
        };
        let process = Process::read(Pid::from_child(&started));
        if let (Some(mut pipe), Some(process)) = (self.pipe.as_ref(), process) {
            // Somebody may have killed the guard.
            let _ = pipe.write_all(format!("{}\n", process.identity).as_bytes());
        }
        Ok(started)
    }

    /// Returns the family of a command.
    pub(super) fn family(&self) -> Family {
        Family::whole(self.mark, self.adopter)
    }
}

/// Starts the guard, and returns its pipe. It is no child, so whoever kills the children of raftctl spares it.
fn launch(mark: u64, adopter: Option<Identity>) -> io::Result<Option<ChildStdin>> {
    let mut launcher = Command::new(CURRENT_EXE);
    launcher.arg0(LAUNCHER).arg(mark.to_string());
    launcher.args(adopter.map(|it| it.to_string()));
    launcher
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // Neither Ctrl-C nor the guard of a raftctl that has started this one must end it.
    let mut launcher = with_mark(None, || launcher.process_group(0).spawn())??;
    let pipe = launcher.stdin.take();
    if !launcher.wait()?.success() {
        return Err(io::Error::other("the guard does not start"));
    }
    Ok(pipe)
}

/// Calls a function while this process has another mark, or none. A process that it starts inherits that.
#[cfg(target_os = "linux")]
fn with_mark<T>(mark: Option<u64>, start: impl FnOnce() -> T) -> io::Result<T> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let own = getrlimit(Resource::Locks);
    let current = mark.or(own.maximum);
    if setrlimit(Resource::Locks, Rlimit { current, ..own }).is_err() && mark.is_some() {
        return Err(io::Error::other(
            "the hard limit of file locks (`ulimit -Hx`) is not unlimited",
        ));
    }
    let started = start();
    // The old limit is within the same hard limit.
    let _ = setrlimit(Resource::Locks, own);
    Ok(started)
}

#[cfg(not(target_os = "linux"))]
fn with_mark<T>(_: Option<u64>, _: impl FnOnce() -> T) -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Runs the guard or its launcher, if the program was started as one.
pub(crate) fn run(arguments: &[OsString]) -> Option<ExitCode> {
    let (name, arguments) = arguments.split_first()?;
    if name == LAUNCHER {
        let guard = Command::new(CURRENT_EXE).arg0(NAME).args(arguments).spawn();
        return Some(guard.map_or(ExitCode::FAILURE, |_| ExitCode::SUCCESS));
    }
    if name != NAME {
        return None;
    }
    let mut arguments = arguments.iter().filter_map(|it| it.to_str());
    let mark = arguments.next()?.parse().ok()?;
    let mut family = Family::whole(Some(mark), arguments.next().and_then(Identity::parse));
    follow(&mut family);
    while family.kill() {
        thread::sleep(PAUSE);
    }
    Some(ExitCode::SUCCESS)
}

/// Keeps a family current until raftctl ends.
fn follow(family: &mut Family) {
    let (sender, commands) = mpsc::channel();
    thread::spawn(move || {
        let mut lines = io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    let mut pause = LONGEST_PAUSE;
    loop {
        match commands.recv_timeout(pause) {
            Ok(command) => {
                family.extend(Identity::parse(&command));
                pause = FIRST_PAUSE;
            }
            Err(RecvTimeoutError::Timeout) => {
                family.search();
                pause = LONGEST_PAUSE.min(2 * pause);
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
