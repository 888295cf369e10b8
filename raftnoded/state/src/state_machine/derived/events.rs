//! Events for watchers.
//!
//! An event shares the records of the engine, so creating one copies nothing. [`Event::read`] decodes
//! them for a watcher.
//!
//! The store [emits](Events::emit) an event for each change, and a rollback takes it back. At the end of the batch, the
//! events leave the state machine in an [`Applied`]. The Raft layer first writes the changes to the engine, and then
//! passes the events to the [hub](crate::hub). So a watcher that reads a key after its event sees the change.
//!
//! Some records in an event are [brief](record::brief): they have the head and the size of an entry, but not its value.
//! The kind [`EventKind::Change`] is for entries that never show a value here: *sketches* (HyperLogLogs and Bloom
//! filters), and collections other than short bitmaps.
//!
//! # Invariants
//!
//! - Every member creates the same events in the same order, so a position among them means the same
//!   on all members.
//! - The event of a HyperLogLog has its size, but no value. Adding the first million elements changes that value about
//!   59,000 times, and as many copies of 12 KiB would fill the history.
//! - The event of a short bitmap has [patches](record::patch) instead of values, so its size does not grow with the
//!   bitmap. A watcher [joins](crate::state_machine::join_bitmaps) them.
//! - A rejected command has no events, and neither has a change of a TTL.
//! - An expired entry has one [`EventKind::Expire`], when it is removed or replaced.
//! - The entries of a deleted namespace have no events. [`EventKind::NamespaceDeleted`] covers them.
//! - The events of a log entry are complete, or there are none and watchers learn that they missed them.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use bytes::Bytes;
use common::{
    protocol::{Answer, Bookmark, End, Message, Mutation, Step, StepResult, etcd::Pair},
    types::{self, CollectionKind, EventKind, PreviousValue, WatchTarget},
};
use raftnoded_base::engine::{EngineError, RawKey, Slice, Writes};

use crate::state_machine::context::Context;
use crate::state_machine::layout::entry;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::LargeChange;
use crate::state_machine::layout::record::{self, EntryHead};

/// A change of an entry, or the deletion of a namespace.
#[derive(Debug, Clone)]
pub struct Event {
    /// The log index of the command.
    pub revision: u64,
    /// The date of the command, in milliseconds since 1970.
    pub date: u64,
    /// The kind of change.
    pub kind: EventKind,
    /// The name of the namespace.
    pub namespace: Arc<str>,
    /// The engine's key of the entry; empty for a namespace.
    pub(crate) place: RawKey,
    /// The record after the change, unless the key is gone.
    pub(crate) new: Option<Slice>,
    /// The record before the change, if there was one and it is needed.
    pub(crate) old: Option<Slice>,
}

impl Event {
    /// Returns the key of the entry; empty for a namespace.
    pub fn key(&self) -> &[u8] {
        self.place.get(Key::ENTRY_PREFIX..).unwrap_or_default()
    }

    /// Returns the memory that the event needs if it shares nothing, in bytes.
    pub fn size(&self) -> usize {
        // Add 16 bytes for the two reference counts of a slice, and round up as the allocator does.
        let allocated = |slice: &Slice| (slice.len() + 16).next_multiple_of(16);
        let slices = [
            self.place.allocation(),
            self.new.as_ref(),
            self.old.as_ref(),
        ];
        size_of::<Self>() + slices.into_iter().flatten().map(allocated).sum::<usize>()
    }

    /// Whether the new value of a put is no longer known.
    pub fn lacks_value(&self) -> bool {
        self.kind == EventKind::Put && self.new.as_deref().is_some_and(record::is_brief)
    }

    /// Whether the previous value is no longer known.
    pub fn lacks_previous(&self) -> bool {
        self.previous().is_some_and(|old| record::is_brief(old))
    }

    /// Returns the replaced record, if watchers get it.
    fn previous(&self) -> Option<&Slice> {
        self.old.as_ref().filter(|_| self.kind != EventKind::Change)
    }

    /// Returns the bytes that the new and the old value will take when their patches are
    /// [joined](crate::state_machine::join_bitmaps) into whole bitmaps. It is 0 if the event has no patches.
    pub fn unjoined_size(&self) -> usize {
        let records = self.new.iter().chain(&self.old);
        let sizes = records.filter_map(|stored| record::patched_size(stored));
        sizes.sum::<u64>() as usize
    }

    /// Drops the values if a purge covers the key.
    pub fn purge(&mut self, purge: &Purge) {
        let is_covered = purge.key.as_ref().is_none_or(|key| key == self.key());
        if is_covered && *self.namespace == *purge.namespace {
            // Leave a damaged record as it is, because no watcher can get a value from it.
            let brief =
                |stored: Slice| record::brief(Key::Entry(0, &[]), &stored).unwrap_or(stored);
            self.new = self.new.take().map(brief);
            self.old = self.old.take().map(brief);
        }
    }

