//! Checks whether a write, an entry or a snapshot fits on this member.
//!
//! A leader rejects writes before they are queued, so they certainly have no effect. A follower accepts
//! all entries until its reserve is nearly used up. Then it rejects entries with commands, and gets
//! them again later. Votes, heartbeats and membership changes go into the log file that is
//! allocated already.
//!
//! A follower may have less space than the leader. Deletes must still bring it back:
//!
//! - It rejects entries that add data a little earlier, so that it keeps room for a snapshot.
//! - The leader's deletes keep no values in a history.
//! - When the data has shrunk, the leader [sends a snapshot](crate::housekeeping::reclaim) in place of the
//!   entries that do not fit.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{Error, protocol::Command, types::Problem};
use openraft::EntryPayload;
use parking_lot::Mutex;
use raftnoded_base::{
    limits::Scale,
    process::{
        disk::{Disk, Level},
        thresholds::{reserve, snapshot},
    },
};
use raftnoded_state::state_machine::{self, Action, Class};

use super::{
    capacity::GRACE,
    memory::{MemorySpace, Reservation},
    policy::{self, Accepts, Full, HANG_TIMEOUT, Verdict},
    problems,
};
use crate::{
    storage::log::LogStore,
    types::{Entry, Proposal},
};

/// When a client should retry during a handover.
const HANDING_OVER: Duration = Duration::from_millis(20);

/// An entry takes room in the log, and again in the snapshot.
const COPIES: u64 = 2;

/// The last result of the [monitor](crate::housekeeping::monitor).
#[derive(Default)]
pub(crate) struct Published {
    pub accepts: Accepts,
    /// Why this member rejects other writes.
    pub problem: Option<Problem>,
    /// Whether this member leads, and another voter lacks room for the data.
    pub follower_lacks_room: bool,
}

/// The free disk space and memory of this member, and the writes that it accepts.
pub struct FreeSpace {
    disk: Arc<Disk>,
    log: LogStore,
    memory: MemorySpace,
    /// Tells commands that add data from those that free space.
    adds_data: fn(&Command) -> bool,
    published: Mutex<Published>,
    snapshot_postponed: AtomicBool,
    /// Whether the store waits for disk space.
    store_waits: AtomicBool,
    /// Whether the disk is short only until the space of deleted data is back.
    is_freeing_disk: AtomicBool,
    /// The disk space that the next snapshot or flush takes.
    persist_bytes: AtomicU64,
    /// The free space that a second copy of the store still needs, or 0 without peers.
    copy_bytes: AtomicU64,
    /// The disk space that accepted entries are going to take, and that the last measurement lacks.
    pending_bytes: AtomicU64,
    /// The size of the last installed snapshot while the disk has no room for entries, and `u64::MAX` otherwise.
    futile_snapshot: AtomicU64,
    /// The scale of the smallest voter.
    scale: AtomicU64,
    /// Since when this member leads, and a voter is full.
    full_since: Mutex<Option<Instant>>,
}

