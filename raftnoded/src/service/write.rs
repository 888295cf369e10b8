//! Writes: check, propose, reply.

use std::time::Instant;

use common::{
    Error,
    protocol::{Command, Feature, Outcome, Undo, etcd},
    types::{FeatureLevel, Tag},
};
use sha2::{Digest, Sha256};

use super::{
    Call, Replica, Service,
    access::{Need, Permit},
    budget::RETRY_AFTER,
    observe::activity::Work,
    rules::{self, Cost},
};
use crate::{
    limits::Scale,
    raft::{Claim, LateAnswer, ProposeError, Reservation},
    state_machine::{self, Interpreter, Policy, Reply, cost::estimate},
};

/// The bytes of a log file that cannot hold an entry, rounded up.
const SEGMENT_OVERHEAD: usize = 8 << 10;

impl Service {
    /// See [`Data::write`](common::api::Data::write).
    ///
    /// # Errors
    /// [`Error`]
    pub async fn write(&self, call: &Call, command: &Command) -> Result<Outcome, Error> {
        let _admitted = self.admit()?;
        rules::of_command(command).limits(&self.node.bounds)?;
        self.route(
            call,
            Work::Write(command),
            || async {
                let replica = self.replica()?;
                let space = replica.consensus.free_space();
                let (cost, uses) = rules::cost_of(command);
                let turn = match cost.is_exclusive {
                    // Boxed, because the future of each request has room for it.
                    true => Some(Box::pin(self.budget.exclude(call.reply_deadline())).await?),
                    false => None,
                };
                let policy = Policy {
                    create_namespaces: self.node.config.auto_create_namespaces,
                    max_value_bytes: self.node.bounds.max_value_bytes as u64,
                    room: replica
                        .consensus
                        .has(Feature::Histories)
                        .then(|| match cost.growth {
                            Some(_) => space.room(),
                            None => space.room_for_delete(),
                        }),
                    scale: self.scale(),
                };
                let mut line = None;
                let (job, user) = loop {
                    let permit = self.permit(call.sender, Need::Write(command)).await?;
                    self.check_revocation(&permit, command)?;
                    let author = permit.author();
                    let tag = tag_of(author.user, call.tag, command);
                    let reserved = reserve(replica, command, tag, cost);
                    let has_scripts = matches!(command, Command::Run(run) if run.has_scripts());
                    if cost.growth.is_some() || has_scripts {
                        await_eviction(replica, !matches!(reserved, Ok(Ok(_))))?;
                    }
                    let reserved = reserved?;
                    let level = || replica.consensus.level();
                    if uses.may_need_much_memory(policy.max_value_bytes, level) {
                        // Boxed, because the future of each request has room for it.
                        Box::pin(self.check_memory(replica, command, policy)).await?;
                    }
                    if let Command::Undo(undo) = command
                        && !replica.consensus.has(Feature::SafeUndo)
                    {
                        // Boxed to keep the request's future small.
                        Box::pin(self.check_level1_undo(replica, undo)).await?;
                    }
                    if let Command::PurgeHistory(_) | Command::SetHistory(_) = command {
                        // Boxed to keep the request's future small.
                        Box::pin(await_expiry(replica, call)).await?;
                    }
                    if line.is_none()
                        && let Some(audit) = rules::of_command(command).audit()
                    {
                        line = self.audit(call.sender, audit).await?;
                    }
                    let entry = state_machine::encode(command, tag, policy, author);
                    let proposed = match self.check_entry(replica, command, entry.len()) {
                        Ok(()) => {
                            let unadmitted = reserved.as_ref().err().copied();
                            let interpreter = (has_scripts || unadmitted.is_some())
                                .then(|| self.interpreter(&permit, unadmitted))
                                .transpose()?;
                            let audit = |late| self.audit_late(call.sender, line.clone(), late);
                            self.propose(&permit, call, entry, interpreter, audit).await
                        }
                        Err(error) => Err(error),
                    };
                    let result = match proposed {
                        Ok(Err(refusal)) if refusal.is_outdated() => continue,
                        Ok(Ok(Outcome::Started(job))) => break (job, author.user),
                        Ok(reply) => reply.map_err(Error::from),
                        Err(error) => Err(error),
                    };
                    self.audit_write(call.sender, line, &result);
                    return result;
                };
                drop(turn);
                // Boxed to keep the request's future small.
                Box::pin(self.await_job(job, user, call.reply_deadline())).await
            },
            |leader| async move { leader.submit(command).await },
        )
        .await
    }

