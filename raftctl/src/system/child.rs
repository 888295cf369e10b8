//! Runs a command, and stops everything that it has started.
//!
//! A shell starts other programs, which continue when the shell exits. All of them inherit its
//! environment. So a mark there identifies them, even if they have left the process group or the
//! terminal. The command stays in the foreground of the terminal, so Ctrl-C and job control work.
//!
//! If raftctl is killed, a guard stops the marked processes: this program, started once more under
//! the name [`GUARD`].
//!
//! # Caveats
//!
//! - A process that clears its environment, or runs as another user, is not found.
//! - Systems without `/proc` know only the command itself, and have no guard.

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, Read},
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{self, Command, ExitCode, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, test_kill_process, waitpid};
#[cfg(target_os = "linux")]
use rustix::process::{getpid, set_child_subreaper};
use tokio::io::AsyncWriteExt;

use super::signals::{ended_by, is_from_terminal};
use crate::output::Exit;

/// The environment variable with the marks, separated by colons: a command that runs under raftctl
/// may start raftctl.
const VARIABLE: &str = "RAFTCTL_TETHER";

/// The name of the guard process.
const GUARD: &str = "raftctl-guard";

/// This program, even if its file was replaced.
const CURRENT_EXE: &str = "/proc/self/exe";

/// The pause between two searches for processes that are about to exit.
const PAUSE: Duration = Duration::from_millis(20);

/// How long to wait until the ids of stopped processes are free.
const REAPED: Duration = Duration::from_millis(500);

/// A running command.
pub(crate) struct Child {
    child: tokio::process::Child,
    mark: String,
    /// Processes that were sent a signal.
    signalled: Vec<Pid>,
    /// The guard stops all processes when its stdin is closed. The runtime then reaps it.
    _guard: Option<tokio::process::Child>,
}

impl Child {
    /// Starts a command. If the child is dropped, the command continues.
    ///
    /// # Errors
    /// If the command does not exist or cannot run.
    pub(crate) fn start(mut command: Command) -> io::Result<Self> {
        // Process ids are reused, but not at the same time.
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let mark = format!("{}-{}", process::id(), now.as_nanos());
        let marks = match env::var(VARIABLE) {
            Ok(outer) => format!("{outer}:{mark}"),
            Err(_) => mark.clone(),
        };
        command.env(VARIABLE, marks);
        Ok(Self {
            child: tokio::process::Command::from(command).spawn()?,
            mark,
            signalled: Vec::new(),
            _guard: None,
        })
    }

    /// Starts a command with this input on stdin.
    ///
    /// # Errors
    /// As [`Child::start`].
    pub(crate) fn start_with(mut command: Command, input: &[u8]) -> io::Result<Self> {
        command.stdin(Stdio::piped());
        let mut started = Self::start(command)?;
        if let Some(mut stdin) = started.child.stdin.take() {
            let input = input.to_vec();
            // The command need not read everything.
            tokio::spawn(async move { stdin.write_all(&input).await });
        }
        Ok(started)
    }

    /// Starts a guard, and adopts the processes that the command leaves behind.
    ///
    /// # Errors
    /// If the guard cannot be started.
    pub(crate) fn guard(&mut self) -> io::Result<()> {
        // Orphaned processes become children of this program, which then releases their ids.
        #[cfg(target_os = "linux")]
        set_child_subreaper(Some(getpid()))?;
        self.start_guard()
    }

    /// Starts a guard: nothing that the command has started outlives this program.
    ///
    /// A command that runs for days needs this alone, because only [`Child::stop`] reaps adopted processes.
    ///
    /// # Errors
    /// If the guard cannot be started.
    pub(crate) fn start_guard(&mut self) -> io::Result<()> {
        if Path::new(CURRENT_EXE).exists() {
            let mut guard = tokio::process::Command::new(CURRENT_EXE);
            guard.arg0(GUARD).arg(&self.mark);
            guard
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            // Ctrl-C must not end it.
            self._guard = Some(guard.process_group(0).spawn()?);
        }
        Ok(())
    }

    /// Waits until the command exits. Cancel safe.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Returns the command and everything that it has started, if they still run.
    fn processes(&self) -> Vec<Pid> {
        let mut processes = marked(&self.mark);
        processes.extend(self.id().filter(|id| !processes.contains(id)));
        processes
    }

