//! Stops a leader whose cluster has moved on without it.
//!
//! A machine that is put back to an old image has an old membership. If it was the only voter of that, it leads again,
//! and acknowledges writes that the cluster never gets. It can learn of a later membership in two ways:
//!
//! - A member that has joined since calls it. A node learns its id only after its addition is committed.
//! - A member that it knows refuses its entries. It asks that member for the membership that it has applied.
//!
//! Either shows a committed entry that this leader lacks. A deposed leader may lack one, too, and must not stop. But it
//! gets no confirmation from a majority, and the entry is from a later term than its own. So a confirmation proves that
//! this member has forgotten the entry, and so does a term that is not later.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Problem, ProblemCode};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::{recurring::Recurring, situation};
use crate::raft::{
    core::{consensus::Consensus, keyring::Keyring, replication::Replication},
    peer::protocol::{self, Expected, Standing},
    timing::Timeouts,
    types::errors::StopReason,
};

/// How long a call counts. This member may win an election after it, while the caller keeps its connection.
const MEMORY: Duration = Duration::from_secs(10);

/// The longest pause between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Finds out whether this member leads with a membership from the past.
pub(crate) struct Outdated {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    replication: Arc<Replication>,
    /// The id of the last unknown member that has proven its membership, and when it was heard.
    proven: Mutex<Option<(u64, Instant)>>,
    wake: Notify,
    /// The ids that callers claim without proof.
    claimed: Mutex<Recurring<u64>>,
}

impl Outdated {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        keyring: &Arc<Keyring>,
        replication: &Arc<Replication>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            replication: Arc::clone(replication),
            proven: Mutex::default(),
            wake: Notify::new(),
            claimed: Mutex::new(Recurring::new()),
        })
    }

    fn is_unknown(&self, id: u64) -> bool {
        id > self.consensus.highest_id()
    }

    /// An open cluster believes everybody.
    fn is_trusted(&self, id: u64) -> bool {
        self.consensus.keys().is_none() || self.keyring.key_of(id).is_some()
    }

    /// Notes that the cluster has a member with this id.
    pub(crate) fn note_member(&self, id: u64) {
        if self.is_unknown(id) {
            *self.proven.lock() = Some((id, Instant::now()));
            self.wake.notify_one();
        }
    }

    /// Notes a caller with a certificate of the cluster that cannot prove its id. It may be a removed member, so it
    /// must not stop this one.
    pub(crate) fn note_claim(&self, id: u64) {
        if self.is_unknown(id) {
            self.claimed.lock().note(id, Instant::now());
        }
    }

    /// Stops this member as soon as it is certain to be outdated. Ends with consensus.
    pub(crate) async fn watch(self: Arc<Self>) {
        // A member that does not answer must not delay the judgement of a caller.
        let witness = tokio::select! {
            witness = self.await_unknown_member() => witness,
            witness = self.await_later_membership() => witness,
        };

        if let Some(witness) = witness {
            self.consensus
                .request_stop(StopReason::Outdated { witness });
        }
    }

    /// Returns a member whose addition this leader has forgotten, or `None` when consensus ends.
    async fn await_unknown_member(&self) -> Option<u64> {
        while self.consensus.is_running() {
            let _ = timeout(CHECK_EVERY, self.wake.notified()).await;
            let proven = self.proven.lock().filter(|(_, at)| at.elapsed() < MEMORY);

            // The confirmation applies all that is committed, which may add that member or void its key.
            if let Some((id, _)) = proven
                && self.consensus.leads()
                && self.is_unknown(id)
                && self.consensus.confirm_leadership().await.is_ok()
                && self.is_unknown(id)
                && self.is_trusted(id)
            {
                return Some(id);
            }
        }
        None
    }

    /// Returns a member that has applied a membership which this leader has forgotten, or `None` when consensus ends.
    async fn await_later_membership(&self) -> Option<u64> {
        while self.consensus.is_running() {
            sleep(CHECK_EVERY).await;
            let own = self.consensus.server_state();
            if own.current_leader != Some(self.consensus.node_id()) {
                continue;
            }

            let own_term = own.vote.leader_id().term;
            for (id, other) in self.ask_dissenters().await {
                let is_lacking = || self.consensus.membership_index() < other.membership;
                if is_lacking()
                    && (other.term <= own_term || self.consensus.confirm_leadership().await.is_ok())
                    && is_lacking()
                {
                    return Some(id);
                }
            }
        }
        None
    }

    /// Returns the standing of each member that runs, and does not acknowledge the entries of this leader.
    async fn ask_dissenters(&self) -> Vec<(u64, Standing)> {
        let situation = situation::current(&self.consensus, &self.replication);
        let mut dissenters = situation.members;
        dissenters.retain(|id, _| *id != situation.me && !situation.acknowledging.contains(id));

        let keys = self.consensus.keys();
        let mut asking = Vec::new();
        for (id, info) in &dissenters {
            let expected = Expected::member(info);
            let standing = protocol::describe(keys, &info.peer_address, expected, Timeouts::CALL);
            asking.push(async move { Some((*id, standing.await?)) });
        }

        let cluster = self.consensus.id().cluster;
        let standings = join_all(asking).await.into_iter().flatten();
        standings
            .filter(|(_, other)| other.cluster == cluster)
            .collect()
    }

    /// Reports a caller that this member can neither accept nor rule out.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let claimed = self.claimed.lock().get(Instant::now());
        let id = claimed.filter(|id| self.is_unknown(*id) && !self.is_trusted(*id))?;
        let message = format!(
            "a node with a certificate of the cluster calls as member {id}, which this member does not know"
        );
        Some(Problem::new(ProblemCode::UnknownMember, message))
    }
}
