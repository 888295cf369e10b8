//! The bridge between consensus and the state machine: applies committed entries and makes snapshots.
//!
//! # Applying
//!
//! openraft passes a stream of committed entries. Those that are ready together form a *run*. A run becomes one *batch*,
//! or several if it is much work:
//!
//! ```text
//! stream    8  9  10  11          12
//! runs      [8  9  10  11]        [12]      Machine::apply_run
//! batches   [8  9] [10  11]       [12]      apply_batch
//! ```
//!
//! A batch is one atomic write to the engine. It includes the index of its last entry, so after a crash the data and the
//! index agree. The proposers get their replies after that write, and the watchers get their events last.
//!
//! A change of threads costs more than most entries, so the memory engine applies them on the runtime. But the size of an
//! entry does not tell its work. A batch that turns out to be long is dropped, and repeated on another thread.
//!
//! The code tells the engines apart in two ways. RocksDB [may block](Engine::may_block), and the memory engine is
//! *volatile*: it forgets everything when the process ends.
//!
//! # Snapshots
//!
//! A snapshot is an immutable view of the engine, streamed when another member needs it. Creating one costs nothing. But the
//! log may be purged only after the state survives a restart without it. The [`Builder`] sees to that: it flushes RocksDB,
//! or writes the memory engine's view to a [file](files).

pub(crate) mod backlog;
pub mod files;
mod full;
mod pins;
pub(crate) mod replay;
mod throttle;

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use common::protocol::Message;
use futures::{FutureExt, Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, Raft, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot},
};
use parking_lot::Mutex;
use raftnoded_base::{
    engine::{Draft, Engine, EngineError, Reader, View},
    process::{metrics::Durations, page_cache::Uncached},
};
use raftnoded_state::{
    hub::Hub,
    state_machine::{self, Action, Applied, Applier, Proposal, Upkeep},
};
use tempfile::TempPath;
use tokio::sync::{OwnedMutexGuard, watch};

use super::{
    clock::{self, Clock},
    invariants,
    log::LogStore,
};
use crate::types::{
    AppliedMembers, Entry, LogId, Reply, SnapshotMeta, StoredMembership, TypeConfig,
    blocking::run_blocking,
    codec::{self, size_of},
    log_id, position,
};
use backlog::Backlog;
use files::SnapshotFiles;

/// The most entries applied as one write to the engine.
const MAX_RUN: usize = 4096;

/// A run is complete when it has this many bytes.
const MAX_RUN_BYTES: usize = 1 << 20;

/// The keys of this many entries are prefetched together. With more, the cache would drop some before their turn.
const PREFETCHED: usize = 32;

/// A larger entry is decoded and applied on a thread that may block. For a smaller one, the change of threads would
/// take about as long as the work.
const LARGE_ENTRY: usize = 256 << 10;

/// A batch is complete after this much [work](raftnoded_base::engine::Batch::work).
const BATCH_WORK: u64 = 1 << 20;

/// The most work of a batch on the runtime: a few milliseconds.
const INLINE_WORK: u64 = 3 << 20;

/// Other tasks run after a batch with more work than this.
const YIELD_WORK: u64 = 256 << 10;

/// The events of an entry are published up to this size, even if the hub keeps fewer.
///
/// A [guard](raftnoded_state::hub::Guard) needs them to tell whether its keys have changed.
const MIN_EVENT_BYTES: usize = 16 << 20;

/// More events, or deliveries of messages, than this are handled on a thread that may block.
const MANY_EVENTS: usize = 20_000;

/// The content of a snapshot.
pub enum SnapshotData {
    /// A view of this member's state, to be sent.
    View(View),
    /// A received file, complete and verified.
    File(TempPath),
    /// Received records in the tables of the engine, complete and verified.
    Draft(Box<dyn Draft>),
}