    /// Returns the entry after the event as etcd clients see it, and with `previous` also the one before it. The pair of a
    /// removed entry has only its key and the revision.
    ///
    /// # Errors
    /// If a record is damaged.
    pub fn read_pairs(&self, previous: bool) -> Result<(Pair, Option<Pair>), EngineError> {
        let key = Bytes::copy_from_slice(self.key());
        let read = |stored| entry::pair(key.clone(), stored, true);

        let old = self.old.as_ref().filter(|_| previous).map(read);
        let new = self.new.as_ref().map(read).transpose()?;

        let removed = || Pair {
            key: key.clone(),
            revision: self.revision,
            ..Pair::default()
        };
        Ok((new.unwrap_or_else(removed), old.transpose()?))
    }

    /// Returns the event as a watcher sees it. `previous` adds the replaced entry, and `keys_only` omits all values.
    ///
    /// # Errors
    /// If a record is damaged.
    pub fn read(&self, previous: bool, keys_only: bool) -> Result<types::Event, EngineError> {
        // A value is the last `length` bytes of its record, and shares their memory. A sketch shows no value.
        let value_in = |stored: &Slice, head: &EntryHead, length: usize| {
            if keys_only || head.sketch.is_some() {
                return Bytes::new();
            }
            Bytes::from_owner(Slice::clone(stored)).slice(stored.len() - length..)
        };

        // Start with the event of a removal, which has no new entry.
        let mut event = types::Event {
            kind: self.kind,
            key: Bytes::copy_from_slice(self.key()),
            size: 0,
            revision: self.revision,
            at_ms: self.date,
            value: Bytes::new(),
            version: 0,
            create_revision: 0,
            previous: None,
        };

        if let Some(new) = &self.new {
            let (head, value) = record::decode_entry(Key::decode(&self.place)?, new)?;
            event.size = head.size(value);
            event.value = value_in(new, &head, value.len());
            event.version = head.version;
            event.create_revision = head.create_revision;
        }

        if previous && let Some(old) = self.previous() {
            let (head, value) = record::decode_entry(Key::decode(&self.place)?, old)?;
            event.previous = Some(PreviousValue {
                value: value_in(old, &head, value.len()),
                revision: head.revision,
                version: head.version,
            });
        }
        Ok(event)
    }
}

/// The names of the namespaces in a batch. Its events share them, so that each needs no allocation for its name.
#[derive(Default)]
pub(crate) struct Names(Vec<Arc<str>>);

impl Names {
    /// The maximum number of names. Further names are not shared.
    const MAX: usize = 16;

    /// Returns the shared copy of a name, and creates it at its first use.
    pub(crate) fn shared(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.0.iter().find(|known| &***known == name) {
            return Arc::clone(known);
        }

        let new: Arc<str> = name.into();
        if self.0.len() < Self::MAX {
            self.0.push(Arc::clone(&new));
        }
        new
    }
}

/// Jobs that clients have popped. They may [store them again](crate::hub::Ledger).
#[derive(Debug)]
pub struct Popped {
    /// Their namespace.
    pub namespace: String,
    /// The end from which they came, if they came from a list.
    pub end: Option<End>,
    /// The number of commands that took them.
    pub pops: u64,
    /// Their size.
    pub bytes: u64,
}

/// The effect of a run of log entries.
#[derive(Default)]
pub struct Applied {
    /// The changes, for the engine.
    pub writes: Writes,
    /// The events, to be published after the changes are written.
    pub events: Vec<Event>,
    /// The events of large changes.
    pub large_changes: LargeChangeEvents,
    /// The last entry with too many events. `events` has only those after it.
    pub skipped: Option<u64>,
    /// The keys whose expiry may have changed. Watchers get no event for that.
    pub touched: Vec<Event>,
    /// The purges to apply to earlier events. `events` is already purged.
    pub purges: Vec<Purge>,
    /// The commands that have erased past values: a purge, the end of a history, or the deletion of a namespace.
    pub erased: Vec<Erased>,
    /// The namespaces whose histories have recorded that a key has moved away, each with the revision.
    pub moves: Vec<(String, u64)>,
    /// The messages for subscribers.
    pub messages: Vec<Message>,
    /// Whether `messages` lacks keyspace notifications, because there were too many.
    pub lost_notifications: bool,
    /// The positions of scans.
    pub bookmarks: Vec<Bookmark>,
    /// The jobs that clients have popped.
    pub popped: Vec<Popped>,
    /// The revision of the last change of rights, if it may have changed.
    pub access: Option<u64>,
}

