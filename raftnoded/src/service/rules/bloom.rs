//! Bloom filters.

use bytes::Bytes;
use common::{
    BloomFilter, Error,
    types::{
        AddItems, BLOOM_BLOCK_BYTES, BloomBlock, LoadFilter, MAX_DELETE_BYTES, MAX_ITEMS,
        OperationKind, ReadBlocks,
    },
};

use super::{
    CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload, QueryRules, Shape,
};
use crate::service::limits::{check_count, check_key, check_lifetime, check_size, invalid};

/// The size that a request counts for each item, because an item can change a block.
const ITEM_BYTES: usize = 32;

impl CommandPayload for AddItems {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |add, _| {
            check_key(&add.namespace, &add.key)?;
            check_filter(&add.filter)?;
            if add.filter.items() > 0 {
                return Err(invalid("a new Bloom filter has items"));
            }
            Ok(add.key.len() + check_items(&add.items)?)
        },
        rights: |add, user| user.write(&add.namespace, &add.key),
        // Each item can create a block.
        cost: |add, _| of_blocks(add.items.len()),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |add| Label::write("bloom add", Footprint::key(&add.namespace, &add.key)),
    };
}

impl CommandPayload for LoadFilter {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |load, _| {
            check_key(&load.namespace, &load.key)?;
            check_filter(&load.filter)?;
            check_lifetime(load.lifetime)?;
            let fits = |block: &BloomBlock| {
                let layer = load.filter.layers.get(usize::from(block.layer));
                layer.is_some_and(|layer| block.block < layer.blocks)
                    && block.bits.len() == BLOOM_BLOCK_BYTES
            };
            let count = load.blocks.len();
            check_count("a request", count, MAX_ITEMS, "blocks; send several")?;
            if !load.blocks.iter().all(fits) {
                return Err(invalid("the blocks do not belong to the Bloom filter"));
            }
            Ok(0)
        },
        rights: |load, user| user.write(&load.namespace, &load.key),
        cost: |load, _| of_blocks(load.blocks.len()),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |load| Label::write("bloom load", Footprint::key(&load.namespace, &load.key)),
    };
}

impl QueryPayload for ReadBlocks {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |read| check_key(&read.namespace, &read.key),
        rights: |read, user| user.read(&read.namespace, &read.key),
        parts: |_| 0,
        plan: |read| read.view.map_or(Plan::Lookup, Plan::InView),
        activity: |_| Label::query(OperationKind::Read, Footprint::Cluster),
    };
}

fn check_filter(filter: &BloomFilter) -> Result<(), Error> {
    match filter.is_valid() {
        true => Ok(()),
        false => Err(invalid("no Bloom filter has this shape")),
    }
}

/// Returns the size of the items.
pub(super) fn check_items(items: &[Bytes]) -> Result<usize, Error> {
    check_count("a request", items.len(), MAX_ITEMS, "items; send several")?;
    let bytes = items.iter().map(|item| item.len() + ITEM_BYTES).sum();
    check_size("list of items", bytes, MAX_DELETE_BYTES)?;
    Ok(bytes)
}

fn of_blocks(blocks: usize) -> Cost {
    Cost::adds(blocks * BLOOM_BLOCK_BYTES).with_parts(blocks)
}
