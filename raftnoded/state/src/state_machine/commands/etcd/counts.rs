//! Recent counts of the keys at the end of a range.
//!
//! Each page of a listing tells how many keys are left. Counting them for each page would take quadratic time. All
//! pages have the same revision and the same end, so a page only subtracts the keys since an earlier one. That need
//! not be the last page, because clients send their requests to the members in turn.
//!
//! A first page starts from the count of an earlier listing, and adds the changes since then. A new count reads every
//! value, so it takes as long as the listing.

use std::{cmp::Reverse, collections::VecDeque};

use bytes::Bytes;
use common::types::{MAX_KEY_BYTES, Revision};
use parking_lot::Mutex;

use crate::state_machine::layout::keys::NamespaceId;

/// The number of counts that are kept.
const MAX_COUNTS: usize = 256;

/// Identifies a listing across its pages.
#[derive(PartialEq, Eq)]
pub(super) struct Listing {
    pub namespace: NamespaceId,
    pub revision: Revision,
    pub end: Vec<u8>,
}

struct Known {
    listing: Listing,
    after: Bytes,
    count: u64,
}

/// The counts of one member, newest first. A state never changes, so they never become wrong.
#[derive(Default)]
pub struct Counts(Mutex<VecDeque<Known>>);

impl Counts {
    /// Returns the closest key before `start` of which it knows how many keys follow, and that number.
    pub(super) fn before(&self, listing: &Listing, start: &[u8]) -> Option<(Bytes, u64)> {
        let is_usable = |known: &&Known| known.listing == *listing && known.after[..] < *start;
        let all = self.0.lock();
        let closest = all.iter().filter(is_usable).max_by_key(|it| &it.after)?;
        Some((closest.after.clone(), closest.count))
    }

    /// Returns a key from `start` on, the revision of an earlier listing with the same end, and how many keys followed
    /// that key then. It chooses the latest revision, and then the first key.
    pub(super) fn earlier(
        &self,
        listing: &Listing,
        start: &[u8],
    ) -> Option<(Bytes, Revision, u64)> {
        let is_usable = |Known {
                             listing: it, after, ..
                         }: &&Known| {
            (it.namespace, &it.end) == (listing.namespace, &listing.end)
                && it.revision <= listing.revision
                && after[..] >= *start
        };
        let all = self.0.lock();
        let usable = all.iter().filter(is_usable);
        let best = usable.min_by_key(|it| (Reverse(it.listing.revision), &it.after))?;
        Some((best.after.clone(), best.listing.revision, best.count))
    }

    /// Notes how many keys of a listing follow a key.
    pub(super) fn add(&self, listing: Listing, after: Bytes, count: u64) {
        if listing.end.len() <= 2 * MAX_KEY_BYTES {
            let mut all = self.0.lock();
            all.truncate(MAX_COUNTS - 1);
            all.push_front(Known {
                listing,
                after,
                count,
            });
        }
    }
}
