//! Bloom filters: items that were added, with 1 to 4 bytes for each.
//!
//! The entry of a filter has its shape, and the bits are in blocks, which are separate records. All bits of
//! an item in a layer are in one block. So adding an item writes one block and the entry, however large the
//! filter is.
//!
//! # Invariants
//!
//! - The blocks are the [`parts`] of the entry. A missing block has no bits.
//! - The hash and the positions never change, because all members must set the same bits.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    BloomFilter, BloomLayer,
    types::{
        AddItems, AddItemsReply, BLOOM_BLOCK_BYTES, BloomBlock, Condition, Lifetime, LoadFilter,
        Put, PutReply, Rejection,
    },
};
use raftnoded_base::engine::EngineError;

use crate::state_machine::context::lookup;
use crate::state_machine::derived::class::Class;
use crate::state_machine::derived::parts;
use crate::state_machine::layout::entry::{self, FilterRecord};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::reads::filter::{Blocks, Hash};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content, Fate};

pub(crate) fn add(store: &mut Store<'_>, add: &AddItems) -> Result<AddItemsReply, StoreError> {
    let (name, key) = (&add.namespace, &add.key);
    let found = lookup::shown(store, name, key)?;
    entry::check(add.condition, name, key, found.as_ref())?;
    let mut record = match &found {
        Some(found) => found.filter(name, key)?.clone(),
        None => draft(store, &add.filter)?,
    };
    charge(store, &add.items)?;

    // Change the blocks in memory first, so that a full filter refuses the command without any write.
    let filter = &mut record.filter;
    let mut blocks = Blocks::new(&store.batch, record.id);
    let mut added = Vec::with_capacity(add.items.len());
    for item in &add.items {
        let item = Hash::of(filter, item);
        let is_new = !blocks.contains(filter, item)?;
        added.push(is_new);
        if !is_new {
            continue;
        }

        // A new item goes into the last layer. Add a layer if that one is full.
        let is_full = |layer: &BloomLayer| layer.items >= layer.capacity;
        if filter.layers.last().is_none_or(is_full) && !filter.grow() {
            return Err(StoreError::from(Rejection::FilterFull {
                namespace: name.clone(),
                key: key.clone(),
                capacity: filter.capacity(),
            }));
        }

        let number = (filter.layers.len() - 1) as u8;
        if let Some(layer) = filter.layers.last_mut() {
            layer.items += 1;
            let bits = blocks.change(number, item.block(layer))?;
            item.bits(layer).for_each(|(byte, mask)| bits[byte] |= mask);
        }
    }

    // An existing filter that already had all items is not written again.
    let changed = blocks.changed;
    if found.is_none() || !changed.is_empty() {
        save(store, (name, key), &record, changed, Lifetime::Keep)?;
    }

    Ok(AddItemsReply {
        revision: store.index,
        added,
    })
}

pub(crate) fn load(store: &mut Store<'_>, load: &LoadFilter) -> Result<PutReply, StoreError> {
    let (name, key) = (&load.namespace, &load.key);
    let found = lookup::shown(store, name, key)?;
    entry::check(load.condition, name, key, found.as_ref())?;
    let existing = found
        .as_ref()
        .and_then(|found| found.filter(name, key).ok());
    let existing = existing.filter(|it| it.filter.hash_key == load.filter.hash_key);
    let mut record = match existing {
        Some(record) => record.clone(),
        None => {
            entry::check(Some(Condition::Absent), name, key, found.as_ref())?;
            draft(store, &load.filter)?
        }
    };
    let layers = &mut record.filter.layers;
    for (layer, loaded) in layers.iter_mut().zip(&load.filter.layers) {
        layer.items = layer.items.max(loaded.items);
    }
    layers.extend(load.filter.layers.iter().skip(layers.len()));
    let mut blocks = Blocks::new(&store.batch, record.id);
    for BloomBlock { layer, block, bits } in &load.blocks {
        let stored = blocks.change(*layer, *block)?;
        stored
            .iter_mut()
            .zip(bits)
            .for_each(|(one, other)| *one |= other);
    }
    let changed = blocks.changed;
    save(store, (name, key), &record, changed, load.lifetime)
}

/// Returns the record of a new filter. [`save`] takes its id.
fn draft(store: &Store<'_>, filter: &BloomFilter) -> Result<FilterRecord, EngineError> {
    let (id, filter) = (parts::next_id(&store.batch)?, filter.clone());
    Ok(FilterRecord { id, filter })
}

fn save(
    store: &mut Store<'_>,
    (name, key): (&str, &Bytes),
    record: &FilterRecord,
    changed: BTreeMap<(u8, u32), Vec<u8>>,
    lifetime: Lifetime,
) -> Result<PutReply, StoreError> {
    let value = postcard::to_stdvec(record).expect("numbers always fit in a vector");
    let put = Put {
        lifetime,
        ..Put::new(name, key.clone(), value)
    };
    let (id, size) = (record.id, record.filter.size());
    let content = Content::Parts {
        id,
        size,
        largest: size,
        class: Class::Data,
        value_size: None,
        overwritten: &[],
        former: Fate::Kept,
    };
    let reply = write::put(store, &put, content, None)?;
    if reply.version == 1 {
        parts::take_id(store, id);
    }
    for ((layer, block), bits) in changed {
        let key = Key::Block(record.id, layer, block);
        store.put_value(key.encode(), bits.into());
    }
    Ok(reply)
}

/// Counts the work of looking up items.
pub(crate) fn charge(store: &Store<'_>, items: &[Bytes]) -> Result<(), EngineError> {
    store.charge((items.len() * BLOOM_BLOCK_BYTES) as u64)
}
