//! Passes leadership on without waiting for an election timeout.
//!
//! The leader names a successor, which runs for leader at once. If that one does not take over in time, the next is
//! tried.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{Error, types::Leader};

use super::{invalid, situation, unavailable, unknown};
use crate::{
    core::{consensus::Consensus, replication::Replication},
    timing::distance,
};

/// Hands leadership to another voter.
pub struct Handover {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
}

impl Handover {
    pub(crate) fn new(consensus: &Arc<Consensus>, replication: &Arc<Replication>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
        })
    }

    /// Hands leadership to a voter, or to the best one, and returns the new leader.
    pub(super) async fn transfer_leader(
        &self,
        to: Option<u64>,
        timeout: Duration,
    ) -> Result<Leader, Error> {
        if !self.consensus.leads() {
            return Err(self.consensus.not_leader());
        }

        // Wait for one fresh reply of a possible successor before giving anything up.
        let situation = situation::current(&self.consensus, &self.replication);
        let voters = situation.voters();
        let others = || &voters - &BTreeSet::from([situation.me]);
        if let Some(id) = to {
            let info = situation.member(id)?;
            if id == self.consensus.node_id() {
                return Ok(info.to_leader(id));
            }
            if !voters.contains(&id) {
                return Err(invalid(format!(
                    "{} is a learner, and only a voter can lead; promote it first",
                    info.name
                )));
            }

            let named = || BTreeSet::from([id]);
            if self.replication.count_replying(named, 1).await == 0 {
                return unavailable(&info.peer_address, format!("{} does not answer", info.name));
            }
        } else if self.replication.count_replying(others, 1).await == 0 {
            return Err(invalid("no other voter is reachable"));
        }

        let until = Instant::now() + timeout;
        self.hand_over_to(to, timeout).await;

        // Wait for the new leader. This member stops leading a moment before it knows its successor.
        loop {
            let leader = self.consensus.leader();
            let before = leader.as_ref().map(|leader| leader.id);
            if let Some(leader) = leader
                .filter(|leader| leader.id != self.consensus.node_id() && !self.consensus.leads())
            {
                return Ok(leader);
            }

            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(unknown("no other member took leadership in time"));
            }
            self.consensus.leader_changed(before, left).await;
        }
    }

    /// If this member leads, hands leadership to the best voter, and waits until that one takes over.
    pub async fn hand_over(&self) {
        self.hand_over_to(None, self.consensus.timeouts().handover())
            .await;
    }

    /// Names successors until this member no longer leads. It names `to` each time, or else the best voter not yet tried.
    async fn hand_over_to(&self, to: Option<u64>, timeout: Duration) {
        let until = Instant::now() + timeout;
        let mut tried = Vec::new();

        while self.consensus.leads() && Instant::now() < until {
            let Some(next) = to.or_else(|| self.next_leader(&tried)) else {
                return;
            };
            tried.push(next);

            tracing::info!(to = next, "handing leadership over");
            let asked = self.consensus.raft().trigger().transfer_leader(next).await;
            if asked.is_err() {
                return;
            }

            let timeout = self.consensus.timeouts().succession();
            self.consensus
                .leader_changed(Some(self.consensus.node_id()), timeout)
                .await;
        }
    }

    /// Returns the best successor: one with space, then one that is near, then the one with the longest log.
    fn next_leader(&self, tried: &[u64]) -> Option<u64> {
        let situation = situation::current(&self.consensus, &self.replication);
        let term = self.consensus.view().term;
        let mut candidates = &situation.voters() & &situation.alive;
        candidates.retain(|id| *id != self.consensus.node_id() && !tried.contains(id));

        // This leader is probably near a majority, and then so is its neighbour. One that lags would delay the handover.
        let caught_up = &candidates & &situation.caught_up;
        let trips = self.consensus.timing().round_trips(caught_up);
        let nearest = trips.values().copied().min().unwrap_or_default();
        let is_near = |trip: &Duration| !distance::is_much_longer(*trip, nearest);

        candidates.into_iter().max_by_key(|id| {
            // One with a full disk would hand leadership over at once.
            let has_space =
                self.consensus.peers().disk(*id) < raftnoded_base::process::disk::Level::Full;
            let last = self.consensus.peers().matched(*id, term);
            (has_space, trips.get(id).is_some_and(is_near), last)
        })
    }

    /// Transfers leadership, because another member must make a change that takes the vote of this
    /// leader. Returns an error that names the new leader.
    pub(super) async fn step_down(&self) -> Error {
        match self
            .transfer_leader(None, self.consensus.timeouts().handover())
            .await
        {
            Ok(next) => Error::NotLeader { leader: Some(next) },
            // Nothing was changed, so the client may retry.
            Err(Error::OutcomeUnknown { reason }) => Error::NoLeader { reason },
            Err(error) => error,
        }
    }
}
