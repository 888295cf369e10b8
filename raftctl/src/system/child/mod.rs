//! Runs a command, forwards signals to it, and stops the processes that it has started.
//!
//! The command is a direct child, and stays in the process group of raftctl. So it keeps the terminal, Ctrl-C and job
//! control. [`family`] finds its processes, [`stop`] gives each one SIGTERM, and [`guard`] kills them if raftctl is
//! killed.
//!
//! # Caveats
//!
//! - A [`Child`] reaps all children of this program, so no other code may wait for one while it exists.
//! - Systems without the `/proc` of Linux know only the command itself, and have no guard.

mod family;
pub(crate) mod guard;
mod process;
mod script;
mod shell;
mod stop;
pub(crate) mod supervisor;

use std::{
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
use crate::output::{self, Exit, text::exact};
use family::Family;
use guard::Guard;
use process::Process;
use stop::Stop;

/// This program, even if its file was replaced.
const CURRENT_EXE: &str = "/proc/self/exe";

/// The pause between two looks at processes that are about to exit.
const PAUSE: Duration = Duration::from_millis(20);

/// The default time between SIGTERM and SIGKILL.
pub(crate) const GRACE: Duration = Duration::from_secs(5);

/// A running command. If it is dropped, the command continues.
pub(crate) struct Child {
    /// It cannot be reused until the command is reaped, which sets `status`.
    id: Pid,
    status: Option<ExitStatus>,
    family: Family,
    stop: Option<Stop>,
    /// The end of the grace time, once it has begun.
    deadline: Option<Instant>,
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
            common::task::spawn(async move { stdin.write_all(&input).await });
        }
        Ok(Self::new(&started, Family::attached(), exits))
    }

    /// Starts a command whose processes all belong to it, also daemons. None of them outlives this program.
    ///
    /// The previous such command must have been stopped.
    ///
    /// # Errors
    /// As [`Child::start`].
    fn supervise(command: &mut Command) -> io::Result<Self> {
        let exits = unix::signal(SignalKind::child())?;
        let guard = Guard::get();
        let started = script::start(command, |command| {
            shell::mark_input(command);
            guard.spawn(command)
        })?;
        Ok(Self::new(&started, guard.family(), exits))
    }

    fn new(started: &std::process::Child, mut family: Family, exits: unix::Signal) -> Self {
        let id = Pid::from_child(started);
        family.extend(Process::read(id).map(|command| command.identity));
        Self {
            id,
            status: None,
            family,
            stop: None,
            deadline: None,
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

    /// Like [`Child::wait`], but the first signal stops the processes, and the second one kills them.
    pub(crate) async fn finish(&mut self, signals: &mut Signals) -> ExitStatus {
        loop {
            let ended = async {
                self.stopped(GRACE).await;
                self.wait().await
            };
            let caught = tokio::select! {
                biased;
                caught = signals.next_any() => caught,
                status = ended => return status,
            };
            if self.interruption.replace(caught.signal).is_none() {
                self.request_stop(caught);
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
    fn reap(&mut self) -> Option<ExitStatus> {
        while let Ok(Some((id, status))) = wait(WaitOptions::NOHANG) {
            if id == self.id && self.status.is_none() {
                self.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
        self.status
    }

    /// Sends a signal to the command alone. Returns whether that was possible.
    pub(crate) fn send(&self, signal: Signal) -> bool {
        self.status.is_none() && kill_process(self.id, signal).is_ok()
    }

    /// Forwards a signal to the command alone, unless the terminal has sent it there, too.
    fn forward(&self, caught: Caught) {
        if !self.has_received(caught) {
            self.send(caught.signal);
        }
    }

    /// Forwards a signal that asks the command to stop. [`Child::stopped`] takes care of its other processes.
    fn request_stop(&mut self, caught: Caught) {
        if self.is_stopping(caught.signal) {
            return self.forward(caught);
        }
        // The search comes first, because the children of an exited process lose their parent.
        let running = self.family.search();
        let mut stop = Stop::new(caught.signal, self.id, &running);
        if self.has_received(caught) {
            stop.note_group(Process::current().and_then(|it| it.group));
        } else if self.send(caught.signal) {
            stop.begin();
        }
        // A suspended process handles no signal.
        for process in running.iter().filter(|it| it.is_suspended) {
            process.identity.send(Signal::CONT);
        }
        self.stop = Some(stop);
    }

    fn is_stopping(&self, signal: Signal) -> bool {
        self.stop.as_ref().is_some_and(|it| it.signal == signal)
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
    fn kill(&mut self) -> bool {
        let is_killed = self.family.kill();
        self.send(Signal::KILL) || is_killed
    }

    /// Stops the command and its processes: with SIGTERM, and after `grace` with SIGKILL.
    pub(crate) async fn stop(&mut self, grace: Duration) {
        self.terminate(grace);
        self.stopped(grace).await;
    }

    /// Starts the grace time, and sends SIGTERM unless the command has it.
    fn terminate(&mut self, grace: Duration) {
        self.limit(grace);
        // Most commands leave nothing behind, and then need no search.
        let is_gone = self.reap().is_some() && self.family.has_adopter() && !has_children();
        if !is_gone && !self.is_stopping(Signal::TERM) {
            self.request_stop(Caught {
                signal: Signal::TERM,
                is_from_terminal: false,
            });
        }
    }

    /// Starts the grace time, unless it has begun.
    fn limit(&mut self, grace: Duration) {
        self.deadline.get_or_insert(Instant::now() + grace);
    }

    /// Completes a stop, if one was requested. The grace time begins when the command exits, at the latest. Cancel
    /// safe.
    async fn stopped(&mut self, grace: Duration) {
        let (mut running, mut had_exited) = (Vec::<Process>::new(), false);
        loop {
            let has_exited = self.reap().is_some();
            let Some(stop) = &mut self.stop else { return };

            if self.status.and_then(|it| it.signal()) == Some(stop.signal.as_raw()) {
                stop.note_death();
            }

            // Update `running`, and signal new orphans. A search reads all processes of the machine, so it runs only if
            // the command or a known process has exited, or if none is known.
            if std::mem::replace(&mut had_exited, has_exited) != has_exited
                || running.is_empty()
                || !running.iter().all(|it| it.identity.is_running())
            {
                running = self.family.search();
                stop.signal_orphans(&running, false);
            }

            if has_exited && running.is_empty() {
                // Reap again, because a process may have exited during the search. Its id exists until it is reaped,
                // and other programs may look for that id.
                self.reap();
                return;
            }

            // At the deadline, signal all remaining orphans, because their parents may have kept the signal from them.
            // If one of them may drain now, wait for half the grace time more. Otherwise, kill everything.
            if self.deadline.is_some_and(|it| it <= Instant::now()) {
                if !stop.signal_orphans(&running, true) {
                    output::warning(&format!(
                        "the command is killed, because it has not stopped within the grace time of {}",
                        exact(grace)
                    ));
                    return self.kill_all().await;
                }
                self.deadline = Some(Instant::now() + grace / 2);
            }

            if has_exited {
                self.limit(grace);
            }
            sleep(PAUSE).await;
        }
    }

    /// Kills the command and its processes, and waits for their end. Warns about those that this program may not signal.
    pub(crate) async fn kill_all(&mut self) {
        while self.kill() {
            sleep(PAUSE).await;
            self.reap();
        }
        self.reap();
        for survivor in self.family.search() {
            let id = survivor.identity.id.as_raw_pid();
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
