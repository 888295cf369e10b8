//! A B+ tree of byte strings whose clones share their nodes.
//!
//! A clone takes constant time. A write then copies the nodes on its path. The maps of `std` and `imbl` store whole
//! keys in their nodes, while [`keys`] packs them.
//!
//! # Invariants
//!
//! - A branch has a key for each child. No key in that child is lower, and all keys in the earlier children are.
//! - The first key of a branch is its key in its parent.
//! - All leaves have the same depth, and a branch has at least two children.

mod cursor;
mod keys;
#[cfg(test)]
mod tests;

use std::{hint::black_box, mem, sync::Arc};

use arrayvec::ArrayVec;

use super::{Prefetched, RawKey, Slice, prefetch};
use keys::Keys;

/// The maximum number of keys in a node.
const FANOUT: usize = 32;

/// A node with fewer keys after a removal takes some from its neighbour.
const MIN_KEYS: usize = FANOUT / 4;

/// The number of lookups that [`prefetch()`] runs together.
const LOOKUPS: usize = 32;

/// The memory of a node with its reference counts. It is a size class of the allocator.
pub(super) const NODE_BYTES: usize = 1024;

const _: () = assert!(size_of::<Node<Slice>>() + 16 <= NODE_BYTES);

/// A sorted map.
#[derive(Clone)]
pub(super) enum Tree {
    Leaf(Arc<Node<Slice>>),
    Branch(Arc<Node<Tree>>),
}

#[derive(Clone)]
#[repr(C)] // A search reads the fields in this order.
pub(super) struct Node<T> {
    keys: Keys,
    items: ArrayVec<T, FANOUT>,
    /// The index after that of the last insert.
    next: Option<u8>,
}

impl<T> Node<T> {
    fn new(keys: &[RawKey], items: impl IntoIterator<Item = T>) -> Self {
        Self {
            keys: Keys::new(keys),
            items: items.into_iter().collect(),
            next: None,
        }
    }

    /// Creates two nodes, the second one from an index on.
    fn pair(keys: &[RawKey], items: Vec<T>, at: usize) -> (Self, Self) {
        let mut items = items.into_iter();
        let left = Self::new(&keys[..at], items.by_ref().take(at));
        (left, Self::new(&keys[at..], items))
    }

    /// Inserts an item. A full node is split at the index `at`, and returns its second part.
    fn insert(&mut self, index: usize, key: &[u8], item: T, at: usize) -> Option<Self> {
        if !self.items.is_full() {
            self.keys.insert(index, key);
            self.items.insert(index, item);
            self.next = Some(index as u8 + 1);
            return None;
        }
        let mut keys: Vec<_> = self.keys.iter().collect();
        let mut items: Vec<_> = self.items.drain(..).collect();
        keys.insert(index, key.into());
        items.insert(index, item);
        let right;
        (*self, right) = Self::pair(&keys, items, at);
        Some(right)
    }

    fn remove(&mut self, index: usize) -> T {
        self.keys.remove(index);
        self.items.remove(index)
    }

    /// Takes the items of the next node. If they do not fit, returns a node with the second half of all.
    fn absorb(&mut self, next: Self) -> Option<Self> {
        let keys: Vec<_> = self.keys.iter().chain(next.keys.iter()).collect();
        let items: Vec<_> = self.items.drain(..).chain(next.items).collect();
        if keys.len() <= FANOUT {
            *self = Self::new(&keys, items);
            return None;
        }
        let right;
        (*self, right) = Self::pair(&keys, items, keys.len() / 2);
        Some(right)
    }
}

impl Node<Tree> {
    /// Returns the index of the child in which a key belongs.
    #[inline]
    fn child_for(&self, key: &[u8]) -> usize {
        let found = self.keys.search(key);
        found.unwrap_or_else(|next| next.saturating_sub(1))
    }

    /// Inserts the second part of a child that was split.
    fn adopt(&mut self, index: usize, child: Tree) -> Option<Self> {
        self.insert(index, &child.keys().get(0), child, FANOUT / 2)
    }

    /// Merges a child with the next one, or gives both the same size.
    fn balance(&mut self, index: usize) {
        let next = self.remove(index + 1);
        let rest = match (&mut self.items[index], next) {
            (Tree::Leaf(node), Tree::Leaf(next)) => {
                let rest = Arc::make_mut(node).absorb(Arc::unwrap_or_clone(next));
                rest.map(|it| Tree::Leaf(it.into()))
            }
            (Tree::Branch(node), Tree::Branch(next)) => {
                let rest = Arc::make_mut(node).absorb(Arc::unwrap_or_clone(next));
                rest.map(|it| Tree::Branch(it.into()))
            }
            _ => unreachable!("all leaves have the same depth"),
        };
        let split = rest.and_then(|rest| self.adopt(index + 1, rest));
        debug_assert!(split.is_none(), "the removal has made room");
    }
}

