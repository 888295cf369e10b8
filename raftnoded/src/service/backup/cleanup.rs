//! Records a new backup in the inventory of its schedule, and deletes what the schedule no longer keeps.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{Error, protocol::Inventory, types::BackupFile};
use futures::{StreamExt, stream};

use super::stock::{Records, Stocktaker};
use crate::{
    backup::{
        Archive, Mark, Storage, StorageError, inventory,
        log::{self, LogFile},
        retention::{self, Policy},
    },
    service::context::replica::Replica,
};

/// After this long, the deletion of old backups ends at the next error.
const DELETE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of log files that are deleted at a time. A day has thousands.
const DELETES: usize = 8;

/// The pause before the inventory is stored again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Deletes what a schedule no longer keeps.
pub(crate) struct Cleanup {
    replica: Arc<Replica>,
    stocktaker: Arc<Stocktaker>,
}

impl Cleanup {
    pub(crate) fn new(replica: &Arc<Replica>, stocktaker: &Arc<Stocktaker>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            stocktaker: Arc::clone(stocktaker),
        })
    }

    /// Cleans up after a backup was verified in a storage. Returns the first error.
    pub(super) async fn clean_up(
        &self,
        storage: &Storage,
        records: &Records,
        verified: &BackupFile,
    ) -> Result<(), String> {
        let (name, policy) = (&records.schedule.name, records.policy);
        if !policy.deletes() {
            return Ok(());
        }
        let listed = storage.archive().await.map_err(|error| error.to_string())?;

        // The inventory forgets old files before they go, so they are never taken for lost. An operator may have
        // changed it during the backup.
        let current = Records::read(&self.replica, name).map_err(|error| error.to_string())?;
        let old = match current.inventory.url == records.inventory.url {
            true => &current.inventory,
            false => return Ok(()),
        };
        let inventory = inventory::revise(old, &listed, policy, verified, verified.date);
        let stored = self.insist_on_inventory(name, &inventory).await;
        stored.map_err(|error| error.to_string())?;

        let (expired, start_of_log) = plan(policy, &listed, &inventory, Mark::of(verified));
        let deleted = delete_backups(storage, name, expired).await;
        let Some(start_of_log) = start_of_log else {
            return deleted;
        };
        let trimmed = delete_log(storage, listed.log, start_of_log).await;
        deleted.and(trimmed.map_err(|error| format!("their log: {error}")))
    }

    /// Stores an inventory, even if that has to wait for an election.
    async fn insist_on_inventory(&self, name: &str, inventory: &Inventory) -> Result<(), Error> {
        loop {
            match self
                .stocktaker
                .store_inventory(name, inventory.clone())
                .await
            {
                result @ (Ok(())
                | Err(
                    Error::Rejected(_) | Error::Invalid { .. } | Error::TooLarge { .. },
                )) => {
                    return result;
                }
                Err(_) => tokio::time::sleep(RETRY_AFTER).await,
            }
        }
    }
}

/// Returns the backups to delete, and the revision before which the log is deleted.
fn plan(
    policy: Policy,
    listed: &Archive,
    inventory: &Inventory,
    verified: Mark,
) -> (Vec<BackupFile>, Option<u64>) {
    // A damaged backup displaces no sound one. It goes when it would have expired anyway.
    let sound = listed.sound(&inventory.damaged).backups;
    let mut expired = retention::expired(policy, &listed.backups, verified);
    expired.retain(|file| !sound.contains(file));
    expired.extend(retention::expired(policy, &sound, verified));

    // A base that is lost may be put back, and then needs its log.
    let promised = Vec::from_iter(inventory.backups.iter().map(|item| item.file.clone()));
    let promised_start = retention::first_needed_base(policy, &promised, verified);
    let start_of_log = retention::start_of_log(policy, &sound, verified);
    let start_of_log = start_of_log.map(|start| start.min(promised_start.unwrap_or(start)));

    (expired, start_of_log)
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
async fn delete_log(
    storage: &Storage,
    mut files: Vec<LogFile>,
    before: u64,
) -> Result<(), StorageError> {
    files.retain(|file| file.last < before);
    let folder = &storage.folder(log::FOLDER);
    let deletes = stream::iter(files).map(|file| async move { folder.delete(&file.name()).await });
    let mut deletes = deletes.buffered(DELETES);
    while let Some(deleted) = deletes.next().await {
        deleted?;
    }
    folder.remove_unfinished(before).await
}

#[cfg(test)]
mod tests {
    use common::types::Retention;

    use super::*;

    #[test]
    fn a_lost_or_damaged_base_costs_no_other_file() {
        let policy = Policy {
            keep: Retention {
                last: 1,
                ..Retention::default()
            },
            keep_log: Some(Duration::from_secs(15)),
            log_since: 0,
        };
        let all = Archive::sample(&[10, 20, 30, 40], &[]);
        let verified = &all.backups[0];
        let mut inventory =
            inventory::revise(&Inventory::default(), &all, policy, verified, verified.date);
        let planned = |listed: &Archive, inventory: &Inventory| {
            let (expired, start) = plan(policy, listed, inventory, Mark::of(verified));
            (Vec::from_iter(expired.iter().map(|it| it.revision)), start)
        };

        assert_eq!(planned(&all, &inventory), (vec![10], Some(20)));
        let shrunk = Archive::sample(&[30, 40], &[]);
        assert_eq!(planned(&shrunk, &inventory), (vec![], Some(20)));
        inventory.damaged.push(all.backups[2].name.clone());
        assert_eq!(planned(&all, &inventory), (vec![], Some(10)));
    }
}
