//! Schedules of backups that also keep the log.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::ScheduleSettings;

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
