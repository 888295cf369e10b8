//! Changes the bits of values.
//!
//! A value up to [`SMALL_BITMAP`] is rewritten as a whole. A longer one becomes a collection of blocks, so that a change
//! costs the same at any length. It stays one until it is replaced. Bytes that were never set are not stored.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    protocol::{Answer, BITMAP_BLOCK_BYTES, BitField, BitOperator, MAX_BITS},
    types::{CollectionKind, Edit, Element, Lifetime, Put, ValueType},
};
use raftnoded_base::limits::SMALL_BITMAP;

use super::{
    metered, number,
    writer::{Target, Writer},
};
use crate::state_machine::commands::put::check_size;
use crate::state_machine::context::bits::{Bits, block_of};
use crate::state_machine::context::elements::State;
use crate::state_machine::derived::history::patch;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content};

/// Changes a range of bytes. The bitmap grows to its end.
fn change<T>(
    bitmap: &mut Writer<'_, '_>,
    range: std::ops::Range<u64>,
    change: impl FnOnce(&mut [u8]) -> T,
) -> Result<T, StoreError> {
    // Join the blocks that overlap the range in `bytes`, which starts at the position `first`. `stored` has the start
    // and the old element of each block.
    let (first, blocks) = (block_of(range.start), bitmap.read());
    let (mut bytes, mut stored) = (Vec::new(), Vec::new());
    for start in (first..range.end).step_by(BITMAP_BLOCK_BYTES as usize) {
        let old = blocks.element(&blocks.record.block(start))?;
        bytes.resize((start - first) as usize, 0);
        bytes.extend_from_slice(content(old.as_ref()));
        stored.push((start, old));
    }

    // `length` is the new length of the bitmap, and `own` is the range within `bytes`.
    let (length, end) = (
        blocks.record.counters.added.max(range.end),
        (range.end - first) as usize,
    );
    bytes.resize(bytes.len().max(end), 0);
    let own = &mut bytes[(range.start - first) as usize..end];

    // Save the old bytes before they change. The history and the events of a short bitmap have only those.
    if !bitmap.is_new() && range.start < blocks.record.short_limit() {
        patch::add_span(&mut bitmap.overwritten, range.start, own);
    }
    let result = change(own);

    // Write the blocks that have changed.
    for ((start, old), mut new) in stored
        .into_iter()
        .zip(bytes.chunks(BITMAP_BLOCK_BYTES as usize))
    {
        // Leave out trailing zeros, but never shorten a block. The last block keeps its zeros, because an export has
        // only the blocks, and they must give the length.
        if start + (new.len() as u64) < length {
            let used = new
                .iter()
                .rposition(|byte| *byte != 0)
                .map_or(0, |last| last + 1);
            new = &new[..used.max(content(old.as_ref()).len())];
        }

        if new != content(old.as_ref()) {
            let new = Element::Field(start.to_string().into(), Bytes::copy_from_slice(new));
            bitmap.overwrite(old.as_ref(), &new)?;
            bitmap.counters().added = length;
        }
    }

    Ok(result)
}

fn content(block: Option<&Element>) -> &[u8] {
    if let Some(Element::Field(_, bytes)) = block {
        bytes
    } else {
        &[]
    }
}

/// Writes bytes from a position on.
pub(super) fn write(
    bitmap: &mut Writer<'_, '_>,
    start: u64,
    bytes: &[u8],
) -> Result<(), StoreError> {
    if bytes.is_empty() {
        return Ok(());
    }
    change(bitmap, start..start + bytes.len() as u64, |old| {
        old.copy_from_slice(bytes)
    })
}

/// Changes a part of a key that is a bitmap. Returns its new size.
pub(crate) fn overwrite(
    store: &mut Store<'_>,
    edit: &Edit,
    start: u64,
    bytes: &[u8],
) -> Result<i64, StoreError> {
    if !bytes.is_empty() {
        check_size(start.saturating_add(bytes.len() as u64), 0, MAX_BITS / 8)?;
    }
    let (namespace, key, kind) = (&edit.namespace, &edit.key, CollectionKind::Bitmap);
    metered(store, |store, meter| {
        Target {
            meter,
            namespace,
            key,
            kind,
        }
        .change(store, |bitmap| {
            write(bitmap, start, bytes)?;
            Ok(bitmap.read().record.counters.added.cast_signed())
        })
    })
}

/// Reads and changes the fields of a bitmap.
pub(super) fn set_in_blocks(
    bitmap: &mut Writer<'_, '_>,
    fields: &[BitField],
) -> Result<Answer, StoreError> {
    let apply = |field: &BitField| match field.change {
        Some(_) => change(bitmap, field.bytes(), |bytes| field.apply(bytes)),
        None => Ok(field.apply(&mut Bits::Blocks(bitmap.read()).read(field.bytes())?)),
    };
    fields
        .iter()
        .map(apply)
        .collect::<Result<_, _>>()
        .map(Answer::Fields)
}

