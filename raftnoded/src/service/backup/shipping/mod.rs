//! The upload of the log, for the schedules that keep it. The leader runs one [`Shipper`] for each.
//!
//! - Only applied entries are uploaded, so a former leader that is still at work does no harm.
//! - The storage is the only record of the progress. A new leader lists it.
//! - No write waits for an upload, and the member keeps no more log for it. If entries are purged before their upload,
//!   the stored log has a gap, and the leader requests a new base.
//! - A log that ends is uploaded once more, so that it has the writes before a pause, too.

mod progress;
mod shipper;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    protocol::{ChangeKeptLog, Command, KeptLogChange, Outcome},
    types::{KeptLog, Problem, Schedule},
};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    engine::{EngineError, Reader},
    service::{Call, Identity, Replica, Service},
    state_machine,
};
use progress::Progress;
use shipper::Shipper;

/// How often a member looks whether it must start or stop a shipper.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// How long the last upload of a log may take. A leader that stops waits for it.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a request for a base.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The progress of each shipper, by the name of its schedule.
#[derive(Default)]
pub(in crate::service) struct Shipping(Mutex<BTreeMap<String, Arc<Mutex<Progress>>>>);

impl Shipping {
    pub(in crate::service) fn problems(&self) -> Vec<Problem> {
        let all = self.0.lock();
        let problems = all.iter().map(|(name, it)| it.lock().problem(name));
        problems.flatten().collect()
    }

    /// Returns the date up to which a restore has every write.
    pub(in crate::service) fn restorable_until(&self, schedule: &str) -> Option<u64> {
        self.0.lock().get(schedule)?.lock().restorable_until
    }

    /// Adds what only the leader knows.
    pub(in crate::service) fn add_progress(&self, logs: &mut [KeptLog]) {
        let all = self.0.lock();
        for log in logs {
            if let Some(progress) = all.get(&log.schedule).map(|it| it.lock()) {
                log.restorable_until = progress.restorable_until;
                log.problem = progress.problem(&log.schedule).map(|it| it.message);
            }
        }
    }
}

/// Returns the logs that the schedules keep, without their progress.
pub(in crate::service) fn kept_logs(state: &dyn Reader) -> Result<Vec<KeptLog>, EngineError> {
    let mut logs = Vec::new();
    for schedule in state_machine::schedules(state)? {
        if let Some(record) = state_machine::kept_log(state, &schedule.name)? {
            let mut log = KeptLog::default();
            (log.schedule, log.keep) = (schedule.name, record.keep);
            logs.push(log);
        }
    }
    Ok(logs)
}

/// A log that must be uploaded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Job {
    schedule: String,
    /// The first entry to store. It changes with the URL.
    since: u64,
    /// Another leader may have uploaded entries in between two terms of this one.
    term: u64,
}

fn jobs(replica: &Replica) -> BTreeMap<Job, Schedule> {
    let (state, term) = (&*replica.engine, replica.consensus.term());
    // If the state cannot be read, the member stops elsewhere.
    let schedules = state_machine::schedules(state).unwrap_or_default();
    let active = schedules.into_iter().filter(|it| !it.paused);
    let jobs = active.filter_map(|schedule| {
        let job = Job {
            since: state_machine::kept_log(state, &schedule.name).ok()??.since,
            schedule: schedule.name.clone(),
            term,
        };
        Some((job, schedule))
    });
    jobs.collect()
}

impl Service {
    /// Uploads the log while this member leads. Never returns.
    pub(in crate::service) async fn ship_logs(self: Arc<Self>) {
        let mut running = BTreeMap::<Job, (Arc<Mutex<Progress>>, AbortOnDropHandle<()>)>::new();
        let (mut wanted, mut ending) = (BTreeMap::new(), JoinSet::new());
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let Some(replica) = self.lifecycle.joined() else {
                continue;
            };
            let current = self.lifecycle.leading().map(|it| jobs(it));
            let term = current.is_some().then(|| replica.consensus.term());
            let previous = std::mem::replace(&mut wanted, current.unwrap_or_default());
            running.retain(|job, _| wanted.contains_key(job));
            while ending.try_join_next().is_some() {}
            for (job, schedule) in previous {
                // After a change of the leader, the next one continues the log.
                if !wanted.contains_key(&job) && term == Some(job.term) {
                    ending.spawn(Arc::clone(&self).finish_log(job, schedule));
                }
            }
            for job in wanted.keys() {
                let progress = match running.get(job) {
                    Some((_, task)) if !task.is_finished() => continue,
                    // `object_store` panics at some replies and credentials. The alarm must still come.
                    Some((progress, _)) => Arc::clone(progress),
                    None => Arc::new(Mutex::new(Progress::new())),
                };
                let shipper = Shipper::new(&self, replica, job.clone(), Arc::clone(&progress));
                let task = AbortOnDropHandle::new(tokio::spawn(shipper.run()));
                running.insert(job.clone(), (progress, task));
            }
            let next = running.values().map(|(it, _)| it.lock().next).min();
            replica.raft.eraser().set_next_upload(next);
            let shown = running.iter();
            let shown = shown.map(|(job, (it, _))| (job.schedule.clone(), Arc::clone(it)));
            *self.shipping.0.lock() = shown.collect();
        }
    }

    /// Uploads the rest of the log before the member stops.
    pub(crate) async fn finish_shipping(self: &Arc<Self>) {
        let Some(replica) = self.lifecycle.joined() else {
            return;
        };
        let finish = |(job, schedule)| Arc::clone(self).finish_log(job, schedule);
        join_all(jobs(replica).into_iter().map(finish)).await;
    }

    /// Uploads the entries that a log lacks now.
    async fn finish_log(self: Arc<Self>, job: Job, schedule: Schedule) {
        let Some(replica) = self.lifecycle.joined() else {
            return;
        };
        let name = job.schedule.clone();
        let progress = Arc::new(Mutex::new(Progress::new()));
        let shipper = Shipper::new(&self, replica, job, progress);
        let task = AbortOnDropHandle::new(tokio::spawn(shipper.finish(schedule)));
        let reason = match tokio::time::timeout(FINISH_TIMEOUT, task).await {
            Ok(Ok(Ok(()))) => return,
            Ok(Ok(Err(failure))) => failure.to_string(),
            Ok(Err(panic)) => panic.to_string(),
            Err(_) => "the storage is too slow".to_owned(),
        };
        tracing::warn!(schedule = name, reason, "cannot upload the end of the log");
    }

    /// Requests a base in place of the last one. Returns whether a backup will follow.
    pub(super) async fn request_base(&self, schedule: &str) -> bool {
        let command = Command::ChangeKeptLog(Box::new(ChangeKeptLog {
            name: schedule.to_owned(),
            change: KeptLogChange::RequestBase,
        }));
        let call = Call::new(Identity::Cluster, REQUEST_TIMEOUT);
        match self.write(&call, &command).await {
            // A schedule that is paused or keeps no log ignores the request.
            Ok(reply) => matches!(reply, Outcome::Schedule(it) if it.requested.is_some()),
            Err(error) => {
                tracing::debug!(%error, "cannot request a backup");
                false
            }
        }
    }
}
