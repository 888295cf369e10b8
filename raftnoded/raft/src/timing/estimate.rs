//! Estimates the conditions of the cluster from samples. It reads no clock.
//!
//! One slow sample may be a pause of a process, so an estimate is the median of the last three. But the latest round trip
//! counts at once, or a leader would lose its lease when congestion begins. So does the latest sync during an election,
//! because an idle cluster has no others.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    Timeouts,
    timeouts::{FARTHEST, SLOWEST},
};

/// A member that has not replied for this long no longer counts. Each link is checked much more often.
const MEMORY: Duration = Duration::from_secs(10);

/// A faster sync changes no timeout much, so it is not measured again.
const SLOW_SYNC: Duration = Duration::from_millis(50);

/// A slow sync is measured again after this long without another one.
const SYNC_MEMORY: Duration = Duration::from_secs(3);

/// The last three samples of a duration.
#[derive(Default)]
struct Samples {
    /// The latest comes first.
    values: [Duration; 3],
    /// When the latest has ended.
    ended: Option<Instant>,
}

impl Samples {
    fn add(&mut self, began: Instant, value: Duration, now: Instant) {
        // Skip a sample that overlaps the last one. Both may have waited for the same pause, which must count only once.
        if self.ended > Some(began) {
            return;
        }

        self.values.rotate_right(1);
        self.values[0] = value;
        self.ended = Some(now);
    }

    fn latest(&self) -> Duration {
        self.values[0]
    }

    fn least(&self) -> Duration {
        self.values.into_iter().min().unwrap_or_default()
    }

    fn median(&self) -> Duration {
        let mut sorted = self.values;
        sorted.sort_unstable();
        sorted[1]
    }
}

/// The measurements and the election state of one member.
#[derive(Default)]
pub(super) struct Estimate {
    round_trips: BTreeMap<u64, Samples>,
    syncs: Samples,
    timeouts: Timeouts,
}

impl Estimate {
    pub(super) fn new(setting: Duration) -> Self {
        let mut estimate = Self::default();
        estimate.timeouts.setting = setting;
        estimate.timeouts.follows = true;
        estimate
    }

    /// Notes a reply that has taken a number of round trips.
    pub(super) fn replied(&mut self, member: u64, sent: Instant, trips: u32, now: Instant) {
        let sample = Timeouts::CONNECT.min((now - sent) / trips);
        self.round_trips
            .entry(member)
            .or_default()
            .add(sent, sample, now);

        // Forget the members that no longer reply.
        self.round_trips
            .retain(|_, samples| samples.ended.is_some_and(|ended| now - ended < MEMORY));

        // Sort the other members by distance. The nearer half of them is a majority with this member.
        let estimate = |samples: &Samples| samples.median().max(samples.latest().min(FARTHEST));
        let mut all = Vec::from_iter(self.round_trips.values().map(estimate));
        all.sort_unstable();
        if let Some(last) = all.len().checked_sub(1) {
            self.timeouts.near = all[last / 2];
            self.timeouts.far = all[last];
        }

        let steady = self.round_trips.values().map(Samples::least).max();
        self.timeouts.steady = steady.unwrap_or_default();
    }

    /// Returns the shortest of the last round trips to a member, if it has replied lately.
    pub(super) fn round_trip(&self, member: u64, now: Instant) -> Option<Duration> {
        let samples = self.round_trips.get(&member)?;
        let is_recent = samples.ended.is_some_and(|ended| now - ended < MEMORY);

        // Leave out the zeros, which stand for missing samples.
        let taken = samples.values.into_iter().filter(|value| !value.is_zero());
        is_recent.then(|| taken.min().unwrap_or_default())
    }

    /// Returns whether the disk was slow, and has not been used since. It may have recovered.
    pub(super) fn doubts_sync(&self, now: Instant) -> bool {
        let was_slow = self.syncs.median().max(self.syncs.latest()) >= SLOW_SYNC;
        was_slow
            && self
                .syncs
                .ended
                .is_some_and(|ended| now - ended >= SYNC_MEMORY)
    }

    pub(super) fn synced(&mut self, began: Instant, now: Instant) {
        self.syncs.add(began, SLOWEST.min(now - began), now);
    }

    pub(super) fn set_follows(&mut self, follows: bool) {
        self.timeouts.follows = follows;
    }

    pub(super) fn election_began(&mut self) {
        self.timeouts.elections = self.timeouts.elections.saturating_add(1);
    }

    pub(super) fn elections_ended(&mut self) {
        self.timeouts.elections = 0;
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        let sync = match self.timeouts.elections {
            0 => self.syncs.median(),
            _ => self.syncs.median().max(self.syncs.latest()),
        };
        Timeouts {
            sync,
            ..self.timeouts
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn congestion_counts_at_once_and_a_pause_is_soon_forgotten() {
        let mut estimate = Estimate::default();
        let mut now = Instant::now();
        let mut after = |(member, millis)| {
            let sent = now;
            now += Duration::from_millis(millis);
            estimate.replied(member, sent, 1, now);
            let Timeouts { near, far, .. } = estimate.timeouts();
            (near.as_millis(), far.as_millis())
        };
        let pause = [(2, 1), (3, 2), (3, 5000), (3, 2)];
        assert_eq!(pause.map(&mut after), [(1, 1), (1, 2), (1, 500), (1, 2)]);
        let congestion = [(2, 700), (2, 700), (3, 350)];
        assert_eq!(congestion.map(&mut after), [(2, 500), (2, 700), (350, 700)]);
        let last = [(3, 350); 30].map(after)[29];
        assert_eq!(last, (350, 350), "a member that is gone does not count");
    }

    #[test]
    fn only_a_lasting_distance_lets_a_failover_take_longer() {
        let mut estimate = Estimate::new(Duration::from_millis(300));
        let mut now = Instant::now();
        let failovers = [0, 500, 500, 500, 0].map(|millis| {
            let sent = now;
            now += Duration::from_millis(millis);
            estimate.replied(2, sent, 1, now);
            estimate.timeouts().failover().as_millis()
        });
        assert_eq!(failovers, [2200, 2200, 2200, 6200, 2200]);
    }

    #[test]
    fn an_idle_disk_is_measured_again_until_it_is_fast() {
        let mut estimate = Estimate::default();
        let mut now = Instant::now();
        let doubts = [SLOWEST, SLOWEST, Duration::ZERO, Duration::ZERO].map(|time| {
            estimate.synced(now, now + time);
            assert!(!estimate.doubts_sync(now + time));
            now += time + SYNC_MEMORY;
            estimate.doubts_sync(now)
        });
        assert_eq!(doubts, [true, true, true, false]);
        assert_eq!(estimate.timeouts().allowance(), Duration::ZERO);
    }

    #[test]
    fn one_slow_sync_counts_only_during_an_election() {
        let mut estimate = Estimate::default();
        let began = Instant::now();
        for _ in 0..3 {
            estimate.synced(began, began + SLOWEST);
        }
        assert_eq!(estimate.timeouts().sync, Duration::ZERO);
        estimate.election_began();
        assert_eq!(estimate.timeouts().sync, SLOWEST);
        estimate.elections_ended();
        estimate.synced(began + SLOWEST, began + 9 * SLOWEST);
        assert_eq!(estimate.timeouts().sync, SLOWEST);
    }
}
