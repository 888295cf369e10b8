//! `raftctl hll`: counts distinct elements with HyperLogLogs.

use bytes::Bytes;
use common::{
    Client, Error, HyperLogLog, Rejection,
    types::{Edit, Entry, ValueChange, WatchTarget},
};
use serde_json::json;

use super::{Invocation, bloom::ItemsArgs};
use crate::{
    args::bytes,
    mistakes::{
        grant::Need,
        pattern::{self, CURRENT},
    },
    output::{Failure, Record, Value, text::counted},
};

const ADD: &str = "\
The key is created if it does not exist. It needs at most 12 KiB, however many elements it has.

Plain output: ELEMENTS (as given, duplicates included), REVISION.";

const COUNT: &str = "\
The result is approximate, with a standard error of 0.81 %. An element in several keys counts once.";

const MERGE: &str = "\
Adds all elements of the other keys to the first one, which is created if it does not exist.

Plain output: REVISION.";

/// The subcommands of `raftctl hll`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Add elements
    #[command(after_help = ADD)]
    Add(ItemsArgs),
    /// Count the distinct elements of one or more keys
    #[command(after_help = COUNT)]
    Count {
        /// Namespace
        #[arg(value_name = "NS")]
        namespace: String,
        /// Keys
        #[arg(value_name = "KEY", required = true, value_parser = bytes())]
        keys: Vec<Bytes>,
    },
    /// Merge keys into one
    #[command(after_help = MERGE)]
    Merge {
        /// Namespace
        #[arg(value_name = "NS")]
        namespace: String,
        /// Key to change
        #[arg(value_parser = bytes())]
        to: Bytes,
        /// Keys to read
        #[arg(value_name = "FROM", required = true, value_parser = bytes())]
        from: Vec<Bytes>,
    },
}

impl Command {
    /// Returns the keys that grants must cover.
    pub(crate) fn needs(&self) -> Vec<Need<'_>> {
        match self {
            Self::Add(ItemsArgs { at, .. }) => vec![Need::write(&at.namespace, &at.key)],
            Self::Count { namespace, keys } => {
                keys.iter().map(|key| Need::read(namespace, key)).collect()
            }
            Self::Merge {
                namespace,
                to,
                from,
            } => {
                let sources = from.iter().map(|key| Need::read(namespace, key));
                sources.chain([Need::write(namespace, to)]).collect()
            }
        }
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    match command {
        Command::Add(args) => {
            // Add the elements to a local sketch, so that one write merges them all into the key.
            let (at, mut parts) = (&args.at, args.parts()?);
            let (mut all, mut given) = (HyperLogLog::new(), 0);
            while let Some(part) = parts.recv().await {
                let part = part?;
                given += part.len() as u64;
                part.iter().for_each(|element| all.add(element));
            }

            let edit = Edit {
                namespace: at.namespace.clone(),
                key: at.key.clone(),
                change: ValueChange::Merge(all.to_bytes().into()),
            };
            let reply = invocation.connect().await?.write(edit).await?;

            let record = at.record();
            let record = record
                .field("elements", Value::Count(given))
                .json("changed", json!(reply.result == 1))
                .field("revision", Value::Id(reply.revision));
            let text = format!("{}  revision {}", counted(given, "element"), reply.revision);
            output.done_as(&record, text)
        }

        Command::Count { namespace, keys } => {
            let client = invocation.connect().await?;
            check_sources(namespace, keys, &client).await?;

            // `get_many` reads one state, however many keys there are.
            let entries = client.namespace(namespace).get_many(keys.clone()).await?;
            let mut all = HyperLogLog::new();
            for Entry { key, value, .. } in entries.into_iter().flatten() {
                let namespace = namespace.clone();
                let wrong_type = Error::from(Rejection::NotAHyperLogLog { namespace, key });
                all.merge(&HyperLogLog::parse(&value).ok_or(wrong_type)?);
            }
            let count = all.count();

            let record = Record::new()
                .json("namespace", namespace)
                .field("count", count);

            // Print a bare number, for `$(raftctl hll count ...)`.
            output.print_as(&record, || format!("{count}\n"))
        }

        Command::Merge {
            namespace,
            to,
            from,
        } => {
            let client = invocation.connect().await?;
            check_sources(namespace, from, &client).await?;
            let space = client.namespace(namespace);
            let reply = space.hll_merge(to.clone(), from.iter().cloned()).await?;

            let record = Record::new()
                .json("namespace", namespace)
                .json("key", to)
                .json("changed", json!(reply.result == 1))
                .field("revision", Value::Id(reply.revision));
            output.done(&record)
        }
    }
}

/// A missing key counts as empty, so a pattern or a folder would go unnoticed.
async fn check_sources(namespace: &str, keys: &[Bytes], client: &Client) -> Result<(), Failure> {
    for key in keys {
        pattern::check(namespace, WatchTarget::Key(key.clone()), CURRENT, client).await?;
    }
    Ok(())
}

/// Describes a value in a list of keys, if it is a HyperLogLog.
pub(super) fn summary(value: &[u8]) -> Option<String> {
    let elements = counted(HyperLogLog::parse(value)?.count(), "element");
    Some(format!("HyperLogLog with about {elements}"))
}
