//! The random parameters of a run.
//!
//! Each plan has only a few kinds of faults and of clients, because a run that mixes everything hides rare states.

use std::{fmt, time::Duration};

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::{clients::Kind, faults::Fault};
use crate::harness::cluster::{Access, FAST_ELECTIONS};

/// An accident of the whole cluster, before the faults begin. It loses acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disaster {
    Restore,
    /// Some disks are set back to an earlier state.
    Rollback,
}

/// The operator's task in the second phase, if no member stays sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Imports this many keys, and undoes that.
    LargeUndo(usize),
    /// Imports this many keys, and deletes them.
    LargeDelete(usize),
    /// Adds a member behind a slow link, while clients write a third of what the link carries.
    JoinUnderLoad,
}

pub(super) struct Plan {
    pub(super) members: usize,
    pub(super) access: Access,
    /// The time between members, and that of a sync, without any fault.
    pub(super) distance: Duration,
    pub(super) sync_time: Duration,
    pub(super) compacts_often: bool,
    snapshot_every: &'static str,
    log_retain: &'static str,
    pub(super) faults: Vec<Fault>,
    pub(super) changes_members: bool,
    pub(super) disaster: Option<Disaster>,
    pub(super) task: Option<Task>,
    pub(super) clients: Vec<Kind>,
    /// The share of the clients with checked histories that take part.
    pub(super) load: f64,
    pub(super) has_etcd_load: bool,
    /// A deliberate mistake, to show that the checks find lost writes.
    pub(super) skips_syncs: bool,
}

fn one_of<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("choices")
}

fn some_of<T: Copy>(rng: &mut StdRng, choices: &[T], most: usize) -> Vec<T> {
    let count = rng.random_range(1..=most);
    choices.sample(rng, count).copied().collect()
}

impl Plan {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        let keys = rng.random_range(10..50) * 1000;
        let tasks = [
            Task::LargeUndo(keys),
            Task::LargeDelete(keys),
            Task::JoinUnderLoad,
        ];
        let disasters = [Disaster::Restore, Disaster::Rollback];
        Self {
            members: one_of(rng, &[3, 3, 3, 3, 5]),
            access: one_of(rng, &[Access::Open, Access::Open, Access::Closed]),
            distance: Duration::from_millis(one_of(rng, &[0, 0, 2, 10])),
            sync_time: Duration::from_millis(one_of(rng, &[1, 1, 5, 25])),
            compacts_often: rng.random(),
            snapshot_every: one_of(rng, &["1MiB", "1MiB", "64MiB"]),
            log_retain: one_of(rng, &["0", "1MiB", "64MiB"]),
            faults: some_of(rng, &Fault::ALL, 4),
            changes_members: rng.random_ratio(1, 5),
            disaster: rng.random_ratio(1, 5).then(|| one_of(rng, &disasters)),
            task: rng.random_ratio(1, 4).then(|| one_of(rng, &tasks)),
            clients: some_of(rng, &Kind::ALL, 4),
            load: one_of(rng, &[0.0, 0.05, 0.1, 0.3]),
            has_etcd_load: rng.random_ratio(1, 8),
            skips_syncs: false,
        }
    }

    pub(super) fn settings(&self) -> Vec<&'static str> {
        let fsync = if self.skips_syncs { "never" } else { "always" };
        let settings = [
            ["--snapshot-every", self.snapshot_every],
            ["--log-retain", self.log_retain],
            ["--log-segment", "2MiB"],
            ["--fsync", fsync],
            FAST_ELECTIONS,
        ];
        settings.concat()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access = if self.access == Access::Closed {
            "a closed"
        } else {
            "an open"
        };
        let store = if self.compacts_often {
            "RocksDB"
        } else {
            "the memory store"
        };
        write!(
            f,
            "{access} cluster of {}, {:?} apart, whose syncs take {:?}; it compacts like {store}, with {}; \
             the clients: {:?}, and {:.0} % of the checked ones; \
             the faults: {:?}; the task: {:?}",
            self.members,
            self.distance,
            self.sync_time,
            self.settings().join(" "),
            self.clients,
            100.0 * self.load,
            self.faults,
            self.task,
        )
    }
}
