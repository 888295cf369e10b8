//! The space of all voters. The smallest one decides how much caches and histories may keep, and the scale of requests.
//!
//! Each member learns the [`Capacity`] of each voter when it checks its links, so a new leader knows them at once.
//!
//! The same data takes the same memory on every member. So a leader that has its data in memory compares its own usage
//! with the smallest limit, and sees the effect of each step at once. All other shortages are measured late, and are
//! called a [`Lack`]. The leader acts once on each measurement, or it would free the same space again and again.

use std::{sync::atomic::Ordering::Relaxed, time::Instant};

use crate::{
    engine::EngineError,
    process::{
        disk::Level,
        thresholds::{data, reserve, snapshot},
    },
    raft::{
        Consensus,
        space::{
            capacity::{Capacity, GRACE, Lack},
            memory,
        },
    },
    state_machine::{self, Shortage},
};

impl Consensus {
    /// Updates what follows from the space of the voters. It is called regularly.
    pub(crate) fn note_capacity(&self) {
        let space = &self.space;
        {
            let pressure = &mut *space.pressure.lock();
            let is_low = space.disk_level() > Level::Ok;
            for (since, is_short) in [
                (&mut pressure.disk_since, is_low),
                (&mut pressure.full_since, space.must_free()),
                (
                    &mut pressure.process_since,
                    space.memory().lacking().is_some(),
                ),
            ] {
                *since = is_short.then(|| since.unwrap_or_else(Instant::now));
            }
            pressure.reclaimed.take_if(|_| !is_low);
        }
        let scales = self.capacities().into_iter().map(|(_, it)| it.scale);
        space
            .scale
            .store(scales.fold(space.memory().scale().get(), u64::min), Relaxed);
    }

    /// Measures this member.
    pub(crate) fn capacity(&self) -> Capacity {
        let (disk, memory, applied) = (self.space.disk(), self.space.memory(), self.applied());
        let pressure = self.space.pressure.lock();
        let has_lasted = |since: Option<Instant>| since.is_some_and(|it| it.elapsed() >= GRACE);
        let (has_tables, free) = (
            self.engine.may_block(),
            disk.free()
                .saturating_sub(disk.threshold(reserve::EXHAUSTED)),
        );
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
                snapshot_room: if has_tables {
                    snapshot::ROOM_WITH_TABLES.of(free)
                } else {
                    snapshot::ROOM.of(free)
                },
                index,
            });
        let of_process = memory
            .lacking()
            .filter(|_| has_lasted(pressure.process_since));
        let of_process = of_process.map(|bytes| Lack::of_memory(bytes, true, u64::MAX, applied));
        Capacity {
            scale: memory.scale().get(),
            memory: memory.usage(),
            applied,
            lack: of_process.or(of_disk),
        }
    }

    /// Returns the last known capacity of each voter. One that is down must still fit when it returns.
    fn capacities(&self) -> Vec<(u64, Capacity)> {
        let known = |id| match id == self.id.node {
            true => Some((id, self.capacity())),
            false => Some((id, self.peers.capacity(id)?)),
        };
        let membership = self.server_state().membership_config;
        membership.voter_ids().filter_map(known).collect()
    }

    /// Chooses the budget of memory, and returns what the data exceeds of it. Blocks.
    ///
    /// A voter that cannot hold the data even without caches and histories does not count. Dropping them would not help.
    pub fn memory_shortage(&self) -> Result<Shortage, EngineError> {
        let memory = self.space.memory();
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
            let held = state_machine::holdings(&*self.engine)?;
            let least = self.engine.memory_for(held.kept_keys, held.kept_bytes);
            limits.retain(|limit| least < *limit);
        }
        memory.set_budget(limits.into_iter().fold(own, u64::min));
        Ok(memory.shortage())
    }

    /// Returns the largest lack that caches and histories can end, and the id of its voter. It must have been measured
    /// after the entry `relieved`. Blocks.
    pub fn lack(&self, relieved: u64) -> Result<Option<(u64, Lack)>, EngineError> {
        let (lags, mut lacks) = (self.lags(), Vec::new());
        for (id, capacity) in self.capacities() {
            let lag = lags.iter().find(|lag| lag.id == id);
            if lag.is_some_and(|lag| !self.peers.is_measured(lag.id)) {
                continue;
            }
            let of_data =
                capacity
                    .memory
                    .filter(|_| self.engine.may_block())
                    .map(|(used, limit)| {
                        let short = memory::shortage(used, limit);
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
        let held = state_machine::holdings(&*self.engine)?;
        let curable = lacks.into_iter().filter_map(|(id, lag, mut lack)| {
            if lag.is_some_and(|lag| self.lacks_room(lag) && lag.behind > self.timeouts().commit())
            {
                // It applies nothing until the data has shrunk enough for a snapshot.
                lack.bytes =
                    (held.kept_bytes + held.spare_bytes).saturating_sub(lack.snapshot_room);
            } else if lack.index < relieved {
                return None;
            }
            // A follower without any room could not even rewrite its files.
            let can_gain = lag.is_none() || lack.snapshot_room > 0;
            (can_gain && (1..=held.spare_bytes).contains(&lack.bytes)).then_some((id, lack))
        });
        Ok(curable.max_by_key(|(_, it)| (it.has_lasted, it.is_urgent, it.bytes)))
    }
}
