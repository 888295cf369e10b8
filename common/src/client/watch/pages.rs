//! The revisions of the pages that a watch has read, so that it delivers each change once.

use bytes::Bytes;

use crate::types::{Event, Revision};

/// The pages that were read, in key order, with their revisions.
#[derive(Default)]
pub(super) struct Pages {
    /// Each page ends with a key, or is the last.
    read: Vec<(Option<Bytes>, Revision)>,
}

impl Pages {
    /// Adds the next page. `end` is its last key, or `None` for the last page.
    pub(super) fn add(&mut self, end: Option<Bytes>, revision: Revision) {
        debug_assert!(
            self.read.last().is_none_or(|(end, _)| end.is_some()),
            "no page follows the last one"
        );
        self.read.push((end, revision));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.read.is_empty()
    }

    /// Whether no page shows a change: neither one that was read, nor one that will be.
    pub(super) fn is_unlisted(&self, event: &Event) -> bool {
        let covers = |end: &Option<Bytes>| end.as_ref().is_none_or(|end| event.key <= *end);
        match self.read.iter().find(|(end, _)| covers(end)) {
            Some((_, revision)) => event.revision > *revision,
            // A later page covers the key, and will show the change.
            None => false,
        }
    }

    /// Whether some pages are older than a revision and others are not.
    pub(super) fn are_cut_by(&self, revision: Revision) -> bool {
        let before = |(_, read): &(Option<Bytes>, Revision)| *read < revision;
        self.read.iter().any(before) && !self.read.iter().all(before)
    }

    /// Whether a page has this revision or a later one.
    pub(super) fn reach(&self, revision: Revision) -> bool {
        self.read.iter().any(|(_, read)| *read >= revision)
    }

    /// Forgets the pages if all are older than a revision.
    pub(super) fn forget_before(&mut self, revision: Revision) {
        if self.read.iter().all(|(_, read)| *read < revision) {
            self.read.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::EventKind;

    fn event(key: &'static str, revision: Revision) -> Event {
        Event {
            kind: EventKind::Put,
            key: key.into(),
            size: 0,
            revision,
            at_ms: 1_795_541_528_250,
            value: Bytes::new(),
            version: 1,
            create_revision: revision,
            previous: None,
        }
    }

    #[test]
    fn a_change_is_delivered_unless_a_page_shows_it() {
        let mut pages = Pages::default();
        pages.add(Some("f".into()), 10);
        // A later page shows this key.
        assert!(!pages.is_unlisted(&event("g", 11)));
        assert!(pages.is_unlisted(&event("f", 11)));
        pages.add(None, 20);
        assert!(!pages.is_unlisted(&event("f", 10)));
        assert!(!pages.is_unlisted(&event("g", 20)));
        assert!(pages.is_unlisted(&event("g", 21)));
        pages.forget_before(20);
        assert!(!pages.is_empty());
        pages.forget_before(21);
        assert!(pages.is_empty());
    }

    #[test]
    fn a_revision_between_two_pages_cuts_them() {
        let mut pages = Pages::default();
        pages.add(Some("f".into()), 10);
        pages.add(None, 20);
        assert!(!pages.are_cut_by(10));
        assert!(pages.are_cut_by(11));
        assert!(pages.are_cut_by(20));
        assert!(!pages.are_cut_by(21));
    }
}
