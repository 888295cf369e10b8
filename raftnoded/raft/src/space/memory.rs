//! How full the memory of a member is, and which writes still fit.
//!
//! The engine counts its bytes, so a delete frees memory at once. The allocator may keep it for a
//! while.
//!
//! The thresholds are in [`data`]. Caches and histories must fit into the *budget*, which is
//! the `--max-memory` of the [smallest voter](crate::housekeeping::voters).
//!
//! Deleted data never costs live data. The thresholds for evictions and for the alarm count only the live data, and
//! writes wait while the leader takes deleted data out of a crowded memory.
//!
//! A full leader still accepts the writes whose [`Class`] has an overdraft. It starts where the data stood when
//! the cluster became full, because the last write or a lowered limit may have left the data far above the limit.
//!
//! A follower stores new data up to a *ceiling* above its limit, which it reaches only if the leader has a higher
//! limit. It then lags, and stays alive. But it stores an entry that no majority takes without it, because deletes
//! would wait behind that forever.
//!
//! The engine does not count views, connections and requests. So the whole process has [thresholds](resident), too.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytesize::ByteSize;
use common::{
    Error,
    types::{Problem, ProblemCode},
};
use parking_lot::Mutex;
use raftnoded_base::{
    engine::Engine,
    limits::{MIN_MEMORY_OVERDRAFT, MIN_OVERSHOOT, OVERDRAFT_DIVISOR, Scale},
    process::{
        disk::Level,
        memory,
        thresholds::{Share, data, resident},
    },
};
use raftnoded_state::state_machine::{self, Class, Deleted, Shortage, UndoNeeds};
use tokio::time::Instant;

/// When a client should retry if earlier writes may fill the memory.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// How long the other members have to commit an entry without this one.
const NEEDED_AFTER: Duration = Duration::from_secs(1);

/// How long a leader may still count as full after its data has shrunk. It waits for the reports of the others.
const SETTLING: Duration = Duration::from_secs(1);

/// How long a measurement of the deleted data is used. Each write may need it, and it reads all histories.
const DELETED_VALID_FOR: Duration = Duration::from_millis(15);

/// The size of an entry or of a change in a history, without its key and value, approximately.
const HEAD_BYTES: u64 = 32;

/// The memory for a member's data.
pub struct MemorySpace {
    engine: Arc<dyn Engine>,
    /// `--max-memory`.
    limit: u64,
    /// The memory into which caches and histories must fit. It is at most the limit.
    budget: AtomicU64,
    /// See [`memory::available`].
    available: u64,
    /// The memory of the process at the last check.
    resident: AtomicU64,
    /// The growth of the writes that were accepted and are not applied yet.
    reserved: AtomicU64,
    /// The size of the data when the cluster became full, while it is full.
    full_at: Mutex<Option<u64>>,
    /// The most memory that the data took at a check.
    peak: AtomicU64,
    /// When the data was last seen [crowded](Self::is_crowded).
    crowded: Mutex<Option<Instant>>,
    /// The last measurement of the deleted data, and its time.
    deleted: Mutex<Option<(Deleted, Instant)>>,
    /// When deleted data was last seen in a crowded memory.
    freeing: Mutex<Option<Instant>>,
    /// The index of the last uncommitted entry that did not fit, and when it first arrived.
    waiting: Mutex<Option<(u64, Instant)>>,
}

/// Memory for one write, until this is dropped.
pub struct Reservation<'a> {
    reserved: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.reserved.fetch_sub(self.bytes, Relaxed);
    }
}

impl MemorySpace {
    pub fn new(engine: Arc<dyn Engine>, limit: u64, available: u64) -> Self {
        Self {
            engine,
            limit,
            budget: AtomicU64::new(limit),
            available,
            resident: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            full_at: Mutex::default(),
            peak: AtomicU64::new(0),
            crowded: Mutex::default(),
            deleted: Mutex::default(),
            freeing: Mutex::default(),
            waiting: Mutex::default(),
        }
    }

    /// Returns the memory that the data takes.
    fn used(&self) -> u64 {
        self.engine.memory_bytes()
    }

    /// Returns the deleted data, as it was a moment ago.
    pub(crate) fn deleted(&self) -> Deleted {
        let known = *self.deleted.lock();
        match known {
            Some((deleted, at)) if at.elapsed() < DELETED_VALID_FOR => deleted,
            _ => self.measure_deleted(),
        }
    }

    fn measure_deleted(&self) -> Deleted {
        // If the state cannot be read, the member stops when it applies the next entry.
        let deleted = state_machine::deleted(&*self.engine).unwrap_or_default();
        *self.deleted.lock() = Some((deleted, Instant::now()));
        deleted
    }

