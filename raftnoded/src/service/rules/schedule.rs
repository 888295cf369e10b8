//! Schedules of backups.

use std::time::Duration;

use common::{
    Error,
    protocol::{ChangeKeptLog, Inventory, KeptLogChange, ListKeptLogs, SetInventory},
    types::{ChangeSchedule, Grant, ListSchedules, ScheduleChange, ScheduleSettings, Timing},
};

use super::{
    Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload, QueryRules,
    Shape,
};
use crate::{
    backup::check_timing,
    service::limits::{check_count, invalid},
};

/// The maximum length of the name of a schedule.
const MAX_NAME_BYTES: usize = 64;

/// The maximum length of the URL and of the cron expression of a schedule.
const MAX_TEXT_BYTES: usize = 1024;

/// The shortest and the longest time for which a schedule keeps the log.
const MIN_KEEP_LOG: Duration = Duration::from_secs(1);
const MAX_KEEP_LOG: Duration = Duration::from_secs(3660 * 24 * 3600);

impl CommandPayload for ChangeSchedule {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |schedule, _| {
            check_name(&schedule.name)?;
            if let ScheduleChange::Set(settings) = &schedule.change {
                check_settings(settings)?;
            }
            Ok(0)
        },
        rights: |_, user| user.has(&Grant::Backup),
        // A schedule is small, and an operator with a full disk wants a backup.
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |schedule| {
            let name = &schedule.name;
            match schedule.change {
                ScheduleChange::Set(_) => Some(Audit::before("set backup schedule", name)),
                ScheduleChange::Pause => Some(Audit::before("pause backup schedule", name)),
                ScheduleChange::Resume => Some(Audit::before("resume backup schedule", name)),
                ScheduleChange::Delete => Some(Audit::before("delete backup schedule", name)),
                ScheduleChange::Run => Some(Audit::after("run backup schedule", name)),
                // Members send these during each backup.
                ScheduleChange::Claim { .. }
                | ScheduleChange::Progress { .. }
                | ScheduleChange::Finish { .. }
                | ScheduleChange::Fail { .. } => None,
            }
        },
        activity: |_| Label::write("backup schedule", Footprint::Cluster),
    };
}

impl QueryPayload for ListSchedules {
    const RULES: QueryRules<Self> =
        QueryRules::of_cluster(|_, user| user.has(&Grant::Backup), |_| Plan::Lookup);
}

impl CommandPayload for Box<ChangeKeptLog> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |log, _| {
            check_name(&log.name)?;
            if let KeptLogChange::Set { settings, keep } = &log.change {
                check_settings(settings)?;
                if !(MIN_KEEP_LOG..=MAX_KEEP_LOG).contains(keep) {
                    return Err(invalid("a schedule can keep the log for 1s to 3660d"));
                }
            }
            Ok(0)
        },
        rights: |_, user| user.has(&Grant::Backup),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |log| {
            Some(match log.change {
                KeptLogChange::Set { .. } => Audit::before("set backup schedule", &log.name),
                KeptLogChange::RequestBase => Audit::after("run backup schedule", &log.name),
            })
        },
        activity: |_| Label::write("backup schedule", Footprint::Cluster),
    };
}

impl CommandPayload for Box<SetInventory> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| {
            check_name(&set.name)?;
            let inventory = &set.inventory;
            let count = inventory.backups.len().max(inventory.damaged.len());
            check_count("an inventory", count, Inventory::MAX_FILES, "files")?;
            Ok(0)
        },
        // Only members send it, after a backup or a request that has its own audit line.
        rights: |_, user| user.has(&Grant::Admin),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("backup schedule", Footprint::Cluster),
    };
}

impl QueryPayload for ListKeptLogs {
    const RULES: QueryRules<Self> =
        QueryRules::of_cluster(|_, user| user.has(&Grant::Backup), |_| Plan::Lookup);
}

pub(super) fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.len() > MAX_NAME_BYTES
        || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.bytes().all(is_allowed)
    {
        return Err(invalid(format!(
            "a schedule cannot have this name: use 1 to {MAX_NAME_BYTES} of A-Z a-z 0-9 . _ -, \
             starting with a letter or digit"
        )));
    }
    Ok(())
}

pub(super) fn check_url(url: &str) -> Result<(), Error> {
    check_text("the URL", url)
}

fn check_text(what: &str, text: &str) -> Result<(), Error> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(Error::over_limit(format!(
            "{what} may have {MAX_TEXT_BYTES} bytes"
        )));
    }
    Ok(())
}

fn check_settings(settings: &ScheduleSettings) -> Result<(), Error> {
    check_url(&settings.url)?;
    if let Timing::Cron(expression) = &settings.timing {
        check_text("the cron expression", expression)?;
    }
    check_timing(&settings.timing).map_err(invalid)
}
