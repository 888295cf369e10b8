//! Adds the elements of a newer collection to one that an undo brings back.
//!
//! Only the newer elements are copied, because the old ones may be millions. The newer collection stays as it is, so the
//! history can keep it for the undo of the merge.

use bytes::Bytes;
use common::types::{CollectionKind, Element};

use super::{
    group, stream,
    writer::{Target, Writer},
};
use crate::limits::{MAX_MERGED, MERGE_STEP};
use crate::state_machine::context::elements::{Elements, State};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::layout::collection::Record;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// Returns whether [`merge`] can add `newer` to `old`. It then exceeds no limit.
pub(crate) fn is_possible(old: &Record, newer: &Record) -> bool {
    let records = newer.length + newer.groups.map_or(0, u64::from);
    let is_in_order = old.kind != CollectionKind::Stream
        || newer.length == 0
        || newer.low > old.counters.last.into();
    old.kind == newer.kind
        && old.kind != CollectionKind::Bitmap
        && is_in_order
        && records <= MAX_MERGED.0
        && newer.bytes <= MAX_MERGED.1
}

/// Returns the record of the merged collection. The caller stores it in the entry of the key.
pub(crate) fn merge(
    store: &mut Store<'_>,
    (namespace, key): (&str, &Bytes),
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
    // Each step has its own meter, because the plan has checked the size of the whole.
    let mut step = |change: &dyn Fn(&mut Writer<'_, '_>) -> Result<(), StoreError>| {
        let target = Target {
            meter: &Meter::default(),
            namespace,
            key,
            kind: old.kind,
        };
        let mut writer = Writer::new(store, target, merged);
        change(&mut writer)?;
        merged = writer.into_record()?;
        Ok::<_, StoreError>(())
    };
    // The old jobs of a queue stay ahead of the newer ones, at whichever end its producers push.
    if old.kind == CollectionKind::List && old.drift() + newer.drift() < 0 {
        for values in elements.rchunks(MERGE_STEP) {
            step(&|list| list.splice(0..0, values).map(drop))?;
        }
    } else {
        for elements in elements.chunks(MERGE_STEP) {
            step(&|writer| add(writer, elements))?;
        }
    }
    for (name, start) in groups {
        step(&|stream| group::change::create(stream, &name, start).map(drop))?;
    }
    merged.counters.last = merged.counters.last.max(newer.counters.last);
    Ok(merged)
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
