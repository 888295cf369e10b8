//! The consensus and the state of a member that has joined a cluster.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{Error, protocol::BASE_LEVEL, types::FeatureLevel};
use raftnoded_base::engine::Engine;
use raftnoded_raft::{Consensus, RaftMember};
use raftnoded_state::hub::Hub;

use crate::redis::expiry::Calendar;

/// How long a request waits for the base level on a follower. Its client then tries again, perhaps at another member.
const BASE_LEVEL_TIMEOUT: Duration = Duration::from_secs(1);

/// Says why a member below the base level is of no use. The text follows its name.
pub(crate) const BELOW_BASE_LEVEL: &str = "serves no data until the cluster has feature level 5; start the other members with this release";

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

    /// Returns whether the state has the level from which a member serves data.
    pub(crate) fn has_base_level(&self) -> bool {
        self.consensus.has_level(BASE_LEVEL)
    }

    /// Waits a moment for the base level. A leader raises it right after its election.
    pub(crate) async fn await_base_level(&self) -> Result<(), Error> {
        let mut until = Instant::now() + BASE_LEVEL_TIMEOUT;
        if self.consensus.leads() {
            // No other member can serve before this one, so give its entry time.
            until += self.consensus.timeouts().commit();
        }
        if self.consensus.wait_for_level(BASE_LEVEL, until).await {
            return Ok(());
        }
        self.check_damage()?;

        // A new member has no level either, but needs no upgrade.
        let reason = match self.consensus.applied() {
            0 => "this member has not received any data yet".to_owned(),
            _ => format!("this member {BELOW_BASE_LEVEL}"),
        };
        Err(Error::NoLeader { reason })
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
