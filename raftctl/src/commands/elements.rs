//! How `raftctl get` prints the elements of a collection.

use bytes::Bytes;
use common::{
    Client, json,
    types::{Consistency, Element, Moment, ReadElements},
};

use crate::{
    args::{KeyArgs, parse_page},
    mistakes::folder,
    output::{
        Exit, Failure, Format, Output, Record, Table, Tone,
        describe::fields,
        text::{base64, quote},
    },
};

/// The default limit on a terminal.
const TERMINAL_LIMIT: u64 = 100;

/// The options that choose the elements of a collection.
#[derive(clap::Args, Debug)]
pub(super) struct PageArgs {
    /// Print at most this many elements of a collection [default: 100 in a table on a terminal, else all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue with the next elements of a collection
    #[arg(long, value_name = "TOKEN", value_parser = parse_page)]
    page: Option<Bytes>,
    /// Print all elements of a collection, even on a terminal
    #[arg(long, conflicts_with = "limit")]
    pub(super) all: bool,
}

impl PageArgs {
    pub(super) fn is_given(&self) -> bool {
        self.limit.is_some() || self.page.is_some() || self.all
    }
}

/// Prints elements, and the token of the next page if there is one.
pub(super) async fn print(
    args: &PageArgs,
    KeyArgs { namespace, key }: &KeyArgs,
    client: &Client,
    (moment, consistency): (Option<Moment>, Consistency),
    output: &Output,
) -> Result<(), Failure> {
    let mut read = ReadElements::new(namespace, key.clone());
    read.page.clone_from(&args.page);
    // `left` is the number of elements that may still be printed, if there is a limit.
    let default_limit = output.screenful(TERMINAL_LIMIT).filter(|_| !args.all);
    let mut left = args.limit.or(default_limit);
    let mut table = Table::default();

    loop {
        // A limit of 0 asks for as many elements as fit into a page.
        read.limit = u32::try_from(left.unwrap_or(0)).unwrap_or(u32::MAX);
        let page = client.elements(read.clone(), moment, consistency).await?;
        let Some(entry) = page.entry else {
            return Err(folder::not_found(namespace, key, client).await);
        };
        let Some(collection) = entry.collection() else {
            let message = format!("key {} is not a collection", quote(key));
            let failure = Failure::new(Exit::ERROR, "wrong_type", message);
            return Err(failure.with_hint("omit --limit and --page"));
        };

        let records = page
            .elements
            .iter()
            .map(|element| record(element, output.format()));
        output.list(&mut table, &records.collect::<Vec<_>>())?;
        output.flush()?;
        if collection.length == 0 && output.format() == Format::Table {
            output.note("no elements");
        }

        left = left.map(|left| left.saturating_sub(page.elements.len() as u64));
        let Some(next) = page.next else {
            return Ok(());
        };
        if left == Some(0) {
            output.next_page(&base64(&next));
            return Ok(());
        }
        read.page = Some(next);
    }
}

fn record(element: &Element, format: Format) -> Record {
    let record = Record::new();
    match element {
        _ if format == Format::Json => record.with_json(&json::Element::from(element)),
        Element::Scored(member, score) => {
            let record = record.field("value", member).last();
            record.field("score", score.to_string())
        }
        Element::Field(name, value) => {
            let record = record.field("field", name).tone(Tone::Accent);
            record.field("value", value).last()
        }
        Element::Item(id, pairs) => {
            let record = record.field("id", id.to_string()).tone(Tone::Accent);
            if format == Format::Table {
                return record.field("fields", "").shown(fields(pairs)).last();
            }
            pairs.iter().fold(record, |record, (name, value)| {
                record.field("field", name).field("value", value)
            })
        }
        _ => record.field("value", element.name()).last(),
    }
}
