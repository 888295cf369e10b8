//! Commits membership changes, one at a time.
//!
//! Changes come from two sides. A [request](super::requests) waits for its [turn](Changes::turn()), looks at the
//! [situation](Changes::situation), and makes a [change](Changes::change). Between requests,
//! [the leader itself](Changes::reconcile_membership) takes the next step of the [`plan`](super::plan).
//!
//! A change depends on the membership that it was decided for. openraft rejects it if there is another one by then.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use common::{
    Error,
    types::{ComingTakeover, Takeover},
};
use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
};
use tokio::sync::{Mutex, MutexGuard, Notify};

use super::{
    absence::Absences,
    handover::Handover,
    invalid, joint,
    notifier::Notifier,
    plan::{ClusterView, MembershipStep},
    situation, unknown,
};
use crate::{
    core::{consensus::Consensus, replication::Replication},
    types::{MemberInfo, TargetRole, TypeConfig, majority::quorum, step::Change},
};

/// How often the leader looks for the next step while there may be one.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// How often a member looks while it does not lead, or while the membership is settled.
const CHECK_SETTLED_EVERY: Duration = Duration::from_secs(1);

/// The pause after a step that failed.
const FAILED_PAUSE: Duration = Duration::from_millis(500);

/// Lets one change be made at a time.
pub(crate) struct Changes {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    handover: Arc<Handover>,
    notifier: Arc<Notifier>,
    /// Held during a change.
    turn: Mutex<()>,
    /// Describes the last request that has had its turn, for the error of those that wait in vain.
    last_request: parking_lot::Mutex<String>,
    /// Wakes the leader to look for the next step.
    wake: Notify,
    absences: parking_lot::Mutex<Absences>,
}

