//! Raises the feature level of a cluster, and keeps entries of a higher level out of its log.
//!
//! A member acknowledges any entry, and stops when it cannot apply one. So the level is raised in
//! three steps, while the membership cannot change:
//!
//! 1. Every member, learners included, says that it supports the level.
//! 2. Every member makes its data directory require the level. An older program no longer opens it.
//! 3. The leader proposes [`Command::RaiseLevel`].
//!
//! Without the second step, a member could go back between its answer and the entry. A node that joins
//! later takes the first two steps.
//!
//! A leader whose directory requires more than the cluster has takes all steps without a request. That
//! resumes an interrupted upgrade. It also starts a new cluster at the latest level, because the
//! directories of its founders require it.
//!
//! # The base level
//!
//! No member serves data below [`BASE_LEVEL`], so a leader proposes that level by itself. It skips the first two steps,
//! because a member may be dead. That is safe:
//!
//! - A program without that level refuses each [hello](crate::peer::protocol::PEER_PROTOCOL) of this one. So it gets no
//!   entry from this leader, and the majority that commits the entry can apply it.
//! - That program cannot lead afterwards, because its log lacks the entry.
//! - Each directory requires the base level before consensus starts, so this member cannot go back.
//! - The level is an ordinary entry. Whatever logs the members stopped with, all apply the older entries at the old level.

pub(crate) mod nodes;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{BASE_LEVEL, Command},
    types::{FeatureLevel, Problem, ProblemCode},
};
use parking_lot::Mutex;
use raftnoded_state::state_machine::{self, Action, Author, Policy, Proposal, SUPPORTED_LEVEL};
use strum::{IntoStaticStr, VariantArray};
use tokio::sync::MutexGuard;
use tokio_util::sync::CancellationToken;

use super::changes::Changes;
use crate::{
    core::{batching::LateAnswer, consensus::Consensus},
    peer::protocol::Reply,
    timing::Timeouts,
    types::{MemberInfo, caller::Answer, errors::ProposeError},
};
use nodes::{Obstacle, RequiredLevel};

/// How often a leader below its highest level asks the other members.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// The next step of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum UpgradeStep {
    None,
    UpgradeMembers,
    StartMembers,
    Finish,
}

/// The upgrade state of this member.
pub struct Upgrade {
    consensus: Arc<Consensus>,
    changes: Arc<Changes>,
    required: Arc<dyn RequiredLevel>,
    /// The result of this leader's last probe.
    step: Mutex<Option<UpgradeStep>>,
    /// Why this member last failed to resume an upgrade.
    failure: Mutex<Option<String>>,
    /// Cancelled when the first attempt to resume has ended, or when this member need not make one.
    attempted: CancellationToken,
}

