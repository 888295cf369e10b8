//! The path of all writes: check, propose, reply.
//!
//! 1. Any member checks the limits of the command. A follower then forwards it, and the leader does the rest.
//! 2. The leader checks the rights of the sender, and [`admission`] decides whether there is room.
//! 3. It proposes the command as a log entry, and waits until that is applied.
//! 4. It audits the result, and replies.
//!
//! The [`rules`] say how commands differ, so this file names no single command.
//!
//! # Invariants
//!
//! - A write that fails before step 3 had no effect.
//! - The log entry has the access revision of the permit. If the rights have changed when it is applied, it has no
//!   effect, and the write returns to step 2.
//! - The room that admission has reserved stays reserved while the leader waits for the entry.

use std::{sync::Arc, time::Instant};

use common::{
    Error,
    protocol::{Command, Outcome},
    types::Tag,
};
use raftnoded_base::limits::max_run;
use raftnoded_state::state_machine::{self, Policy, cost::estimate};
use sha2::{Digest, Sha256};

use super::{
    admission::{self, Admission},
    cache_reads::CacheReads,
    large_change::LargeChanges,
    propose::propose,
    report,
    script::Rehearsals,
};
use crate::service::{
    access::{audit::AuditLog, need::Need, permit::Permits},
    budget::{Budget, RETRY_AFTER, overloaded},
    context::{
        call::Call, lifecycle::Lifecycle, node::LocalNode, replica::Replica, settings::Settings,
    },
    limits::check_size,
    routing::route::Router,
    rules::{self, Cost, Prerequisite, Shape},
    statistics::Work,
};

/// Runs writes.
pub(crate) struct Writes {
    node: Arc<LocalNode>,
    settings: Arc<Settings>,
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    budget: Arc<Budget>,
    router: Arc<Router>,
    permits: Arc<Permits>,
    audit: Arc<AuditLog>,
    rehearsals: Arc<Rehearsals>,
    cache_reads: Arc<CacheReads>,
    large_changes: Arc<LargeChanges>,
}

