//! Upkeep by the leader, in small steps: it removes the entries of deleted namespaces, everything that has
//! expired, old changes in histories, and the keys for which caches have no room.
//!
//! Each step is a log entry, so all members remove the same entries at the same index. A new leader continues where the
//! old one stopped, because the state has what is left. Each [`Duty`] has a task, so a slow search delays no other.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    engine::Engine,
    process::tasks::restarting,
    raft::Consensus,
    state_machine::{self, Upkeep},
};

/// The maximum number of entries that one step removes: about a millisecond of work.
const STEP: u32 = 500;

/// The pause between two checks while entries are applied.
const BUSY: Duration = Duration::from_millis(50);

/// The pause while no entries are applied and no deadline passes.
const IDLE: Duration = Duration::from_secs(1);

/// The pause after a search of all histories or caches, as a multiple of its duration.
const SEARCH_PAUSE: u32 = 50;

#[derive(Clone, Copy)]
enum Duty {
    /// Removes the entries of deleted namespaces and filters, and expired replies.
    Reclaim,
    /// Removes what has expired, and writes the ticks of the cluster's clock.
    Expire,
    /// Keeps histories within their limits, and within the free space.
    Trim,
    /// Keeps caches within their quotas, and within the memory.
    Evict,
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
pub(super) fn start(consensus: &Consensus, engine: &Arc<dyn Engine>) -> [AbortOnDropHandle<()>; 4] {
    let member = (consensus.clone(), Arc::clone(engine));
    [
        ("reclaiming space", Duty::Reclaim),
        ("expiry", Duty::Expire),
        ("trimming histories", Duty::Trim),
        ("eviction", Duty::Evict),
    ]
    .map(|(name, duty)| restarting(name, &member, move |member| drive(duty, member)))
}

/// Proposes the steps of a duty while this member leads.
async fn drive(duty: Duty, (consensus, engine): (Consensus, Arc<dyn Engine>)) {
    loop {
        let seen = consensus.applied();
        let mut pause = match duty {
            Duty::Trim => Pause::Exactly(IDLE),
            Duty::Reclaim | Duty::Expire | Duty::Evict => Pause::AtMost(IDLE),
        };
        let mut is_busy = true;
        while is_busy
            && consensus.leads()
            && let Some((steps, next)) = search(duty, &consensus, &engine).await
        {
            (is_busy, pause) = (!steps.is_empty(), next);
            for step in steps {
                is_busy = is_busy && matches!(consensus.propose_step(step).await, Ok(Ok(_)));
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
        if consensus.wait_for_applied(seen + 1, until).await {
            sleep(BUSY).await;
        }
    }
}

/// Returns the steps that are due. If the state cannot be read, the member stops when it applies the next entry.
async fn search(
    duty: Duty,
    consensus: &Consensus,
    engine: &Arc<dyn Engine>,
) -> Option<(Vec<Upkeep>, Pause)> {
    let space = consensus.free_space();
    Some(match duty {
        Duty::Reclaim => match state_machine::has_dropped(&**engine) {
            Ok(true) => (vec![Upkeep::Reclaim { limit: STEP }], Pause::AtMost(BUSY)),
            Ok(false) | Err(_) => return None,
        },
        Duty::Expire => match consensus.until_tick()? {
            Duration::ZERO => (vec![Upkeep::Expire { limit: STEP }], Pause::AtMost(BUSY)),
            left => (Vec::new(), Pause::AtMost(IDLE.min(left))),
        },
        Duty::Trim => {
            let (view, shortage) = (engine.snapshot(), space.shortage());
            let (began, date) = (Instant::now(), consensus.date().millis());
            let search = move || state_machine::due_trims(&*view, date, shortage);
            let steps = spawn_blocking(search).await.ok()?.ok()?;
            // A spared revision must go before writes fill the memory or the disk.
            let is_short = shortage.bytes > 0 || space.is_low_after(0);
            let least = if is_short { BUSY } else { IDLE };
            let pause = least.max(began.elapsed() * SEARCH_PAUSE);
            (steps, Pause::Exactly(pause))
        }
        Duty::Evict => {
            // Without a view, which would make the writes of the memory store copy its nodes.
            let (state, shortage) = (Arc::clone(engine), space.memory().cache_shortage());
            let search = move || {
                let began = Instant::now();
                state_machine::due_evictions(&*state, shortage).map(|due| (due, began.elapsed()))
            };
            let (steps, took) = spawn_blocking(search).await.ok()?.ok()?;
            (steps, Pause::AtLeast(IDLE.min(took * SEARCH_PAUSE)))
        }
    })
}
