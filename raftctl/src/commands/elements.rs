//! How `raftctl get` prints the elements of a collection.

use common::{
    Client, json,
    types::{Consistency, Element, Moment, ReadElements},
};

use crate::{
    args::{KeyArgs, PageArgs},
    mistakes::folder,
    output::{
        Exit, Failure, Format, Output, Record, Table, Tone,
        describe::fields,
        text::{base64, quote},
    },
};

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
    let mut left = args.rows(output);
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
