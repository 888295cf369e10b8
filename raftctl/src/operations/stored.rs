//! The backups and the log that a schedule has in its storage, for advice on `raftnoded extract`.

use std::time::Duration;

use common::{
    Client,
    client::Route,
    types::{BackupFile, KeptLog, RestorablePeriod, Schedule},
};
use tokio::time::timeout;

use crate::{cluster::schedule::log_of, output::Failure};

/// The place of a schedule in its storage.
pub(crate) struct Folder<'a> {
    pub(crate) schedule: &'a str,
    pub(crate) url: String,
    /// Whether the leader uploads its log, and reports no problem.
    pub(crate) is_shipping: bool,
}

impl<'a> Folder<'a> {
    pub(crate) fn new(schedule: &'a Schedule, logs: &[KeptLog], cluster_id: &str) -> Self {
        let log = log_of(logs, &schedule.name);
        let url = schedule.settings.url.trim_end_matches('/');
        Self {
            schedule: &schedule.name,
            url: [url, cluster_id, &schedule.name].join("/"),
            is_shipping: !schedule.paused && log.is_some_and(|log| log.problem.is_none()),
        }
    }

    /// Returns the backups and the periods of the log, both newest first.
    pub(crate) async fn list(
        &self,
        client: &Client,
        route: Route,
        patience: Duration,
    ) -> Result<(Vec<BackupFile>, Vec<RestorablePeriod>), String> {
        let schedule = self.schedule;
        // The requests must outlast the timeout, whose message is clearer.
        let files = client.list_backups_from(route.clone(), schedule, 2 * patience);
        let periods = client.list_periods_from(route, schedule, 2 * patience);
        let both = futures::future::try_join(files, periods);
        match timeout(patience, both).await {
            Ok(listed) => listed.map_err(|error| Failure::from(error).cause()),
            Err(_) => Err(format!(
                "the storage of schedule {schedule} has not replied in time"
            )),
        }
    }

    pub(crate) fn url_of(&self, file: &BackupFile) -> String {
        format!("{}/{}", self.url, file.name)
    }
}

/// Returns whether a log can continue a backup. Members omit the mark of a base from [`BackupFile::member`], so only
/// they need to know its form.
pub(crate) fn is_base(file: &BackupFile) -> bool {
    let mark = format!("-r{}-{}.base-", file.revision, file.member);
    file.name.contains(&mark)
}
