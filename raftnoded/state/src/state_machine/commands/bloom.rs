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
        Put, PutReply, ReadBlocks, Rejection,
    },
};
use serde::{Deserialize, Serialize};
use siphasher::sip128::SipHasher24;

use super::{
    namespace, parts,
    put::{self, Content},
};
use crate::{
    engine::{EngineError, Reader, Slice},
    state_machine::{
        StoreError,
        apply::Applier,
        clock,
        layout::{
            entry::{self, Found},
            keys::{self, Key},
            record,
        },
        scan,
    },
};

/// The content of a filter's entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FilterRecord {
    pub id: u64,
    pub filter: BloomFilter,
}

/// The hash of an item: it selects a block, and then bits.
#[derive(Clone, Copy)]
struct Hash(u64, u64);

impl Hash {
    fn of(filter: &BloomFilter, item: &[u8]) -> Self {
        let (first, second) = filter.hash_key;
        let hash = SipHasher24::new_with_keys(first, second).hash(item);
        Self(hash.h1, hash.h2)
    }

    fn block(self, layer: &BloomLayer) -> u32 {
        ((u128::from(self.0) * u128::from(layer.blocks)) >> 64) as u32
    }

    /// Returns byte and mask of each bit.
    fn bits(self, layer: &BloomLayer) -> impl Iterator<Item = (usize, u8)> {
        let step = |state: &u64| {
            let next = state.wrapping_mul(0x5851_f42d_4c95_7f2d);
            Some(next.wrapping_add(0x1405_7b7e_f767_814f))
        };
        let states = std::iter::successors(step(&self.1), step);
        // The highest 13 bits are the position among the 8,192 bits of a block.
        let positions = states.map(|state| (state >> 51) as usize);
        positions
            .take(usize::from(layer.bits))
            .map(|bit| (bit / 8, 1 << (bit % 8)))
    }
}

/// Blocks with changes that are not written yet.
struct Blocks<'a> {
    reader: &'a dyn Reader,
    id: u64,
    changed: BTreeMap<(u8, u32), Vec<u8>>,
}

impl<'a> Blocks<'a> {
    fn new(reader: &'a dyn Reader, id: u64) -> Self {
        Self {
            reader,
            id,
            changed: BTreeMap::new(),
        }
    }

    fn stored(&self, layer: u8, block: u32) -> Result<Option<Slice>, EngineError> {
        let key = Key::Block(self.id, layer, block);
        let found = self.reader.get(&key.encode())?;
        match &found {
            Some(bits) if bits.len() != BLOOM_BLOCK_BYTES => {
                Err(record::corrupt(key, "it has another size"))
            }
            _ => Ok(found),
        }
    }