pub(crate) type RaftHandle = Raft<TypeConfig, Machine>;
type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The progress of the state machine, for other tasks.
#[derive(Default)]
pub struct Progress {
    /// The index of the last entry that the engine shows.
    pub applied: watch::Sender<u64>,
    /// The first index that a restart needs from the log. openraft's snapshot index does not tell:
    /// after a restart, it includes what was replayed.
    pub durable: AtomicU64,
    /// The bytes of the state on disk.
    pub snapshot_bytes: AtomicU64,
    /// The access revision of the state. While it changes, this is ahead of the state, so that nobody reads new
    /// data with old rights.
    pub access: AtomicU64,
    /// Whether the state cannot change until the disk has space.
    pub lacks_space: AtomicBool,
    /// Whether a full disk has caused an error that stops consensus.
    ran_out_of_space: AtomicBool,
    /// Whether there is enough space to throttle a snapshot. Until it ends, a snapshot keeps old values, the log and the
    /// previous file.
    pub(crate) has_spare_room: AtomicBool,
    /// See [`Self::announced()`].
    announced: AtomicU64,
    /// The membership that the state has.
    pub members: Mutex<AppliedMembers>,
    /// How long each batch took to apply.
    pub apply_durations: Durations,
    /// The indexes at which other tasks want a view of the state.
    pub(crate) pins: pins::Pins,
}

impl Progress {
    /// Returns the first index that a restart needs from the log.
    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    /// Returns a cheap measure of the size of the data: on disk for RocksDB, and in memory for the memory engine.
    pub(crate) fn data_bytes(&self, engine: &dyn Engine) -> u64 {
        match engine.may_block() {
            true => self.snapshot_bytes.load(Ordering::Relaxed),
            false => engine.memory_bytes(),
        }
    }

    /// Returns the approximate size of a snapshot, for the offer to another member.
    pub(crate) fn offered_bytes(&self, engine: &dyn Engine) -> u64 {
        match engine.may_block() {
            true => {
                // The data may have shrunk since the last flush, so take the smaller size.
                let at_last_flush = self.snapshot_bytes.load(Ordering::Relaxed);
                at_last_flush.min(engine.table_bytes() + engine.persist_bytes())
            }
            false => engine.persist_bytes(),
        }
    }

    /// Notes a commit index before it is sent to another member.
    pub(crate) fn announce(&self, committed: Option<LogId>) {
        let index = committed.map_or(0, |id| id.index());
        self.announced.fetch_max(index, Ordering::SeqCst);
    }

    /// Returns the highest commit index that this member has sent to another one.
    pub(crate) fn announced(&self) -> u64 {
        self.announced.load(Ordering::SeqCst)
    }
}

/// The state machine, as openraft needs it.
#[derive(Clone)]
pub struct Machine {
    engine: Arc<dyn Engine>,
    cluster_id: u128,
    files: SnapshotFiles,
    /// Whether the engine forgets everything when the process ends.
    volatile: bool,
    progress: Arc<Progress>,
    clock: Clock,
    hub: Hub,
    /// Held while a snapshot is built or installed. The view of a build would keep the old state in memory,
    /// next to the new one.
    snapshotting: Arc<tokio::sync::Mutex<()>>,
    /// The log, for the [`backlog`], for the throttle of snapshots, and to check that only committed entries are applied.
    /// It is `None` until [`limit_read_ahead`](Self::limit_read_ahead), and so during the replay at the start.
    log: Option<LogStore>,
}

impl Machine {
    /// Creates a state machine over an engine with its state. It publishes events in `hub`.
    pub fn new(
        engine: Arc<dyn Engine>,
        cluster_id: u128,
        files: SnapshotFiles,
        volatile: bool,
        source: clock::Source,
        hub: Hub,
    ) -> Result<Self, EngineError> {
        let clock = Clock::new(source, Arc::clone(&engine))?;

        // The state has just been loaded from disk, so all of it is durable.
        let progress = Progress {
            durable: AtomicU64::new(next_index_of(&*engine)?),
            snapshot_bytes: AtomicU64::new(if volatile {
                files.bytes()
            } else {
                engine.disk_bytes()
            }),
            access: AtomicU64::new(state_machine::access_revision(&*engine)?),
            ..Progress::default()
        };

        Ok(Self {
            engine,
            cluster_id,
            files,
            volatile,
            progress: Arc::new(progress),
            clock,
            hub,
            snapshotting: Arc::default(),
            log: None,
        })
    }

