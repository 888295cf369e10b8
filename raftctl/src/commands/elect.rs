//! `raftctl elect`: runs for leader, or observes who leads.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Client,
    client::{Start, WatchItem},
    types::{Entry, WatchTarget},
};

use super::{Invocation, program::ProgramArgs};
use crate::{
    args::{bytes, parse_duration, parse_lease_ttl},
    coordination::{hold::Claim, tenure::Kind},
    mistakes::grant::Need,
    output::{Failure, Output, Table, command, hint},
    system::signals::Signals,
    waiting::follow::{Follow, trigger},
};

/// The pause before a failed request is repeated.
const PAUSE: Duration = Duration::from_millis(100);

const DETAILS: &str = "\
Waits to become leader, prints a record when elected, and leads until Ctrl-C. Candidates become \
leader in order of arrival. Others can read VALUE, such as an address. If raftctl cannot renew \
the leadership within --ttl, it is lost and the exit code is 1. Each leader has a greater token \
than the one before; see `raftctl lock --help`.

With CMD, raftctl leads while CMD runs, and treats CMD as `raftctl lock` does.

--observe prints the current leader and every change, until Ctrl-C. Plain output: TOKEN, KEY, \
VALUE, each `-` without a leader.";

/// The arguments of `raftctl elect`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
#[command(
    override_usage = "raftctl elect [OPTIONS] <NS> <NAME> <VALUE> [-- <CMD>...]\n       raftctl elect <NS> <NAME> --observe"
)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS", required_unless_present = "command", value_parser = bytes())]
    namespace: Option<Bytes>,
    /// Name of the election
    #[arg(required_unless_present = "command", value_parser = bytes())]
    name: Option<Bytes>,
    /// Value that others can read, such as an address
    #[arg(required_unless_present_any = ["observe", "text", "command"], allow_negative_numbers = true, value_parser = bytes())]
    value: Option<Bytes>,
    /// The value, which may be any text
    #[arg(long = "value", conflicts_with = "value", allow_hyphen_values = true, value_parser = bytes())]
    text: Option<Bytes>,
    /// Step down if the leadership is not renewed for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_lease_ttl)]
    ttl: Duration,
    /// Wait at most this long to become leader, then exit with 4
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Print the leader and every change
    #[arg(long, conflicts_with_all = ["value", "text", "ttl", "wait"])]
    observe: bool,
    #[command(flatten)]
    program: ProgramArgs,
    /// Command to run while leading, after VALUE and --
    #[arg(last = true, value_name = "CMD", value_parser = bytes())]
    command: Vec<Bytes>,
}

/// The arguments without a flag.
struct Words<'a> {
    namespace: &'a str,
    name: &'a str,
    value: Option<&'a Bytes>,
    command: &'a [Bytes],
}

impl Args {
    /// `--` starts a command only after the value. Before it, it only ends the options, as in `elect NS NAME -- -x`.
    fn words(&self) -> Option<Words<'_>> {
        let has_command = self.value.is_some() || self.text.is_some() && self.name.is_some();
        let (rest, command) =
            self.command
                .split_at(if has_command { 0 } else { self.command.len() });
        let given = [&self.namespace, &self.name, &self.value]
            .into_iter()
            .flatten();
        let mut all = given.chain(rest).chain(&self.text);
        let words = Words {
            namespace: str::from_utf8(all.next()?).ok()?,
            name: str::from_utf8(all.next()?)
                .ok()
                .filter(|it| !it.is_empty())?,
            value: all.next(),
            command,
        };
        (all.next().is_none() && words.value.is_none() == self.observe).then_some(words)
    }

    /// Returns the keys that a grant must cover.
    pub(crate) fn need(&self) -> Option<Need<'_>> {
        let words = self.words()?;
        Some(Need::queue(words.namespace, words.name, !self.observe))
    }

    pub(crate) fn value(&self) -> Option<&Bytes> {
        self.words()?.value
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let words = args.words().ok_or_else(|| {
        Failure::usage(
            "an election needs a namespace, a name, and either a value or --observe",
            hint![
                "to run a command, write ",
                command("elect NS NAME VALUE -- CMD")
            ],
        )
    })?;

    let claim = Claim {
        output: &invocation.output,
        kind: Kind::Election,
        namespace: words.namespace,
        name: words.name,
        ttl: args.ttl,
    };
    let Some(value) = words.value else {
        let client = args.program.startup.connect(invocation).await?;
        return observe(&claim, &client, &mut Signals::listen()?).await;
    };
    if args.name.is_some() && words.command.len() < args.command.len() && !value.starts_with(b"-") {
        return Err(Failure::usage(
            "the word after -- could be the value or a command",
            "for a value, write --value=TEXT; to run a command, give a value before --",
        ));
    }
    let (mut supervisor, client) = args.program.begin(invocation).await?;
    claim
        .hold(&client, value, args.wait, words.command, &mut supervisor)
        .await
}

/// Prints the leader and every change.
async fn observe(claim: &Claim<'_>, client: &Client, signals: &mut Signals) -> Result<(), Failure> {
    let output = claim.output;
    let target = WatchTarget::Prefix(format!("{}/", claim.name).into());
    let watch = trigger(client, claim.namespace, target, Start::Initial);
    let mut follow = Follow::new(watch, output);
    let mut table = Table::streaming(&[9, 36, 20]);
    let gone = Output::reader_gone();
    tokio::pin!(gone);

    // `printed` is `None` before the first line, and `Some(None)` after a line that shows no leader.
    let mut printed: Option<Option<Entry>> = None;
    loop {
        // The watch only says when to read the leader again. Skip the items that list the existing candidates, so that
        // such a list causes only one read.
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

        // A change of the candidates need not change the leader, so print only if the leader's entry differs.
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
            Ok(leader) => {
                // A leader whose key was deleted publishes nothing, and no event will tell of its end.
                let leader = leader.filter(|entry| entry.version > 0);
                return Ok(leader.map(|entry| Entry { ttl: None, ..entry }));
            }
            Err(error) => return Err(error.into()),
        }
    }
}
