//! Keys of trees that can usually be compared without following a pointer.
//!
//! A search compares a key with about a dozen others, each somewhere else in memory. The cache
//! misses took a quarter of the time of a busy member. So the node itself has the first [`HEAD`]
//! bytes of each key, and a short key needs no other memory.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    hash::{Hash, Hasher},
    ops::Deref,
};

use super::Slice;

/// The bytes of a key in the node: the prefix of the layout and about 20 bytes of the user's key.
const HEAD: usize = 24;

/// A byte string, ordered like its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The first bytes, padded with zeros.
    head: [u8; HEAD],
    body: Body,
}

/// Orders keys with equal heads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Body {
    /// The length of a key that fits in the head.
    Short(usize),
    /// All bytes of a longer key.
    Long(Slice),
}

impl Key {
    pub(super) fn new(bytes: impl AsRef<[u8]> + Into<Slice>) -> Self {
        let length = bytes.as_ref().len();
        let start = &bytes.as_ref()[..length.min(HEAD)];
        let mut head = [0; HEAD];
        head[..start.len()].copy_from_slice(start);
        let body = match length <= HEAD {
            true => Body::Short(length),
            false => Body::Long(bytes.into()),
        };
        Self { head, body }
    }

    pub(super) fn to_slice(&self) -> Slice {
        match &self.body {
            Body::Short(_) => Slice::from(&**self),
            Body::Long(bytes) => Slice::clone(bytes),
        }
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.body {
            Body::Short(length) => &self.head[..*length],
            Body::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // Comparing integers is faster than calling `memcmp`.
        let (ours, theirs) = (self.head.as_chunks().0, other.head.as_chunks().0);
        for (ours, theirs) in ours.iter().zip(theirs) {
            if ours != theirs {
                return u64::from_be_bytes(*ours).cmp(&u64::from_be_bytes(*theirs));
            }
        }
        self.body.cmp(&other.body)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Keys with long common prefixes, zeros and different lengths.
    fn keys() -> impl Strategy<Value = Vec<u8>> {
        (0..3usize, proptest::collection::vec(0..3u8, 0..6)).prop_map(|(stem, tail)| {
            let mut key = vec![1; [0, HEAD - 3, HEAD + 2][stem]];
            key.extend(tail);
            key
        })
    }

    proptest! {
        #[test]
        fn keys_order_as_their_bytes(a in keys(), b in keys()) {
            let key = |bytes: &[u8]| Key::new(bytes);
            prop_assert_eq!(key(&a).cmp(&key(&b)), a.cmp(&b));
            prop_assert_eq!(&*key(&a).to_slice(), &a[..]);
            prop_assert_eq!(key(&a) == key(&b), a == b);
        }
    }
}
