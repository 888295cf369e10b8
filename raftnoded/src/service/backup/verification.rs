//! Reads the files of a schedule, as a restore would. That finds the damage that their names do not show.
//!
//! Damaged files go into the inventory. So `health` reports them until the schedule no longer needs them, and the
//! retention does not rely on them.

use std::sync::Arc;

use common::{
    Error,
    protocol::Inventory,
    types::{BackupFile, VerifyBackupReply, VerifyBackupRequest},
};
use raftnoded_state::state_machine::{self, FormatError, Header, SnapshotError, Summary};
use tokio_util::io::SyncIoBridge;

use super::{
    losses::summary,
    shipping::request_base,
    stock::{Stock, Stocktaker},
};
use crate::{
    backup::{
        Archive, Kind, Mark, Storage, is_base,
        log::{self, LogContent, LogFile},
        retention,
    },
    service::{context::replica::Replica, requests::write::Writes},
};

/// Why a file has failed its check.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The storage has not delivered it. That says nothing about the file.
    #[error("{0}")]
    Unread(String),
    #[error("{0}")]
    Damaged(String),
}

impl Fault {
    fn unread(error: impl ToString) -> Self {
        Self::Unread(error.to_string())
    }
}

/// Reads a backup to its end.
pub(super) async fn read_backup(storage: &Storage, name: &str) -> Result<(Header, Summary), Fault> {
    let file = storage.read(name).await.map_err(Fault::unread)?;
    let reading = common::task::blocking(|| state_machine::verify(SyncIoBridge::new(file)));

    match reading.await.map_err(Fault::unread)? {
        Ok(read) => Ok(read),
        Err(error @ SnapshotError::Format(FormatError::Io { .. } | FormatError::Newer { .. })) => {
            Err(Fault::unread(error))
        }
        Err(error) => Err(Fault::Damaged(error.to_string())),
    }
}

/// The files that one verification reads.
struct Scope {
    /// The backup that was asked for comes first.
    backups: Vec<BackupFile>,
    log: Vec<LogFile>,
    /// The revision of the base after the first backup, if there is one.
    next_base: Option<u64>,
}

impl Scope {
    /// Returns a backup with the log up to the next base.
    fn of_backup(listed: &Archive, backup: &BackupFile) -> Self {
        let next = listed.bases().rfind(|it| it.revision > backup.revision);
        let next_base = next.map(|base| base.revision);

        let follows = |file: &&LogFile| {
            is_base(&backup.name)
                && file.last > backup.revision
                && next_base.is_none_or(|next| file.first <= next)
        };
        Self {
            backups: vec![backup.clone()],
            log: listed.log.iter().filter(follows).cloned().collect(),
            next_base,
        }
    }

    /// Adds the bases from a revision on, and all log after that.
    fn extend_back_to(&mut self, listed: &Archive, revision: u64) {
        let newest = self.backups[0].clone();
        let bases = listed.bases().filter(|base| base.revision >= revision);
        self.backups
            .extend(bases.filter(|base| **base != newest).cloned());

        let log = listed.log.iter().filter(|file| file.last > revision);
        self.log = log.cloned().collect();
    }
}

/// A verification in progress.
struct Reading<'a> {
    stock: &'a Stock,
    cluster_id: u128,
    /// The name of each damaged file, and what is wrong with it.
    damaged: Vec<(String, String)>,
}

