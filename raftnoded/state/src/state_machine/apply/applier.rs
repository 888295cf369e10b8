//! Takes each log entry through its stages, and collects the results in one batch.
//!
//! The Raft layer uses an [`Applier`] like this:
//!
//! ```text
//! applier = Applier::new(engine)
//! reply   = applier.apply(7, put)       sees the engine
//! reply   = applier.apply(8, delete)    sees the engine, and the put
//! applied = applier.finish(position of entry 8)
//! engine.write(applied.writes)          data, replies and the applied position, atomically
//! hub.publish(8, applied.events)
//! ```
//!
//! The applier itself never writes to the engine. So dropping it undoes all of its entries.

use std::borrow::Borrow;

use common::{
    Error,
    protocol::{
        Command, Outcome, ReportedWrite,
        etcd::{Action::Txn, Operation},
    },
    snapshot::Position,
    types::Rejection,
};
use raftnoded_base::engine::{EngineError, Reader};

use super::{
    actions::OpenRun,
    retry::{self, session::Sessions},
    upkeep,
};
use crate::state_machine::commands::{self, access, etcd, eviction};
use crate::state_machine::context::{Context, date, lookup};
use crate::state_machine::derived::events::Applied;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::proposal::{Action, Proposal, Upkeep};
use crate::state_machine::layout::record;
use crate::state_machine::refusal::{Refusal, Reply};
use crate::state_machine::store::Store;
#[cfg(feature = "failpoints")]
use raftnoded_base::process::failpoint::{self, Switch};

/// Applies log entries, in their order, to one batch.
pub struct Applier<'a> {
    store: Store<'a>,
    sessions: Sessions,
    /// The run that the next entry continues or ends. Its record is written only at the end of the batch.
    open: Option<OpenRun>,
    /// Whether the state before the batch has such a record.
    was_open: bool,
}

impl<'a> Applier<'a> {
    /// Creates an applier on top of the state in `base`.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn new(base: &'a dyn Reader) -> Result<Self, EngineError> {
        let (store, sessions) = (Store::new(base)?, Sessions::default());
        let open = match store.has(Feature::WholeActions) {
            true => OpenRun::find(base)?,
            false => None,
        };

