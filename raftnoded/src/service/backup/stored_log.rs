//! Answers the questions of users about the log in a storage.

use common::types::{BackupFile, RestorablePeriod};

use crate::backup::{
    Storage, StorageError, is_base,
    log::{self, LogContent},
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
    for file in log::chain(&files, base.revision) {
        if file.first > end {
            break;
        }
        let name = format!("{}/{}", log::FOLDER, file.name());
        let bytes = storage.read_log(file).await;
        let bytes = bytes.map_err(|error| format!("{name}: {error}"))?;
        let file = file.clone();
        let decoding = tokio::task::spawn_blocking(move || LogContent::decode(&file, &bytes));
        let reason = match decoding.await.map_err(|error| error.to_string())? {
            Ok(content) if content.cluster_id == cluster_id => continue,
            Ok(_) => "it belongs to another cluster".to_owned(),
            Err(reason) => reason,
        };
        return Err(format!(
            "the backup is valid, but its log can be restored only up to {name}: {reason}"
        ));
    }
    Ok(())
}