    /// Returns whether the data takes more than this, even after the deleted data is freed.
    fn live_exceeds(&self, bytes: u64) -> bool {
        if self.used() <= bytes {
            return false;
        }
        let deleted = self.deleted();
        !deleted.is_being_freed && self.used().saturating_sub(deleted.in_histories) > bytes
    }

    /// Measures the memory of the process.
    pub fn check(&self) {
        let resident = memory::resident().unwrap_or(0);
        self.resident.store(resident, Relaxed);
        self.peak.fetch_max(self.used(), Relaxed);
    }

    /// Returns about the most memory that the data has taken.
    pub fn peak(&self) -> u64 {
        self.peak.load(Relaxed).max(self.used())
    }

    /// Returns the pools for clients, without borrowed memory.
    pub fn pools(&self) -> memory::Pools {
        memory::Pools::new(self.available, self.limit)
    }

    /// Returns the pools for clients, with the memory that the data can spare now.
    pub fn current_pools(&self) -> memory::Pools {
        let own = self.pools();
        // `ulimit -d` and `-v` count what the allocator keeps, so the data would not get its memory back.
        if memory::mappable() < u64::MAX {
            return own;
        }
        let limit = self.limit.min(memory::default_limit(self.available));
        let free = self.free().saturating_sub(own.peak() as u64);
        let unused = limit.saturating_sub(self.used()).min(free);
        memory::Pools::borrowing(self.available, self.limit, unused)
    }

    fn ceiling(&self) -> u64 {
        self.limit
            .saturating_add(MIN_OVERSHOOT.max(data::OVERSHOOT.of(self.limit)))
    }

    fn data_level(&self) -> Level {
        if self.used() >= data::FULL.of(self.limit) {
            Level::Full
        } else if self.live_exceeds(data::LOW.of(self.limit)) {
            Level::Low
        } else {
            Level::Ok
        }
    }

    fn process_level(&self) -> Level {
        level_of(
            self.resident.load(Relaxed),
            resident::LOW.of(self.available),
            resident::FULL.of(self.available),
        )
    }

    /// Returns how full the memory is. It is never exhausted, because a delete always fits.
    pub fn level(&self) -> Level {
        self.data_level().max(self.process_level())
    }

    /// Returns the memory that the process may still take before it counts as full.
    pub fn free(&self) -> u64 {
        resident::FULL
            .of(self.available)
            .saturating_sub(self.resident.load(Relaxed))
    }

    /// Returns the size of the data and its limit, unless the data is on disk.
    pub(crate) fn usage(&self) -> Option<(u64, u64)> {
        (!self.engine.may_block()).then(|| (self.used(), self.limit))
    }

    /// Returns the scale that this member can afford.
    pub(crate) fn scale(&self) -> Scale {
        Scale::new(memory::factor(self.available, self.limit))
    }

    /// Returns the memory that a full process must free, if less data would help it.
    pub(crate) fn lacking(&self) -> Option<u64> {
        let is_full = self.usage().is_some() && self.process_level() == Level::Full;
        is_full.then(|| {
            self.resident
                .load(Relaxed)
                .saturating_sub(resident::RELIEVED.of(self.available))
        })
    }

    pub(crate) fn set_budget(&self, bytes: u64) {
        self.budget.store(bytes.min(self.limit), Relaxed);
    }

    /// Returns a share of the budget.
    fn of_budget(&self, share: Share) -> u64 {
        share.of(self.budget.load(Relaxed))
    }

    /// Returns the memory that histories may take without causing an alarm.
    pub(super) fn room(&self) -> u64 {
        let data = self.of_budget(data::LOW).saturating_sub(self.used());
        // An engine on disk copies each write several times.
        data.min(self.free()) / if self.engine.may_block() { 4 } else { 1 }
    }

    /// Like [`room`](Self::room), for values that move to a history. Only an engine with files needs `disk` space for it.
    pub(super) fn room_for_moving(&self, disk: u64) -> u64 {
        match self.engine.may_block() {
            true => self.room().min(disk),
            false => self.room(),
        }
    }

    /// Returns the memory that caches and histories should give up. On disk, they take none.
    pub fn shortage(&self) -> Shortage {
        self.is_crowded();
        let budget = self.budget.load(Relaxed);
        if self
            .usage()
            .is_none_or(|(used, _)| used <= data::EVICT.of(budget))
        {
            return Shortage::default();
        }

        // An older measurement could take a large delete for live data.
        let deleted = self.measure_deleted().in_histories;
        shortage(self.used(), deleted, budget)
    }

