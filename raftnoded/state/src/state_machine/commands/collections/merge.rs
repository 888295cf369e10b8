//! Adds the elements of a newer collection to one that an undo brings back.
//!
//! Only the newer elements are copied, because the old ones may be millions. The newer collection stays as it is, so the
//! history can keep it for the undo of the merge.

use bytes::Bytes;
use common::{
    protocol::End,
    types::{CollectionKind, Element},
};
use raftnoded_base::engine::Reader;
use raftnoded_base::limits::{MAX_MERGED, MERGE_STEP};

use super::{
    group, stream,
    writer::{Target, Writer},
};
use crate::state_machine::context::Context;
use crate::state_machine::context::elements::{Elements, State};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::context::removals::Removals;
use crate::state_machine::layout::collection::{self, Added, Record, Use};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// Returns whether [`merge`] can add `newer` to `old`. It then exceeds no limit.
pub(crate) fn is_possible(cx: &Context<'_>, old: &Record, newer: &Record) -> bool {
    let records = newer.length + newer.groups.map_or(0, u64::from);
    let is_in_order = old.kind != CollectionKind::Stream
        || newer.length == 0
        || newer.low > old.counters.last.into();
    old.kind == newer.kind
        && old.kind != CollectionKind::Bitmap
        && (old.kind != CollectionKind::List || place_of(cx, old, newer).is_some())
        && is_in_order
        && records <= MAX_MERGED.0
        && newer.bytes <= MAX_MERGED.1
}

/// Returns where [`merge`] puts the newer elements, if the collections are lists and that is known.
///
/// They go where they would be without the delete. So the old jobs of a queue stay ahead.
pub(crate) fn place_of(cx: &Context<'_>, old: &Record, newer: &Record) -> Option<Added> {
    if old.kind != CollectionKind::List {
        return None;
    }

    let ([old_front, old_back], [new_front, new_back]) = (old.uses(Use::Pop), newer.uses(Use::Pop));
    let is_at_front = match (
        newer.uses(Use::Push),
        [old_front || new_front, old_back || new_back],
    ) {
        _ if !cx.has(Feature::ExactMerges) => old.drift() + newer.drift() < 0,
        ([front, back], _) if front != back => front,
        // Workers also put jobs back, at the end from which they take them.
        (_, [front, back]) if front != back => back,
        _ => match old.uses(Use::Push) {
            [front, back] if front != back => front,
            _ => return None,
        },
    };

    let end = if is_at_front { End::Front } else { End::Back };
    let count = newer.length;
    Some(Added { end, count })
}

/// Returns the record of the merged collection. The caller stores it in the entry of the key.
pub(crate) fn merge(
    store: &mut Store<'_>,
    name: (&str, &Bytes),
    old: Record,
    newer: Record,
) -> Result<Record, StoreError> {
    let meter = Meter::default();
    let source = Elements {
        state: State::of(store, &meter),
        record: newer,
    };
    let elements = source.ranked(0..newer.length)?;
    let groups = group::change::starts(&source)?;

    let mut merged = old;
    if place_of(store, &old, &newer).is_some_and(|added| added.end == End::Front) {
        for values in elements.rchunks(MERGE_STEP) {
            merged = step(store, name, merged, |list| list.splice(0..0, values))?;
        }
    } else {
        for elements in elements.chunks(MERGE_STEP) {
            merged = step(store, name, merged, |writer| add(writer, elements))?;
        }
    }

    for (group, start) in groups {
        merged = step(store, name, merged, |stream| {
            group::change::create(stream, &group, start)
        })?;
    }
    merged.counters.last = merged.counters.last.max(newer.counters.last);
    Ok(merged)
}

/// Removes from a kept collection what clients have removed since. Returns the record of the rest.
pub(crate) fn remove(
    store: &mut Store<'_>,
    name: (&str, &Bytes),
    mut old: Record,
    removals: &Removals,
) -> Result<Record, StoreError> {
    for place in removals.places(&old) {
        if let Some(stored) = store.batch.get(&place)? {
            let element = collection::decode(&place, &stored)?;
            old = step(store, name, old, |writer| writer.remove(&element))?;
        }
    }

    // A list has no gaps, so it is rewritten between its first and its last loss.
    let gone = removals.ranks(&store.batch, &old)?;
    let Some((&first, &last)) = gone.first().zip(gone.last()) else {
        return Ok(old);
    };
    step(store, name, old, |list| {
        let values = (first..).zip(list.read().ranked(first..last + 1)?);
        let rest = values.filter(|(rank, _)| !gone.contains(rank));
        list.splice(
            first..last + 1,
            &Vec::from_iter(rest.map(|(_, value)| value)),
        )
    })
}

/// Removes the newer elements from a merged list. Returns the record of the old ones.
pub(crate) fn unmerge(
    store: &mut Store<'_>,
    name: (&str, &Bytes),
    mut list: Record,
    added: Added,
) -> Result<Record, StoreError> {
    let old_length = list.length.saturating_sub(added.count);
    while list.length > old_length {
        let count = (list.length - old_length).min(MERGE_STEP as u64);
        let ranks = match added.end {
            End::Front => 0..count,
            End::Back => list.length - count..list.length,
        };
        list = step(store, name, list, |list| list.splice(ranks, &[]))?;
    }
    Ok(list)
}

/// Changes a collection, and returns its record. Each step has its own meter, because the plan has checked the size of
/// the whole.
fn step<T>(
    store: &mut Store<'_>,
    (namespace, key): (&str, &Bytes),
    record: Record,
    change: impl FnOnce(&mut Writer<'_, '_>) -> Result<T, StoreError>,
) -> Result<Record, StoreError> {
    let target = Target {
        meter: &Meter::default(),
        namespace,
        key,
        kind: record.kind,
    };
    let mut writer = Writer::new(store, target, record);
    change(&mut writer)?;
    writer.into_record()
}

fn add(writer: &mut Writer<'_, '_>, elements: &[Element]) -> Result<(), StoreError> {
    if writer.kind() == CollectionKind::List {
        return writer.append(elements);
    }
    for element in elements {
        if let Element::Item(id, _) = element {
            stream::load(writer, *id, element)?;
        } else {
            writer.set(element)?;
        }
    }
    Ok(())
}
