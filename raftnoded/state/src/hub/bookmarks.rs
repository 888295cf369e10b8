//! The positions of recent scans. A cursor of Redis is a number, but our positions are keys.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use common::protocol::Bookmark;
use parking_lot::Mutex;

/// The number of cursors that a member remembers.
const MAX_CURSORS: usize = 16_384;

/// The maximum size of their positions.
const MAX_BYTES: usize = 8 << 20;

/// The latest bookmarks of all members.
#[derive(Clone, Default)]
pub struct Bookmarks(Arc<Mutex<Pages>>);

#[derive(Default)]
struct Pages {
    by_cursor: HashMap<u64, Bookmark>,
    /// The cursors, oldest first.
    order: VecDeque<u64>,
    bytes: usize,
    /// The last cursor that was forgotten, by [`series`].
    forgotten: HashMap<u64, u64>,
}

/// Returns what the cursors of one member have in common. Each counts upwards from a random number.
fn series(cursor: u64) -> u64 {
    cursor >> 32
}

fn size(bookmark: &Bookmark) -> usize {
    bookmark.namespace.len() + bookmark.page.len()
}

impl Bookmarks {
    /// Adds a bookmark, unless its cursor is known.
    pub fn add(&self, bookmark: &Bookmark) {
        let all = &mut *self.0.lock();
        if all.by_cursor.contains_key(&bookmark.cursor) {
            return;
        }
        let copy = Bookmark {
            // The position may share the memory of its page or its log entry.
            page: Bytes::copy_from_slice(&bookmark.page),
            ..bookmark.clone()
        };
        all.by_cursor.insert(bookmark.cursor, copy);
        all.order.push_back(bookmark.cursor);
        all.bytes += size(bookmark);
        while (all.order.len() > MAX_CURSORS || all.bytes > MAX_BYTES)
            && let Some(oldest) = all.order.pop_front()
        {
            all.bytes -= all.by_cursor.remove(&oldest).as_ref().map_or(0, size);
            all.forgotten.insert(series(oldest), oldest);
        }
    }

    pub fn find(&self, cursor: u64) -> Option<Bookmark> {
        self.0.lock().by_cursor.get(&cursor).cloned()
    }

    /// Returns whether a cursor that is missing is too old, and not still on its way.
    pub fn is_forgotten(&self, cursor: u64) -> bool {
        self.0.lock().forgotten.get(&series(cursor)) >= Some(&cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_cursors_are_forgotten() {
        let bookmarks = Bookmarks::default();
        let add = |cursor, page: &Bytes| {
            bookmarks.add(&Bookmark {
                cursor,
                namespace: String::new(),
                page: page.clone(),
            })
        };
        let other = 1 << 40;
        add(other, &"k".into());
        assert_eq!(bookmarks.find(other).unwrap().page, "k");
        (10..)
            .take(MAX_CURSORS)
            .for_each(|cursor| add(cursor, &Bytes::new()));
        assert_eq!(bookmarks.find(other), None);
        assert!(bookmarks.is_forgotten(other) && !bookmarks.is_forgotten(other + 1));

        let large = Bytes::from(vec![0; MAX_BYTES / 2]);
        (1..=3).for_each(|cursor| add(cursor, &large));
        assert!(bookmarks.find(1).is_none() && bookmarks.find(2).is_some());
    }
}
