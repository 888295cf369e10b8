//! Lets writes wait while the leader frees disk space.
//!
//! An eviction or a shorter history frees disk space only after the next snapshot or compaction. In that time, writers
//! could take the rest of the disk, and the writes of all namespaces would fail.

use std::time::Instant;

use common::{Error, protocol::Command};
use raftnoded_base::process::disk::{Disk, Level};
use raftnoded_state::state_machine::Class;

use crate::service::{
    budget::{RETRY_AFTER, overloaded},
    context::replica::Replica,
    requests::cache_reads,
    rules::{self, Cost, Footprint},
};

/// Returns whether a write that adds data must wait until histories or caches have shrunk.
pub(crate) fn must_wait(replica: &Replica, command: &Command, cost: Cost) -> bool {
    let space = replica.raft.voter_space();
    let footprint = || rules::of_command(command).activity().footprint;
    if space.caches_crowd_a_disk() && has_cache(replica, footprint()) {
        return true;
    }

    // Any other write waits only if it would otherwise be refused. So a write with an overdraft never waits.
    cost.class == Class::Data
        && (space.caches_fill_a_disk() || replica.consensus.free_space().disk_awaits_deleted())
}

/// Waits as long as a write [must](must_wait).
pub(crate) async fn await_eviction(
    replica: &Replica,
    disk: &Disk,
    command: &Command,
    cost: Cost,
    until: Instant,
) -> Result<(), Error> {
    let space = replica.raft.voter_space();
    while replica.consensus.leads() && must_wait(replica, command, cost) {
        let awaits_deleted = replica.consensus.free_space().disk_awaits_deleted();
        let is_crowded = awaits_deleted || space.caches_crowd_a_disk();
        if is_crowded {
            space.note_waiting_write();
        }

        // Stop waiting while there is still time for the write itself.
        if Instant::now() + RETRY_AFTER + replica.consensus.timeouts().reply() >= until {
            // Admission lags behind the disks, and may refuse a write for which the eviction has just made room. So ask
            // for a retry, unless no eviction would help. In that case, admission names the real cause.
            let may_pass = is_crowded || disk.level() < Level::Full;
            return match may_pass {
                true if awaits_deleted => Err(freeing()),
                true => Err(evicting()),
                false => Ok(()),
            };
        }

        tokio::time::sleep(RETRY_AFTER).await;
    }
    Ok(())
}

/// Returns whether writes to a namespace may soon have to wait. The disk of this member stands for all.
pub(crate) fn may_await_eviction(replica: &Replica, disk: &Disk, namespace: &str) -> bool {
    disk.level() > Level::Ok && has_cache(replica, Footprint::Keys(namespace, &[]))
}

pub(super) fn evicting() -> Error {
    overloaded("it is evicting keys from caches")
}

pub(super) fn freeing() -> Error {
    overloaded("it is freeing the space of deleted data")
}

fn has_cache(replica: &Replica, footprint: Footprint<'_>) -> bool {
    match footprint {
        Footprint::Keys(namespace, _) => cache_reads::describe(replica, namespace).is_some(),
        Footprint::Txn(txn) => Footprint::all_in(txn).any(|part| has_cache(replica, part)),
        Footprint::Steps(steps) => steps
            .iter()
            .any(|step| has_cache(replica, rules::of_step(step).activity().footprint)),
        Footprint::Cluster | Footprint::Namespace(_) | Footprint::Gets(_) => false,
    }
}