    pub fn engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.engine)
    }

    pub(crate) fn hub(&self) -> Hub {
        self.hub.clone()
    }

    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// This member's copy of the cluster's clock.
    pub fn clock(&self) -> Clock {
        self.clock.clone()
    }

    /// Lets about `bytes` of committed entries wait in memory. The rest is a [`backlog`] in the log.
    pub(crate) fn limit_read_ahead(&mut self, log: LogStore, bytes: u64) {
        log.limit_read_ahead(self.progress.applied.subscribe(), bytes);
        self.log = Some(log);
    }

    /// Publishes the progress. The members go first, so that a task that waits for the index finds them.
    fn set_applied(&self, last: Option<LogId>, members: Option<AppliedMembers>) {
        if let Some(members) = members {
            *self.progress.members.lock() = members;
        }
        if let Some(last) = last {
            self.progress.applied.send_replace(last.index());
        }
    }

    /// Applies a run of entries, answers their proposers, and publishes their events.
    async fn apply_run(
        &self,
        entries: Vec<Entry>,
        responders: Vec<Option<ApplyResponder<TypeConfig>>>,
    ) -> io::Result<()> {
        debug_assert_eq!(
            entries.len(),
            responders.len(),
            "replies find their responders by position"
        );
        let mut responders = responders.into_iter();

        // Decode the entries, on another thread if one of them is large.
        let is_large = entries.iter().any(|entry| size_of(entry) > LARGE_ENTRY);
        let decode = || {
            // Use a loop, because `collect` would copy each entry three more times.
            let mut decoded = VecDeque::with_capacity(entries.len());
            for entry in entries {
                decoded.push_back(DecodedEntry::new(entry)?);
            }
            io::Result::Ok(decoded)
        };
        let mut pending = match is_large {
            true => run_blocking(decode).await??,
            false => decode()?,
        };

        while !pending.is_empty() {
            // Write the next batch to the engine.
            failpoint!(async ApplyBefore);
            let began = Instant::now();
            let done = self.apply_first(&mut pending, is_large).await?;
            self.progress.apply_durations.record(began.elapsed());
            let applied = done.applied;

            // Update what this member keeps beside the engine. The applied index goes last, because it releases the
            // reads that wait for these entries.
            for purge in &applied.purges {
                self.hub.purge(purge);
            }
            if let Some(last) = done.last {
                self.hub.recent().add(last.index(), &applied);
            }
            self.hub.erasures().add(applied.erased);
            self.hub.erasures().add_moves(applied.moves);
            self.hub.ledger().add(applied.popped);
            for bookmark in &applied.bookmarks {
                self.hub.bookmarks().add(bookmark);
            }
            self.clock.observe(done.clock);
            self.set_applied(done.last, done.members);
            failpoint!(async ApplyAfter);

            // Answer the proposers. Only the entries that this member has proposed have a responder.
            for (reply, responder) in done.replies.into_iter().zip(&mut responders) {
                if let Some(responder) = responder {
                    responder.send(reply);
                }
            }

            // Pass the messages to the subscribers.
            if applied.access.is_some() {
                self.hub.channels().alert_all();
            }
            if applied.lost_notifications {
                self.hub.channels().lose_notifications();
            }
            self.deliver(applied.messages).await?;

            // Pass the events to the watchers.
            self.hub.touch(&applied.touched);
            if let Some(skipped) = applied.skipped {
                self.hub.skip_to(skipped);
            }
            if let Some(last) = done.last {
                let (events, large_changes) = (applied.events, applied.large_changes);
                if events.len() > MANY_EVENTS {
                    let hub = self.hub.clone();
                    run_blocking(move || hub.publish(last.index(), events, large_changes)).await?;
                } else {
                    self.hub.publish(last.index(), events, large_changes);
                }
            }

            if done.work > YIELD_WORK {
                tokio::task::yield_now().await;
            }
        }

        debug_assert_eq!(responders.len(), 0, "each entry must get a reply");
        Ok(())
    }

    /// Delivers published messages to their subscribers, on another thread if that is much work.
    async fn deliver(&self, messages: Vec<Message>) -> io::Result<()> {
        let channels = self.hub.channels();
        // Each message may go to every subscriber.
        if messages.len() > 1 && messages.len() * channels.subscribers() > MANY_EVENTS {
            let channels = channels.clone();
            return run_blocking(move || channels.deliver(messages)).await;
        }

        channels.deliver(messages);
        Ok(())
    }

    /// Applies the first `pending` entries as one batch, and removes them. It chooses a thread on which that delays no
    /// heartbeat.
    async fn apply_first(
        &self,
        pending: &mut VecDeque<DecodedEntry>,
        is_large: bool,
    ) -> io::Result<Done> {
        let audience = Audience {
            max_event_bytes: self.hub.capacity().max(MIN_EVENT_BYTES),
            wants_notifications: self.hub.channels().wants_notifications(),
        };

        // Try it on the runtime. A batch that is interrupted has changed nothing, so it can be repeated below.
        if !is_large && !self.engine.may_block() {
            let access = &self.progress.access;
            match apply_batch(&*self.engine, pending, access, audience, INLINE_WORK) {
                Err(error) if is_interrupted(&error) => {}
                result => return result,
            }
        }

        // Lend the entries to a thread that may block. There, a batch has no limit, and waits if the disk is full.
        let engine = Arc::clone(&self.engine);
        let progress = Arc::clone(&self.progress);
        let mut lent = std::mem::take(pending);
        let applying = run_blocking(move || {
            let done = progress.with_space(|| {
                apply_batch(&*engine, &mut lent, &progress.access, audience, u64::MAX)
            });
            (done, lent)
        });

        let (done, rest) = applying.await?;
        *pending = rest;
        done
    }

    /// Makes the state in `view`, which ends before `next_index`, survive a restart. Returns its size on disk. Blocks.
    fn save_state(&self, view: View, next_index: u64) -> io::Result<u64> {
        if self.volatile {
            // The throttle pauses the snapshot while the log grows. If space is short, it gets no size, and never pauses.
            let log_bytes = || {
                let has_time = self.progress.has_spare_room.load(Ordering::Relaxed);
                let log = self.log.as_ref().filter(|_| has_time)?;
                Some(log.bytes_from(next_index))
            };
            self.files
                .save_beside(view, self.cluster_id, next_index, log_bytes)
        } else {
            // Drop the view first. A flush may start a compaction, which would keep the values of the view, and so have
            // to run again later.
            drop(view);
            self.engine.persist().map_err(io::Error::other)?;
            Ok(self.engine.disk_bytes())
        }
    }
}

