//! `raftctl lock`: runs a command while holding a lock.
//!
//! A lease keeps the lock. The command ends on its own, or because of a signal, which it receives,
//! too, or because the lease is lost. The lock is released last, when nothing runs any more.

use std::{ffi::OsString, io, process::Command, time::Duration};

use bytes::Bytes;
use common::client::Contender;

use super::Invocation;
use crate::{
    cli::args::{parse_duration, parse_lease_ttl},
    connection::hold::Claim,
    output::{self, Exit, Failure, error::reason, text::quote},
    system::{
        child::{Child, exit_code},
        signals::Signals,
    },
};

/// How long a command may take to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);

const DETAILS: &str = "\
Waits for the lock, runs CMD while holding it, and exits with the exit code of CMD. Waiting \
commands get the lock in order of arrival. The environment of CMD has RAFTNODE_FENCING_TOKEN, \
RAFTNODE_LOCK_KEY, RAFTNODE_LOCK_NAMESPACE and RAFTNODE_LOCK_NAME.

Nothing of CMD runs when the next holder has the lock. When CMD exits, raftctl stops the \
background processes that CMD left and releases the lock. If raftctl cannot renew the lock within \
--ttl, the lock is lost: CMD and its processes get SIGTERM, after 5 s SIGKILL, and the exit code \
is 1. On systems other than Linux, this reaches only CMD itself.

A holder that was suspended may notice too late that it has lost the lock. To be safe, CMD passes \
RAFTNODE_FENCING_TOKEN to the resource it changes. Each holder has a greater token than the one \
before, so the resource can reject an old one.

Without CMD, raftctl prints the token and holds the lock until Ctrl-C. --show prints the holder; \
if there is none, the exit code is 3. Plain output: TOKEN, KEY, VALUE.

Examples:
  raftctl lock default deploy -- ./deploy.sh
  raftctl lock default backup --wait 0s -- ./backup.sh
  raftctl lock default deploy --show";

/// The arguments of `raftctl lock`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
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
    /// Command to run, after --
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let claim = Claim {
        output,
        what: "lock",
        namespace: &args.namespace,
        name: &args.name,
        ttl: args.ttl,
    };
    let client = invocation.connect().await?;
    if args.show {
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
    let mut signals = Signals::listen()?;
    // Others see where the holder runs.
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let value = Bytes::from(format!("{host} pid {}", std::process::id()));
    let acquired = claim.acquire(&client, value.clone(), args.wait, &mut signals);
    let contender = acquired.await?;
    match args.command.as_slice() {
        [] => claim.hold(contender, &value, &mut signals).await,
        command => run_command(&claim, command, contender, &mut signals).await,
    }
}

async fn run_command(
    claim: &Claim<'_>,
    command: &[OsString],
    contender: Contender,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let program = &command[0];
    let mut process = Command::new(program);
    process
        .args(&command[1..])
        .env("RAFTNODE_FENCING_TOKEN", contender.token().to_string())
        .env(
            "RAFTNODE_LOCK_KEY",
            String::from_utf8_lossy(contender.key()).as_ref(),
        )
        .env("RAFTNODE_LOCK_NAMESPACE", claim.namespace)
        .env("RAFTNODE_LOCK_NAME", claim.name);
    let exit = match Child::start(process) {
        Ok(mut child) => {
            if let Err(error) = child.guard() {
                output::warning(&format!(
                    "if raftctl is killed, CMD continues: {}",
                    reason(&error)
                ));
            }
            let ended = supervise(&mut child, &contender, signals).await;
            ended.map_err(|error| Failure::io("cannot wait for CMD", &error))?
        }
        Err(error) => {
            let program = quote(program.as_encoded_bytes());
            output::warning(&format!("cannot run {program}: {}", reason(&error)));
            // As shells do.
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            Some(Exit(if is_missing { 127 } else { 126 }))
        }
    };
    let Some(exit) = exit else {
        return Err(claim.lost());
    };
    claim.release(contender, signals).await;
    exit.result()
}

/// Waits until the command exits, or stops it if the lock is lost: then there is no exit code. Nothing
/// that it has started runs afterwards.
async fn supervise(
    child: &mut Child,
    contender: &Contender,
    signals: &mut Signals,
) -> io::Result<Option<Exit>> {
    let exit = loop {
        tokio::select! {
            status = child.wait() => break Some(exit_code(status?)),
            caught = signals.next() => child.pass_on(caught),
            () = contender.lost() => break None,
        }
    };
    child.stop(GRACE).await?;
    Ok(exit)
}