    /// Returns whether a write should wait until the leader has freed deleted data. `is_refused` says that the write
    /// found no room.
    pub fn awaits_deleted(&self, is_refused: bool) -> bool {
        if self.is_crowded() && !self.engine.may_block() {
            let deleted = self.deleted();
            let tolerated = if is_refused {
                0
            } else {
                self.of_budget(data::TOLERATED_IF_CROWDED)
            };

            if deleted.is_being_freed || deleted.in_histories > tolerated {
                *self.freeing.lock() = Some(Instant::now());
                return true;
            }
        }

        // The leader may refuse writes for a moment after the memory is free again.
        is_refused
            && self
                .freeing
                .lock()
                .is_some_and(|at| at.elapsed() < SETTLING)
    }

    /// Returns whether the data is so near the budget that the next writes could reach it, and notes when it was.
    fn is_crowded(&self) -> bool {
        let is_crowded = self.used() > self.of_budget(data::CROWDED);
        if is_crowded {
            *self.crowded.lock() = Some(Instant::now());
        }
        is_crowded
    }

    /// Returns the size of the caches above which a write should wait for their eviction, if there is one.
    /// `is_refused` says that the write found no room.
    pub fn tolerated_caches(&self, is_refused: bool) -> Option<u64> {
        let is_crowded = self.is_crowded();
        let was_crowded = || {
            self.crowded
                .lock()
                .is_some_and(|at| at.elapsed() < SETTLING)
        };
        match is_refused {
            true => was_crowded().then_some(0),
            false if is_crowded => Some(self.of_budget(data::TOLERATED_IF_CROWDED)),
            // Caches must not take the room of histories.
            false => self
                .live_exceeds(self.of_budget(data::AWAIT_EVICTION))
                .then(|| self.of_budget(data::TOLERATED_CACHES)),
        }
        .filter(|_| !self.engine.may_block())
    }

    /// Checks that a large undo fits. Returns whether its changes fit in the history, too.
    ///
    /// Values only move between the history and their keys. So the undo adds entries, and a change for each key.
    pub(super) fn admit_undo(&self, needs: &UndoNeeds) -> Result<bool, Error> {
        // Returns the memory for further records, without the fixed cost of an empty engine.
        let memory = |records, bytes| {
            self.engine
                .memory_for(records, bytes)
                .saturating_sub(self.engine.memory_for(0, 0))
        };

        // `each` is the average size of an entry or a change, without its value. The keys that the undo deletes free
        // the memory of their entries.
        let each = needs.key_bytes / needs.keys.max(1) + HEAD_BYTES;
        let needed = memory(
            needs.recreated,
            (needs.recreated + needs.keys) * each + needs.copied,
        )
        .saturating_sub(memory(needs.deleted, needs.deleted * each));

        let fits = |bytes: u64, limit: u64| self.used().saturating_add(bytes) <= limit;
        let advice = if fits(needed, data::CROWDED.of(self.limit)) {
            return Ok(true);
        } else if needs.is_partial {
            "the history would lose the rest of the change, so undo all of it at once, or raise --max-memory"
        } else if needs.recreated == needs.keys
            && fits(memory(needs.keys, needs.copied), self.limit)
        {
            // The undo replaces no value, so nothing is lost if it takes the memory of the history.
            return Ok(false);
        } else if needs.recreated < needs.keys {
            "the history would lose the values that it replaces, so raise --max-memory"
        } else {
            "raise --max-memory"
        };

        let reason = format!(
            "memory is too low for this undo: {}; {advice}",
            self.figures()
        );
        Err(Error::ReadOnly { reason })
    }

    /// Returns whether a follower must reject entries that add data.
    pub(crate) fn is_above_ceiling(&self) -> bool {
        self.used() > self.ceiling()
    }

