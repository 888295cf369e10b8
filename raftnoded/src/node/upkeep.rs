//! Upkeep by the leader, in small steps: it removes the entries of deleted namespaces, everything that has
//! expired, old changes in histories, and the keys for which caches have no room. It also takes back space that is short.
//!
//! Each step is a log entry, so all members remove the same entries at the same index. A new leader continues where the
//! old one stopped, because the state has what is left. Each [`Duty`] has a task, so a slow search delays no other.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raftnoded_base::{
    engine::{Engine, EngineError},
    process::{connections::LogLimit, tasks::restarting},
};
use raftnoded_raft::RaftMember;
use raftnoded_state::state_machine::{self, Upkeep};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// The maximum number of entries that one step removes: about a millisecond of work.
const STEP: u32 = 500;

/// The pause between two checks while entries are applied.
const BUSY: Duration = Duration::from_millis(50);

/// The pause while no entries are applied and no deadline passes.
const IDLE: Duration = Duration::from_secs(1);

/// The pause after a search of all histories or caches, as a multiple of its duration.
const SEARCH_PAUSE: u32 = 50;

/// The pause after the steps for a lack of space, in which its voter measures again.
const LACK_PAUSE: Duration = Duration::from_secs(3);

/// The space that one step can free in most caches and histories.
const STEP_BYTES: u64 = 2 << 20;

/// The number of steps that release collections for one lack. Each is limited, and those that are not due do nothing.
const RELEASE_STEPS: u64 = 32;

#[derive(Clone, Copy)]
enum Duty {
    /// Removes the entries of deleted namespaces and filters, and expired replies.
    Reclaim,
    /// Removes what has expired, and writes the ticks of the cluster's clock.
    Expire,
    /// Keeps histories within their limits.
    Trim,
    /// Keeps caches within their quotas, and both caches and histories within the memory and the disks.
    MakeRoom,
}

/// The pause after a search that has found no step, or whose step has failed.
enum Pause {
    /// It ends earlier if an entry is applied.
    AtMost(Duration),
    /// It goes on for [`IDLE`], or until an entry is applied.
    AtLeast(Duration),
    Exactly(Duration),
}

/// Starts a task for each duty.
pub(super) fn start(
    raft: &Arc<RaftMember>,
    engine: &Arc<dyn Engine>,
) -> [AbortOnDropHandle<()>; 4] {
    let member = (Arc::clone(raft), Arc::clone(engine));
    [
        ("reclaiming space", Duty::Reclaim),
        ("expiry", Duty::Expire),
        ("trimming histories", Duty::Trim),
        ("making room", Duty::MakeRoom),
    ]
    .map(|(name, duty)| restarting(name, &member, move |member| drive(duty, member)))
}

/// Proposes the steps of a duty while this member leads.
async fn drive(duty: Duty, (raft, engine): (Arc<RaftMember>, Arc<dyn Engine>)) {
    let mut relief = Relief::default();
    loop {
        let seen = raft.consensus().applied();
        let mut pause = match duty {
            Duty::Trim => Pause::Exactly(IDLE),
            Duty::Reclaim | Duty::Expire | Duty::MakeRoom => Pause::AtMost(IDLE),
        };
        let mut is_busy = true;
        while is_busy
            && raft.consensus().leads()
            && let Some((steps, next)) = search(duty, &raft, &engine, &mut relief).await
        {
            (is_busy, pause) = (!steps.is_empty(), next);
            for step in steps {
                is_busy = is_busy && matches!(raft.proposals().propose_step(step).await, Ok(Ok(_)));
            }
        }
        if let Pause::AtLeast(time) | Pause::Exactly(time) = pause {
            sleep(time).await;
        }
        let until = match pause {
            Pause::AtMost(time) => Instant::now() + time,
            Pause::AtLeast(_) => Instant::now() + IDLE,
            Pause::Exactly(_) => continue,
        };
        if raft.consensus().wait_for_applied(seen + 1, until).await {
            sleep(BUSY).await;
        }
    }
}