impl Upgrade {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        changes: &Arc<Changes>,
        required: &Arc<dyn RequiredLevel>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            changes: Arc::clone(changes),
            required: Arc::clone(required),
            step: Mutex::default(),
            failure: Mutex::default(),
            attempted: CancellationToken::new(),
        })
    }

    /// Returns whether the cluster has a level, and no upgrade waits to be resumed.
    pub(super) fn is_at_level(&self, level: FeatureLevel) -> bool {
        self.consensus.has_level(level.max(self.required.get()))
    }

    /// Returns the next step, if this member leads and knows it.
    pub fn upgrade_step(&self) -> Option<UpgradeStep> {
        let step = match self.consensus.level() {
            SUPPORTED_LEVEL => Some(UpgradeStep::None),
            _ => *self.step.lock(),
        };
        step.filter(|_| self.consensus.leads())
    }

    /// Returns why an upgrade that has begun does not finish.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let reason = self.failure.lock().clone()?;
        let level = self.required.get().max(self.consensus.level());
        let message = format!("cannot move to feature level {level}: {reason}");
        Some(Problem::new(ProblemCode::UpgradeFailed, message))
    }

    /// Returns the reply for a member whose release lacks the base level. As a leader, it would never raise the level.
    ///
    /// Only its answer to a probe tells such a member from one of 0.6. A member that gives no answer soon passes, because
    /// safety does not depend on this check.
    pub(crate) async fn reject_outdated(&self, caller: u64, own_name: &str) -> Option<Reply> {
        let caller = [self.consensus.effective_members().remove(&caller)?];
        let probing = nodes::probe(self.consensus.keys(), &caller, BASE_LEVEL);

        // The probe delays the reply to the caller. A long probe would make that call time out on a slow link.
        let patience = Timeouts::first_call(self.consensus.timeouts().reply());
        let probed = tokio::time::timeout(patience, probing).await;
        let Ok(Err(Obstacle::Outdated { name, .. })) = probed else {
            return None;
        };

        let message = format!(
            "{own_name} runs raftnode {}, which works only with members of 0.6 or later; stop {name}, and start it \
             with the new program",
            env!("CARGO_PKG_VERSION")
        );
        Some(Reply::Refused { message })
    }

    /// Proposes an entry for which [`Self::is_at_level`] does not hold.
    pub(super) async fn propose_during_upgrade(
        &self,
        entry: Vec<u8>,
        interpreter: Option<Box<dyn state_machine::Interpreter>>,
        until: Instant,
        late: impl FnOnce(LateAnswer),
    ) -> Answer {
        if !self.is_at_level(0) {
            // The first write to a new cluster must be applied at the latest level, too.
            let attempted = self.attempted.cancelled();
            let waited = tokio::time::timeout_at(until.into(), attempted).await;
            waited.map_err(|_| ProposeError::NoQuorum)?;
        }
        if state_machine::level_of(&entry) > self.consensus.level() {
            // A new leader may not have applied the level yet.
            self.consensus
                .confirm_leadership()
                .await
                .map_err(ProposeError::Rejected)?;
        }
        if !self.consensus.wait_for_level(BASE_LEVEL, until).await {
            return Err(ProposeError::NoQuorum);
        }

        let _turn =
            match check_entry(&entry, self.consensus.level()).map_err(ProposeError::Rejected)? {
                Some(level) => Some(
                    self.prepare_members(level)
                        .await
                        .map_err(ProposeError::Rejected)?,
                ),
                None => None,
            };
        self.consensus
            .batcher()
            .propose_with(entry, interpreter, until, late)
            .await
    }

    /// Takes the first two steps. The membership stays until the result is dropped.
    async fn prepare_members(&self, level: FeatureLevel) -> Result<MutexGuard<'_, ()>, Error> {
        let what = "the feature level is being raised".to_owned();
        let turn = self.changes.turn(what.clone()).await?;
        self.consensus.confirm_leadership().await?;
        let others = self.other_members();
        nodes::probe(self.consensus.keys(), &others, level).await?;
        // This directory comes first, so that the leader reports a failure and resumes.
        let required = nodes::require_here(&self.required, level).await;
        required.map_err(|reason| Error::StorageFailed { reason })?;
        let required = nodes::require(self.consensus.keys(), &others, level).await;
        required.map_err(|obstacle| Error::UpgradeBlocked {
            reason: format!("some members can no longer go back, and {obstacle}"),
        })?;
        // Another leader may have added a node. From now on, every leader checks new nodes.
        self.consensus.confirm_leadership().await?;
        if self.other_members() == others {
            Ok(turn)
        } else {
            Err(Error::ChangeInProgress { what })
        }
    }

    fn other_members(&self) -> Vec<MemberInfo> {
        let mut members = self.consensus.effective_members();
        members.remove(&self.consensus.node_id());
        members.into_values().collect()
    }

    /// Probes the members and resumes upgrades, until the cluster has the highest level of this program.
    pub(crate) async fn watch_level(self: Arc<Self>) {
        let _attempted = self.attempted.drop_guard_ref();
        while self.consensus.is_running() {
            let leader = self.consensus.leadership().leader();
            let level = self.consensus.level();
            if self.is_at_level(0) || leader.is_some_and(|id| id != self.consensus.node_id()) {
                self.attempted.cancel();
            }
            // A founder that restarts before it has noted its cluster has lost the requirement.
            let mut result = nodes::require_here(&self.required, level.max(BASE_LEVEL)).await;
            let mut step = None;
            if self.consensus.leads() && level < SUPPORTED_LEVEL {
                if self.required.get() > level {
                    result = self.resume_upgrade().await;
                    self.attempted.cancel();
                }
                step = Some(self.probe_members().await);
            }
            let is_done = level == SUPPORTED_LEVEL && result.is_ok();
            *self.step.lock() = step;
            *self.failure.lock() = result.err();
            if is_done {
                return;
            }
            self.consensus.leader_changed(leader, PROBE_EVERY).await;
        }
    }

    async fn probe_members(&self) -> UpgradeStep {
        if self.consensus.level() == SUPPORTED_LEVEL {
            return UpgradeStep::None;
        }
        match nodes::probe(
            self.consensus.keys(),
            &self.other_members(),
            SUPPORTED_LEVEL,
        )
        .await
        {
            Ok(()) => UpgradeStep::Finish,
            Err(Obstacle::Outdated { .. }) => UpgradeStep::UpgradeMembers,
            Err(Obstacle::Unavailable { .. }) => UpgradeStep::StartMembers,
        }
    }

    /// Raises the cluster to the level that this member's directory requires. The error is the reason.
    async fn resume_upgrade(&self) -> Result<(), String> {
        let level = self.required.get();
        // A new leader may not have applied the entry yet. A lost majority has another alarm.
        if self.consensus.confirm_leadership().await.is_err() || self.consensus.level() >= level {
            return Ok(());
        }

        let mut result = Ok(());
        if level > BASE_LEVEL {
            result = self.raise_with_all_members(level).await;
        }

        // A majority is enough for the base level, so a member that blocks a higher one does not stop the service.
        if !self.consensus.has_level(BASE_LEVEL) {
            self.propose_level(BASE_LEVEL).await?;
        }
        result
    }

    /// Takes all three steps. The error is the reason.
    async fn raise_with_all_members(&self, level: FeatureLevel) -> Result<(), String> {
        // Without the turn, so that an operator can remove a member that does not answer.
        let probed = nodes::probe(self.consensus.keys(), &self.other_members(), level).await;
        probed.map_err(|obstacle| obstacle.to_string())?;

        let prepared = self.prepare_members(level).await;
        let _turn = prepared.map_err(|error| error.to_string())?;
        self.propose_level(level).await
    }

    async fn propose_level(&self, level: FeatureLevel) -> Result<(), String> {
        let command = Command::RaiseLevel(level);
        let entry = state_machine::encode(&command, None, Policy::default(), Author::default());
        match self
            .consensus
            .batcher()
            .propose(
                entry,
                None,
                Instant::now() + self.consensus.timeouts().commit(),
            )
            .await
        {
            Ok(_) => Ok(()),
            Err(ProposeError::Rejected(error)) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Checks whether a cluster at `level` accepts an entry. Returns the new level if the entry raises it.
fn check_entry(entry: &[u8], level: FeatureLevel) -> Result<Option<FeatureLevel>, Error> {
    let needed = state_machine::level_of(entry);
    if needed <= level {
        return Ok(None);
    }
    match Proposal::decode(entry).map(|proposal| proposal.action) {
        Ok(Action::Write {
            command: Command::RaiseLevel(_),
            ..
        }) => Ok(Some(needed)),
        _ => Err(Error::UpgradeRequired {
            reason: format!(
                "the request needs feature level {needed}, and the cluster has {level}"
            ),
        }),
    }
}

#[cfg(test)]
mod tests {
    use common::types::Put;

    use super::*;

    #[test]
    fn a_command_of_a_higher_level_is_rejected_with_the_next_step() {
        let entry =
            |command| state_machine::encode(&command, None, Policy::default(), Author::default());
        let mut put = entry(Put::new("n", "k", "v").into());
        assert_eq!(check_entry(&put, BASE_LEVEL), Ok(None));

        let next = BASE_LEVEL + 1;
        let raise = entry(Command::RaiseLevel(next));
        assert_eq!(check_entry(&raise, BASE_LEVEL), Ok(Some(next)));
        assert_eq!(check_entry(&raise, next), Ok(None));

        // The first byte of an entry names its level.
        put[0] = raise[0];
        let error = check_entry(&put, BASE_LEVEL).unwrap_err();
        assert!(error.to_string().contains("`raftctl upgrade finish`"));
        assert!(!error.is_retryable());
        assert_eq!(check_entry(&put, next), Ok(None));
    }
}
