//! `raftctl ls`.

use bytes::Bytes;
use common::types::{Entry, List, WatchTarget};

use super::{
    Invocation,
    get::{entry, staleness},
};
use crate::{
    args::{PageArgs, PastArgs, PrefixArgs, ReadArgs, TERMINAL_ROWS, bytes},
    mistakes::pattern,
    output::{
        Exit, Failure, Format, Output, Record, Table, Tone, Value,
        text::{base64, quote},
    },
};

const DETAILS: &str = "\
Lists keys in order, as they were at one revision. If --limit leaves more keys, the token for --page \
is printed on stderr.

A script needs -o plain, which escapes tabs, newlines and backslashes, or -0 for the exact keys.

Plain output: KEY, VALUE, REVISION, VERSION, CREATE_REVISION, TTL_MS, LEASE. With --keys-only: KEY.";

/// The arguments of `raftctl ls`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    #[command(flatten)]
    prefix: PrefixArgs,
    /// Start at this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, value_parser = bytes())]
    start: Option<Bytes>,
    /// Stop before this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, value_parser = bytes())]
    end: Option<Bytes>,
    #[command(flatten)]
    part: PageArgs,
    /// Print only the keys; with -o plain, there is no header
    #[arg(long)]
    keys_only: bool,
    /// Print only the keys, with a zero byte after each, for xargs -0
    #[arg(short = '0', long)]
    pub(crate) null: bool,
    /// List in descending order
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    read: ReadArgs,
}

impl Args {
    /// Returns the namespace and the prefix, if there is one.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.prefix.get()?))
    }
}

/// Prints keys with a zero byte after each.
///
/// # Errors
/// If a key has a zero byte: a script would take its parts for other keys.
fn print_exact_keys(entries: &[Entry], output: &Output) -> Result<(), Failure> {
    for Entry { key, .. } in entries {
        if key.contains(&0) {
            let message = format!("-0 cannot print key {}, which has a zero byte", quote(key));
            return Err(Failure::new(Exit::ERROR, "unprintable_key", message)
                .with_hint("use --keys-only -o plain, which escapes it"));
        }
        output.raw(key)?;
        output.raw([0])?;
    }
    Ok(())
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let consistency = args.read.consistency()?;
    let moment = args.past.moment();
    let client = invocation.connect().await?;
    let limit = args.part.rows(output);

    let mut list = List {
        namespace: args.namespace.clone(),
        prefix: args.prefix.get().cloned().unwrap_or_default(),
        start: args.start.clone(),
        end: args.end.clone(),
        page: args.part.page.clone(),
        reverse: args.reverse,
        keys_only: args.keys_only || args.null,
        ..List::default()
    };

    let mut table = Table::default();
    let mut printed = 0;
    loop {
        // A limit of 0 leaves the size of the page to the server.
        let left = limit.map_or(0, |limit| limit - printed);
        list.limit = u32::try_from(left).unwrap_or(u32::MAX);
        let reply = client.read_page(list.clone(), moment, consistency).await?;

        let records = reply.entries.iter().map(|listed| match list.keys_only {
            true => Record::new()
                .json("namespace", &args.namespace)
                .field("key", &listed.key)
                .tone(Tone::Accent)
                .json("revision", Value::Id(listed.revision))
                .json("version", listed.version)
                .json("create_revision", Value::Id(listed.create_revision))
                .json("ttl_ms", listed.ttl.map(Value::Millis))
                .json("lease", listed.lease.map(Value::Id)),
            false => entry(&args.namespace, listed),
        });

        // Print exact keys only outside a terminal, because their bytes could control it.
        match args.null && output.style().height.is_none() {
            true => print_exact_keys(&reply.entries, output)?,
            false => output.list(&mut table, &records.collect::<Vec<_>>())?,
        }
        output.flush()?;

        printed += reply.entries.len() as u64;
        let is_last = reply.next.is_none() || limit == Some(printed);
        if is_last {
            if let Some(next) = reply.next {
                if args.part.limit.is_none() {
                    output.note(format!(
                        "a terminal shows {TERMINAL_ROWS} keys; give a prefix for fewer, or --all for all"
                    ));
                }
                output.next_page(&base64(&next));
            }

            if printed == 0 {
                let prefix = WatchTarget::Prefix(list.prefix);
                pattern::check(&args.namespace, prefix, (moment, consistency), &client).await?;
                if !args.null && output.format() == Format::Table {
                    output.note("no keys");
                }
            }

            if reply.staleness.is_some() {
                let age = staleness(reply.staleness).summary();
                output.note(format!("stale read: {age}"));
            }
            return Ok(());
        }

        list.page = reply.next;
    }
}