    /// Notes an uncommitted entry that does not fit. Returns whether it has waited for this member.
    pub(crate) fn is_needed_for(&self, index: u64) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.take_if(|(other, _)| *other != index);
        waiting.get_or_insert((index, Instant::now())).1.elapsed() >= NEEDED_AFTER
    }

    /// Checks whether a snapshot with this many records and bytes fits.
    pub(crate) fn admit_snapshot(&self, records: u64, bytes: u64) -> Result<(), String> {
        let needed = self.engine.memory_for(records, bytes);
        if needed <= self.ceiling() {
            return Ok(());
        }
        let (needed, limit) = (ByteSize(needed), ByteSize(self.limit));
        Err(format!(
            "the leader's snapshot needs {needed} of memory, and --max-memory is {limit}"
        ))
    }

    /// Notes whether the cluster rejects new data, for whatever reason.
    pub(super) fn set_cluster_full(&self, is_full: bool) {
        let mut full_at = self.full_at.lock();
        *full_at = (is_full || self.level() == Level::Full).then(|| full_at.unwrap_or(self.used()));
    }

    /// Checks that a write that may add this many bytes fits.
    pub(super) fn admit(&self, bytes: u64, class: Class) -> Result<(), Error> {
        let (used, own_reason) = (self.used(), self.read_only());
        let full_at = || self.full_at.lock().or(own_reason.as_ref().map(|_| used));
        let reason = if class > Class::Data
            && let Some(full_at) = full_at()
        {
            let overdraft = MIN_MEMORY_OVERDRAFT.max(self.limit / OVERDRAFT_DIVISOR);
            let growth = used.saturating_add(bytes).saturating_sub(full_at);
            let is_critical = self.resident.load(Relaxed) >= resident::CRITICAL.of(self.available);
            let fits =
                growth <= class.overdraft(overdraft) && (class == Class::Control || !is_critical);
            (!fits).then(|| format!("its overdraft of memory is used up: {}", self.figures()))
        } else if used.saturating_add(bytes) > self.ceiling() && own_reason.is_none() {
            let (bytes, figures) = (ByteSize(bytes), self.figures());
            Some(format!(
                "this write may take {bytes} of memory, and {figures}"
            ))
        } else {
            own_reason
        };
        reason.map_or(Ok(()), |reason| Err(Error::ReadOnly { reason }))
    }

    /// Like [`admit`](Self::admit), and counts the bytes until the write is applied.
    pub(super) fn reserve(&self, bytes: u64, class: Class) -> Result<Reservation<'_>, Error> {
        self.admit(bytes, class)?;
        let before = self.used() + self.reserved.fetch_add(bytes, Relaxed);
        let reserved = &self.reserved;
        let reservation = Reservation { reserved, bytes };
        if class == Class::Data
            && (before >= data::FULL.of(self.limit) || before + bytes > self.ceiling())
        {
            return Err(Error::Overloaded {
                reason: "earlier writes may fill its memory".to_owned(),
                retry_after: RETRY_AFTER,
            });
        }
        Ok(reservation)
    }

    /// Returns why this member rejects writes that add data, if it does.
    fn read_only(&self) -> Option<String> {
        (self.level() == Level::Full).then(|| self.full().message)
    }

    /// Describes memory that is full.
    pub(crate) fn full(&self) -> Problem {
        let message = format!("memory is full: {}", self.figures());
        Problem::new(ProblemCode::MemoryFull, message)
    }

    /// Reports memory that is low, but not full.
    pub(super) fn low(&self) -> Option<Problem> {
        (self.level() == Level::Low).then(|| {
            let message = format!("memory is low: {}", self.figures());
            Problem::new(ProblemCode::MemoryLow, message)
        })
    }

    fn figures(&self) -> String {
        if self.process_level() > self.data_level() {
            let (resident, available) = (self.resident.load(Relaxed), self.available);
            let (resident, available) = (ByteSize(resident), ByteSize(available));
            return format!("the process takes {resident} of the available {available}");
        }
        let (used, limit) = (ByteSize(self.used()), ByteSize(self.limit));
        format!("the data takes {used} of {limit} (--max-memory)")
    }
}

/// Returns what histories and caches should give up, if the data takes this much of a budget. Histories have `deleted`
/// of it.
pub(crate) fn shortage(used: u64, deleted: u64, budget: u64) -> Shortage {
    let live = used.saturating_sub(deleted);
    let exceeds = |bytes: u64, share: Share| bytes > share.of(budget);

    // The size of histories is an estimate, so they give way a little before the live data would cause an alarm.
    let is_near_alarm = exceeds(used, data::LOW) && exceeds(live, data::AWAIT_EVICTION);
    let evicted = live.checked_sub(data::EVICT.of(budget));

    Shortage {
        bytes: used.saturating_sub(data::TRIM.of(budget)),
        cache_bytes: evicted.map_or(0, |bytes| bytes + data::EVICTION_STEP.of(budget)),
        cache_floor: match exceeds(live, data::CROWDED) {
            true => 0,
            false => data::CACHE_FLOOR.of(budget),
        },
        history_floor: data::TRIM.of(budget) - data::EVICT.of(budget),
        is_urgent: is_near_alarm || exceeds(used, data::CROWDED),
    }
}

