//! Compares the distances between members. It reads no clock.
//!
//! Each write takes a round trip from the leader to its nearest majority, so the leader belongs where that is short.

use std::{collections::BTreeMap, time::Duration};

/// A smaller difference may be noise, and is not worth another leader.
pub(crate) const MARGIN: Duration = Duration::from_millis(20);

/// The round trips from one member to others, by their ids.
pub(crate) type RoundTrips = BTreeMap<u64, Duration>;

/// Returns whether one round trip is so much longer than another that clients would notice.
pub(crate) fn is_much_longer(one: Duration, other: Duration) -> bool {
    one > other.saturating_mul(2).saturating_add(MARGIN)
}

/// Returns the round trip from a voter to its nearest majority, given those to the `others`. Returns `None` if they are
/// too few.
pub(crate) fn to_majority(others: &RoundTrips, voters: usize) -> Option<Duration> {
    // The voter itself is a part of the majority.
    let mut trips = vec![Duration::ZERO];
    trips.extend(others.values());
    trips.sort_unstable();
    trips.get(voters / 2).copied()
}