impl Writes {
    #[expect(
        clippy::too_many_arguments,
        reason = "a part gets each part that it uses"
    )]
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        settings: &Arc<Settings>,
        lifecycle: &Arc<Lifecycle>,
        replica: &Arc<Replica>,
        budget: &Arc<Budget>,
        router: &Arc<Router>,
        permits: &Arc<Permits>,
        audit: &Arc<AuditLog>,
        rehearsals: &Arc<Rehearsals>,
        cache_reads: &Arc<CacheReads>,
        large_changes: &Arc<LargeChanges>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            settings: Arc::clone(settings),
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            budget: Arc::clone(budget),
            router: Arc::clone(router),
            permits: Arc::clone(permits),
            audit: Arc::clone(audit),
            rehearsals: Arc::clone(rehearsals),
            cache_reads: Arc::clone(cache_reads),
            large_changes: Arc::clone(large_changes),
        })
    }

    /// Runs a write on this member, or at the leader. See [`Data::write`](common::protocol::Data::write).
    pub(crate) async fn write(&self, call: &Call, command: &Command) -> Result<Outcome, Error> {
        let _admitted = self.lifecycle.begin_request()?;

        // A member that has just started may not know yet that the cluster allows larger values.
        let check = |bounds| rules::of_command(command).limits(&bounds);
        if check(self.settings.bounds()).is_err() {
            if check(self.settings.bounds().widest()).is_ok() {
                Box::pin(self.settings.known_by(call.reply_deadline())).await?;
            }
            check(self.settings.bounds())?;
        }

        self.router
            .route(
                call,
                Work::Write(command),
                move || self.write_here(call, command),
                move |leader| async move { leader.apply(command).await },
            )
            .await
    }

    /// Runs a write on this leader. It starts again if the rights change, or a rehearsal is outdated.
    ///
    /// This is one function, and its rare waits are boxed, to keep the request's future small.
    async fn write_here(&self, call: &Call, command: &Command) -> Result<Outcome, Error> {
        let replica = &*self.replica;
        let (cost, uses) = rules::cost_of(command);

        // Exclusive commands run one at a time.
        let turn = if cost.is_exclusive {
            Some(Box::pin(self.budget.exclude(call.reply_deadline())).await?)
        } else {
            None
        };

        let policy = self.policy(cost);

        // All attempts share one audit line. The loop breaks only if the command has started a large change.
        let mut line = None;
        let (revision, permit) = loop {
            // Check the rights.
            let permit = self
                .permits
                .permit(call.sender, Need::Write(command))
                .await?;
            let prerequisite = rules::of_command(command).prerequisite();
            if let Some(Prerequisite::Revocation(lease)) = prerequisite {
                self.permits.check_revocation(&permit, lease)?;
            }

            let author = permit.author();
            let tag = tag_of(author.user, call.tag, command);
            let has_scripts = matches!(prerequisite, Some(Prerequisite::Scripts));

            // A write that may add data waits while the leader frees disk space. The request of a script does not show
            // whether it adds any.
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

            // Reserve room until the end of this attempt. If only the effect of the write can show whether it fits,
            // an interpreter rehearses it.
            let (_room, interpreter) =
                match admission::decide(replica, command, tag, cost, prerequisite) {
                    Admission::Admit(room) => (room, None),
                    Admission::Rehearse(room, net) => {
                        (room, Some(self.rehearsals.interpreter(&permit, net)))
                    }
                    Admission::Wait(error) | Admission::Refuse(error) => return Err(error),
                };
            debug_assert!(
                !prerequisite.is_some_and(Prerequisite::is_rehearsal) || interpreter.is_some(),
                "a script or a watched run enters the log only through a rehearsal"
            );

            // A few commands must first wait for, or look at, the stored data.
            if let Some(Prerequisite::Expiry) = prerequisite {
                Box::pin(await_expiry(replica, call)).await?;
            }
            if uses.deletes_prefix {
                Box::pin(self.check_memory(command)).await?;
            }

            // Announce the command of an operator in the audit log, before it can have any effect.
            if line.is_none()
                && let Some(audit) = rules::of_command(command).audit()
            {
                line = self.audit.begin(call.sender, audit).await?;
            }

            // Propose the entry, and wait until it is applied. If the caller gives up first, the entry may still be
            // applied, so its result is then audited in the background.
            let entry = state_machine::encode(command, tag, policy, author);
            let proposed = match self.check_entry(command, entry.len()) {
                Ok(()) => {
                    let audit_late =
                        |answer| self.audit.record_late(call.sender, line.clone(), answer);
                    propose(replica, &permit, call, entry, interpreter, audit_late).await
                }
                Err(error) => Err(error),
            };

            let result = match proposed {
                // The entry had no effect, so it is safe to check and propose it again.
                Ok(Err(refusal)) if refusal.is_outdated() => continue,
                Ok(Ok(Outcome::Started(revision))) => break (revision, permit.clone()),
                Ok(reply) => reply.map_err(Error::from),
                Err(error) => Err(error),
            };

            // Reply. The keys that the command has read count as used, in case they are in a cache.
            if let Ok(outcome) = &result
                && uses.returned > 0
            {
                self.cache_reads.note_command(command, outcome);
            }
            self.audit.record_write(call.sender, line, &result);
            return report::complete(replica, &permit, command, result?);
        };

        // The large change continues in later log entries. Wait for its end without delaying other exclusive commands.
        drop(turn);
        let user = permit.author().user;
        let ending = Box::pin(
            self.large_changes
                .outcome(revision, user, call.reply_deadline()),
        );
        let outcome = ending.await?;
        report::complete(replica, &permit, command, outcome)
    }

    /// Returns the settings of this leader that go into the log with a command. All members apply it with these.
    fn policy(&self, cost: Cost) -> Policy {
        let consensus = &self.replica.consensus;
        let room = match cost.growth {
            Some(_) => consensus.free_space().room(),
            None => consensus.free_space().room_for_delete(),
        };

        Policy {
            create_namespaces: self.settings.creates_namespaces(),
            max_value_bytes: self.settings.bounds().max_value_bytes as u64,
            room: Some(room),
            scale: consensus.free_space().scale(),
        }
    }

    /// Rejects a command that would take too much memory with the stored data.
    async fn check_memory(&self, command: &Command) -> Result<(), Error> {
        // A divisible command becomes a large change, which works in small pieces.
        if rules::of_command(command).shape() == Shape::Divisible {
            return Ok(());
        }

        let checking = self.budget.scans.run(|| {
            let view = self.replica.engine.snapshot();
            let command = command.clone();
            move || {
                let uses = rules::uses_of(&command);
                estimate::check_memory(&*view, &uses)
            }
        });

        match checking.await?? {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    /// Rejects a log entry that a member may be unable to store.
    fn check_entry(&self, command: &Command, size: usize) -> Result<(), Error> {
        let bounds = self.settings.bounds();

        // A run has a higher limit. Only a large entry pays for asking the shape of its command.
        let mut limit = bounds.max_request_bytes();
        if size > limit && matches!(rules::of_command(command).shape(), Shape::Run { .. }) {
            let scale = self.replica.consensus.free_space().scale();
            limit = max_run(bounds.max_value_bytes, scale);
        }

        check_size("request", size, limit)
    }
}

/// Waits until the keys that have expired are removed.
async fn await_expiry(replica: &Replica, call: &Call) -> Result<(), Error> {
    let now = state_machine::clock(&*replica.engine)?;

    // Only log entries remove keys, so check again after each one.
    while state_machine::next_deadline(&*replica.engine)?.is_some_and(|first| first <= now) {
        let next = replica.consensus.applied() + 1;
        let until = call.reply_deadline().min(Instant::now() + RETRY_AFTER);
        if !replica.consensus.wait_for_applied(next, until).await || !call.has_time() {
            return Err(overloaded("it is removing expired keys"));
        }
    }

    Ok(())
}

/// Returns the tag that goes into the log. The state machine stores the reply under it, and gives that to a retry.
fn tag_of(user: u64, tag: Option<Tag>, command: &Command) -> Option<Tag> {
    // A command that only reads can safely run twice. Drop its id, because its reply would take the room of others.
    if matches!(tag, Some(Tag::Once(_))) && command.only_reads() {
        return None;
    }

    // All other tags stay as they are, except the id of a single write by a user. User 0 is the cluster itself.
    let Some(Tag::Once(id)) = tag.filter(|_| user != 0) else {
        return tag;
    };

    // A program may choose the id of a single write. Mix the user into it, so that nobody gets another user's reply.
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
