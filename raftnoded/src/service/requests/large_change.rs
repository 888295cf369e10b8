//! Large deletes and undos: the leader proposes their steps, and requests wait for them.
//!
//! Each [`LargeChange`] gets one piece at a time, and they take turns. So another write waits for about two pieces.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{Outcome, Revert, Step},
};
use futures::{StreamExt, stream::FuturesUnordered};
use raftnoded_base::limits::PIECE_KEYS;
use raftnoded_state::state_machine::{self, Decision, KeyRange, LargeChange, Upkeep};
use tokio::{
    sync::{Mutex, MutexGuard, Notify},
    time::sleep,
};

use crate::service::{
    Replica,
    budget::threads::Threads,
    context::lifecycle::Lifecycle,
    rules::{Footprint, of_step},
};

/// How often a member looks for the large changes of an earlier leader, and retries a step.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The pause between two checks of a request that waits for a large change.
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(5);

/// Returns the large changes that this member must run. If the state cannot be read, it stops when it applies the next
/// entry.
fn due(replica: &Replica) -> Vec<LargeChange> {
    if replica.consensus.leads() {
        state_machine::large_changes(&*replica.engine).unwrap_or_default()
    } else {
        Vec::new()
    }
}

/// The locks and threads that all large changes share.
struct Shared {
    proposing: Mutex<()>,
    /// Large undos run one after the other, so that no two count on the same free memory.
    restoring: Mutex<()>,
    /// A plan does not wait for the scans of clients, because its keys are locked.
    planners: Threads,
}

/// Runs a large change until it is complete, or another member leads. Returns its revision.
async fn run(replica: &Replica, revision: u64, shared: &Shared) -> u64 {
    let mut restoring = None;
    let mut may_copy = true;
    while let Some(current) = due(replica).into_iter().find(|it| it.revision == revision) {
        let space = replica.consensus.free_space();
        let step = match current.unplanned() {
            // A delete copies its values to the history faster than compactions free them.
            None if may_copy && !space.can_keep(current.removed_bytes(), 0) => {
                if !state_machine::is_recorded_delete(&*replica.engine, &current).unwrap_or(false) {
                    may_copy = false;
                    continue;
                }
                tracing::warn!(
                    revision,
                    "no space to keep a large delete: its history ends"
                );
                Upkeep::Unspare {
                    namespace: current.id,
                    revision,
                }
            }
            None => Upkeep::Advance {
                revision,
                limit: PIECE_KEYS,
            },
            Some(revert) => {
                let decided = decide(replica, revert, current.user, shared, &mut restoring).await;
                // Clients would retry such a refusal, and get the same one each time.
                if decided.as_ref().is_err_and(Error::is_retryable) {
                    sleep(CHECK_EVERY).await;
                    continue;
                }
                Upkeep::Decide {
                    revision,
                    decision: Box::new(decided.unwrap_or_else(Decision::Refuse)),
                }
            }
        };
        let _turn = shared.proposing.lock().await;
        if replica.raft.proposals().propose_step(step).await.is_err() {
            sleep(CHECK_EVERY).await;
        }
    }
    revision
}

/// Plans an undo, and admits it when it is its turn.
async fn decide<'a>(
    replica: &Replica,
    revert: &Revert,
    user: u64,
    shared: &'a Shared,
    restoring: &mut Option<MutexGuard<'a, ()>>,
) -> Result<Decision, Error> {
    let planning = shared.planners.run(|| {
        let view = replica.engine.bulk_snapshot();
        let revert = revert.clone();
        let date = replica.consensus.date().millis();
        move || state_machine::plan_revert(&*view, &revert, user, date, PIECE_KEYS)
    });
    let plan = planning.await??;
    if restoring.is_none() && !plan.needs.is_small() {
        *restoring = Some(shared.restoring.lock().await);
    }
    let is_recorded = replica.consensus.free_space().admit_undo(&plan.needs)?;
    Ok(plan.accept(is_recorded))
}

/// Returns whether a step names a key of a large change. It may miss further keys, such as those of a script.
pub(crate) fn is_locked_by(large: &LargeChange, step: &Step) -> bool {
    matches!(of_step(step).activity().footprint, Footprint::Keys(namespace, keys)
        if keys.iter().any(|key| large.locks(namespace, KeyRange::of_key(key))))
}

/// Runs the large changes, and lets requests wait for them.
pub(crate) struct LargeChanges {
    lifecycle: Arc<Lifecycle>,
    /// Tells the task of a new one.
    started: Notify,
}

impl LargeChanges {
    pub(crate) fn new(lifecycle: &Arc<Lifecycle>) -> Self {
        Self {
            lifecycle: Arc::clone(lifecycle),
            started: Notify::new(),
        }
    }

    /// Runs all large changes while this member leads.
    pub(crate) async fn run(self: Arc<Self>) {
        let shared = Shared {
            proposing: Mutex::new(()),
            restoring: Mutex::new(()),
            planners: Threads::new(2),
        };
        let mut running = FuturesUnordered::new();
        let mut revisions = BTreeSet::new();
        while let Some(replica) = self.lifecycle.joined() {
            for large in due(replica)
                .iter()
                .filter(|it| revisions.insert(it.revision))
            {
                running.push(run(replica, large.revision, &shared));
            }
            tokio::select! {
                Some(revision) = running.next() => drop(revisions.remove(&revision)),
                () = self.started.notified() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }

    /// Returns a large change while it runs on this member. It waits a moment for the start, because a follower lags.
    pub(crate) async fn find(&self, revision: u64) -> Option<LargeChange> {
        let replica = self.lifecycle.joined()?;
        replica
            .consensus
            .wait_for_applied(revision, Instant::now() + CHECK_EVERY)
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
            match state_machine::large_change_outcome(
                &*self.lifecycle.replica()?.engine,
                revision,
                user,
            ) {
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
