//! Counts the keys of a range. Each page of a listing has that number.
//!
//! No index has it, so a command scans the range. A client's read takes shortcuts, because its work may differ between
//! members: it uses [earlier counts](super::counts), or scans the rest of the namespace if that is much smaller.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use common::{
    protocol::etcd::{Keys, Pair},
    types::Revision,
};
use raftnoded_base::engine::{EngineError, RawKey, Reader, Record};
use raftnoded_base::limits::ETCD_VISIT_WORK;

use super::{
    Space,
    counts::{Counts, Listing},
};
use crate::state_machine::context::locks::require_unlocked;
use crate::state_machine::layout::keys;
use crate::state_machine::layout::record::scan;
use crate::state_machine::range::KeyRange;
use crate::state_machine::reads::past::Past;
use crate::state_machine::refusal::StoreError;

/// The keys inside and outside a range are scanned together, until one scan ends. The inner one does this many times the
/// work of the outer one, which therefore costs little if the namespace has many other keys.
const INSIDE_SHARE: u64 = 8;

/// Returns the bound of the keys on the other side of a bound.
fn opposite(bound: &Bound<RawKey>) -> Bound<RawKey> {
    match bound.clone() {
        Included(key) => Excluded(key),
        Excluded(key) => Included(key),
        Unbounded => Unbounded,
    }
}

/// Counts in an etcd namespace at one revision.
pub(super) struct Counter<'a> {
    pub reader: &'a dyn Reader,
    pub space: &'a Space<'a>,
    pub revision: Revision,
    /// The revision of the state that `reader` has.
    pub newest: Revision,
    /// `None` for that state.
    pub past: Option<&'a Past<'a>>,
    /// See [`Limits`](super::Limits).
    pub spend: &'a dyn Fn(u64) -> Result<(), StoreError>,
    pub counts: Option<&'a Counts>,
}

impl Counter<'_> {
    /// Counts the keys of a range.
    pub(super) fn count(&self, range: KeyRange<'_>) -> Result<u64, StoreError> {
        let current = match range == KeyRange::ALL {
            true => self.count_all()?,
            false => self.scan_current(range)?,
        };
        self.count_given(range, current)
    }

    /// Returns the number of keys in a range, after a full page of its first ones.
    pub(super) fn count_after(&self, keys: &Keys, page: &[Pair]) -> Result<u64, StoreError> {
        let range = KeyRange::from(keys);
        let (Some(counts), Some(last)) = (self.counts, page.last()) else {
            return self.count(range);
        };
        let listing = Listing {
            namespace: self.space.record.id,
            revision: self.revision,
            end: keys.end.to_vec(),
        };
        let count = match counts.before(&listing, &keys.key) {
            Some((after, rest)) => {
                let passed = KeyRange::ALL.within(Excluded(&after), Excluded(&keys.key));
                rest.saturating_sub(self.count(passed)?)
            }
            None => match self.update_count(counts, &listing, keys)? {
                Some(count) => count,
                None => self.count(range)?,
            },
        };
        let rest = count.saturating_sub(page.len() as u64);
        counts.add(listing, last.key.clone(), rest);
        Ok(count)
    }

    /// Returns the number of keys in a range from that of an earlier listing, if the history has few changes since then.
    fn update_count(
        &self,
        counts: &Counts,
        listing: &Listing,
        keys: &Keys,
    ) -> Result<Option<u64>, StoreError> {
        let (range, name) = (KeyRange::from(keys), self.space.name);
        let Some((after, revision, rest)) = counts.earlier(listing, &keys.key) else {
            return Ok(None);
        };
        let revisions = self.newest - revision;
        if range == KeyRange::ALL || revisions > rest {
            return Ok(None);
        }
        let earlier = match Past::within(self.reader, name, revision, self.newest) {
            Err(StoreError::Refused(_)) => return Ok(None),
            earlier => earlier?,
        };
        require_unlocked(self.reader, name, range)?;
        (self.spend)(revisions * ETCD_VISIT_WORK)?;
        let growth = earlier.growth(range.within(Excluded(&after), Unbounded))?;
        let first = self.scan_current(range.within(Unbounded, Included(&after)))?;
        let current = first + rest.saturating_add_signed(growth);
        self.count_given(range, current).map(Some)
    }

    /// Counts the keys of a range that has `current` keys in the newest state.
    fn count_given(&self, range: KeyRange<'_>, current: u64) -> Result<u64, StoreError> {
        Ok(match self.past {
            Some(past) => past.count_given(range, current)?,
            None => current,
        })
    }

    /// Counts all keys in the newest state. It fails during a large change.
    fn count_all(&self) -> Result<u64, EngineError> {
        require_unlocked(self.reader, self.space.name, KeyRange::ALL)?;
        Ok(self.space.record.keys)
    }

    /// Counts the keys of a range in the newest state.
    fn scan_current(&self, range: KeyRange<'_>) -> Result<u64, StoreError> {
        let id = self.space.record.id;
        let (all, (start, end)) = (keys::entries(id, KeyRange::ALL), keys::entries(id, range));
        let sides = [(all.0, opposite(&start)), (opposite(&end), all.1)].into_iter();
        let mut others = sides.flat_map(|side| scan(self.reader, side, false));
        let total = self.counts.and_then(|_| self.count_all().ok());
        // The number of keys, and their work.
        let (mut inside, mut outside) = ((0, 0), (0, ETCD_VISIT_WORK));
        let visit = |(keys, work): &mut (u64, u64), found: Result<Record, EngineError>| {
            let own = ETCD_VISIT_WORK + found?.1.len() as u64;
            (*keys, *work) = (*keys + 1, *work + own);
            (self.spend)(own)
        };
        for found in scan(self.reader, (start, end), false) {
            visit(&mut inside, found)?;
            if let Some(total) = total.filter(|_| inside.1 > INSIDE_SHARE * outside.1) {
                match others.next() {
                    Some(other) => visit(&mut outside, other)?,
                    None => return Ok(total.saturating_sub(outside.0)),
                }
            }
        }
        Ok(inside.0)
    }
}
