//! Writes: check, propose, reply.
//!
//! Any member checks the limits of a command, and the leader does the rest. The [`rules`] say how commands differ,
//! and [`admission`] decides whether there is room.

use std::time::Instant;

use common::{
    Error,
    protocol::{Command, Feature, Outcome},
    types::{FeatureLevel, Tag},
};
use raftnoded_base::limits::{Scale, max_run};
use raftnoded_raft::{LateAnswer, ProposeError};
use raftnoded_state::state_machine::{self, Interpreter, Policy, Reply, cost::estimate};
use sha2::{Digest, Sha256};

use super::admission::{self, Admission};
use crate::service::{
    Call, Replica, Service,
    access::{Need, Permit},
    budget::RETRY_AFTER,
    limits::check_size,
    reports::activity::Work,
    rules::{self, Cost, Prerequisite, Shape},
};

impl Service {
    /// See [`Data::write`](common::api::Data::write).
    ///
    /// # Errors
    /// [`Error`]
    pub async fn write(&self, call: &Call, command: &Command) -> Result<Outcome, Error> {
        let _admitted = self.lifecycle.begin_request()?;
        rules::of_command(command).limits(&self.node.bounds)?;
        self.route(
            call,
            Work::Write(command),
            move || self.write_here(call, command),
            move |leader| async move { leader.submit(command).await },
        )
        .await
    }

    /// Runs a write on this leader. It starts again if the rights change, or a rehearsal is outdated.
    ///
    /// The rare waits are boxed to keep the request's future small.
    async fn write_here(&self, call: &Call, command: &Command) -> Result<Outcome, Error> {
        let replica = self.replica()?;
        let (cost, uses) = rules::cost_of(command);
        let turn = if cost.is_exclusive {
            Some(Box::pin(self.budget.exclude(call.reply_deadline())).await?)
        } else {
            None
        };
        let policy = self.policy(replica, cost);
        let may_need_much_memory =
            uses.may_need_much_memory(policy.max_value_bytes, || replica.consensus.level());
        let mut line = None;
        let (revision, user) = loop {
            // Check.
            let permit = self.permit(call.sender, Need::Write(command)).await?;
            let prerequisite = rules::of_command(command).prerequisite();
            if let Some(Prerequisite::Revocation(lease)) = prerequisite {
                self.check_revocation(&permit, lease)?;
            }
            let author = permit.author();
            let tag = tag_of(author.user, call.tag, command);
            let has_scripts = matches!(prerequisite, Some(Prerequisite::Scripts));
            if (cost.growth.is_some() || has_scripts)
                && admission::caches::must_wait(replica, command, cost)
            {
                Box::pin(admission::caches::await_eviction(
                    replica,
                    &self.node.disk,
                    command,
                    cost,
                    call.reply_deadline(),
                ))
                .await?;
            }
            let (_room, interpreter) =
                match admission::decide(replica, command, tag, cost, has_scripts) {
                    Admission::Admit(room) => (room, None),
                    Admission::Rehearse(room, net) => (room, Some(self.interpreter(&permit, net)?)),
                    Admission::Wait(error) | Admission::Refuse(error) => return Err(error),
                };
            if let Some(Prerequisite::Expiry) = prerequisite {
                Box::pin(await_expiry(replica, call)).await?;
            } else if let Some(Prerequisite::Level1Undo(undo)) = prerequisite {
                Box::pin(self.check_level1_undo(replica, undo)).await?;
            }
            if may_need_much_memory {
                Box::pin(self.check_memory(replica, command, policy)).await?;
            }

            // Propose.
            if line.is_none()
                && let Some(audit) = rules::of_command(command).audit()
            {
                line = self.audit.begin(call.sender, audit).await?;
            }
            let entry = state_machine::encode(command, tag, policy, author);
            let proposed = match self.check_entry(replica, command, entry.len()) {
                Ok(()) => {
                    let audit = |late| self.audit.record_late(call.sender, line.clone(), late);
                    self.propose(&permit, call, entry, interpreter, audit).await
                }
                Err(error) => Err(error),
            };

            // Reply.
            let result = match proposed {
                Ok(Err(refusal)) if refusal.is_outdated() => continue,
                Ok(Ok(Outcome::Started(revision))) => break (revision, author.user),
                Ok(reply) => reply.map_err(Error::from),
                Err(error) => Err(error),
            };
            if let Ok(outcome) = &result
                && uses.returned > 0
            {
                self.cache_reads.note_command(replica, command, outcome);
            }
            self.audit.record_write(call.sender, line, &result);
            return result;
        };
        drop(turn);
        Box::pin(
            self.large_changes
                .outcome(revision, user, call.reply_deadline()),
        )
        .await
    }

    /// Returns the settings of this leader that go into the log with a command.
    fn policy(&self, replica: &Replica, cost: Cost) -> Policy {
        let (consensus, bounds) = (&replica.consensus, &self.node.bounds);
        let room = || match cost.growth {
            Some(_) => consensus.free_space().room(),
            None => consensus.free_space().room_for_delete(),
        };
        Policy {
            create_namespaces: self.node.config.auto_create_namespaces,
            max_value_bytes: bounds.max_value_bytes as u64,
            room: consensus.has(Feature::Histories).then(room),
            scale: if consensus.has(Feature::ScaledLimits) {
                consensus.free_space().scale()
            } else {
                Scale::SMALL
            },
        }
    }