fn is_continuation(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if state_machine::is_continuation(&proposal.0))
}

/// Returns whether [`apply_batch`] has given up because of its limit of work.
fn is_interrupted(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(EngineError::Interrupted))
}

/// Returns the index of the first entry that a state has not applied.
fn next_index_of(reader: &dyn Reader) -> Result<u64, EngineError> {
    let last_applied = state_machine::applied(reader)?;
    Ok(last_applied.map_or(0, |position| position.index + 1))
}

/// A log entry whose command is decoded.
pub(crate) struct DecodedEntry {
    id: LogId,
    change: Change,
}

/// What an entry does to the state.
#[expect(clippy::large_enum_variant, reason = "nearly every entry is a command")]
enum Change {
    /// The blank entry with which a leader begins its term.
    Nothing,
    Command(Proposal),
    Membership(StoredMembership),
}

impl DecodedEntry {
    fn proposal(&self) -> Option<&Proposal> {
        match &self.change {
            Change::Command(proposal) => Some(proposal),
            Change::Nothing | Change::Membership(_) => None,
        }
    }

    /// Returns whether it is a piece of a large delete or undo.
    fn is_piece(&self) -> bool {
        let action = self.proposal().map(|proposal| &proposal.action);
        matches!(action, Some(Action::Upkeep(Upkeep::Advance { .. })))
    }

    pub(crate) fn new(entry: Entry) -> io::Result<Self> {
        let id = entry.log_id;
        let change = match entry.payload {
            EntryPayload::Blank => Change::Nothing,
            EntryPayload::Normal(proposal) => {
                let decoded = Proposal::decode_sharing(&proposal.0).map_err(|error| {
                    let message = format!("log entry {}: {error}", id.index());
                    io::Error::new(io::ErrorKind::InvalidData, message)
                })?;
                Change::Command(decoded)
            }
            EntryPayload::Membership(membership) => {
                Change::Membership(StoredMembership::new(Some(id), membership))
            }
        };
        Ok(Self { id, change })
    }
}

/// The results of a batch that was written to the engine.
struct Done {
    /// One reply for each entry, in order.
    replies: Vec<Reply>,
    /// The last entry of the batch.
    last: Option<LogId>,
    /// The cluster's clock after the entries.
    clock: u64,
    /// The effects of the entries, without the writes.
    applied: Applied,
    /// The membership and the terms, if the batch may have changed them.
    members: Option<AppliedMembers>,
    /// The [work](raftnoded_base::engine::Batch::work) that the batch took.
    work: u64,
}