impl Applied {
    /// Returns the revision and the scope of each change, including a new expiry. They are in no particular order.
    pub fn changes(&self) -> impl Iterator<Item = (u64, Scope)> {
        let of_events = self.events.iter().chain(&self.touched).map(|event| {
            let key = (event.kind != EventKind::NamespaceDeleted).then(|| event.key());
            (event.revision, Scope::new(&event.namespace, key))
        });

        // A large change locks its keys, so its start stands for all its events.
        let large = self.large_changes.started.iter();
        let large = large.map(|(revision, namespace, _)| (*revision, Scope::new(namespace, None)));

        let skipped = self.skipped.map(|revision| (revision, Scope::ALL));
        of_events.chain(large).chain(skipped)
    }
}

/// The keys that a change may concern: one key, a namespace, or all. It is a hash, which is never stored or sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope(u64);

impl Scope {
    const ALL: Self = Self(0);

    fn new(namespace: &str, key: Option<&[u8]>) -> Self {
        let mut hasher = DefaultHasher::new();
        (namespace, key).hash(&mut hasher);
        Self(hasher.finish())
    }

    /// Returns the scopes that include a key.
    pub(crate) fn around(namespace: &str, key: &[u8]) -> [Self; 3] {
        let whole = Self::new(namespace, None);
        [Self::new(namespace, Some(key)), whole, Self::ALL]
    }
}

/// Past values that watchers must no longer get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Purge {
    /// The namespace.
    pub namespace: String,
    /// The key, or `None` for all.
    pub key: Option<Bytes>,
}

/// The starts, events and completions of large changes, for watchers.
#[derive(Debug, Default)]
pub struct LargeChangeEvents {
    /// The revision, the namespace and the keys of each large change that has started.
    pub started: Vec<(u64, String, WatchTarget)>,
    /// The events of large changes. Watchers get them when their change is complete.
    pub events: Vec<Event>,
    /// The revisions of the large changes that are complete.
    pub completed: Vec<u64>,
}

/// A command that has erased values. Members hide them from watches and views.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Erased {
    /// The namespace.
    pub namespace: String,
    /// The revision of the command.
    pub revision: u64,
    /// Whether it covers all keys.
    pub is_whole: bool,
}

/// Collects everything that a batch tells the layers above the state machine.
///
/// A rollback takes back only what a [`Savepoint`] counts: ordinary events, touched keys and messages. All other notes
/// stay. So a new kind of note must be made after the last step that can fail, be harmless, or be added to the savepoint.
pub(crate) struct Events {
    applied: Applied,
    /// The size of the events of the current log entry, including those that were not kept.
    bytes: usize,
    /// The limit for `bytes`. It is below `usize::MAX`, so that [`skip`](Self::skip) always exceeds it.
    max_bytes: usize,
    names: Names,
}

/// The numbers of events, touched keys and messages, and the size of the events.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Savepoint {
    events: usize,
    touched: usize,
    messages: usize,
    bytes: usize,
}

impl Events {
    pub fn new() -> Self {
        Self {
            applied: Applied::default(),
            bytes: 0,
            // There is no limit yet, but `skip` must still be able to exceed it.
            max_bytes: usize::MAX - 1,
            names: Names::default(),
        }
    }

    /// Drops the events of each log entry that has more than `bytes` of them.
    pub fn limit(&mut self, bytes: usize) {
        self.max_bytes = self.max_bytes.min(bytes);
    }

    /// Returns whether the events of the current log entry can grow by this size.
    pub fn has_room(&self, bytes: u64) -> bool {
        bytes <= self.max_bytes.saturating_sub(self.bytes) as u64
    }

    /// Adds an event with the record of the entry after and before the change.
    pub fn emit(
        &mut self,
        cx: &Context<'_>,
        kind: EventKind,
        namespace: &str,
        place: RawKey,
        [new, old]: [Option<Slice>; 2],
    ) {
        let namespace = self.names.shared(namespace);

        // The pieces of a large change span many log entries, but all their events have the revision of its start.
        let large = cx.locks.holder_of(&place);
        let (revision, date) =
            large.map_or((cx.index, cx.date), |large| (large.revision, large.date));
        let event = Event {
            revision,
            date,
            kind,
            namespace,
            place,
            new,
            old,
        };

        // The hub holds the events of a large change back until it is complete, and limits their size itself.
        if large.is_some() {
            self.applied.large_changes.events.push(event);
            return;
        }

        // Count the event even if there is no room for it. That tells `end_entry` that the entry has lost events.
        self.bytes = self.bytes.saturating_add(event.size());
        if self.bytes <= self.max_bytes {
            self.applied.events.push(event);
        }
    }

