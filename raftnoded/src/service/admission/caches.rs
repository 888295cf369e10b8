//! Lets writes to caches wait while a disk is low.
//!
//! An eviction frees disk space only after the next snapshot or compaction. In that time, a cache could take the rest of
//! the disk, and the writes of all namespaces would fail.

use std::time::Instant;

use common::{Error, protocol::Command};

use crate::{
    process::disk::Level,
    service::{
        Replica, Service,
        budget::RETRY_AFTER,
        rules::{self, Place},
    },
    state_machine,
};

/// Waits until the caches have shrunk, if a command writes to one.
pub(in crate::service) async fn await_eviction(
    replica: &Replica,
    command: &Command,
    until: Instant,
) -> Result<(), Error> {
    if !has_cache(replica, rules::of_command(command).activity().place) {
        return Ok(());
    }
    let space = replica.raft.voter_space();
    while replica.consensus.leads() && space.caches_crowd_a_disk() {
        space.note_waiting_write();
        if !pause(replica, until).await {
            return Err(evicting());
        }
    }
    Ok(())
}

/// Pauses if a write that was refused may fit once caches have shrunk. Returns whether it should try again.
pub(in crate::service) async fn await_room(replica: &Replica, until: Instant) -> bool {
    replica.consensus.leads()
        && replica.raft.voter_space().caches_fill_a_disk()
        && pause(replica, until).await
}

/// Pauses, unless the write itself would have no time left.
async fn pause(replica: &Replica, until: Instant) -> bool {
    let has_time = Instant::now() + RETRY_AFTER + replica.consensus.timeouts().reply() < until;
    if has_time {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    has_time
}

impl Service {
    /// Returns whether writes to a namespace may soon have to wait. The disk of this member stands for all.
    pub(crate) fn may_await_eviction(&self, namespace: &str) -> bool {
        self.node.disk.level() > Level::Ok
            && self
                .lifecycle
                .joined()
                .is_some_and(|it| has_cache(it, Place::Keys(namespace, &[])))
    }
}

pub(super) fn evicting() -> Error {
    Error::Overloaded {
        reason: "it is evicting keys from caches".to_owned(),
        retry_after: RETRY_AFTER,
    }
}

fn has_cache(replica: &Replica, place: Place<'_>) -> bool {
    match place {
        Place::Keys(namespace, _) => {
            let cache = state_machine::describe_cache(&*replica.engine, namespace);
            cache.ok().flatten().is_some_and(|it| it.policy.is_some())
        }
        Place::Txn(txn) => Place::all_in(txn).any(|it| has_cache(replica, it)),
        Place::Steps(steps) => steps
            .iter()
            .any(|it| has_cache(replica, rules::of_step(it).activity().place)),
        Place::Cluster | Place::Namespace(_) | Place::Gets(_) => false,
    }
}
