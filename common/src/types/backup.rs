//! Backups and snapshots of a member, and schedules of backups. Dates are in milliseconds since 1970.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Consistency, NodeId, Revision};

/// The id of an open backup.
pub type BackupId = u64;

/// How long a member keeps an unused backup.
pub const BACKUP_IDLE: Duration = Duration::from_secs(60);

/// Pins the state of a member for a [`Backup`](crate::client::Backup).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenBackupRequest {
    /// A linearizable backup has every write acknowledged before the request, and needs a leader. A
    /// stale one has the current state of the member.
    pub consistency: Consistency,
}

/// An open backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenBackupReply {
    /// The id for further requests.
    pub backup: BackupId,
    /// The cluster, as 32 hexadecimal digits.
    pub cluster_id: String,
    /// The member.
    pub node_id: NodeId,
    /// Its name.
    pub name: String,
    /// The revision of the state.
    pub revision: Revision,
    /// The number of keys in all namespaces.
    pub keys: u64,
    /// The estimated size.
    pub estimated_bytes: u64,
}

/// Asks for the next part of a [`Backup`](crate::client::Backup).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBackupRequest {
    /// The backup.
    pub backup: BackupId,
    /// The number of bytes read so far. If a reply was lost, its part can be read again.
    pub offset: u64,
}

/// The next part of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBackupReply {
    /// About 1 MiB, or one large value. Empty at the end.
    pub bytes: Bytes,
}

/// Closes a [`Backup`](crate::client::Backup).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseBackupRequest {
    /// The backup.
    pub backup: BackupId,
}

/// See [`Client::trigger_snapshot_of`](crate::Client::trigger_snapshot_of).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerSnapshotReply {
    /// The last log index in the snapshot.
    pub index: u64,
    /// The size of the state on disk.
    pub state_bytes: u64,
    /// The last log index that was removed. `--log-retain` keeps later ones.
    pub purged: Option<u64>,
    /// The size of the log on disk.
    pub log_bytes: u64,
}

/// When a schedule makes backups, in UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// At all multiples of this duration since 1970: 10 s to 366 days. `6h` is 0:00, 6:00, 12:00 and 18:00.
    Every(Duration),
    /// At the times of a cron expression, such as `0 3 * * *`.
    Cron(String),
}

/// Which backups a schedule keeps. It keeps a backup if one of the rules does, and always the newest.
/// Without rules, it keeps all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The latest backups: this many.
    pub last: u32,
    /// The last backup of each day, for this many days with backups.
    pub daily: u32,
    /// The same for weeks. They start on Monday.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
}

/// The settings of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleSettings {
    /// The destination of the backups: `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH` or
    /// `file:///PATH`. Credentials are in the environment of the members.
    pub url: String,
    /// When backups are made.
    pub timing: Timing,
    /// Which backups are kept.
    pub keep: Retention,
}

/// A schedule of backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The name.
    pub name: String,
    /// The settings.
    pub settings: ScheduleSettings,
    /// Whether it makes only requested backups.
    pub paused: bool,
    /// No backup is missing for the scheduled times up to this date.
    pub done_until: u64,
    /// The date of the latest [`ScheduleChange::Run`], until its backup is made.
    pub requested: Option<u64>,
    /// The backup that is being made.
    pub running: Option<RunningBackup>,
    /// The last backup that was verified.
    pub last: Option<FinishedBackup>,
    /// The last failure of each member since then.
    pub failures: Vec<FailedBackup>,
}

/// A backup that is being made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningBackup {
    /// The revision of the claim.
    pub claim: Revision,
    /// The member that makes the backup.
    pub member: NodeId,
    /// The scheduled time, or [`Schedule::requested`].
    pub due: u64,
    /// When it began.
    pub began: u64,
    /// The clock of the cluster at the last sign of life.
    pub renewed: u64,
    /// The number of bytes sent.
    pub bytes: u64,
}

