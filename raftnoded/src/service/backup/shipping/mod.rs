//! The upload of the log, for the schedules that keep it.
//!
//! The leader runs one [`task`] for each. The pure [`shipper`] decides when to list and upload. The [`courier`] finds a
//! member that can reach the storage, usually the leader itself, and that member does the [`upload`].
//!
//! - Only applied entries are uploaded, so a former leader that is still at work does no harm.
//! - The storage is the only record of the progress. A new leader lists it.
//! - No write waits for an upload, and the member keeps no more log for it. If entries are purged before their upload,
//!   the stored log has a gap, and the leader requests a new base.
//! - A log that ends is uploaded once more, so that it has the writes before a pause, too.

mod courier;
mod shipper;
mod task;
pub(crate) mod upload;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    protocol::{ChangeKeptLog, Command, KeptLogChange, Outcome},
    types::{KeptLog, Problem},
};
use futures::future::join_all;
use parking_lot::Mutex;

use raftnoded_state::state_machine;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::{losses::Losses, storages::is_local};
use crate::service::{
    census::Census,
    context::{call::Call, replica::Replica, sender::Identity},
    requests::{read::UploadProgress, write::Writes},
};
use shipper::Shipper;
use task::{Task, TaskParts};
use upload::Uploader;

/// How often a member looks whether it must start or stop a shipper.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// How long the last upload of a log may take. A leader that stops waits for it.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a request for a base.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a folder and cloud storage are listed again.
const LIST_LOCAL_EVERY: Duration = Duration::from_secs(30);
const LIST_CLOUD_EVERY: Duration = Duration::from_secs(300);

/// How far the uploads of this member are.
#[derive(Default)]
pub(crate) struct Progress {
    /// The state of each shipper, by the name of its schedule. Only the leader has any.
    shippers: Mutex<BTreeMap<String, Arc<Mutex<Shipper>>>>,
}

impl Progress {
    pub(crate) fn problems(&self, replica: &Replica) -> Vec<Problem> {
        let (now, date) = present(replica);
        let shippers = self.shippers.lock();
        let problems = shippers
            .iter()
            .map(|(name, shipper)| shipper.lock().problem(name, now, date));
        problems.flatten().collect()
    }

    /// Returns the date up to which a restore has every write.
    pub(crate) fn restorable_until(&self, replica: &Replica, schedule: &str) -> Option<u64> {
        let (now, date) = present(replica);
        self.shippers
            .lock()
            .get(schedule)?
            .lock()
            .restorable_until(now, date)
    }
}

impl UploadProgress for Progress {
    fn add_progress(&self, replica: &Replica, logs: &mut [KeptLog]) {
        let (now, date) = present(replica);
        let shippers = self.shippers.lock();
        for log in logs {
            if let Some(shipper) = shippers.get(&log.schedule).map(|shipper| shipper.lock()) {
                log.restorable_until = shipper.restorable_until(now, date);
                log.problem = shipper
                    .problem(&log.schedule, now, date)
                    .map(|problem| problem.message);
            }
        }
    }
}

/// Returns this moment, and its date in the cluster.
fn present(replica: &Replica) -> (Instant, u64) {
    (Instant::now(), replica.consensus.date().millis())
}

/// A log that must be uploaded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Job {
    schedule: String,
    url: String,
    /// The first entry to store.
    since: u64,
    /// Another leader may have uploaded entries in between two terms of this one.
    term: u64,
}

impl Job {
    fn new_shipper(&self) -> Shipper {
        let list_every = match is_local(&self.url) {
            true => LIST_LOCAL_EVERY,
            false => LIST_CLOUD_EVERY,
        };
        Shipper::new(self.since, list_every, Instant::now())
    }
}

fn jobs(replica: &Replica) -> Vec<Job> {
    let (state, term) = (replica.engine.snapshot(), replica.consensus.term());
    // If the state cannot be read, the member stops elsewhere.
    let schedules = state_machine::schedules(&*state).unwrap_or_default();

    let active = schedules.into_iter().filter(|schedule| !schedule.paused);
    let jobs = active.filter_map(|schedule| {
        Some(Job {
            since: state_machine::kept_log(&*state, &schedule.name)
                .ok()??
                .since,
            schedule: schedule.name,
            url: schedule.settings.url,
            term,
        })
    });
    jobs.collect()
}

