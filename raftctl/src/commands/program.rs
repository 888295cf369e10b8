//! The options that `exec`, `lock`, `elect` and `register` share.

use std::time::Duration;

use common::Client;
use tokio::time::{Instant, sleep};

use super::Invocation;
use crate::{
    args::{duration, parse_duration},
    output::{Failure, text::exact},
    system::child::{GRACE, supervisor::Supervisor},
};

const LONGEST_GRACE: Duration = Duration::from_secs(3600);

/// The pause between two attempts to reach the cluster.
const PAUSE: Duration = Duration::from_millis(250);

/// The options for the start and the stop of a command.
#[derive(clap::Args, Debug)]
pub(super) struct ProgramArgs {
    /// Kill CMD if it takes longer than this to stop
    #[arg(long, value_name = "DURATION", requires = "command", value_parser = duration(Duration::ZERO..=LONGEST_GRACE))]
    pub(super) grace: Option<Duration>,
    #[command(flatten)]
    pub(super) startup: StartupArgs,
}

impl ProgramArgs {
    /// Starts to receive signals, and connects.
    pub(super) async fn begin<'a>(
        &self,
        invocation: &'a Invocation,
    ) -> Result<(Supervisor<'a>, Client), Failure> {
        let mut supervisor = Supervisor::new(self.grace, GRACE, &invocation.output)?;
        let client = supervisor.prepare(self.startup.connect(invocation)).await?;
        Ok((supervisor, client))
    }
}

/// The option of commands that may start together with the cluster.
#[derive(clap::Args, Debug)]
pub(super) struct StartupArgs {
    /// Wait this long for a cluster that is not up yet
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait_for_cluster: Option<Duration>,
}

impl StartupArgs {
    /// Connects. With the option, it retries until the cluster has a leader.
    pub(super) async fn connect(&self, invocation: &Invocation) -> Result<Client, Failure> {
        let Some(limit) = self.wait_for_cluster else {
            return invocation.connect().await;
        };
        let attempt = async || {
            let client = invocation.connect().await?;
            match client.revision().await {
                Err(error) if error.is_retryable() => Err(error.into()),
                _ => Ok(client),
            }
        };
        let (start, mut is_first) = (Instant::now(), true);
        loop {
            match attempt().await {
                Err(Failure::Api(error)) if error.is_retryable() && start.elapsed() < limit => {
                    if std::mem::take(&mut is_first) {
                        let (limit, cause) = (exact(limit), Failure::Api(error).cause());
                        invocation
                            .output
                            .note(format!("waiting up to {limit} for the cluster: {cause}"));
                    }
                    sleep(PAUSE).await;
                }
                connected => return connected,
            }
        }
    }
}
