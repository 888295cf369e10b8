//! The rows of the browser.
//!
//! It holds one page: the rows around the cursor. It reads another page when the cursor comes near the end of this one,
//! and reads it again when a watch reports a change in it. Several changes cause one read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    protocol::{Browse, BrowseItem, BrowsePage, Window},
    types::{Entry, Revision},
};

/// The next page is read when the cursor is this near to the end of the page.
const MARGIN: usize = Browse::ITEMS / 2;

/// The results of a search are read again when the cursor has moved by this many rows.
const STRIDE: usize = 20;

/// The minimum time between two reads because of changes.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// The minimum time before a failed read is repeated.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// The page is read again after this time, as no watch reports changes of a TTL.
const REFRESH: Duration = Duration::from_secs(5);

/// How long a changed row is highlighted.
const HIGHLIGHT: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Pages {
    page: BrowsePage,
    /// The times and revisions of the last reads.
    reads: Vec<(Instant, Revision)>,
    pub(super) error: Option<String>,
    /// The last request, and its time.
    requested: Option<(Window, Instant)>,
    is_reading: bool,
    /// Whether the page has changed since it was read.
    pub(super) is_stale: bool,
    /// Where the cursor goes. It stays set until that page has arrived.
    pub(super) goal: Option<Window>,
}

impl Pages {
    pub(super) fn items(&self) -> &[BrowseItem] {
        &self.page.items
    }

    /// Returns whether there are rows before the page, and after it.
    pub(super) fn more(&self) -> (bool, bool) {
        self.page.more
    }

    pub(super) fn revision(&self) -> Revision {
        self.page.revision
    }

    /// Returns when the last page arrived.
    pub(super) fn read_at(&self) -> Option<Instant> {
        self.reads.last().map(|read| read.0)
    }

    pub(super) fn is_current(&self) -> bool {
        !self.is_stale && !self.reads.is_empty()
    }

    /// Returns the number of all keys, if the page tells it.
    pub(super) fn keys(&self) -> Option<u64> {
        self.read_at()
            .filter(|_| self.page.more == (false, false))?;
        let keys = self.items().iter().map(|item| match item {
            BrowseItem::Key { .. } => Some(1),
            BrowseItem::Folder { keys, .. } => *keys,
        });
        keys.sum()
    }

    /// Returns the time until a key expires.
    pub(super) fn ttl(&self, entry: &Entry, now: Instant) -> Option<Duration> {
        let passed = now.saturating_duration_since(self.read_at().unwrap_or(now));
        Some(entry.ttl?.saturating_sub(passed))
    }

    /// Returns whether a key with the prefix is on the page, or would be if it existed.
    pub(super) fn covers(&self, key: &Bytes) -> bool {
        let (before, after) = self.page.more;
        let first = self.items().first().is_some_and(|it| key >= it.name());
        let last = self
            .items()
            .last()
            .is_some_and(|it| key <= it.name() || it.contains(key));
        (first || !before) && (last || !after)
    }

    /// Forgets everything but some rows.
    pub(super) fn restart(&mut self, keeps: impl Fn(&BrowseItem) -> bool) {
        let mut items = std::mem::take(self).page.items;
        items.retain(keeps);
        self.page.items = items;
    }

    /// Forgets the request, whose reply will be ignored.
    pub(super) fn leave(&mut self) {
        (self.requested, self.is_reading) = (None, false);
    }

    /// Shows the results of a search. Rows that were read before keep their values.
    pub(super) fn replace(&mut self, items: Vec<BrowseItem>) {
        let mut known = by_name(std::mem::take(&mut self.page.items));
        self.page.items = Vec::from_iter(
            items
                .into_iter()
                .map(|it| known.remove(it.name()).unwrap_or(it)),
        );
    }

    /// Applies a reply. Returns the row of the goal, if it has arrived.
    pub(super) fn on_page(
        &mut self,
        result: Result<BrowsePage, String>,
        now: Instant,
    ) -> Option<usize> {
        self.is_reading = false;
        self.error = result.as_ref().err().cloned();
        self.is_stale |= result.is_err();
        let (page, (window, _)) = (result.ok()?, self.requested.as_ref()?);
        self.reads.push((now, page.revision));
        if let Window::Keys(keys) = window {
            let (keys, mut read) = (BTreeSet::from_iter(keys), by_name(page.items));
            let update = |item: BrowseItem| match keys.contains(item.name()) {
                true => read.remove(item.name()),
                false => Some(item),
            };
            self.page.items = self.page.items.drain(..).filter_map(update).collect();
            return None;
        }
        self.page = page;
        let items = &self.page.items;
        Some(match self.goal.take_if(|goal| goal == window)? {
            Window::Around(key) => {
                items.partition_point(|it| *it.name() < key && !it.contains(&key))
            }
            Window::Last => items.len(),
            Window::First | Window::Keys(_) => 0,
        })
    }