        Ok(Self {
            store,
            sessions,
            was_open: open.is_some(),
            open,
        })
    }

    /// Drops the events of each entry that has more than `bytes` of them. See [`Applied::skipped`].
    pub fn limit_events(&mut self, bytes: usize) {
        self.store.events.limit(bytes);
    }

    /// Makes keyspace notifications, because this member has a subscriber for them.
    pub fn make_notifications(&mut self) {
        self.store.notifications.enable();
    }

    /// See [`Batch::interrupt_at`](raftnoded_base::engine::Batch::interrupt_at). An applier that was interrupted must be
    /// dropped.
    pub fn interrupt_at(&mut self, work: u64) {
        self.store.batch.interrupt_at(work);
    }

    /// See [`Batch::work`](raftnoded_base::engine::Batch::work).
    pub fn work(&self) -> u64 {
        self.store.batch.work()
    }

    /// Prefetches the keys of the single puts among the next `count` entries. It changes no result.
    pub fn prefetch<'p>(&self, count: usize, proposals: impl Iterator<Item = &'p Proposal>) {
        let keys = proposals.map(|proposal| {
            let Action::Write { command, .. } = &proposal.action else {
                return None;
            };

            if let Command::Put(put) = command {
                Some((&*put.namespace, &*put.key))
            } else if let Command::Etcd(write) = command
                && let Txn(txn) = &write.action
                && let [Operation::Put(put)] = &txn.0[..]
            {
                Some((&*write.namespace, &*put.key))
            } else {
                None
            }
        });

        lookup::prefetch(self.store.batch.base(), count, keys, &mut |_, _| {});
    }

    /// Applies one log entry. Its index becomes the revision of the changes.
    ///
    /// # Errors
    /// If the engine fails. The node must stop.
    pub fn apply(
        &mut self,
        index: u64,
        proposal: impl Borrow<Proposal>,
    ) -> Result<Reply, EngineError> {
        debug_assert!(index >= self.store.index, "entries are applied in order");
        self.store.index = index;

        let proposal = proposal.borrow();
        let reply = match matches!(proposal.action, Action::Upkeep(Upkeep::Continue)) {
            true => self.continue_run()?,
            false => {
                self.close_run()?;
                self.perform(proposal)?
            }
        };
        end_entry(&mut self.store, reply.is_err())?;
        Ok(reply)
    }

    /// Takes the actions of the open run up to the current entry. Only its last entry has its reply.
    fn continue_run(&mut self) -> Result<Reply, EngineError> {
        let Self {
            store,
            sessions,
            open,
            ..
        } = self;
        let index = store.index;
        let Some((next, open)) = open
            .as_mut()
            .and_then(|open| Some((open.next_up_to(index)?, open)))
        else {
            // The first entry was outdated, so the leader proposes the command again.
            self.close_run()?;
            return Ok(Err(Refusal::Misplaced));
        };

        for skipped in next..index {
            store.index = skipped;
            open.advance(store, sessions)?;
            end_entry(store, false)?;
        }

        store.index = index;
        open.advance(store, sessions)?;
        match self.open.take_if(|open| open.is_complete()) {
            Some(open) => open.close(&mut self.store, &mut self.sessions),
            None => Ok(Ok(Outcome::Done)),
        }
    }

    /// Ends a run whose further entries were lost with their leader.
    pub(super) fn close_run(&mut self) -> Result<(), EngineError> {
        match self.open.take() {
            Some(open) => open.close(&mut self.store, &mut self.sessions).map(drop),
            None => Ok(()),
        }
    }

    /// Sets the time of an entry, and runs its command or its step of upkeep.
    fn perform(&mut self, proposal: &Proposal) -> Result<Reply, EngineError> {
        let Self {
            store, sessions, ..
        } = self;

        // Every entry advances the time, even one that is refused.
        date::set_time(store, proposal.now, proposal.date)?;

        // A rehearsed proposal was computed from the state before one index. It must have no effect at any other.
        if proposal.index.is_some_and(|index| index != store.index) {
            return Ok(Err(Refusal::Misplaced));
        }

        let (tag, fingerprint, policy, command) = match proposal.action {
            Action::Write {
                tag,
                fingerprint,
                policy,
                ref command,
            } => (tag, fingerprint, policy, command),
            Action::Upkeep(ref step) => {
                return upkeep::run(store, sessions, step).map(|()| Ok(Outcome::Done));
            }
        };

        // Refuse the command if any rights have changed since the leader checked them. This precedes the handling of the
        // tag, so the refusal is not kept, and a retry with the same tag is applied. User 0 is the cluster itself, which
        // has all rights.
        let author = proposal.author;
        if author.user != 0 && author.access != access_revision(store)? {
            return Ok(Err(Rejection::AccessChanged.into()));
        }

        store.begin(policy, author);
        store.recorder.begin(author.user, policy.room);

        // The recorder holds the changes of earlier entries in memory, so write them for a command that reads histories.
        // This must precede each savepoint, or a rollback would lose them.
        if reads_history(command) {
            store.recorder.flush(&mut store.cx.batch);
        }

        // The tag decides where the reply is kept for a retry.
        #[cfg(feature = "failpoints")]
        let tag = tag.filter(|_| !failpoint::is_on(Switch::NoSessions));
        let request = (tag, fingerprint);

        // The reply to several actions is kept after the last one. If it could not be, only the first one runs.
        let mut actions = None;
        if let Command::Actions(several) = command {
            actions = Some(several).filter(|several| several.lengths.len() > 1);
        }
        let may_continue = actions.is_some() && retry::has_room(store, sessions, tag)?;
        let execute = |store: &mut Store<'_>| commands::execute(store, command);

        let answer = store.respecting_locks(|store| match may_continue.then(|| execute(store)) {
            Some(first @ (Ok(Ok(_)) | Err(_))) => first,
            Some(refused) => {
                retry::apply(store, sessions, request, command, |_: &mut Store<'_>| {
                    refused
                })
            }
            None => retry::apply(store, sessions, request, command, execute),
        });
        let reply = match answer {
            // The command was undone, and has left no reply. So the client can retry it with the same tag.
            Err(EngineError::Locked { revision }) => {
                sessions.roll_back();
                Err(Error::Locked { revision }.into())
            }
            other => other?,
        };

        let Some(actions) = actions else {
            return Ok(reply);
        };
        self.open = Some(match reply {
            Ok(Outcome::Ran(first)) if may_continue => {
                OpenRun::running(store, actions, request, first)
            }
            reply => OpenRun::ended(store, actions, &reply),
        });
        Ok(Ok(Outcome::Done))
    }

    /// Writes the sessions to the batch, where a [`scratch`](Self::scratch) store looks for them.
    pub(super) fn flush_sessions(&mut self) {
        self.sessions.flush(&mut self.store.batch);
    }

    /// Returns the events of the entries so far.
    pub(super) fn so_far(&self) -> &Applied {
        self.store.events.so_far()
    }

    /// Returns a store on top of this batch that is ready for the command of an entry.
    pub(super) fn scratch(
        &self,
        index: u64,
        proposal: &Proposal,
    ) -> Result<Store<'_>, EngineError> {
        let mut scratch = Store::new(&self.store.batch)?;

        // No watcher sees a scratch store, so it keeps no events. But it must meet the same locks.
        scratch.events.limit(0);
        scratch.cx.locks.enforce(&mut scratch.cx.batch);

        // Start the entry as `perform` does.
        (scratch.index, scratch.clock) = (index, self.store.clock);
        date::set_time(&mut scratch, proposal.now, proposal.date)?;
        if let Action::Write { policy, .. } = proposal.action {
            scratch.begin(policy, proposal.author);
        }
        Ok(scratch)
    }

    /// Stores the membership, in the format of the Raft layer.
    pub fn set_membership(&mut self, membership: &[u8]) {
        self.store.batch.put(Key::Membership.encode(), membership);
    }

    /// Returns the clock after the last entry, in milliseconds.
    pub fn clock(&self) -> u64 {
        self.store.clock
    }

    /// Returns the changes, with the position of the last entry.
    pub fn finish(mut self, last: Option<Position>) -> Applied {
        self.flush_sessions();
        match &self.open {
            Some(open) => record::put(&mut self.store.batch, Key::OpenRun, open),
            None if self.was_open => self.store.batch.delete(Key::OpenRun.encode()),
            None => {}
        }

        // The position is written with the data. So after a crash, the replay starts exactly where the data ends.
        if let Some(last) = last {
            record::put(&mut self.store.batch, Key::Applied, &last);
        }
        self.store.finish()
    }

    #[cfg(test)]
    pub(crate) fn store(&mut self) -> &mut Store<'a> {
        &mut self.store
    }
}

