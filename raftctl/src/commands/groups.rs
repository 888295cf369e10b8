//! `raftctl groups`: the consumer groups of a stream.

use std::time::Duration;

use bytes::Bytes;
use common::{
    protocol::{GroupRow, ReadGroups, Rows},
    types::{CollectionKind, Element, ReadElements},
};

use super::Invocation;
use crate::{
    args::{KeyArgs, ReadArgs, bytes},
    mistakes::{folder, grant::Need},
    output::{Exit, Failure, Format, Record, Table, Tone, Value, text::quote},
};

/// The arguments of `raftctl groups`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    stream: KeyArgs,
    /// Show the consumers of this group
    #[arg(value_parser = bytes())]
    group: Option<Bytes>,
    /// Show the pending items of the group instead, oldest first
    #[arg(long, requires = "group")]
    pending: bool,
    #[command(flatten)]
    read: ReadArgs,
}

impl Args {
    /// Returns the key that a grant must cover.
    pub(crate) fn need(&self) -> Need<'_> {
        Need::read(&self.stream.namespace, &self.stream.key)
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (KeyArgs { namespace, key }, output) = (&args.stream, &invocation.output);
    let (rows, nothing) = match args.group.clone() {
        None => (Rows::Groups, "no consumer groups"),
        Some(group) if args.pending => (Rows::Pending(group), "no pending items"),
        Some(group) => (Rows::Consumers(group), "no consumers"),
    };
    let (consistency, client) = (args.read.consistency()?, invocation.connect().await?);

    let read = ReadElements::new(namespace, key.clone());
    let mut query = ReadGroups { read, rows };
    let mut table = Table::default();
    let mut is_empty = true;
    loop {
        let page = *client.read_page(query.clone(), None, consistency).await?;
        let Some(entry) = page.entry else {
            return Err(folder::not_found(namespace, key, &client).await);
        };
        if entry
            .collection()
            .is_none_or(|it| it.kind != CollectionKind::Stream)
        {
            let message = format!("key {} is not a stream", quote(key));
            return Err(Failure::new(Exit::ERROR, "wrong_type", message));
        }

        // The reply for a group starts with the row of that group. So an empty first page means that it does not exist.
        if let Some(group) = args
            .group
            .as_ref()
            .filter(|_| page.elements.is_empty() && query.read.page.is_none())
        {
            let message = format!("stream {} has no group {}", quote(key), quote(group));
            let failure = Failure::new(Exit::NOT_FOUND, "group_not_found", message);
            return Err(failure.with_hint("omit the group to list them"));
        }

        // Print either the groups, or the rows that follow the row of the chosen group.
        let is_wanted = |row: &&GroupRow| matches!(row, GroupRow::Group(_)) == args.group.is_none();
        let records: Vec<_> = page
            .elements
            .iter()
            .filter_map(Element::of_group)
            .filter(is_wanted)
            .map(record)
            .collect();
        is_empty &= records.is_empty();
        output.list(&mut table, &records)?;
        output.flush()?;

        query.read.page = page.next;
        if query.read.page.is_none() {
            break;
        }
    }

    if is_empty && output.format() == Format::Table {
        output.note(nothing);
    }
    Ok(())
}

fn record(row: &GroupRow) -> Record {
    let millis = |count| Value::Millis(Duration::from_millis(count));
    match row {
        GroupRow::Group(it) => Record::new()
            .field("group", &it.name)
            .tone(Tone::Accent)
            .field("consumers", Value::Count(it.consumers))
            .field("pending", Value::Count(it.pending))
            .field("lag", it.lag.map(Value::Count))
            .field("last_delivered_id", it.last_delivered.to_string()),
        GroupRow::Consumer(it) => Record::new()
            .field("consumer", &it.name)
            .tone(Tone::Accent)
            .field("pending", Value::Count(it.pending))
            .field("idle_ms", millis(it.idle)),
        GroupRow::Pending(it) => Record::new()
            .field("id", it.id.to_string())
            .tone(Tone::Accent)
            .field("consumer", &it.consumer)
            .field("idle_ms", millis(it.idle))
            .field("deliveries", Value::Count(it.deliveries)),
    }
}
