//! Membership changes, made by the leader.
//!
//! The membership itself has the [`TargetRole`] of each member. A request changes target roles and
//! addresses. Then every leader works towards them, one step at a time ([`plan`]). So a leader that
//! dies during a change leaves nothing half done.
//!
//! A node is added as a learner first, and told afterwards. It gets a new id, and votes once it has
//! caught up.
//!
//! Changes are made one after another. Each depends on the membership that it was decided for:
//! openraft rejects it if there is another one by then.

pub(super) mod joint;
mod plan;
mod requests;
pub(crate) mod upgrade;

pub(super) use plan::quorum;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use common::Error;
use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
};
use tokio::sync::{Mutex, MutexGuard, Notify};

use super::{
    Consensus,
    peer::protocol::{self, Expected, JoinGrant, NodeState, Reply, Request, identify},
    timing::Timeouts,
    types::{MemberId, MemberInfo, StoredMembership, TargetRole},
};
use crate::{process::disk::Level, tls::Keys};
use plan::{ClusterView, MembershipStep};

/// How often the leader looks for the next step, while there may be one and while there is none.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const CHECK_SETTLED_EVERY: Duration = Duration::from_secs(1);

/// The pause after a step that failed.
const FAILED_PAUSE: Duration = Duration::from_millis(500);

/// How often the leader asks whether a member that does not reply waits to be admitted.
const ADMIT_EVERY: Duration = Duration::from_millis(1500);

/// How long and how often a removed member is notified.
const DISMISS_FOR: Duration = Duration::from_secs(10);
const DISMISS_EVERY: Duration = Duration::from_millis(500);

type Change = ChangeMembers<u64, MemberInfo>;

fn invalid(message: impl Into<String>) -> Error {
    let message = message.into();
    Error::Invalid { message }
}

/// The change may have been made.
fn unknown(reason: impl Into<String>) -> Error {
    let reason = reason.into();
    Error::OutcomeUnknown { reason }
}

/// Lets one change be made at a time.
#[derive(Default)]
pub(super) struct Changes {
    turn: Mutex<()>,
    /// Describes the current change.
    current: parking_lot::Mutex<String>,
    /// Wakes the leader to look for the next step.
    wake: Notify,
}

impl Changes {
    fn in_progress(&self) -> Error {
        let what = self.current.lock().clone();
        Error::ChangeInProgress { what }
    }
}

impl Consensus {
    /// Returns the members of the latest membership, which may not be committed yet, with the
    /// addresses where this member reaches them.
    pub(super) fn effective_members(&self) -> BTreeMap<u64, MemberInfo> {
        self.reachable_members(&self.server_state().membership_config)
    }

    /// Returns the members of a membership with the addresses where this member reaches them.
    pub(super) fn reachable_members(
        &self,
        membership: &StoredMembership,
    ) -> BTreeMap<u64, MemberInfo> {
        let members = membership.nodes().map(|(id, info)| {
            let mut info = info.clone();
            if let Some(address) = self.peers.address(*id) {
                info.peer_address = address;
            }
            if *id == self.id.node {
                // The membership may not have it yet.
                info.key = self.keys().map(Keys::key);
            }
            (*id, info)
        });
        members.collect()
    }

    fn situation(&self) -> ClusterView {
        let metrics = self.server_state();
        let membership = &metrics.membership_config;
        let term = metrics.vote.leader_id.term;
        let members: BTreeMap<u64, MemberInfo> = membership
            .nodes()
            .map(|(id, info)| (*id, info.clone()))
            .collect();
        let replies = |id: &u64| {
            let since = self.peers.since_reply(*id);
            *id == self.id.node || since.is_some_and(|since| since < self.timeouts().silence())
        };
        let has_caught_up = |id: &u64| {
            let matched = self.peers.matched(*id, term);
            let round = self.timeouts().reply();
            matched.is_some_and(|last| self.samples.has_caught_up(last.index(), round))
        };
        let mut situation = ClusterView {
            version: *membership.log_id(),
            me: self.id.node,
            configs: membership.membership().get_joint_config().clone(),
            alive: members.keys().copied().filter(replies).collect(),
            caught_up: members.keys().copied().filter(has_caught_up).collect(),
            acknowledging: self.acknowledging(Level::Low),
            members,
        };
        // Full disks still store membership changes. If they stop writes already, new members are
        // the way out.
        if !situation.majority_acknowledges(&situation.voters()) {
            situation.acknowledging = self.acknowledging(Level::Exhausted);
        }
        situation
    }

