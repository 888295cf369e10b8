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
    by_cursor: HashMap<u64, Bytes>,
    /// The cursors, oldest first.
    order: VecDeque<u64>,
    bytes: usize,
}

impl Bookmarks {
    /// Adds a bookmark, unless its cursor is known.
    pub fn add(&self, Bookmark { cursor, page }: &Bookmark) {
        let all = &mut *self.0.lock();
        if all.by_cursor.contains_key(cursor) {
            return;
        }
        // The position may share the memory of its page or its log entry.
        all.by_cursor.insert(*cursor, Bytes::copy_from_slice(page));
        all.order.push_back(*cursor);
        all.bytes += page.len();
        while (all.order.len() > MAX_CURSORS || all.bytes > MAX_BYTES)
            && let Some(oldest) = all.order.pop_front()
        {
            all.bytes -= all.by_cursor.remove(&oldest).map_or(0, |it| it.len());
        }
    }

    pub fn page(&self, cursor: u64) -> Option<Bytes> {
        self.0.lock().by_cursor.get(&cursor).cloned()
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
                page: page.clone(),
            })
        };
        add(u64::MAX, &"k".into());
        assert_eq!(bookmarks.page(u64::MAX), Some("k".into()));
        (10..)
            .take(MAX_CURSORS)
            .for_each(|cursor| add(cursor, &Bytes::new()));
        assert_eq!(bookmarks.page(u64::MAX), None);

        let large = Bytes::from(vec![0; MAX_BYTES / 2]);
        (1..=3).for_each(|cursor| add(cursor, &large));
        assert!(bookmarks.page(1).is_none() && bookmarks.page(2).is_some());
    }
}