    fn id(&self) -> Option<Pid> {
        Pid::from_raw(self.child.id()?.try_into().ok()?)
    }

    /// Sends a signal to the command alone.
    pub(crate) fn send_to_command(&self, signal: Signal) {
        if let Some(id) = self.id() {
            // It may have exited.
            let _ = kill_process(id, signal);
        }
    }

    /// Sends a signal to the command and everything that it has started.
    pub(crate) fn send(&mut self, signal: Signal) {
        for process in self.processes() {
            // It may have exited.
            let _ = kill_process(process, signal);
            self.signalled.push(process);
        }
    }

    /// Stops the command and everything that it has started: with SIGTERM, and after `grace` with
    /// SIGKILL.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub(crate) async fn stop(&mut self, grace: Duration) -> io::Result<()> {
        let deadline = Instant::now() + grace;
        self.send(Signal::TERM);
        loop {
            self.child.try_wait()?;
            if self.processes().is_empty() {
                break;
            }
            if Instant::now() >= deadline {
                self.send(Signal::KILL);
            }
            tokio::time::sleep(PAUSE).await;
        }
        // An exited process keeps its id until its parent reaps it, and others may look for the id.
        let deadline = Instant::now() + REAPED;
        let is_reaped = |process: &Pid| {
            let reaped = waitpid(Some(*process), WaitOptions::NOHANG);
            matches!(reaped, Ok(Some(_))) || test_kill_process(*process).is_err()
        };
        while !self.signalled.iter().all(is_reaped) && Instant::now() < deadline {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Forwards a signal. On a terminal, the command has already received Ctrl-C.
    pub(crate) fn pass_on(&mut self, caught: Signal) {
        if !is_from_terminal(caught) {
            self.send(caught);
        }
    }
}

/// Returns the processes with a mark in their environment.
fn marked(mark: &str) -> Vec<Pid> {
    let has_mark = |id: &i32| {
        let environment = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
        let environment = String::from_utf8_lossy(&environment);
        let mut variables = environment.split('\0').filter_map(|it| it.split_once('='));
        variables.any(|(name, marks)| name == VARIABLE && marks.split(':').any(|it| it == mark))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(has_mark).filter_map(Pid::from_raw).collect()
}

/// Runs the guard if the program was started as one.
pub(crate) fn run_guard(arguments: &[OsString]) -> Option<ExitCode> {
    let [name, mark] = arguments else {
        return None;
    };
    if name != GUARD {
        return None;
    }
    // The pipe ends with the process at its other end.
    let _ = io::stdin().read(&mut [0]);
    loop {
        let processes = marked(&mark.to_string_lossy());
        if processes.is_empty() {
            return Some(ExitCode::SUCCESS);
        }
        for process in processes {
            let _ = kill_process(process, Signal::KILL);
        }
        thread::sleep(PAUSE);
    }
}

/// Returns the exit code of a command, or the one that shells use for its signal.
pub(crate) fn exit_code(status: ExitStatus) -> Exit {
    let signal = status.signal().map(ended_by);
    let code = status.code().and_then(|code| code.try_into().ok());
    code.map(Exit).or(signal).unwrap_or(Exit(u8::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn the_exit_code_is_that_of_the_command_or_of_its_signal() {
        for (script, code) in [("exit 3", 3), ("kill -9 $$", 137)] {
            let mut child = Child::start(shell(script)).unwrap();
            assert_eq!(exit_code(child.wait().await.unwrap()), Exit(code));
        }
        // The command need not read its input.
        let mut child = Child::start_with(shell("exit 0"), &[b'x'; 300_000]).unwrap();
        assert!(child.wait().await.unwrap().success());
    }

    #[tokio::test]
    async fn everything_that_a_command_has_started_is_stopped() {
        // One process has left its shell, and one ignores SIGTERM.
        let script = "sleep 60 & (trap '' TERM; sleep 60; sleep 60) & exit 3";
        let mut child = Child::start(shell(script)).unwrap();
        assert_eq!(exit_code(child.wait().await.unwrap()), Exit(3));
        assert!(!child.processes().is_empty());
        child.stop(Duration::from_millis(100)).await.unwrap();
        assert!(child.processes().is_empty());
    }
}
