//! `raftctl get`, and how other commands print entries.
//!
//! A get is one request, [`Client::get_or_describe`]. Its reply decides what is printed:
//!
//! | the key | the output |
//! | --- | --- |
//! | has a value | the exact bytes, or the whole entry with `--meta` or `-o json` |
//! | is a collection | its elements, which take further requests |
//! | does not exist | the text of `--default`, or else an error |

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    json::{Bloom, Collection},
    types::{Entry, Get, GetReply, Staleness, ValueType, WatchTarget},
};
use data_encoding::HEXLOWER;
use serde_json::json;

use super::{Invocation, bloom, elements, hll};
use crate::{
    args::{KeyArgs, PageArgs, PastArgs, ReadArgs, bytes, parse_duration},
    mistakes::{folder, pattern},
    operations::types::{self, kind::Type},
    output::{
        Failure, Format, Output, Record, Tone, Value, describe,
        text::{base64, escape_for_terminal},
    },
    waiting::wait,
};

const DETAILS: &str = "\
Writes the exact bytes of the value. On a terminal, it adds a newline and escapes control \
characters. If the key does not exist, or does not appear within --wait, the exit code is 3.

Plain output with --meta: KEY, VALUE, REVISION, VERSION, CREATE_REVISION, TTL_MS, LEASE. A stale \
read adds APPLIED, the log index that the member had applied, and AGE_MS, the time since it last \
heard from a leader.

For a list, set, sorted set or stream, it prints the elements, or with --meta the key. A hash is \
JSON, unless it is a collection and you add --limit or --all; beyond 8 MiB, you must. \
Plain output of an element: VALUE, with SCORE in a sorted set; FIELD, VALUE in a hash; ID and each \
FIELD, VALUE in a stream.";

/// The arguments of `raftctl get`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) at: KeyArgs,
    /// Print this text and succeed if the key or its namespace does not exist
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = bytes(), conflicts_with_all = ["hex", "base64", "limit", "page", "all"])]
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
    let (moment, consistency) = (args.past.moment(), args.read.consistency()?);
    let lookup = Lookup {
        args,
        state: (moment, consistency),
        client: invocation.connect().await?,
        output: &invocation.output,
    };

    // The options for pages only apply to a collection, so try that first. All of any other key is its value.
    if args.page.is_given() {
        match lookup.print_elements().await {
            Err(failure) if args.page.all && failure.code() == "wrong_type" => {}
            printed => return printed,
        }
    }

    // Read the key. If a wait ends without it, the ordinary read tells a missing key from an outage.
    let get = Get::new(&args.at.namespace, args.at.key.clone());
    let client = &lookup.client;
    let awaited = match args.wait {
        Some(limit) => wait::for_key(&get, limit, client, lookup.output).await?,
        None => None,
    };
    let reply = match awaited {
        Some(reply) => Ok(reply),
        None => client.get_or_describe(&get, moment, consistency).await,
    };

    // The default stands for a missing key or namespace, but never for an outage.
    if let Some(default) = &args.default
        && is_missing(&reply)
    {
        return lookup.print_default(default, &reply).await;
    }

    let reply = reply?;
    match &reply.entry {
        None => Err(lookup.not_found(&reply).await),
        Some(entry) if entry.collection().is_some() => lookup.print_collection(entry).await,
        Some(entry) => lookup.print_entry(entry, reply.staleness).await,
    }
}

/// Returns whether a reply says that the key or its namespace does not exist.
fn is_missing(reply: &Result<GetReply, Error>) -> bool {
    match reply {
        Ok(reply) => reply.entry.is_none(),
        Err(error) => matches!(error, Error::Rejected(Rejection::NamespaceNotFound { .. })),
    }
}

/// One run of the command, with a method for each kind of output.
struct Lookup<'a> {
    args: &'a Args,
    state: pattern::State,
    client: Client,
    output: &'a Output,
}

