//! The consensus and the state of a member that has joined a cluster.

use std::sync::Arc;

use common::{Error, types::FeatureLevel};
use raftnoded_base::engine::Engine;
use raftnoded_raft::{Consensus, RaftMember};
use raftnoded_state::hub::Hub;

use crate::redis::expiry::Calendar;

/// The consensus and state of a member. They exist once it belongs to a cluster.
pub struct Replica {
    /// The cluster.
    pub cluster_id: u128,
    /// The parts of Raft.
    pub raft: Arc<RaftMember>,
    /// The consensus of `raft`, which nearly every request needs.
    pub consensus: Arc<Consensus>,
    /// The state.
    pub engine: Arc<dyn Engine>,
    /// Recent changes.
    pub hub: Hub,
    /// The ids of the tokens that no longer work since a restore.
    pub dead_tokens: Vec<String>,
}

impl Replica {
    /// Fails if the state is damaged. A token or a feature level that seems to be missing may only be unreadable.
    pub(crate) fn check_damage(&self) -> Result<(), Error> {
        match self.engine.damage() {
            Some(_) => Err(Error::ShuttingDown),
            None => Ok(()),
        }
    }

    /// Rejects a request that needs a higher feature level than the cluster has.
    pub(crate) fn check_level(&self, needed: FeatureLevel) -> Result<(), Error> {
        if self.consensus.has_level(needed) {
            return Ok(());
        }
        self.check_damage()?;

        let level = self.consensus.level();
        let reason =
            format!("the request needs feature level {needed}, and the cluster has {level}");
        Err(Error::UpgradeRequired { reason })
    }

    /// Returns whether writes wait for a leader or a majority, rather than for work.
    pub(crate) fn is_stalled(&self) -> bool {
        self.raft.contact().misses_heartbeats()
    }

    /// Returns the date of the cluster, for the commands of Redis.
    pub(crate) fn calendar(&self) -> Calendar {
        Calendar {
            date: self.consensus.date().clone(),
        }
    }
}