impl Changes {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        replication: &Arc<Replication>,
        handover: &Arc<Handover>,
        notifier: &Arc<Notifier>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            handover: Arc::clone(handover),
            notifier: Arc::clone(notifier),
            turn: Mutex::default(),
            last_request: parking_lot::Mutex::default(),
            wake: Notify::new(),
            absences: Absences::new().into(),
        })
    }

    /// Returns the situation for which a change is decided.
    pub(super) fn situation(&self) -> ClusterView {
        situation::current(&self.consensus, &self.replication)
    }

    /// Returns the takeovers that follow if nothing changes. Only the leader knows any.
    pub(super) fn coming_takeovers(&self) -> Vec<ComingTakeover> {
        let situation = self.situation();
        if situation.ready_spares().next().is_none() {
            return Vec::new();
        }

        let mut absent = self.absences.lock().time_left(&self.consensus, &situation);
        absent.retain(|(_, id)| situation.replacements_of(*id).next().is_none());
        let pairs = absent.into_iter().zip(situation.ready_spares());
        pairs
            .map(|((left, of), by)| ComingTakeover {
                of,
                by,
                in_ms: left.as_millis() as u64,
            })
            .collect()
    }

    /// Returns the error for a change that has met another one.
    fn in_progress(&self) -> Error {
        let what = self.last_request.lock().clone();
        Error::ChangeInProgress { what }
    }

    /// Makes the leader look for the next step at once.
    pub(super) fn reconcile_soon(&self) {
        self.wake.notify_one();
    }

    /// Checks the voters after a change.
    ///
    /// A majority of them must acknowledge entries, unless `force` is set. Otherwise the change could not be committed,
    /// and neither could any write after it. If this leader is not among them, it hands over, and the error names the
    /// leader that must make the change.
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

        // Wait for fresh replies, because a member may have died a moment ago.
        let quorum = quorum(voters.len());
        if !force {
            let acknowledging = || voters & &self.situation().acknowledging;
            let reachable = self.replication.count_replying(acknowledging, quorum).await;
            if reachable < quorum {
                let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
                return Err(Error::QuorumAtRisk {
                    voters: small(voters.len()),
                    reachable: small(reachable),
                    quorum: small(quorum),
                });
            }
        }

        if !voters.contains(&self.consensus.node_id()) {
            return Err(self.handover.step_down().await);
        }
        Ok(())
    }

    /// Waits for the turn of a change, which `what` describes. The turn lasts until the guard is dropped.
    ///
    /// The caller must get its [situation](Self::situation) afterwards, because the membership may change until then.
    pub(super) async fn turn(&self, what: String) -> Result<MutexGuard<'_, ()>, Error> {
        if !self.consensus.leads() {
            return Err(self.consensus.not_leader());
        }

        let timeout = self.consensus.timeouts().commit();
        let Ok(turn) = tokio::time::timeout(timeout, self.turn.lock()).await else {
            return Err(self.in_progress());
        };
        *self.last_request.lock() = what;

        // An earlier change may have stopped at its joint configuration. Finish that one first.
        let situation = self.situation();
        let is_joint = situation.configs.len() > 1;
        if is_joint && let Some(step) = situation.next() {
            self.apply_step(&situation, &step).await?;
        }
        Ok(turn)
    }

    /// Makes a change and waits until it is committed. The caller must have the [turn](Self::turn()).
    ///
    /// Voters that lose their vote stay as learners if `retain`, and are removed otherwise. It has no effect on learners.
    /// A change that breaks the quorum needs `force`.
    pub(super) async fn change(
        &self,
        situation: &ClusterView,
        changes: Vec<Change>,
        retain: bool,
        force: bool,
    ) -> Result<(), Error> {
        debug_assert!(self.turn.try_lock().is_err(), "a change must have the turn");

        let voters = voters_after(situation, &changes);
        assert!(
            voters.iter().all(|id| situation.members.contains_key(id)),
            "a node must be a learner before it votes"
        );
        self.check_voters(situation, &voters, force).await?;

        // A new leader must commit an entry of its term before a change. If it has not, wait for that as a read does, and
        // propose again.
        let changes = ChangeMembers::Batch(changes);
        let raft = self.consensus.raft();
        let propose = || joint::change(raft, situation.version, changes.clone(), retain);
        let change = async {
            match propose().await {
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::UncommittedLeaderLog(_),
                ))) => {
                    let _ = self.consensus.confirm_leadership().await;
                    propose().await
                }
                result => result,
            }
        };

        let timeout = self.consensus.timeouts().change();
        let Ok(result) = tokio::time::timeout(timeout, change).await else {
            return Err(unknown(format!(
                "the change was not committed within {timeout:.0?}; it will be if a majority \
                 comes back"
            )));
        };

        match result {
            Ok(()) => Ok(()),
            Err(RaftError::Fatal(_)) => Err(unknown("the member stopped")),
            Err(RaftError::APIError(error)) => Err(self.explain(situation, error)),
        }
    }

    /// Translates the error of a change that was decided for a `situation`.
    fn explain(&self, situation: &ClusterView, error: ClientWriteError<TypeConfig>) -> Error {
        // A change has two steps, and the error may be that of the second. If the membership has changed, the caller
        // must not assume that nothing has happened.
        let has_begun =
            *self.consensus.server_state().membership_config.log_id() != situation.version;

        match error {
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => self.in_progress(),
            ClientWriteError::ChangeMembershipError(other) => invalid(other.to_string()),
            ClientWriteError::ForwardToLeader(_) if !has_begun => self.consensus.not_leader(),
            ClientWriteError::PreconditionFailed(_) if !has_begun => self.in_progress(),
            _ => unknown("the leader changed during the change"),
        }
    }

    /// Works towards the target roles while this member leads, until consensus stops.
    pub(crate) async fn reconcile_membership(self: Arc<Self>) {
        let mut metrics = self.consensus.server_metrics().clone();
        let mut pause = CHECK_EVERY;
        // When the notifier last called each member that does not reply.
        let mut asked = BTreeMap::new();

        loop {
            tokio::select! {
                () = self.wake.notified() => {}
                changed = metrics.changed() => if changed.is_err() {
                    return;
                },
                () = tokio::time::sleep(pause) => {}
            }

            // A follower counts absences, too, because it may be the next leader.
            let mut situation = self.situation();
            self.absences.lock().observe(&self.consensus, &situation);

            // Look often only while this member leads and something is unsettled. Nothing wakes this task when a
            // learner has caught up.
            pause = CHECK_SETTLED_EVERY;
            if !self.consensus.leads() {
                continue;
            }
            situation.overdue = self.absences.lock().overdue(&self.consensus, &situation);
            if !situation.is_settled() {
                pause = CHECK_EVERY;
            }

            self.notifier.admit_missing(&situation, &mut asked);

            let Some(step) = situation.next() else {
                continue;
            };

            // Do not wait for a request in progress. It leads to another situation, which may need another step.
            let Ok(_turn) = self.turn.try_lock() else {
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

    /// Makes the change for a step of the plan, and tells the members that it removes.
    async fn apply_step(
        &self,
        situation: &ClusterView,
        step: &MembershipStep,
    ) -> Result<(), Error> {
        situation.assert_allowed(step);
        let name = |id: &u64| situation.members[id].name.as_str();

        // Only an operator may risk the quorum.
        let force = false;

        match step {
            MembershipStep::Finish { stay } => {
                // Every change ends a joint configuration, so make one that changes nothing else.
                tracing::info!("completing an earlier membership change");
                let nothing = vec![ChangeMembers::AddVoterIds(BTreeSet::new())];
                self.change(situation, nothing, *stay, force).await?;

                if !stay {
                    self.notifier.dismiss(situation, situation.leaving());
                }
            }
            MembershipStep::Promote { ids } => {
                let promotion = ChangeMembers::AddVoterIds(ids.clone());
                let retain = false;
                self.change(situation, vec![promotion], retain, force)
                    .await?;

                for id in ids {
                    tracing::info!(id, name = name(id), "learner promoted to voter");
                }
            }
            MembershipStep::Replace { of, by } => {
                let mut changes = removal(situation, *of);
                changes.push(ChangeMembers::AddVoterIds(BTreeSet::from([*by])));
                let retain = false;
                self.change(situation, changes, retain, force).await?;

                tracing::info!(id = of, name = name(of), by, "member replaced");
                self.notifier.dismiss(situation, [*of]);
            }
            MembershipStep::TakeOver { of, by } => {
                let (of, by, at_ms) = (*of, *by, self.consensus.date().millis());
                let spare = TargetRole::Spare(Some(Takeover { of, by, at_ms }));
                let changes = vec![
                    set_target(situation, of, spare),
                    set_target(situation, by, TargetRole::Voter),
                    ChangeMembers::RemoveVoters(BTreeSet::from([of])),
                    ChangeMembers::AddVoterIds(BTreeSet::from([by])),
                ];
                let retain = true;
                self.change(situation, changes, retain, force).await?;
            }
            // Even a successful handover gives an error, which names the new leader.
            MembershipStep::HandOver => return Err(self.handover.step_down().await),
        }
        Ok(())
    }
}

/// Returns who votes after some changes.
fn voters_after(situation: &ClusterView, changes: &[Change]) -> BTreeSet<u64> {
    let mut voters = situation.voters();
    for change in changes {
        match change {
            ChangeMembers::AddVoterIds(ids) => voters.extend(ids),
            ChangeMembers::RemoveVoters(ids) => voters.retain(|id| !ids.contains(id)),
            _ => {}
        }
    }
    voters
}

/// Returns the change that stores the `info` of a member. An unknown id becomes a learner.
pub(super) fn set(id: u64, info: MemberInfo) -> Change {
    ChangeMembers::SetNodes(BTreeMap::from([(id, info)]))
}

/// Returns the change that gives a member another target role.
pub(super) fn set_target(situation: &ClusterView, id: u64, target: TargetRole) -> Change {
    let info = situation.members[&id].clone();
    set(id, MemberInfo { target, ..info })
}

/// Returns the changes that remove a member.
///
/// For a voter, they must be made without `retain`, or it would stay as a learner. A learner is removed either way.
pub(super) fn removal(situation: &ClusterView, id: u64) -> Vec<Change> {
    // A member that was to replace it now has nobody to replace, and is to become an ordinary voter.
    let to_voter = |other| set_target(situation, other, TargetRole::Voter);
    let mut changes = Vec::from_iter(situation.replacements_of(id).map(to_voter));

    let removed = BTreeSet::from([id]);
    changes.push(if situation.voters().contains(&id) {
        ChangeMembers::RemoveVoters(removed)
    } else {
        ChangeMembers::RemoveNodes(removed)
    });
    changes
}
