//! Scheduled backups have a state that the cluster has had, and nothing later than was asked for.

mod dates;
mod load;
mod replay;

use std::{fs, path::PathBuf, thread};

use common::{
    Client,
    types::{
        BackupFile, ChangeSchedule, Consistency, ListSchedules, Retention, Schedule,
        ScheduleChange, ScheduleSettings, Timing,
    },
};
use daemon::program::simulated::{self, State};
use tempfile::TempDir;

use crate::harness::{cluster::wait_for, faults::disks::state::files};
pub(super) use replay::a_backup_with_its_log_has_the_live_state;

const SCHEDULE: &str = "nightly";

/// The folder for backups that all members share.
struct Storage {
    path: String,
    root: TempDir,
}

impl Storage {
    fn new() -> Self {
        let root = tempfile::tempdir().expect("temporary directory");
        let path = root.path().join("backups").display().to_string();
        fs::create_dir(&path).expect("folder");
        Self { path, root }
    }

    /// Returns the settings of a schedule that makes only requested backups.
    fn settings(&self) -> ScheduleSettings {
        ScheduleSettings {
            url: format!("file://{}", self.path),
            timing: Timing::Cron("0 0 29 2 *".to_owned()),
            keep: Retention::default(),
        }
    }

    /// Makes all requests fail, also the running ones. Those would create the folder again if it were only missing.
    fn fail(&self) {
        fs::rename(&self.path, self.hiding_place()).expect("the folder is moved");
        fs::write(&self.path, "").expect("file");
    }

    fn recover(&self) {
        fs::remove_file(&self.path).expect("file");
        fs::rename(self.hiding_place(), &self.path).expect("the folder is back");
    }

    fn hiding_place(&self) -> PathBuf {
        self.root.path().join("hidden")
    }

    /// Returns the files of the stored log, oldest first.
    fn log_files(&self) -> Vec<PathBuf> {
        let mut all = files(self.path.as_ref());
        all.retain(|path| path.extension().is_some_and(|end| end == "log"));
        all.sort();
        all
    }

    /// Returns the state that `--before` finds.
    fn before(&self, limit: &str) -> State {
        read(&[&self.path, "--before", limit])
    }
}

/// Returns the state that `raftnoded restore` finds with these arguments.
fn read(arguments: &[&str]) -> State {
    try_read(arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error}"))
}

fn try_read(arguments: &[&str]) -> Result<State, String> {
    // The search starts its own runtime, so it needs another thread.
    let find = || thread::scope(|scope| scope.spawn(|| simulated::find(arguments)).join());
    simulator::outside(find).expect("the search does not panic")
}

async fn change(client: &Client, change: ScheduleChange) {
    let name = SCHEDULE.to_owned();
    let changed = client.write(ChangeSchedule { name, change }).await;
    changed.expect("the schedule is changed");
}

async fn schedule(client: &Client) -> Option<Schedule> {
    let schedules = client.read(ListSchedules, Consistency::default()).await;
    Some(schedules.ok()?.pop()?.schedule)
}

/// Waits for a verified backup that is later than a revision.
async fn backup_after(client: &Client, revision: u64) -> BackupFile {
    wait_for("a backup is verified", async || {
        let file = schedule(client).await?.last?.file;
        (file.revision > revision).then_some(file)
    })
    .await
}

/// Sets a schedule without a log, and returns its first backup.
async fn first_plain_backup(client: &Client, storage: &Storage) -> BackupFile {
    change(client, ScheduleChange::Set(storage.settings())).await;
    change(client, ScheduleChange::Run).await;
    backup_after(client, 0).await
}