/// Applies entries, and drops their replies and events.
pub(crate) fn apply(
    engine: &dyn Engine,
    entries: Vec<DecodedEntry>,
    access_revision: &AtomicU64,
) -> io::Result<()> {
    let mut pending = VecDeque::from(entries);
    while !pending.is_empty() {
        apply_batch(
            engine,
            &mut pending,
            access_revision,
            Audience::default(),
            u64::MAX,
        )?;
    }
    Ok(())
}

/// What the watchers and subscribers of this member can use.
#[derive(Clone, Copy, Default)]
struct Audience {
    /// The events of an entry are skipped if they are larger.
    max_event_bytes: usize,
    /// Whether a client has subscribed to keyspace notifications.
    wants_notifications: bool,
}

/// Applies the first `pending` entries as one write to the engine, and removes them.
///
/// After `max_work`, it returns [`EngineError::Interrupted`] and has changed nothing.
fn apply_batch(
    engine: &dyn Engine,
    pending: &mut VecDeque<DecodedEntry>,
    access_revision: &AtomicU64,
    audience: Audience,
    max_work: u64,
) -> io::Result<Done> {
    // A piece of a large change reads many keys, so it gets a view for bulk reads. The memory engine needs none, and a
    // view would make its write copy nodes.
    let reads_in_bulk = engine.may_block() && pending.iter().any(DecodedEntry::is_piece);
    let bulk_view = reads_in_bulk.then(|| engine.bulk_snapshot());

    let mut applier =
        Applier::new(bulk_view.as_deref().unwrap_or(engine)).map_err(io::Error::other)?;
    applier.limit_events(audience.max_event_bytes);
    if audience.wants_notifications {
        applier.make_notifications();
    }
    applier.interrupt_at(max_work);

    // Run the entries. The applier only collects their writes, so the engine does not change yet.
    let mut replies = Vec::with_capacity(pending.len());
    let mut last = None;
    let mut members = None;
    let mut term = state_machine::applied(engine)
        .map_err(io::Error::other)?
        .map(|entry| entry.term);
    for DecodedEntry { id, change } in &*pending {
        if applier.work() >= BATCH_WORK {
            break;
        }

        // Prefetch the keys of the next entries. `replies` has one item for each entry that has run.
        if replies.len().is_multiple_of(PREFETCHED) {
            let next = pending.range(replies.len()..).take(PREFETCHED);
            applier.prefetch(next.len(), next.filter_map(DecodedEntry::proposal));
        }

        // Consensus has one record, which changes with the members and with the term.
        last = Some(*id);
        let begins_term = term.replace(position(*id).term) != term;
        if begins_term || matches!(change, Change::Membership(_)) {
            let before = members
                .take()
                .map_or_else(|| applied_state(engine).map(|state| state.members), Ok)?;
            let after = members_after(before, *id, change);

            // A restored state has no members before its first entry.
            if after.membership.log_id().is_some() {
                applier.set_membership(&codec::encode_applied_members(&after));
            }
            members = Some(after);
        }

        replies.push(match change {
            Change::Nothing | Change::Membership(_) => None,
            Change::Command(proposal) => {
                let applied = applier.apply(id.index(), proposal);
                Some(applied.map_err(io::Error::other)?)
            }
        });
    }

    let clock = applier.clock();
    let work = applier.work();
    let mut applied = applier.finish(last.map(position));

    // Publish a change of the rights before the write, so that nobody reads new data with old rights.
    if let Some(access) = applied.access {
        access_revision.store(access, Ordering::Release);
    }

    // Drop the view first, or the write would keep the old values for it.
    drop(bulk_view);
    let writes = std::mem::take(&mut applied.writes);
    engine.write(writes).map_err(io::Error::other)?;
    pending.drain(..replies.len());

    Ok(Done {
        replies,
        last,
        clock,
        applied,
        members,
        work,
    })
}

/// Returns the record of consensus after an entry.
fn members_after(mut members: AppliedMembers, id: LogId, change: &Change) -> AppliedMembers {
    Arc::make_mut(&mut members.terms).note(position(id).term, id.index());

    if let Change::Membership(membership) = change {
        // The highest id outlives its member, so that no id is used twice.
        let ids = membership.nodes().map(|(id, _)| *id);
        members.highest_id = ids.fold(members.highest_id, u64::max);
        members.membership = membership.clone();
    }
    members
}

