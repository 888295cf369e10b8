//! The sorted keys of one node.
//!
//! A search in a tree waits mostly for memory. So a node stores the common prefix of its keys once, and the next
//! bytes of each key as a number: its *head*. Most searches compare only heads. The remaining bytes of all keys, their
//! *tails*, share one allocation.
//!
//! The last byte of a head is the number of its other bytes, or 8 if a tail follows. For a node with these two keys:
//!
//! | key | prefix | head | tail |
//! | --- | --- | --- | --- |
//! | `user/ann` | `user/` | `ann`, four zeros, 3 | |
//! | `user/benedicte` | `user/` | `benedic`, 8 | `te` |

use std::{cmp::Ordering, hint::black_box, ops::Range};

use arrayvec::ArrayVec;

use super::FANOUT;
use crate::engine::RawKey;

/// The bytes of a key in its head.
const HEAD_BYTES: usize = 7;

/// The last byte of a head is the number of its other bytes, or this if the key has a tail.
const HAS_TAIL: u8 = HEAD_BYTES as u8 + 1;

#[derive(Clone, Default)]
#[repr(C)] // A search reads the fields in this order.
pub(super) struct Keys {
    prefix: RawKey,
    heads: ArrayVec<u64, FANOUT>,
    tails: Vec<u8>,
    /// Where each tail ends.
    ends: [u32; FANOUT],
}

/// Splits what follows the prefix into head and tail. These pairs have the order of their keys.
#[inline]
fn split(rest: &[u8]) -> (u64, &[u8]) {
    match rest.first_chunk() {
        // More than seven bytes follow the prefix. The mark of a tail replaces the eighth.
        Some(first) => {
            let head = u64::from_be_bytes(*first) & !0xff | u64::from(HAS_TAIL);
            (head, &rest[HEAD_BYTES..])
        }
        // All bytes fit into the head. Pad them with zeros, and add their number, which sorts `a` before `a\0`.
        None => {
            let bytes = rest
                .iter()
                .fold(0, |head, byte| head << 8 | u64::from(*byte));
            let padded = bytes << 8 << (8 * (HEAD_BYTES - rest.len()));
            (padded | rest.len() as u64, &[])
        }
    }
}

impl Keys {
    /// Stores up to [`FANOUT`] keys, which must be sorted.
    pub(super) fn new(sorted: &[RawKey]) -> Self {
        debug_assert!(sorted.is_sorted(), "the keys of a node ascend");
        let (Some(first), Some(last)) = (sorted.first(), sorted.last()) else {
            return Self::default();
        };

        // The keys are sorted, so all of them share what the first and the last one share.
        let common = first.iter().zip(last.iter()).take_while(|(a, b)| a == b);
        let prefix = &first[..common.count()];

        let parts = sorted.iter().map(|key| split(&key[prefix.len()..]));
        let mut keys = Self {
            prefix: prefix.into(),
            tails: Vec::with_capacity(parts.clone().map(|(_, tail)| tail.len()).sum()),
            ..Self::default()
        };
        for ((head, tail), end) in parts.zip(&mut keys.ends) {
            keys.heads.push(head);
            keys.tails.extend_from_slice(tail);
            *end = keys.tails.len() as u32;
        }
        keys
    }

    pub(super) fn len(&self) -> usize {
        self.heads.len()
    }

    /// Loads the heads into the cache of the processor.
    pub(super) fn touch(&self) {
        black_box(self.heads.iter().step_by(8).fold(0, |sum, head| sum ^ head));
    }

    pub(super) fn get(&self, index: usize) -> RawKey {
        let head = self.heads[index].to_be_bytes();
        let length = usize::from(head[HEAD_BYTES]).min(HEAD_BYTES);
        RawKey::join(&[&self.prefix, &head[..length], &self.tails[self.tail(index)]])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = RawKey> {
        (0..self.len()).map(|index| self.get(index))
    }

    fn tail_start(&self, index: usize) -> usize {
        index
            .checked_sub(1)
            .map_or(0, |previous| self.ends[previous] as usize)
    }

    fn tail(&self, index: usize) -> Range<usize> {
        self.tail_start(index)..self.ends[index] as usize
    }

    /// Returns the index of a key, or else the index at which it belongs.
    #[inline]
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        // A key that lacks the common prefix is before or after all keys of the node.
        let rest = match &*self.prefix {
            [] => key,
            prefix => match key.strip_prefix(prefix) {
                Some(rest) => rest,
                None if key < prefix => return Err(0),
                None => return Err(self.len()),
            },
        };

        // Search the heads. The tails matter only if a head is equal, and says that a tail follows.
        let (head, tail) = split(rest);
        let first = self.heads.partition_point(|other| *other < head);
        match self.heads.get(first) == Some(&head) {
            false => Err(first),
            true if tail.is_empty() => Ok(first),
            true => self.search_tails(first, head, tail),
        }
    }

    /// Continues a search among the keys with one head.
    fn search_tails(&self, mut low: usize, head: u64, tail: &[u8]) -> Result<usize, usize> {
        // Find the end of the keys with this head. Usually there is only one.
        let mut high = low + 1;
        if self.heads.get(high) == Some(&head) {
            high = self.heads.partition_point(|other| *other <= head);
        }

        while low < high {
            let middle = low.midpoint(high);
            match self.tails[self.tail(middle)].cmp(tail) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Inserts a key at the index at which it belongs. There must be room for it.
    pub(super) fn insert(&mut self, index: usize, key: &[u8]) {
        // A key that lacks the common prefix shortens it. That changes all heads, so pack the keys again.
        let Some(rest) = key.strip_prefix(&*self.prefix) else {
            let mut all: Vec<_> = self.iter().collect();
            all.insert(index, key.into());
            *self = Self::new(&all);
            return;
        };

        // Insert the head, at first with an empty tail.
        let (head, tail) = split(rest);
        let start = self.tail_start(index);
        let count = self.len();
        self.heads.insert(index, head);
        self.ends.copy_within(index..count, index + 1);
        self.ends[index] = start as u32;

        // Append the tail, and rotate it into its place. Reserve exactly, because doubling would waste a quarter of the
        // memory.
        if !tail.is_empty() {
            self.tails.reserve_exact(tail.len());
            self.tails.extend_from_slice(tail);
            self.tails[start..].rotate_right(tail.len());
            for end in &mut self.ends[index..=count] {
                *end += tail.len() as u32;
            }
        }
    }

    pub(super) fn remove(&mut self, index: usize) {
        let (tail, count) = (self.tail(index), self.len());
        self.heads.remove(index);
        self.ends.copy_within(index + 1..count, index);
        for end in &mut self.ends[index..count - 1] {
            *end -= tail.len() as u32;
        }
        self.tails.drain(tail);
        self.tails.shrink_to(2 * self.tails.len());
    }
}
