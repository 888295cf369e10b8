//! An element as a row: its label, its line and its value.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use bytes::Bytes;
use common::{protocol::GroupRow, types::Element};
use regex::bytes::Regex;

use crate::{
    output::describe::fields,
    tui::text::{self, escape, grouped, rounded},
};

/// The number of cells of an element that a row has.
const LINE: usize = 256;

/// The number of bytes that a row shows before a late match.
const CONTEXT: usize = 12;

/// An element on a page.
#[derive(Clone)]
pub(crate) struct Listed {
    pub(crate) element: Element,
    /// The number, score, field or id.
    pub(crate) label: String,
    /// The start of the value, or the part that a search has found.
    pub(crate) line: String,
    /// Stays the same while a queue moves, so that the cursor stays on its job.
    pub(super) id: Bytes,
}

impl Listed {
    /// Returns the bytes that the pane shows and `Y` copies. The fields of an item are a JSON object, if they are text.
    pub(crate) fn value(&self) -> Bytes {
        let quoted = |it: &Bytes| serde_json::to_string(str::from_utf8(it).ok()?).ok();
        let member =
            |(name, value): &(Bytes, Bytes)| Some([quoted(name)?, quoted(value)?].join(":"));
        match &self.element {
            Element::Field(_, value) => value.clone(),
            Element::Item(_, pairs) => match pairs.iter().map(member).collect::<Option<Vec<_>>>() {
                Some(members) => format!("{{{}}}", members.join(",")).into(),
                None => fields(pairs).into(),
            },
            Element::OfGroup(_) => self.line.clone().into(),
            element => element.name().clone(),
        }
    }

    /// Returns the bytes that name the element in a Redis command.
    pub(crate) fn name(&self) -> Bytes {
        match &self.element {
            Element::Item(id, _) => id.to_string().into(),
            Element::OfGroup(row) => match &**row {
                GroupRow::Group(it) => it.name.clone(),
                GroupRow::Consumer(it) => it.name.clone(),
                GroupRow::Pending(it) => it.id.to_string().into(),
            },
            element => element.name().clone(),
        }
    }
}

/// Returns whether a search finds the value, the field, the score or the id of an element.
pub(super) fn matches(element: &Element, pattern: &Regex) -> bool {
    let has = |bytes: &[u8]| pattern.is_match(bytes);
    match element {
        Element::Scored(member, score) => has(member) || has(score.to_string().as_bytes()),
        Element::Field(name, value) => has(name) || has(value),
        Element::Item(id, pairs) => {
            has(id.to_string().as_bytes()) || pairs.iter().any(|it| has(&it.0) || has(&it.1))
        }
        _ => has(element.name()),
    }
}

/// Returns the rows of elements, which come with their numbers.
pub(crate) fn list(elements: Vec<(u64, Element)>, pattern: Option<&Regex>) -> Vec<Listed> {
    let mut repeats: HashMap<u64, u64> = HashMap::new();
    let row = |(number, element): (u64, Element)| {
        let (label, line) = texts(number, &element, pattern);
        let mut listed = Listed {
            element,
            label,
            line,
            id: Bytes::new(),
        };
        let mut hasher = DefaultHasher::new();
        listed.name().hash(&mut hasher);
        // A list may have a value several times.
        let hash = hasher.finish();
        let repeat = repeats.entry(hash).or_default();
        *repeat += 1;
        listed.id = [hash.to_be_bytes(), repeat.to_be_bytes()].concat().into();
        listed
    };
    elements.into_iter().map(row).collect()
}

/// Returns the label and the line of an element, with escapes.
fn texts(number: u64, element: &Element, pattern: Option<&Regex>) -> (String, String) {
    let name = |bytes: &Bytes| text::key(bytes, LINE);
    match element {
        Element::Scored(member, score) => (score.to_string(), excerpt(member, pattern)),
        Element::Field(field, value) => (name(field), excerpt(value, pattern)),
        Element::Item(id, pairs) => {
            // An item of a stream shows its fields as `name=value`, separated by spaces.
            let pair = |(name, value): &(Bytes, Bytes)| [&name[..], &value[..]].join(&b'=');
            let line = Vec::from_iter(pairs.iter().map(pair)).join(&b' ');
            (id.to_string(), excerpt(&line, pattern))
        }
        Element::OfGroup(row) => match &**row {
            GroupRow::Group(it) => (
                format!("group {}", name(&it.name)),
                format!(
                    "lag {}  pending {}  consumers {}",
                    it.lag.map_or("?".to_owned(), grouped),
                    grouped(it.pending),
                    grouped(it.consumers),
                ),
            ),
            GroupRow::Pending(it) => (
                format!("  pending {}", it.id),
                format!(
                    "{}  idle {}  deliveries {}",
                    name(&it.consumer),
                    rounded(Duration::from_millis(it.idle)),
                    grouped(it.deliveries),
                ),
            ),
            GroupRow::Consumer(it) => ("  consumer".to_owned(), escape(&it.name)),
        },
        _ => (number.to_string(), excerpt(element.name(), pattern)),
    }
}

/// Returns the start of a value. If a row would cut off the match, it starts shortly before that.
fn excerpt(value: &[u8], pattern: Option<&Regex>) -> String {
    let found = pattern.and_then(|it| it.find(value));
    let Some(found) = found.filter(|it| it.start() > 2 * CONTEXT) else {
        return text::key(value, LINE);
    };
    let starts_character = |at: &usize| value[*at] & 0xc0 != 0x80;
    let start = (found.start() - CONTEXT..found.start()).find(starts_character);
    format!(
        "…{}",
        text::key(&value[start.unwrap_or(found.start())..], LINE)
    )
}
