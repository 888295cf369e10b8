//! The space of all voters. The smallest one decides how much caches and histories may keep, and the scale of requests.
//!
//! Each member learns the [`Capacity`] of each voter when it checks its links, so a new leader knows them at once.
//!
//! The same data takes the same memory on every member. So a leader that has its data in memory compares its own usage
//! with the smallest limit, and sees the effect of each step at once. All other shortages are measured late, and are
//! called a [`Lack`]. The leader acts once on each measurement, or it would free the same space again and again.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raftnoded_base::{
    engine::EngineError,
    process::{
        disk::Level,
        thresholds::{data, reserve, snapshot},
    },
};
use raftnoded_state::state_machine::{self, Shortage};

use crate::{
    core::{consensus::Consensus, replication::Replication},
    space::{
        capacity::{Capacity, GRACE, Lack},
        memory,
    },
};

/// The time in which the leader learns what a follower lacks.
const MEASURED_WITHIN: Duration = Duration::from_secs(3);

/// How long the disk may need to get the space of dropped data back. After that, it counts as short for live data.
const FREED_WITHIN: Duration = Duration::from_secs(30);

/// How long a leader may still refuse writes after its disk has room again. It waits for the reports of the others.
const SETTLING: Duration = Duration::from_secs(1);

/// How long this member has been short of space.
#[derive(Default)]
struct Pressure {
    disk_since: Option<Instant>,
    process_since: Option<Instant>,
    /// The disk has got back all space that the entries up to this index have freed.
    reclaimed: Option<u64>,
    /// Since when another voter is low on disk space or memory.
    follower_since: Option<Instant>,
    /// When a write has last waited for disk space.
    waited_at: Option<Instant>,
    /// When the short disk last had deleted data that could end the lack, and the applied index at that time.
    deleted_at: Option<(Instant, u64)>,
    /// The largest size of the data since the disk has lacked room for a copy, or since its last compaction for that.
    peak: Option<u64>,
    /// When the disk was last short for deleted data.
    freeing_at: Option<Instant>,
}

impl Pressure {
    fn update(&mut self, is_disk_low: bool, lacks_memory: bool) {
        let now = Instant::now();
        self.disk_since = is_disk_low.then_some(self.disk_since.unwrap_or(now));
        self.process_since = lacks_memory.then_some(self.process_since.unwrap_or(now));
        if !is_disk_low {
            (self.reclaimed, self.deleted_at, self.peak) = (None, None, None);
        }
    }

    /// Returns whether the data has shrunk by `excess` since its peak. It then starts a new peak.
    fn has_shrunk(&mut self, size: u64, excess: u64) -> bool {
        let peak = self.peak.unwrap_or(size).max(size);
        let has_shrunk = peak - size >= excess.max(1);

        self.peak = Some(if has_shrunk { size } else { peak });
        has_shrunk
    }

    /// Returns whether the disk still has the files with deleted data that could end its lack.
    fn is_freeing(&mut self) -> bool {
        let reclaimed = self.reclaimed;
        self.deleted_at
            .take_if(|(at, index)| reclaimed > Some(*index) || at.elapsed() >= FREED_WITHIN);

        if self.deleted_at.is_some() {
            self.freeing_at = Some(Instant::now());
        }
        self.freeing_at.is_some_and(|at| at.elapsed() < SETTLING)
    }
}

/// Compares the space of this member with that of the other voters.
pub struct VoterSpace {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    pressure: Mutex<Pressure>,
    /// Whether this member leads, and the disk of another voter is low.
    is_follower_low: AtomicBool,
}

