//! Each member tests whether it could use the storage of a schedule. So `health` names a wrong setting or a missing mount
//! before a backup or the log depends on that member.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    types::{Problem, ProblemCode},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{is_local, schedules::SHORT_RETRY_TIMEOUT, stock::Records};
use crate::{
    backup::StorageError,
    service::{Replica, Service},
};

/// How often a member looks whether a test is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The time between two tests of a folder, of a storage that has failed, or of one that this member makes a backup in.
const SOON: Duration = Duration::from_secs(10);

/// The time between two tests of cloud storage, which charges for each request.
const CLOUD_EVERY: Duration = Duration::from_secs(300);

/// A storage that takes longer for a test counts as hanging.
const PATIENCE: Duration = Duration::from_secs(10);

/// Why this member cannot use a storage.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(transparent)]
    Failed(#[from] StorageError),
    #[error("it does not respond")]
    Hangs,
    #[error("it does not find the last backup there")]
    NoBackup,
}

/// The obstacles of this member, by the name of the schedule.
#[derive(Default)]
pub(in crate::service) struct Unreachable(Mutex<BTreeMap<String, Obstacle>>);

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
                sleep(LOOK_EVERY).await;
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

    fn note(&self, schedule: &str, obstacle: Option<Obstacle>) {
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
    /// Tests the storage of a schedule regularly, and after each backup.
    pub(super) async fn watch_reach(self: Arc<Self>, name: String) {
        // The last backup at the last test, and the end of that test.
        let mut tested: Option<(_, Instant)> = None;

        while let Some(replica) = self.lifecycle.joined()
            && let Ok(records) = Records::read(replica, &name)
        {
            let schedule = &records.schedule;
            let maker = schedule.running.as_ref().map(|running| running.member);
            let is_urgent = self.unreachable_storage.contains(&name)
                || maker == Some(replica.consensus.node_id());
            let pause = match is_urgent || is_local(&schedule.settings.url) {
                true => SOON,
                false => CLOUD_EVERY,
            };
            let is_due = tested
                .as_ref()
                .is_none_or(|(last, ended)| *last != records.last || ended.elapsed() >= pause);

            if is_due {
                let obstacle = self.test_patiently(replica, &records).await.err();
                self.unreachable_storage.note(&name, obstacle);
                tested = Some((records.last, Instant::now()));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits for a test however long it takes, because each further request to a folder that hangs would block a thread.
    async fn test_patiently(&self, replica: &Replica, records: &Records) -> Result<(), Obstacle> {
        let (schedule, name) = (&records.schedule, &records.schedule.name);
        let mut testing = std::pin::pin!(self.test_reach(replica, records));
        if let Ok(result) = timeout(PATIENCE, &mut testing).await {
            return result;
        }

        // Cloud storage may have lost only this request, so it soon gets another one.
        if !is_local(&schedule.settings.url) {
            let again = timeout(PATIENCE, self.test_reach(replica, records)).await;
            return again.unwrap_or(Err(Obstacle::Hangs));
        }
        self.unreachable_storage.note(name, Some(Obstacle::Hangs));
        testing.await
    }

    async fn test_reach(&self, replica: &Replica, records: &Records) -> Result<(), Obstacle> {
        let schedule = &records.schedule;
        let storage = self.open_folder(replica, schedule, SHORT_RETRY_TIMEOUT);
        let storage = storage.await?;

        // Only a backup tells a share from its empty mount point.
        if let Some(last) = &records.last
            && !storage.has(last).await?
        {
            // A running backup deletes old ones before the schedule names the new one.
            let is_current =
                |now: Records| now.last == records.last && now.schedule.running.is_none();
            let must_exist = Records::read(replica, &schedule.name).is_ok_and(is_current);
            return match must_exist || self.unreachable_storage.contains(&schedule.name) {
                true => Err(Obstacle::NoBackup),
                false => Ok(()),
            };
        }

        Ok(storage.test_access(&self.test_file()).await?)
    }
}
