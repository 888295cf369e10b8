//! Counts how long each voter has been away, so that a spare can take over.
//!
//! The leader knows who replies to it. A follower counts, too, while its own [link](crate::core::links) to a voter
//! fails and the leader reports the same. So a new leader goes on counting, and elections do not postpone a takeover.
//!
//! Only time that this member has witnessed counts. The count pauses while the member is cut off or frozen, because all
//! others would seem to be away. It starts again with the process. So a takeover may be late, but not early.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use raftnoded_state::state_machine;

use super::plan::ClusterView;
use crate::core::consensus::Consensus;

/// A member observes each second. It has not witnessed a gap that is longer than this.
const MAX_GAP: Duration = Duration::from_secs(2);

/// What this member knows about a voter at one moment.
#[derive(Clone, Copy)]
enum Presence {
    Here,
    Away,
    Unknown,
}

/// The voters that are away.
pub(super) struct Absences {
    lengths: BTreeMap<u64, Duration>,
    observed: Instant,
}

impl Absences {
    pub(super) fn new() -> Self {
        Self {
            lengths: BTreeMap::new(),
            observed: Instant::now(),
        }
    }

    /// Counts the time since the last call.
    pub(super) fn observe(&mut self, consensus: &Consensus, situation: &ClusterView) {
        let gap = self.observed.elapsed();
        self.observed += gap;

        let voters = situation.voters();
        self.lengths.retain(|id, _| voters.contains(id));
        for id in voters {
            self.count(id, presence(consensus, situation, id), gap);
        }
    }

    fn count(&mut self, id: u64, presence: Presence, gap: Duration) {
        match presence {
            Presence::Here => {
                self.lengths.remove(&id);
            }
            // An absence starts at zero, because the voter may have left at the end of the gap.
            Presence::Away => {
                let length = self.lengths.entry(id);
                length
                    .and_modify(|length| *length += gap.min(MAX_GAP))
                    .or_default();
            }
            Presence::Unknown => {}
        }
    }

    /// Returns the voters that have been away for the time that the settings of the cluster allow.
    pub(super) fn overdue(&self, consensus: &Consensus, situation: &ClusterView) -> BTreeSet<u64> {
        let all = self.time_left(consensus, situation).into_iter();
        all.filter(|(left, _)| left.is_zero())
            .map(|(_, id)| id)
            .collect()
    }

    /// Returns how long each absent voter may still stay away, with its id. The shortest time comes first.
    pub(super) fn time_left(
        &self,
        consensus: &Consensus,
        situation: &ClusterView,
    ) -> BTreeSet<(Duration, u64)> {
        // If the state cannot be read, the member stops when it applies the next entry.
        let Ok(settings) = state_machine::cluster_settings(&**consensus.engine()) else {
            return BTreeSet::new();
        };
        let absent = self
            .lengths
            .iter()
            .filter(|(id, _)| !situation.alive.contains(id));
        absent
            .map(|(id, length)| (settings.spare_after().saturating_sub(*length), *id))
            .collect()
    }
}

fn presence(consensus: &Consensus, situation: &ClusterView, id: u64) -> Presence {
    let peers = consensus.peers();
    let (is_here, is_confirmed) = if consensus.leads() {
        (situation.alive.contains(&id), !consensus.has_lost_quorum())
    } else {
        let leader = consensus.leadership().leader();
        let is_reported = leader.is_some_and(|leader| peers.checks(leader).reported.contains(&id));
        (peers.is_measured(id), is_reported)
    };

    match (is_here, is_confirmed) {
        (true, _) => Presence::Here,
        (false, true) => Presence::Away,
        (false, false) => Presence::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::{Presence::*, *};

    #[test]
    fn only_a_witnessed_and_unbroken_absence_counts() {
        let mut absences = Absences::new();
        let observations = [
            (Away, 1),
            (Away, 1),
            (Unknown, 1),
            (Away, 3600),
            (Here, 1),
            (Away, 1),
        ];
        let seconds = observations.map(|(presence, gap)| {
            absences.count(3, presence, Duration::from_secs(gap));
            absences.lengths.get(&3).map(Duration::as_secs)
        });
        assert_eq!(seconds, [Some(0), Some(1), Some(1), Some(3), None, Some(0)]);
    }
}
