//! `raftctl export --exec`: runs a command after a write.
//!
//! The next write waits for the command, so that the file does not change while the command reads it. A time limit
//! bounds that wait. An export without a watch has no next write, and by default no limit.

use std::{ffi::OsString, process::Command, time::Duration};

use tokio::time::timeout;

use crate::{
    args::duration,
    output::{Exit, Failure, text::exact},
    system::{
        child::{Child, GRACE, exit_code},
        signals::Signals,
    },
};

/// The default time limit in a watch.
const WATCH_LIMIT: Duration = Duration::from_secs(30);

/// The options of the command.
#[derive(clap::Args, Debug)]
pub(super) struct ReloadArgs {
    /// Run this shell command after each write of FILE
    #[arg(long, value_name = "CMD", requires = "configuration")]
    exec: Option<OsString>,
    /// Stop the command of --exec after this time [default: 30s with --watch]
    #[arg(long, value_name = "DURATION", requires = "exec", value_parser = duration(Duration::from_millis(100)..=Duration::MAX))]
    exec_timeout: Option<Duration>,
}

impl ReloadArgs {
    pub(super) fn has_command(&self) -> bool {
        self.exec.is_some()
    }

    /// Runs the command, if there is one.
    ///
    /// The first signal that `raftctl` receives is passed on to the command. A second signal kills the command.
    ///
    /// # Errors
    /// If the command fails or exceeds its time. A signal is a [`Failure::Silent`].
    pub(super) async fn run(&self, is_watch: bool, signals: &mut Signals) -> Result<(), Failure> {
        let Some(command) = &self.exec else {
            return Ok(());
        };

        let mut shell = Command::new("sh");
        shell.arg("-c").arg(command);
        let mut child = Child::start(shell)
            .map_err(|error| Failure::io("cannot run the command of --exec", &error))?;

        let limit = self.exec_timeout.or(is_watch.then_some(WATCH_LIMIT));
        let limit = limit.unwrap_or(Duration::MAX);
        let status = timeout(limit, child.finish(signals)).await.ok();

        // Stop a command that has exceeded its time. That has a limit, too, because even SIGKILL does not end a process
        // that waits for a broken disk.
        if status.is_none() {
            let _ = timeout(2 * GRACE, child.stop(GRACE)).await;
        }

        // Report a signal rather than the exit code, which the signal may have caused.
        if let Some(signal) = child.interruption() {
            return Err(signal.into());
        }
        match status.map(exit_code) {
            Some(Exit::OK) => Ok(()),
            Some(Exit(code)) => Err(failed(&format!("exited with {code}"))),
            None => {
                let waited = exact(limit);
                let failure = failed(&format!("was stopped after {waited}"));
                Err(failure.with_hint("if it needs more time, raise --exec-timeout"))
            }
        }
    }
}

/// Returns a failure of the command. `what` continues the sentence, as in "exited with 1".
fn failed(what: &str) -> Failure {
    let message = format!("the command of --exec {what}");
    Failure::new(Exit::ERROR, "exec_failed", message)
}
