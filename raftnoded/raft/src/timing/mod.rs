//! The model of time: how long members wait for each other.
//!
//! A timeout that suits one data center is too short between continents, or on throttled disks. So each member measures
//! its round trips and syncs ([`estimate`]), and adds them to its settings ([`timeouts`]). If an election fails anyway,
//! the next one gets twice the time. The timers of openraft follow through [`stretch`].
//!
//! Safety never depends on a timeout.

pub(super) mod distance;
mod estimate;
pub(super) mod stretch;
mod timeouts;

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use distance::RoundTrips;
use estimate::Estimate;
pub use timeouts::Timeouts;

/// Collects the measurements of a member, and gives its current timeouts.
pub(crate) struct Timing {
    node_id: u64,
    setting: Duration,
    estimate: Mutex<Estimate>,
    /// [`Timeouts::election`] in nanoseconds. openraft needs it for each batch, so it takes no lock.
    election: AtomicU64,
    /// The same for [`Timeouts::allowance`], which each forwarded write needs.
    allowance: AtomicU64,
}

impl Timing {
    pub(super) fn new(node_id: u64, election_timeout: Duration) -> Self {
        // openraft has the setting in whole milliseconds.
        let setting = Duration::from_millis(election_timeout.as_millis() as u64);
        Self {
            node_id,
            setting,
            estimate: Mutex::new(Estimate::new(setting)),
            election: AtomicU64::new(setting.as_nanos() as u64),
            allowance: AtomicU64::new(0),
        }
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        self.estimate.lock().timeouts()
    }

    pub(super) fn allowance(&self) -> Duration {
        Duration::from_nanos(self.allowance.load(Relaxed))
    }

    /// Returns the round trips to those of some members that have replied lately.
    pub(super) fn round_trips(&self, members: impl IntoIterator<Item = u64>) -> RoundTrips {
        let (estimate, now) = (self.estimate.lock(), Instant::now());
        let measured = |member| Some((member, estimate.round_trip(member, now)?));
        members.into_iter().filter_map(measured).collect()
    }

    /// Returns whether the log should sync, because the estimate of a slow disk may be outdated.
    pub(super) fn doubts_sync(&self) -> bool {
        self.estimate.lock().doubts_sync(Instant::now())
    }

    /// Notes a reply that has needed no sync, and a number of round trips.
    pub(super) fn replied(&self, member: u64, sent: Instant, trips: u32) {
        self.update(|estimate| estimate.replied(member, sent, trips, Instant::now()));
    }

    /// Notes that a record of the log has become durable.
    pub(super) fn synced(&self, queued: Instant) {
        self.update(|estimate| estimate.synced(queued, Instant::now()));
    }

    /// Notes a new vote of this member for a candidate, which `has_won` if it is known to lead.
    pub(super) fn voted(&self, term: u64, candidate: u64, has_won: bool) {
        self.update(|estimate| {
            let follows = has_won && candidate != self.node_id;
            estimate.set_follows(follows);

            // A vote in term 0 belongs to no election.
            if !has_won && term > 0 {
                estimate.election_began();
            }
        });
    }

    /// Notes that the leader has died or hands over.
    pub(super) fn expect_election(&self) {
        self.update(|estimate| estimate.set_follows(false));
    }

    /// Notes that a new leader has committed an entry.
    pub(super) fn leader_works(&self) {
        self.update(Estimate::elections_ended);
    }

    /// Changes the estimate, and publishes the timeouts that are read without a lock.
    fn update(&self, change: impl FnOnce(&mut Estimate)) {
        let mut estimate = self.estimate.lock();
        change(&mut estimate);

        let timeouts = estimate.timeouts();
        self.election
            .store(timeouts.election().as_nanos() as u64, Relaxed);
        self.allowance
            .store(timeouts.allowance().as_nanos() as u64, Relaxed);
    }
}
