//! Decides when the disk of a member syncs and what a crash removes, and reports both to the invariants.
//!
//! One sync runs at a time. It covers what was written before it began, and takes some milliseconds
//! or longer. A crash removes the unsynced records: all of them, or those after a random one.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use raftnoded_base::{
    process::failure::Failure,
    wal::{Done, Journal, Record, RecordPosition, RecordRef, RecordTooLarge},
};
use rand::RngExt;

use super::{
    journal::SimulatedDisk,
    mirror::is_entry,
    plan::Sabotage,
    world::{Event, World},
};
use crate::storage::log::{LogStore, index::record};

/// The disk of one member. It survives the member's processes.
pub(super) struct Disk {
    node: u64,
    world: Arc<World>,
    sabotage: Option<Sabotage>,
    content: SimulatedDisk,
    /// How many records are durable, as far as the member knows. Only sabotage makes it wrong.
    claimed: Mutex<u64>,
    /// How many records the running sync covers.
    syncing: Mutex<Option<u64>>,
}

impl Disk {
    pub(super) fn new(node: u64, world: Arc<World>) -> Arc<Self> {
        Arc::new(Self {
            node,
            sabotage: world.with(|inner| inner.plan.sabotage),
            world,
            content: SimulatedDisk::default(),
            claimed: Mutex::default(),
            syncing: Mutex::default(),
        })
    }

    /// Opens the log.
    pub(super) fn open(self: &Arc<Self>) -> Result<LogStore, Failure> {
        let directory = format!("disk-{}", self.node).into();
        LogStore::recover(
            directory,
            SimulatedDisk::SEGMENT_BYTES,
            None,
            |_, visit, _| {
                Ok(Box::new(Observed {
                    log: self.content.open(visit),
                    disk: Arc::clone(self),
                    opened: self.content.crashes(),
                }))
            },
        )
    }

    /// Returns whether a record survives a crash after it was synced.
    fn keeps(&self, record: &Record) -> bool {
        self.sabotage != Some(Sabotage::VoteIsNotSaved) || record.kind != record::VOTE
    }

    /// Ends the process that wrote to it. Only durable records are certain to survive.
    pub(super) fn crash(&self) {
        *self.syncing.lock() = None;
        let (node, unsynced) = (self.node, self.content.unsynced());
        let (durable, written) = (unsynced.start, unsynced.end);
        let least = match self.sabotage {
            Some(Sabotage::SyncedIsLost) => durable.saturating_sub(3),
            _ => durable,
        };
        let left = self.world.with(|inner| {
            let left = inner.rng.random_range(least..=written);
            inner.note(format_args!(
                "disk {node} keeps {left} records of {written}, {durable} synced"
            ));
            left
        });
        let mut claimed = self.claimed.lock();
        let lost = self.content.records(left..*claimed);
        let lost = lost.into_iter().find(is_entry).map(|entry| entry.index);
        self.content.crash(left, |record| self.keeps(record));
        *claimed = self.content.unsynced().start;
        let found = self.content.records(0..*claimed);
        self.world
            .with(|inner| inner.invariants.recovered(node, &found, lost));
    }

    /// Ends the running sync, and begins the next one if something waits for it.
    pub(super) fn synced(&self, opened: u64) {
        if self.content.crashes() != opened {
            return;
        }
        let Some(upto) = self.syncing.lock().take() else {
            return;
        };
        let synced = self.content.records(self.content.unsynced().start..upto);
        self.world.with(|inner| {
            for record in synced.iter().filter(|record| self.keeps(record)) {
                inner.invariants.durable(self.node, record);
            }
        });
        self.claim(upto);
        self.content.sync(upto);
        self.begin_sync();
    }

    /// Notes that the member considers the records before number `upto` durable.
    fn claim(&self, upto: u64) {
        let mut claimed = self.claimed.lock();
        for record in self.content.records(*claimed..upto) {
            self.world
                .with(|inner| inner.invariants.claimed(self.node, &record));
        }
        *claimed = upto.max(*claimed);
    }

    /// Begins a sync if none runs, and something waits for one.
    fn begin_sync(&self) {
        let mut syncing = self.syncing.lock();
        if syncing.is_some() || !self.content.needs_sync() {
            return;
        }
        *syncing = Some(self.content.unsynced().end);
        let (node, opened) = (self.node, self.content.crashes());
        self.world.with(|inner| {
            let takes = if inner.rng.random_ratio(1, 50) {
                inner.rng.random_range(20..150)
            } else {
                inner.rng.random_range(1..=3)
            };
            inner.schedule(takes, Event::Synced { node, opened });
        });
    }
}

/// The log, opened by one process.
struct Observed {
    log: Box<dyn Journal>,
    disk: Arc<Disk>,
    /// The number of crashes before that process.
    opened: u64,
}

impl Journal for Observed {
    fn append(
        &self,
        records: &[RecordRef<'_>],
        mut done: Option<Done>,
    ) -> Result<Vec<RecordPosition>, RecordTooLarge> {
        let (disk, node) = (&self.disk, self.disk.node);
        let is_running = disk.content.crashes() == self.opened;
        let lies = is_running && disk.sabotage == Some(Sabotage::AcknowledgedBeforeSync);
        let early = done.take_if(|_| lies);
        let first = disk.content.unsynced().end;
        let positions = self.log.append(records, done)?;
        let written = disk.content.unsynced().end;
        for (number, record) in (first..).zip(disk.content.records(first..written)) {
            disk.world.with(|inner| {
                inner.note(format_args!(
                    "disk {node} record {number}: kind {} at {}-{}",
                    record.kind, record.term, record.index
                ));
                inner.invariants.recorded(node, &record);
            });
        }
        if let Some(done) = early {
            disk.claim(written);
            done(Ok(()));
        }
        disk.begin_sync();
        Ok(positions)
    }

    fn read_range(
        &self,
        from: RecordPosition,
        max_bytes: usize,
    ) -> io::Result<Vec<(RecordPosition, Record)>> {
        self.log.read_range(from, max_bytes)
    }

    fn release(&self, before_segment: u32) {
        self.log.release(before_segment);
        self.disk.begin_sync();
    }

    fn end(&self) -> RecordPosition {
        self.log.end()
    }

    fn close(&self) -> io::Result<()> {
        Ok(())
    }
}
