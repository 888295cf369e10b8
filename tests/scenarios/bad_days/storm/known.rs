//! The faults that the simulation finds, and that are not fixed yet. Remove an entry with its fix.
//!
//! A run that shows only these passes. `make simulate KNOWN=fail` lets it fail.

use super::{
    Promise, Violation,
    clients::Kind::*,
    faults::Fault::*,
    plan::{Disaster, Plan, Task},
};

/// Returns the name of the known failure that explains a violation.
pub(super) fn name(violation: &Violation, plan: &Plan) -> Option<&'static str> {
    let has = |faults: &[_]| violation.faults.iter().any(|it| faults.contains(it));
    let is_cut_off = has(&[Isolated, Deaf, Mute, BrokenLink]);
    let lags = has(&[LittleMemory, FullDisk, StalledDisk, SlowLinks]);
    Some(match (violation.promise, violation.client) {
        (Promise::OwnerKeeps, Some(EtcdLeaseHolder | EtcdLockWaiter)) if is_cut_off => {
            "a member that is cut off keeps its streams of keep-alives"
        }
        (Promise::Progress, Some(EtcdWatcher | EtcdLockWaiter)) if lags || is_cut_off => {
            "a member that lags keeps its etcd watches and locks"
        }
        (Promise::Progress, Some(HttpWatcher | HttpLockWaiter)) if lags || is_cut_off => {
            "a member that lags keeps its HTTP watches and locks for too long"
        }
        (Promise::Progress, Some(RedisWorker | RedisConsumer | RedisSubscriber))
            if lags || is_cut_off =>
        {
            "a member that lags keeps its Redis workers and subscribers"
        }
        (Promise::Progress, Some(RedisWorker | RedisConsumer | RedisSubscriber))
            if has(&[Frozen, PowerCut]) =>
        {
            "a Sentinel hangs with the master that it has named"
        }
        (Promise::OwnerKeeps, Some(KeyRenewer))
            if matches!(plan.task, Some(Task::LargeUndo(_))) =>
        {
            "a renewed key expires during a large undo"
        }
        (Promise::LoopsEnd, None) if has(&[LittleMemory]) => {
            "a refused snapshot is sent again and again"
        }
        (Promise::LoopsEnd, None)
            if violation.what.ends_with("is still no voter") && plan.compacts_often =>
        {
            "a new member never catches up under steady writes"
        }
        (Promise::SameData, None) if plan.disaster == Some(Disaster::Rollback) => {
            "members differ after a rollback, and nobody notices"
        }
        _ => return None,
    })
}