    /// Returns the page to read now, if the cursor is in this row.
    pub(super) fn next_window(&mut self, at: usize, now: Instant) -> Option<Window> {
        if self.reads.is_empty() {
            self.goal.get_or_insert(Window::First);
        }
        if let Some(goal) = self.goal.clone() {
            return self.request(goal, true, now);
        }
        let (before, after) = self.page.more;
        let leaves = before && at < MARGIN || after && at + MARGIN >= self.items().len();
        let here = self
            .items()
            .get(at)
            .map_or(Window::First, |it| Window::Around(it.name().clone()));
        let is_urgent = leaves && self.is_new(&here);
        self.request(here, is_urgent, now)
    }

    /// Returns the results of a search to read now, so that those near the cursor show their current values.
    pub(super) fn refresh_around(&mut self, at: usize, now: Instant) -> Option<Window> {
        self.items().first()?;
        let first = (at / STRIDE * STRIDE).saturating_sub(MARGIN);
        let near = self.items().iter().skip(first).take(Browse::ITEMS);
        let window = Window::Keys(near.map(|it| it.name().clone()).collect());
        let is_urgent = self.is_new(&window);
        self.request(window, is_urgent, now)
    }

    fn is_new(&self, window: &Window) -> bool {
        self.requested
            .as_ref()
            .is_none_or(|(last, _)| last != window)
    }

    fn request(&mut self, window: Window, is_urgent: bool, now: Instant) -> Option<Window> {
        let pause = match self.error {
            Some(_) => RETRY,
            None if is_urgent => Duration::ZERO,
            None if self.is_stale => PAUSE,
            None => REFRESH,
        };
        if self.is_reading
            || self
                .requested
                .as_ref()
                .is_some_and(|(_, at)| now < *at + pause)
        {
            return None;
        }
        (self.is_reading, self.is_stale) = (true, false);
        self.requested = Some((window.clone(), now));
        Some(window)
    }

    /// Returns the revision after which a change is highlighted.
    pub(super) fn highlighted_after(&mut self, now: Instant) -> Revision {
        let old = |read: &(Instant, Revision)| now.saturating_duration_since(read.0) >= HIGHLIGHT;
        let last = self.reads.iter().rposition(old).unwrap_or(0);
        self.reads.drain(..last);
        self.reads.first().map_or(Revision::MAX, |read| read.1)
    }
}

fn by_name(items: Vec<BrowseItem>) -> BTreeMap<Bytes, BrowseItem> {
    items
        .into_iter()
        .map(|it| (it.name().clone(), it))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn around(number: u64) -> Option<Window> {
        Some(Window::Around(format!("{number}/").into()))
    }

    /// A page in the middle of a namespace.
    fn pages(now: Instant) -> Pages {
        let folder = |number| BrowseItem::Folder {
            prefix: format!("{number}/").into(),
            keys: None,
        };
        let page = BrowsePage {
            items: (1000..1400).map(folder).collect(),
            more: (true, true),
            revision: 9,
        };
        let mut pages = Pages {
            goal: around(1200),
            ..Pages::default()
        };
        assert_eq!(pages.next_window(0, now), around(1200));
        assert_eq!(pages.on_page(Ok(page), now), Some(200));
        pages
    }

    #[test]
    fn another_page_is_read_near_the_end_of_this_one() {
        let now = Instant::now();
        let mut pages = pages(now);
        assert_eq!(pages.next_window(290, now), None);
        assert_eq!(pages.next_window(310, now), around(1310));
        assert_eq!(pages.next_window(311, now), None, "one read at a time");
        // At the end of the namespace there is no other page.
        (pages.is_reading, pages.page.more.1) = (false, false);
        assert_eq!(pages.next_window(311, now), None);
        pages.goal = Some(Window::Last);
        assert_eq!(pages.next_window(311, now), Some(Window::Last));
    }

    #[test]
    fn changes_on_the_page_cause_one_read() {
        let now = Instant::now();
        let mut pages = pages(now);
        assert!(pages.covers(&"1200.5".into()) && pages.covers(&"1399/z".into()));
        assert!(!pages.covers(&"0999".into()) && !pages.covers(&"2000".into()));
        pages.is_stale = true;
        assert_eq!(
            pages.next_window(200, now),
            None,
            "several changes in a row"
        );
        assert_eq!(pages.next_window(200, now + PAUSE), around(1200));
        // A TTL may change without an event.
        pages.is_reading = false;
        assert_eq!(pages.next_window(200, now + REFRESH), None);
        assert_eq!(pages.next_window(200, now + PAUSE + REFRESH), around(1200));
    }

    #[test]
    fn rows_are_highlighted_for_a_moment() {
        let now = Instant::now();
        let mut pages = pages(now);
        assert_eq!(
            pages.highlighted_after(now),
            9,
            "nothing is new on the first page"
        );
        let later = now + REFRESH;
        pages.reads.push((later, 12));
        assert_eq!(pages.highlighted_after(later), 9);
        assert_eq!(pages.highlighted_after(later + HIGHLIGHT), 12);
    }
}