/// The part of the state that belongs to consensus.
pub(crate) struct AppliedState {
    pub(crate) last: Option<LogId>,
    pub(crate) members: AppliedMembers,
}

/// Reads the last applied entry and the membership from a state.
pub(crate) fn applied_state(reader: &dyn Reader) -> io::Result<AppliedState> {
    let last = state_machine::applied(reader).map_err(io::Error::other)?;
    let members = match state_machine::membership(reader).map_err(io::Error::other)? {
        Some(bytes) => codec::decode_applied_members(&bytes)?,
        None => AppliedMembers::default(),
    };
    Ok(AppliedState {
        last: last.map(|at| log_id(at.term, at.index)),
        members,
    })
}

/// Returns a view as a snapshot, with the last entry and the membership that the view contains.
fn snapshot_of(view: View) -> io::Result<RaftSnapshot> {
    let state = applied_state(&*view)?;
    Ok(Snapshot {
        meta: SnapshotMeta {
            last_log_id: state.last,
            last_membership: state.members.membership,
        },
        snapshot: SnapshotData::View(view),
    })
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = applied_state(&*self.engine)?;
        self.set_applied(state.last, Some(state.members.clone()));
        Ok((state.last, state.members.membership))
    }

    /// Splits committed entries into runs, and applies each run.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut backlog = Backlog::new(self.log.as_ref());

        while let Some(first) = entries.next().await {
            let (mut first, responder) = first?;

            // The log may have left out the command to save memory. Then read it now.
            backlog.complete(&mut first).await?;

            let mut bytes = size_of(&first);
            let mut last = first.log_id.index();
            let next_pin = self.progress.pins.limit();
            let mut run = vec![first];
            let mut responders = vec![responder];

            // Add the entries that are ready, without waiting for more. A run ends at the next pin: an index at which
            // another task wants a view of the state.
            while run.len() < MAX_RUN
                && last < next_pin
                && bytes < MAX_RUN_BYTES
                && let Some(Some(entry)) = entries.next().now_or_never()
            {
                let (mut entry, responder) = entry?;
                backlog.complete(&mut entry).await?;

                bytes += size_of(&entry);
                last = entry.log_id.index();

                // A continuation stands for those before it, so they need no decoding and no reply.
                if responders.last().is_some_and(Option::is_none)
                    && is_continuation(&entry)
                    && run.pop_if(|previous| is_continuation(previous)).is_some()
                {
                    responders.pop();
                }
                run.push(entry);
                responders.push(responder);
            }

            if let Some(log) = &self.log {
                invariants::check_apply(last, log.committed().map(|entry| entry.index));
            }
            let applied = self.apply_run(run, responders).await;
            applied.map_err(|error| self.progress.note_fatal(error))?;

            // Hand out the views that were wanted up to this index.
            self.progress.pins.serve(&*self.engine, last);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            _turn: Arc::clone(&self.snapshotting).lock_owned().await,
            view: Some(self.engine.snapshot()),
            machine: self.clone(),
        }
    }

    /// Replaces the state by a snapshot of the leader. The new state is durable when this returns.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let _turn = self.snapshotting.lock().await;
        let started = Instant::now();
        let last_index = meta.last_log_id.map(|id| id.index());
        let next_index = last_index.map_or(0, |index| index + 1);

        let engine = Arc::clone(&self.engine);
        let files = self.files.clone();
        let progress = self.progress();
        let cluster_id = self.cluster_id;
        let volatile = self.volatile;
        failpoint!(async SnapshotInstallBefore);

        // The snapshot may change the rights. Count all known rights as outdated until the new ones can be read.
        self.progress.access.store(u64::MAX, Ordering::Release);

        // Drop the buffered events. They share their values with the old state, and would keep those in memory.
        self.hub.skip_to(*self.progress.applied.borrow());

        // This runs on a thread that may block, and returns the size of the new state on disk.
        let replace_state = move || -> io::Result<u64> {
            let file = match snapshot {
                // RocksDB has built its tables during the transfer, and only needs to switch to them.
                SnapshotData::Draft(mut draft) => {
                    progress.with_space(|| draft.commit().map_err(io::Error::other))?;
                    return Ok(engine.disk_bytes());
                }
                SnapshotData::File(file) => file,
                SnapshotData::View(view) => {
                    let mut unthrottled = throttle::Throttle::new(|| None);
                    files.write(view, cluster_id, &mut unthrottled)?
                }
            };

            // Free the old data before the new data is loaded. That is safe, because the file is verified, and an error
            // stops the member.
            engine.release(state_machine::layout::keys::BULK);
            let stream = Uncached::open(&file)?;
            state_machine::restore(stream, &*engine, Some(cluster_id)).map_err(io::Error::other)?;

            // The memory engine needs the file for its next start.
            if volatile {
                bug!(UnsavedInstall, return Ok(files.bytes()));
                files.adopt(file, next_index)?;
                Ok(files.bytes())
            } else {
                Ok(engine.disk_bytes())
            }
        };
        let replaced = run_blocking(replace_state).await?;
        let bytes = replaced.map_err(|error| self.progress.note_fatal(error))?;
        failpoint!(async SnapshotInstallAfter);

        // Read again what this member keeps beside the engine.
        self.progress.snapshot_bytes.store(bytes, Ordering::Relaxed);
        let access = state_machine::access_revision(&*self.engine).map_err(io::Error::other)?;
        self.progress.access.store(access, Ordering::Release);
        let clock = state_machine::clock(&*self.engine).map_err(io::Error::other)?;
        self.clock.observe(clock);
        let members = applied_state(&*self.engine)?.members;

        // Publish the new index. The skipped entries have produced no messages and no events, so tell the hub of the gap.
        self.hub.channels().lose_all();
        self.hub.erasures().skip_to(last_index.unwrap_or(0));
        self.set_applied(meta.last_log_id, Some(members));
        self.hub.skip_to(last_index.unwrap_or(0));
        self.progress
            .durable
            .fetch_max(next_index, Ordering::AcqRel);

        tracing::info!(
            index = last_index,
            elapsed_ms = started.elapsed().as_millis() as u64,
            "snapshot installed"
        );
        Ok(())
    }

    /// Returns a view of the current state for a member that lags, unless nothing is applied yet.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let view = self.engine.snapshot();
        let snapshot = snapshot_of(view)?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