/// Returns the steps that are due. If the state cannot be read, the member stops when it applies the next entry.
async fn search(
    duty: Duty,
    raft: &Arc<RaftMember>,
    engine: &Arc<dyn Engine>,
    relief: &mut Relief,
) -> Option<(Vec<Upkeep>, Pause)> {
    Some(match duty {
        Duty::Reclaim => match state_machine::has_dropped(&**engine) {
            Ok(true) => (vec![Upkeep::Reclaim { limit: STEP }], Pause::AtMost(BUSY)),
            Ok(false) | Err(_) => return None,
        },

        Duty::Expire => match raft.consensus().until_tick()? {
            Duration::ZERO => (vec![Upkeep::Expire { limit: STEP }], Pause::AtMost(BUSY)),
            left => (Vec::new(), Pause::AtMost(IDLE.min(left))),
        },

        // Search a view of the state on another thread. The pause grows with the duration of the search, so that
        // searches take only a small share of the time.
        Duty::Trim => {
            let (view, began, date) = (
                engine.snapshot(),
                Instant::now(),
                raft.consensus().date().millis(),
            );
            let search = move || state_machine::due_trims(&*view, date);
            let steps = common::task::blocking(search).await.ok()?.ok()?;
            (
                steps,
                Pause::Exactly(IDLE.max(began.elapsed() * SEARCH_PAUSE)),
            )
        }

        Duty::MakeRoom => {
            // Search the engine directly, because a view would make the writes of the memory store copy its nodes.
            // `relief` moves to the other thread as `moved`, and comes back with the result.
            let (raft, state, mut moved) =
                (Arc::clone(raft), Arc::clone(engine), std::mem::take(relief));
            let search = move || {
                let began = Instant::now();
                (moved.search(&raft, &*state), began.elapsed(), moved)
            };

            let (steps, took);
            (steps, took, *relief) = common::task::blocking(search).await.ok()?;
            (steps.ok()?, Pause::AtLeast(IDLE.min(took * SEARCH_PAUSE)))
        }
    })
}

/// The progress of the leader in freeing space.
#[derive(Default)]
struct Relief {
    /// Whether the last search has returned the steps for a lack.
    is_running: bool,
    /// When such steps have last ended, and the applied index at that time.
    ended: Option<(Instant, u64)>,
    warnings: LogLimit,
}

impl Relief {
    /// Returns the steps of [`Duty::MakeRoom`]. Blocks.
    fn search(
        &mut self,
        raft: &RaftMember,
        state: &dyn Engine,
    ) -> Result<Vec<Upkeep>, EngineError> {
        // The steps for a lack have ended since the last search. Note when, because the next lack must be measured
        // after them.
        if std::mem::take(&mut self.is_running) {
            self.ended = Some((Instant::now(), raft.consensus().applied()));
        }

        // Plan the steps that bring the data back within the budget of memory.
        let shortage = raft.voter_space().memory_shortage()?;
        let mut steps = state_machine::plan_relief(state, shortage)?;

        // Warn only if histories shrink. Evictions are normal, because a cache is meant to fill the memory.
        let shortens = |step: &Upkeep| matches!(step, Upkeep::Trim { .. } | Upkeep::Release { .. });
        if steps.iter().any(shortens) && self.warnings.is_due() {
            tracing::warn!(bytes = shortage.bytes, "memory is short: histories shrink");
        }

        // If the budget needs no step, free the space that a voter lacks. Pause after the last such steps, so that the
        // voter can measure their effect.
        if steps.is_empty()
            && self.ended.is_none_or(|(at, _)| at.elapsed() >= LACK_PAUSE)
            && let Some((member, lack)) = raft
                .voter_space()
                .lack(self.ended.map_or(0, |(_, index)| index))?
        {
            let planned = state_machine::plan_relief(state, lack.shortage())?;
            steps.extend(planned.into_iter().flat_map(in_parts));
            self.is_running = !steps.is_empty();

            if self.is_running && self.warnings.is_due() {
                let resource = if lack.is_disk { "disk space" } else { "memory" };
                tracing::warn!(
                    member,
                    bytes = lack.bytes,
                    "{resource} is short: caches and histories shrink"
                );
            }
        }

        // Keep the caches within their quotas in any case.
        steps.extend(state_machine::due_evictions(state)?);
        Ok(steps)
    }
}

/// Divides a step into those that free its space together. No search follows that could see what is left.
fn in_parts(mut step: Upkeep) -> impl Iterator<Item = Upkeep> {
    let mut count = 1;
    if let Upkeep::Trim { bytes, .. } | Upkeep::Evict { bytes, .. } = &mut step {
        count = bytes.div_ceil(STEP_BYTES).max(1);
        *bytes = bytes.div_ceil(count);
    } else if let Upkeep::Release { .. } = step {
        count = RELEASE_STEPS;
    }
    std::iter::repeat_n(step, count as usize)
}
