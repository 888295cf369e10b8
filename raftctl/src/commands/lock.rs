//! `raftctl lock`: runs a command while holding a lock.
//!
//! A lease keeps the lock. The command ends on its own, or because of a signal, which it receives,
//! too, or because the lease is lost. The lock is released last, when nothing runs any more.

use std::time::Duration;

use bytes::Bytes;

use super::{Invocation, program::ProgramArgs};
use crate::{
    args::{bytes, parse_duration, parse_lease_ttl},
    coordination::{hold::Claim, tenure::Kind},
    mistakes::grant::Need,
    output::{Exit, Failure},
};

const DETAILS: &str = "\
Waits for the lock, runs CMD while holding it, and exits with the exit code of CMD. Waiting \
commands get the lock in order of arrival. The environment of CMD has RAFTNODE_FENCING_TOKEN, \
RAFTNODE_LOCK_KEY, RAFTNODE_LOCK_NAMESPACE and RAFTNODE_LOCK_NAME.

Nothing of CMD runs when the next holder has the lock. When CMD exits, raftctl stops the \
background processes that CMD left and releases the lock. If raftctl cannot renew the lock, it \
stops CMD before --ttl has passed: CMD gets SIGTERM, and all its processes SIGKILL after 5 s, or \
after a quarter of a TTL below 10 s. The exit code is then 1. On systems other than Linux, this reaches only CMD itself.

A holder that was suspended may notice too late that it has lost the lock. To be safe, CMD passes \
RAFTNODE_FENCING_TOKEN to the resource it changes. Each holder has a greater token than the one \
before, so the resource can reject an old one.

Without CMD, raftctl prints the token and holds the lock until Ctrl-C. --show prints the holder; \
if there is none, the exit code is 3. Plain output: TOKEN, KEY, VALUE.";

/// The arguments of `raftctl lock`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Name of the lock
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Release the lock if it is not renewed for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_lease_ttl)]
    ttl: Duration,
    /// Wait at most this long for the lock, then exit with 4
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Print who holds the lock
    #[arg(long, conflicts_with_all = ["command", "ttl", "wait"])]
    show: bool,
    #[command(flatten)]
    program: ProgramArgs,
    /// Command to run, after --
    #[arg(last = true, value_name = "CMD", value_parser = bytes())]
    command: Vec<Bytes>,
}

impl Args {
    /// Returns the keys that a grant must cover.
    pub(crate) fn need(&self) -> Need<'_> {
        Need::queue(&self.namespace, &self.name, !self.show)
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let claim = Claim {
        output,
        kind: Kind::Lock,
        namespace: &args.namespace,
        name: &args.name,
        ttl: args.ttl,
    };

    if args.show {
        let client = args.program.startup.connect(invocation).await?;
        let holder = client
            .namespace(&args.namespace)
            .holder(args.name.as_bytes())
            .await?;
        let Some(holder) = holder else {
            let message = format!(
                "nobody holds {} in namespace {:?}",
                claim.title(),
                args.namespace
            );
            return Err(Failure::new(Exit::NOT_FOUND, "not_held", message));
        };

        let holder = (holder.create_revision, &holder.key, &holder.value);
        return output.print(&claim.record(Some(holder)));
    }

    // Store the host and the process id as the value, so that others see where the holder runs.
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let value = Bytes::from(format!("{host} pid {}", std::process::id()));

    let (mut supervisor, client) = args.program.begin(invocation).await?;
    supervisor.stops_at_hangup = true;
    claim
        .hold(&client, &value, args.wait, &args.command, &mut supervisor)
        .await
}
