//! The positions of recent scans. A cursor of Redis is a number, but our positions are keys.
//!
//! If there are too many, the namespace with the most forgets its oldest.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use common::protocol::Bookmark;
use parking_lot::Mutex;

/// The memory for all bookmarks: enough for about 30,000 short ones.
const MAX_BYTES: usize = 8 << 20;

/// The memory of a bookmark without its namespace and its position.
const BOOKMARK_BYTES: usize = 256;

/// The latest bookmarks of all members.
#[derive(Clone, Default)]
pub struct Bookmarks(Arc<Mutex<Pages>>);

#[derive(Default)]
struct Pages {
    by_cursor: HashMap<u64, Kept>,
    namespaces: BTreeMap<String, Share>,
    /// The latest sequence number.
    sequence: u64,
    bytes: usize,
}

struct Kept {
    bookmark: Bookmark,
    /// Orders the bookmarks by age. Adding one again gives it a new number.
    sequence: u64,
}

/// The bookmarks of one namespace.
#[derive(Default)]
struct Share {
    bytes: usize,
    /// Their cursors by sequence number, so the oldest is first.
    cursors: BTreeMap<u64, u64>,
}

impl Pages {
    /// Returns the namespace that must forget a bookmark. The search for the largest one is rare, because the `busy`
    /// one is usually large.
    fn next_to_shrink(&self, busy: &str) -> Option<String> {
        let average = self.bytes / self.namespaces.len();
        if let Some(share) = self.namespaces.get(busy)
            && share.bytes >= average
            && share.cursors.len() > 1
        {
            return Some(busy.to_owned());
        }
        let (name, _) = self
            .namespaces
            .iter()
            .max_by_key(|(_, share)| share.bytes)?;
        Some(name.clone())
    }

    fn forget_one(&mut self, busy: &str) -> Option<()> {
        let name = self.next_to_shrink(busy)?;
        let share = self.namespaces.get_mut(&name)?;
        let (_, cursor) = share.cursors.pop_first()?;
        let oldest = self.by_cursor.remove(&cursor)?;
        let freed = size(&oldest.bookmark);
        share.bytes -= freed;
        self.bytes -= freed;
        if share.cursors.is_empty() {
            self.namespaces.remove(&name);
        }
        Some(())
    }
}

fn size(bookmark: &Bookmark) -> usize {
    BOOKMARK_BYTES + bookmark.namespace.len() + bookmark.page.len()
}

impl Bookmarks {
    /// Adds a bookmark, or makes it the newest one.
    pub fn add(&self, bookmark: &Bookmark) {
        let all = &mut *self.0.lock();
        all.sequence += 1;
        let sequence = all.sequence;
        if let Some(known) = all.by_cursor.get_mut(&bookmark.cursor)
            && let Some(share) = all.namespaces.get_mut(&known.bookmark.namespace)
        {
            share.cursors.remove(&known.sequence);
            share.cursors.insert(sequence, bookmark.cursor);
            known.sequence = sequence;
            return;
        }
        let copy = Bookmark {
            // The position may share the memory of its page or its log entry.
            page: Bytes::copy_from_slice(&bookmark.page),
            ..bookmark.clone()
        };
        let kept = Kept {
            bookmark: copy,
            sequence,
        };
        all.by_cursor.insert(bookmark.cursor, kept);
        let share = all
            .namespaces
            .entry(bookmark.namespace.clone())
            .or_default();
        share.cursors.insert(sequence, bookmark.cursor);
        share.bytes += size(bookmark);
        all.bytes += size(bookmark);
        while all.bytes > MAX_BYTES && all.forget_one(&bookmark.namespace).is_some() {}
    }

    pub fn find(&self, cursor: u64) -> Option<Bookmark> {
        self.0
            .lock()
            .by_cursor
            .get(&cursor)
            .map(|kept| kept.bookmark.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_with_the_most_cursors_forgets_its_oldest() {
        let bookmarks = Bookmarks::default();
        let add = |cursor, name: &str| {
            let (namespace, page) = (name.to_owned(), vec![0; MAX_BYTES / 6].into());
            bookmarks.add(&Bookmark {
                cursor,
                namespace,
                page,
            });
        };
        add(0, "quiet");
        (1..9).for_each(|cursor| add(cursor, "busy"));
        add(5, "busy");
        add(9, "quiet");
        let known = (0..10).filter(|it| bookmarks.find(*it).is_some());
        assert_eq!(Vec::from_iter(known), [0, 5, 7, 8, 9]);
    }
}
