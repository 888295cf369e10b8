//! Applying log entries: a run of them becomes one batch.

use std::{borrow::Borrow, collections::BTreeSet};

use common::{
    protocol::{Bookmark, Command, Feature, Message, Outcome},
    types::{FeatureLevel, Rejection, Tag},
};

use super::{
    Position, Refusal, Reply, StoreError, cache,
    commands::{
        self,
        access::{self, Author},
        expiry, namespace,
    },
    cost::Spent,
    date::Epoch,
    erase::{self, Erased},
    etcd,
    event::{Event, Names},
    history::{self, limits::Purge, recorder::Recorder},
    job::{self, Job, JobEvents},
    layout::{
        keys::{Key, NamespaceId},
        record::{self, NamespaceRecord},
    },
    level,
    net::{Popped, Tally},
    notices::Notices,
    proposal::{Action, Policy, Proposal, Upkeep},
    retry::{self, session::Sessions},
};
use crate::engine::{Batch, EngineError, Reader, Writes};
#[cfg(feature = "failpoints")]
use crate::process::failpoint::{self, Switch};

/// Applies log entries, in their order, to one batch.
pub struct Applier<'a> {
    pub(super) batch: Batch<'a>,
    /// The clock of the cluster: the latest time of all entries up to this one.
    pub(super) clock: u64,
    stored_clock: u64,
    /// The log index of the current entry.
    pub(super) index: u64,
    /// The date of the current entry, in milliseconds since 1970.
    pub(super) date: u64,
    pub(super) epoch: Epoch,
    /// The leader's policy for the current command.
    pub(super) policy: Policy,
    /// The author of the current command.
    pub(super) author: Author,
    /// The access revision, if it was needed.
    pub(super) access: Option<u64>,
    /// The feature level.
    pub(super) level: FeatureLevel,
    pub(super) cost: Spent,
    /// Whether the current step is part of a [whole](Self::as_whole) that checks the quotas at its end.
    pub(super) defers_quotas: bool,
    pub(super) tally: Tally,
    pub(super) events: Vec<Event>,
    /// The size of the events of the current entry, including those that were not kept.
    pub(super) event_bytes: usize,
    pub(super) max_event_bytes: usize,
    skipped: Option<u64>,
    pub(super) touched: Vec<Event>,
    pub(super) purges: Vec<Purge>,
    pub(super) erased: Vec<Erased>,
    pub(super) messages: Vec<Message>,
    pub(super) notices: Notices,
    pub(super) bookmarks: Vec<Bookmark>,
    pub(super) popped: Vec<Popped>,
    /// The caches that the current entry may have filled.
    pub(super) grown_caches: BTreeSet<NamespaceId>,
    pub(super) names: Names,
    pub(super) recorder: Recorder,
    pub(super) sessions: Sessions,
    pub(super) decoded: Decoded,
    pub(super) jobs: Vec<Job>,
    pub(super) job_events: JobEvents,
    /// The number of keys above which a change is a job. Only tests lower it.
    pub(super) max_small_keys: u32,
}

/// Records of the batch that nearly every write reads. A rollback forgets them.
#[derive(Default)]
pub(super) struct Decoded {
    /// The namespace of the last put.
    pub(super) namespace: Option<(String, NamespaceRecord)>,
    /// A namespace, and whether it is for etcd.
    pub(super) etcd: Option<(NamespaceId, bool)>,
    /// The last user, and the size of the large replies in its sessions.
    pub(super) session_bytes: Option<(u64, u64)>,
}

/// The effect of a run of log entries.
pub struct Applied {
    /// The changes, for the engine.
    pub writes: Writes,
    /// The events, to be published after the changes are written.
    pub events: Vec<Event>,
    /// The events of jobs.
    pub jobs: JobEvents,
    /// The last entry with too many events. `events` has only those after it.
    pub skipped: Option<u64>,
    /// The keys whose expiry may have changed. Watchers get no event for that.
    pub touched: Vec<Event>,
    /// The purges to apply to earlier events. `events` is already purged.
    pub purges: Vec<Purge>,
    /// The commands that have erased values.
    pub erased: Vec<Erased>,
    /// The messages for subscribers.
    pub messages: Vec<Message>,
    /// Whether `messages` lacks keyspace notifications, because there were too many.
    pub lost_notifications: bool,
    /// The positions of scans.
    pub bookmarks: Vec<Bookmark>,
    /// The jobs that clients have popped.
    pub popped: Vec<Popped>,
    /// The access revision, if it may have changed.
    pub access: Option<u64>,
}

impl<'a> Applier<'a> {
    /// Creates an applier on top of the state in `base`.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn new(base: &'a dyn Reader) -> Result<Self, EngineError> {
        let clock = super::clock(base)?;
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
            level: level::level(base)?,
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
            jobs: job::jobs(base)?,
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
        cache::evict_grown(self, reply.is_err())?;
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
                    Upkeep::Reclaim { limit } => namespace::reclaim(self, limit)?,
                    Upkeep::Expire { limit } => expiry::expire(self, limit)?,
                    Upkeep::Evict { namespace, bytes } => cache::keep_up(self, namespace, bytes)?,
                    Upkeep::Sweep { revision } => erase::sweep(self, revision)?,
                    Upkeep::Jump { from } => self.note_jump(from)?,
                    Upkeep::Advance { job, limit } => job::steps::advance(self, job, limit)?,
                    Upkeep::Decide { job, ref decision } => {
                        job::steps::decide(self, job, decision)?
                    }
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
    pub(super) fn has(&self, feature: Feature) -> bool {
        feature.at_level(self.level)
    }

    /// Returns an applier on top of this one that is ready for the command of an entry.
    pub(super) fn scratch(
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

    pub(super) fn execute(&mut self, command: &Command) -> Result<Reply, EngineError> {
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
    pub(super) fn checked<T>(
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
    pub(super) fn atomically<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.tentatively(change, Result::is_ok)
    }

    /// Undoes the changes and events of `change`, unless `keeps` accepts its result.
    pub(super) fn tentatively<T>(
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
    pub(super) fn store_clock(&mut self) {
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
    pub(super) fn writes(&self) -> &Writes {
        self.batch.writes()
    }
}
