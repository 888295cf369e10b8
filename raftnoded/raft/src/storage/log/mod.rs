//! The Raft log: votes, entries and the commit index as records of one ordered write-ahead log.
//!
//! Everything that openraft stores goes into the same [`Wal`], so the order on disk is the order of the calls. A vote is
//! durable after the entries before it. The commit index is never ahead of the entries, unless syncs are turned off. For
//! example, a follower that has voted in term 3 and then received two entries has written these records:
//!
//! ```text
//! vote 3   (sync)   seal   entry 8   entry 9   (sync)   seal   committed 9
//! ```
//!
//! - `append` queues entries and returns. openraft's callback runs on the log's writer thread after the sync.
//! - `save_vote` returns after the sync, if the term or the candidate is new.
//! - `save_committed` does not sync. A restarted member may start with an older commit index.
//! - `purge` releases old segments, which may hold the only copies of the vote, the commit index and the *owner*: the
//!   member that the log belongs to. So it first writes those again. A new kind of lasting record needs the same.
//! - A *seal* follows each sync. It proves that sync, and repeats the vote and the id of the last entry. So a
//!   [`damaged`] log still tells what its member has promised. A [copy](seal) outside the log does that if its last block
//!   is lost.
//!
//! [`Index::replay`] reads the records when the log is opened. It takes a record of an unknown kind for damage, so an
//! earlier release cannot open a log that has a new kind.
//!
//! The [`index`] has the position of each entry. The newest entries also stay in memory for the state machine and the
//! followers. Older ones are [`read`] from the files on a thread that may block.
//!
//! # Invariant
//!
//! An entry or a vote is queued under the same lock that changes the [`State`]. Seals and purges copy that state into
//! records, so they would otherwise write an old value after a newer one.

