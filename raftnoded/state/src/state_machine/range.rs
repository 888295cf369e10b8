//! Ranges of keys.
//!
//! Requests select keys in several ways: one key, a prefix, a prefix with bounds, or two bounds. Reads, watches, deletes and
//! rights convert them all to a [`KeyRange`].

use std::ops::{
    Bound::{self, Excluded, Included, Unbounded},
    RangeBounds,
};

use bytes::Bytes;
use common::{
    protocol::etcd,
    types::{Count, DeletePrefix, List, WatchTarget},
};

/// The keys of a namespace that have a prefix, and are between two bounds.
///
/// Rights and waiting watchers are found by the prefix. Bounds only narrow the range, and never change its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRange<'a> {
    prefix: &'a [u8],
    /// Never before the prefix.
    start: Bound<&'a [u8]>,
    /// Never after the keys with the prefix. `Unbounded` stands for their end.
    end: Bound<&'a [u8]>,
}

impl<'a> KeyRange<'a> {
    /// All keys.
    pub const ALL: Self = Self::with_prefix(&[]);

    /// Returns the range of one key.
    pub const fn of_key(key: &'a [u8]) -> Self {
        Self {
            end: Included(key),
            ..Self::with_prefix(key)
        }
    }

    /// Returns the range of all keys with a prefix.
    pub const fn with_prefix(prefix: &'a [u8]) -> Self {
        Self {
            prefix,
            start: Included(prefix),
            end: Unbounded,
        }
    }

    /// Returns the part of the range that is between two bounds. It may be empty.
    #[must_use]
    pub fn within(mut self, start: Bound<&'a [u8]>, end: Bound<&'a [u8]>) -> Self {
        if let Included(key) | Excluded(key) = start
            && is_between(key, (self.start, Unbounded))
        {
            self.start = start;
        }
        if let Included(key) | Excluded(key) = end
            && is_between(key, (Unbounded, self.end))
            && (key < self.prefix || key.starts_with(self.prefix))
        {
            self.end = end;
        }
        self
    }

    /// Returns a prefix that all keys in the range have.
    pub fn prefix(&self) -> &'a [u8] {
        self.prefix
    }

    /// Returns the key, if this is the range of one key.
    pub fn as_key(&self) -> Option<&'a [u8]> {
        (*self == Self::of_key(self.prefix)).then_some(self.prefix)
    }

    /// Returns whether a key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(self.prefix) && is_between(key, self.bounds())
    }

    /// Returns whether two ranges may have a key in common. It is exact for keys and prefixes.
    pub fn overlaps(&self, other: KeyRange<'_>) -> bool {
        match (self.as_key(), other.as_key()) {
            (Some(key), _) => other.contains(key),
            (_, Some(key)) => self.contains(key),
            _ => self.prefix.starts_with(other.prefix) || other.prefix.starts_with(self.prefix),
        }
    }

    /// Returns the start and the end. Without an end, the range ends with the last key that has the prefix.
    pub(crate) fn bounds(&self) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
        (self.start, self.end)
    }
}

fn is_between(key: &[u8], bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> bool {
    RangeBounds::<[u8]>::contains(&bounds, key)
}

/// One key.
impl<'a> From<&'a Bytes> for KeyRange<'a> {
    fn from(key: &'a Bytes) -> Self {
        Self::of_key(key)
    }
}

impl<'a> From<&'a WatchTarget> for KeyRange<'a> {
    fn from(target: &'a WatchTarget) -> Self {
        match target {
            WatchTarget::Key(key) => Self::of_key(key),
            WatchTarget::Prefix(prefix) => Self::with_prefix(prefix),
        }
    }
}

/// The keys of all pages.
impl<'a> From<&'a List> for KeyRange<'a> {
    fn from(list: &'a List) -> Self {
        Self::with_prefix(&list.prefix).within(
            list.start.as_deref().map_or(Unbounded, Included),
            list.end.as_deref().map_or(Unbounded, Excluded),
        )
    }
}

impl<'a> From<&'a Count> for KeyRange<'a> {
    fn from(count: &'a Count) -> Self {
        Self::with_prefix(&count.prefix)
    }
}

impl<'a> From<&'a DeletePrefix> for KeyRange<'a> {
    fn from(delete: &'a DeletePrefix) -> Self {
        Self::with_prefix(&delete.prefix)
    }
}

