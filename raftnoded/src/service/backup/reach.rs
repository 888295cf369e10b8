//! Each member tests whether it could upload a kept log. So `health` names a wrong setting or a missing mount before the
//! log depends on that member.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Problem, ProblemCode};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{is_local, schedules::SHORT_RETRY_TIMEOUT, stock::Records};
use crate::{
    backup::StorageError,
    service::{Replica, Service},
};

/// How often a member looks whether a test is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The time between two tests of a folder, or of a storage that has failed.
const SOON: Duration = Duration::from_secs(10);

/// The time between two tests of cloud storage, which charges for each request.
const CLOUD_EVERY: Duration = Duration::from_secs(300);

/// A test that takes longer counts as failed until it ends.
const PATIENCE: Duration = Duration::from_secs(20);

/// Why this member cannot use the storage, by the name of the schedule.
#[derive(Default)]
pub(in crate::service) struct Unreachable(Mutex<BTreeMap<String, String>>);

impl Unreachable {
    pub(super) fn contains(&self, schedule: &str) -> bool {
        self.0.lock().contains_key(schedule)
    }

    /// Forgets the schedules that are no longer tested.
    pub(super) fn retain(&self, is_tested: impl Fn(&str) -> bool) {
        self.0.lock().retain(|schedule, _| is_tested(schedule));
    }

    fn note(&self, schedule: &str, failure: Option<String>) {
        let mut all = self.0.lock();
        let Some(reason) = failure else {
            all.remove(schedule);
            return;
        };

        if all.insert(schedule.to_owned(), reason.clone()).is_none() {
            tracing::warn!(schedule, reason, "cannot use the storage of backups");
        }
    }

    /// Returns the problems of this member, which has this name.
    pub(in crate::service) fn problems(&self, member: &str) -> Vec<Problem> {
        let describe = |(schedule, reason)| {
            let message =
                format!("{member} cannot use the storage of the backup {schedule}: {reason}");
            Problem::new(ProblemCode::BackupStorageUnusable, message)
        };
        self.0.lock().iter().map(describe).collect()
    }
}

impl Service {
    /// Tests the storage of a schedule regularly, and after each backup, while it keeps the log.
    pub(super) async fn watch_reach(self: Arc<Self>, name: String) {
        // The last backup at the last test, and the time of the next test.
        let mut tested = None;

        while let Some(replica) = self.lifecycle.joined()
            && let Ok(records) = Records::read(replica, &name)
        {
            let is_due = tested
                .as_ref()
                .is_none_or(|(last, next)| *last != records.last || Instant::now() >= *next);

            if records.policy.keep_log.is_none() {
                self.unreachable_storage.note(&name, None);
            } else if is_due {
                let failure = self.test_patiently(replica, &records).await;
                let is_cheap = failure.is_some() || is_local(&records.schedule.settings.url);
                let pause = if is_cheap { SOON } else { CLOUD_EVERY };

                self.unreachable_storage.note(&name, failure);
                tested = Some((records.last, Instant::now() + pause));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits for a test however long it takes, because each further request to a folder that hangs would block a thread.
    async fn test_patiently(&self, replica: &Replica, records: &Records) -> Option<String> {
        let mut testing = std::pin::pin!(self.test_reach(replica, records));
        let result = match timeout(PATIENCE, &mut testing).await {
            Ok(result) => result,
            Err(_) => {
                let reason = "it does not respond".to_owned();
                self.unreachable_storage
                    .note(&records.schedule.name, Some(reason));
                testing.await
            }
        };
        result.unwrap_or_else(|error| Some(error.to_string()))
    }

    /// Returns why a storage that responds is of no use, if so.
    async fn test_reach(
        &self,
        replica: &Replica,
        records: &Records,
    ) -> Result<Option<String>, StorageError> {
        let schedule = &records.schedule;
        let storage = self.open_folder(replica, schedule, SHORT_RETRY_TIMEOUT);
        let storage = storage.await?;

        // Without a backup to look for, an empty mount point would pass.
        let Some(last) = &records.last else {
            return Ok(None);
        };
        if !storage.has(last).await? {
            // A running backup deletes old ones before the schedule names the new one.
            let is_current =
                |now: Records| now.last == records.last && now.schedule.running.is_none();
            let must_exist = Records::read(replica, &schedule.name).is_ok_and(is_current);
            let reason = "it does not find the last backup there; is the storage mounted?";
            let was_unreachable = self.unreachable_storage.contains(&schedule.name);
            return Ok((must_exist || was_unreachable).then(|| reason.to_owned()));
        }

        storage.test_access(&self.test_file()).await?;
        Ok(None)
    }
}
