//! The configuration of a run.

use crate::harness::{
    SEED,
    cluster::{Cluster, FAST_ELECTIONS},
    seed,
};

/// Default settings of the members. They take snapshots and purge logs within seconds, and keep the
/// evidence of a failed run small.
const SETTINGS: [&str; 6] = [
    "--log-segment",
    "4MiB",
    "--snapshot-every",
    "1MiB",
    "--log-retain",
    "256KiB",
];

/// The configuration of a run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// Initial number of members.
    pub(crate) members: usize,
    /// The store: "memory" or "rocksdb".
    pub(crate) store: &'static str,
    /// Whether the members use links that can be cut.
    pub(crate) links: bool,
    /// Additional arguments of every member.
    pub(crate) settings: Vec<String>,
    /// Determines all random choices.
    pub(crate) seed: u64,
    /// The command that repeats the run with the same seed.
    pub(crate) command: String,
}

impl Plan {
    /// Returns a plan for three members, with the fixed [`seed`].
    pub(crate) fn new(store: &'static str) -> Self {
        Self::with_seed(store, seed())
    }

    /// Returns a plan for three members, and prints the seed.
    pub(crate) fn with_seed(store: &'static str, seed: u64) -> Self {
        eprintln!("seed {seed}");
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("a test");
        Self {
            command: format!("cargo test -p tests {test}"),
            members: 3,
            store,
            links: false,
            settings: SETTINGS.map(str::to_owned).to_vec(),
            seed,
        }
    }

    /// Uses [`FAST_ELECTIONS`], for a scenario whose faults are noticed only by the election timeout.
    pub(crate) fn with_fast_elections(mut self) -> Self {
        self.settings.extend(FAST_ELECTIONS.map(str::to_owned));
        self
    }

    /// Returns the arguments of every member.
    pub(crate) fn arguments(&self) -> Vec<&str> {
        let settings = self.settings.iter().map(String::as_str);
        ["--store", self.store]
            .into_iter()
            .chain(settings)
            .collect()
    }

    /// Returns whether the cluster uses TLS and tokens. One store is enough to test that.
    pub(crate) fn is_closed(&self) -> bool {
        self.store == "rocksdb"
    }

    /// Prepares the members without starting them.
    pub(crate) fn prepare(&self) -> Cluster {
        let mut cluster = Cluster::prepare(self.members, &self.arguments());
        if self.is_closed() {
            cluster.close();
        }
        cluster
    }

    /// Returns the command to repeat the run.
    pub(crate) fn again(&self) -> String {
        format!("{SEED}={} {}", self.seed, self.command)
    }
}