    /// Rejects a request that needs a higher feature level than the cluster has.
    pub(crate) fn check_level(&self, needed: FeatureLevel) -> Result<(), Error> {
        let consensus = &self.replica()?.consensus;
        if consensus.has_level(needed) {
            return Ok(());
        }
        self.check_damage()?;
        let level = consensus.level();
        let reason =
            format!("the request needs feature level {needed}, and the cluster has {level}");
        Err(Error::UpgradeRequired { reason })
    }

    /// Rejects a command that would take too much memory with the stored data.
    async fn check_memory(
        &self,
        replica: &Replica,
        command: &Command,
        policy: Policy,
    ) -> Result<(), Error> {
        let shape = rules::of_command(command).shape();
        if shape == Shape::Divisible && replica.consensus.has(Feature::Jobs) {
            return Ok(());
        }
        let checking = self.budget.scans.run(|| {
            let (view, command) = (replica.engine.snapshot(), command.clone());
            move || {
                let uses = rules::uses_of(&command);
                estimate::check_memory(&*view, &uses, policy.max_value_bytes)
            }
        });
        checking.await??.map_or(Ok(()), Err)
    }

    /// Rejects a log entry that a member may be unable to store.
    fn check_entry(&self, replica: &Replica, command: &Command, size: usize) -> Result<(), Error> {
        let mut limit = self.node.bounds.max_request_bytes();
        if size > limit && matches!(rules::of_command(command).shape(), Shape::Run { .. }) {
            limit = max_run(
                self.node.bounds.max_value_bytes,
                replica.consensus.free_space().scale(),
            );
        }
        check_size("request", size, limit)?;
        self.check_log_segment(replica, size)
    }

    /// Proposes an encoded log entry, and waits until it is applied. `late` gets the answer if the wait ends earlier.
    pub(crate) async fn propose(
        &self,
        _: &Permit,
        call: &Call,
        entry: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        late: impl FnOnce(LateAnswer),
    ) -> Result<Reply, Error> {
        let until = call.reply_deadline();
        Err(
            match self
                .replica()?
                .raft
                .proposals()
                .propose_with(entry, interpreter, until, late)
                .await
            {
                Ok(reply) => return Ok(reply),
                Err(ProposeError::NotLeader) => Error::NotLeader { leader: None },
                Err(ProposeError::Overloaded) => Error::Overloaded {
                    reason: "too many writes are waiting for the disks".to_owned(),
                    retry_after: RETRY_AFTER,
                },
                Err(error @ ProposeError::NoQuorum) => Error::NoLeader {
                    reason: error.to_string(),
                },
                Err(ProposeError::Rejected(error)) => error,
                Err(ProposeError::Stopped) => Error::ShuttingDown,
                Err(ProposeError::Unknown { reason }) => Error::OutcomeUnknown { reason },
            },
        )
    }
}

/// Waits until the keys that have expired are removed.
async fn await_expiry(replica: &Replica, call: &Call) -> Result<(), Error> {
    let now = state_machine::clock(&*replica.engine)?;
    while state_machine::next_deadline(&*replica.engine)?.is_some_and(|first| first <= now) {
        let next = replica.consensus.applied() + 1;
        let until = call.reply_deadline().min(Instant::now() + RETRY_AFTER);
        if !replica.consensus.wait_for_applied(next, until).await || !call.has_time() {
            return Err(Error::Overloaded {
                reason: "it is removing expired keys".to_owned(),
                retry_after: RETRY_AFTER,
            });
        }
    }
    Ok(())
}

/// Returns the tag in the log. A program may choose the id of a single write, so users could get the replies
/// to each other's writes if the id did not depend on the user. A command that only reads needs no id,
/// and its reply would take the room of others.
fn tag_of(user: u64, tag: Option<Tag>, command: &Command) -> Option<Tag> {
    if matches!(tag, Some(Tag::Once(_))) && command.only_reads() {
        return None;
    }
    let Some(Tag::Once(id)) = tag.filter(|_| user != 0) else {
        return tag;
    };
    let hash = Sha256::new()
        .chain_update(user.to_be_bytes())
        .chain_update(id.to_be_bytes())
        .finalize();
    let mut id = [0; 16];
    id.copy_from_slice(&hash[..16]);
    Some(Tag::Once(u128::from_be_bytes(id)))
}

#[cfg(test)]
mod tests {
    use common::types::{Get, Operation, Put, Txn};

    use super::*;

    #[test]
    fn a_transaction_that_only_reads_keeps_no_reply() {
        let mut txn = Txn {
            then: vec![Operation::Get(Get::new("n", "k"))],
            ..Txn::default()
        };
        let tag = Some(Tag::Once(1));
        assert_eq!(tag_of(0, tag, &txn.clone().into()), None);
        txn.otherwise.push(Operation::Put(Put::new("n", "k", "v")));
        assert_eq!(tag_of(0, tag, &txn.into()), tag);
    }
}
