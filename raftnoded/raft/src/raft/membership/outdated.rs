//! Stops a leader whose cluster has moved on without it.
//!
//! A machine that is put back to an old image has an old membership. If it was the only voter of that, it leads again,
//! and acknowledges writes that the cluster never gets. So a leader [asks](super::succession) two kinds of witnesses:
//! members that have introduced themselves and that it does not know, and members that do not acknowledge its entries.
//!
//! A witness may have a later membership, which is a committed entry that this leader lacks. A deposed leader may lack
//! one, too, and must not stop. But it gets no confirmation from a majority, and the entry is from a later term than its
//! own. So a confirmation proves that this member has forgotten the entry, and so does a term that is not later.
//!
//! If the image has changed its members, too, neither history follows the other. Both keep running, and raise an alarm.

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

use super::{
    recurring::Recurring,
    situation,
    succession::{self, Succession},
};
use crate::raft::{
    core::{consensus::Consensus, keyring::Keyring, replication::Replication},
    peer::protocol::Expected,
    types::errors::StopReason,
};

/// How long an introduction counts. This member may win an election after it, while the caller keeps its connection.
const MEMORY: Duration = Duration::from_secs(10);

/// The longest pause between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Finds out whether this member leads with a membership from the past.
pub(crate) struct Outdated {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    replication: Arc<Replication>,
    /// The last unknown member that has introduced itself.
    newcomer: Mutex<Option<Newcomer>>,
    wake: Notify,
    /// The ids that callers claim without proof.
    claimed: Mutex<Recurring<u64>>,
    /// The ids of callers from another history of this cluster.
    rivals: Mutex<Recurring<u64>>,
}

#[derive(Clone)]
struct Newcomer {
    id: u64,
    address: String,
    heard: Instant,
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
            newcomer: Mutex::default(),
            wake: Notify::new(),
            claimed: Mutex::new(Recurring::new()),
            rivals: Mutex::new(Recurring::new()),
        })
    }

    fn is_unknown(&self, id: u64) -> bool {
        id > self.consensus.applied_members().highest_id
    }

    /// Returns how to recognize a member, unless its key is not trusted. An open cluster believes everybody.
    fn expected(&self, id: u64) -> Option<Expected> {
        match self.consensus.keys() {
            Some(_) => self.keyring.key_of(id).map(Expected::Key),
            None => Some(Expected::Anyone),
        }
    }

    /// Notes that a member of the cluster listens at an address.
    pub(crate) fn note_member(&self, id: u64, address: String) {
        if self.is_unknown(id) && id != self.consensus.node_id() {
            let heard = Instant::now();
            *self.newcomer.lock() = Some(Newcomer { id, address, heard });
            self.wake.notify_one();
        }
    }

    /// Notes a caller from another history of this cluster.
    pub(crate) fn note_rival(&self, id: u64) {
        self.rivals.lock().note(id, Instant::now());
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
            witness = self.watch_newcomers() => witness,
            witness = self.watch_dissenters() => witness,
        };

        if let Some(witness) = witness {
            self.consensus
                .request_stop(StopReason::Outdated { witness });
        }
    }

    /// Returns an unknown member that proves this leader outdated, or `None` when consensus ends.
    async fn watch_newcomers(&self) -> Option<u64> {
        while self.consensus.is_running() {
            let _ = timeout(CHECK_EVERY, self.wake.notified()).await;
            let newcomer = self.newcomer.lock().clone();
            let Some(Newcomer { id, address, heard }) = newcomer else {
                continue;
            };
            if heard.elapsed() > MEMORY || !self.is_unknown(id) {
                continue;
            }

            match self.ask(id, &address).await {
                // The addition of that member is committed, but not after the membership of this one.
                Some(Succession::Other) if self.is_unknown(id) => self.note_rival(id),
                Some(later) if self.has_forgotten(id, later).await => return Some(id),
                _ => {}
            }
        }
        None
    }

    /// Returns a known member that proves this leader outdated, or `None` when consensus ends.
    async fn watch_dissenters(&self) -> Option<u64> {
        while self.consensus.is_running() {
            sleep(CHECK_EVERY).await;
            if !self.consensus.leads() {
                continue;
            }

            let situation = situation::current(&self.consensus, &self.replication);
            let mut asking = Vec::new();
            for (&id, info) in &situation.members {
                if id != situation.me && !situation.acknowledging.contains(&id) {
                    asking.push(async move { Some((id, self.ask(id, &info.peer_address).await?)) });
                }
            }

            for (id, answer) in join_all(asking).await.into_iter().flatten() {
                if self.has_forgotten(id, answer).await {
                    return Some(id);
                }
            }
        }
        None
    }

    async fn ask(&self, id: u64, address: &str) -> Option<Succession> {
        succession::ask(&self.consensus, address, self.expected(id)?).await
    }

    /// Returns whether this member leads, although it lacks a membership that no later leader can have written.
    async fn has_forgotten(&self, witness: u64, answer: Succession) -> bool {
        let own = self.consensus.server_state();
        let leads = own.current_leader == Some(self.consensus.node_id());
        let Succession::Later { after, term } = answer else {
            return false;
        };
        if !leads || self.consensus.membership_index() != Some(after) {
            return false;
        }

        let is_current =
            term <= own.vote.leader_id().term || self.consensus.confirm_leadership().await.is_ok();

        // Meanwhile, this member may have received that membership, or the removal of the witness.
        is_current
            && self.consensus.membership_index() == Some(after)
            && self.expected(witness).is_some()
    }

    /// Reports another history of this cluster, or a caller that this member can neither accept nor rule out.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let now = Instant::now();
        if let Some(id) = self.rivals.lock().get(now) {
            let message = format!(
                "a node calls as member {id} of this cluster, but has other members. One side has probably grown from \
                 an old image of a machine: clients may write to both"
            );
            return Some(Problem::new(ProblemCode::SecondCluster, message));
        }

        let claimed = self.claimed.lock().get(now);
        let id = claimed.filter(|id| self.is_unknown(*id) && self.expected(*id).is_none())?;
        let message = format!(
            "a node with a certificate of the cluster calls as member {id}, which this member does not know"
        );
        Some(Problem::new(ProblemCode::UnknownMember, message))
    }
}
