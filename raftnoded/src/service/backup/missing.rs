//! Checks that the last backup of each schedule is still there. A cleanup job or an unmounted folder can take it away.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    protocol::Lineage,
    types::{BackupFile, Problem, ProblemCode, Schedule},
};
use parking_lot::Mutex;

use crate::{
    service::{Replica, Service},
    state_machine,
};

/// How often the leader lists a local folder.
const LOCAL_EVERY: Duration = Duration::from_secs(5);

/// How often it lists cloud storage, which charges for each request.
const CLOUD_EVERY: Duration = Duration::from_secs(300);

/// For each schedule, its last backup, if the latest listing has lacked it.
#[derive(Default)]
pub(in crate::service) struct MissingBackups(Mutex<BTreeMap<String, BackupFile>>);

impl MissingBackups {
    /// Compares a listing with the schedule as it was before that.
    pub(super) fn note(&self, replica: &Replica, schedule: &Schedule, files: &[BackupFile]) {
        let is_listed = |last: &BackupFile| {
            files
                .iter()
                .any(|it| it.name == last.name && it.bytes == last.bytes)
        };
        let mut missing = self.0.lock();
        // A running backup deletes old ones before the schedule names the new one.
        if schedule.running.is_some() {
            return;
        }
        match last_backup(replica, schedule).filter(|it| !is_listed(it)) {
            Some(last) => missing.insert(schedule.name.clone(), last.clone()),
            None => missing.remove(&schedule.name),
        };
    }

    /// Returns whether a listing has lacked this backup of a schedule.
    pub(super) fn contains(&self, schedule: &str, file: &BackupFile) -> bool {
        self.0.lock().get(schedule) == Some(file)
    }

    pub(in crate::service) fn problems(&self, replica: &Replica) -> Vec<Problem> {
        let mut missing = self.0.lock();
        missing.retain(|name, file| {
            let schedule = state_machine::schedule(&*replica.engine, name);
            schedule.is_ok_and(|it| last_backup(replica, &it) == Some(file))
        });
        let describe = |(name, file): (&String, &BackupFile)| {
            let message = format!(
                "the last backup of {name} is gone from its storage, or has another size: {}",
                file.name
            );
            let remedy = format!(
                "`raftctl backup run {name}` makes a new one; find out what has removed it"
            );
            Problem::new(ProblemCode::BackupMissing, message).with_remedy(remedy)
        };
        missing.iter().map(describe).collect()
    }
}

/// Returns the last backup, unless the schedule is paused. One from before a restore is in the folder of the old cluster.
fn last_backup<'a>(replica: &Replica, schedule: &'a Schedule) -> Option<&'a BackupFile> {
    let file = &schedule.last.as_ref()?.file;
    (!schedule.paused && file.revision > Lineage::restored_at(replica.cluster_id)).then_some(file)
}

impl Service {
    /// Lists the storage of each schedule regularly, while this member leads. Never returns.
    pub(in crate::service) async fn check_backups(self: Arc<Self>) {
        let mut cloud_checked = Instant::now();
        loop {
            tokio::time::sleep(LOCAL_EVERY).await;
            let Some(replica) = self.lifecycle.leading() else {
                continue;
            };
            let is_cloud_due = cloud_checked.elapsed() >= CLOUD_EVERY;
            if is_cloud_due {
                cloud_checked = Instant::now();
            }
            // If the state cannot be read, the member stops elsewhere.
            for schedule in state_machine::schedules(&*replica.engine).unwrap_or_default() {
                let is_due = is_cloud_due || schedule.settings.url.starts_with("file:");
                // A storage that fails proves nothing, and the next backup reports it.
                if is_due
                    && last_backup(replica, &schedule).is_some()
                    && let Err(error) = self.stored_backups(replica, &schedule.name).await
                {
                    tracing::debug!(schedule = schedule.name, %error, "cannot list the backups");
                }
            }
        }
    }
}
