//! Lets requests wait for large deletes and undos. A [job](crate::service::jobs::large_changes) runs them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{Outcome, Step},
};
use raftnoded_state::state_machine::{self, KeyRange, LargeChange};
use tokio::{sync::Notify, time::sleep};

use crate::service::{
    context::{lifecycle::Lifecycle, replica::Replica},
    rules::{Footprint, of_step},
};

/// How long a follower may take to apply the start of a large change.
const MAX_LAG: Duration = Duration::from_millis(100);

/// The pause between two checks of a request that waits for a large change.
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(5);

/// Returns whether a step names a key of a large change. It may miss further keys, such as those of a script.
pub(crate) fn is_locked_by(large: &LargeChange, step: &Step) -> bool {
    matches!(of_step(step).activity().footprint, Footprint::Keys(namespace, keys)
        if keys.iter().any(|key| large.locks(namespace, KeyRange::of_key(key))))
}

/// Finds large changes, and waits for their outcomes.
pub(crate) struct LargeChanges {
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    /// Wakes the job that runs them.
    started: Notify,
}

impl LargeChanges {
    pub(crate) fn new(lifecycle: &Arc<Lifecycle>, replica: &Arc<Replica>) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            started: Notify::new(),
        })
    }

    /// Waits until a write has started a large change.
    pub(crate) async fn started(&self) {
        self.started.notified().await;
    }

    /// Returns a large change while it runs on this member. It waits a moment for the start, because a follower lags.
    pub(crate) async fn find(&self, revision: u64) -> Option<LargeChange> {
        let replica = &self.replica;
        replica
            .consensus
            .wait_for_applied(revision, Instant::now() + MAX_LAG)
            .await;
        let running = state_machine::large_changes(&*replica.engine).ok()?;
        running.into_iter().find(|large| large.revision == revision)
    }

    /// Returns the outcome of a large change that a user has started, or [`Error::InProgress`] at `until`.
    pub(crate) async fn outcome(
        &self,
        revision: u64,
        user: u64,
        until: Instant,
    ) -> Result<Outcome, Error> {
        self.started.notify_one();
        loop {
            match state_machine::large_change_outcome(&*self.replica.engine, revision, user) {
                Ok(Some(reply)) => return reply.map_err(Error::from),
                Ok(None)
                    if Instant::now() + POLL_EVERY < until
                        && !self.lifecycle.stopping().is_cancelled() =>
                {
                    sleep(POLL_EVERY).await
                }
                Ok(None) | Err(_) => return Err(Error::InProgress { revision }),
            }
        }
    }
}