/// The task of a job, and the state of its shipper.
struct Running {
    shipper: Arc<Mutex<Shipper>>,
    task: AbortOnDropHandle<()>,
}

/// Runs a task for each kept log while this member leads.
pub(crate) struct Shipping {
    replica: Arc<Replica>,
    progress: Arc<Progress>,
    parts: TaskParts,
}

impl Shipping {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        census: &Arc<Census>,
        writes: &Arc<Writes>,
        losses: &Arc<Losses>,
        progress: &Arc<Progress>,
        uploader: &Arc<Uploader>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            progress: Arc::clone(progress),
            parts: TaskParts {
                census: Arc::clone(census),
                writes: Arc::clone(writes),
                losses: Arc::clone(losses),
                uploader: Arc::clone(uploader),
            },
        })
    }

    /// Uploads the log while this member leads. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut running = BTreeMap::<Job, Running>::new();
        let mut ending = JoinSet::new();

        loop {
            tokio::time::sleep(LOOK_EVERY).await;

            let leads = self.replica.consensus.leads();
            let mut wanted = jobs(&self.replica);

            let is_kept = |name: &str, url: &str| {
                wanted
                    .iter()
                    .any(|job| job.schedule == name && job.url == url)
            };
            self.parts.uploader.retain_links(is_kept);
            wanted.retain(|_| leads);

            // A log that has ended is uploaded once more. After a change of the leader, the next one continues it.
            while ending.try_join_next().is_some() {}
            running.retain(|job, _| {
                let has_ended = !wanted.contains(job);
                if has_ended && leads && job.term == self.replica.consensus.term() {
                    ending.spawn(Arc::clone(&self).finish_log(job.clone()));
                }
                !has_ended
            });

            for job in wanted {
                let shipper = match running.get(&job) {
                    Some(old) if !old.task.is_finished() => continue,
                    // After a panic, the alarm must still come.
                    Some(old) => Arc::clone(&old.shipper),
                    None => Arc::new(Mutex::new(job.new_shipper())),
                };
                let task =
                    Task::new(&self.parts, &self.replica, job.clone()).run(Arc::clone(&shipper));
                let task = AbortOnDropHandle::new(common::task::spawn(task));
                running.insert(job, Running { shipper, task });
            }

            // Publish the progress.
            let unstored = running
                .values()
                .map(|entry| entry.shipper.lock().first_unstored());
            self.replica.raft.eraser().set_next_upload(unstored.min());
            let shippers = running.iter();
            let shippers =
                shippers.map(|(job, entry)| (job.schedule.clone(), Arc::clone(&entry.shipper)));
            *self.progress.shippers.lock() = shippers.collect();
        }
    }

    /// Uploads the rest of the log before the member stops.
    pub(crate) async fn finish(self: &Arc<Self>) {
        let finish = |job| Arc::clone(self).finish_log(job);
        join_all(jobs(&self.replica).into_iter().map(finish)).await;
    }

    /// Uploads the entries that a log lacks now.
    async fn finish_log(self: Arc<Self>, job: Job) {
        let name = job.schedule.clone();
        let finishing = Task::new(&self.parts, &self.replica, job).finish();

        let reason = match tokio::time::timeout(FINISH_TIMEOUT, finishing).await {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => "the storage is too slow".to_owned(),
        };
        tracing::warn!(schedule = name, reason, "cannot upload the end of the log");
    }
}

/// Requests a base in place of the last one. Returns whether a backup will follow.
pub(super) async fn request_base(writes: &Writes, schedule: &str) -> bool {
    let command = Command::ChangeKeptLog(Box::new(ChangeKeptLog {
        name: schedule.to_owned(),
        change: KeptLogChange::RequestBase,
    }));
    let call = Call::new(Identity::Cluster, REQUEST_TIMEOUT);
    match writes.write(&call, &command).await {
        // A schedule that is paused or keeps no log ignores the request.
        Ok(reply) => matches!(reply, Outcome::Schedule(changed) if changed.requested.is_some()),
        Err(error) => {
            tracing::debug!(%error, "cannot request a backup");
            false
        }
    }
}
