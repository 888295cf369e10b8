//! Lists keys with the elements of their short collections.
//!
//! An export of a million short lists would otherwise need a million requests.

use common::{
    protocol::WholePage,
    types::{CollectionKind, Element, List},
};
use raftnoded_base::engine::{Reader, Stretch};

use super::kv;
use crate::state_machine::context::elements::to_usize;
use crate::state_machine::layout::collection::{self, NAMED, ORDERED, Record};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::globals::revision;
use crate::state_machine::refusal::StoreError;

/// A collection is short if its elements take at most this many bytes of a page.
const SHORT_BYTES: u64 = 64 << 10;

/// Each element counts with this many bytes besides its content, so that empty ones fill a page, too.
const ELEMENT_BYTES: u64 = 32;

/// Returns a page like [`kv::list_typed`]. The elements count towards `max_bytes`.
///
/// # Errors
/// Those of [`kv::list_typed`].
pub fn list_whole(
    reader: &dyn Reader,
    list: &List,
    max_bytes: usize,
    now: u64,
) -> Result<WholePage, StoreError> {
    // List the keys, and note each short collection with its place in the page.
    let mut short = Vec::new();
    let mut seen = 0;
    let room_for = |found: &Found| {
        let record = found.collection().filter(|record| is_short(record));
        let record = record.filter(|_| !list.keys_only);
        short.extend(record.map(|record| (seen, *record)));
        seen += 1;
        record.map_or(0, |record| to_usize(size_in_page(record)))
    };
    let keys = kv::listed(reader, list)?;
    let typed = kv::page_with_room(list, keys, room_for, max_bytes, revision(reader)?, now)?;

    // The last key that was seen may not have fitted.
    let mut page = WholePage::from(typed);
    short.retain(|(place, _)| *place < page.elements.len());

    // The engine has the elements in the order of their collections' ids, not of their keys.
    short.sort_unstable_by_key(|(_, record)| record.id);
    let stretches = Vec::from_iter(short.iter().map(|(_, record)| stretch_of(record)));

    let empty = |stretch: &Stretch| Vec::with_capacity(stretch.records);
    let mut elements: Vec<Vec<Element>> = stretches.iter().map(empty).collect();
    reader.visit(&stretches, &mut |index, key, stored| {
        elements[index].push(collection::decode(key, stored)?);
        Ok(())
    })?;

    for ((place, record), mut elements) in short.into_iter().zip(elements) {
        // The records of long members with the same start are in the order of their hashes.
        if record.kind == CollectionKind::SortedSet {
            elements.sort_by(|one, other| {
                (one.score(), one.name()).cmp(&(other.score(), other.name()))
            });
        }
        page.elements[place] = Some(elements);
    }
    Ok(page)
}

/// A stream is never short, because it has groups besides its items. A bitmap comes as a value, or in blocks.
fn is_short(record: &Record) -> bool {
    use CollectionKind::{Hash, List, Set, SortedSet};

    matches!(record.kind, List | Set | SortedSet | Hash) && size_in_page(record) <= SHORT_BYTES
}

fn size_in_page(record: &Record) -> u64 {
    record.bytes + record.length * ELEMENT_BYTES
}

/// Returns the records that have the elements of a collection in its order.
fn stretch_of(record: &Record) -> Stretch {
    let keys = match record.has_order() {
        true => {
            let (start, end) = record.edges();
            start..end
        }
        false => record.place(NAMED, &[])..record.place(ORDERED, &[]),
    };
    Stretch {
        keys,
        records: to_usize(record.length),
    }
}
