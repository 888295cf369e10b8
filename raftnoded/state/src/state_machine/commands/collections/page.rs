//! Reads a collection a page at a time. An element that stays in it is on exactly one page.

use bytes::Bytes;
use common::{
    protocol::{Answer, End},
    types::{CollectionKind, ElementPage, ReadElements, Rejection},
};
use raftnoded_base::engine::{RawKey, Reader};
use raftnoded_base::limits::{
    CURSOR_BYTES, MAX_PAGE, MAX_SCAN, PAGE_BYTES, SCAN_BYTES, SHORT_SCAN,
};

use crate::state_machine::context::elements::{Elements, State};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::layout::{collection, globals::clock, namespace};
use crate::state_machine::reads::kv::page_limit;
use crate::state_machine::refusal::StoreError;

/// Continues a scan in the order of the hashes. Any member can, because the cursor is a position.
pub(super) fn scan(set: &Elements<'_>, cursor: u64, count: u64) -> Result<Answer, StoreError> {
    if cursor == 0 && set.len() <= SHORT_SCAN && set.record.bytes <= SCAN_BYTES {
        return Ok(Answer::Numbered(0, set.collect(set.all(End::Front))?));
    }
    let (mut elements, mut bytes, mut last) = (Vec::new(), 0, 0);
    for found in set.named_from(&cursor.to_be_bytes()[8 - CURSOR_BYTES..]) {
        let (place, stored) = found?;
        let position = (collection::edge(&place) >> (128 - 8 * CURSOR_BYTES)) as u64;
        let is_full = elements.len() as u64 >= count.clamp(1, MAX_SCAN) || bytes > SCAN_BYTES;
        if is_full && position != last {
            return Ok(Answer::Numbered(position, elements));
        }
        let element = collection::decode(&place, &stored)?;
        (bytes, last) = (bytes + element.size(), position);
        elements.push(element);
    }
    Ok(Answer::Numbered(0, elements))
}

/// Returns a page without elements, and its collection unless the key is none.
pub(super) fn start_page<'a>(
    reader: &'a dyn Reader,
    meter: &'a Meter,
    read: &ReadElements,
    now: u64,
) -> Result<(ElementPage, Option<Elements<'a>>), StoreError> {
    namespace::require(reader, &read.namespace)?;
    let state = State::new(reader, clock(reader)?, meter);
    let found = state.find(&read.namespace, &read.key)?;
    let mut page = ElementPage::default();
    page.entry = found
        .as_ref()
        .map(|it| it.entry(read.key.clone(), true, now));
    let Some(&record) = found.as_ref().and_then(|it| it.collection()) else {
        return match read.page {
            Some(_) => Err(Rejection::InvalidPage.into()),
            None => Ok((page, None)),
        };
    };
    page.last_id = (record.kind == CollectionKind::Stream).then_some(record.counters.last);
    Ok((page, Some(Elements { state, record })))
}

/// Returns a page in the order of the collection, with the TTL from `now` on.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]; [`Rejection::InvalidPage`] if the token is from another collection.
pub fn read_elements(
    reader: &dyn Reader,
    read: &ReadElements,
    now: u64,
) -> Result<ElementPage, StoreError> {
    let meter = Meter::default();
    let (mut page, elements) = start_page(reader, &meter, read, now)?;
    let Some(elements @ Elements { record, .. }) = elements else {
        return Ok(page);
    };

    // Scan the ordered records if the collection has an order, and otherwise the named ones.
    let (mut start, end) = match record.has_order() {
        true => record.edges(),
        false => (
            record.place(collection::NAMED, &[]),
            record.place(collection::ORDERED, &[]),
        ),
    };

    // The token is the key of the next record, so resume there. It must have the id and the section of this scan.
    if let Some(token) = &read.page {
        let section = &start[..start.len() - collection::rest_of(&start).len()];
        if !token.starts_with(section) {
            return Err(Rejection::InvalidPage.into());
        }
        start = start.max(RawKey::from(&token[..]));
    }

    let records = match record.kind == CollectionKind::SortedSet {
        true => elements.sorted_from(start..end)?,
        false => elements.between(start, end, End::Front),
    };

    // A page has at least one element, however large that is.
    let mut bytes = 0;
    for found in records {
        let (place, stored) = found?;
        let element = collection::decode(&place, &stored)?;
        bytes += element.size();
        if page.elements.len() >= page_limit(read.limit, MAX_PAGE)
            || (bytes > PAGE_BYTES as u64 && !page.elements.is_empty())
        {
            page.next = Some(Bytes::copy_from_slice(&place));
            break;
        }
        page.elements.push(element);
    }
    Ok(page)
}