mod contradiction;
pub mod damaged;
#[cfg(test)]
mod fuzz;
pub(crate) mod index;
#[cfg(test)]
pub(crate) mod races;
mod raw;
mod read;
pub mod seal;
#[cfg(test)]
mod tests;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    ops::ControlFlow,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use common::types::{Latencies, Problem, ProblemCode};
use openraft::{
    EntryPayload, LogState, OptionalSend,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::invariants;
use crate::{
    timing::Timing,
    types::{
        Entry, LogId, MemberId, MemberInfo, Membership, TypeConfig, Vote,
        codec::{self, size_of},
        log_id, position,
    },
};
use index::{Index, record};
#[cfg(feature = "failpoints")]
use raftnoded_base::process::failpoint::{self, Switch};
use raftnoded_base::{
    process::failure::{DATA, Failure},
    wal::{Done, OpenError, Options, RecordPosition, RecordRef, Wal},
};
use raftnoded_state::state_machine;
pub use raw::RawEntry;
use read::Reader;
pub use read::{Content, EntryInfo};
use seal::{Seal, SealFile, Sealer};

/// Bytes of new entries kept in memory.
const CACHE_BYTES: usize = 8 << 20;

/// The part of the log that is in memory.
#[derive(Default)]
struct State {
    index: Index,
    /// The newest entries, up to the end of the log.
    cache: VecDeque<Entry>,
    /// The size of the entries in `cache`.
    cached_bytes: usize,
    /// See [`LogStore::limit_read_ahead`].
    read_ahead: Option<(watch::Receiver<u64>, u64)>,
}

impl State {
    /// Checks that the cache is a suffix of the log. A read finds a cached entry by counting back from the end.
    fn check_cache(&self) {
        debug_assert!(
            self.cache.len() as u64 <= self.index.next() - self.index.first(),
            "the cache must have only entries of the log"
        );
    }
}

/// The log of a member. Clones share it.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

/// What the clones of a [`LogStore`] share.
struct Shared {
    wal: Wal,
    segment_bytes: u64,
    state: Mutex<State>,
    /// See [`LogStore::report_to`].
    timing: OnceLock<Arc<Timing>>,
    /// Writes the copy of the seal. Only [`LogStore::open_sealed`] starts it, and only if the log syncs.
    sealer: OnceLock<Sealer>,
    /// See [`LogStore::damage_flag`].
    is_damaged: watch::Sender<bool>,
    #[cfg(test)]
    interruption: races::Interruption,
}

impl LogStore {
    /// Returns the latest vote. It may not be synced yet.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.state().index.vote
    }

    /// Opens the log in a directory. Blocks. `on_failure` is called after the first failed write or
    /// sync; the process must then end.
    pub fn open(
        directory: PathBuf,
        options: Options,
        on_failure: Box<dyn Fn(&io::Error) + Send + Sync>,
    ) -> Result<Self, Failure> {
        Self::open_up_to_seal(directory, options, on_failure, None)
    }

    /// Opens the log of a running member, and keeps a copy of its latest seal in `file`. A log that ends before that copy
    /// is damaged.
    pub fn open_sealed(
        directory: PathBuf,
        options: Options,
        on_failure: Box<dyn Fn(&io::Error) + Send + Sync>,
        file: SealFile,
    ) -> Result<Self, Failure> {
        // Remove a copy that must not count. A log that is gone altogether needs an operator and not a repair. Without
        // syncs, the log may end before the copy after any crash.
        if seal::is_void(&directory) || !options.fsync {
            file.remove().map_err(Failure::io("remove", &file.path))?;
        }

        let log = Self::open_up_to_seal(directory, options, on_failure, file.read())?;

        // Keep the copy up to date from now on, starting with what the log has already.
        if options.fsync {
            let sealer = Sealer::start(file).map_err(Failure::log)?;
            if let Some(seal) = log.state().index.seal() {
                sealer.note(seal);
            }
            let _ = log.shared.sealer.set(sealer);
        }
        Ok(log)
    }

    /// Opens the log, which counts as damaged if it ends before the `seal`.
    fn open_up_to_seal(
        directory: PathBuf,
        options: Options,
        on_failure: Box<dyn Fn(&io::Error) + Send + Sync>,
        seal: Option<Seal>,
    ) -> Result<Self, Failure> {
        // Replay each record into the index. The visitor cannot return an error, so it leaves the reason in `fault`.
        let mut index = Index::default();
        let mut fault = String::new();
        let unreached = Cell::new(seal);
        let mut visit = |place, found: RecordRef<'_>| {
            if let Err(reason) = index.replay(place, &found) {
                fault = reason;
                return ControlFlow::Break(());
            }

            let is_reached =
                |seal: Seal| seal.is_reached_by(index.vote, index.last().map(position));
            if unreached.get().is_some_and(is_reached) {
                unreached.set(None);
            }
            ControlFlow::Continue(())
        };

        let is_whole = || unreached.get().is_none();
        let opened = Wal::open_checked(&directory, options, on_failure, &mut visit, &is_whole);
        let wal = opened.map_err(|error| match error {
            // The visitor has refused a record.
            OpenError::Unwanted { path, offset } => {
                let path = path.display();
                Failure::replace_member(format!(
                    "log segment {path} is damaged at offset {offset}: {fault};"
                ))
            }
            error if error.is_damage() => Failure::damage(error),
            error => Failure::new(DATA, &error).for_lack_of_space(error.lacks_space()),
        })?;

        // Each record was valid, but whole segments may be missing.
        index.check().map_err(|reason| {
            let directory = directory.display();
            Failure::damage(format!("the log in {directory} is incomplete: {reason}"))
        })?;

        let log = Self {
            shared: Arc::new(Shared {
                wal,
                segment_bytes: u64::from(options.segment_bytes),
                timing: OnceLock::new(),
                sealer: OnceLock::new(),
                is_damaged: watch::Sender::default(),
                state: Mutex::new(State {
                    index,
                    ..State::default()
                }),
                #[cfg(test)]
                interruption: races::Interruption::default(),
            }),
        };

        // Opening has made the records durable. So a seal follows, as after any other sync.
        log.seal();
        Ok(log)
    }

    /// Reports votes, commits and the time of syncs from now on. The metrics of openraft would tell them only after it
    /// has checked its timers.
    pub(crate) fn report_to(&self, timing: Arc<Timing>) {
        let _ = self.shared.timing.set(timing);
    }

    /// Wraps `done`, the callback of the next sync. The wrapper first reports the time of the sync, and seals it.
    ///
    /// `promised` is what that sync makes durable, if it has a vote or entries.
    fn after_sync(
        &self,
        promised: Option<Seal>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> Done {
        let timing = self.shared.timing.get().cloned();
        let queued = Instant::now();
        // The `Wal` keeps the callback, so a strong reference would be a cycle.
        let shared = Arc::downgrade(&self.shared);

        Box::new(move |result| {
            if let Some(timing) = timing {
                timing.synced(queued);
            }

            if result.is_ok()
                && let Some(shared) = shared.upgrade()
            {
                if let Some((sealer, seal)) = shared.sealer.get().zip(promised) {
                    sealer.note(seal);
                }
                Self { shared }.seal();
            }

            done(result);
        })
    }

    /// Queues a seal: a vote record that also names the last entry. Earlier releases read it as a plain vote.
    ///
    /// It takes the lock of the state, so the caller must not hold that.
    fn seal(&self) {
        // A record with the index 0 would be a plain vote, so a log that ends there gets no seal.
        let state = self.state();
        if let Some(vote) = state.index.vote
            && let Some(last) = state.index.last().filter(|id| id.index() > 0)
        {
            let payload = &codec::encode_vote(vote);
            // Only a record that is too large fails, and a seal is small.
            let _ = self.append_unsynced(&[RecordRef {
                payload,
                ..mark(record::VOTE, last)
            }]);
        }
    }

    /// Syncs a seal, to measure the disk. Does nothing while another sync is in progress.
    pub(crate) fn probe_sync(&self) {
        if self.waiting().is_zero() {
            self.seal();
            let _ = self
                .shared
                .wal
                .append(&[], Some(self.after_sync(None, drop)));
        }
    }

    /// Returns a problem if the copy of the seal cannot be written.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let failure = self.shared.sealer.get()?.failure()?;
        Some(Problem::new(ProblemCode::FileDamaged, failure))
    }

    /// Returns the last entry, even if it is purged.
    pub(crate) fn last(&self) -> Option<state_machine::Position> {
        self.state().index.last().map(position)
    }

    /// Returns the flag that each read sets when it meets damage.
    ///
    /// Nothing clears it. A failed read may stop consensus a moment later, and the member must then repair itself, even
    /// if a check of the files has just ended.
    pub fn damage_flag(&self) -> &watch::Sender<bool> {
        &self.shared.is_damaged
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// Writes what is queued, and closes the files.
    pub fn close(&self) -> io::Result<()> {
        self.seal();
        let closed = self.shared.wal.close();
        if let Some(sealer) = self.shared.sealer.get() {
            sealer.close();
        }
        closed
    }

    /// Returns the bytes of log from an index on, approximately. A restart replays them.
    pub fn bytes_from(&self, index: u64) -> u64 {
        let state = self.state();
        let first_present = index.max(state.index.first());
        match state.index.position(first_present) {
            Some(start) => self.written().saturating_sub(self.linear(start)),
            None => 0,
        }
    }

    /// Returns the bytes that the log has ever had, approximately.
    pub(crate) fn written(&self) -> u64 {
        self.linear(self.shared.wal.end())
    }

    /// Converts a position to the number of bytes before it, as if all earlier segments were full.
    fn linear(&self, position: RecordPosition) -> u64 {
        u64::from(position.segment()) * self.shared.segment_bytes + u64::from(position.offset())
    }

    /// The inverse of [`linear`](Self::linear).
    fn position_at(&self, linear: u64) -> RecordPosition {
        let segment = linear / self.shared.segment_bytes;
        let offset = linear % self.shared.segment_bytes;
        RecordPosition::from_u64((segment << 32) | offset)
    }

    /// Returns the first index in about the last `bytes` of the log, unless fewer bytes were ever written.
    fn index_before_end(&self, state: &State, bytes: u64) -> Option<u64> {
        let start = self.written().checked_sub(bytes)?;
        Some(state.index.index_at(self.position_at(start)))
    }

    /// Returns the last index to purge so that about `keep` bytes of entries remain.
    pub fn purgeable(&self, keep: u64) -> Option<u64> {
        let first_kept = self.index_before_end(&self.state(), keep)?;
        first_kept.checked_sub(1)
    }

    /// See [`Wal::disk_bytes`].
    pub fn disk_bytes(&self) -> u64 {
        self.shared.wal.disk_bytes()
    }

    /// See [`Wal::sync_durations`].
    pub fn sync_durations(&self) -> Latencies {
        self.shared.wal.sync_durations()
    }

    /// See [`Wal::sync_p99`].
    pub fn sync_p99(&self) -> Duration {
        self.shared.wal.sync_p99()
    }

    /// See [`Wal::waiting`].
    pub fn waiting(&self) -> Duration {
        self.shared.wal.waiting()
    }

    /// See [`Wal::is_space_low`].
    pub fn is_space_low(&self) -> bool {
        self.shared.wal.is_space_low()
    }

    /// See [`Wal::set_spare_room`].
    pub(crate) fn set_spare_room(&self, has_spare_room: bool) {
        self.shared.wal.set_spare_room(has_spare_room);
    }

    /// See [`Wal::make_room`].
    pub fn make_room(&self) {
        self.shared.wal.make_room();
    }

    /// Returns the index of the last entry; 0 if there is none.
    pub fn last_index(&self) -> u64 {
        self.state().index.last().map_or(0, |id| id.index())
    }

    /// Returns the member that the log belongs to.
    pub fn owner(&self) -> Option<MemberId> {
        self.state().index.owner
    }

    /// Writes the owner to a new log. If a later start finds no record at all, the member then knows that it has lost
    /// its log.
    pub async fn set_owner(&self, owner: MemberId) -> io::Result<()> {
        let synced = {
            let mut state = self.state();
            state.index.owner = Some(owner);
            self.append_synced(&[data(record::OWNER, 0, &codec::encode(&owner))])?
        };
        synced.await
    }

    /// Returns whether an entry is in the log. Unlike [`holds`](Self::holds), it is false for a purged one.
    pub(crate) fn contains(&self, entry: state_machine::Position) -> bool {
        self.state().index.id(entry.index) == Some(log_id(entry.term, entry.index))
    }

    /// Returns whether an entry is in the log, or its index is purged. The term of a purged entry is not checked.
    pub fn holds(&self, entry: state_machine::Position) -> bool {
        let index = &self.state().index;
        let purged = index.purged.map(|purged| purged.index());
        purged >= Some(entry.index)
            || index.id(entry.index) == Some(log_id(entry.term, entry.index))
    }

    /// Returns the last entry that is known to be committed.
    pub fn committed(&self) -> Option<state_machine::Position> {
        let index = &self.state().index;
        // With `--fsync never`, a crash may lose entries and keep the commit index. So limit it to the end of the log.
        index.committed.min(index.last()).map(position)
    }

    /// Returns the last purged entry.
    pub fn purged(&self) -> Option<state_machine::Position> {
        self.state().index.purged.map(position)
    }

    /// Returns whether the member has never voted, and never had an entry.
    pub fn is_pristine(&self) -> bool {
        let state = self.state();
        state.index.last().is_none() && state.index.vote.is_none()
    }

    /// Returns whether the log has an entry that is not purged.
    pub fn has_entries(&self) -> bool {
        let state = self.state();
        state.index.next() > state.index.first()
    }

    /// Begins the log of a new cluster whose state was restored up to `applied`. Its first entry makes the member
    /// `node_id` the only voter. It can be repeated after a crash.
    pub async fn begin_after(
        &self,
        applied: state_machine::Position,
        node_id: u64,
        info: MemberInfo,
    ) -> io::Result<()> {
        let voters = vec![BTreeSet::from([node_id])];
        let membership = Membership::new(voters, BTreeMap::from([(node_id, info)]));
        let entry = Entry {
            log_id: log_id(applied.term, applied.index + 1),
            payload: EntryPayload::Membership(membership.map_err(io::Error::other)?),
        };

        // The log starts right after the state, as if all earlier entries were purged.
        let mut log = self.clone();
        log.purge(log_id(applied.term, applied.index)).await?;

        // Vote in the term of the state, so that the first election has a higher one.
        log.save_vote(&Vote::new(applied.term.into(), node_id))
            .await?;

        log.append([entry], IOFlushed::noop()).await?;
        self.append_synced(&[])?.await
    }

    /// Returns whether the log has every entry since the cluster was created.
    pub fn is_complete(&self) -> bool {
        self.purged().is_none() && self.has_entries()
    }

    /// Raises the term of the vote, as a lost election would. A member that takes over the state of that term must
    /// not acknowledge the entries of an earlier leader.
    pub async fn raise_term(&self, term: u64, node_id: u64) -> io::Result<()> {
        if self
            .vote()
            .is_some_and(|vote| vote.leader_id.term.0 >= term)
        {
            return Ok(());
        }
        self.clone()
            .save_vote(&Vote::new(term.into(), node_id))
            .await
    }

    /// Lets the log continue after a state that came from another member, and that ends at `applied`.
    pub async fn continue_after(&self, applied: state_machine::Position) -> io::Result<()> {
        if self.holds(applied) {
            return Ok(());
        }

        // The log lacks the last entry of the state. So the state covers all committed entries of the log, and the others
        // can never be committed. Drop them all.
        let mut log = self.clone();
        let id = log_id(applied.term, applied.index);
        log.truncate_after(Some(id)).await?;
        log.purge(id).await?;
        self.append_synced(&[])?.await
    }

    /// Returns the number of the segment that gets the next records.
    pub(crate) fn active_segment(&self) -> u32 {
        self.shared.wal.end().segment()
    }

    /// See [`Wal::verify_after`].
    pub(crate) fn verify_after(&self, segment: u32) -> io::Result<Option<u32>> {
        self.shared.wal.verify_after(segment)
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.shared.segment_bytes
    }

    /// See [`Wal::retire_files`].
    pub(crate) fn retire_files(&self) -> io::Result<u32> {
        self.shared.wal.retire_files()
    }

    /// Releases the segments before `segment`, the number that [`retire_files`](Self::retire_files) has returned.
    ///
    /// `last` is the index of their last entry. If that is not purged yet, this does nothing and returns false.
    pub(crate) fn release_retired(&self, last: u64, segment: u32) -> io::Result<bool> {
        let mut state = self.state();
        let Some(purged) = state.index.purged.filter(|id| id.index() >= last) else {
            return Ok(false);
        };

        // Those segments may also have void entries, which a truncation has dropped. An idle cluster would never purge
        // their indexes, so they must not keep a segment.
        state.index.forget_void(segment);
        self.release(&mut state, purged).map(|()| true)
    }

    /// See [`Wal::has_deleted`].
    pub(crate) fn has_deleted(&self, before_segment: u32) -> io::Result<bool> {
        self.shared.wal.has_deleted(before_segment)
    }

    /// Writes the record of a purge up to `id`, and releases the segments that are no longer needed.
    fn release(&self, state: &mut State, id: LogId) -> io::Result<()> {
        let owner = state.index.owner.map(|owner| codec::encode(&owner));
        let vote = state.index.vote;
        let vote = vote.map(|vote| (vote.leader_id.term.0, codec::encode_vote(vote)));

        // The released segments may hold the only copies of the owner, the vote and the commit index. Repeat them.
        let mut records = vec![mark(record::PURGE, id)];
        if let Some(owner) = &owner {
            records.push(data(record::OWNER, 0, owner));
        }
        if let Some((term, vote)) = &vote {
            records.push(data(record::VOTE, *term, vote));
        }
        if let Some(committed) = state.index.committed {
            records.push(mark(record::COMMITTED, committed));
        }

        let done = self.after_sync(None, drop);
        let appended = self.shared.wal.append(&records, Some(done));
        let positions = appended.map_err(io::Error::other)?;

        // The new records may span two segments, so keep everything from the first record on.
        if let Some(first) = positions.first() {
            let needed = state.index.oldest_needed(first.segment());
            self.shared.wal.release(needed);
        }
        Ok(())
    }

    /// Queues records that nobody waits for. Returns their positions.
    fn append_unsynced(&self, records: &[RecordRef<'_>]) -> io::Result<Vec<RecordPosition>> {
        let appended = self.shared.wal.append(records, None);
        appended.map_err(io::Error::other)
    }

    /// Queues records. The future completes when they, and all earlier ones, are durable. So it serves as a plain sync if
    /// there are no records.
    fn append_synced(
        &self,
        records: &[RecordRef<'_>],
    ) -> io::Result<impl Future<Output = io::Result<()>> + Send + use<>> {
        self.append_promising(records, None)
    }

    /// Like [`append_synced`](Self::append_synced), and copies the seal `promised` to its file after the sync.
    fn append_promising(
        &self,
        records: &[RecordRef<'_>],
        promised: Option<Seal>,
    ) -> io::Result<impl Future<Output = io::Result<()>> + Send + use<>> {
        let (synced, wait) = tokio::sync::oneshot::channel();
        let done = self.after_sync(promised, move |result| {
            let _ = synced.send(result);
        });

        let appended = self.shared.wal.append(records, Some(done));
        appended.map_err(io::Error::other)?;

        Ok(async move {
            wait.await
                .unwrap_or_else(|_| Err(io::Error::other("the log was closed")))
        })
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Reader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.state();
        Ok(LogState {
            last_purged_log_id: state.index.purged,
            last_log_id: state.index.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Reader {
        Reader::new(self.clone())
    }

    /// Stores a vote, and returns when its term and its candidate survive a crash. A member that forgot them could vote
    /// twice in a term.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        failpoint!(LogVoteBefore);
        if let Some(timing) = self.shared.timing.get() {
            timing.voted(
                vote.leader_id.term.0,
                vote.leader_id.voted_for,
                vote.committed,
            );
        }

        let synced = {
            let mut state = self.state();
            let old_vote = state.index.vote;
            if let Some(old) = old_vote {
                invariants::check_vote(old, *vote);
            }

            let payload = codec::encode_vote(*vote);
            let records = [data(record::VOTE, vote.leader_id.term.0, &payload)];

            // openraft saves a vote again when its candidate has won. That news need not survive a crash, and the sync
            // of the winner's first entry includes it. Not waiting saves two of the five syncs of a failover.
            let is_same_candidate = old_vote.is_some_and(|old| old.leader_id == vote.leader_id);
            let synced = if is_same_candidate {
                self.append_unsynced(&records)?;
                None
            } else {
                let last = state.index.last().map(position);
                Some(self.append_promising(&records, Some(Seal { vote: *vote, last }))?)
            };

            state.index.vote = Some(*vote);
            synced
        };

        bug!(UnsyncedVote, return Ok(()));
        if let Some(synced) = synced {
            synced.await?;
        }
        failpoint!(LogVoteAfter);
        Ok(())
    }

    /// Stores the commit index, without a sync. If a crash loses it, the leader sends it again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(id) = committed else { return Ok(()) };
        let before = self.state().index.committed.replace(id);

        // The first commit of a leader ends the elections, so their timeout can shrink again.
        let has_new_leader =
            before.is_none_or(|before| before.committed_leader_id() != id.committed_leader_id());
        if has_new_leader && let Some(timing) = self.shared.timing.get() {
            timing.leader_works();
        }

        self.append_unsynced(&[mark(record::COMMITTED, id)])?;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let committed = self.committed();
        Ok(committed.map(|entry| log_id(entry.term, entry.index)))
    }

    /// Queues entries, which can be read at once. `callback` runs after their sync, and only then do they count for a
    /// majority.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        failpoint!(LogAppendBefore);

        // Turn each entry into a record.
        let entries: Vec<Entry> = entries.into_iter().collect();
        let payloads: Vec<_> = entries.iter().map(codec::payload_of).collect();
        let records: Vec<RecordRef<'_>> = entries
            .iter()
            .zip(&payloads)
            .map(|(entry, (kind, payload))| RecordRef {
                payload,
                ..mark(*kind, entry.log_id)
            })
            .collect();

        // After the sync, this member acknowledges the entries. The seal records that promise.
        let promised = self.vote().zip(entries.last()).map(|(vote, entry)| Seal {
            vote,
            last: Some(position(entry.log_id)),
        });
        let done = self.after_sync(promised, move |result| callback.io_completed(result));
        #[cfg(feature = "failpoints")]
        let done: Done = if failpoint::is_on(Switch::EarlyAck) {
            done(Ok(()));
            Box::new(drop)
        } else {
            done
        };

        // Queue the records. The lock is held until the index has them, so that no seal sees one without the other.
        let mut state = self.state();
        let has_entries = state.index.next() > state.index.first();
        if has_entries {
            let indexes = records.iter().map(|record| record.index);
            invariants::check_append(state.index.next(), indexes);
        }
        let appended = self.shared.wal.append(&records, Some(done));
        let positions = appended.map_err(io::Error::other)?;
        debug_assert_eq!(
            positions.len(),
            entries.len(),
            "each entry must have a position"
        );

        // Make the entries readable.
        for (entry, position) in entries.into_iter().zip(positions) {
            state.index.push(entry.log_id, position);
            state.cached_bytes += size_of(&entry);
            state.cache.push_back(entry);
        }

        // Keep only the newest entries in memory.
        while state.cached_bytes > CACHE_BYTES
            && let Some(oldest) = state.cache.pop_front()
        {
            state.cached_bytes -= size_of(&oldest);
        }
        state.check_cache();

        failpoint!(LogAppendAfter);
        Ok(())
    }

    /// Drops the entries after `last`, or all entries. The files keep them, and a record declares them void.
    ///
    /// It waits for the sync, so that a crash cannot bring the dropped entries back.
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let synced = {
            let mut state = self.state();
            let old_end = state.index.next();
            state.index.truncate_after(last.map(|id| id.index()));

            // The cache ends where the log ends, so it loses as many entries.
            for _ in state.index.next()..old_end {
                match state.cache.pop_back() {
                    Some(gone) => state.cached_bytes -= size_of(&gone),
                    None => break,
                }
            }
            state.check_cache();

            // The index 0 would keep the first entry, so a payload stands for "all entries".
            let mut truncate = mark(record::TRUNCATE, last.unwrap_or(log_id(0, 0)));
            if last.is_none() {
                truncate.payload = b"all";
            }
            self.append_synced(&[truncate])?
        };
        synced.await
    }

    /// Drops the entries up to `id`, which a snapshot covers.
    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        failpoint!(LogPurgeBefore);
        let mut state = self.state();
        let old_first = state.index.first();
        state.index.purge(id);

        // The cache must not reach back further than the log.
        let held = usize::try_from(state.index.next() - state.index.first()).unwrap_or(usize::MAX);
        while state.cache.len() > held
            && let Some(gone) = state.cache.pop_front()
        {
            state.cached_bytes -= size_of(&gone);
        }
        tracing::debug!(from = old_first, to = state.index.first(), "log purged");

        self.release(&mut state, id)?;
        failpoint!(LogPurgeAfter);
        Ok(())
    }
}

/// Returns a record that has a payload, and names no entry.
fn data(kind: u8, term: u64, payload: &[u8]) -> RecordRef<'_> {
    RecordRef {
        kind,
        term,
        index: 0,
        payload,
    }
}

/// Returns a record that names an entry, and has no payload.
fn mark(kind: u8, id: LogId) -> RecordRef<'static> {
    RecordRef {
        kind,
        term: id.committed_leader_id().term.0,
        index: id.index(),
        payload: &[],
    }
}
