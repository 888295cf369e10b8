//! Derives the timeouts between members from the conditions of the cluster. It reads no clock.

use std::time::Duration;

use common::types::Lag;

/// The longest round trip with which a cluster must work.
pub(super) const FARTHEST: Duration = Duration::from_millis(500);

/// The longest sync with which a cluster must work.
pub(super) const SLOWEST: Duration = Duration::from_secs(1);

/// How often failed elections double the timeout of the next one.
const MAX_DOUBLINGS: u32 = 3;

/// The conditions of a cluster, as one member sees them, and the timeouts that follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// `--election-timeout`.
    pub(super) setting: Duration,
    /// The round trip to the nearest majority.
    pub(super) near: Duration,
    /// The round trip to the farthest member. After a failure, a majority may need it.
    pub(super) far: Duration,
    /// The part of `far` that all recent samples agree on.
    pub(super) steady: Duration,
    /// The time of a sync. The others probably have the same kind of disk.
    pub(super) sync: Duration,
    /// The elections since a leader last committed an entry.
    pub(super) elections: u32,
    /// Whether this member follows a leader, and expects no election.
    pub(super) follows: bool,
}

impl Timeouts {
    /// The limit for the handshake of TCP. A machine that is down does not refuse; it never answers.
    pub const CONNECT: Duration = FARTHEST.saturating_mul(2);

    /// The limit for a call on a new connection, which takes three round trips with TLS.
    ///
    /// It assumes the worst conditions, because such calls measure the real ones, or go to an unknown node.
    pub const CALL: Duration = FARTHEST.saturating_mul(5);

    /// The same for a call whose reply waits for a few syncs.
    pub const SYNCED_CALL: Duration = Self::CALL.saturating_add(SLOWEST.saturating_mul(4));

    /// Returns the short limit for a call that delays the start of a member. A caller that needs an answer must try again
    /// with [`Self::CALL`].
    pub fn first_call(election_timeout: Duration) -> Duration {
        election_timeout.min(FARTHEST)
    }

    /// Returns the round trip to the farthest member.
    pub fn round_trip(self) -> Duration {
        self.far
    }

    /// Returns the time that the network and the disks add to an election, or to a write that waits behind another one.
    pub fn allowance(self) -> Duration {
        2 * (self.far + self.sync)
    }

    /// Returns the time after which a reply is overdue.
    pub fn reply(self) -> Duration {
        self.setting + self.allowance()
    }

    /// Returns the shortest election timeout. The longest, and the lease of a leader, are twice that.
    ///
    /// A follower waits only for heartbeats, which need no sync. It waits as long as its own heartbeats would need to
    /// reach a majority. So it gives up on a distant leader only if it would do better itself.
    pub(super) fn election(self) -> Duration {
        if self.follows {
            return self.setting.max(self.near);
        }

        // All elections but the current one have failed. Each failure doubles the timeout.
        let failures = self.elections.saturating_sub(1);
        self.reply() * (1 << failures.min(MAX_DOUBLINGS))
    }

    /// Returns the time after which a silent member is considered down.
    pub fn silence(self) -> Duration {
        4 * self.setting + self.allowance()
    }

    /// Returns the longest time for which a sound member hears of no commit while the leader changes.
    ///
    /// A reply that a partition has held back looks like a long round trip, and a member that is cut off gets no better
    /// sample. It must still send its clients away soon, so only the steady round trip counts.
    pub fn failover(self) -> Duration {
        let steady = Self {
            far: self.steady,
            ..self
        };
        steady.silence() + 3 * steady.allowance() + Duration::from_secs(1)
    }

    /// Returns how long a sound member may take to store an entry, and a majority to commit it.
    pub fn commit(self) -> Duration {
        Lag::MAX_BEHIND + self.allowance()
    }

    /// Returns how long a change of the membership may take. It has two entries.
    pub fn change(self) -> Duration {
        self.commit() * 5 / 2
    }

    /// Returns how long one successor may take to run for leader.
    pub fn succession(self) -> Duration {
        FARTHEST + self.allowance()
    }

    /// Returns how long a leader tries to hand over.
    pub fn handover(self) -> Duration {
        4 * self.succession()
    }

    /// Returns whether a follower acknowledges entries in time.
    pub fn keeps_up(self, lag: &Lag) -> bool {
        // The allowance is taken off the lag, so the limit is `silence` without it.
        let max_silence = 4 * self.setting;
        lag.beyond(self.allowance()).keeps_up(max_silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTING: Duration = Duration::from_millis(300);

    fn with(round_trip: Duration, sync: Duration) -> Timeouts {
        Timeouts {
            setting: SETTING,
            near: round_trip,
            far: round_trip,
            steady: round_trip,
            sync,
            ..Timeouts::default()
        }
    }

    #[test]
    fn each_timeout_outlasts_its_work() {
        for trip in (0..=10).map(|tenths| FARTHEST / 10 * tenths) {
            for sync in (0..=10).map(|tenths| SLOWEST / 10 * tenths) {
                let candidate = with(trip, sync);
                let follower = Timeouts {
                    follows: true,
                    ..candidate
                };
                let vote = sync + trip + sync;
                assert!(follower.election() >= SETTING.max(trip));
                assert!(candidate.election() >= SETTING + vote);
                // The first heartbeat may need a new connection, and its receiver a sync.
                assert!(2 * candidate.election() > 4 * trip + sync);
                assert!(candidate.silence() > 4 * trip + sync);
                let first_commit = 2 * trip + sync;
                assert!(follower.failover() > 4 * follower.election() + trip + vote + first_commit);
            }
        }
    }

    #[test]
    fn each_failed_election_doubles_the_timeout_up_to_a_limit() {
        let after = |elections| {
            let mut timeouts = with(Duration::ZERO, Duration::ZERO);
            timeouts.elections = elections;
            timeouts.election().as_millis()
        };
        assert_eq!(
            [0, 1, 2, 3, 4, 99].map(after),
            [300, 300, 600, 1200, 2400, 2400]
        );
    }
}
