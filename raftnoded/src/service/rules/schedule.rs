//! Schedules of backups.

use common::{
    Error,
    types::{
        ChangeSchedule, Grant, ListSchedules, OperationKind, ScheduleChange, ScheduleSettings,
        Timing,
    },
};

use super::{
    Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Plan, QueryRules, Rights, Uses,
};
use crate::{backup::check_timing, service::limits::invalid};

/// The maximum length of the name of a schedule.
const MAX_NAME_BYTES: usize = 64;

/// The maximum length of the URL and of the cron expression of a schedule.
const MAX_TEXT_BYTES: usize = 1024;

impl CommandRules for ChangeSchedule {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.name)?;
        match &self.change {
            ScheduleChange::Set(settings) => check_settings(settings)?,
            ScheduleChange::Pause
            | ScheduleChange::Resume
            | ScheduleChange::Delete
            | ScheduleChange::Run
            | ScheduleChange::Claim { .. }
            | ScheduleChange::Progress { .. }
            | ScheduleChange::Finish { .. }
            | ScheduleChange::Fail { .. } => {}
        }
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.has(&Grant::Backup)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // A schedule is small, and an operator with a full disk wants a backup.
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        let name = &self.name;
        match self.change {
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
    }

    fn activity(&self) -> Label<'_> {
        Label::write("backup schedule", Place::Cluster)
    }
}

impl QueryRules for ListSchedules {
    fn limits(&self) -> Result<(), Error> {
        Ok(())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.has(&Grant::Backup)
    }

    fn parts(&self) -> usize {
        0
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Lookup
    }

    fn activity(&self) -> Label<'_> {
        Label::query(OperationKind::Read, Place::Cluster)
    }
}

fn check_name(name: &str) -> Result<(), Error> {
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

fn check_settings(settings: &ScheduleSettings) -> Result<(), Error> {
    let cron = match &settings.timing {
        Timing::Cron(expression) => expression.len(),
        Timing::Every(_) => 0,
    };
    if cron.max(settings.url.len()) > MAX_TEXT_BYTES {
        return Err(invalid(format!(
            "the URL and the cron expression may have {MAX_TEXT_BYTES} bytes"
        )));
    }
    check_timing(&settings.timing).map_err(invalid)
}
