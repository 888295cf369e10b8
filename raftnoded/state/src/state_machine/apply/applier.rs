//! Applying log entries: a run of them becomes one batch.

use std::{borrow::Borrow, collections::BTreeSet};

use common::{
    protocol::{Bookmark, Command, Feature, Message, Outcome},
    snapshot::Position,
    types::{FeatureLevel, Rejection, Tag},
};

use super::{
    retry::{self, session::Sessions},
    upkeep::{advance, evict, expire, reclaim, sweep},
};
use crate::engine::{Batch, EngineError, Reader, Writes};
#[cfg(feature = "failpoints")]
use crate::process::failpoint::{self, Switch};
use crate::state_machine::commands::{self, access, etcd, eviction};
use crate::state_machine::context::cost::Spent;
use crate::state_machine::derived::events::{
    Applied, Erased, Event, JobEvents, Names, Popped, Purge,
};
use crate::state_machine::derived::history::{self, recorder::Recorder};
use crate::state_machine::derived::notifications::Notices;
use crate::state_machine::derived::quota::Tally;
use crate::state_machine::layout::globals::{clock, level};
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::{Job, jobs};
use crate::state_machine::layout::proposal::{Action, Policy, Proposal, Upkeep};
use crate::state_machine::layout::record;
use crate::state_machine::layout::time::Epoch;
use crate::state_machine::layout::user::Author;
use crate::state_machine::refusal::{Refusal, Reply, StoreError};
use crate::state_machine::store::state::Decoded;

/// Applies log entries, in their order, to one batch.
pub struct Applier<'a> {
    pub(crate) batch: Batch<'a>,
    /// The clock of the cluster: the latest time of all entries up to this one.
    pub(crate) clock: u64,
    stored_clock: u64,
    /// The log index of the current entry.
    pub(crate) index: u64,
    /// The date of the current entry, in milliseconds since 1970.
    pub(crate) date: u64,
    pub(crate) epoch: Epoch,
    /// The leader's policy for the current command.
    pub(crate) policy: Policy,
    /// The author of the current command.
    pub(crate) author: Author,
    /// The access revision, if it was needed.
    pub(crate) access: Option<u64>,
    /// The feature level.
    pub(crate) level: FeatureLevel,
    pub(crate) cost: Spent,
    /// Whether the current step is part of a [whole](Self::as_whole) that checks the quotas at its end.
    pub(crate) defers_quotas: bool,
    pub(crate) tally: Tally,
    pub(crate) events: Vec<Event>,
    /// The size of the events of the current entry, including those that were not kept.
    pub(crate) event_bytes: usize,
    pub(crate) max_event_bytes: usize,
    skipped: Option<u64>,
    pub(crate) touched: Vec<Event>,
    pub(crate) purges: Vec<Purge>,
    pub(crate) erased: Vec<Erased>,
    pub(crate) messages: Vec<Message>,
    pub(crate) notices: Notices,
    pub(crate) bookmarks: Vec<Bookmark>,
    pub(crate) popped: Vec<Popped>,
    /// The caches that the current entry may have filled.
    pub(crate) grown_caches: BTreeSet<NamespaceId>,
    pub(crate) names: Names,
    pub(crate) recorder: Recorder,
    pub(crate) sessions: Sessions,
    pub(crate) decoded: Decoded,
    pub(crate) jobs: Vec<Job>,
    pub(crate) job_events: JobEvents,
    /// The number of keys above which a change is a job. Only tests lower it.
    pub(crate) max_small_keys: u32,
}

