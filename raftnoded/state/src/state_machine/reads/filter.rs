//! Finds the bits of an item in a Bloom filter, and reads its blocks.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    BloomFilter, BloomLayer,
    types::{BLOOM_BLOCK_BYTES, BloomBlock, Entry, Get, ReadBlocks},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use siphasher::sip128::SipHasher24;

use crate::state_machine::context::bits;
use crate::state_machine::layout::entry::{self, FilterRecord, Found};
use crate::state_machine::layout::globals::clock;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::refusal::StoreError;

/// The hash of an item: it selects a block, and then bits.
#[derive(Clone, Copy)]
pub(crate) struct Hash(u64, u64);

impl Hash {
    pub(crate) fn of(filter: &BloomFilter, item: &[u8]) -> Self {
        let (first, second) = filter.hash_key;
        let hash = SipHasher24::new_with_keys(first, second).hash(item);
        Self(hash.h1, hash.h2)
    }

    pub(crate) fn block(self, layer: &BloomLayer) -> u32 {
        ((u128::from(self.0) * u128::from(layer.blocks)) >> 64) as u32
    }

    /// Returns byte and mask of each bit.
    pub(crate) fn bits(self, layer: &BloomLayer) -> impl Iterator<Item = (usize, u8)> {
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
pub(crate) struct Blocks<'a> {
    reader: &'a dyn Reader,
    id: u64,
    pub(crate) changed: BTreeMap<(u8, u32), Vec<u8>>,
}

impl<'a> Blocks<'a> {
    pub(crate) fn new(reader: &'a dyn Reader, id: u64) -> Self {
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

    pub(crate) fn contains(&self, filter: &BloomFilter, item: Hash) -> Result<bool, EngineError> {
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
    pub(crate) fn change(&mut self, layer: u8, block: u32) -> Result<&mut Vec<u8>, EngineError> {
        let mut stored = None;
        if !self.changed.contains_key(&(layer, block)) {
            stored = self.stored(layer, block)?;
        }
        let bits = || stored.map_or_else(|| vec![0; BLOOM_BLOCK_BYTES], |bits| bits.to_vec());
        Ok(self.changed.entry((layer, block)).or_insert_with(bits))
    }
}

/// Returns a byte for each item: 1 if the filter may have it, 0 if it does not.
fn look_up(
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
/// [`Rejection::NamespaceNotFound`](common::types::Rejection::NamespaceNotFound),
/// [`Rejection::NotABloomFilter`](common::types::Rejection::NotABloomFilter)
pub fn read_blocks(
    reader: &dyn Reader,
    request: &ReadBlocks,
    max_bytes: usize,
) -> Result<Vec<BloomBlock>, StoreError> {
    let ReadBlocks { namespace, key, .. } = request;
    let space = namespace::require(reader, namespace)?;
    let place = Key::Entry(space.id, key);
    let clock = clock(reader)?;
    let Some(found) = Found::get(reader, place)?.filter(|found| found.is_live(clock)) else {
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

/// Returns an entry for a read, with what its Bloom filter says about the items of the read. A bitmap has its
/// value, unless that is too long or the read has items.
pub(crate) fn answer(
    reader: &dyn Reader,
    found: &Found,
    get: &Get,
    now: u64,
) -> Result<Entry, EngineError> {
    let mut entry = found.entry(get.key.clone(), false, now);
    if let Some(filter) = found.as_filter() {
        entry.value = look_up(reader, filter, &get.items)?;
    } else if get.items.is_empty()
        && let Some(bitmap) = bits::entry(reader, found, &get.key, now)?
    {
        entry = bitmap;
    }
    Ok(entry)
}