impl VoterSpace {
    pub(crate) fn new(consensus: &Arc<Consensus>, replication: &Arc<Replication>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            pressure: Mutex::default(),
            is_follower_low: AtomicBool::new(false),
        })
    }

    /// Updates what follows from the space of the voters. It is called regularly.
    pub(super) fn note_capacity(&self) {
        let space = self.consensus.free_space();
        let is_disk_low = space.disk_level() > Level::Ok || space.excess_for_copy().is_some();
        let lacks_memory = space.memory().lacking().is_some();
        self.pressure.lock().update(is_disk_low, lacks_memory);
        let scales = self
            .capacities()
            .into_iter()
            .map(|(_, capacity)| capacity.scale);
        space.note_voters(scales.fold(space.memory().scale().get(), u64::min));
        self.note_followers();
        self.note_deleted();
    }

    /// Follows deleted data on a short disk: from a history, through its removal, until the files are replaced.
    fn note_deleted(&self) {
        let space = self.consensus.free_space();
        let has_deleted = match space.excess_for_copy() {
            _ if space.disk_level() > Level::Ok => {
                space.histories_can_free_disk() || space.memory().deleted().is_being_freed
            }
            Some(excess) => self.histories_take(excess) || self.has_shrunk_by(excess),
            None => false,
        };

        let mut pressure = self.pressure.lock();
        if has_deleted {
            pressure.deleted_at = Some((Instant::now(), self.consensus.applied()));
        }
        space.set_freeing_disk(pressure.is_freeing());
    }

    /// Returns whether histories have this much, and the leader would take it from them instead of from caches.
    fn histories_take(&self, bytes: u64) -> bool {
        let deleted = self.consensus.free_space().memory().deleted();
        bytes.max(1) <= deleted.in_histories
    }

    /// Returns whether clients have deleted so much that a compaction would free this many bytes.
    fn has_shrunk_by(&self, bytes: u64) -> bool {
        // If the state cannot be read, the member stops when it applies the next entry.
        let held = state_machine::holdings(&**self.consensus.engine()).unwrap_or_default();
        let has_shrunk = self
            .pressure
            .lock()
            .has_shrunk(held.kept_bytes + held.spare_bytes, bytes);

        has_shrunk
            || self
                .consensus
                .free_space()
                .memory()
                .deleted()
                .is_being_freed
    }

    fn note_followers(&self) {
        let peers = self.consensus.peers();
        let mut low = self.capacities();
        low.retain(|(id, _)| {
            self.consensus.leads() && peers.disk(*id) == Level::Low && peers.is_measured(*id)
        });
        let since = &mut self.pressure.lock().follower_since;
        *since = (!low.is_empty()).then(|| since.unwrap_or_else(Instant::now));
        // Each reply has the level, but only a later measurement tells that it is the disk.
        let is_low = since.is_some_and(|it| it.elapsed() < MEASURED_WITHIN)
            || low
                .iter()
                .any(|(_, it)| it.lack.is_some_and(|lack| lack.is_disk));
        self.is_follower_low.store(is_low, Relaxed);
    }

    /// Returns whether caches take disk space that the other namespaces are about to need.
    pub fn caches_crowd_a_disk(&self) -> bool {
        let space = self.consensus.free_space();
        let tolerated = space.tolerated_caches(self.is_follower_low.load(Relaxed));
        tolerated.is_some_and(|bytes| self.caches_exceed(bytes))
    }

    /// Returns whether a disk is full, but probably only until caches have shrunk. Their growth may also fill it for the
    /// moment between a snapshot and the purge of the log.
    pub fn caches_fill_a_disk(&self) -> bool {
        let space = self.consensus.free_space();
        (space.is_newly_full() && self.has_large_caches())
            || (space.disk().level() == Level::Full && self.caches_crowd_a_disk())
    }

    /// Returns whether caches are so large that their writers wait for a low disk.
    pub(super) fn has_large_caches(&self) -> bool {
        let disk = self.consensus.free_space().disk();
        self.caches_exceed(disk.threshold(reserve::TOLERATED_CACHES))
    }

    fn caches_exceed(&self, bytes: u64) -> bool {
        // If the state cannot be read, the member stops when it applies the next entry.
        state_machine::caches_exceed(&**self.consensus.engine(), bytes).unwrap_or(false)
    }

    /// Notes that a write waits for disk space. Histories then shrink at once, and caches even if that cannot end the lack.
    pub fn note_waiting_write(&self) {
        self.pressure.lock().waited_at = Some(Instant::now());
    }

    /// Notes that the disk has got back all space that the entries up to an index have freed.
    pub(super) fn note_reclaimed(&self, index: u64) {
        self.pressure.lock().reclaimed = Some(index);
    }

    /// Notes that the disk cannot get the space of deleted data back now. Its lack then counts once, and not again for
    /// later entries.
    pub(super) fn note_unreclaimed(&self, index: u64) {
        self.pressure.lock().reclaimed.get_or_insert(index);
    }

    /// Measures this member.
    pub(crate) fn capacity(&self) -> Capacity {
        let disk = self.consensus.free_space().disk();
        let memory = self.consensus.free_space().memory();
        let applied = self.consensus.applied();
        let for_copy = self.consensus.free_space().excess_for_copy();
        let for_copy =
            for_copy.filter(|bytes| disk.level() == Level::Ok && self.histories_take(*bytes));

        let pressure = self.pressure.lock();
        let has_lasted = |since: Option<Instant>| since.is_some_and(|it| it.elapsed() >= GRACE);
        let has_tables = self.consensus.engine().may_block();
        let free = disk
            .free()
            .saturating_sub(disk.threshold(reserve::EXHAUSTED));
        let of_disk = disk
            .lacking()
            .zip(pressure.reclaimed)
            .map(|(bytes, index)| Lack {
                is_disk: true,
                // Data in memory is in the last snapshot, and has room for the next one.
                bytes: if has_tables { bytes } else { bytes.div_ceil(2) },
                is_urgent: disk.level() == Level::Full,
                has_lasted: has_lasted(pressure.disk_since),
                headroom: disk.threshold(reserve::CACHE_HEADROOM),
                snapshot_room: snapshot::ROOM.of(free),
                index,
            });

        // Only histories make room for a copy, so this lack has no headroom for caches.
        let of_copy = for_copy
            .filter(|_| has_lasted(pressure.disk_since))
            .zip(pressure.reclaimed);
        let of_copy = of_copy.map(|(bytes, index)| Lack {
            is_disk: true,
            ..Lack::of_memory(bytes, true, snapshot::ROOM.of(free), index)
        });

        let of_process = memory
            .lacking()
            .filter(|_| has_lasted(pressure.process_since));
        let of_process = of_process.map(|bytes| Lack::of_memory(bytes, true, u64::MAX, applied));
        Capacity {
            scale: memory.scale().get(),
            memory: memory.usage(),
            applied,
            lack: of_process.or(of_disk).or(of_copy),
        }
    }

    /// Returns the last known capacity of each voter. One that is down must still fit when it returns.
    fn capacities(&self) -> Vec<(u64, Capacity)> {
        let known = |id| {
            if id == self.consensus.node_id() {
                Some((id, self.capacity()))
            } else {
                Some((id, self.consensus.peers().capacity(id)?))
            }
        };
        let membership = self.consensus.server_state().membership_config;
        membership.voter_ids().filter_map(known).collect()
    }

    /// Chooses the budget of memory, and returns what the data exceeds of it. Blocks.
    ///
    /// A voter that cannot hold the data even without caches and histories does not count. Dropping them would not help.
    pub fn memory_shortage(&self) -> Result<Shortage, EngineError> {
        let memory = self.consensus.free_space().memory();
        let Some((used, own)) = memory.usage() else {
            return Ok(Shortage::default());
        };
        let limits = self
            .capacities()
            .into_iter()
            .filter_map(|(_, it)| it.memory);
        let mut limits =
            Vec::from_iter(limits.map(|(_, limit)| limit).filter(|limit| *limit < own));
        if limits.iter().any(|limit| used > *limit) {
            let held = state_machine::holdings(&**self.consensus.engine())?;
            let least = self
                .consensus
                .engine()
                .memory_for(held.kept_keys, held.kept_bytes);
            limits.retain(|limit| least < *limit);
        }
        memory.set_budget(limits.into_iter().fold(own, u64::min));
        Ok(memory.shortage())
    }

    /// Returns the largest lack that caches and histories can end, and the id of its voter. It must have been measured
    /// after the entry `relieved`. Blocks.
    pub fn lack(&self, relieved: u64) -> Result<Option<(u64, Lack)>, EngineError> {
        // Collect the lacks of all voters, except followers whose last check has failed. `lag` is `None` for this
        // member.
        let lags = self.replication.lags();
        let mut lacks = Vec::new();
        for (id, capacity) in self.capacities() {
            let lag = lags.iter().find(|lag| lag.id == id);
            if lag.is_some_and(|lag| !self.consensus.peers().is_measured(lag.id)) {
                continue;
            }

            // A leader with its data on disk cannot compare its own usage with the limit of a voter that has its data
            // in memory. So it derives a lack from the usage that the voter has reported.
            let of_data = capacity
                .memory
                .filter(|_| self.consensus.engine().may_block())
                .map(|(used, limit)| {
                    let deleted = self.consensus.free_space().memory().deleted();
                    let short = memory::shortage(used, deleted.in_histories, limit);
                    Lack::of_memory(
                        short.bytes,
                        short.is_urgent,
                        data::SNAPSHOT_ROOM.of(limit),
                        capacity.applied,
                    )
                });

            let own = capacity
                .lack
                .into_iter()
                .chain(of_data)
                .filter(|it| it.bytes > 0);
            lacks.extend(own.map(|lack| (id, lag, lack)));
        }
        if lacks.is_empty() {
            return Ok(None);
        }

        let held = state_machine::holdings(&**self.consensus.engine())?;
        let is_awaited = self
            .pressure
            .lock()
            .waited_at
            .is_some_and(|at| at.elapsed() < MEASURED_WITHIN);
        let awaits_deleted = is_awaited && self.consensus.free_space().disk_awaits_deleted();

        // Keep the lacks that the leader can act on.
        let curable = lacks.into_iter().filter_map(|(id, lag, mut lack)| {
            if lag.is_some_and(|lag| {
                self.replication.lacks_room(lag) && lag.behind > self.consensus.timeouts().commit()
            }) {
                // This follower applies nothing until the data has shrunk enough for a snapshot. So its lack is the
                // data that exceeds its room for one.
                lack.bytes =
                    (held.kept_bytes + held.spare_bytes).saturating_sub(lack.snapshot_room);
            } else if lack.index < relieved {
                // The measurement is older than the entry `relieved`. Acting on it would free the same space again.
                return None;
            }

            // Accept a lack that caches and histories can end. A follower without any room gains nothing, because it
            // could not even rewrite its files.
            let can_gain = lag.is_none() || lack.snapshot_room > 0;
            if can_gain && (1..=held.spare_bytes).contains(&lack.bytes) {
                // A write that waits must not also wait for the grace, or for the end of a spared hour.
                if awaits_deleted && lack.is_disk {
                    (lack.has_lasted, lack.is_urgent) = (true, true);
                }
                return Some((id, lack));
            }

            // Any other lack counts only while a write waits for disk space, and not for a follower that is full
            // anyway. Only caches yield for their writers, so clear `has_lasted`.
            lack.has_lasted = false;
            (is_awaited && lack.is_disk && (lag.is_none() || !lack.is_urgent)).then_some((id, lack))
        });

        Ok(curable.max_by_key(|(_, it)| (it.has_lasted, it.is_urgent, it.bytes)))
    }
}