/// Reads and changes the fields of a key in either form. It keeps its expiry.
pub(super) fn set(
    store: &mut Store<'_>,
    target: Target<'_>,
    fields: &[BitField],
) -> Result<Answer, StoreError> {
    let state = State::of(store, target.meter);
    let found = state.find(target.namespace, target.key)?;
    if let Bits::Blocks(_) = Bits::of(state, found.as_ref())? {
        return target.change(store, |bitmap| set_in_blocks(bitmap, fields));
    }
    let old = found.as_ref().map_or(&[][..], |it| it.stored_value());
    let ends = fields
        .iter()
        .filter_map(|it| it.change.map(|_| it.bytes().end));
    let length = ends.fold(old.len() as u64, u64::max);
    if !is_small(store, target.namespace, length)? {
        let mut bitmap = Writer::replacing(store, target)?;
        write(&mut bitmap, 0, old)?;
        let answer = set_in_blocks(&mut bitmap, fields)?;
        return bitmap.finish(Lifetime::Keep).map(|()| answer);
    }
    let (mut value, mut results) = (Bits::Value(old).read(0..length)?, Vec::new());
    for field in fields {
        let bytes = field.bytes();
        results.push(
            match value.get_mut(bytes.start as usize..bytes.end as usize) {
                Some(own) => field.apply(own),
                None => field.apply(&mut Bits::Value(&value).read(bytes)?),
            },
        );
    }
    if value != old {
        put_value(store, target, value, Lifetime::Keep)?;
    }
    Ok(Answer::Fields(results))
}

/// Returns whether a value of this length stays in one piece.
fn is_small(store: &mut Store<'_>, namespace: &str, length: u64) -> Result<bool, StoreError> {
    if length > store.policy.max_value_bytes {
        return Ok(false);
    }
    if length <= SMALL_BITMAP {
        return Ok(true);
    }
    // An etcd namespace has no collections.
    if store.has(Feature::BitmapValues)
        && let Some(space) = store.namespace(namespace)?
    {
        return Ok(store.is_etcd(namespace, space.id)?);
    }
    Ok(false)
}

fn put_value(
    store: &mut Store<'_>,
    target: Target<'_>,
    value: Vec<u8>,
    lifetime: Lifetime,
) -> Result<(), StoreError> {
    let content = Content::Value(ValueType::of_string(&value));
    let put = Put {
        lifetime,
        ..Put::new(target.namespace, target.key.clone(), value)
    };
    write::put(store, &put, content, None).map(drop)
}

/// Replaces a key of any type, and its expiry, by a combination of others. An empty one deletes it.
pub(super) fn combine(
    store: &mut Store<'_>,
    target: Target<'_>,
    operator: BitOperator,
    sources: &[Bytes],
) -> Result<Answer, StoreError> {
    let (mut blocks, mut length) = (BTreeMap::new(), 0);
    for (position, key) in sources.iter().enumerate() {
        let state = State::of(store, target.meter);
        let found = state.find(target.namespace, key)?;
        let source = Bits::of(state, found.as_ref())?;
        length = source.len().max(length);
        let operator = if position == 0 && operator == BitOperator::And {
            BitOperator::Or
        } else {
            operator
        };
        add_source(state, &mut blocks, operator, source)?;
    }
    if length > 0 && is_small(store, target.namespace, length)? {
        let mut value = vec![0; length as usize];
        for (start, bytes) in blocks {
            value[start as usize..][..bytes.len()].copy_from_slice(&bytes);
        }
        put_value(store, target, value, Lifetime::Default)?;
    } else {
        let mut bitmap = Writer::replacing(store, target)?;
        if let Some(last) = length.checked_sub(1) {
            write(&mut bitmap, last, &[0])?;
        }
        blocks
            .into_iter()
            .try_for_each(|(start, bytes)| write(&mut bitmap, start, &bytes))?;
        bitmap.finish(Lifetime::Default)?;
    }
    Ok(number(length))
}

/// Combines the blocks of a result, by their positions, with one more source.
fn add_source(
    state: State<'_>,
    blocks: &mut BTreeMap<u64, Vec<u8>>,
    operator: BitOperator,
    source: Bits<'_>,
) -> Result<(), StoreError> {
    let (length, mut held) = (source.len(), Ok(()));
    if operator == BitOperator::Not {
        state.meter.hold(length / BITMAP_BLOCK_BYTES, length)?;
        let ones = |start: u64| {
            (
                start,
                vec![u8::MAX; BITMAP_BLOCK_BYTES.min(length - start) as usize],
            )
        };
        blocks.extend((0..length).step_by(BITMAP_BLOCK_BYTES as usize).map(ones));
    }
    // Only the blocks that this source has, too, return to the result.
    let mut common = (operator == BitOperator::And).then(|| std::mem::take(blocks));
    source.visit(0..length, |start, bytes| {
        if let Some(common) = &mut common {
            blocks.extend(common.remove_entry(&start));
        } else {
            blocks.entry(start).or_insert_with(|| {
                held = state.meter.hold(1, BITMAP_BLOCK_BYTES);
                Vec::new()
            });
        }
        if let Some(block) = blocks.get_mut(&start) {
            operator.combine(block, bytes);
        }
        held.is_ok()
    })?;
    Ok(held?)
}
