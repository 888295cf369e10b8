//! Upkeep by the leader, in small steps: it removes the entries of deleted namespaces, everything that has
//! expired, old changes in histories, and the keys for which caches have no room.
//!
//! Each step is a log entry, so all members remove the same entries at the same index. A new leader
//! continues where the old one stopped, because the state has what is left.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    engine::Engine,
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

/// The timeout of a step.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Removes the entries of deleted namespaces and filters, and expired replies.
pub(crate) async fn reclaim(consensus: Consensus, engine: Arc<dyn Engine>) {
    loop {
        let seen = consensus.applied();
        let mut pause = IDLE;
        while consensus.leads() && matches!(state_machine::has_dropped(&*engine), Ok(true)) {
            if !step(&consensus, Upkeep::Reclaim { limit: STEP }).await {
                pause = BUSY;
                break;
            }
        }
        wait(&consensus, seen, pause).await;
    }
}

/// Removes what has expired, and writes the ticks of the cluster's clock.
pub(crate) async fn expire(consensus: Consensus) {
    loop {
        let seen = consensus.applied();
        let mut pause = IDLE;
        while consensus.leads()
            && let Some(left) = consensus.until_tick()
        {
            if !left.is_zero() {
                pause = pause.min(left);
                break;
            }
            if !step(&consensus, Upkeep::Expire { limit: STEP }).await {
                pause = BUSY;
                break;
            }
        }
        wait(&consensus, seen, pause).await;
    }
}

/// Keeps histories within their limits, and within the free space.
pub(crate) async fn trim(consensus: Consensus, engine: Arc<dyn Engine>) {
    loop {
        let mut pause = IDLE;
        while consensus.leads() {
            let (view, shortage) = (engine.snapshot(), consensus.free_space().shortage());
            let (began, date) = (Instant::now(), consensus.date().millis());
            let search = move || state_machine::due_trims(&*view, date, shortage);
            // If the state cannot be read, the member stops when it applies the next entry.
            let Ok(Ok(due)) = tokio::task::spawn_blocking(search).await else {
                break;
            };
            // A spared revision must go before writes fill the memory or the disk.
            let is_short = shortage.bytes > 0 || consensus.free_space().is_low_after(0);
            let least = if is_short { BUSY } else { IDLE };
            pause = least.max(began.elapsed() * SEARCH_PAUSE);
            let mut is_trimming = !due.is_empty();
            for upkeep in due {
                is_trimming = is_trimming && step(&consensus, upkeep).await;
            }
            if !is_trimming {
                break;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Keeps caches within their quotas, and within the memory.
pub(crate) async fn evict(consensus: Consensus, engine: Arc<dyn Engine>) {
    loop {
        let (seen, mut searched) = (consensus.applied(), Duration::ZERO);
        while consensus.leads() {
            let shortage = consensus.free_space().memory().cache_shortage();
            // Without a view, which would make the writes of the memory store copy its nodes.
            let state = Arc::clone(&engine);
            let search = move || {
                let began = Instant::now();
                state_machine::due_evictions(&*state, shortage).map(|due| (due, began.elapsed()))
            };
            let Ok(Ok((due, took))) = tokio::task::spawn_blocking(search).await else {
                break;
            };
            searched = took;
            let mut is_evicting = !due.is_empty();
            for upkeep in due {
                is_evicting = is_evicting && step(&consensus, upkeep).await;
            }
            if !is_evicting {
                break;
            }
        }
        tokio::time::sleep(IDLE.min(searched * SEARCH_PAUSE)).await;
        wait(&consensus, seen, IDLE).await;
    }
}

/// Waits for `pause`, or until shortly after the next entry is applied.
async fn wait(consensus: &Consensus, seen: u64, pause: Duration) {
    let until = Instant::now() + pause;
    if consensus.wait_for_applied(seen + 1, until).await {
        tokio::time::sleep(BUSY).await;
    }
}

/// Proposes a step. Returns whether it was applied.
async fn step(consensus: &Consensus, upkeep: Upkeep) -> bool {
    let until = Instant::now() + TIMEOUT;
    matches!(consensus.propose(upkeep.encode(), until).await, Ok(Ok(_)))
}
