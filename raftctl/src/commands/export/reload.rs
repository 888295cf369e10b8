//! `raftctl export --exec`: runs a command after a write.
//!
//! The next write waits for the command, so that it reads one configuration. A time limit bounds that wait.

use std::{ffi::OsString, process::Command, time::Duration};

use tokio::time::timeout;

use crate::{
    cli::args::duration,
    output::{self, Exit, Failure, text::exact},
    system::{
        child::{Child, exit_code},
        signals::Signals,
    },
};

/// A command that runs for longer gets a warning.
const SLOW: Duration = Duration::from_secs(10);

/// How long a command may take to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);

/// The options of the command.
#[derive(clap::Args, Debug)]
pub(super) struct ReloadArgs {
    /// Run this shell command after each write of FILE
    #[arg(long, value_name = "CMD", requires = "format")]
    exec: Option<OsString>,
    /// Stop the command of --exec after this time
    #[arg(long, value_name = "DURATION", default_value = "30s", requires = "exec", value_parser = duration(Duration::from_millis(100)..=Duration::MAX))]
    exec_timeout: Duration,
}

impl ReloadArgs {
    pub(super) fn has_command(&self) -> bool {
        self.exec.is_some()
    }

    /// Runs the command, if there is one. It receives the first signal, too; the second one kills it.
    ///
    /// # Errors
    /// If the command fails or exceeds its time. A signal is a [`Failure::Silent`].
    pub(super) async fn run(&self, signals: &mut Signals) -> Result<(), Failure> {
        let Some(command) = &self.exec else {
            return Ok(());
        };
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(command);
        let mut child = Child::start(shell)
            .map_err(|error| Failure::io("cannot run the command of --exec", &error))?;
        let limit = exact(self.exec_timeout);
        let mut status = timeout(SLOW.min(self.exec_timeout), child.finish(signals)).await;
        if status.is_err() && self.exec_timeout > SLOW {
            let slow = exact(SLOW);
            output::warning(&format!(
                "the command of --exec still runs after {slow}; its time limit is {limit}"
            ));
            status = timeout(self.exec_timeout - SLOW, child.finish(signals)).await;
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
            (None, Err(_)) => Err(failed(format!("was stopped after {limit}"))
                .with_hint("if it needs more time, raise --exec-timeout")),
        }
    }
}
