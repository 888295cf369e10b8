//! Checks that the storage still has what each schedule has put there. A cleanup job or an unmounted share can take it
//! away, and nobody would notice before a restore.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{CheckStorage, StorageCheck},
    types::{Problem, ProblemCode},
};
use parking_lot::Mutex;

use super::{
    sharing::{Sharing, Sighting},
    stock::{Records, Stocktaker},
    storages::is_local,
};
use crate::{
    backup::inventory,
    service::{census::Census, context::replica::Replica},
};

/// How often the leader looks whether a check is due.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The time between two checks, for each thousand files. Cloud storage charges for each such page of a listing.
const LOCAL_EVERY: Duration = Duration::from_secs(5);
const CLOUD_EVERY: Duration = Duration::from_secs(60);
const PAGE_FILES: u64 = 1000;

/// How long another member may take for a check.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The most losses that a message names.
const NAMED_LOSSES: usize = 3;

/// The result of a check.
struct Checked {
    /// The records that it was made for.
    records: Records,
    check: StorageCheck,
    ended: Instant,
}

/// The latest check of each schedule.
#[derive(Default)]
pub(crate) struct Losses(Mutex<BTreeMap<String, Checked>>);

impl Losses {
    fn note(&self, records: Records, check: StorageCheck) {
        let schedule = records.schedule.name.clone();
        let mut all = self.0.lock();

        let known = all.get(&schedule).map(|known| &known.check.losses);
        if !check.losses.is_empty() && known != Some(&check.losses) {
            let lost = summary(&check.losses);
            tracing::warn!(schedule, lost, "the storage of backups has lost files");
        }

        let ended = Instant::now();
        all.insert(
            schedule,
            Checked {
                records,
                check,
                ended,
            },
        );
    }

    /// Returns when the latest check has ended, if it has found that the last base or its log is incomplete.
    pub(super) fn found_break_at(&self, schedule: &str) -> Option<Instant> {
        let all = self.0.lock();
        let Checked { check, ended, .. } = all.get(schedule)?;
        (check.missing_last.is_some() || check.gap_after.is_some()).then_some(*ended)
    }

    pub(crate) fn problems(&self, replica: &Replica) -> Vec<Problem> {
        let mut problems = Vec::new();

        self.0.lock().retain(
            |name,
             Checked {
                 records: then,
                 check,
                 ..
             }| {
                // A result stands until the next check, unless an operator has dealt with it.
                let Ok(now) = Records::read(replica, name) else {
                    return false;
                };
                if now.schedule.paused || now.inventory.url != then.inventory.url {
                    return false;
                }

                if let Some(file) = check
                    .missing_last
                    .as_ref()
                    .filter(|_| now.last == then.last)
                {
                    problems.push(missing(name, file));
                }

                let is_open = now.inventory.accepted == then.inventory.accepted;
                if is_open && !check.losses.is_empty() {
                    problems.push(lost(name, &check.losses));
                }
                true
            },
        );
        problems
    }
}

fn missing(name: &str, file: &str) -> Problem {
    let message =
        format!("the last backup of {name} is gone from its storage, or is damaged: {file}");
    let remedy =
        format!("`raftctl backup run {name}` makes a new one; find out what has removed it");
    Problem::new(ProblemCode::BackupMissing, message).with_remedy(remedy)
}

fn lost(name: &str, losses: &[String]) -> Problem {
    let message = format!("the storage of {name} lacks {}", summary(losses));
    let remedy = format!(
        "check that the storage is mounted, and put the files back; or give them up with \
         `raftctl backup accept-loss {name}`"
    );
    Problem::new(ProblemCode::BackupLost, message).with_remedy(remedy)
}

/// Names the first losses, and counts the others.
pub(super) fn summary(losses: &[String]) -> String {
    let (named, others) = losses.split_at(losses.len().min(NAMED_LOSSES));
    match others.len() {
        0 => named.join(", "),
        count => format!("{}, and {count} more", named.join(", ")),
    }
}

