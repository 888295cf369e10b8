//! Finds out whether the members see the same folder.
//!
//! A share that is not mounted looks like an empty folder, and takes each write. A backup that lands there would draw the
//! later ones and the log after it, onto the disk of one member. So a backup counts only if its folder has the one before
//! it, or if another member finds the new one. Then the last backup marks the real storage.

use std::{sync::Arc, time::Duration};

use common::{
    protocol::{ShipLog, ShipTask, Shipped},
    types::BackupFile,
};
use futures::{StreamExt, stream::FuturesUnordered};

use super::{stock::Records, storages::is_local};
use crate::{
    backup::Storage,
    service::{
        census::Census,
        context::{node::LocalNode, replica::Replica},
    },
};

/// How long another member may take to look for a file.
const TIMEOUT: Duration = Duration::from_secs(20);

/// What the other members say about a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Sighting {
    /// The member with this name finds it.
    By(String),
    /// Some have looked, and none finds it.
    Denied,
    /// None can look.
    Unknown,
    /// There is nobody to ask, or the storage is no folder.
    NotAsked,
}

/// Asks the other members what they find in a folder.
pub(crate) struct Sharing {
    node: Arc<LocalNode>,
    replica: Arc<Replica>,
    census: Arc<Census>,
}

impl Sharing {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        replica: &Arc<Replica>,
        census: &Arc<Census>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            replica: Arc::clone(replica),
            census: Arc::clone(census),
        })
    }

    /// Asks the other members whether they find a backup in the folder of a schedule.
    pub(super) async fn ask_others_for(&self, records: &Records, file: &BackupFile) -> Sighting {
        let schedule = &records.schedule;
        if !is_local(&schedule.settings.url) {
            return Sighting::NotAsked;
        }

        // A listing of the log looks for its base first.
        let request = &ShipLog {
            cluster: self.replica.cluster_id,
            schedule: schedule.name.clone(),
            url: schedule.settings.url.clone(),
            base: Some(file.clone()),
            task: ShipTask::List {
                since: file.revision,
            },
        };
        let mut others = self.replica.consensus.members();
        others.retain(|member| member.voter && member.id != self.replica.consensus.node_id());
        if others.is_empty() {
            return Sighting::NotAsked;
        }

        let mut replies =
            FuturesUnordered::from_iter(others.into_iter().map(|member| async move {
                let client = self.census.client_for(&member);
                let reply =
                    client.ship_log_from(member.client_address.as_str(), request.clone(), TIMEOUT);
                (reply.await, member.name)
            }));

        let mut sighting = Sighting::Unknown;
        while let Some((reply, name)) = replies.next().await {
            match reply {
                Ok(Shipped::NoBase) => sighting = Sighting::Denied,
                Ok(_) => return Sighting::By(name),
                Err(_) => {}
            }
        }
        sighting
    }

    /// Checks a storage before a backup. Returns whether it has the last backup, which proves that it is the right one.
    pub(super) async fn check_before_backup(
        &self,
        records: &Records,
        storage: &Storage,
    ) -> Result<bool, String> {
        let Some(last) = records.last.as_ref().filter(|_| storage.is_local()) else {
            return Ok(false);
        };
        if storage.has(last).await.map_err(|error| error.to_string())? {
            return Ok(true);
        }

        match self.ask_others_for(records, last).await {
            Sighting::By(other) => Err(self.blind_reason(&other)),
            Sighting::Denied | Sighting::Unknown | Sighting::NotAsked => Ok(false),
        }
    }

    /// Fails unless another member finds a new backup.
    pub(super) async fn require_shared(
        &self,
        records: &Records,
        file: &BackupFile,
    ) -> Result<(), String> {
        match self.ask_others_for(records, file).await {
            Sighting::By(_) | Sighting::NotAsked => Ok(()),
            // A first backup draws nothing away from another folder. Without a log, it is useful even on one member.
            Sighting::Unknown if records.last.is_none() => Ok(()),
            Sighting::Denied if records.last.is_none() && records.policy.keep_log.is_none() => Ok(()),
            Sighting::Denied | Sighting::Unknown => Err(
                "no other member finds its file; all must share the folder, so check that it is mounted".to_owned(),
            ),
        }
    }

    /// Says that this member misses the last backup, which another one finds.
    pub(super) fn blind_reason(&self, other: &str) -> String {
        let own = &self.node.name;
        format!(
            "{own} does not find the last backup, but {other} does; check that the storage is mounted on {own}"
        )
    }
}
