//! The numbers of keys in large folders. A count reads all their keys, so only one runs at a time.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::pages::RETRY;

/// The pause before a count is repeated, as a multiple of the time that the last one took.
const REST: u32 = 50;

/// The number of counts that are kept.
const KEPT: usize = 500;

struct Counted {
    keys: Option<u64>,
    at: Instant,
    is_stale: bool,
}

#[derive(Default)]
pub(super) struct Counts {
    known: BTreeMap<Bytes, Counted>,
    running: Option<Bytes>,
    /// No count is repeated before this time.
    rests_until: Option<Instant>,
}

impl Counts {
    pub(super) fn get(&self, prefix: &Bytes) -> Option<u64> {
        self.known.get(prefix)?.keys
    }

    /// Returns the prefix to count now: a new one, or else the one that has been stale for longest.
    pub(super) fn next<'a>(
        &mut self,
        wanted: impl Iterator<Item = &'a Bytes>,
        now: Instant,
    ) -> Option<Bytes> {
        if self.running.is_some() {
            return None;
        }
        let has_rested = self.rests_until.is_none_or(|until| until <= now);
        let is_due = |it: &Counted| it.is_stale && has_rested && it.at + RETRY <= now;
        let due = wanted.filter(|prefix| self.known.get(*prefix).is_none_or(is_due));
        let prefix = due.min_by_key(|prefix| self.known.get(*prefix).map(|it| it.at))?;
        let counted = Counted {
            keys: self.get(prefix),
            at: now,
            is_stale: false,
        };
        if self.known.len() >= KEPT {
            self.known.clear();
        }
        self.known.insert(prefix.clone(), counted);
        self.running = Some(prefix.clone());
        self.running.clone()
    }

    pub(super) fn on_count(&mut self, keys: Option<u64>, took: Duration, now: Instant) {
        if let Some(counted) = self.running.take().and_then(|it| self.known.get_mut(&it)) {
            counted.keys = keys.or(counted.keys);
            counted.is_stale |= keys.is_none();
            // A failed count has mostly waited for the cluster.
            self.rests_until = Some(now + took * keys.map_or(1, |_| REST));
        }
    }

    /// Notes that a key has changed, or that all may have.
    pub(super) fn on_change(&mut self, key: Option<&Bytes>) {
        for (prefix, counted) in &mut self.known {
            counted.is_stale |= key.is_none_or(|key| key.starts_with(prefix));
        }
    }

    /// Forgets the request, whose reply will be ignored.
    pub(super) fn leave(&mut self) {
        self.running = None;
        self.known.retain(|_, counted| counted.keys.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_folder_is_counted_again_after_a_rest() {
        let (mut counts, now) = (Counts::default(), Instant::now());
        let folders = ["a/", "b/"].map(Bytes::from);
        for folder in &folders {
            assert_eq!(counts.next(folders.iter(), now).as_ref(), Some(folder));
            assert_eq!(counts.next(folders.iter(), now), None, "one at a time");
            counts.on_count(Some(7), RETRY, now);
        }
        counts.on_change(Some(&"b/1".into()));
        assert_eq!(counts.next(folders.iter(), now + RETRY), None);
        assert_eq!(
            counts.next(folders.iter(), now + REST * RETRY).unwrap(),
            "b/"
        );
        assert_eq!(counts.get(&folders[1]), Some(7));
    }
}