/// A backup that was stored, read back and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedBackup {
    /// See [`RunningBackup::due`].
    pub due: u64,
    /// When it was verified.
    pub finished: u64,
    /// The file.
    pub file: BackupFile,
    /// Why old backups could not be deleted.
    pub warning: Option<String>,
}

/// An attempt that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBackup {
    /// The member.
    pub member: NodeId,
    /// See [`RunningBackup::due`].
    pub due: u64,
    /// When it failed.
    pub at: u64,
    /// The reason.
    pub reason: String,
}

/// A backup in external storage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFile {
    /// The name in the folder of the schedule.
    pub name: String,
    /// The date of its state. It has no later write.
    pub date: u64,
    /// Its revision.
    pub revision: Revision,
    /// The name of the member that made it.
    pub member: String,
    /// The size.
    pub bytes: u64,
}

/// Creates, changes or deletes a schedule. Returns the new state, or the last one of a deleted schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSchedule {
    /// The name of the schedule: 1 to 64 of `A-Z a-z 0-9 . _ -`, starting with a letter or digit.
    pub name: String,
    /// The change.
    pub change: ScheduleChange,
}

/// See [`ChangeSchedule`]. Members send the last four.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    /// Creates the schedule, or replaces its settings and resumes it. Equal settings
    /// change nothing.
    Set(ScheduleSettings),
    /// Makes no more backups.
    Pause,
    /// Makes backups again. Times that passed in between are skipped.
    Resume,
    /// Deletes the schedule. Its backups stay.
    Delete,
    /// Requests a backup now.
    Run,
    /// A member starts to make a backup. [`Rejection::BackupTaken`](crate::Rejection::BackupTaken) means that
    /// another member makes it, or that it is made already.
    Claim {
        /// The member.
        member: NodeId,
        /// See [`RunningBackup::due`].
        due: u64,
    },
    /// The member still works on it.
    Progress {
        /// See [`RunningBackup::claim`].
        claim: Revision,
        /// The number of bytes sent.
        bytes: u64,
    },
    /// The member has verified the backup.
    Finish {
        /// See [`RunningBackup::claim`].
        claim: Revision,
        /// The file.
        file: BackupFile,
        /// See [`FinishedBackup::warning`].
        warning: Option<String>,
    },
    /// The member gives up.
    Fail {
        /// See [`RunningBackup::claim`].
        claim: Revision,
        /// The reason.
        reason: String,
    },
}

/// Lists all schedules, ordered by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListSchedules;

/// A schedule, and what follows from the current date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleInfo {
    /// The schedule.
    pub schedule: Schedule,
    /// The next scheduled time, unless the schedule is paused.
    pub next: Option<u64>,
    /// Whether two scheduled times have passed without a backup.
    pub overdue: bool,
}

/// See [`Client::verify_backup_from`](crate::Client::verify_backup_from).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyBackupRequest {
    /// The schedule.
    pub schedule: String,
    /// The name of the file; by default, the latest.
    pub file: Option<String>,
}

/// A valid backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyBackupReply {
    /// The file.
    pub file: BackupFile,
    /// The number of records.
    pub records: u64,
    /// The CRC32C of the whole.
    pub checksum: u32,
}

/// The log that a schedule keeps. See [`Client::set_continuous_schedule`](crate::Client::set_continuous_schedule).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeptLog {
    /// The name of the schedule.
    pub schedule: String,
    /// How far back a restore reaches at least.
    pub keep: Duration,
    /// A restore would have every write before this date, as far as the leader knows.
    pub restorable_until: Option<u64>,
    /// Why the stored log does not reach the present, if the leader has raised an alarm.
    pub problem: Option<String>,
}

/// A time of which each revision can be restored, from a backup and the log after it. Its dates are whole seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RestorablePeriod {
    /// The revision of its oldest backup.
    pub from_revision: Revision,
    /// The date of that backup.
    pub from_date: u64,
    /// The revision of its last log entry.
    pub to_revision: Revision,
    /// The date of that entry. It is old if the cluster has been idle.
    pub to_date: u64,
    /// The size of its log.
    pub log_bytes: u64,
}
