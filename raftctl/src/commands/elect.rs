//! `raftctl elect`: runs for leader, or observes who leads.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Client,
    client::{Start, WatchItem, WatchOptions},
    types::{Entry, WatchTarget},
};

use super::Invocation;
use crate::{
    cli::args::{bytes, parse_lease_ttl},
    connection::{follow::Follow, hold::Claim},
    output::{Failure, Output, Table},
    system::signals::Signals,
};

/// The pause before a failed request is repeated.
const PAUSE: Duration = Duration::from_millis(100);

const DETAILS: &str = "\
Waits to become leader, prints a record when elected, and leads until Ctrl-C. Candidates become \
leader in order of arrival. Others can read VALUE, such as an address. If raftctl cannot renew \
the leadership within --ttl, it is lost and the exit code is 1. Each leader has a greater token \
than the one before; see `raftctl lock --help`.

--observe prints the current leader and every change, until Ctrl-C. Plain output: TOKEN, KEY, \
VALUE, each `-` without a leader.

Examples:
  raftctl elect default scheduler 10.0.0.7:9000
  raftctl elect default scheduler --observe -o json";

/// The arguments of `raftctl elect`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// Name of the election
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Value that others can read, such as an address
    #[arg(required_unless_present = "observe", allow_negative_numbers = true, value_parser = bytes())]
    pub(crate) value: Option<Bytes>,
    /// Step down if the leadership is not renewed for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_lease_ttl)]
    ttl: Duration,
    /// Print the leader and every change
    #[arg(long, conflicts_with_all = ["value", "ttl"])]
    observe: bool,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let mut signals = Signals::listen()?;
    let claim = Claim {
        output: &invocation.output,
        what: "election",
        namespace: &args.namespace,
        name: &args.name,
        ttl: args.ttl,
    };
    let Some(value) = &args.value else {
        return observe(&claim, &client, &mut signals).await;
    };
    let acquired = claim.acquire(&client, value.clone(), None, &mut signals);
    let contender = acquired.await?;
    claim.hold(contender, value, &mut signals).await
}

/// Prints the leader and every change.
async fn observe(claim: &Claim<'_>, client: &Client, signals: &mut Signals) -> Result<(), Failure> {
    let output = claim.output;
    let options = WatchOptions {
        namespace: claim.namespace.to_owned(),
        target: WatchTarget::Prefix(format!("{}/", claim.name).into()),
        start: Start::Initial,
        previous: false,
        keys_only: true,
        resync: true,
    };
    let mut follow = Follow::new(client.watch(options), output);
    let mut table = Table::streaming(&[9, 36, 20]);
    let gone = Output::reader_gone();
    tokio::pin!(gone);
    let mut printed: Option<Option<Entry>> = None;
    loop {
        let next = async {
            while matches!(
                follow.next().await?,
                WatchItem::Entry(_) | WatchItem::Resync
            ) {}
            leader(claim, client).await
        };
        let leader = tokio::select! {
            leader = next => leader?,
            caught = signals.next() => return Err(caught.into()),
            () = &mut gone => return Ok(()),
        };
        if printed.as_ref() != Some(&leader) {
            let found = leader.as_ref();
            let found = found.map(|entry| (entry.create_revision, &entry.key, &entry.value));
            output.list(&mut table, &[claim.record(found)])?;
            output.flush()?;
            printed = Some(leader);
        }
    }
}

/// Returns the entry of the leader, without the remaining TTL, which always changes.
async fn leader(claim: &Claim<'_>, client: &Client) -> Result<Option<Entry>, Failure> {
    loop {
        match client
            .namespace(claim.namespace)
            .holder(claim.name.as_bytes())
            .await
        {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            Ok(leader) => return Ok(leader.map(|entry| Entry { ttl: None, ..entry })),
            Err(error) => return Err(error.into()),
        }
    }
}