/// Looks for [`Losses`].
pub(crate) struct LossCheck {
    replica: Arc<Replica>,
    census: Arc<Census>,
    losses: Arc<Losses>,
    stocktaker: Arc<Stocktaker>,
    sharing: Arc<Sharing>,
}

impl LossCheck {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        census: &Arc<Census>,
        losses: &Arc<Losses>,
        stocktaker: &Arc<Stocktaker>,
        sharing: &Arc<Sharing>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            census: Arc::clone(census),
            losses: Arc::clone(losses),
            stocktaker: Arc::clone(stocktaker),
            sharing: Arc::clone(sharing),
        })
    }

    /// Returns what the storage of a schedule lacks, as this member sees it.
    pub(crate) async fn check_storage(
        &self,
        request: &CheckStorage,
    ) -> Result<StorageCheck, Error> {
        let stock = self.stocktaker.take_stock(&request.schedule).await?;

        // An empty mount point here is no loss.
        if let Some(last) = &stock.records.last
            && !stock.listed.has(last)
            && let Sighting::By(other) = self.sharing.ask_others_for(&stock.records, last).await
        {
            let reason = self.sharing.blind_reason(&other);
            return Err(Error::StorageFailed { reason });
        }

        let check = StorageCheck {
            missing_last: stock.missing_last(),
            losses: Vec::from_iter(stock.older_losses().iter().map(ToString::to_string)),
            gap_after: stock.gap_after_last(),
            files: (stock.listed.backups.len() + stock.listed.log.len()) as u64,
        };
        self.losses.note(stock.records, check.clone());

        if request.accept_loss {
            let now = self.replica.consensus.date().millis();
            let rest = inventory::accept(stock.inventory, &stock.listed, now);
            self.stocktaker
                .store_inventory(&request.schedule, rest)
                .await?;
        }
        Ok(check)
    }

    /// Checks the storage of a schedule regularly, and after each backup, while this member leads.
    pub(super) async fn watch_storage(self: Arc<Self>, name: String) {
        // The records at the last check, and the time of the next one.
        let mut checked: Option<(Records, Instant)> = None;

        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if !self.replica.consensus.leads() {
                checked = None;
                continue;
            }

            let Ok(records) = Records::read(&self.replica, &name) else {
                return;
            };

            let is_due = checked.as_ref().is_none_or(|(then, next)| {
                (&then.last, &then.inventory, then.policy)
                    != (&records.last, &records.inventory, records.policy)
                    || Instant::now() >= *next
            });
            if !is_due || records.last.is_none() {
                continue;
            }

            let files = self.check_anywhere(&records).await;
            let pages = u32::try_from(files / PAGE_FILES + 1).unwrap_or(u32::MAX);
            let pause = match is_local(&records.schedule.settings.url) {
                true => LOCAL_EVERY * pages,
                false => CLOUD_EVERY * pages,
            };
            checked = Some((records, Instant::now() + pause));
        }
    }

    /// Checks a storage from here, or else from another member that can. Returns the number of its files.
    async fn check_anywhere(&self, records: &Records) -> u64 {
        let request = CheckStorage {
            schedule: records.schedule.name.clone(),
            accept_loss: false,
        };
        let error = match self.check_storage(&request).await {
            Ok(check) => return check.files,
            Err(error) => error,
        };

        let own = self.replica.consensus.node_id();
        for member in self.replica.consensus.members() {
            if member.id == own {
                continue;
            }
            let client = self.census.client_for(&member);
            let asking =
                client.check_storage_from(member.client_address.as_str(), request.clone(), TIMEOUT);
            if let Ok(check) = asking.await {
                let files = check.files;
                self.losses.note(records.clone(), check);
                return files;
            }
        }

        // A storage that fails proves no loss. The next upload reports it.
        tracing::debug!(schedule = request.schedule, %error, "cannot list the backups");
        0
    }
}
