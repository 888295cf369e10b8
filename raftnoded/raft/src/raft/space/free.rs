//! Which writes a leader accepts when disks or memory are full or a disk hangs, and who should lead then.
//!
//! Followers report their disk [`Level`] with each reply. From that and its own level, the leader
//! decides:
//!
//! - If its own disk is full and a majority has space, it hands leadership over.
//! - Otherwise, if its own disk is full or those of a majority are, it accepts only writes that
//!   free space, such as deletes, and those whose [`Class`] has an overdraft. It comes out of the disk reserve.
//! - If even the reserve of its own disk or of a majority is nearly used up, it accepts nothing.
//!
//! It rejects writes before they are queued, so they certainly have no effect. A follower accepts
//! all entries until its reserve is nearly used up. Then it rejects entries with commands, and gets
//! them again later. Votes, heartbeats and membership changes go into the log file that is
//! allocated already.
//!
//! A follower may have less space than the leader. Deletes must still bring it back:
//!
//! - It rejects entries that add data a little earlier, so that it keeps room for a snapshot.
//! - The leader's deletes keep no values in a history.
//! - When the data has shrunk, the leader [sends a snapshot](super::reclaim) in place of the entries that do not fit.
//!
//! Full memory counts as a full disk, see [`MemorySpace`].
//!
//! A disk that hangs does not fail a write; it never returns. A leader whose log write takes longer
//! than [`HANG_TIMEOUT`] hands leadership over, too.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytesize::ByteSize;
use common::{Error, protocol::Command, types::Lag};
use openraft::EntryPayload;
use parking_lot::Mutex;

use super::{
    memory::Reservation,
    voters::{GRACE, Pressure},
};
use crate::{
    limits::Scale,
    process::{
        disk::{Disk, Level},
        tasks,
    },
    raft::{
        Consensus, MemorySpace,
        log::LogStore,
        types::{Entry, Proposal},
    },
    state_machine::Class,
    state_machine::{self, Action},
};

/// The interval between two decisions. The reserve has room for what is written in between.
const DECIDE_EVERY: Duration = Duration::from_millis(200);

/// A disk hangs if one write or sync takes longer.
const HANG_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader's memory must be full before another member should lead. With equal limits, the
/// followers become full a moment later.
const MEMORY_GRACE: Duration = Duration::from_secs(2);

/// When a client should retry during a handover.
const HANDING_OVER: Duration = Duration::from_millis(20);

/// The pause between two handovers. It doubles, up to the maximum.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// An entry takes room in the log, and again in the snapshot.
const COPIES: u64 = 2;

/// The writes that a leader accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Accepts {
    All,
    /// Nothing until another member leads.
    HandingOver,
    /// Writes that free space, or that have an overdraft.
    Deletes,
    Nothing,
}

