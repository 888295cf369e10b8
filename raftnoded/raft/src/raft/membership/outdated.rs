//! Stops a leader whose cluster has moved on without it.
//!
//! A machine that is put back to an old image has an old membership. If it was alone in that, it leads again, and
//! acknowledges writes that the cluster never gets. The members that have joined since then keep calling it.
//!
//! A node learns its id only after its addition is committed, and a leader has all committed entries. So if a majority
//! confirms a leader that lacks a member, that majority has forgotten the addition. A member that only lags, or a
//! deposed leader, gets no such confirmation, and catches up as usual.
//!
//! Sound members refuse the entries of such a leader, so it may get no confirmation either. It then asks them. If one
//! knows of the addition and has no later term, the leader's own election proves the same.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Problem, ProblemCode};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use super::recurring::Recurring;
use crate::raft::{
    core::{consensus::Consensus, keyring::Keyring},
    peer::protocol::{self, Expected},
    timing::Timeouts,
    types::errors::StopReason,
};

/// How long a call counts. This member may win an election after it, while the caller keeps its connection.
const MEMORY: Duration = Duration::from_secs(10);

/// The longest pause between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Judges the members that this one hears of, and does not know.
pub(crate) struct Outdated {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    /// The id of the last one that has proven its membership, and when it was heard.
    proven: Mutex<Option<(u64, Instant)>>,
    wake: Notify,
    /// The ids that callers claim without proof.
    claimed: Mutex<Recurring<u64>>,
}

impl Outdated {
    pub(crate) fn new(consensus: &Arc<Consensus>, keyring: &Arc<Keyring>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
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
        while self.consensus.is_running() {
            let _ = timeout(CHECK_EVERY, self.wake.notified()).await;
            let proven = self.proven.lock().filter(|(_, at)| at.elapsed() < MEMORY);

            // The confirmation applies all that is committed, which may add that member or void its key.
            if let Some((id, _)) = proven
                && self.consensus.leads()
                && self.is_unknown(id)
                && (self.consensus.confirm_leadership().await.is_ok()
                    || self.was_added_before_own_term(id).await)
                && self.is_unknown(id)
                && self.is_trusted(id)
            {
                return self
                    .consensus
                    .request_stop(StopReason::Outdated { lacks: id });
            }
        }
    }

    /// Returns whether a member has seen this id committed by the term in which this one leads.
    async fn was_added_before_own_term(&self, id: u64) -> bool {
        let own = self.consensus.server_state();
        let applied = self.consensus.applied_members().membership;

        // Entries that are not applied yet may add and remove that member.
        let knows_all_ids = applied.log_id() == own.membership_config.log_id();
        if own.current_leader != Some(self.consensus.node_id()) || !knows_all_ids {
            return false;
        }

        let (keys, members) = (self.consensus.keys(), self.consensus.effective_members());
        let asking = members.values().map(|info| {
            let expected = Expected::member(info);
            protocol::describe(keys, &info.peer_address, expected, Timeouts::CALL)
        });
        let mut standings = join_all(Vec::from_iter(asking)).await.into_iter().flatten();

        let (cluster, term) = (self.consensus.id().cluster, own.vote.leader_id().term);
        standings
            .any(|other| other.cluster == cluster && other.highest_id >= id && other.term <= term)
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
