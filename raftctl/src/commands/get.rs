//! `raftctl get`, and how other commands print entries.

use std::io::{self, IsTerminal};

use common::{
    json::Bloom,
    types::{Entry, Get, Staleness},
};
use serde_json::json;

use super::{
    Session,
    args::{KeyArgs, ReadArgs},
    bloom, hll,
};
use crate::output::{
    Failure, Format, Record, Tone, Value,
    text::{base64, escape_for_terminal, hex},
};

const DETAILS: &str = "\
Writes the exact bytes of the value. On a terminal, it adds a newline and escapes control \
characters. If the key does not exist, the exit code is 3.

Plain output with --meta: KEY, VALUE, REVISION, VERSION, CREATE_REVISION, TTL_MS, LEASE. A stale \
read adds APPLIED, the log index that the member had applied, and AGE_MS, the time since it last \
heard from a leader.

Examples:
  raftctl get default greeting
  raftctl get default logo > logo.png
  raftctl get default greeting -o json | jq -r .value
  raftctl get default greeting --consistency stale --max-age 2s";

/// The arguments of `raftctl get`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    #[command(flatten)]
    at: KeyArgs,
    /// Also print revision, version, TTL and lease
    #[arg(long)]
    meta: bool,
    /// Print the value in hexadecimal
    #[arg(long, conflicts_with = "base64")]
    hex: bool,
    /// Print the value in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    read: ReadArgs,
}

pub(crate) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let output = &session.output;
    let KeyArgs { namespace, key } = &args.at;
    let consistency = args.read.consistency()?;
    let client = session.connect().await?;
    let reply = client.read(Get::new(namespace, key.clone()), consistency);
    let reply = reply.await?;
    let Some(entry) = reply.entry else {
        return Err(Failure::key_not_found(namespace, key));
    };
    let (name, value) = match (args.hex, args.base64) {
        (true, _) => ("value_hex", Value::Text(hex(&entry.value))),
        (_, true) => ("value_b64", Value::Text(base64(&entry.value))),
        _ => ("value", Value::from(&entry.value)),
    };
    if args.meta || output.format() == Format::Json {
        let record = entry_with(namespace, &entry, name, value);
        return output.print(&record.extend(staleness(reply.staleness)));
    }
    match value {
        Value::Text(text) => output.raw(text + "\n"),
        _ if io::stdout().is_terminal() => output.raw(escape_for_terminal(&entry.value) + "\n"),
        _ => output.raw(&entry.value),
    }
}

/// Returns an entry as `raftctl ls` prints it.
pub(super) fn entry(namespace: &str, entry: &Entry) -> Record {
    let value = match entry.bloom {
        Some(_) => Value::None,
        None => Value::from(&entry.value),
    };
    entry_with(namespace, entry, "value", value)
}

/// Returns an entry with another form of its value.
fn entry_with(namespace: &str, entry: &Entry, name: &'static str, value: Value) -> Record {
    let filter = entry.bloom.as_deref().map(bloom::summary);
    Record::new()
        .json("namespace", namespace)
        .field("key", &entry.key)
        .tone(Tone::Accent)
        .field(name, value)
        .shown(filter.or_else(|| hll::summary(&entry.value)))
        .last()
        .field("revision", Value::Id(entry.revision))
        .field("version", entry.version)
        .detail("create_revision", Value::Id(entry.create_revision))
        .field("ttl_ms", entry.ttl.map(Value::Millis))
        .field("lease", entry.lease.map(Value::Id))
        .json(
            "bloom",
            entry
                .bloom
                .as_deref()
                .map(|filter| json!(Bloom::from(filter))),
        )
}

/// Returns the previous entries of changed keys, if they were requested.
pub(super) fn previous<'a>(
    namespace: &str,
    entries: impl IntoIterator<Item = &'a Entry>,
    is_requested: bool,
) -> Record {
    if !is_requested {
        return Record::new();
    }
    let entries = entries
        .into_iter()
        .map(|previous| entry(namespace, previous));
    Record::new().field("previous", entries.collect::<Vec<_>>())
}

/// Returns how old the reply to a stale read may be.
pub(super) fn staleness(staleness: Option<Staleness>) -> Record {
    let Some(staleness) = staleness else {
        return Record::new();
    };
    Record::new()
        .field("applied", Value::Id(staleness.applied))
        .field("age_ms", staleness.age.map(Value::Millis))
}