    /// Notes that an entry has a new expiry.
    pub fn touch(&mut self, cx: &Context<'_>, namespace: &str, place: RawKey) {
        self.applied.touched.push(Event {
            revision: cx.index,
            date: cx.date,
            kind: EventKind::Change,
            namespace: self.names.shared(namespace),
            place,
            new: None,
            old: None,
        });
    }

    /// Purges the events of this batch, and notes the purge for earlier ones.
    pub fn purge(&mut self, purge: Purge) {
        let applied = &mut self.applied;
        let events = applied
            .events
            .iter_mut()
            .chain(&mut applied.large_changes.events);
        events.for_each(|event| event.purge(&purge));
        applied.purges.push(purge);
    }

    /// Notes that the current log entry has too many events, without creating them.
    pub fn skip(&mut self) {
        self.bytes = usize::MAX;
    }

    /// Adds a message for the subscribers of a channel.
    pub fn publish(&mut self, message: Message) {
        self.applied.messages.push(message);
    }

    pub fn note_lost_notifications(&mut self) {
        self.applied.lost_notifications = true;
    }

    pub fn note_bookmark(&mut self, bookmark: Bookmark) {
        self.applied.bookmarks.push(bookmark);
    }

    pub fn note_erased(&mut self, erased: Erased) {
        self.applied.erased.push(erased);
    }

    /// Notes that a key has moved away. Its earlier events may then be private.
    pub fn note_move(&mut self, namespace: &str, revision: u64) {
        let moves = &mut self.applied.moves;
        moves.pop_if(|(last, earlier)| last == namespace && *earlier <= revision);
        moves.push((namespace.to_owned(), revision));
    }

    /// Notes that a large change has started. Watchers of its keys must not pass it until it is complete.
    pub fn note_start(&mut self, large: &LargeChange) {
        let started = (
            large.revision,
            large.namespace.clone(),
            large.target.clone(),
        );
        self.applied.large_changes.started.push(started);
    }

    /// Notes that a large change is complete, so that watchers get its events.
    pub fn note_completion(&mut self, large: &LargeChange) {
        self.applied.large_changes.completed.push(large.revision);
    }

    /// Notes the jobs that steps have popped. `results` has the result of each step, in the same order.
    pub fn note_pops(&mut self, steps: &[Step], results: &[StepResult]) {
        for pair in steps.iter().zip(results) {
            // Skip all steps but the pops that have returned elements.
            let (Step::Mutate(step), StepResult::Mutated(answer @ Answer::Numbered(..))) = pair
            else {
                continue;
            };
            let Mutation::Pop { end, .. } = step.operation else {
                continue;
            };

            // Only the ends of a list are told apart.
            let end = (step.kind == CollectionKind::List).then_some(end);
            let bytes = answer.size();

            // Sum up consecutive pops from the same end in one namespace.
            match self.applied.popped.last_mut() {
                Some(last) if last.namespace == step.namespace && last.end == end => {
                    last.pops += 1;
                    last.bytes += bytes;
                }
                _ => self.applied.popped.push(Popped {
                    namespace: step.namespace.clone(),
                    end,
                    pops: 1,
                    bytes,
                }),
            }
        }
    }

    /// Returns numbers that change with each event, message and purge. An assertion compares them, to check that a refused
    /// command has left none of those.
    pub fn progress(&self) -> [usize; 3] {
        let applied = &self.applied;
        [self.bytes, applied.messages.len(), applied.purges.len()]
    }

    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            events: self.applied.events.len(),
            touched: self.applied.touched.len(),
            messages: self.applied.messages.len(),
            bytes: self.bytes,
        }
    }

    /// Takes back the ordinary events, touched keys and messages that were added after a savepoint.
    pub fn roll_back(&mut self, to: Savepoint) {
        self.applied.events.truncate(to.events);
        self.applied.touched.truncate(to.touched);
        self.applied.messages.truncate(to.messages);
        self.bytes = to.bytes;
    }

    /// Ends a log entry. If it has too many events, all events so far are dropped.
    ///
    /// The events of earlier entries go, too, because the hub keeps only those after its last gap.
    pub fn end_entry(&mut self, index: u64) {
        let entry_bytes = std::mem::take(&mut self.bytes);
        if entry_bytes > self.max_bytes {
            self.applied.events.clear();
            self.applied.skipped = Some(index);
        }
    }

    /// Returns what the log entries so far have reported.
    pub fn so_far(&self) -> &Applied {
        &self.applied
    }

    pub fn finish(self) -> Applied {
        self.applied
    }
}
