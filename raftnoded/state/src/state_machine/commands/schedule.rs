//! Schedules of backups: what is due, which member works on it, and the last result.
//!
//! A member that wants to make a backup claims it first. The claim is in the state, so a new leader
//! changes nothing. A member that works on a backup renews its claim; without that, another member can
//! claim the backup after [`BACKUP_CLAIM_TTL`].
//!
//! Scheduled times are dates. Members may have wrong clocks, so only the date of the log entry counts,
//! which is the leader's.
//!
//! A schedule that keeps the log also has a [`KeptLogRecord`]. Only the storage knows how much of the log it has, because
//! an entry about each upload would cause the next one. The [`Inventory`] changes once for each backup.

use std::time::Duration;

use common::{
    protocol::{ChangeKeptLog, Inventory, KeptLogChange, SetInventory},
    types::{
        ChangeSchedule, FailedBackup, FeatureLevel, FinishedBackup, Rejection, RunningBackup,
        Schedule, ScheduleChange, ScheduleSettings,
    },
};
use raftnoded_base::engine::{EngineError, Reader, Record};
use raftnoded_base::limits::{BACKUP_CLAIM_TTL, WRONG_CLOCK_MS};
use serde::{Deserialize, Serialize};

use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::globals::level;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record;
use crate::state_machine::refusal::{Refusal, StoreError};
use crate::state_machine::store::Store;

/// The log that a schedule keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptLogRecord {
    /// How far back a restore must reach.
    pub keep: Duration,
    /// The first entry to store: the one that started or resumed the log, or changed its URL.
    pub since: u64,
    /// The last [`Schedule::requested`] that the log needed. That backup is not a manual one.
    pub requested: u64,
}

/// Returns the log that a schedule keeps, if it keeps one.
pub fn kept_log(reader: &dyn Reader, name: &str) -> Result<Option<KeptLogRecord>, EngineError> {
    record::find(reader, Key::KeptLog(name))
}

/// Returns what a schedule has put into its storage, if a member has recorded that.
pub fn inventory(reader: &dyn Reader, name: &str) -> Result<Option<Inventory>, EngineError> {
    record::find(reader, Key::Inventory(name))
}

pub(crate) fn set_inventory(
    store: &mut Store<'_>,
    SetInventory { name, inventory }: &SetInventory,
) -> Result<(), StoreError> {
    // Nothing would ever remove the inventory of a deleted schedule.
    schedule(&store.batch, name)?;

    record::put(&mut store.batch, Key::Inventory(name), inventory);
    Ok(())
}

/// Returns all schedules, ordered by name.
pub fn schedules(reader: &dyn Reader) -> Result<Vec<Schedule>, EngineError> {
    let range = keys::all(keys::SCHEDULE);
    record::read_all(reader, range, |key, stored| record::decode(key, stored)).collect()
}

/// Returns a schedule.
///
/// # Errors
/// [`Rejection::ScheduleNotFound`]
pub fn schedule(reader: &dyn Reader, name: &str) -> Result<Schedule, StoreError> {
    record::find(reader, Key::Schedule(name))?
        .ok_or_else(|| Rejection::ScheduleNotFound { name: name.into() }.into())
}

/// Returns the record of a paused schedule for that of a schedule, and other records as they are. The
/// state of a new cluster needs this: a test restore must not write to the storage of the old cluster.
pub(crate) fn paused((place, bytes): Record) -> Record {
    // A damaged record stays as it is. It is reported when it is used.
    if let Ok(key @ Key::Schedule(_)) = Key::decode(&place)
        && let Ok(mut schedule) = record::decode::<Schedule>(key, &bytes)
    {
        (schedule.paused, schedule.requested, schedule.running) = (true, None, None);
        return (place, record::encode(&schedule));
    }
    (place, bytes)
}

/// Returns whether a backup is wanted for a time. Times of a paused schedule are never wanted, unless
/// somebody requests a backup.
pub fn is_wanted(schedule: &Schedule, due: u64, now: u64) -> bool {
    let is_missing = schedule.done_until < due || schedule.done_until > now + WRONG_CLOCK_MS;
    schedule.requested == Some(due) || (!schedule.paused && is_missing && due <= now)
}

/// Returns whether a member may claim a backup: no other member works on it. `clock` is that of the
/// cluster.
pub fn is_free(schedule: &Schedule, member: u64, clock: u64) -> bool {
    schedule.running.as_ref().is_none_or(|running| {
        let silent = clock.saturating_sub(running.renewed);
        // A member makes one backup of a schedule at a time, so it has given up this one.
        running.member == member || silent > BACKUP_CLAIM_TTL.as_millis() as u64
    })
}