/// Loads what lookups will need into the cache of the processor, and passes on the values.
///
/// A lookup in a large tree waits for memory at each level. These descend together, so their waits overlap.
pub(super) fn prefetch<'a>(
    mut lookups: impl Iterator<Item = (&'a Tree, usize, RawKey)>,
    found: &mut Prefetched<'_>,
) {
    loop {
        let mut group: ArrayVec<_, LOOKUPS> = lookups.by_ref().take(LOOKUPS).collect();
        if group.len() < 2 {
            return;
        }

        let mut values = ArrayVec::<(usize, &Slice), LOOKUPS>::new();
        while !group.is_empty() {
            black_box(group.iter().map(|(it, ..)| it.keys().len()).sum::<usize>());
            group.iter().for_each(|(it, ..)| it.keys().touch());
            group.retain(|(tree, number, key)| match *tree {
                Tree::Branch(node) => {
                    *tree = &node.items[node.child_for(key)];
                    true
                }
                Tree::Leaf(node) => {
                    let index = node.keys.search(key).ok();
                    values.extend(index.map(|index| (*number, &node.items[index])));
                    false
                }
            });
        }
        prefetch::values(&values, found);
    }
}

impl Default for Tree {
    fn default() -> Self {
        Self::Leaf(Node::new(&[], []).into())
    }
}

impl Tree {
    fn keys(&self) -> &Keys {
        match self {
            Self::Leaf(node) => &node.keys,
            Self::Branch(node) => &node.keys,
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Slice> {
        let mut tree = self;
        loop {
            match tree {
                Self::Branch(node) => tree = &node.items[node.child_for(key)],
                Self::Leaf(node) => return node.items.get(node.keys.search(key).ok()?),
            }
        }
    }

    /// Stores a value, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: &[u8], value: Slice) -> Option<Slice> {
        let (old, split) = self.insert_below(key, value);
        if let Some(right) = split {
            let keys = [self.keys().get(0), right.keys().get(0)];
            *self = Self::Branch(Node::new(&keys, [self.clone(), right]).into());
        }
        old
    }

    /// Returns the old value, and the second part of this node if it was split.
    fn insert_below(&mut self, key: &[u8], value: Slice) -> (Option<Slice>, Option<Self>) {
        match self {
            Self::Leaf(node) => {
                let node = Arc::make_mut(node);
                let index = match node.keys.search(key) {
                    Ok(index) => return (Some(mem::replace(&mut node.items[index], value)), None),
                    Err(index) => index,
                };
                // Keys that arrive in order would leave all leaves half empty.
                let at = match node.next == Some(index as u8) {
                    true => (index + 1).min(FANOUT),
                    false => FANOUT / 2,
                };
                let split = node.insert(index, key, value, at);
                (None, split.map(|it| Self::Leaf(it.into())))
            }
            Self::Branch(node) => {
                let node = Arc::make_mut(node);
                let index = match node.keys.search(key) {
                    Ok(index) => index,
                    Err(0) => {
                        node.keys.remove(0);
                        node.keys.insert(0, key);
                        0
                    }
                    Err(next) => next - 1,
                };
                let (old, split) = node.items[index].insert_below(key, value);
                let split = split.and_then(|child| {
                    let right = node.adopt(index + 1, child)?;
                    Some(Self::Branch(right.into()))
                });
                (old, split)
            }
        }
    }

    /// Removes a key, and returns its value.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Slice> {
        let old = self.remove_below(key);
        if let Self::Branch(root) = self
            && let [only] = &root.items[..]
        {
            *self = only.clone();
        }
        old
    }

    fn remove_below(&mut self, key: &[u8]) -> Option<Slice> {
        match self {
            Self::Leaf(node) => {
                let index = node.keys.search(key).ok()?;
                Some(Arc::make_mut(node).remove(index))
            }
            Self::Branch(node) => {
                let node = Arc::make_mut(node);
                let index = node.child_for(key);
                let old = node.items[index].remove_below(key)?;
                if node.items[index].keys().len() < MIN_KEYS {
                    node.balance(index.min(node.items.len() - 2));
                }
                Some(old)
            }
        }
    }
}