fn level_of(bytes: u64, low: u64, full: u64) -> Level {
    match bytes {
        _ if bytes >= full => Level::Full,
        _ if bytes >= low => Level::Low,
        _ => Level::Ok,
    }
}

#[cfg(test)]
mod tests {
    use raftnoded_base::engine::{Batch, Memory};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn space() -> MemorySpace {
        MemorySpace::new(Arc::new(Memory::new()), 10 * MIB, 1000 * MIB)
    }

    /// Replaces the only record by one of this many bytes.
    fn store(space: &MemorySpace, bytes: u64) {
        let mut batch = Batch::new(&*space.engine);
        batch.put(&b"k"[..], vec![0; bytes as usize]);
        space.engine.write(batch.into_writes()).unwrap();
    }

    #[test]
    fn the_level_follows_the_data_and_the_process() {
        let space = space();
        for (bytes, level) in [
            (6, Level::Ok),
            (8, Level::Low),
            (10, Level::Full),
            (1, Level::Ok),
        ] {
            store(&space, bytes * MIB);
            assert_eq!(space.level(), level, "{bytes} MiB");
            assert_eq!(space.low().is_some(), level == Level::Low);
            assert_eq!(space.reserve(1, Class::Data).is_err(), level == Level::Full);
        }
        space.resident.store(900 * MIB, Relaxed);
        assert!(space.read_only().unwrap().contains("the process takes"));
    }

    #[test]
    fn deleted_data_costs_no_cache_a_key_and_goes_before_an_alarm() {
        let of =
            |live: u64, deleted: u64| shortage((live + deleted) * MIB, deleted * MIB, 100 * MIB);

        for deleted in 0..50 {
            assert_eq!(of(60, deleted).cache_bytes, 0);
            assert!(of(85, deleted).cache_floor > 0 && of(85, deleted).is_urgent);
        }
        assert!(of(66, 0).cache_bytes > 0);
        assert!(!of(20, 65).is_urgent && of(20, 75).is_urgent);
    }

    #[test]
    fn the_reserve_starts_where_the_cluster_became_full() {
        let space = space();
        let admitted = || {
            [Class::Data, Class::Lock, Class::Work, Class::Control]
                .map(|it| space.admit(1, it).is_ok())
        };
        for (mebibytes, expected) in [
            (80, [false, true, true, true]),
            (85, [false, false, true, true]),
            (90, [false, false, false, true]),
            (100, [false, false, false, false]),
            (1, [true, true, true, true]),
        ] {
            store(&space, mebibytes * MIB);
            space.set_cluster_full(false);
            assert_eq!(admitted(), expected, "{mebibytes} MiB");
        }
    }

    #[test]
    fn an_undo_takes_the_memory_of_the_history_only_if_no_value_is_lost() {
        let space = space();
        let of_delete = UndoNeeds {
            keys: 2000,
            recreated: 2000,
            ..UndoNeeds::default()
        };
        let of_part = UndoNeeds {
            is_partial: true,
            ..of_delete
        };
        let of_import = UndoNeeds {
            recreated: 0,
            deleted: 2000,
            ..of_delete
        };
        for (kibibytes, expected) in [
            (7000, [Some(true); 3]),
            (8400, [Some(false), None, None]),
            (9000, [None; 3]),
        ] {
            store(&space, kibibytes << 10);
            assert_eq!(
                [of_delete, of_part, of_import].map(|it| space.admit_undo(&it).ok()),
                expected
            );
        }
    }

    #[test]
    fn writes_in_progress_count() {
        let space = space();
        let first = space.reserve(10 * MIB, Class::Data).unwrap();
        assert!(matches!(
            space.reserve(1, Class::Data),
            Err(Error::Overloaded { .. })
        ));
        drop(first);
        assert!(matches!(
            space.reserve(50 * MIB, Class::Data),
            Err(Error::ReadOnly { .. })
        ));
        assert!(space.reserve(1, Class::Data).is_ok());
        assert_eq!(space.reserved.load(Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_that_stays_uncommitted_needs_this_member() {
        let space = space();
        assert!(!space.is_needed_for(7));
        tokio::time::advance(NEEDED_AFTER).await;
        assert!(space.is_needed_for(7));
        assert!(!space.is_needed_for(8));
    }

    #[test]
    fn a_snapshot_may_fill_the_memory_up_to_the_ceiling() {
        let space = space();
        let refusal = space.admit_snapshot(1_000_000, MIB).unwrap_err();
        assert!(refusal.contains("--max-memory"), "{refusal}");
        assert_eq!(space.admit_snapshot(10, 10 * MIB), Ok(()));
    }
}
