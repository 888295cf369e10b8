//! Streams. An empty stream stays, because it remembers its last id.

use bytes::Bytes;
use common::{
    protocol::{Answer, End, Fault, NewId, Retained, Selection, Span, Trim},
    types::{Element, StreamId},
};
use raftnoded_base::limits::MANY_ELEMENTS;

use super::{group, number, set, writer::Writer};
use crate::state_machine::context::removals::Removal;
use crate::state_machine::refusal::StoreError;

pub(super) fn append(
    stream: &mut Writer<'_, '_>,
    id: NewId,
    fields: &[(Bytes, Bytes)],
    limit: Option<Trim>,
) -> Result<Answer, StoreError> {
    let last = stream.read().record.counters.last;
    let next = last.next().ok_or(Fault::NoIdLeft)?;
    let id = match id {
        NewId::Now => next.max(StreamId::new(stream.date(), 0)),
        NewId::Within(ms) if ms == next.ms() => next,
        NewId::Within(ms) => StreamId::new(ms, 0),
        NewId::Exact(id) => id,
    };
    if id < next {
        return Err(Fault::IdTooLow.into());
    }
    stream.insert(&Element::Item(id, fields.to_vec()))?;
    let counters = stream.counters();
    (counters.last, counters.added) = (id, counters.added.saturating_add(1));
    if let Some(limit) = limit {
        trim(stream, limit)?;
    }
    Ok(Answer::Id(id))
}

/// Adds an item of an export.
pub(super) fn load(
    stream: &mut Writer<'_, '_>,
    id: StreamId,
    item: &Element,
) -> Result<(), StoreError> {
    // The last id of the export may be known already, so only the items count.
    let highest = if stream.len() > 0 {
        stream.read().record.high
    } else {
        0
    };
    if u128::from(id) <= highest {
        return Err(Fault::IdTooLow.into());
    }
    stream.insert(item)?;
    let counters = stream.counters();
    (counters.last, counters.added) = (counters.last.max(id), counters.added.saturating_add(1));
    Ok(())
}

/// Returns what a trim removes from a stream of this length: the first items of a span, and at most how many.
pub(super) fn trimmed(length: u64, trim: Trim) -> (Span, u64) {
    match trim.keep {
        Retained::Newest(count) => (Span::ALL, length.saturating_sub(count).min(trim.limit)),
        Retained::From(id) => {
            let older = id
                .previous()
                .map(|last| Span::Ids(StreamId::default(), last));
            (older.unwrap_or(Span::NONE), trim.limit)
        }
    }
}

/// Returns the number of removed items.
pub(super) fn trim(stream: &mut Writer<'_, '_>, trim: Trim) -> Result<u64, StoreError> {
    let before = stream.len();
    let (span, limit) = trimmed(before, trim);
    let newest = stream.read().record.high;
    let is_all = match trim.keep {
        Retained::Newest(_) => limit == before,
        Retained::From(id) => newest < u128::from(id) && limit >= before,
    };

    if is_all && group::change::clear(stream)? {
        return Ok(before);
    }
    if span == Span::ALL && limit > (before - limit).max(MANY_ELEMENTS) {
        let kept = stream.read().ranked(limit..before)?;
        group::change::restart(stream)?;
        kept.iter().try_for_each(|item| stream.insert(item))?;
    } else {
        set::take(stream, span, End::Front, limit)?;
    }
    Ok(before - stream.len())
}

pub(super) fn remove(stream: &mut Writer<'_, '_>, ids: &[StreamId]) -> Result<Answer, StoreError> {
    let before = stream.len();
    for id in ids {
        stream.note_removal(Removal::Item(*id));
        if let Some(item) = stream.read().item(*id)? {
            stream.remove(&item)?;
            let counters = stream.counters();
            counters.last_removed = counters.last_removed.max(*id);
        }
    }
    Ok(number(before - stream.len()))
}

pub(super) fn set_counters(
    stream: &mut Writer<'_, '_>,
    last: StreamId,
    added: Option<u64>,
    last_removed: Option<StreamId>,
) -> Result<Answer, StoreError> {
    let items = stream.read();
    let newest = items.select(&Selection {
        from: End::Back,
        limit: 1,
        ..Span::ALL.into()
    })?;
    if stream.is_new() {
        return Err(Fault::NoKey.into());
    }
    if last < items.record.counters.last_removed
        || matches!(newest[..], [Element::Item(id, _)] if last < id)
    {
        return Err(Fault::IdTooLow.into());
    }
    if added.is_some_and(|added| added < stream.len()) {
        return Err(Fault::CountTooLow.into());
    }
    let counters = stream.counters();
    counters.last = last;
    counters.added = added.unwrap_or(counters.added);
    counters.last_removed = last_removed.unwrap_or(counters.last_removed);
    Ok(number(1))
}
