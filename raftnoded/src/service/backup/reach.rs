//! Each member tests whether it could use the storage of a schedule. So `health` names a wrong setting or a missing mount
//! before a backup or the log depends on that member.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::{sleep, timeout};

use super::{
    stock::Records,
    storages::{Obstacle, SHORT_RETRY_TIMEOUT, Storages, Unreachable, is_local},
};
use crate::service::context::replica::Replica;

/// How often a member looks whether a test is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The time between two tests of a folder, of a storage that has failed, or of one that this member makes a backup in.
const SOON: Duration = Duration::from_secs(10);

/// The time between two tests of cloud storage, which charges for each request.
const CLOUD_EVERY: Duration = Duration::from_secs(300);

/// A storage that takes longer for a test counts as hanging.
const PATIENCE: Duration = Duration::from_secs(10);

/// Finds the storages that are [`Unreachable`].
pub(crate) struct ReachCheck {
    replica: Arc<Replica>,
    storages: Arc<Storages>,
    unreachable: Arc<Unreachable>,
}

impl ReachCheck {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        storages: &Arc<Storages>,
        unreachable: &Arc<Unreachable>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            storages: Arc::clone(storages),
            unreachable: Arc::clone(unreachable),
        })
    }

    /// Tests the storage of a schedule regularly, and after each backup.
    pub(super) async fn watch_reach(self: Arc<Self>, name: String) {
        // The last backup at the last test, and the end of that test.
        let mut tested: Option<(_, Instant)> = None;

        while let Ok(records) = Records::read(&self.replica, &name) {
            let schedule = &records.schedule;
            let maker = schedule.running.as_ref().map(|running| running.member);
            let is_urgent =
                self.unreachable.contains(&name) || maker == Some(self.replica.consensus.node_id());
            let pause = match is_urgent || is_local(&schedule.settings.url) {
                true => SOON,
                false => CLOUD_EVERY,
            };
            let is_due = tested
                .as_ref()
                .is_none_or(|(last, ended)| *last != records.last || ended.elapsed() >= pause);

            if is_due {
                let obstacle = self.test_patiently(&records).await.err();
                self.unreachable.note(&name, obstacle);
                tested = Some((records.last, Instant::now()));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits for a test however long it takes, because each further request to a folder that hangs would block a thread.
    async fn test_patiently(&self, records: &Records) -> Result<(), Obstacle> {
        let (schedule, name) = (&records.schedule, &records.schedule.name);
        let mut testing = std::pin::pin!(self.test_reach(records));
        if let Ok(result) = timeout(PATIENCE, &mut testing).await {
            return result;
        }

        // Cloud storage may have lost only this request, so it soon gets another one.
        if !is_local(&schedule.settings.url) {
            let again = timeout(PATIENCE, self.test_reach(records)).await;
            return again.unwrap_or(Err(Obstacle::Hangs));
        }
        self.unreachable.note(name, Some(Obstacle::Hangs));
        testing.await
    }

    async fn test_reach(&self, records: &Records) -> Result<(), Obstacle> {
        let schedule = &records.schedule;
        let storage = self.storages.open_folder(schedule, SHORT_RETRY_TIMEOUT);
        let storage = storage.await?;

        // Only a backup tells a share from its empty mount point.
        if let Some(last) = &records.last
            && !storage.has(last).await?
        {
            // A running backup deletes old ones before the schedule names the new one.
            let is_current =
                |now: Records| now.last == records.last && now.schedule.running.is_none();
            let must_exist = Records::read(&self.replica, &schedule.name).is_ok_and(is_current);
            return match must_exist || self.unreachable.contains(&schedule.name) {
                true => Err(Obstacle::NoBackup),
                false => Ok(()),
            };
        }

        Ok(storage.test_access(&self.storages.test_file()).await?)
    }
}
