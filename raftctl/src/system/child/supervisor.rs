//! Starts and stops the command of `exec`, `lock`, `elect` and `register`.

use std::{
    env::consts::{ARCH, OS},
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt,
    pin::pin,
    process::Command,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::Fuse};
use rustix::process::Signal;
use tokio::time::sleep;

use super::{Child, exit_code, script};
use crate::{
    output::{
        Exit, Failure, Output,
        error::reason,
        text::{exact, quote},
    },
    system::signals::{Caught, Signals},
};

/// The end of [`Supervisor::wait`].
pub(crate) enum Wake<T> {
    /// The command has exited, or a signal asks it to. That signal is not forwarded yet.
    End(Option<Caught>),
    /// The event of the caller.
    Event(T),
}

/// Receives the signals for raftctl, and runs one command at a time.
pub(crate) struct Supervisor<'a> {
    pub(crate) signals: Signals,
    /// The time between SIGTERM and SIGKILL.
    pub(crate) grace: Duration,
    /// Whether SIGHUP asks to stop, as for a job. A server reloads instead.
    pub(crate) stops_at_hangup: bool,
    /// Whether `grace` also limits a stop that a signal requests. Otherwise, its sender decides when to kill.
    limits_requests: bool,
    /// The request to stop that has arrived during a stop.
    late_request: Option<Signal>,
    output: &'a Output,
}

impl<'a> Supervisor<'a> {
    /// Starts to receive signals. `chosen` is the grace time of the user.
    pub(crate) fn new(
        chosen: Option<Duration>,
        default: Duration,
        output: &'a Output,
    ) -> Result<Self, Failure> {
        Ok(Self {
            signals: Signals::listen_to_all()?,
            grace: chosen.unwrap_or(default),
            limits_requests: chosen.is_some(),
            late_request: None,
            stops_at_hangup: false,
            output,
        })
    }

    /// Awaits work before the start of the command. A signal cancels it.
    pub(crate) async fn prepare<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            caught = self.signals.next() => Err(caught.into()),
            done = work => done,
        }
    }

    /// Starts a command.
    ///
    /// # Errors
    /// If it cannot run. A signal that has already arrived is a [`Failure::Silent`].
    pub(crate) fn start(&mut self, mut command: Command) -> Result<Child, Failure> {
        if let Some(caught) = self.late_request.or_else(|| self.signals.pending()) {
            return Err(caught.into());
        }
        Child::supervise(&mut command).map_err(|error| cannot_run(&command, &error))
    }

    /// Forwards signals until the command has to end, or an event happens.
    pub(crate) async fn wait<T>(
        &mut self,
        child: &mut Child,
        event: impl Future<Output = T>,
    ) -> Wake<T> {
        let mut event = pin!(event);
        loop {
            tokio::select! {
                biased;
                caught = self.signals.next_any() => match self.requests_stop(caught) {
                    true => return Wake::End(Some(caught)),
                    false => child.forward(caught),
                },
                _ = child.wait() => return Wake::End(None),
                event = &mut event => return Wake::Event(event),
            }
        }
    }

    /// Stops all processes of the command, with the signal of a `request` or else with SIGTERM. Returns its exit code.
    ///
    /// The grace time begins when `hurry` returns, at the latest.
    pub(crate) async fn stop(
        &mut self,
        child: &mut Child,
        request: Option<Caught>,
        hurry: impl Future<Output = ()>,
    ) -> Exit {
        let grace = self.grace;
        let (mut hurry, mut overdue) = (pin!(hurry.fuse()), pin!(Fuse::terminated()));

        // Without a request, raftctl begins the stop itself.
        if request.is_none() {
            child.terminate(grace);
        }

        // Each round handles the signal in `next`, if there is one, and then waits for an event.
        let mut next = request;
        loop {
            match next.take() {
                Some(caught) if !self.requests_stop(caught) => child.forward(caught),

                // A request has arrived during a stop that raftctl began. Remember it, so that no further command
                // starts.
                Some(caught) if request.is_none() => {
                    self.late_request = Some(caught.signal);

                    // Do not forward SIGTERM: the command has it already, which the sender does not know.
                    if caught.signal != Signal::TERM {
                        child.forward(caught);
                    }
                }

                // A request starts the grace time only if the user has chosen one. Otherwise, `overdue` only reports a
                // slow stop after SIGTERM.
                Some(caught) => {
                    child.request_stop(caught);
                    if self.limits_requests {
                        child.limit(grace);
                    } else if caught.signal == Signal::TERM {
                        overdue.set(sleep(grace).fuse());
                    }
                }
                None => {}
            }

            tokio::select! {
                biased;
                caught = self.signals.next_any() => next = Some(caught),
                () = child.stopped(grace) => return child.status.map_or(Exit::ERROR, exit_code),
                () = &mut hurry => child.terminate(grace),
                () = &mut overdue => self.note_overdue(child),
            }
        }
    }

    /// A JVM survives SIGQUIT, so that is no request.
    fn requests_stop(&self, caught: Caught) -> bool {
        [Signal::INT, Signal::TERM].contains(&caught.signal)
            || self.stops_at_hangup && caught.signal == Signal::HUP
    }

    /// Reports a command that takes long to stop, but has no time limit.
    fn note_overdue(&self, child: &Child) {
        if child.deadline.is_none() {
            self.output.note(format!(
                "CMD still runs {} after SIGTERM; a start script must forward that signal, and --grace sets a time limit",
                exact(self.grace)
            ));
        }
    }
}

/// Returns the command with these words. There is at least one.
pub(crate) fn command(words: &[Bytes]) -> Command {
    let mut words = words.iter().map(|word| OsStr::from_bytes(word));
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// Replaces raftctl with a command. Returns only if that cannot run.
pub(crate) fn replace(mut command: Command) -> Failure {
    let error = script::replace(&mut command);
    cannot_run(&command, &error)
}

/// Returns the failure for a program that does not start, with the exit code that shells use.
fn cannot_run(command: &Command, error: &io::Error) -> Failure {
    // A shell would take `PW=secret` for a variable, so do not repeat its value.
    let program = command.get_program().as_bytes();
    let name = program.split_inclusive(|byte| *byte == b'=').next();
    let message = format!(
        "cannot run {}: {}",
        quote(name.unwrap_or_default()),
        reason(error)
    );
    let failure = |code| Failure::new(Exit(code), "exec_failed", message);
    match error.kind() {
        io::ErrorKind::NotFound if script::find(command).is_some() => failure(127).with_hint(
            "the file exists, but its interpreter does not; in a script, check the line with #!, which must not end in \\r",
        ),
        io::ErrorKind::NotFound => failure(127),
        io::ErrorKind::ArgumentListTooLong => failure(126)
            .with_hint("the keys do not fit into an environment; choose a longer prefix"),
        _ if script::is_refusal(error) => failure(126).with_hint(format!(
            "use a program that is built for {OS} on {ARCH}, or a script that starts with #!"
        )),
        _ => failure(126),
    }
}