impl Lookup<'_> {
    /// Prints a key that has a value.
    async fn print_entry(&self, entry: &Entry, stale: Option<Staleness>) -> Result<(), Failure> {
        let args = self.args;
        let (field, value) = if args.hex {
            ("value_hex", Value::Text(HEXLOWER.encode(&entry.value)))
        } else if args.base64 {
            ("value_b64", Value::Text(base64(&entry.value)))
        } else {
            ("value", Value::from(&entry.value))
        };

        if args.meta || self.output.format() == Format::Json {
            let record = entry_with(&args.at.namespace, entry, field, value)
                .extend(staleness(stale))
                .extend(self.type_fields(entry).await);
            return self.output.print(&record);
        }

        match value {
            Value::Text(encoded) => self.output.raw(encoded + "\n"),
            _ => print_value(&entry.value, self.output),
        }
    }

    /// Prints a key that is a collection: its description with `--meta`, and otherwise its elements.
    async fn print_collection(&self, collection: &Entry) -> Result<(), Failure> {
        let args = self.args;

        if args.meta {
            let record = entry(&args.at.namespace, collection);
            let record = record.extend(self.type_fields(collection).await);
            return self.output.print(&record);
        }
        if args.hex || args.base64 {
            return Err(Failure::usage(
                "--hex and --base64 need a value, and the key is a collection",
                "use -o json, which has any bytes of an element in base64",
            ));
        }
        self.print_elements().await
    }

    /// Reads and prints the elements of a collection.
    async fn print_elements(&self) -> Result<(), Failure> {
        let Args { page, at, .. } = self.args;
        elements::print(page, at, &self.client, self.state, self.output).await
    }

    /// Prints the text of `--default` in the place of a missing key.
    async fn print_default(
        &self,
        default: &Bytes,
        reply: &Result<GetReply, Error>,
    ) -> Result<(), Failure> {
        let (at, output) = (&self.args.at, self.output);

        // The default would hide a mistake, so refuse a pattern or a folder, and point out a missing namespace.
        let key = WatchTarget::Key(at.key.clone());
        pattern::check(&at.namespace, key, self.state, &self.client).await?;
        if let Err(no_namespace) = reply {
            output.note(format!("{no_namespace}; using the default"));
        }

        let record = if self.args.meta {
            let stale = reply.as_ref().ok().and_then(|reply| reply.staleness);
            entry(&at.namespace, &missing_entry(&at.key, default)).extend(staleness(stale))
        } else if output.format() == Format::Json {
            at.record().json("value", default)
        } else {
            return print_value(default, output);
        };
        output.print(&record.json("default", json!(true)))
    }

    /// Returns the failure for a missing key. That of a read in the past names the revision.
    async fn not_found(&self, reply: &GetReply) -> Failure {
        let KeyArgs { namespace, key } = &self.args.at;
        let failure = folder::not_found(namespace, key, &self.client).await;

        if self.args.past.moment().is_none() {
            return failure;
        }
        let message = format!("{failure} at revision {}", reply.revision);
        failure.with_message(message)
    }

    /// Returns the fields that `--meta` adds for the type of an entry. They may take another request.
    async fn type_fields(&self, entry: &Entry) -> Record {
        // Plain output has fixed columns, and none of them is the type.
        if !self.args.meta || self.output.format() == Format::Plain {
            return Record::new();
        }

        let namespace = &self.args.at.namespace;
        let Some(found) = types::of_entry(&self.client, namespace, entry, self.state).await else {
            return Record::new();
        };

        // A program may read the table from a pipe. So a pipe gets the extra line only if the value does not show its type.
        let evident = Type::if_evident(&entry.value);
        let is_obvious = evident.is_some_and(|evident| evident.kind == found.kind);
        let is_shown = !is_obvious || io::stdout().is_terminal();

        Record::new()
            .table("type", is_shown.then(|| found.kind.name()))
            .json("value_kind", found.kind.name())
            .json("value_type", found.stored.map(ValueType::as_str))
    }
}

/// Returns the entry that stands for a missing key. Its revision is 0, so `put --if-revision` creates the key.
fn missing_entry(key: &Bytes, default: &Bytes) -> Entry {
    Entry {
        key: key.clone(),
        value: default.clone(),
        size: default.len() as u64,
        create_revision: 0,
        revision: 0,
        version: 0,
        ttl: None,
        lease: None,
        bloom: None,
    }
}

/// Prints the exact bytes of a value. A terminal gets them escaped, so that a value cannot control it.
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

/// Returns an entry whose value is `value`, in a field with this name.
fn entry_with(namespace: &str, entry: &Entry, name: &'static str, value: Value) -> Record {
    let filter = entry.bloom.as_deref();
    let collection = entry.collection();

    // A table shows a summary in the place of a value that people cannot read.
    let summary = filter
        .map(bloom::summary)
        .or_else(|| collection.map(describe::summary))
        .or_else(|| hll::summary(&entry.value));

    // JSON describes a Bloom filter or a collection in an object.
    let filter = filter.map(|filter| json!(Bloom::from(filter)));
    let collection = collection.map(|collection| json!(Collection::from(collection)));

    Record::new()
        .json("namespace", namespace)
        .field("key", &entry.key)
        .tone(Tone::Accent)
        .field(name, value)
        .shown(summary)
        .last()
        .may_cut()
        .field("revision", Value::Id(entry.revision))
        .rank(2)
        .field("version", entry.version)
        .rank(1)
        .detail("create_revision", Value::Id(entry.create_revision))
        .field("ttl_ms", entry.ttl.map(Value::Millis))
        .field("lease", entry.lease.map(Value::Id))
        .json("bloom", filter)
        .json("collection", collection)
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
