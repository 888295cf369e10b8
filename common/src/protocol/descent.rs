//! The ancestry of a cluster, which is part of its id.
//!
//! The id of an original cluster is random. A cluster from `restore` or `recover` has these bits, highest first:
//!
//! | bits | content |
//! | --- | --- |
//! | 16 | random |
//! | 56 | the revision at which it was restored |
//! | 20 | a constant that marks this layout |
//! | 36 | the family: the lowest bits of the id in the backup |
//!
//! So all descendants of a cluster know each other and their order, even if none has seen the others. Each greeting
//! and each backup has the id, in all releases.
//!
//! # Caveats
//!
//! An id prevents accidents, and proves nothing: only the certificate authority does. One random id in a million has
//! the mark, and its clients may then not follow a restore.

use crate::types::Revision;

const FAMILY: u128 = (1 << 36) - 1;
const MARK_BITS: u128 = 0xf_ffff << 36;
const MARK: u128 = 0xd_e5ce << 36;
const MAX_REVISION: Revision = (1 << 56) - 1;

/// The place of a cluster among its relatives.
#[derive(Clone, Copy, Debug, Default)]
pub struct Descent {
    family: u128,
    /// The revision at which it was restored, or 0.
    pub(crate) restored_at: Revision,
}

impl From<u128> for Descent {
    fn from(id: u128) -> Self {
        Self {
            family: id & FAMILY,
            restored_at: match id & MARK_BITS {
                MARK => (id >> 56) as Revision & MAX_REVISION,
                _ => 0,
            },
        }
    }
}

impl Descent {
    /// Returns a new id for a cluster that continues the state of `parent` after a revision.
    pub fn descendant(parent: u128, restored_at: Revision) -> u128 {
        let random = u128::from(rand::random::<u16>());
        let revision = u128::from(restored_at.min(MAX_REVISION));
        random << 112 | revision << 56 | MARK | parent & FAMILY
    }

    /// Reads an id in hexadecimal digits.
    pub fn of(id: &str) -> Self {
        Self::from(u128::from_str_radix(id, 16).unwrap_or_default())
    }

    /// Returns the revision at which the cluster with this id was restored, or 0.
    pub fn restored_at(id: u128) -> Revision {
        Self::from(id).restored_at
    }

    /// Returns whether two clusters descend from the same original, or one from the other.
    pub fn are_relatives(one: u128, other: u128) -> bool {
        one & FAMILY == other & FAMILY
    }

    /// Whether this cluster is a relative of `other`, and was restored later.
    pub fn succeeds(self, other: Self) -> bool {
        self.family == other.family && self.restored_at > other.restored_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_relative_succeeds_a_cluster() {
        let of = |id: u128| Descent::of(&format!("{id:032x}"));
        let original = u128::MAX;
        let child = Descent::descendant(original, 10);
        let sibling = Descent::descendant(original, 11);
        let grandchild = Descent::descendant(child, Revision::MAX);
        let family = [original, child, sibling, grandchild].map(of);
        for (at, one) in family.iter().enumerate() {
            for (other_at, other) in family.iter().enumerate() {
                assert_eq!(one.succeeds(*other), at > other_at);
            }
            assert!(!of(Descent::descendant(7, 99)).succeeds(*one));
        }
    }
}
