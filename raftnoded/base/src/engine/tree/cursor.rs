//! Scans of a tree.

use std::ops::{Bound, Range};

use super::Tree;
use crate::engine::{RawKey, Record, prefetch};

/// The records between two bounds. It owns its nodes, so later writes do not affect it.
pub(in crate::engine) struct Cursor {
    /// The nodes from the root down, each with the indexes that are left to visit.
    path: Vec<(Tree, Range<usize>)>,
    start: Bound<RawKey>,
    end: Bound<RawKey>,
    reverse: bool,
}

impl Tree {
    pub(in crate::engine) fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        reverse: bool,
    ) -> Cursor {
        let mut cursor = Cursor {
            path: Vec::new(),
            start: start.map(RawKey::from),
            end: end.map(RawKey::from),
            reverse,
        };
        cursor.enter(self.clone());
        cursor
    }
}

impl Cursor {
    /// Descends into a node, and notes which of its items may be between the bounds.
    fn enter(&mut self, tree: Tree) {
        let keys = tree.keys();
        let count_before = |key| keys.search(key).unwrap_or_else(|index| index);
        let count_up_to = |key| {
            keys.search(key)
                .map_or_else(|index| index, |found| found + 1)
        };

        // In a branch, begin with the child in which the start belongs, although the key of that child may be lower.
        let first = match (&self.start, &tree) {
            (Bound::Unbounded, _) => 0,
            (Bound::Included(key) | Bound::Excluded(key), Tree::Branch(node)) => {
                node.child_for(key)
            }
            (Bound::Included(key), Tree::Leaf(_)) => count_before(key),
            (Bound::Excluded(key), Tree::Leaf(_)) => count_up_to(key),
        };
        let end = match &self.end {
            Bound::Unbounded => keys.len(),
            Bound::Included(key) => count_up_to(key),
            Bound::Excluded(key) => count_before(key),
        };

        // A scan without an end, as for a snapshot, probably clones all values, so prefetch them. Other scans may need only
        // their first record.
        if let (Bound::Unbounded, Tree::Leaf(node)) = (&self.end, &tree) {
            prefetch::counts(&node.items);
        }
        self.path.push((tree, first..end));
    }
}

impl Iterator for Cursor {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        loop {
            let (tree, indexes) = self.path.last_mut()?;
            let index = match self.reverse {
                true => indexes.next_back(),
                false => indexes.next(),
            };

            // Leave a node that is done, return the next record of a leaf, or descend into the next child of a branch.
            match (index, tree) {
                (None, _) => drop(self.path.pop()),
                (Some(index), Tree::Leaf(node)) => {
                    return Some((node.keys.get(index), node.items[index].clone()));
                }
                (Some(index), Tree::Branch(node)) => {
                    let child = node.items[index].clone();
                    self.enter(child);
                }
            }
        }
    }
}
