//! Stops a leader whose cluster has moved on without it.
//!
//! A machine that is put back to an old image has an old membership. If it was the only voter of that, it leads again,
//! and acknowledges writes that the cluster never gets. So a leader [asks](super::succession) two kinds of witnesses:
//! members that call it and that it does not know, and members that do not acknowledge its entries.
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
use crate::{
    core::{consensus::Consensus, keyring::Keyring, replication::Replication},
    peer::protocol::{Ancestry, Expected},
    types::{MemberId, errors::StopReason},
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
    /// The unknown member that is being asked.
    newcomer: Mutex<Option<Newcomer>>,
    wake: Notify,
    /// The ids that callers claim without proof.
    claimed: Mutex<Recurring<u64>>,
    /// The ids of callers from another history of this cluster.
    rivals: Mutex<Recurring<u64>>,
}

#[derive(Clone)]
struct Newcomer {
    member: MemberId,
    /// It follows the first call, in an introduction.
    address: Option<String>,
    heard: Instant,
    /// The membership with which a majority has confirmed this leader after that call. The newcomer may depose it before
    /// it has the address, and the proof must outlast that.
    confirmed: Option<Ancestry>,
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

    /// Notes that the cluster has a member, and perhaps where it listens.
    pub(crate) fn note_member(&self, member: MemberId, address: Option<String>) {
        let is_unknown = self.is_unknown(member.node) && member != self.consensus.id();
        let heard = Instant::now();

        let mut newcomer = self.newcomer.lock();
        newcomer.take_if(|last| last.heard.elapsed() > MEMORY);
        match &mut *newcomer {
            Some(same) if same.member == member => {
                same.address = address.or(same.address.take());
                if is_unknown {
                    same.heard = heard;
                }
            }
            Some(other) if other.confirmed.is_some() => return,
            _ if !is_unknown => return,
            _ => {
                *newcomer = Some(Newcomer {
                    member,
                    address,
                    heard,
                    confirmed: None,
                });
            }
        }
        self.wake.notify_one();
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
            if let Some(newcomer) = newcomer.filter(|last| last.heard.elapsed() <= MEMORY)
                && let Some(witness) = self.judge(newcomer).await
            {
                return Some(witness);
            }
        }
        None
    }

    /// Returns the id of a newcomer if it proves this member outdated.
    async fn judge(&self, mut newcomer: Newcomer) -> Option<u64> {
        let id = newcomer.member.node;
        if newcomer.confirmed.is_none() && self.is_unknown(id) && self.consensus.leads() {
            newcomer.confirmed = self.confirm_without(id).await;
            if let Some(noted) = &mut *self.newcomer.lock()
                && noted.member == newcomer.member
            {
                noted.confirmed.clone_from(&newcomer.confirmed);
            }
        }

        // The proof is void if the cluster has since given that id to another node, which may have that address.
        let holder = self.consensus.effective_members().remove(&id);
        let is_void = holder.is_some_and(|info| info.incarnation != newcomer.member.incarnation);
        let confirmed = newcomer.confirmed.filter(|_| !is_void);
        let is_confirmed = confirmed.is_some();
        if !is_confirmed && !self.is_unknown(id) {
            return None;
        }

        let address = newcomer.address?;
        let own = match confirmed {
            Some(confirmed) => confirmed,
            None => succession::ancestry(&self.consensus).await?,
        };
        match succession::ask(&self.consensus, own, &address, self.expected(id)?).await? {
            // The addition of that member is committed, but not after the membership of this one.
            Succession::Other => {
                if self.is_unknown(id) {
                    self.note_rival(id);
                }
                None
            }
            later => (is_confirmed || self.has_forgotten(id, later).await).then_some(id),
        }
    }

    /// Returns the membership of this leader if a majority confirms it, although it lacks a member.
    async fn confirm_without(&self, id: u64) -> Option<Ancestry> {
        // The confirmation applies all that is committed, which may add that member.
        self.consensus.confirm_leadership().await.ok()?;
        let own = succession::ancestry(&self.consensus).await?;
        (id > self.consensus.highest_id()).then_some(own)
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
        let own = succession::ancestry(&self.consensus).await?;
        succession::ask(&self.consensus, own, address, self.expected(id)?).await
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

        // During the confirmation, this member may have received that membership, or the removal of the witness.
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
