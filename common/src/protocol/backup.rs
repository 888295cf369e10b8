//! Schedules of backups: the log that they keep, and what their storage must hold.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{BackupFile, Revision, ScheduleSettings};

/// Changes a schedule that keeps the log, and returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeKeptLog {
    /// The name of the schedule.
    pub name: String,
    pub change: KeptLogChange,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptLogChange {
    /// Like [`ScheduleChange::Set`](crate::types::ScheduleChange::Set), but the schedule also keeps the log.
    Set {
        settings: ScheduleSettings,
        keep: Duration,
    },
    /// The leader needs a backup now, because the stored log has a gap.
    RequestBase,
}

/// Lists the schedules that keep the log, ordered by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKeptLogs;

/// What a schedule has put into its storage, and still keeps. The storage cannot tell what has vanished from it, so the
/// cluster remembers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The URL of the schedule at that time.
    pub url: String,
    /// Newest first.
    pub backups: Vec<InventoryItem>,
    /// The names of the backups and log files that have failed a verification. They count as missing.
    pub damaged: Vec<String>,
    /// The date at which an operator has last accepted a loss, or 0.
    pub accepted: u64,
}

impl Inventory {
    /// The most backups in an inventory, and the most damaged files.
    pub const MAX_FILES: usize = 1000;
}

/// A backup in an [`Inventory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InventoryItem {
    pub file: BackupFile,
    /// The revision of the base before it, if the log must lead from there to this one.
    pub log_from: Option<Revision>,
}

/// Replaces the inventory of a schedule. Only members send it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetInventory {
    /// The name of the schedule.
    pub name: String,
    pub inventory: Inventory,
}

/// Makes a member compare the storage of a schedule with its [`Inventory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckStorage {
    pub schedule: String,
    /// Whether the inventory forgets what is lost.
    pub accept_loss: bool,
}

/// What the storage of a schedule lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageCheck {
    /// The name of the last backup, if it is missing.
    pub missing_last: Option<String>,
    /// A description of each other backup and each part of the log that is missing, newest first.
    pub losses: Vec<String>,
    /// The revision after which the log of the last base has a gap. A new base ends that, and it then is a loss.
    pub gap_after: Option<Revision>,
    /// The number of files that were listed.
    pub files: u64,
}

/// A request of the leader to the member that uploads the log for it. That is usually the leader itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShipLog {
    /// The cluster of the leader. Another one may answer at the address of a member.
    pub cluster: u128,
    pub schedule: String,
    /// The URL of the schedule. A log that ends is uploaded once more, when the schedule no longer has that URL.
    pub url: String,
    /// The base that the storage must have. A share that is not mounted looks like an empty storage.
    pub base: Option<BackupFile>,
    pub task: ShipTask,
}

/// See [`ShipLog`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShipTask {
    /// Finds the end of the log that has begun at this index.
    List { since: u64 },
    /// Uploads one file, with the entries from `first` to at most `last`.
    Upload { first: u64, last: u64 },
}

/// The result of a [`ShipLog`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shipped {
    Listed {
        tail: LogTail,
        /// The name of the file with the highest index.
        newest: Option<String>,
    },
    Uploaded {
        /// The last entry in the file.
        last: u64,
        /// The age of that entry.
        age: Duration,
    },
    /// The storage works, but the member no longer has the first entry.
    Purged,
    /// The storage lacks the base.
    NoBase,
}

/// The end of a stored log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTail {
    /// The first entry after the last gap.
    pub first: u64,
    /// The first entry that is missing.
    pub next: u64,
}

impl LogTail {
    /// Returns the end of a log that has no entry yet.
    pub fn starting_at(index: u64) -> Self {
        Self {
            first: index,
            next: index,
        }
    }
}