    fn contains(&self, filter: &BloomFilter, item: Hash) -> Result<bool, EngineError> {
        // Most items are in the last layers, which are the largest.
        for (number, layer) in filter.layers.iter().enumerate().rev() {
            let number = number as u8;
            let block = item.block(layer);
            let all = |bits: &[u8]| item.bits(layer).all(|(byte, mask)| bits[byte] & mask != 0);
            let found = match self.changed.get(&(number, block)) {
                Some(bits) => all(bits),
                None => self.stored(number, block)?.is_some_and(|bits| all(&bits)),
            };
            if found {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a block to change it.
    fn change(&mut self, layer: u8, block: u32) -> Result<&mut Vec<u8>, EngineError> {
        let mut stored = None;
        if !self.changed.contains_key(&(layer, block)) {
            stored = self.stored(layer, block)?;
        }
        let bits = || stored.map_or_else(|| vec![0; BLOOM_BLOCK_BYTES], |bits| bits.to_vec());
        Ok(self.changed.entry((layer, block)).or_insert_with(bits))
    }
}

/// Returns the record of a filter.
pub(crate) fn decode(key: Key<'_>, value: &[u8]) -> Result<FilterRecord, EngineError> {
    postcard::from_bytes(value).map_err(|error| record::corrupt(key, error.to_string()))
}

pub(crate) fn add(applier: &mut Applier<'_>, add: &AddItems) -> Result<AddItemsReply, StoreError> {
    let (name, key) = (&add.namespace, &add.key);
    let found = entry::shown(applier, name, key)?;
    entry::check(add.condition, name, key, found.as_ref())?;
    let mut record = match &found {
        Some(found) => found.filter(name, key)?.clone(),
        None => draft(applier, &add.filter)?,
    };
    charge(applier, &add.items)?;
    let filter = &mut record.filter;
    let mut blocks = Blocks::new(&applier.batch, record.id);
    let mut added = Vec::with_capacity(add.items.len());
    for item in &add.items {
        let item = Hash::of(filter, item);
        let is_new = !blocks.contains(filter, item)?;
        added.push(is_new);
        if !is_new {
            continue;
        }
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
    let changed = blocks.changed;
    if found.is_none() || !changed.is_empty() {
        store(applier, (name, key), &record, changed, Lifetime::Keep)?;
    }
    Ok(AddItemsReply {
        revision: applier.index,
        added,
    })
}

pub(crate) fn load(applier: &mut Applier<'_>, load: &LoadFilter) -> Result<PutReply, StoreError> {
    let (name, key) = (&load.namespace, &load.key);
    let found = entry::shown(applier, name, key)?;
    entry::check(load.condition, name, key, found.as_ref())?;
    let existing = found
        .as_ref()
        .and_then(|found| found.filter(name, key).ok());
    let existing = existing.filter(|it| it.filter.hash_key == load.filter.hash_key);
    let mut record = match existing {
        Some(record) => record.clone(),
        None => {
            entry::check(Some(Condition::Absent), name, key, found.as_ref())?;
            draft(applier, &load.filter)?
        }
    };
    let layers = &mut record.filter.layers;
    for (layer, loaded) in layers.iter_mut().zip(&load.filter.layers) {
        layer.items = layer.items.max(loaded.items);
    }
    layers.extend(load.filter.layers.iter().skip(layers.len()));
    let mut blocks = Blocks::new(&applier.batch, record.id);
    for BloomBlock { layer, block, bits } in &load.blocks {
        let stored = blocks.change(*layer, *block)?;
        stored
            .iter_mut()
            .zip(bits)
            .for_each(|(one, other)| *one |= other);
    }
    let changed = blocks.changed;
    store(applier, (name, key), &record, changed, load.lifetime)
}

/// Returns the record of a new filter. [`store`] takes its id.
fn draft(applier: &Applier<'_>, filter: &BloomFilter) -> Result<FilterRecord, EngineError> {
    let (id, filter) = (parts::next_id(&applier.batch)?, filter.clone());
    Ok(FilterRecord { id, filter })
}

fn store(
    applier: &mut Applier<'_>,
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
    let reply = put::store(
        applier,
        &put,
        Content::Parts {
            id,
            size,
            largest: size,
            uses_reserve: false,
        },
        None,
    )?;
    if reply.version == 1 {
        parts::take_id(applier, id);
    }
    for ((layer, block), bits) in changed {
        let key = Key::Block(record.id, layer, block);
        applier.put_value(key.encode(), bits.into());
    }
    Ok(reply)
}

/// Counts the work of looking up items.
pub(crate) fn charge(applier: &Applier<'_>, items: &[Bytes]) -> Result<(), EngineError> {
    applier.charge((items.len() * BLOOM_BLOCK_BYTES) as u64)
}

/// Returns a byte for each item: 1 if the filter may have it, 0 if it does not.
pub(crate) fn look_up(
    reader: &dyn Reader,
    record: &FilterRecord,
    items: &[Bytes],
) -> Result<Bytes, EngineError> {
    let blocks = Blocks::new(reader, record.id);
    let found = items.iter().map(|item| {
        let hash = Hash::of(&record.filter, item);
        blocks.contains(&record.filter, hash).map(u8::from)
    });
    found.collect::<Result<Vec<u8>, _>>().map(Bytes::from)
}

/// Returns blocks in order: about `max_bytes`, or none at the end.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`], [`Rejection::NotABloomFilter`]
pub fn read_blocks(
    reader: &dyn Reader,
    request: &ReadBlocks,
    max_bytes: usize,
) -> Result<Vec<BloomBlock>, StoreError> {
    let ReadBlocks { namespace, key, .. } = request;
    let space = namespace::require(reader, namespace)?;
    let place = Key::Entry(space.id, key);
    let clock = clock(reader)?;
    let found = match reader.get(&place.encode())? {
        Some(stored) => Some(Found::read(reader, place, stored)?),
        None => None,
    };
    let Some(found) = found.filter(|found| found.is_live(clock)) else {
        return Err(entry::not_a_filter(namespace, key).into());
    };
    let id = found.filter(namespace, key)?.id;
    let mut blocks = Vec::new();
    for stored in scan(reader, keys::blocks(id, request.after), false) {
        let (place, bits) = stored?;
        let Key::Block(_, layer, block) = Key::decode(&place)? else {
            return Err(
                record::corrupt(Key::NextPartsId, "other keys are among the blocks").into(),
            );
        };
        blocks.push(BloomBlock {
            layer,
            block,
            bits: Bytes::from_owner(bits),
        });
        if blocks.len() * BLOOM_BLOCK_BYTES >= max_bytes {
            break;
        }
    }
    Ok(blocks)
}