pub(crate) fn change(
    store: &mut Store<'_>,
    ChangeSchedule { name, change }: &ChangeSchedule,
) -> Result<Box<Schedule>, StoreError> {
    let date = store.date;

    // Only `Set` can create a missing schedule.
    let mut schedule = match (schedule(&store.batch, name), change) {
        (
            Err(StoreError::Refused(Refusal::Rejected(Rejection::ScheduleNotFound { .. }))),
            ScheduleChange::Set(settings),
        ) => new(name, settings, date),
        (found, _) => found?,
    };

    // `Set` and `Delete` end a kept log. Resuming a paused schedule starts its log again, from a new backup.
    if let Some(log) = kept_log(&store.batch, name)? {
        if matches!(change, ScheduleChange::Set(_) | ScheduleChange::Delete) {
            store.batch.delete(Key::KeptLog(name).encode());
        } else if *change == ScheduleChange::Resume && schedule.paused {
            let log = start_log(store, &mut schedule, log.keep);
            record::put(&mut store.batch, Key::KeptLog(name), &log);
        }
    }

    match change {
        ScheduleChange::Set(settings) => {
            schedule = set(schedule, settings, date, level(&store.batch)?);
        }
        ScheduleChange::Pause => schedule.paused = true,
        ScheduleChange::Resume => {
            schedule.paused = false;
            // Skip the times that have passed during the pause.
            schedule.done_until = date;
        }
        ScheduleChange::Delete => {
            store.batch.delete(Key::Schedule(name).encode());
            // Delete the inventory only if it exists. Earlier levels have none, and their writes must stay the same.
            if inventory(&store.batch, name)?.is_some() {
                store.batch.delete(Key::Inventory(name).encode());
            }
            return Ok(Box::new(schedule));
        }
        ScheduleChange::Run => schedule.requested = Some(date),

        // A member sends the remaining changes while it makes a backup.
        ScheduleChange::Claim { member, due } => {
            if !is_wanted(&schedule, *due, date) || !is_free(&schedule, *member, store.clock) {
                return Err(Rejection::BackupTaken.into());
            }
            schedule.running = Some(RunningBackup {
                claim: store.index,
                member: *member,
                due: *due,
                began: date,
                renewed: store.clock,
                bytes: 0,
            });
        }
        ScheduleChange::Progress { claim, bytes } => {
            schedule.running = Some(RunningBackup {
                renewed: store.clock,
                bytes: *bytes,
                ..claimed(&mut schedule, *claim)?
            });
        }
        ScheduleChange::Finish {
            claim,
            file,
            warning,
        } => {
            let due = claimed(&mut schedule, *claim)?.due;

            // A wrong clock may have left `done_until` in the future, so limit it to the current date first.
            schedule.done_until = schedule.done_until.min(date).max(due);
            schedule.requested = schedule.requested.filter(|requested| *requested > due);
            schedule.failures.clear();
            schedule.last = Some(FinishedBackup {
                due,
                finished: date,
                file: file.clone(),
                warning: warning.clone(),
            });
        }
        ScheduleChange::Fail { claim, reason } => {
            let RunningBackup { member, due, .. } = claimed(&mut schedule, *claim)?;

            // Keep only the latest failure of each member.
            schedule.failures.retain(|failure| failure.member != member);
            schedule.failures.push(FailedBackup {
                member,
                due,
                at: date,
                reason: reason.clone(),
            });
        }
    }

    record::put(&mut store.batch, Key::Schedule(name), &schedule);
    Ok(Box::new(schedule))
}

pub(crate) fn change_log(
    store: &mut Store<'_>,
    ChangeKeptLog { name, change }: &ChangeKeptLog,
) -> Result<Box<Schedule>, StoreError> {
    let (date, old_log) = (store.date, kept_log(&store.batch, name)?);

    let (schedule, log) = match change {
        KeptLogChange::Set { settings, keep } => {
            let old: Option<Schedule> = record::find(&store.batch, Key::Schedule(name))?;
            let old = old.unwrap_or_else(|| new(name, settings, date));
            let (has_moved, was_paused) = (old.settings.url != settings.url, old.paused);
            let mut schedule = set(old, settings, date, level(&store.batch)?);

            // The log continues unless the schedule has another URL or was resumed. Otherwise it starts at this entry.
            let log = match old_log {
                Some(log) if !has_moved && was_paused == schedule.paused => {
                    KeptLogRecord { keep: *keep, ..log }
                }
                _ => start_log(store, &mut schedule, *keep),
            };

            // A paused schedule makes no backup for a new log. It requests the first one when it is resumed.
            if schedule.paused && old_log.is_none() {
                schedule.requested = None;
            }
            (schedule, log)
        }

        KeptLogChange::RequestBase => {
            let mut schedule = schedule(&store.batch, name)?;
            // A schedule that is paused or keeps no log ignores the request.
            let Some(mut log) = old_log.filter(|_| !schedule.paused) else {
                return Ok(Box::new(schedule));
            };
            (schedule.requested, log.requested) = (Some(date), date);
            (schedule, log)
        }
    };

    record::put(&mut store.batch, Key::Schedule(name), &schedule);
    record::put(&mut store.batch, Key::KeptLog(name), &log);
    Ok(Box::new(schedule))
}

/// Starts the stored log at the current entry, and requests the backup on which it can be replayed.
fn start_log(store: &Store<'_>, schedule: &mut Schedule, keep: Duration) -> KeptLogRecord {
    schedule.requested = Some(store.date);
    KeptLogRecord {
        keep,
        since: store.index,
        requested: store.date,
    }
}

/// Returns a schedule with other settings. With [`Feature::StableSchedules`], only a backup ends an alarm about the
/// same URL, and equal settings change nothing: deployment tools set them at each run.
fn set(old: Schedule, settings: &ScheduleSettings, date: u64, level: FeatureLevel) -> Schedule {
    let mut schedule = new(&old.name, settings, date);
    if old.settings.url != settings.url {
        return schedule;
    }
    if Feature::StableSchedules.at_level(level) {
        if old.settings == *settings {
            return old;
        }
        schedule.failures = old.failures;
        if old.settings.timing == settings.timing && !old.paused {
            schedule.done_until = old.done_until;
        }
    }
    schedule.last = old.last;
    schedule
}

fn new(name: &str, settings: &ScheduleSettings, date: u64) -> Schedule {
    Schedule {
        name: name.to_owned(),
        settings: settings.clone(),
        paused: false,
        done_until: date,
        requested: None,
        running: None,
        last: None,
        failures: Vec::new(),
    }
}

/// Removes the claim from the schedule, and returns it.
fn claimed(schedule: &mut Schedule, claim: u64) -> Result<RunningBackup, Rejection> {
    let running = schedule.running.take();
    let running = running.filter(|running| running.claim == claim);
    running.ok_or(Rejection::BackupTaken)
}