impl Reading<'_> {
    async fn backup(&mut self, file: &BackupFile) -> Result<Option<Summary>, String> {
        let read = read_backup(&self.stock.storage, &file.name).await;
        let checked = read.and_then(|(header, summary)| {
            let revision = header.applied.map(|applied| applied.index);
            match (header.cluster_id, revision) == (self.cluster_id, Some(file.revision)) {
                true => Ok(summary),
                false => Err(Fault::Damaged(
                    "it has another cluster or revision than its name says".to_owned(),
                )),
            }
        });
        self.note(&file.name, checked).await
    }

    async fn log(&mut self, file: &LogFile) -> Result<(), String> {
        let checked = self.read_log(file).await;
        self.note(&file.name(), checked).await.map(drop)
    }

    async fn read_log(&self, file: &LogFile) -> Result<(), Fault> {
        let bytes = self.stock.storage.read_log(file).await;
        let (named, bytes) = (file.clone(), bytes.map_err(Fault::unread)?);
        let decoding = common::task::blocking(move || LogContent::decode(&named, &bytes));
        let content = decoding.await.map_err(Fault::unread)?;
        let content = content.map_err(Fault::Damaged)?;

        if content.cluster_id != self.cluster_id {
            return Err(Fault::Damaged("it belongs to another cluster".to_owned()));
        }
        match contradiction(&self.stock.listed, file, &content) {
            Some(revision) => Err(Fault::Damaged(format!(
                "it has another history than the other files, at revision {revision}"
            ))),
            None => Ok(()),
        }
    }

    /// Notes the result for a file. Fails if the storage does.
    async fn note<T>(&mut self, name: &str, result: Result<T, Fault>) -> Result<Option<T>, String> {
        match result {
            Ok(value) => return Ok(Some(value)),
            Err(Fault::Damaged(reason)) => self.damaged.push((name.to_owned(), reason)),
            Err(Fault::Unread(reason)) => {
                // The retention may have deleted the file since the listing.
                let now = self.stock.storage.archive().await;
                if !now.is_ok_and(|listed| !listed.has_name(name)) {
                    return Err(format!("{name}: {reason}"));
                }
            }
        }
        Ok(None)
    }

    fn reason(&self, name: &str) -> Option<&str> {
        let found = self.damaged.iter().find(|(damaged, _)| damaged == name);
        found.map(|(_, reason)| reason.as_str())
    }

    /// Returns why the log of the first backup ends early, if it does.
    fn break_after(&self, scope: &Scope) -> Option<String> {
        let backup = &scope.backups[0];
        let names = Vec::from_iter(self.damaged.iter().map(|(name, _)| name.clone()));
        let reached = self.stock.listed.sound(&names).reach(backup.revision);
        if !is_base(&backup.name) || scope.next_base.is_some_and(|next| reached >= next) {
            return None;
        }

        let following = scope.log.iter().find(|file| file.last > reached)?;
        let reason = match self.reason(&following.name()) {
            Some(reason) => reason,
            // A pause leaves a gap before the next base. The inventory knows whether there was one.
            None if scope.next_base.is_some() => return None,
            None => "a file before it is missing",
        };
        Some(format!(
            "the backup is valid, but its log can be restored only up to revision {reached}, because {}/{} cannot \
             be used: {reason}",
            log::FOLDER,
            following.name()
        ))
    }
}

/// Returns a revision for which a log file has another entry than the name of another file says.
fn contradiction(listed: &Archive, file: &LogFile, content: &LogContent) -> Option<u64> {
    let of_bases = listed
        .backups
        .iter()
        .filter_map(|it| match Kind::of(&it.name) {
            Kind::Base(hash) => Some((it.revision, hash?)),
            Kind::Plain => None,
        });
    let of_log = listed.log.iter().map(|other| (other.last, other.hash));

    let own_hash = |revision: u64| match revision.checked_sub(file.first) {
        Some(offset) => content.entries.get(offset as usize).map(log::hash),
        None => content.previous.filter(|_| revision + 1 == file.first),
    };
    let mut named = of_log.chain(of_bases);
    let differing =
        named.find(|(revision, hash)| own_hash(*revision).is_some_and(|own| own != *hash));
    differing.map(|(revision, _)| revision)
}

/// Verifies stored backups on request.
pub(crate) struct Verifier {
    replica: Arc<Replica>,
    writes: Arc<Writes>,
    stocktaker: Arc<Stocktaker>,
}

