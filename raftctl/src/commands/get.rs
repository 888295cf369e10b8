//! `raftctl get`, and how other commands print entries.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Error, Rejection,
    json::{Bloom, Collection},
    types::{Entry, Get, Staleness, ValueType},
};
use serde_json::json;

use super::{
    Invocation, bloom,
    elements::{self, PageArgs},
    hll,
};
use crate::{
    args::{KeyArgs, PastArgs, ReadArgs, bytes, parse_duration},
    mistakes::folder,
    operations::types::{self, kind::Type},
    output::{
        Failure, Format, Output, Record, Tone, Value, describe,
        text::{base64, escape_for_terminal, hex},
    },
    waiting::wait,
};

const DETAILS: &str = "\
Writes the exact bytes of the value. On a terminal, it adds a newline and escapes control \
characters. If the key does not exist, or does not appear within --wait, the exit code is 3.

Plain output with --meta: KEY, VALUE, REVISION, VERSION, CREATE_REVISION, TTL_MS, LEASE. A stale \
read adds APPLIED, the log index that the member had applied, and AGE_MS, the time since it last \
heard from a leader.

For a list, set, sorted set or stream, it prints 100 elements, and the token for --page on stderr. \
--meta prints the key instead. A large hash is JSON up to 8 MiB, unless you add --limit or --all. \
Plain output of an element: VALUE, with SCORE in a sorted set; FIELD, VALUE in a hash; ID and each \
FIELD, VALUE in a stream.";

/// The arguments of `raftctl get`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) at: KeyArgs,
    /// Print this text and succeed if the key or its namespace does not exist
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = bytes(), conflicts_with_all = ["meta", "hex", "base64", "limit", "page", "all"])]
    default: Option<Bytes>,
    /// Wait at most this long for the key to exist
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with_all = ["revision", "at", "consistency", "max_age", "limit", "page", "all"])]
    wait: Option<Duration>,
    /// Also print type, revision, version, TTL and lease
    #[arg(long, conflicts_with_all = ["limit", "page", "all"])]
    meta: bool,
    /// Print the value in hexadecimal
    #[arg(long, conflicts_with_all = ["base64", "limit", "page", "all"])]
    hex: bool,
    /// Print the value in base64
    #[arg(long, conflicts_with_all = ["limit", "page", "all"])]
    base64: bool,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    read: ReadArgs,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let KeyArgs { namespace, key } = &args.at;
    let consistency = args.read.consistency()?;
    let client = invocation.connect().await?;
    let (get, moment) = (Get::new(namespace, key.clone()), args.past.moment());
    let print_elements =
        || elements::print(&args.page, &args.at, &client, (moment, consistency), output);
    if args.page.is_given() {
        return print_elements().await;
    }
    let awaited = match args.wait {
        Some(limit) => wait::for_key(&get, limit, &client, output).await?,
        None => None,
    };
    // After a wait in vain, this read tells a missing key from an outage.
    let reply = match awaited {
        Some(reply) => Ok(reply),
        None => client.get_or_describe(&get, moment, consistency).await,
    };
    if let Some(default) = &args.default
        && let Ok(None) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) =
            reply.as_ref().map(|it| &it.entry)
    {
        if let Err(error) = &reply {
            // The name may be a typo.
            output.remark(format!("{error}; using the default"));
        }
        folder::check(namespace, key, &client, output).await;
        let record = args.at.record().json("value", default);
        return match output.format() {
            Format::Json => output.print(&record.json("default", json!(true))),
            _ => print_value(default, output),
        };
    }
    let reply = reply?;
    let Some(entry) = reply.entry else {
        let failure = folder::not_found(namespace, key, &client).await;
        if moment.is_none() {
            return Err(failure);
        }
        let message = format!("{failure} at revision {}", reply.revision);
        return Err(failure.with_message(message));
    };
    // Plain output keeps its columns.
    let typed = match args.meta && output.format() != Format::Plain {
        true => types::of_entry(&client, namespace, &entry, (moment, consistency)).await,
        false => None,
    };
    let typed = typed.map_or_else(Record::new, |it| type_fields(it, &entry));
    if entry.collection().is_some() {
        return match (args.meta, args.hex || args.base64) {
            (true, _) => output.print(&self::entry(namespace, &entry).extend(typed)),
            (false, false) => print_elements().await,
            (false, true) => Err(Failure::usage(
                "--hex and --base64 need a value, and the key is a collection",
                "use -o json, which has any bytes of an element in base64",
            )),
        };
    }
    let (name, value) = match (args.hex, args.base64) {
        (true, _) => ("value_hex", Value::Text(hex(&entry.value))),
        (_, true) => ("value_b64", Value::Text(base64(&entry.value))),
        _ => ("value", Value::from(&entry.value)),
    };
    if args.meta || output.format() == Format::Json {
        let record = entry_with(namespace, &entry, name, value);
        return output.print(&record.extend(staleness(reply.staleness)).extend(typed));
    }
    match value {
        Value::Text(text) => output.raw(text + "\n"),
        _ => print_value(&entry.value, output),
    }
}

/// Returns the fields for the type of an entry.
fn type_fields(typed: Type, entry: &Entry) -> Record {
    // A program may read the table, so a text that cannot be taken for anything else adds no line in a pipe.
    let is_obvious = Type::if_evident(&entry.value).is_some_and(|it| it.kind == typed.kind);
    let is_shown = !is_obvious || io::stdout().is_terminal();
    Record::new()
        .table("type", is_shown.then(|| typed.kind.name()))
        .json("value_kind", typed.kind.name())
        .json("value_type", typed.stored.map(ValueType::as_str))
}

fn print_value(value: &Bytes, output: &Output) -> Result<(), Failure> {
    match io::stdout().is_terminal() {
        true => output.raw(escape_for_terminal(value) + "\n"),
        false => output.raw(value),
    }
}

/// Returns an entry as `raftctl ls` prints it.
pub(super) fn entry(namespace: &str, entry: &Entry) -> Record {
    let value = match entry.bloom.is_some() || entry.collection().is_some() {
        true => Value::None,
        false => Value::from(&entry.value),
    };
    entry_with(namespace, entry, "value", value)
}

/// Returns an entry with another form of its value.
fn entry_with(namespace: &str, entry: &Entry, name: &'static str, value: Value) -> Record {
    let filter = entry.bloom.as_deref().map(bloom::summary);
    let collection = entry.collection();
    let summary = filter.or_else(|| collection.map(describe::summary));
    Record::new()
        .json("namespace", namespace)
        .field("key", &entry.key)
        .tone(Tone::Accent)
        .field(name, value)
        .shown(summary.or_else(|| hll::summary(&entry.value)))
        .last()
        .may_cut()
        .field("revision", Value::Id(entry.revision))
        .rank(2)
        .field("version", entry.version)
        .rank(1)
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
        .json(
            "collection",
            collection.map(|it| json!(Collection::from(it))),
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
