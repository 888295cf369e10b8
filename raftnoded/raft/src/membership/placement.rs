//! Moves leadership to a voter that is much nearer to a majority.
//!
//! An election does not know where members are, and a member that returns can change the best place. So a leader whose
//! majority is far away asks the voters for their round trips. It hands over if the gain is large and lasts. A leader
//! that an operator has chosen stays for its whole term.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{Error, types::Leader};
use futures::future::join_all;
use raftnoded_base::process::disk::Level;

use super::{handover::Handover, situation};
use crate::{
    core::{consensus::Consensus, replication::Replication},
    peer::protocol::{self, Expected, Request},
    timing::{
        Timeouts,
        distance::{self, RoundTrips},
    },
};

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// A gain must show in this many checks in a row.
const LASTING_CHECKS: u32 = 3;

/// Keeps the leader near a majority.
pub struct Placement {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    handover: Arc<Handover>,
    /// The latest term in which an operator has chosen this member.
    chosen_in: AtomicU64,
}

impl Placement {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        replication: &Arc<Replication>,
        handover: &Arc<Handover>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            handover: Arc::clone(handover),
            chosen_in: AtomicU64::new(0),
        })
    }

    /// Hands leadership over for an operator: to a voter, or to the best one. Returns the new leader.
    pub async fn choose_leader(&self, to: Option<u64>, timeout: Duration) -> Result<Leader, Error> {
        let began = Instant::now();
        let leader = self.handover.transfer_leader(to, timeout).await?;
        let term = self.consensus.term();

        // Tell the new leader to stay. The transfer has succeeded even if that fails.
        if leader.id == self.consensus.node_id() {
            self.note_choice(term);
        } else if let Some(info) = self.consensus.effective_members().get(&leader.id) {
            let cluster = self.consensus.id().cluster;
            let request = Request::Chosen { cluster, term };
            let (keys, expected) = (self.consensus.keys(), Expected::member(info));
            let left = timeout.saturating_sub(began.elapsed());
            let _ = protocol::ask(keys, &info.peer_address, expected, request, left).await;
        }
        Ok(leader)
    }

    /// Notes that an operator has chosen this member as the leader of a term. The news of an earlier term may be late.
    pub(crate) fn note_choice(&self, term: u64) {
        self.chosen_in.fetch_max(term, Relaxed);
    }

    /// Looks for a better leader while this member leads. Ends with consensus.
    pub(crate) async fn watch_distance(self: Arc<Self>) {
        let mut checks_with_gain = 0;
        while self.consensus.is_running() {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(better) = self.find_better_leader().await else {
                checks_with_gain = 0;
                continue;
            };

            checks_with_gain += 1;
            if checks_with_gain >= LASTING_CHECKS && self.may_move() {
                checks_with_gain = 0;
                tracing::info!(to = better, "another member is much nearer to a majority");
                let timeout = self.consensus.timeouts().handover();
                if let Err(error) = self.handover.transfer_leader(Some(better), timeout).await {
                    tracing::warn!(to = better, %error, "cannot hand leadership over");
                }
            }
        }
    }

    fn may_move(&self) -> bool {
        // This round trip is the shortest for many seconds, so a busy leader does not take itself for a distant one.
        let is_distant = self.consensus.leadership().round_trip() > distance::MARGIN;
        let is_chosen = self.chosen_in.load(Relaxed) == self.consensus.term();
        self.consensus.leads() && is_distant && !is_chosen
    }

    async fn find_better_leader(&self) -> Option<u64> {
        if !self.may_move() {
            return None;
        }

        // Only voters that store entries in time are a part of a fast majority.
        let situation = situation::current(&self.consensus, &self.replication);
        let voters = situation.voters();
        let sound = &voters & &situation.acknowledging;
        let mut members = self.consensus.effective_members();
        members.retain(|id, _| sound.contains(id) && *id != situation.me);

        let mut asking = Vec::new();
        for (id, info) in &members {
            let (keys, expected) = (self.consensus.keys(), Expected::member(info));
            let standing = protocol::describe(keys, &info.peer_address, expected, Timeouts::CALL);
            asking.push(async move { Some((*id, standing.await?.round_trips)) });
        }
        let mut reports = BTreeMap::from_iter(join_all(asking).await.into_iter().flatten());
        for trips in reports.values_mut() {
            trips.retain(|id, _| sound.contains(id));
        }

        // A member that is short of space might hand leadership back.
        let has_space = |id| self.consensus.peers().disk(id) == Level::Ok;
        better_leader(situation.me, voters.len(), &reports, has_space)
    }
}

/// Returns the voter that is nearest to a majority, if the `leader` is much farther from one.
///
/// `reports` has the round trips that the other voters measure. They also give the distance of the leader, because its
/// own measurements use another method: behind a proxy, they are twice as long.
fn better_leader(
    leader: u64,
    voters: usize,
    reports: &BTreeMap<u64, RoundTrips>,
    can_lead: impl Fn(u64) -> bool,
) -> Option<u64> {
    // Without the report of a near voter, any leader would seem distant.
    let mut measured = reports.values().flat_map(RoundTrips::keys);
    if measured.any(|id| *id != leader && !reports.contains_key(id)) {
        return None;
    }

    let to_leader = |(id, trips): (&u64, &RoundTrips)| Some((*id, *trips.get(&leader)?));
    let from_leader: RoundTrips = reports.iter().map(to_leader).collect::<Option<_>>()?;
    let current = distance::to_majority(&from_leader, voters)?;

    let candidates = reports.iter().filter(|(id, _)| can_lead(**id));
    let (shortest, nearest) = candidates
        .filter_map(|(id, trips)| Some((distance::to_majority(trips, voters)?, *id)))
        .min()?;
    distance::is_much_longer(current, shortest).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reports to leader 1. The members are at these places on a line, in milliseconds.
    fn reports(places: &[u64]) -> BTreeMap<u64, RoundTrips> {
        let members = || (1..).zip(places);
        let trips_from = |own: u64, here: u64| {
            let others = members().filter(|(id, _)| *id != own);
            let trips =
                others.map(|(id, there)| (id, Duration::from_millis(here.abs_diff(*there))));
            trips.collect()
        };
        let others = members().skip(1);
        others
            .map(|(id, place)| (id, trips_from(id, *place)))
            .collect()
    }

    fn choice(places: &[u64], can_lead: impl Fn(u64) -> bool) -> Option<u64> {
        better_leader(1, places.len(), &reports(places), can_lead)
    }

    #[test]
    fn a_leader_stays_while_a_voter_does_not_report() {
        let mut reports = reports(&[0, 1, 2, 3, 300]);
        reports.retain(|id, _| [2, 5].contains(id));
        assert_eq!(better_leader(1, 5, &reports, |_| true), None);
    }

    #[test]
    fn a_leader_moves_only_for_a_large_gain() {
        let anybody = |_| true;
        assert_eq!(choice(&[300, 0, 1], anybody), Some(2));
        assert_eq!(choice(&[300, 0, 1], |id| id != 2), Some(3));
        assert_eq!(choice(&[300, 301, 0, 1, 2], anybody), Some(4));

        assert_eq!(choice(&[0, 1, 300], anybody), None, "it is near a majority");
        assert_eq!(choice(&[15, 0, 1], anybody), None, "noise");
        assert_eq!(choice(&[0, 100, 160], anybody), None, "a small gain");
        assert_eq!(choice(&[300, 0], anybody), None, "a majority needs both");
    }
}
