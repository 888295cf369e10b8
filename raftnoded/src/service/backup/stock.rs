//! What the storage of a schedule holds, beside what it should hold. All checks and the retention start from this.

use std::{sync::Arc, time::Duration};

use common::{
    Error,
    protocol::{Command, Descent, Inventory, InventoryItem, SetInventory},
    types::{BackupFile, RestorablePeriod, Schedule},
};
use raftnoded_state::state_machine;

use super::storages::{SHORT_RETRY_TIMEOUT, Storages, Unreachable};
use crate::{
    backup::{
        Archive, Storage,
        inventory::{self, Loss},
        retention::Policy,
    },
    service::{
        context::{call::Call, replica::Replica, sender::Identity},
        requests::write::Writes,
    },
};

/// The timeout of a change of the inventory.
const TIMEOUT: Duration = Duration::from_secs(5);

/// All that the cluster knows about the files of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Records {
    pub(super) schedule: Schedule,
    pub(super) policy: Policy,
    /// The last verified backup.
    pub(super) last: Option<BackupFile>,
    pub(super) inventory: Inventory,
}

impl Records {
    /// Reads the records of a schedule from the state of this member.
    pub(super) fn read(replica: &Replica, name: &str) -> Result<Self, Error> {
        let state = replica.engine.snapshot();
        let schedule = state_machine::schedule(&*state, name)?;
        let log = state_machine::kept_log(&*state, name)?;
        let policy = Policy {
            keep: schedule.settings.keep,
            keep_log: log.map(|log| log.keep),
            log_since: log.map_or(0, |log| log.since),
        };

        // The backups from before a restore are in the folder of the old cluster.
        let is_own = |file: &BackupFile| file.revision > Descent::restored_at(replica.cluster_id);
        let last = schedule.last.as_ref().map(|last| last.file.clone());
        let last = last.filter(is_own);

        // Without an inventory for this URL, as after an upgrade, only the last backup is known.
        let url = &schedule.settings.url;
        let stored = state_machine::inventory(&*state, name)?.filter(|it| it.url == *url);
        let mut inventory = stored.unwrap_or_else(|| Inventory {
            url: url.clone(),
            backups: Vec::from_iter(last.clone().map(|file| InventoryItem {
                file,
                log_from: None,
            })),
            ..Inventory::default()
        });
        inventory.backups.retain(|item| is_own(&item.file));

        Ok(Self {
            schedule,
            policy,
            last,
            inventory,
        })
    }
}

/// A listing of the storage, with the records of its schedule.
pub(super) struct Stock {
    pub(super) records: Records,
    pub(super) storage: Storage,
    pub(super) listed: Archive,
    /// What the storage must have now.
    pub(super) inventory: Inventory,
}

impl Stock {
    /// Returns the name of the last backup, if the storage lacks it or it is damaged.
    pub(super) fn missing_last(&self) -> Option<String> {
        // A running backup deletes old ones before the schedule names the new one.
        if self.records.schedule.running.is_some() {
            return None;
        }

        let last = self.records.last.as_ref()?;
        let sound = self.listed.sound(&self.inventory.damaged);
        (!sound.has(last)).then(|| last.name.clone())
    }

    /// Returns the revision after which the log of the last base has a gap.
    pub(super) fn gap_after_last(&self) -> Option<u64> {
        let policy = self.records.policy;
        let is_continued =
            |base: &&BackupFile| policy.keep_log.is_some() && base.revision >= policy.log_since;
        let base = self.records.last.as_ref().filter(is_continued)?;

        let reached = self
            .listed
            .sound(&self.inventory.damaged)
            .reach(base.revision);
        let has_later_file = self.listed.log.iter().any(|file| file.last > reached);
        has_later_file.then_some(reached)
    }

    /// Returns all other losses, newest first.
    pub(super) fn older_losses(&self) -> Vec<Loss> {
        let last = self.records.last.clone().map(Loss::Backup);
        let mut losses = inventory::losses(&self.inventory, &self.listed);
        losses.retain(|loss| Some(loss) != last.as_ref());
        losses
    }
}

/// Lists storages, and keeps their inventories.
pub(crate) struct Stocktaker {
    replica: Arc<Replica>,
    writes: Arc<Writes>,
    storages: Arc<Storages>,
    unreachable: Arc<Unreachable>,
}

impl Stocktaker {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        writes: &Arc<Writes>,
        storages: &Arc<Storages>,
        unreachable: &Arc<Unreachable>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            writes: Arc::clone(writes),
            storages: Arc::clone(storages),
            unreachable: Arc::clone(unreachable),
        })
    }

    /// Lists the storage of a schedule.
    pub(super) async fn take_stock(&self, name: &str) -> Result<Stock, Error> {
        /// A schedule whose backups follow each other faster than a listing must not hold a request forever.
        const ATTEMPTS: u32 = 3;

        for _ in 0..ATTEMPTS {
            let before = Records::read(&self.replica, name)?;
            let listing = async {
                let storage = self
                    .storages
                    .open_folder(&before.schedule, SHORT_RETRY_TIMEOUT);
                let storage = storage.await?;
                Ok((storage.archive().await?, storage))
            };
            let (listed, storage) = self.unreachable.unless_it_hangs(name, listing).await?;

            // A backup may have added and deleted files during the listing.
            let records = Records::read(&self.replica, name)?;
            if (&records.last, &records.inventory) != (&before.last, &before.inventory) {
                continue;
            }

            let now = self.replica.consensus.date().millis();
            let inventory = match &records.last {
                Some(last) => {
                    inventory::revise(&records.inventory, &listed, records.policy, last, now)
                }
                None => records.inventory.clone(),
            };
            return Ok(Stock {
                records,
                storage,
                listed,
                inventory,
            });
        }

        let reason = "new backups arrive faster than the storage can be listed; try again";
        Err(Error::StorageFailed {
            reason: reason.to_owned(),
        })
    }

    /// Returns the periods that the storage of a schedule can restore, newest first.
    pub(crate) async fn restorable_periods(
        &self,
        name: &str,
    ) -> Result<Vec<RestorablePeriod>, Error> {
        let stock = self.take_stock(name).await?;

        // A backup that is lost may still be listed, with another size.
        let mut unusable = stock.inventory.damaged.clone();
        let lost = stock
            .inventory
            .backups
            .iter()
            .filter(|item| !stock.listed.has(&item.file));
        unusable.extend(lost.map(|item| item.file.name.clone()));

        Ok(stock.listed.sound(&unusable).periods())
    }

    /// Stores the inventory of a schedule.
    pub(super) async fn store_inventory(
        &self,
        name: &str,
        inventory: Inventory,
    ) -> Result<(), Error> {
        let name = name.to_owned();
        let command = Command::SetInventory(Box::new(SetInventory { name, inventory }));
        let call = Call::new(Identity::Cluster, TIMEOUT);
        self.writes.write(&call, &command).await.map(drop)
    }
}
