//! Runs a command, forwards signals to it, and stops the processes that it has started.
//!
//! The command is a direct child, and stays in the process group of raftctl. So it keeps the terminal, Ctrl-C and job
//! control. [`family`] finds its processes, and [`guard`] kills them if raftctl is killed.
//!
//! # Caveats
//!
//! - A [`Child`] reaps all children of this program, so no other code may wait for one while it exists.
//! - Systems without the `/proc` of Linux know only the command itself, and have no guard.

mod family;
pub(crate) mod guard;
mod process;

use std::{
    cell::{Cell, RefCell},
    io,
    os::unix::process::ExitStatusExt,
    process::{Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::{
    io::AsyncWriteExt,
    process::ChildStdin,
    signal::unix::{self, SignalKind},
    time::sleep,
};

use super::signals::{Caught, Signals, ended_by};
use crate::output::{self, Exit};
use family::Family;
use guard::Guard;
use process::Process;

/// The pause between two looks at processes that are about to exit.
const PAUSE: Duration = Duration::from_millis(20);

/// A running command. If it is dropped, the command continues.
pub(crate) struct Child {
    /// It cannot be reused until the command is reaped, which sets `status`.
    id: Pid,
    status: Cell<Option<ExitStatus>>,
    family: RefCell<Family>,
    exits: unix::Signal,
    interruption: Option<Signal>,
}

impl Child {
    /// Starts a command that may leave daemons behind. Nothing stops them.
    ///
    /// # Errors
    /// If the command does not exist or cannot run.
    pub(crate) fn start(mut command: Command) -> io::Result<Self> {
        let exits = unix::signal(SignalKind::child())?;
        Ok(Self::new(&command.spawn()?, Family::attached(), exits))
    }

    /// Like [`Child::start`], with this input on stdin.
    ///
    /// # Errors
    /// As [`Child::start`].
    pub(crate) fn start_with(mut command: Command, input: &[u8]) -> io::Result<Self> {
        let exits = unix::signal(SignalKind::child())?;
        let mut started = command.stdin(Stdio::piped()).spawn()?;
        if let Some(stdin) = started.stdin.take() {
            let (mut stdin, input) = (ChildStdin::from_std(stdin)?, input.to_vec());
            // The command need not read everything.
            tokio::spawn(async move { stdin.write_all(&input).await });
        }
        Ok(Self::new(&started, Family::attached(), exits))
    }

    /// Starts a command whose processes all belong to it, also daemons. None of them outlives this program.
    ///
    /// The previous such command must have been stopped.
    ///
    /// # Errors
    /// As [`Child::start`].
    pub(crate) fn supervise(mut command: Command) -> io::Result<Self> {
        let exits = unix::signal(SignalKind::child())?;
        let guard = Guard::get();
        let started = guard.spawn(&mut command)?;
        Ok(Self::new(&started, guard.family(), exits))
    }

    fn new(started: &std::process::Child, mut family: Family, exits: unix::Signal) -> Self {
        let id = Pid::from_child(started);
        family.extend(Process::read(id).map(|command| command.identity));
        Self {
            id,
            status: Cell::new(None),
            family: RefCell::new(family),
            exits,
            interruption: None,
        }
    }

    /// Waits until the command exits, and reaps orphans until then. Cancel safe.
    pub(crate) async fn wait(&mut self) -> ExitStatus {
        loop {
            if let Some(status) = self.reap() {
                return status;
            }
            self.exits.recv().await;
        }
    }

    /// Like [`Child::wait`], but the processes receive the first signal, and the second one kills them.
    pub(crate) async fn finish(&mut self, signals: &mut Signals) -> ExitStatus {
        loop {
            let caught = tokio::select! {
                biased;
                caught = signals.next_any() => caught,
                status = self.wait() => return status,
            };
            if self.interruption.replace(caught.signal).is_none() {
                self.forward_to_all(caught);
            } else {
                self.kill();
            }
        }
    }

    /// Returns the last signal that [`Child::finish`] has received.
    pub(crate) fn interruption(&self) -> Option<Signal> {
        self.interruption
    }

    /// Reaps the children that have exited. Returns the status of the command if it has.
    fn reap(&self) -> Option<ExitStatus> {
        while let Ok(Some((id, status))) = wait(WaitOptions::NOHANG) {
            if id == self.id && self.status.get().is_none() {
                self.status.set(Some(ExitStatus::from_raw(status.as_raw())));
            }
        }
        self.status.get()
    }

    /// Sends a signal to the command alone. Returns whether that was possible.
    pub(crate) fn send(&self, signal: Signal) -> bool {
        self.status.get().is_none() && kill_process(self.id, signal).is_ok()
    }

    /// Sends signals to the command and its processes.
    fn send_to_all(&self, signals: &[Signal]) {
        // The search comes first, because the children of an exited process lose their parent.
        let mut others = self.family.borrow_mut().search();
        others.retain(|it| it.id != self.id || self.status.get().is_some());
        for &signal in signals {
            self.send(signal);
            for process in &others {
                process.send(signal);
            }
        }
    }

    /// Forwards a signal to the command alone, unless the terminal has sent it there, too.
    pub(crate) fn forward(&self, caught: Caught) {
        if !self.has_received(caught) {
            self.send(caught.signal);
        }
    }

    /// Like [`Child::forward`], but to all processes of the command.
    pub(crate) fn forward_to_all(&self, caught: Caught) {
        if !self.has_received(caught) {
            self.send_to_all(&[caught.signal]);
        }
    }

    /// A terminal signals a whole process group, but reports a hangup only to the leader of its session.
    fn has_received(&self, caught: Caught) -> bool {
        if !caught.is_from_terminal {
            return false;
        }
        let (Some(own), Some(command)) = (Process::current(), Process::read(self.id)) else {
            return caught.signal != Signal::HUP;
        };
        let is_hangup = [Signal::HUP, Signal::CONT].contains(&caught.signal);
        own.group == command.group && !(is_hangup && own.session == Some(own.identity.id))
    }

    /// Kills the command and its processes. Returns whether there was one that may be killed.
    fn kill(&self) -> bool {
        let is_killed = self.family.borrow_mut().kill();
        self.send(Signal::KILL) || is_killed
    }

    /// Stops the command and its processes: with SIGTERM, and after `grace` with SIGKILL.
    pub(crate) async fn stop(&self, grace: Duration) {
        // Most commands leave nothing behind, and then need no search.
        if self.reap().is_some() && self.family.borrow().has_adopter() && !has_children() {
            return;
        }
        let deadline = Instant::now() + grace;
        // A suspended process handles no signal.
        self.send_to_all(&[Signal::TERM, Signal::CONT]);
        let mut left = Vec::new();
        while Instant::now() < deadline {
            let has_exited = self.reap().is_some();
            // A search reads all processes of the machine, so it runs only when the known ones are gone.
            left.retain(process::Identity::is_running);
            if left.is_empty() {
                left = self.family.borrow_mut().search();
            }
            if has_exited && left.is_empty() {
                // One may have exited during the search, and others may look for its id.
                self.reap();
                return;
            }
            sleep(PAUSE).await;
        }
        self.kill_all().await;
    }

    /// Kills the command and its processes, and waits for their end. Warns about those that this program may not signal.
    pub(crate) async fn kill_all(&self) {
        while self.kill() {
            sleep(PAUSE).await;
            self.reap();
        }
        self.reap();
        for survivor in self.family.borrow_mut().search() {
            let id = survivor.id.as_raw_pid();
            output::warning(&format!(
                "process {id} continues: it belongs to another user, so raftctl may not stop it"
            ));
        }
    }
}

/// Whether this program has children. It may reap one.
fn has_children() -> bool {
    wait(WaitOptions::NOHANG).is_ok()
}

/// Returns the exit code of a command, or the one that shells use for its signal.
pub(crate) fn exit_code(status: ExitStatus) -> Exit {
    let signal = status.signal().map(ended_by);
    let code = status.code().and_then(|code| code.try_into().ok());
    code.map(Exit).or(signal).unwrap_or(Exit(u8::MAX))
}