/// Completes the current log entry.
fn end_entry(store: &mut Store<'_>, is_refused: bool) -> Result<(), EngineError> {
    debug_assert!(
        !store.batch.has_savepoint(),
        "each savepoint ends within its log entry"
    );

    // Evict only after the command, so that no key vanishes within a transaction.
    eviction::evict_grown(store, is_refused)?;
    store.end_entry()
}

/// Returns whether a command reads histories from the batch.
fn reads_history(command: &Command) -> bool {
    matches!(
        command,
        Command::Undo(_)
            | Command::Revert(_)
            | Command::DeletePrefix(_)
            | Command::SetHistory(_)
            | Command::Configure(_)
            | Command::PurgeHistory(_)
            | Command::CreateEtcdNamespace(_)
    ) || matches!(command, Command::Etcd(write) if etcd::needs_history(write))
        || matches!(command, Command::Reported(write) if matches!(**write, ReportedWrite::DeletePrefix(_)))
}

/// Returns the revision of the last change of rights. The context caches it, because each command of a user needs it.
fn access_revision(cx: &mut Context<'_>) -> Result<u64, EngineError> {
    let revision = match cx.access {
        Some(revision) => revision,
        None => access::access_revision(&cx.batch)?,
    };
    cx.access = Some(revision);
    Ok(revision)
}
