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
    /// Each has the number of its last addition.
    by_cursor: HashMap<u64, (u64, Bookmark)>,
    added: u64,
    /// The size of the bookmarks of each namespace, and their cursors by those numbers.
    namespaces: BTreeMap<String, (usize, BTreeMap<u64, u64>)>,
    bytes: usize,
}

impl Pages {
    /// Forgets one bookmark. The search for the largest namespace is rare, because the `busy` one is usually large.
    fn forget_one(&mut self, busy: &str) -> Option<()> {
        let share = self.bytes / self.namespaces.len();
        let own = self
            .namespaces
            .get_key_value(busy)
            .filter(|(_, it)| it.0 >= share && it.1.len() > 1);
        let name = own
            .or_else(|| self.namespaces.iter().max_by_key(|(_, it)| it.0))?
            .0
            .clone();
        let (bytes, cursors) = self.namespaces.get_mut(&name)?;
        let freed = size(&self.by_cursor.remove(&cursors.pop_first()?.1)?.1);
        (*bytes, self.bytes) = (*bytes - freed, self.bytes - freed);
        if cursors.is_empty() {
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
        all.added += 1;
        if let Some((number, known)) = all.by_cursor.get_mut(&bookmark.cursor)
            && let Some((_, cursors)) = all.namespaces.get_mut(&known.namespace)
        {
            cursors.remove(&std::mem::replace(number, all.added));
            cursors.insert(all.added, known.cursor);
            return;
        }
        let copy = Bookmark {
            // The position may share the memory of its page or its log entry.
            page: Bytes::copy_from_slice(&bookmark.page),
            ..bookmark.clone()
        };
        all.by_cursor.insert(bookmark.cursor, (all.added, copy));
        let (bytes, cursors) = all
            .namespaces
            .entry(bookmark.namespace.clone())
            .or_default();
        cursors.insert(all.added, bookmark.cursor);
        (*bytes, all.bytes) = (*bytes + size(bookmark), all.bytes + size(bookmark));
        while all.bytes > MAX_BYTES && all.forget_one(&bookmark.namespace).is_some() {}
    }

    pub fn find(&self, cursor: u64) -> Option<Bookmark> {
        self.0.lock().by_cursor.get(&cursor).map(|it| it.1.clone())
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