impl<'a> Applier<'a> {
    /// Creates an applier on top of the state in `base`.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn new(base: &'a dyn Reader) -> Result<Self, EngineError> {
        let clock = clock(base)?;
        Ok(Self {
            batch: Batch::new(base),
            clock,
            stored_clock: clock,
            index: 0,
            date: 0,
            epoch: Epoch::of(base)?,
            policy: Policy::default(),
            author: Author::default(),
            access: None,
            level: level(base)?,
            cost: Spent::default(),
            defers_quotas: false,
            tally: Tally::default(),
            events: Vec::new(),
            event_bytes: 0,
            max_event_bytes: usize::MAX - 1,
            skipped: None,
            touched: Vec::new(),
            purges: Vec::new(),
            erased: Vec::new(),
            messages: Vec::new(),
            notices: Notices::default(),
            bookmarks: Vec::new(),
            popped: Vec::new(),
            grown_caches: BTreeSet::new(),
            names: Names::default(),
            recorder: Recorder::default(),
            sessions: Sessions::default(),
            decoded: Decoded::default(),
            jobs: jobs(base)?,
            job_events: JobEvents::default(),
            max_small_keys: crate::limits::PIECE_KEYS,
        })
    }

    /// Drops the events of each entry that has more than `bytes` of them. See [`Applied::skipped`].
    pub fn limit_events(&mut self, bytes: usize) {
        self.max_event_bytes = self.max_event_bytes.min(bytes);
    }

    /// See [`Batch::interrupt_at`]. An applier that was interrupted must be dropped.
    pub fn interrupt_at(&mut self, work: u64) {
        self.batch.interrupt_at(work);
    }

    /// See [`Batch::work`].
    pub fn work(&self) -> u64 {
        self.batch.work()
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
        debug_assert!(index >= self.index, "entries are applied in order");
        (self.index, self.cost, self.event_bytes) = (index, Spent::default(), 0);
        let reply = self.perform(proposal.borrow())?;
        debug_assert!(!self.batch.has_savepoint());
        eviction::evict_grown(self, reply.is_err())?;
        self.publish_notices()?;
        self.append_changes()?;
        if self.event_bytes > self.max_event_bytes {
            self.events.clear();
            self.skipped = Some(index);
        }
        Ok(reply)
    }

    fn perform(&mut self, proposal: &Proposal) -> Result<Reply, EngineError> {
        self.set_time(proposal.now, proposal.date)?;
        if proposal
            .index
            .is_some_and(|expected| expected != self.index)
        {
            return Ok(Err(Refusal::Misplaced));
        }
        let (tag, fingerprint, command) = match proposal.action {
            Action::Write {
                tag,
                fingerprint,
                policy,
                ref command,
            } => {
                let author = proposal.author;
                // Before the tag, so that a retry with the same tag is applied.
                if author.user != 0 && author.access != self.access_revision()? {
                    return Ok(Err(Rejection::AccessChanged.into()));
                }
                (self.policy, self.author) = (policy, author);
                self.recorder.begin(author.user, policy.room);
                (tag, fingerprint, command)
            }
            Action::Upkeep(ref upkeep) => {
                self.recorder.begin(0, None);
                // Expiry and sweeps read sessions from the batch.
                self.sessions.flush(&mut self.batch);
                match *upkeep {
                    Upkeep::Reclaim { limit } => reclaim::reclaim(self, limit)?,
                    Upkeep::Expire { limit } => expire::expire(self, limit)?,
                    Upkeep::Evict { namespace, bytes } => evict::keep_up(self, namespace, bytes)?,
                    Upkeep::Sweep { revision } => sweep::sweep(self, revision)?,
                    Upkeep::Jump { from } => self.note_jump(from)?,
                    Upkeep::Advance { job, limit } => advance::advance(self, job, limit)?,
                    Upkeep::Decide { job, ref decision } => advance::decide(self, job, decision)?,
                    Upkeep::Unspare {
                        namespace,
                        revision,
                    } => history::large::unspare(self, namespace, revision)?,
                    Upkeep::Trim { namespace, bytes } => {
                        history::limits::trim(self, namespace, bytes)?
                    }
                }
                return Ok(Ok(Outcome::Done));
            }
        };
        // They read histories from the batch. This precedes each savepoint, because it writes earlier changes.
        if matches!(
            command,
            Command::Undo(_)
                | Command::Revert(_)
                | Command::DeletePrefix(_)
                | Command::SetHistory(_)
                | Command::Configure(_)
                | Command::PurgeHistory(_)
                | Command::CreateEtcdNamespace(_)
        ) || matches!(command, Command::Etcd(write) if etcd::needs_history(write))
        {
            self.recorder.flush(&mut self.batch);
        }
        #[cfg(feature = "failpoints")]
        let tag = tag.filter(|_| !failpoint::is_on(Switch::NoSessions));
        self.respecting_locks(|applier| match tag {
            None => applier.execute(command),
            Some(Tag::Once(id)) => retry::once(applier, id, fingerprint, command),
            Some(Tag::Session {
                session,
                seq,
                first_unacked,
            }) => {
                retry::session::apply(applier, session, (seq, first_unacked), fingerprint, command)
            }
        })
    }

    /// Returns whether the feature level of the state has a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        feature.at_level(self.level)
    }

    /// Returns an applier on top of this one that is ready for the command of an entry.
    pub(crate) fn scratch(
        &self,
        index: u64,
        proposal: &Proposal,
    ) -> Result<Applier<'_>, EngineError> {
        let mut scratch = Applier::new(&self.batch)?;
        scratch.limit_events(0);
        scratch.set_locks();
        (scratch.index, scratch.clock) = (index, self.clock);
        scratch.set_time(proposal.now, proposal.date)?;
        if let Action::Write { policy, .. } = proposal.action {
            (scratch.policy, scratch.author) = (policy, proposal.author);
        }
        Ok(scratch)
    }

    fn access_revision(&mut self) -> Result<u64, EngineError> {
        let revision = match self.access {
            Some(revision) => revision,
            None => access::access_revision(&self.batch)?,
        };
        self.access = Some(revision);
        Ok(revision)
    }

    pub(crate) fn execute(&mut self, command: &Command) -> Result<Reply, EngineError> {
        match self.checked(|applier| commands::run(applier, command)) {
            Ok(outcome) => {
                debug_assert!(
                    command.expects(&outcome) || matches!(outcome, Outcome::Started(_)),
                    "{outcome:?} is not in the table"
                );
                Ok(Ok(outcome))
            }
            Err(StoreError::Refused(refusal)) => Ok(Err(refusal)),
            Err(StoreError::Engine(error)) => Err(error),
        }
    }

    /// Runs a command or a step, and asserts that a refusal leaves nothing for watchers. So `change` must make all
    /// checks before its first write, or work [`atomically`](Self::atomically).
    #[inline]
    pub(crate) fn checked<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let announced = |it: &Self| (it.event_bytes, it.messages.len(), it.purges.len());
        let before = announced(self);
        let result = change(self);
        debug_assert!(
            !matches!(result, Err(StoreError::Refused(_))) || announced(self) == before,
            "a refusal has no events, messages or purges"
        );
        result
    }

    /// Undoes the changes and events of `change` if it fails.
    pub(crate) fn atomically<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.tentatively(change, Result::is_ok)
    }

    /// Undoes the changes and events of `change`, unless `keeps` accepts its result.
    pub(crate) fn tentatively<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> T,
        keeps: impl FnOnce(&T) -> bool,
    ) -> T {
        let (events, event_bytes, tally) = (self.events.len(), self.event_bytes, self.tally);
        let (recorded, messages) = (self.recorder.savepoint(), self.messages.len());
        let (touched, notices) = (self.touched.len(), self.notices.len());
        self.batch.set_savepoint();
        let result = change(self);
        if keeps(&result) {
            self.batch.release_savepoint();
        } else {
            self.batch.roll_back();
            self.decoded = Decoded::default();
            self.recorder.roll_back(recorded);
            self.events.truncate(events);
            self.messages.truncate(messages);
            self.touched.truncate(touched);
            self.notices.truncate(notices);
            (self.event_bytes, self.tally) = (event_bytes, tally);
        }
        result
    }

    /// Stores the membership, in the format of the Raft layer.
    pub fn set_membership(&mut self, membership: &[u8]) {
        self.batch.put(Key::Membership.encode(), membership);
    }

    /// Returns the clock after the last entry, in milliseconds.
    pub fn clock(&self) -> u64 {
        self.clock
    }

    /// Writes the clock to the batch, where reads look for it.
    pub(crate) fn store_clock(&mut self) {
        if self.clock > self.stored_clock {
            let clock = record::encode(&self.clock);
            self.batch.put(Key::Clock.encode(), clock);
        }
    }

    /// Returns the changes, with the position of the last entry.
    pub fn finish(mut self, last: Option<Position>) -> Applied {
        self.recorder.flush(&mut self.batch);
        self.sessions.flush(&mut self.batch);
        self.store_clock();
        if let Some(last) = last {
            self.batch.put(Key::Applied.encode(), record::encode(&last));
        }
        Applied {
            writes: self.batch.into_writes(),
            events: self.events,
            jobs: self.job_events,
            skipped: self.skipped,
            touched: self.touched,
            purges: self.purges,
            erased: self.erased,
            messages: self.messages,
            lost_notifications: self.notices.are_lost,
            bookmarks: self.bookmarks,
            popped: self.popped,
            access: self.access,
        }
    }

    #[cfg(test)]
    pub(crate) fn writes(&self) -> &Writes {
        self.batch.writes()
    }
}