    /// Returns the scale of the log entries that this member proposes.
    fn scale(&self) -> Scale {
        match self.has(Feature::ScaledLimits) {
            true => self.node.bounds.scale,
            false => Scale::SMALL,
        }
    }

    /// Checks the limits and the feature level of a command, without proposing it.
    pub(crate) async fn check_command(&self, command: &Command) -> Result<(), Error> {
        rules::of_command(command).limits(&self.node.bounds)?;
        let needed = command.since().level;
        if !self.replica()?.consensus.has_level(needed) {
            self.catch_up().await?;
        }
        self.check_level(needed)
    }

    /// Rejects a request that needs a higher feature level than the cluster has.
    pub(super) fn check_level(&self, needed: FeatureLevel) -> Result<(), Error> {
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
        if matches!(command, Command::DeletePrefix(_)) && replica.consensus.has(Feature::Jobs) {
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

    async fn check_level1_undo(&self, replica: &Replica, undo: &Undo) -> Result<(), Error> {
        // It may be large, so it gets nothing from the reserve.
        replica.consensus.free_space().accepts(Claim::Data)?;
        let checking = self.budget.scans.run(|| {
            let (view, undo) = (replica.engine.snapshot(), undo.clone());
            move || state_machine::check_level1_undo(&*view, &undo)
        });
        checking.await?
    }

    /// Rejects a log entry that a member may be unable to store.
    fn check_entry(&self, replica: &Replica, command: &Command, size: usize) -> Result<(), Error> {
        let limit = match matches!(command, Command::Run(_)) {
            true => self.node.bounds.max_run_bytes(),
            false => self.node.bounds.max_request_bytes(),
        };
        if size > limit {
            return Err(Error::too_large(
                "request",
                size,
                limit,
                "--max-value-bytes",
            ));
        }
        // Members of raftnode 0.1 stop at an entry that is larger than their log files.
        let limit = (self.node.config.log_segment.0 as usize).saturating_sub(SEGMENT_OVERHEAD);
        if size > limit && !replica.consensus.has(Feature::LargeEntries) {
            return Err(Error::too_large("request", size, limit, "--log-segment"));
        }
        Ok(())
    }

    /// Proposes an encoded log entry, and waits until it is applied. `late` gets the answer if the wait ends earlier.
    pub(super) async fn propose(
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
                .consensus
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

/// Waits until the keys that have expired are removed. A purge would miss their values, and a history would get them later.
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

/// Makes a write retry while caches take the memory that it needs. `is_refused` says that it found no room.
fn await_eviction(replica: &Replica, is_refused: bool) -> Result<(), Error> {
    let tolerated = replica
        .consensus
        .free_space()
        .memory()
        .tolerated_caches(is_refused);
    match tolerated {
        Some(bytes) if state_machine::caches_exceed(&*replica.engine, bytes)? => {
            Err(Error::Overloaded {
                reason: "it is evicting keys from caches".to_owned(),
                retry_after: RETRY_AFTER,
            })
        }
        Some(_) | None => Ok(()),
    }
}

/// Reserves room for a command. In a full cluster, one that may free space gets none. Its cost is returned instead,
/// because a rehearsal must admit it by its net effect.
fn reserve<'a>(
    replica: &'a Replica,
    command: &Command,
    tag: Option<Tag>,
    cost: Cost,
) -> Result<Result<Option<Reservation<'a>>, Cost>, Error> {
    let space = replica.consensus.free_space();
    let full = match space.reserve(cost.growth, cost.claim) {
        Err(full @ Error::ReadOnly { .. }) => full,
        reserved => return reserved.map(Ok),
    };
    space.accepts(Claim::Control)?;
    // A retry only fetches its reply.
    if let Some(tag) = tag
        && state_machine::has_reply(&*replica.engine.snapshot(), tag)?
    {
        return Ok(Ok(None));
    }
    // The steps of another run may belong to several clients.
    let is_whole = matches!(
        command,
        Command::Put(_) | Command::PutTyped(_) | Command::Edit(_) | Command::Txn(_)
    ) || matches!(command, Command::Run(run) if run.all_or_none || run.steps.len() == 1)
        // A rehearsal does not have the latest changes in a history.
        || matches!(command, Command::Etcd(etcd::Write { action: etcd::Action::Txn(txn), .. }) if !txn.reads_past());
    match is_whole && replica.consensus.has(Feature::Scripts) {
        true => Ok(Err(cost)),
        false => Err(full),
    }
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
