//! The keys of an engine.
//!
//! Each request builds several keys, and a batch compares each with a dozen others. So a short key needs no
//! allocation, and most comparisons follow no pointer.

use std::{
    borrow::Borrow,
    cmp::Ordering,
    hash::{Hash, Hasher},
    ops::Deref,
};

use super::{Slice, join};

/// The bytes of a key that need no allocation: the prefix of the layout and about 20 bytes of the user's key.
const HEAD: usize = 24;

/// The key of a record. It is ordered like its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawKey {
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

impl RawKey {
    /// Concatenates byte strings. It is always inlined, so that a part of constant length needs no call of `memcpy`.
    #[inline(always)]
    pub fn join(parts: &[&[u8]]) -> Self {
        let length = parts.iter().map(|part| part.len()).sum();
        if length > HEAD {
            return Self::join_long(parts);
        }
        let (mut head, mut at) = ([0; HEAD], 0);
        for part in parts {
            head[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        let body = Body::Short(length);
        Self { head, body }
    }

    #[inline(never)]
    fn join_long(parts: &[&[u8]]) -> Self {
        let (mut head, bytes) = ([0; HEAD], join(parts));
        head.copy_from_slice(&bytes[..HEAD]);
        let body = Body::Long(bytes);
        Self { head, body }
    }

    /// Returns the memory that it takes besides itself.
    pub fn allocation(&self) -> Option<&Slice> {
        match &self.body {
            Body::Short(_) => None,
            Body::Long(bytes) => Some(bytes),
        }
    }
}

impl Default for RawKey {
    fn default() -> Self {
        Self::join(&[])
    }
}

impl From<&[u8]> for RawKey {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        Self::join(&[bytes])
    }
}

impl<const N: usize> From<[u8; N]> for RawKey {
    fn from(bytes: [u8; N]) -> Self {
        Self::join(&[&bytes])
    }
}

impl From<Vec<u8>> for RawKey {
    fn from(bytes: Vec<u8>) -> Self {
        Self::join(&[&bytes])
    }
}

impl AsRef<[u8]> for RawKey {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Deref for RawKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.body {
            Body::Short(length) => &self.head[..*length],
            Body::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for RawKey {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Hash for RawKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Ord for RawKey {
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

impl PartialOrd for RawKey {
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
            let key = |bytes: &[u8]| RawKey::from(bytes);
            prop_assert_eq!(key(&a).cmp(&key(&b)), a.cmp(&b));
            prop_assert_eq!(&*key(&a), &a[..]);
            prop_assert_eq!(key(&a) == key(&b), a == b);
        }
    }
}
