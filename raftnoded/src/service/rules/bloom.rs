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
    Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Plan, QueryRules, Rights, Uses,
};
use crate::service::limits::{check_key, check_lifetime, check_size, invalid};

/// The size that a request counts for each item, because an item can change a block.
const ITEM_BYTES: usize = 32;

impl CommandRules for AddItems {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        check_filter(&self.filter)?;
        if self.filter.items() > 0 {
            return Err(invalid("a new Bloom filter has items"));
        }
        Ok(self.key.len() + check_items(&self.items)?)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // Each item can create a block.
        of_blocks(self.items.len())
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("bloom add", Place::key(&self.namespace, &self.key))
    }
}

impl CommandRules for LoadFilter {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        check_filter(&self.filter)?;
        check_lifetime(self.lifetime)?;
        let fits = |block: &BloomBlock| {
            let layer = self.filter.layers.get(usize::from(block.layer));
            layer.is_some_and(|layer| block.block < layer.blocks)
                && block.bits.len() == BLOOM_BLOCK_BYTES
        };
        match self.blocks.len() <= MAX_ITEMS && self.blocks.iter().all(fits) {
            true => Ok(0),
            false => Err(invalid(
                "the blocks do not belong to the Bloom filter, or are too many",
            )),
        }
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        of_blocks(self.blocks.len())
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("bloom load", Place::key(&self.namespace, &self.key))
    }
}

impl QueryRules for ReadBlocks {
    fn limits(&self) -> Result<(), Error> {
        check_key(&self.namespace, &self.key)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.read(&self.namespace, &self.key)
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        self.view.map_or(Plan::Lookup, Plan::InView)
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}

fn check_filter(filter: &BloomFilter) -> Result<(), Error> {
    match filter.is_valid() {
        true => Ok(()),
        false => Err(invalid("no Bloom filter has this shape")),
    }
}

/// Returns the size of the items.
pub(super) fn check_items(items: &[Bytes]) -> Result<usize, Error> {
    if items.len() > MAX_ITEMS {
        return Err(invalid(format!(
            "a request has at most {MAX_ITEMS} items; send several"
        )));
    }
    let bytes = items.iter().map(|item| item.len() + ITEM_BYTES).sum();
    check_size("list of items", bytes, MAX_DELETE_BYTES)?;
    Ok(bytes)
}

fn of_blocks(blocks: usize) -> Cost {
    Cost::adds(blocks * BLOOM_BLOCK_BYTES).with_parts(blocks)
}