/// The free disk space and memory of this member, and the writes that it accepts.
pub struct FreeSpace {
    disk: Arc<Disk>,
    log: LogStore,
    memory: MemorySpace,
    /// Tells commands that add data from those that free space.
    adds_data: fn(&Command) -> bool,
    /// The writes that this member accepts as a leader, and why it rejects others.
    accepts: Mutex<(Accepts, String)>,
    snapshot_postponed: AtomicBool,
    /// Whether the store waits for disk space.
    store_waits: AtomicBool,
    /// The disk space that the next snapshot or flush takes.
    pub(super) persist_bytes: AtomicU64,
    /// The disk space that accepted entries are going to take, and that the last measurement lacks.
    pub(super) pending_bytes: AtomicU64,
    /// Whether this member leads, and another one [lacks room](Consensus::lacks_room).
    follower_lacks_room: AtomicBool,
    /// The size of the last installed snapshot while the disk has no room for entries, and `u64::MAX` otherwise.
    futile_snapshot: AtomicU64,
    /// The scale of the smallest voter.
    pub(super) scale: AtomicU64,
    pub(super) pressure: Mutex<Pressure>,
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
            pressure: Mutex::default(),
            disk,
            log,
            memory,
            adds_data,
            accepts: Mutex::new((Accepts::All, String::new())),
            snapshot_postponed: AtomicBool::new(false),
            store_waits: AtomicBool::new(false),
            persist_bytes: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
            follower_lacks_room: AtomicBool::new(false),
            futile_snapshot: AtomicU64::new(u64::MAX),
        })
    }

    pub fn memory(&self) -> &MemorySpace {
        &self.memory
    }

    pub(super) fn disk(&self) -> Arc<Disk> {
        Arc::clone(&self.disk)
    }

    /// Returns the memory that a history or an undo may take for the next write.
    pub fn room(&self) -> u64 {
        if self.is_full() {
            0
        } else {
            let disk = self.disk.spare().saturating_sub(self.disk.reserve() / 2);
            self.memory.room().min(disk)
        }
    }

    /// Like [`room`](Self::room), for a write that adds no data. It must also free space on a full follower.
    pub fn room_for_delete(&self) -> u64 {
        if !self.must_free() {
            return self.room();
        }
        // A disk that is full for a moment must not end a history.
        match self
            .pressure
            .lock()
            .full_since
            .is_none_or(|it| it.elapsed() < GRACE)
        {
            true => self
                .memory
                .room_for_moving(self.disk.free().saturating_sub(self.disk.reserve() / 2)),
            false => 0,
        }
    }

    /// Returns whether a voter is full, so that deletes must free space.
    pub(super) fn must_free(&self) -> bool {
        self.is_full() || self.follower_lacks_room.load(Relaxed)
    }

    /// Returns whether a delete that has `copied` some bytes to a history may copy `more`.
    ///
    /// A large one must not make the disk low. A small one always may, because the history ends where copying stops.
    pub fn can_keep(&self, copied: u64, more: u64) -> bool {
        let is_small = copied.saturating_add(more) <= self.disk.reserve() / 8;
        !self.must_free() && (is_small || !self.is_low_after(more))
    }

    /// Returns whether the disk would be low after this many more bytes.
    fn is_low_after(&self, bytes: u64) -> bool {
        self.disk.spare() < bytes.saturating_add(self.disk.reserve().saturating_mul(2))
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
        if self.disk.spare() < bytes.saturating_add(self.disk.reserve() / 2) {
            let reason = "its disk has no room for the values of this undo".to_owned();
            return Err(Error::ReadOnly { reason });
        }
        self.memory.admit_undo(needs)
    }

    fn is_full(&self) -> bool {
        self.accepts.lock().0 >= Accepts::Deletes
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
        let keeps_reserve = disk.spare() >= disk.reserve().saturating_add(pending);
        // A compaction may wait, but a member without room for a snapshot could never free space again.
        let kept = self.persist_bytes.load(Relaxed) + disk.reserve() / 2;
        (disk.level() < Level::Full && keeps_reserve)
            || disk.free() >= kept + pending + COPIES * bytes
    }

    /// Notes that the leader's snapshot of this size is installed.
    pub(in crate::raft) fn note_snapshot(&self, bytes: u64) {
        self.futile_snapshot.store(bytes, Relaxed);
    }

    /// Returns the required free space if this follower should decline a snapshot. It declines while it has no room for
    /// entries, unless the snapshot is smaller than the last one. Otherwise it would install snapshots in a loop.
    pub(in crate::raft) fn lacks_for_snapshot(&self, bytes: u64) -> Option<u64> {
        let futile = self.futile_snapshot.load(Relaxed);
        let is_futile = bytes >= futile - futile / 32 && !self.has_disk_for_entries(0);
        is_futile.then(|| bytes.saturating_add(self.disk.reserve() / 2))
    }

    fn grows_with(&self, command: &Proposal) -> bool {
        match state_machine::Proposal::decode(&command.0).map(|it| it.action) {
            Ok(Action::Write { command, .. }) => (self.adds_data)(&command),
            Ok(Action::Upkeep(_)) | Err(_) => false,
        }
    }

    /// Returns how full this member's disk is. If the log or the store has found no space, it counts
    /// as exhausted, whatever the file system reports.
    pub(super) fn disk_level(&self) -> Level {
        if self.log.is_space_low() || self.store_waits.load(Relaxed) {
            Level::Exhausted
        } else {
            self.disk.level()
        }
    }

    /// Returns the bytes that fit on the disk before it counts as low.
    pub(crate) fn spare_disk(&self) -> u64 {
        match self.disk_level() {
            Level::Ok => (self.disk.spare()).saturating_sub(self.disk.reserve().saturating_mul(2)),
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
        // A fast writer could use up a small reserve before the next decision.
        if class == Class::Data && self.disk.spare() < self.disk.reserve() / 4 * 3 {
            return Err(about_to_hand_over());
        }
        Ok(reserved)
    }

    /// Checks the last decision of the leader, and its own disk.
    pub fn accepts(&self, class: Class) -> Result<(), Error> {
        let has_space = self.disk_level() < Level::Exhausted;
        let has_overdraft = || {
            let reserve = self.disk.reserve();
            class > Class::Data && self.disk.free() >= reserve - class.overdraft(reserve / 2)
        };
        let (accepts, reason) = &*self.accepts.lock();
        match accepts {
            Accepts::All if has_space => Ok(()),
            Accepts::All | Accepts::HandingOver => Err(about_to_hand_over()),
            Accepts::Deletes if has_space && has_overdraft() => Ok(()),
            Accepts::Deletes | Accepts::Nothing => Err(Error::ReadOnly {
                reason: match reason.is_empty() {
                    true => self.describe(),
                    false => reason.clone(),
                },
            }),
        }
    }

    /// Returns why this member rejects writes, if it does.
    pub fn read_only(&self) -> Option<String> {
        self.own_reason().or_else(|| {
            let (_, reason) = &*self.accepts.lock();
            (!reason.is_empty()).then(|| reason.clone())
        })
    }

    /// Returns what is full on this member, if anything is.
    fn own_reason(&self) -> Option<String> {
        match self.disk_level() >= Level::Full {
            true => Some(self.describe()),
            false => self.memory.read_only(),
        }
    }

    /// Returns the problems that an operator should solve.
    pub fn alarms(&self) -> Vec<String> {
        let mut alarms = Vec::new();
        if let Some(reason) = self.read_only() {
            alarms.push(format!("rejects writes: {reason}"));
        } else if self.disk_level() == Level::Low {
            alarms.push(format!("disk space is low: {}", self.figures()));
        }
        alarms.extend(self.memory.alarms());
        let waiting = self.log.waiting();
        if waiting >= HANG_TIMEOUT {
            alarms.push(format!(
                "the disk hangs: a write to the log has taken {} s so far",
                waiting.as_secs()
            ));
        }
        if self.snapshot_postponed.load(Relaxed) && self.disk_level() < Level::Full {
            alarms.push(format!(
                "no space for a snapshot, so the log grows: {}",
                self.figures()
            ));
        }
        alarms
    }

    pub(crate) fn set_snapshot_postponed(&self, postponed: bool) {
        self.snapshot_postponed.store(postponed, Relaxed);
    }

    fn describe(&self) -> String {
        if self.log.is_space_low() {
            format!("the log has no space for its next file: {}", self.figures())
        } else if self.store_waits.load(Relaxed) {
            format!(
                "the disk is full, and the store waits for space: {}",
                self.figures()
            )
        } else {
            format!("the disk is full: {}", self.figures())
        }
    }

    fn figures(&self) -> String {
        format!(
            "{} of {} are free, {} are needed for snapshots and compactions, and {} are kept in reserve \
             (--disk-reserve)",
            ByteSize(self.disk.free()),
            ByteSize(self.disk.total()),
            ByteSize(self.disk.store_room()),
            ByteSize(self.disk.reserve())
        )
    }

    fn set(&self, accepts: Accepts, reason: String) {
        let rejects = accepts > Accepts::HandingOver;
        let mut current = self.accepts.lock();
        let before = current.0 > Accepts::HandingOver;
        if rejects && !before {
            tracing::warn!(reason, "taking no writes");
        } else if before && !rejects {
            tracing::info!("taking writes again");
        }
        *current = (accepts, reason);
        self.memory.set_cluster_full(rejects);
    }
}

