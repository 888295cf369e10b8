//! Opens the storage of a schedule. Each cluster has a folder below the URL, and each schedule one below that.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    Error,
    types::{Problem, ProblemCode, Schedule},
};
use parking_lot::Mutex;
use raftnoded_state::state_machine;

use crate::{
    backup::{Storage, StorageError},
    service::context::{node::LocalNode, replica::Replica},
};

/// How long failed requests to the storage are repeated for a user who waits.
pub(super) const SHORT_RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a request looks whether its storage is known to hang.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Returns whether the URL of a schedule names a folder. Requests to it are free, but cannot be cancelled.
pub(super) fn is_local(url: &str) -> bool {
    url.starts_with("file:")
}

/// Opens storages with the settings of this member.
pub(crate) struct Storages {
    node: Arc<LocalNode>,
    replica: Arc<Replica>,
}

impl Storages {
    pub(crate) fn new(node: &Arc<LocalNode>, replica: &Arc<Replica>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            replica: Arc::clone(replica),
        })
    }

    /// Opens the folder of a schedule.
    pub(super) async fn open_folder(
        &self,
        schedule: &Schedule,
        retry_timeout: Duration,
    ) -> Result<Storage, StorageError> {
        let cluster = self.open_cluster(&schedule.settings.url, retry_timeout);
        Ok(cluster.await?.folder(&schedule.name))
    }

    /// Opens the folder of this cluster below a URL.
    pub(super) async fn open_cluster(
        &self,
        url: &str,
        retry_timeout: Duration,
    ) -> Result<Storage, StorageError> {
        let directory = self.node.config.backup_dir.clone();
        let storage = Storage::open_below(url.to_owned(), directory, retry_timeout).await?;
        Ok(storage.folder(&format!("{:032x}", self.replica.cluster_id)))
    }

    /// Returns the name of the file with which this member tests a storage.
    pub(super) fn test_file(&self) -> String {
        format!("test-{}", self.node.name)
    }

    /// Checks that this member can use the URL of a schedule.
    pub(crate) async fn test_storage(&self, url: &str) -> Result<(), Error> {
        let storage = self.open_cluster(url, SHORT_RETRY_TIMEOUT).await?;
        Ok(storage.test(&self.test_file()).await?)
    }

    /// Opens the folder of a schedule for a user who waits.
    pub(crate) async fn folder_of(&self, schedule: &str) -> Result<Storage, Error> {
        let schedule = state_machine::schedule(&*self.replica.engine, schedule)?;
        Ok(self.open_folder(&schedule, SHORT_RETRY_TIMEOUT).await?)
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        Self::StorageFailed {
            reason: error.to_string(),
        }
    }
}

/// Why this member cannot use a storage.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(transparent)]
    Failed(#[from] StorageError),
    #[error("it does not respond")]
    Hangs,
    #[error("it does not find the last backup there")]
    NoBackup,
}

/// The obstacles of this member, by the name of the schedule.
#[derive(Default)]
pub(crate) struct Unreachable(Mutex<BTreeMap<String, Obstacle>>);

impl Unreachable {
    pub(super) fn contains(&self, schedule: &str) -> bool {
        self.0.lock().contains_key(schedule)
    }

    pub(super) fn hangs(&self, schedule: &str) -> bool {
        matches!(self.0.lock().get(schedule), Some(Obstacle::Hangs))
    }

    /// Runs a request, but fails once the storage is known to hang. Another member can then answer.
    pub(super) async fn unless_it_hangs<T>(
        &self,
        schedule: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let hanging = async {
            while !self.hangs(schedule) {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };

        // The request must not even begin then, because it would block another thread.
        tokio::select! {
            biased;
            () = hanging => Err(Error::StorageFailed { reason: Obstacle::Hangs.to_string() }),
            result = request => result,
        }
    }

    /// Forgets the schedules that are no longer tested.
    pub(super) fn retain(&self, is_tested: impl Fn(&str) -> bool) {
        self.0.lock().retain(|schedule, _| is_tested(schedule));
    }

    pub(super) fn note(&self, schedule: &str, obstacle: Option<Obstacle>) {
        let mut all = self.0.lock();
        let Some(obstacle) = obstacle else {
            all.remove(schedule);
            return;
        };

        if !all.contains_key(schedule) {
            tracing::warn!(schedule, reason = %obstacle, "cannot use the storage of backups");
        }
        all.insert(schedule.to_owned(), obstacle);
    }

    /// Returns the problems of this member, which has this name.
    pub(crate) fn problems(&self, member: &str) -> Vec<Problem> {
        let describe = |(schedule, reason)| {
            let message =
                format!("{member} cannot use the storage of the backup {schedule}: {reason}");
            Problem::new(ProblemCode::BackupStorageUnusable, message)
        };
        self.0.lock().iter().map(describe).collect()
    }
}
