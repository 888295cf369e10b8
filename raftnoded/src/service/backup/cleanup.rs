//! Deletes what a schedule no longer keeps, after it has verified a new backup.

use std::time::{Duration, Instant};

use common::types::{BackupFile, Retention, Schedule};
use futures::{StreamExt, stream};

use crate::backup::{self, Storage, StorageError, is_base, log};

/// After this long, the deletion of old backups ends at the next error.
const DELETE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of log files that are deleted at a time. A day has thousands.
const DELETES: usize = 8;

/// Deletes old backups, and the log before the first base that needs it. Returns the first error.
pub(super) async fn delete_old(
    storage: &Storage,
    schedule: &Schedule,
    keep_log: Option<Duration>,
    verified: &BackupFile,
) -> Result<(), String> {
    let keep = schedule.settings.keep;
    if keep == Retention::default() && keep_log.is_none() {
        return Ok(());
    }
    let files = storage.list().await.map_err(|error| error.to_string())?;
    let mut expired = backup::expired(keep, files.clone(), verified.revision);
    let first_needed = match keep_log {
        Some(keep) => {
            let first = backup::first_needed_base(keep, &files, verified);
            expired.retain(|file| !is_base(&file.name) || Some(file.revision) < first);
            first
        }
        // The schedule has kept the log before. That log goes with its bases.
        None if expired.iter().any(|file| is_base(&file.name)) => {
            let stays = |file: &&BackupFile| is_base(&file.name) && !expired.contains(file);
            Some(files.iter().rfind(stays).unwrap_or(verified).revision)
        }
        None => None,
    };
    let deleted = delete_backups(storage, &schedule.name, expired).await;
    let Some(revision) = first_needed else {
        return deleted;
    };
    let trimmed = delete_log(storage, revision).await;
    deleted.and(trimmed.map_err(|error| format!("their log: {error}")))
}

async fn delete_backups(
    storage: &Storage,
    schedule: &str,
    expired: Vec<BackupFile>,
) -> Result<(), String> {
    let began = Instant::now();
    let mut result = Ok(());
    for BackupFile { name: file, .. } in expired {
        match storage.delete(&file).await {
            Ok(()) => tracing::info!(schedule, file, "old backup deleted"),
            Err(error) => {
                tracing::warn!(schedule, file, %error, "cannot delete an old backup");
                result = result.and(Err(format!("{file}: {error}")));
                if began.elapsed() > DELETE_TIMEOUT {
                    break;
                }
            }
        }
    }
    result
}

/// Deletes the log files that end before a revision, oldest first. So an interruption leaves no gap.
async fn delete_log(storage: &Storage, before: u64) -> Result<(), StorageError> {
    let mut files = storage.list_log(0).await?;
    files.retain(|file| file.last < before);
    let folder = &storage.folder(log::FOLDER);
    let deletes = stream::iter(files).map(|file| async move { folder.delete(&file.name()).await });
    let mut deletes = deletes.buffered(DELETES);
    while let Some(deleted) = deletes.next().await {
        deleted?;
    }
    folder.remove_unfinished(before).await
}