fn about_to_hand_over() -> Error {
    Error::Overloaded {
        reason: "its disk is full, and another member is about to lead".to_owned(),
        retry_after: HANDING_OVER,
    }
}

/// Limits how often leadership is handed over.
#[derive(Default)]
struct Backoff {
    last: Option<Instant>,
    pause: Duration,
}

impl Consensus {
    pub(in crate::raft) fn disk_hangs(&self) -> bool {
        self.log.waiting() >= HANG_TIMEOUT
    }

    /// Returns whether a majority has stored what the disk of this leader still syncs. If all disks are slow, each
    /// handover would only add an election.
    fn have_others_faster_disks(&self) -> bool {
        let lags = self.lags().into_iter();
        let faster = lags.filter(|lag| lag.behind < self.log.waiting() / 2);
        let faster = Vec::from_iter(faster.map(|lag| lag.id));
        crate::raft::witness::is_majority(&self.metrics().membership_config, &faster)
    }

    /// Returns whether a follower lacks room for the data, so that deletes can help it. One that stays exhausted cannot
    /// store even the smallest snapshot.
    pub(super) fn lacks_room(&self, lag: &Lag) -> bool {
        let silence = self.timeouts().silence();
        lag.last_contact.is_some_and(|since| since < silence)
            && match self.peers.disk(lag.id) {
                Level::Ok | Level::Low => self.peers.catch_up(lag.id, |it| it.has_declined()),
                Level::Full | Level::Exhausted => self.peers.is_full_with_reserve(lag.id),
            }
    }