    /// Returns how many of the current `members` reply to this leader from now on, but waits for no
    /// more than `enough`. Earlier replies do not count: a member may have died since.
    async fn count_replying(&self, members: impl Fn() -> BTreeSet<u64>, enough: usize) -> usize {
        let began = Instant::now();
        loop {
            let replies = |id: &&u64| {
                let since = self.peers.since_reply(**id);
                **id == self.id.node || since.is_some_and(|since| since < began.elapsed())
            };
            let count = members().iter().filter(replies).count();
            if count >= enough || !self.leads() || began.elapsed() >= self.timeouts().silence() {
                return count;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Checks new voters. A majority of them must acknowledge entries, unless `force`: without it,
    /// the change could not be committed, and neither could any write after it.
    async fn check_voters(
        &self,
        situation: &ClusterView,
        voters: &BTreeSet<u64>,
        force: bool,
    ) -> Result<(), Error> {
        if *voters == situation.voters() {
            return Ok(());
        }
        if voters.is_empty() {
            return Err(invalid(
                "the cluster has only one voter; promote another member first",
            ));
        }
        let quorum = quorum(voters.len());
        if !force {
            let able = || voters & &self.situation().acknowledging;
            let reachable = self.count_replying(able, quorum).await;
            if reachable < quorum {
                let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
                return Err(Error::QuorumAtRisk {
                    voters: small(voters.len()),
                    reachable: small(reachable),
                    quorum: small(quorum),
                });
            }
        }
        if !voters.contains(&self.id.node) {
            return Err(self.step_down().await);
        }
        Ok(())
    }

    /// Transfers leadership, because another member must make a change that takes the vote of this
    /// leader. Returns an error that names the new leader.
    async fn step_down(&self) -> Error {
        match self.transfer_leader(None, self.timeouts().handover()).await {
            Ok(next) => Error::NotLeader { leader: Some(next) },
            // Nothing was changed, so the client may retry.
            Err(Error::OutcomeUnknown { reason }) => Error::NoLeader { reason },
            Err(error) => error,
        }
    }

    fn not_leader(&self) -> Error {
        let leader = self.leader().filter(|leader| leader.id != self.id.node);
        Error::NotLeader { leader }
    }

    /// Waits for the turn of a change, which `what` describes.
    pub(super) async fn turn(&self, what: String) -> Result<MutexGuard<'_, ()>, Error> {
        if !self.leads() {
            return Err(self.not_leader());
        }
        let Ok(turn) =
            tokio::time::timeout(self.timeouts().commit(), self.changes.turn.lock()).await
        else {
            return Err(self.changes.in_progress());
        };
        *self.changes.current.lock() = what;
        let situation = self.situation();
        if situation.configs.len() > 1
            && let Some(step) = situation.next()
        {
            self.apply_step(&situation, &step).await?;
        }
        Ok(turn)
    }

    /// Makes a change and waits until it is committed. Voters that lose their vote stay as learners
    /// if `retain`. A change that breaks the quorum needs `force`.
    async fn change(
        &self,
        situation: &ClusterView,
        changes: Vec<Change>,
        retain: bool,
        force: bool,
    ) -> Result<(), Error> {
        let mut voters = situation.voters();
        for change in &changes {
            match change {
                ChangeMembers::AddVoterIds(ids) => voters.extend(ids),
                ChangeMembers::RemoveVoters(ids) => voters.retain(|id| !ids.contains(id)),
                _ => {}
            }
        }
        self.check_voters(situation, &voters, force).await?;
        let changes = ChangeMembers::Batch(changes);
        let propose = || joint::change(&self.raft, situation.version, changes.clone(), retain);
        let change = async {
            match propose().await {
                // A new leader must first commit an entry of its term. A read waits for that.
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::UncommittedLeaderLog(_),
                ))) => {
                    let _ = self.confirm_leadership().await;
                    propose().await
                }
                result => result,
            }
        };
        let timeout = self.timeouts().change();
        let Ok(result) = tokio::time::timeout(timeout, change).await else {
            return Err(unknown(format!(
                "the change was not committed within {timeout:.0?}; it will be if a majority \
                 comes back"
            )));
        };
        // A change has two phases, and the second may fail.
        let has_begun = *self.server_state().membership_config.log_id() != situation.version;
        let error = match result {
            Ok(()) => return Ok(()),
            Err(RaftError::Fatal(_)) => return Err(unknown("the member stopped")),
            Err(RaftError::APIError(error)) => error,
        };
        Err(match error {
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => self.changes.in_progress(),
            ClientWriteError::ChangeMembershipError(other) => invalid(other.to_string()),
            ClientWriteError::ForwardToLeader(_) if !has_begun => self.not_leader(),
            ClientWriteError::PreconditionFailed(_) if !has_begun => self.changes.in_progress(),
            _ => unknown("the leader changed during the change"),
        })
    }

    /// Works towards the target roles while this member leads, until consensus stops.
    pub(super) async fn reconcile_membership(self) {
        let mut metrics = self.server_metrics.clone();
        let mut pause = CHECK_EVERY;
        let mut asked = BTreeMap::new();
        loop {
            tokio::select! {
                () = self.changes.wake.notified() => {}
                changed = metrics.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(pause) => {}
            }
            pause = CHECK_SETTLED_EVERY;
            if !self.leads() {
                continue;
            }
            let situation = self.situation();
            if !situation.is_settled() {
                pause = CHECK_EVERY;
            }
            self.admit_missing(&situation, &mut asked);
            let Some(step) = situation.next() else {
                continue;
            };
            // A request in progress leads to another situation.
            let Ok(_turn) = self.changes.turn.try_lock() else {
                continue;
            };
            match self.apply_step(&situation, &step).await {
                Ok(()) | Err(Error::NotLeader { .. } | Error::ChangeInProgress { .. }) => {}
                Err(error) => {
                    tracing::warn!(?step, %error, "cannot change the membership yet");
                    tokio::time::sleep(FAILED_PAUSE).await;
                }
            }
        }
    }

    async fn apply_step(
        &self,
        situation: &ClusterView,
        step: &MembershipStep,
    ) -> Result<(), Error> {
        let name = |id: &u64| situation.members.get(id).map(|info| info.name.clone());
        match step {
            MembershipStep::Finish { stay } => {
                tracing::info!("completing an earlier membership change");
                let nothing = vec![ChangeMembers::AddVoterIds(BTreeSet::new())];
                self.change(situation, nothing, *stay, false).await?;
                if !stay {
                    self.dismiss(situation, situation.leaving());
                }
            }
            MembershipStep::Promote { id } => {
                let promotion = ChangeMembers::AddVoterIds(BTreeSet::from([*id]));
                self.change(situation, vec![promotion], false, false)
                    .await?;
                tracing::info!(id, name = name(id), "learner promoted to voter");
            }
            MembershipStep::Replace { of, by } => {
                let removal = removal(situation, *of);
                self.change(situation, removal, false, false).await?;
                tracing::info!(id = of, name = name(of), by, "member replaced");
                self.dismiss(situation, [*of]);
            }
            MembershipStep::HandOver => return Err(self.step_down().await),
        }
        Ok(())
    }

    /// Looks at the addresses of members that do not reply: a node may have missed that it was
    /// added.
    fn admit_missing(&self, situation: &ClusterView, asked: &mut BTreeMap<u64, Instant>) {
        asked.retain(|id, _| situation.members.contains_key(id));
        for (id, info) in &situation.members {
            let last = asked.get(id);
            if situation.alive.contains(id) || last.is_some_and(|at| at.elapsed() < ADMIT_EVERY) {
                continue;
            }
            asked.insert(*id, Instant::now());
            let (consensus, id, info) = (self.clone(), *id, info.clone());
            tokio::spawn(async move { consensus.admit(id, &info).await });
        }
    }

    /// Tells a waiting node that it is a member.
    async fn admit(&self, id: u64, info: &MemberInfo) {
        let address = &info.peer_address;
        let (keys, expected) = (self.keys(), Expected::member(info));
        let found = identify(keys, address, expected, Timeouts::CALL);
        let found = found.await.node();
        if !found.is_ok_and(|node| {
            node.state == NodeState::Waiting && node.incarnation == info.incarnation
        }) {
            return;
        }
        // The node may have restarted since it was added, even with another release.
        if let Err(error) = self.check_new_member(info).await {
            return tracing::warn!(id, name = info.name, %error, "node not admitted");
        }
        let request = Request::Admit(self.join_grant(id, info.incarnation));
        match protocol::ask(keys, address, expected, request, Timeouts::CALL).await {
            Ok(Reply::Done) => tracing::info!(id, name = info.name, "node admitted"),
            Ok(reply) => tracing::warn!(id, name = info.name, ?reply, "node not admitted"),
            Err(error) => tracing::warn!(id, name = info.name, %error, "node not admitted"),
        }
    }

    fn join_grant(&self, node: u64, incarnation: u64) -> JoinGrant {
        let mut others = self.effective_members();
        others.remove(&node);
        JoinGrant {
            member: MemberId {
                cluster: self.id.cluster,
                node,
                incarnation,
            },
            keys: others
                .iter()
                .filter_map(|(id, info)| Some((*id, info.key?)))
                .collect(),
            peers: others.into_values().map(|info| info.peer_address).collect(),
            authority: self.keys().and_then(Keys::authority),
        }
    }

    /// Tells members that they were removed. One that misses it asks when it hears no leader.
    fn dismiss(&self, before: &ClusterView, gone: impl IntoIterator<Item = u64>) {
        for id in gone {
            let Some(info) = before.members.get(&id).filter(|_| id != self.id.node) else {
                continue;
            };
            tracing::info!(id, name = info.name, "member removed");
            let (address, expected) = (info.peer_address.clone(), Expected::member(info));
            let keys = self.settings.keys.clone();
            let request = Request::Dismiss(self.join_grant(id, info.incarnation).member);
            tokio::spawn(async move {
                let until = Instant::now() + DISMISS_FOR;
                while Instant::now() < until {
                    let (keys, request) = (keys.as_deref(), request.clone());
                    let asked = protocol::ask(keys, &address, expected, request, Timeouts::CALL);
                    if asked.await.is_ok() {
                        return;
                    }
                    tokio::time::sleep(DISMISS_EVERY).await;
                }
            });
        }
    }
}

impl ClusterView {
    fn member(&self, id: u64) -> Result<&MemberInfo, Error> {
        self.members.get(&id).ok_or(Error::MemberNotFound { id })
    }
}

fn set(id: u64, info: MemberInfo) -> Change {
    ChangeMembers::SetNodes(BTreeMap::from([(id, info)]))
}

/// Returns the changes that remove a member, to be made without `retain`. Its replacement becomes
/// an ordinary voter.
fn removal(situation: &ClusterView, id: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    for (other, info) in &situation.members {
        if info.target == (TargetRole::Replacement { of: id }) {
            let mut info = info.clone();
            info.target = TargetRole::Voter;
            changes.push(set(*other, info));
        }
    }
    let removed = BTreeSet::from([id]);
    changes.push(if situation.voters().contains(&id) {
        ChangeMembers::RemoveVoters(removed)
    } else {
        ChangeMembers::RemoveNodes(removed)
    });
    changes
}
