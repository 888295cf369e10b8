//! A B+ tree of byte strings whose clones share their nodes.
//!
//! A clone takes constant time. A write then copies the nodes on its path. The maps of `std` and `imbl` store whole
//! keys in their nodes, while [`keys`] packs them.
//!
//! Values are only in the leaves. A lookup follows the last key of each branch that is not above its own, so `e` is found
//! through `d`:
//!
//! ```text
//!          [a     d     m]
//!          /      |      \
//!     [a b c]  [d e k]  [m x]
//! ```
//!
//! A write to `e` changes the root and the middle leaf. `Arc::make_mut` copies them if a clone shares them. The other
//! leaves stay shared.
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

// The two reference counts of an `Arc` take 16 bytes.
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
    /// The index after that of the last insert. An insert there suggests that keys arrive in order.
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
        debug_assert_eq!(self.keys.len(), self.items.len(), "each item has a key");

        if !self.items.is_full() {
            self.keys.insert(index, key);
            self.items.insert(index, item);
            self.next = Some(index as u8 + 1);
            return None;
        }

        // Unpack the full node, and build two new ones. Each then finds its own common prefix.
        let mut keys: Vec<_> = self.keys.iter().collect();
        let mut items: Vec<_> = self.items.drain(..).collect();
        keys.insert(index, key.into());
        items.insert(index, item);

        let (left, right) = Self::pair(&keys, items, at);
        *self = left;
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

        let (left, right) = Self::pair(&keys, items, keys.len() / 2);
        *self = left;
        Some(right)
    }
}

impl Node<Tree> {
    /// Returns the index of the child in which a key belongs.
    #[inline]
    fn child_for(&self, key: &[u8]) -> usize {
        // Without an exact match, the key belongs in the child before the next higher key.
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
                rest.map(|leaf| Tree::Leaf(leaf.into()))
            }
            (Tree::Branch(node), Tree::Branch(next)) => {
                let rest = Arc::make_mut(node).absorb(Arc::unwrap_or_clone(next));
                rest.map(|branch| Tree::Branch(branch.into()))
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

        // A single lookup has no other with which to overlap, so leave it to the caller.
        if group.len() < 2 {
            return;
        }

        let mut values = ArrayVec::<(usize, &Slice), LOOKUPS>::new();
        while !group.is_empty() {
            // Start to load all nodes of this level, before any search waits for one.
            black_box(
                group
                    .iter()
                    .map(|(tree, ..)| tree.keys().len())
                    .sum::<usize>(),
            );
            group.iter().for_each(|(tree, ..)| tree.keys().touch());

            // Descend one level. A lookup leaves the group at its leaf.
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
                Self::Leaf(node) => {
                    let index = node.keys.search(key).ok()?;
                    return node.items.get(index);
                }
            }
        }
    }

    /// Stores a value, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: &[u8], value: Slice) -> Option<Slice> {
        let (old, split) = self.insert_below(key, value);

        // If the root was split, a new root takes both parts. Only this makes the tree deeper.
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
                    Ok(index) => {
                        let old = mem::replace(&mut node.items[index], value);
                        return (Some(old), None);
                    }
                    Err(index) => index,
                };

                // Split a full leaf in the middle. But keys that arrive in order would then leave all leaves half empty, so
                // split at the new key if it follows the last insert.
                let is_in_order = node.next == Some(index as u8);
                let split_at = if is_in_order {
                    (index + 1).min(FANOUT)
                } else {
                    FANOUT / 2
                };
                let right = node.insert(index, key, value, split_at);
                (None, right.map(|leaf| Self::Leaf(leaf.into())))
            }
            Self::Branch(node) => {
                let node = Arc::make_mut(node);
                let index = match node.keys.search(key) {
                    Ok(index) => index,
                    // The key is lower than all others. It goes to the first child, and becomes the key of that child.
                    Err(0) => {
                        node.keys.remove(0);
                        node.keys.insert(0, key);
                        0
                    }
                    Err(next) => next - 1,
                };

                // If the child is split, this node adopts its second part, and may be split in turn.
                let (old, new_child) = node.items[index].insert_below(key, value);
                let right = new_child.and_then(|child| node.adopt(index + 1, child));
                (old, right.map(|branch| Self::Branch(branch.into())))
            }
        }
    }

    /// Removes a key, and returns its value.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Slice> {
        let old = self.remove_below(key);

        // A root with a single child gives way to that child. Only this makes the tree shallower.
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

                // Balance a small child with its right neighbour, or with its left one if it is the last.
                if node.items[index].keys().len() < MIN_KEYS {
                    node.balance(index.min(node.items.len() - 2));
                }
                Some(old)
            }
        }
    }
}