    /// Decides regularly what this member accepts, until consensus stops.
    pub(crate) async fn watch_free_space(self) {
        let mut backoff = Backoff::default();
        let mut had_memory = Instant::now();
        while self.is_running() {
            if self.log.is_space_low() {
                self.log.make_room();
            }
            let store_waits = self.progress.lacks_space.load(Relaxed);
            self.space.store_waits.store(store_waits, Relaxed);
            if self.space.has_disk_for_entries(0) {
                self.space.futile_snapshot.store(u64::MAX, Relaxed);
            }
            self.space.memory.check();
            self.note_capacity();
            // The next snapshot has its room reserved while the previous file is still being freed.
            let has_spare_room =
                self.space.level() == Level::Ok && self.space.has(3 * self.engine.persist_bytes());
            self.progress.has_spare_room.store(has_spare_room, Relaxed);
            self.log.set_spare_room(has_spare_room);
            if self.space.memory.level() < Level::Full {
                had_memory = Instant::now();
            }
            let own = match had_memory.elapsed() < MEMORY_GRACE {
                true => self.space.disk_level(),
                false => self.space.level(),
            };
            let hangs = self.disk_hangs();
            if own < Level::Full && !hangs {
                backoff = Backoff::default();
            }
            let (accepts, reason) = if self.leads() {
                if hangs && self.have_others_faster_disks() {
                    self.begin_hand_over(&mut backoff, "the disk hangs");
                }
                self.decide(own, &mut backoff)
            } else {
                (Accepts::All, String::new())
            };
            self.space.set(accepts, reason);
            // A learner that is too small must not cost the cluster its histories.
            let is_voter = |id| {
                self.metrics()
                    .membership_config
                    .voter_ids()
                    .any(|it| it == id)
            };
            let mut lags = self.lags().into_iter();
            let lacks_room = lags.any(|lag| self.lacks_room(&lag) && is_voter(lag.id));
            self.space.follower_lacks_room.store(lacks_room, Relaxed);
            tokio::time::sleep(DECIDE_EVERY).await;
        }
    }

    /// Starts a handover if it is time for one. Returns whether one is in progress.
    fn begin_hand_over(&self, backoff: &mut Backoff, reason: &str) -> bool {
        let elapsed = backoff.last.map(|at| at.elapsed());
        if elapsed.is_some_and(|elapsed| elapsed < backoff.pause) {
            return elapsed < Some(self.timeouts().handover());
        }
        backoff.last = Some(Instant::now());
        backoff.pause = (backoff.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE);
        tracing::warn!("{reason}: another member should lead");
        let consensus = self.clone();
        tasks::essential("a handover", async move { consensus.hand_over().await });
        true
    }

    fn decide(&self, own: Level, backoff: &mut Backoff) -> (Accepts, String) {
        let membership = self.metrics().membership_config;
        let levels: Vec<(u64, Level)> = membership
            .voter_ids()
            .map(|id| match id == self.id.node {
                true => (id, own),
                false => (id, self.peers.disk(id)),
            })
            .collect();
        let majority = levels.len() / 2 + 1;
        let below = |bound| levels.iter().filter(|(_, level)| *level < bound).count();
        let majority_has_space = below(Level::Full) >= majority;
        if own < Level::Full && majority_has_space {
            return (Accepts::All, String::new());
        }
        if majority_has_space && self.begin_hand_over(backoff, "the disk or memory is full") {
            return match own {
                Level::Exhausted => (Accepts::HandingOver, String::new()),
                _ => (Accepts::All, String::new()),
            };
        }
        let accepts = if own == Level::Exhausted || below(Level::Exhausted) < majority {
            Accepts::Nothing
        } else {
            Accepts::Deletes
        };
        if let Some(reason) = self.space.own_reason() {
            return (accepts, reason);
        }
        let full = levels.iter().filter(|(_, level)| *level >= Level::Full);
        let names = full.map(|(id, _)| match membership.get_node(id) {
            Some(info) => info.name.clone(),
            None => id.to_string(),
        });
        let reason = format!(
            "the disk or memory of {} is full, and {majority} of {} voters must store each write",
            names.collect::<Vec<_>>().join(", "),
            levels.len()
        );
        (accepts, reason)
    }
}