impl FreeSpace {
    pub fn new(
        disk: Arc<Disk>,
        log: LogStore,
        memory: MemorySpace,
        adds_data: fn(&Command) -> bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            scale: AtomicU64::new(memory.scale().get()),
            full_since: Mutex::default(),
            disk,
            log,
            memory,
            adds_data,
            published: Mutex::default(),
            snapshot_postponed: AtomicBool::new(false),
            store_waits: AtomicBool::new(false),
            is_freeing_disk: AtomicBool::new(false),
            persist_bytes: AtomicU64::new(0),
            copy_bytes: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
            futile_snapshot: AtomicU64::new(u64::MAX),
        })
    }

    pub fn memory(&self) -> &MemorySpace {
        &self.memory
    }

    pub(crate) fn disk(&self) -> Arc<Disk> {
        Arc::clone(&self.disk)
    }

    /// Returns the memory that a history or an undo may take for the next write.
    pub fn room(&self) -> u64 {
        if self.is_full() {
            0
        } else {
            let disk = self
                .disk
                .spare()
                .saturating_sub(self.disk.threshold(reserve::KEPT));
            self.memory.room().min(disk)
        }
    }

    /// Like [`room`](Self::room), for a write that adds no data. It must also free space on a full follower.
    pub fn room_for_delete(&self) -> u64 {
        if !self.must_free() {
            return self.room();
        }
        // A disk that is full for a moment must not end a history.
        match self.full_since.lock().is_none_or(|it| it.elapsed() < GRACE) {
            true => self.memory.room_for_moving(
                self.disk
                    .free()
                    .saturating_sub(self.disk.threshold(reserve::KEPT)),
            ),
            false => 0,
        }
    }

    /// Returns whether a voter is full, so that deletes must free space.
    fn must_free(&self) -> bool {
        let published = self.published.lock();
        published.problem.is_some() || published.follower_lacks_room
    }

    /// Returns whether a delete that has `copied` some bytes to a history may copy `more`.
    ///
    /// A large one must not make the disk low. A small one always may, because the history ends where copying stops.
    pub fn can_keep(&self, copied: u64, more: u64) -> bool {
        let is_small = copied.saturating_add(more) <= self.disk.threshold(reserve::SMALL_COPY);
        !self.must_free() && (is_small || !self.is_low_after(more))
    }

    /// Returns whether the disk would be low after this many more bytes.
    fn is_low_after(&self, bytes: u64) -> bool {
        self.disk.spare() < bytes.saturating_add(self.disk.threshold(reserve::LOW))
    }

    /// Returns the largest scale that all voters can afford.
    pub fn scale(&self) -> Scale {
        Scale::new(self.scale.load(Relaxed))
    }

    /// Returns the most that histories may have to give up soon.
    pub fn shortage(&self) -> state_machine::Shortage {
        match self.is_full() {
            true => state_machine::Shortage::new(u64::MAX, true),
            false => self.memory.shortage(),
        }
    }

    /// Checks that an undo fits. Returns whether the history also has room to record it.
    pub fn admit_undo(&self, needs: &state_machine::UndoNeeds) -> Result<bool, Error> {
        if needs.is_small() {
            return Ok(true);
        }
        self.accepts(Class::Data)?;
        let bytes = needs.value_bytes.saturating_add(needs.recorded);
        if self.disk.spare() < bytes.saturating_add(self.disk.threshold(reserve::KEPT)) {
            let reason = "its disk has no room for the values of this undo".to_owned();
            return Err(Error::ReadOnly { reason });
        }
        self.memory.admit_undo(needs)
    }

    fn is_full(&self) -> bool {
        self.published.lock().problem.is_some()
    }

    /// Returns how full this member is, for the leader.
    pub fn level(&self) -> Level {
        self.disk_level().max(self.memory.level())
    }

    /// Returns whether a follower has room for these entries, and counts them if so. The leader has committed those up
    /// to an index.
    pub(crate) fn can_store(&self, entries: &[Entry], committed: Option<u64>) -> bool {
        let mut commands = entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(command) => Some((entry.log_id.index(), command)),
            _ => None,
        });
        if self.disk_level() == Level::Exhausted {
            return commands.next().is_none();
        }
        let bytes = commands.clone().map(|(_, it)| it.0.len() as u64).sum();
        let is_needed = |index| Some(index) > committed && self.memory.is_needed_for(index);
        let fits = (self.has_disk_for_entries(bytes) && !self.memory.is_above_ceiling())
            || (commands.find(|(_, command)| self.grows_with(command)))
                .is_none_or(|(index, _)| is_needed(index));
        if fits {
            self.pending_bytes.fetch_add(COPIES * bytes, Relaxed);
        }
        fits
    }

    fn has_disk_for_entries(&self, bytes: u64) -> bool {
        // A follower that lags gets many entries at once, between two measurements.
        let (disk, pending) = (&self.disk, self.pending_bytes.load(Relaxed));
        let keeps_reserve = disk.spare() >= disk.threshold(reserve::FULL).saturating_add(pending);
        // A compaction may wait, but a member without room for a snapshot could never free space again.
        let kept = self.persist_bytes.load(Relaxed) + disk.threshold(reserve::KEPT);
        (disk.level() < Level::Full && keeps_reserve)
            || disk.free() >= kept + pending + COPIES * bytes
    }

    /// Notes that the leader's snapshot of this size is installed.
    pub(crate) fn note_snapshot(&self, bytes: u64) {
        self.futile_snapshot.store(bytes, Relaxed);
    }

    /// Returns the required free space if this follower should decline a snapshot. It declines while it has no room for
    /// entries, unless the snapshot is smaller than the last one. Otherwise it would install snapshots in a loop.
    pub(crate) fn lacks_for_snapshot(&self, bytes: u64) -> Option<u64> {
        let futile = self.futile_snapshot.load(Relaxed);
        let is_futile =
            bytes >= futile - snapshot::SHRINKAGE.of(futile) && !self.has_disk_for_entries(0);
        is_futile.then(|| bytes.saturating_add(self.disk.threshold(reserve::KEPT)))
    }

    fn grows_with(&self, command: &Proposal) -> bool {
        match state_machine::Proposal::decode(&command.0).map(|it| it.action) {
            Ok(Action::Write { command, .. }) => (self.adds_data)(&command),
            Ok(Action::Upkeep(_)) | Err(_) => false,
        }
    }

    /// Returns how full this member's disk is. If the log or the store has found no space, it counts
    /// as exhausted, whatever the file system reports.
    pub(crate) fn disk_level(&self) -> Level {
        if self.log.is_space_low() || self.store_waits.load(Relaxed) {
            Level::Exhausted
        } else {
            self.disk.level()
        }
    }

    /// Returns the size above which caches must stop growing, if this disk or that of a follower is low.
    pub(crate) fn tolerated_caches(&self, is_follower_low: bool) -> Option<u64> {
        let disk = &self.disk;
        let small = disk.threshold(reserve::TOLERATED_CACHES);
        match disk.level() {
            Level::Low if disk.spare() < disk.threshold(reserve::AWAIT_EVICTION) => Some(small),
            Level::Ok | Level::Low => is_follower_low.then_some(small),
            // A write that the eviction cannot save is refused at once.
            Level::Full | Level::Exhausted => disk.lacking().map(|bytes| bytes.max(small)),
        }
    }

    /// Returns whether the disk is short, and histories can free what it lacks.
    pub(crate) fn histories_can_free_disk(&self) -> bool {
        // Data in memory is in the last snapshot, and has room for the next one.
        let copies = if self.memory.usage().is_some() {
            COPIES
        } else {
            1
        };
        let lacking = self.disk.lacking();

        lacking.is_some_and(|bytes| bytes.max(1) <= copies * self.memory.deleted().in_histories)
    }

    pub(crate) fn set_freeing_disk(&self, is_freeing: bool) {
        self.is_freeing_disk.store(is_freeing, Relaxed);
    }

    fn is_freeing_disk(&self) -> bool {
        self.is_freeing_disk.load(Relaxed)
    }

    /// Returns whether the disk is short only because of deleted data, which is still in a history or in old files.
    fn is_short_for_deleted(&self) -> bool {
        self.is_freeing_disk() || self.histories_can_free_disk()
    }

    /// Returns whether writes should wait until deleted data has left the disk, because they would soon fail.
    pub fn disk_awaits_deleted(&self) -> bool {
        let is_nearly_full = self.disk.spare() < self.disk.threshold(reserve::AWAIT_DELETED);
        (is_nearly_full || self.is_full()) && self.is_short_for_deleted()
    }

    /// Returns whether writes are refused for a disk that has only just become full.
    pub(crate) fn is_newly_full(&self) -> bool {
        (self.is_full() || self.disk.level() >= Level::Full)
            && self.memory.level() < Level::Full
            && self.full_since.lock().is_none_or(|it| it.elapsed() < GRACE)
    }

    /// Returns the bytes that fit on the disk before it counts as low.
    pub(crate) fn spare_disk(&self) -> u64 {
        match self.disk_level() {
            Level::Ok => (self.disk.spare()).saturating_sub(self.disk.threshold(reserve::LOW)),
            _ => 0,
        }
    }

    /// Asks the file system whether this many more bytes fit.
    pub fn has(&self, bytes: u64) -> bool {
        self.disk.has_room(bytes)
    }

    /// Checks whether a leader accepts a write that may add this many bytes.
    pub fn admit(&self, bytes: u64, class: Class) -> Result<(), Error> {
        self.memory.admit(bytes, class)?;
        self.accepts(class)
    }

    /// Like [`admit`](Self::admit), and counts the bytes until the result is dropped. `None` adds nothing.
    pub fn reserve(
        &self,
        bytes: Option<u64>,
        class: Class,
    ) -> Result<Option<Reservation<'_>>, Error> {
        let reserved = bytes.map(|it| self.memory.reserve(it, class)).transpose()?;
        self.accepts(class)?;
        if class == Class::Data && self.disk.spare() < self.disk.threshold(reserve::BRAKE) {
            return Err(about_to_hand_over());
        }
        Ok(reserved)
    }

    /// Checks the last decision of the leader, and its own disk.
    pub fn accepts(&self, class: Class) -> Result<(), Error> {
        let level = self.disk_level();
        let published = self.published.lock();
        match policy::judge(
            published.accepts,
            class,
            level,
            self.disk.free(),
            self.disk.reserve(),
        ) {
            Verdict::Accept => Ok(()),
            Verdict::Retry => Err(about_to_hand_over()),
            Verdict::Reject => {
                let problem = published
                    .problem
                    .clone()
                    .unwrap_or_else(|| self.full_disk());
                Err(Error::ReadOnly {
                    reason: problem.message,
                })
            }
        }
    }

    /// Returns why this member rejects writes, if it does.
    pub fn read_only(&self) -> Option<Problem> {
        // Writes only wait while the leader frees deleted data.
        if self.disk_level() == Level::Full
            && self.memory.level() < Level::Full
            && self.is_short_for_deleted()
        {
            return None;
        }

        match policy::full_part(self.disk_level(), self.memory.level()) {
            Some(Full::Disk) => Some(self.full_disk()),
            Some(Full::Memory) => Some(self.memory.full()),
            Some(Full::OtherVoters) | None => self.published.lock().problem.clone(),
        }
    }

    /// Returns the problems with disk space and memory.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        if let Some(problem) = self.read_only() {
            found.push(problem);
        } else if self.disk_level() == Level::Low {
            // The leader frees this space by itself, so no operator has to act.
            found.extend((!self.is_short_for_deleted()).then(|| problems::disk_low(&self.disk)));
        } else if let Some(needed) = self.lacks_for_copy().filter(|_| !self.is_freeing_disk()) {
            found.push(problems::no_room_for_copy(&self.disk, needed));
        }
        found.extend(self.memory.low());
        let waiting = self.log.waiting();
        if waiting >= HANG_TIMEOUT {
            found.push(problems::disk_hangs(waiting));
        }
        if self.snapshot_postponed.load(Relaxed) && self.disk_level() < Level::Full {
            found.push(problems::snapshot_postponed(&self.disk));
        }
        found
    }

    /// Returns the required free space if the store could not be replaced by that of another member.
    fn lacks_for_copy(&self) -> Option<u64> {
        let needed = self.copy_bytes.load(Relaxed) + self.disk.threshold(reserve::EXHAUSTED);
        (self.disk.free() < needed).then_some(needed)
    }

    /// Returns how much smaller the store must become to have room for its copy. Each byte that it loses is also free.
    pub(crate) fn excess_for_copy(&self) -> Option<u64> {
        let needed = self.lacks_for_copy()?;
        Some(needed.saturating_sub(self.disk.free()).div_ceil(2))
    }

    /// Returns whether only deleted data takes the room for a copy of the store.
    pub(crate) fn awaits_room_for_copy(&self) -> bool {
        self.is_freeing_disk() && self.lacks_for_copy().is_some()
    }

    /// Returns whether the disk has all the room that this member may need.
    pub fn has_ample_disk(&self) -> bool {
        self.disk.level() == Level::Ok && self.lacks_for_copy().is_none()
    }

    pub(crate) fn set_copy_bytes(&self, bytes: u64) {
        self.copy_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn set_snapshot_postponed(&self, postponed: bool) {
        self.snapshot_postponed.store(postponed, Relaxed);
    }

    /// Describes a disk that is full.
    pub(crate) fn full_disk(&self) -> Problem {
        if self.log.is_space_low() {
            problems::log_waits(&self.disk)
        } else if self.store_waits.load(Relaxed) {
            problems::store_waits(&self.disk)
        } else {
            problems::disk_full(&self.disk)
        }
    }

    /// Updates the measurements before a decision.
    pub(crate) fn refresh(&self, store_waits: bool) {
        self.store_waits.store(store_waits, Relaxed);
        if self.has_disk_for_entries(0) {
            self.futile_snapshot.store(u64::MAX, Relaxed);
        }
        self.memory.check();
    }

    /// Applies a decision to all later writes.
    pub(crate) fn publish(&self, next: Published) {
        let mut published = self.published.lock();
        match (&published.problem, &next.problem) {
            (None, Some(problem)) => tracing::warn!(reason = problem.message, "taking no writes"),
            (Some(_), None) => tracing::info!("taking writes again"),
            _ => {}
        }
        self.memory.set_cluster_full(next.problem.is_some());
        *published = next;
    }

    /// Updates what follows from the space of all voters. `scale` is that of the smallest one.
    pub(crate) fn note_voters(&self, scale: u64) {
        let must_free = self.must_free();
        let mut since = self.full_since.lock();
        *since = must_free.then(|| since.unwrap_or_else(Instant::now));
        self.scale.store(scale, Relaxed);
    }

    /// Keeps room on the disk for the next snapshot or flush, and for a compaction.
    pub(crate) fn keep_store_room(&self, persist_bytes: u64, compaction_bytes: u64) {
        self.persist_bytes.store(persist_bytes, Relaxed);
        self.disk.set_store_room(persist_bytes + compaction_bytes);
    }

    /// Returns the disk space that accepted entries are going to take.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Relaxed)
    }

    /// Replaces the pending bytes that were `counted` before a measurement by those that it has `missed`. Entries that
    /// have arrived since still count.
    pub(crate) fn settle_pending(&self, counted: u64, missed: u64) {
        self.pending_bytes.fetch_add(missed, Relaxed);
        self.pending_bytes.fetch_sub(counted, Relaxed);
    }
}

fn about_to_hand_over() -> Error {
    Error::Overloaded {
        reason: "its disk is full, and another member is about to lead".to_owned(),
        retry_after: HANDING_OVER,
    }
}