/// Makes a view of the state survive a restart without the log before it.
pub struct Builder {
    /// The state at the time when openraft asked for the builder. The build takes it, so that it can be dropped early.
    view: Option<View>,
    machine: Machine,
    /// The lock `snapshotting`, which keeps other builds and installations out.
    _turn: OwnedMutexGuard<()>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let started = Instant::now();
        let machine = self.machine.clone();
        let view = self
            .view
            .take()
            .unwrap_or_else(|| machine.engine.snapshot());
        let meta = snapshot_of(Arc::clone(&view))?.meta;
        let next_index = next_index_of(&*view).map_err(io::Error::other)?;
        invariants::check_snapshot(next_index, *machine.progress.applied.borrow());

        failpoint!(async SnapshotSaveBefore);
        let saved = run_blocking(move || machine.save_state(view, next_index)).await?;

        // openraft uses only `meta`, so any view will do. It gets the data for other members from `get_current_snapshot`.
        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotData::View(self.machine.engine.snapshot()),
        };
        let bytes = match saved {
            Ok(bytes) => bytes,
            // Report success despite a full disk, because an error would stop the member. `durable` stays, so the log is
            // kept and another snapshot follows.
            Err(error) if full::lacks_space(&error) => {
                tracing::warn!(%error, "snapshot not taken");
                return Ok(snapshot);
            }
            Err(error) => return Err(self.machine.progress.note_fatal(error)),
        };
        failpoint!(async SnapshotSaveAfter);

        // From now on, the log before `next_index` may be purged.
        let progress = &self.machine.progress;
        progress.snapshot_bytes.store(bytes, Ordering::Relaxed);
        progress.durable.fetch_max(next_index, Ordering::AcqRel);

        let index = snapshot.meta.last_log_id.map(|id| id.index());
        let elapsed_ms = started.elapsed().as_millis() as u64;
        if self.machine.volatile {
            tracing::info!(index, bytes, elapsed_ms, "snapshot taken");
        } else {
            tracing::debug!(index, bytes, elapsed_ms, "state flushed");
        }
        Ok(snapshot)
    }
}
