//! Shared by `lock`, `elect` and `register`: runs a command while a lease keeps a key.

use std::{ffi::OsStr, io, os::unix::ffi::OsStrExt, process::Command, time::Duration};

use bytes::Bytes;
use common::Error;
use rustix::process::Signal;

use crate::{
    output::{
        self, Exit, Failure,
        error::reason,
        text::{exact, quote},
    },
    system::{
        child::{Child, exit_code},
        signals::{Caught, Signals},
    },
};

/// How long a command may take to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);

/// The time before the end of a lease that SIGKILL needs to take effect, unless the TTL is short.
const KILL_TIME: Duration = Duration::from_millis(200);

/// How long a release may delay the exit. The lease expires anyway.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The purpose of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Lock,
    Election,
    Registration,
}

/// The time for which this process has a key.
#[derive(Clone, Copy)]
pub(crate) struct Tenure<'a> {
    pub(crate) kind: Kind,
    pub(crate) name: &'a [u8],
    pub(crate) ttl: Duration,
}

/// Returns the command with these words, unless there are none.
pub(crate) fn command(words: &[Bytes]) -> Option<Command> {
    let mut words = words.iter().map(|word| OsStr::from_bytes(word));
    let mut command = Command::new(words.next()?);
    command.args(words);
    Some(command)
}

fn start(command: Command) -> Result<Child, Failure> {
    let program = quote(command.get_program().as_bytes());
    Child::supervise(command).map_err(|error| {
        output::warning(&format!("cannot run {program}: {}", reason(&error)));
        // As shells do.
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        Failure::Silent(Exit(if is_missing { 127 } else { 126 }))
    })
}

/// Stops a command and its processes. They get the grace time, unless they `must_end` earlier.
async fn stop(child: &Child, must_end: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = child.stop(GRACE) => {}
        () = must_end => child.kill_all().await,
    }
}

impl Tenure<'_> {
    pub(crate) fn title(self) -> String {
        let kind = match self.kind {
            Kind::Lock => "lock",
            Kind::Election => "election",
            Kind::Registration => "registration",
        };
        format!("{kind} {}", quote(self.name))
    }

    /// Returns how long before the end of the lease the command gets SIGKILL.
    pub(crate) fn kill_margin(self) -> Duration {
        KILL_TIME.min(self.ttl / 20)
    }

    /// Returns how long before the end of the lease the command gets SIGTERM. A short TTL is mostly needed for renewals.
    pub(crate) fn stop_margin(self) -> Duration {
        let grace = match self.ttl >= 2 * GRACE {
            true => GRACE,
            false => self.ttl / 4,
        };
        grace + self.kill_margin()
    }

    /// Runs a command, or waits for a signal if there is none. Then it gives up `held` with `release`. If `keep`
    /// returns first, the key is lost, and the command is stopped. Nothing that it has started runs afterwards, or
    /// after `must_end` has returned.
    ///
    /// # Errors
    /// The exit code of the command, the signal, or the result of `keep`.
    pub(crate) async fn run<T>(
        self,
        command: Option<Command>,
        signals: &mut Signals,
        held: T,
        keep: impl AsyncFnOnce(&T) -> Failure,
        must_end: impl AsyncFnOnce(&T),
        release: impl AsyncFnOnce(T) -> Result<(), Error>,
    ) -> Result<(), Failure> {
        let mut keep = Box::pin(keep(&held));
        let started = match (signals.pending(), command) {
            (Some(caught), _) => Err(caught.into()),
            (None, Some(command)) => start(command),
            (None, None) => tokio::select! {
                caught = signals.next() => Err(caught.into()),
                lost = &mut keep => return Err(lost),
            },
        };
        let mut child = match started {
            Ok(child) => child,
            Err(failure) => {
                drop(keep);
                self.release(release(held), signals).await;
                return Err(failure);
            }
        };
        let exit = loop {
            tokio::select! {
                status = child.wait() => break exit_code(status),
                caught = signals.next_any() => self.forward(caught, &child),
                lost = &mut keep => {
                    stop(&child, must_end(&held)).await;
                    return Err(lost);
                }
            }
        };
        drop(keep);
        // Clients must not find a service that has ended, but the next holder must wait for all processes.
        if self.kind == Kind::Registration {
            self.release(release(held), signals).await;
            child.stop(GRACE).await;
        } else {
            stop(&child, must_end(&held)).await;
            self.release(release(held), signals).await;
        }
        exit.result()
    }

    /// Sends a request to end to all processes. Another signal, such as one to reload, would kill the workers of
    /// a service, so only the command gets it.
    fn forward(self, caught: Caught, child: &Child) {
        let is_hangup = caught.signal == Signal::HUP && self.kind == Kind::Lock;
        if is_hangup || [Signal::INT, Signal::TERM].contains(&caught.signal) {
            child.forward_to_all(caught);
        } else {
            child.forward(caught);
        }
    }

    /// Gives up the key, unless that takes too long or another signal arrives.
    pub(crate) async fn release(
        self,
        request: impl Future<Output = Result<(), Error>>,
        signals: &mut Signals,
    ) {
        let problem = tokio::select! {
            released = tokio::time::timeout(RELEASE_TIMEOUT, request) => match released {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the cluster does not respond".to_owned(),
            },
            _ = signals.next() => "interrupted".to_owned(),
        };
        let (title, ttl) = (self.title(), exact(self.ttl));
        output::warning(&format!(
            "{title} was not released ({problem}); it expires within {ttl}"
        ));
    }
}
