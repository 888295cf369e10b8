//! `raftctl export --exec`: runs a command after a write.
//!
//! The next write waits for the command, so that it reads one configuration. A time limit bounds that wait. An
//! export without a watch has no next write, and by default no limit.

use std::{ffi::OsString, process::Command, time::Duration};

use tokio::time::timeout;

use crate::{
    args::duration,
    output::{self, Exit, Failure, text::exact},
    system::{
        child::{Child, GRACE, exit_code},
        signals::Signals,
    },
};

/// A command that runs for longer gets a warning.
const SLOW: Duration = Duration::from_secs(10);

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

    /// Runs the command, if there is one. It receives the first signal, too; the second one kills it.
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
        let longest = limit.unwrap_or(Duration::MAX);
        let mut status = timeout(SLOW.min(longest), child.finish(signals)).await;
        if status.is_err() && longest > SLOW {
            let slow = exact(SLOW);
            let rule = limit.map_or("--exec-timeout sets a time limit".to_owned(), |it| {
                format!("its time limit is {}", exact(it))
            });
            output::warning(&format!(
                "the command of --exec still runs after {slow}; {rule}"
            ));
            status = timeout(longest - SLOW, child.finish(signals)).await;
        }
        if status.is_err() {
            // Even SIGKILL does not end a process that waits for a broken disk.
            let _ = timeout(2 * GRACE, child.stop(GRACE)).await;
        }
        let failed = |what| {
            let message = format!("the command of --exec {what}");
            Failure::new(Exit::ERROR, "exec_failed", message)
        };
        match (child.interruption(), status.map(exit_code)) {
            (Some(caught), _) => Err(caught.into()),
            (None, Ok(Exit::OK)) => Ok(()),
            (None, Ok(Exit(code))) => Err(failed(format!("exited with {code}"))),
            (None, Err(_)) => Err(failed(format!("was stopped after {}", exact(longest)))
                .with_hint("if it needs more time, raise --exec-timeout")),
        }
    }
}
