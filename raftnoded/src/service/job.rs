//! Large deletes and undos: the leader proposes their steps, and requests wait for them.
//!
//! A [`Job`] proposes one piece at a time, and jobs take turns. So another write waits for about two pieces.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{Outcome, Revert},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{sync::Mutex, time::sleep};

use super::{Replica, Service};
use crate::{
    limits::PIECE_KEYS,
    state_machine::{self, Decision, Job, Upkeep},
};

/// How often a member looks for the jobs of an earlier leader, and retries a step.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The pause between two checks of a request that waits for a job.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(5);

/// The timeout of a step.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the jobs that this member must run. If the state cannot be read, it stops when it applies the next entry.
fn due(replica: &Replica) -> Vec<Job> {
    match replica.consensus.leads() {
        true => state_machine::jobs(&*replica.engine).unwrap_or_default(),
        false => Vec::new(),
    }
}

impl Service {
    /// Runs all jobs while this member leads.
    pub async fn run_jobs(self: Arc<Self>) {
        let turn = Mutex::new(());
        let (mut running, mut revisions) = (FuturesUnordered::new(), BTreeSet::new());
        while let Some(replica) = self.replica.get() {
            for job in due(replica)
                .iter()
                .filter(|it| revisions.insert(it.revision))
            {
                running.push(self.run_job(replica, job.revision, &turn));
            }
            tokio::select! {
                Some(revision) = running.next() => drop(revisions.remove(&revision)),
                () = self.job_started.notified() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Runs a job until it is complete, or another member leads. Returns its revision.
    async fn run_job(&self, replica: &Replica, job: u64, turn: &Mutex<()>) -> u64 {
        while let Some(current) = due(replica).into_iter().find(|it| it.revision == job) {
            let step = match current.unplanned() {
                None => Upkeep::Advance {
                    job,
                    limit: PIECE_KEYS,
                },
                Some(revert) => match self.plan(replica, revert).await {
                    Err(error) if error.is_retryable() => {
                        sleep(CHECK_EVERY).await;
                        continue;
                    }
                    planned => Upkeep::Decide {
                        job,
                        decision: Box::new(planned.unwrap_or_else(Decision::Refuse)),
                    },
                },
            };
            let _turn = turn.lock().await;
            if replica
                .consensus
                .propose(step.encode(), Instant::now() + TIMEOUT)
                .await
                .is_err()
            {
                sleep(CHECK_EVERY).await;
            }
        }
        job
    }

    async fn plan(&self, replica: &Replica, revert: &Revert) -> Result<Decision, Error> {
        let planning = self.budget.scans.run(|| {
            let (view, revert) = (replica.engine.snapshot(), revert.clone());
            let date = replica.consensus.date().millis();
            move || state_machine::plan_revert(&*view, &revert, date, PIECE_KEYS)
        });
        let plan = planning.await??;
        let is_recorded = replica.consensus.free_space().admit_undo(&plan.needs)?;
        Ok(plan.accept(is_recorded))
    }

    /// Returns the outcome of a job that a user has started, or [`Error::InProgress`] at `until`.
    pub(super) async fn await_job(
        &self,
        revision: u64,
        user: u64,
        until: Instant,
    ) -> Result<Outcome, Error> {
        self.job_started.notify_one();
        loop {
            match state_machine::job_outcome(&*self.replica()?.engine, revision, user) {
                Ok(Some(reply)) => return reply.map_err(Error::from),
                Ok(None)
                    if Instant::now() + POLL_EVERY < until && !self.stopping.is_cancelled() =>
                {
                    sleep(POLL_EVERY).await
                }
                Ok(None) | Err(_) => return Err(Error::InProgress { revision }),
            }
        }
    }
}