impl Verifier {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        writes: &Arc<Writes>,
        stocktaker: &Arc<Stocktaker>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            writes: Arc::clone(writes),
            stocktaker: Arc::clone(stocktaker),
        })
    }

    /// Verifies one backup with the log after it. By default, it verifies the newest one and the whole time of the log.
    pub(crate) async fn verify_stored(
        &self,
        request: &VerifyBackupRequest,
    ) -> Result<VerifyBackupReply, Error> {
        let failed = |reason| Error::StorageFailed { reason };
        let name = &request.schedule;
        let stock = self.stocktaker.take_stock(name).await?;
        let scope =
            scope(&stock, request, self.replica.consensus.date().millis()).map_err(failed)?;
        let file = scope.backups[0].clone();

        // Read all files.
        let mut reading = Reading {
            stock: &stock,
            cluster_id: self.replica.cluster_id,
            damaged: Vec::new(),
        };
        let valid = reading.backup(&file).await.map_err(failed)?;
        for base in &scope.backups[1..] {
            reading.backup(base).await.map_err(failed)?;
        }
        for file in &scope.log {
            reading.log(file).await.map_err(failed)?;
        }
        let after = self.record_damage(&scope, &reading).await?;

        // Report the backup itself, then its log, and then all else that the schedule promises.
        let Some(valid) = valid else {
            let reason = reading.reason(&file.name).unwrap_or("it was deleted");
            let reason = format!("{}: {reason}", file.name);
            return Err(failed(self.replace_base(&after, &file, reason).await));
        };
        if let Some(reason) = reading.break_after(&scope) {
            return Err(failed(self.replace_base(&after, &file, reason).await));
        }
        if request.file.is_none() {
            require_whole(&after, &file).map_err(failed)?;
        }

        Ok(VerifyBackupReply {
            file,
            records: valid.records,
            checksum: valid.checksum,
        })
    }

    /// Puts the damaged files into the inventory, and takes those out that are sound again. Returns the new stock.
    async fn record_damage(&self, scope: &Scope, reading: &Reading<'_>) -> Result<Stock, Error> {
        // Reading takes long, and backups continue.
        let name = &reading.stock.records.schedule.name;
        let mut stock = self.stocktaker.take_stock(name).await?;
        let before = stock.inventory.damaged.clone();

        let was_read = |name: &String| {
            scope.backups.iter().any(|file| file.name == *name)
                || scope.log.iter().any(|file| file.name() == *name)
        };
        let damaged = &mut stock.inventory.damaged;
        damaged.retain(|name| !was_read(name));
        damaged.extend(reading.damaged.iter().map(|(name, _)| name.clone()));
        damaged.sort();
        damaged.truncate(Inventory::MAX_FILES);

        // A verification must also work without a leader.
        if *damaged != before {
            let storing = self
                .stocktaker
                .store_inventory(name, stock.inventory.clone());
            if let Err(error) = storing.await {
                tracing::warn!(schedule = name, %error, "cannot record damaged backups");
            }
        }
        Ok(stock)
    }

    /// Requests a new base if the newest one or its log has failed. Returns the reason, and what follows.
    async fn replace_base(&self, stock: &Stock, failed: &BackupFile, reason: String) -> String {
        if stock.listed.bases().next() != Some(failed) {
            return reason;
        }

        let schedule = &stock.records.schedule.name;
        match request_base(&self.writes, schedule).await {
            true => format!("{reason}. The members now make a new backup"),
            false => format!("{reason}. `raftctl backup run {schedule}` makes a new backup"),
        }
    }
}

/// Returns the files that a request names.
fn scope(stock: &Stock, request: &VerifyBackupRequest, now: u64) -> Result<Scope, String> {
    let listed = &stock.listed;
    let is_wanted = |found: &&BackupFile| request.file.as_ref().is_none_or(|it| found.name == *it);
    let Some(backup) = listed.backups.iter().find(is_wanted) else {
        let wanted = request.file.as_deref().unwrap_or("any backup");
        return Err(format!(
            "the schedule {} does not have {wanted}",
            request.schedule
        ));
    };
    let mut scope = Scope::of_backup(listed, backup);

    let until = Mark {
        date: now,
        ..Mark::of(backup)
    };
    let first_base = retention::first_needed_base(stock.records.policy, &listed.backups, until);
    if let (None, Some(first_base)) = (&request.file, first_base) {
        scope.extend_back_to(listed, first_base);
    }
    Ok(scope)
}

/// Fails if the storage lacks anything that its schedule promises.
fn require_whole(stock: &Stock, valid: &BackupFile) -> Result<(), String> {
    let (schedule, valid) = (&stock.records.schedule.name, &valid.name);
    if let Some(last) = stock.missing_last() {
        return Err(format!(
            "{valid} is valid, but the later backup {last} is gone. `raftctl backup run {schedule}` makes a new one"
        ));
    }

    let losses = Vec::from_iter(stock.older_losses().iter().map(ToString::to_string));
    if losses.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{valid} is valid, but this is missing or damaged: {}. Put the files back, or give them up with \
         `raftctl backup accept-loss {schedule}`",
        summary(&losses)
    ))
}
