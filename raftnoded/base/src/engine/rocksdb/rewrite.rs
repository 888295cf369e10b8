//! Rewrites tables, to remove the values that were deleted or replaced before.
//!
//! A compaction keeps the values that a view can see, so the rewrite first waits for the older views. It then compacts
//! one range of keys after the other. That needs little free space, and the member can stop between two ranges.
//! Before the ranges, it evacuates the value files that have old values, also one at a time.

use std::{collections::VecDeque, path::PathBuf, sync::Arc};

use ::rocksdb as rdb;

use super::{
    directory::Directory,
    handle::{Handle, fault},
    values::{NoSpares, waste::Tolerance},
};
use crate::engine::{EngineError, Rewrite, Rewritten};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// No file has an old value. All tables are rewritten.
    Erase,
    /// Old values take no space. Only the tables that newer ones overlap are rewritten. It ends early if the disk has
    /// no room to merge level 0.
    Shrink,
}

pub struct Compactor {
    goal: Goal,
    handle: Arc<Handle>,
    directory: Directory,
    /// Views before this sequence number may show an old value. Writes get their numbers when they leave the buffer,
    /// so only the first step knows it.
    sequence: Option<u64>,
    plan: Option<Plan>,
    _no_spares: NoSpares,
}

struct Plan {
    /// The numbers of the value files that are yet to be evacuated.
    wasteful: VecDeque<u64>,
    /// The last key of each range. One more range follows them.
    ends: Vec<Vec<u8>>,
    done: usize,
    /// The tables, value files and replaced databases that must disappear.
    files: Vec<PathBuf>,
}

impl Compactor {
    pub fn new(handle: Arc<Handle>, directory: Directory, goal: Goal) -> Self {
        Self {
            goal,
            sequence: None,
            _no_spares: handle.values.retired.forbid_spares(),
            handle,
            directory,
            plan: None,
        }
    }

    fn has_older_views(&mut self) -> Result<bool, EngineError> {
        if self.sequence.is_none() {
            self.handle.drain()?;
            self.sequence = Some(self.handle.db.latest_sequence_number());
        }
        let oldest = self.handle.oldest_view()?;
        Ok(oldest.is_some() && oldest < self.sequence)
    }

    fn plan(&self) -> Result<Plan, EngineError> {
        self.handle.flush()?;

        let tolerance = match self.goal {
            Goal::Erase => Tolerance::None,
            Goal::Shrink => Tolerance::Scarce,
        };
        let values = &self.handle.values;
        let wasteful: VecDeque<_> = values
            .wasteful_files(tolerance)
            .iter()
            .map(|it| it.file)
            .collect();
        let mut files = self.directory.data_files(self.handle.path())?;
        files.extend(values.paths_with_retired(wasteful.iter().copied()));

        let tables = self.handle.db.live_files();
        let mut tables = tables.map_err(|error| fault("list its files", error))?;
        let last_level = tables.iter().map(|table| table.level).max();
        // The tables of level 0 overlap.
        tables.retain(|table| table.level > 0 && Some(table.level) == last_level);
        let mut ends: Vec<_> = tables.into_iter().filter_map(|it| it.end_key).collect();
        ends.sort_unstable();
        ends.pop();
        Ok(Plan {
            wasteful,
            ends,
            done: 0,
            files,
        })
    }
}

impl Rewrite for Compactor {
    fn step(&mut self) -> Result<Rewritten, EngineError> {
        if self.handle.is_obsolete() {
            return Ok(Rewritten::Replaced);
        }
        let Some(plan) = &mut self.plan else {
            if self.has_older_views()? {
                return Ok(Rewritten::Blocked);
            }
            self.plan = Some(self.plan()?);
            return Ok(Rewritten::Percent(0));
        };

        if !plan.wasteful.is_empty() && self.handle.values.is_held_up() {
            return Ok(Rewritten::Blocked);
        }

        if let Some(file) = plan.wasteful.pop_front() {
            // The flush deletes the file, which makes room for the values of the next one.
            match self
                .handle
                .evacuate(file)
                .and_then(|()| self.handle.flush())
            {
                // The tables may still shrink.
                Err(EngineError::Full { .. }) if self.goal == Goal::Shrink => plan.wasteful.clear(),
                evacuated => evacuated?,
            }
            return Ok(Rewritten::Percent(0));
        }

        let ranges = plan.ends.len() + 1;
        if plan.done == ranges && self.goal == Goal::Shrink {
            return Ok(Rewritten::All);
        }
        if plan.done == ranges {
            self.handle.values.retired.delete_all();

            // A compaction reports no result, and a scan keeps its files. So only their absence proves success.
            if plan.files.iter().any(|it| it.try_exists().unwrap_or(true)) {
                return Ok(Rewritten::Blocked);
            }
            Directory::open(self.handle.path())?.sync()?;
            return self.directory.sync().map(|()| Rewritten::All);
        }
        let mut options = rdb::CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(match self.goal {
            Goal::Erase => rdb::BottommostLevelCompaction::Force,
            Goal::Shrink => rdb::BottommostLevelCompaction::Skip,
        });
        let start = plan.ends[..plan.done]
            .last()
            .map(|end| [end, &[0][..]].concat());
        let errors = self.handle.background_errors();
        let unmerged = self.handle.level_0_tables();
        self.handle
            .db
            .compact_range_opt(start, plan.ends.get(plan.done), &options);
        self.handle.check_background()?;
        plan.done += 1;
        let is_level_0_stuck = self.handle.background_errors() > errors
            && unmerged > 0
            && self.handle.level_0_tables() >= unmerged;
        if is_level_0_stuck && self.goal == Goal::Shrink {
            // Each range begins with level 0, and RocksDB sleeps for a second after each failure. The member would
            // take minutes to report that it still lacks space.
            plan.done = ranges;
        }
        Ok(Rewritten::Percent(plan.done * 100 / ranges))
    }
}
