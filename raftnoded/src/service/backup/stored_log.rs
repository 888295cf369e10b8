//! Answers the questions of users about the log in a storage.

use common::types::{BackupFile, RestorablePeriod};

use crate::{
    backup::{
        Storage, StorageError, is_base,
        log::{self, LogContent, LogFile},
    },
    service::Service,
};

/// Returns the periods that can be restored. `backups` is the listing of the storage.
pub(in crate::service) async fn periods(
    storage: &Storage,
    backups: &[BackupFile],
) -> Result<Vec<RestorablePeriod>, StorageError> {
    let Some(oldest) = backups.iter().rfind(|file| is_base(&file.name)) else {
        return Ok(Vec::new());
    };
    let log = storage.list_log(oldest.revision).await?;
    Ok(log::periods(backups, &log))
}

/// Reads and checks the log files from a base to the next one. A plain backup has none.
pub(in crate::service) async fn verify(
    storage: &Storage,
    cluster_id: u128,
    backups: &[BackupFile],
    base: &BackupFile,
) -> Result<(), String> {
    if !is_base(&base.name) {
        return Ok(());
    }
    let is_later = |file: &&BackupFile| is_base(&file.name) && file.revision > base.revision;
    let next = backups.iter().rfind(is_later);
    let end = next.map_or(u64::MAX, |next| next.revision);
    let files = storage.list_log(base.revision).await;
    let files = files.map_err(|error| error.to_string())?;
    let mut reached = base.revision;
    for file in log::chain(&files, base.revision) {
        if reached >= end {
            break;
        }
        let checked = check(storage, cluster_id, file).await;
        checked.map_err(|reason| broken(reached, file, &reason))?;
        reached = file.last;
    }
    let following = files.iter().find(|it| it.last > reached && reached < end);
    match following {
        Some(file) if file.is_truncated() => Err(broken(reached, file, "it is truncated")),
        // A pause or an outage leaves a gap before the next base.
        Some(file) if next.is_none() => Err(broken(reached, file, "a file before it is missing")),
        _ => Ok(()),
    }
}

async fn check(storage: &Storage, cluster_id: u128, file: &LogFile) -> Result<(), String> {
    let bytes = storage.read_log(file).await;
    let (file, bytes) = (file.clone(), bytes.map_err(|error| error.to_string())?);
    let decoding = tokio::task::spawn_blocking(move || LogContent::decode(&file, &bytes));
    let content = decoding.await.map_err(|error| error.to_string())??;
    match content.cluster_id == cluster_id {
        true => Ok(()),
        false => Err("it belongs to another cluster".to_owned()),
    }
}

fn broken(reached: u64, file: &LogFile, reason: &str) -> String {
    format!(
        "the backup is valid, but its log can be restored only up to revision {reached}, because {}/{} cannot be \
         used: {reason}",
        log::FOLDER,
        file.name()
    )
}

impl Service {
    /// Requests a new base if the newest one or its log has failed a check. Returns the reason, and what follows.
    pub(in crate::service) async fn replace_base(
        &self,
        schedule: &str,
        backups: &[BackupFile],
        failed: &BackupFile,
        reason: String,
    ) -> String {
        if backups.iter().find(|it| is_base(&it.name)) != Some(failed) {
            return reason;
        }
        match self.request_base(schedule).await {
            true => format!("{reason}. The members now make a new backup"),
            false => format!("{reason}. `raftctl backup run {schedule}` makes a new backup"),
        }
    }
}