/// Its prefix is the longest one that contains the range.
impl<'a> From<&'a etcd::Keys> for KeyRange<'a> {
    fn from(keys: &'a etcd::Keys) -> Self {
        let (start, end) = (&keys.key[..], &keys.end[..]);
        if keys.is_one() {
            return Self::of_key(start);
        }
        // No key is empty, so this is the first one.
        let start = if start == [0] { &[] } else { start };
        let past_highest = |from: usize| {
            from + start[from..]
                .iter()
                .take_while(|it| **it == u8::MAX)
                .count()
        };
        let common = start.iter().zip(end).take_while(|(a, b)| a == b).count();
        let (length, end) = match (start.get(common), &end[common..]) {
            _ if keys.is_open() => (past_highest(0), Unbounded),
            // The range ends where the keys with one more byte of the start end.
            (Some(own), [next]) if own.checked_add(1) == Some(*next) => {
                (past_highest(common + 1), Unbounded)
            }
            _ => (common, Excluded(end)),
        };
        Self::with_prefix(&start[..length]).within(Included(start), end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::layout::keys::{self, Key};

    /// Many of them are prefixes of each other, or end with the highest byte.
    const KEYS: [&[u8]; 7] = [b"", b"a", b"a\0", b"a\xff", b"a\xff\xff", b"b", b"\xff"];

    fn all_bounds() -> impl Iterator<Item = Bound<&'static [u8]>> {
        let both = KEYS.into_iter().flat_map(|it| [Included(it), Excluded(it)]);
        both.chain([Unbounded])
    }

    /// Asserts that a range has the expected keys, and so has the range of its entries in the engine.
    fn assert_keys(range: KeyRange<'_>, is_expected: impl Fn(&[u8]) -> bool) {
        let stored = keys::entries(1, range);
        for key in KEYS {
            assert_eq!(range.contains(key), is_expected(key), "{key:?} {range:?}");
            let is_stored = [0, 1, 2].map(|id| stored.contains(&Key::Entry(id, key).encode()));
            let expected = [false, is_expected(key), false];
            assert_eq!(is_stored, expected, "{key:?} {range:?}");
        }
    }

    #[test]
    fn a_key_differs_from_its_prefix() {
        for key in KEYS {
            let (one, longer) = (KeyRange::of_key(key), KeyRange::with_prefix(key));
            assert_keys(one, |other| other == key);
            assert_keys(longer, |other| other.starts_with(key));
            assert_eq!((one.as_key(), longer.as_key()), (Some(key), None));
        }
    }

    #[test]
    fn a_range_of_etcd_has_the_longest_prefix_that_contains_it() {
        let keys = |key: &'static [u8], end: &'static [u8]| etcd::Keys {
            key: key.into(),
            end: end.into(),
        };
        for (start, end) in KEYS.into_iter().flat_map(|a| KEYS.map(|b| (a, b))) {
            assert_keys((&keys(start, b"\0")).into(), |key| start <= key);
            if !end.is_empty() {
                assert_keys((&keys(start, end)).into(), |key| start <= key && key < end);
            }
            let prefixed = etcd::Keys::with_prefix(start);
            assert_eq!(KeyRange::from(&prefixed), KeyRange::with_prefix(start));
        }
        assert_eq!(
            KeyRange::from(&keys(b"pods/web\0", b"pods0")).prefix(),
            b"pods/"
        );
    }

    #[test]
    fn bounds_only_narrow_a_range_and_keep_its_prefix() {
        for prefix in KEYS {
            for (one, other) in all_bounds().flat_map(|a| all_bounds().map(move |b| (a, b))) {
                for [first, second] in [
                    [(one, other), (Unbounded, Unbounded)],
                    [(one, Unbounded), (other, Unbounded)],
                    [(Unbounded, one), (Unbounded, other)],
                ] {
                    let range = KeyRange::with_prefix(prefix)
                        .within(first.0, first.1)
                        .within(second.0, second.1);
                    assert_eq!(range.prefix(), prefix);
                    assert_keys(range, |key| {
                        key.starts_with(prefix) && is_between(key, first) && is_between(key, second)
                    });
                }
            }
        }
    }
}
