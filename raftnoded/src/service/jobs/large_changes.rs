//! Proposes the steps of large deletes and undos while this member leads.
//!
//! Each [`LargeChange`] gets one piece at a time, and they take turns. So another write waits for about two pieces.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use common::{Error, protocol::Revert};
use futures::{StreamExt, stream::FuturesUnordered};
use raftnoded_base::limits::PIECE_KEYS;
use raftnoded_state::state_machine::{self, Decision, LargeChange, Upkeep};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::sleep,
};

use crate::service::{
    budget::threads::Threads, context::replica::Replica, requests::large_change::LargeChanges,
};

/// How often a member looks for the large changes of an earlier leader, and retries a step.
const CHECK_EVERY: Duration = Duration::from_millis(100);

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
    // `may_copy` becomes false once the change is known to copy no values to a history.
    let mut may_copy = true;

    while let Some(current) = due(replica)
        .into_iter()
        .find(|large| large.revision == revision)
    {
        let space = replica.consensus.free_space();
        let step = match current.unplanned() {
            // A delete copies its values to the history faster than compactions free them. If the space does not
            // suffice, stop keeping them.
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
                // Plan again instead of logging a retryable refusal. Clients would retry it, and get the same one each
                // time.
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

        // The large changes take turns, so only one of them proposes a step at a time.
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

/// Runs the large changes.
pub(crate) struct LargeChangeRunner {
    replica: Arc<Replica>,
    large_changes: Arc<LargeChanges>,
}

impl LargeChangeRunner {
    pub(crate) fn new(replica: &Arc<Replica>, large_changes: &Arc<LargeChanges>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            large_changes: Arc::clone(large_changes),
        })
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
        let replica = &*self.replica;

        loop {
            for large in due(replica)
                .iter()
                .filter(|large| revisions.insert(large.revision))
            {
                running.push(run(replica, large.revision, &shared));
            }
            tokio::select! {
                Some(revision) = running.next() => drop(revisions.remove(&revision)),
                () = self.large_changes.started() => {}
                () = sleep(CHECK_EVERY) => {}
            }
        }
    }
}
