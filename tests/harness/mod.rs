//! Clusters of real or simulated processes, faults, workloads and their checks.

pub(crate) mod background;
pub(crate) mod cluster;
pub(crate) mod curl;
pub(crate) mod etcd;
pub(crate) mod faults;
pub(crate) mod grpc;
pub(crate) mod history;
mod inherited;
pub(crate) mod journal;
pub(crate) mod packages;
pub(crate) mod redis_server;
pub(crate) mod resp;
pub(crate) mod run;
mod runner;
mod search;
mod seed;
#[cfg(feature = "simulation")]
pub(crate) mod simulation;
mod skip;
pub(crate) mod table;
mod variable;
pub(crate) mod wire;
pub(crate) mod workload;

pub(crate) use search::has_text;
pub(crate) use seed::{SEED, seed};
pub(crate) use skip::skip;
pub(crate) use variable::variable;

/// In the copy that `tests/checks` makes, this variable names a file for the outcomes of all checks.
pub(crate) const COUNT: &str = "RAFTNODE_COUNT";

/// In that copy, this variable names the checks that are removed.
pub(crate) const REMOVE: &str = "RAFTNODE_REMOVE";

/// Fails a simulated test that is about to start a client program. Such a test could miss that the program reached
/// no member.
fn assert_not_simulated() {
    #[cfg(feature = "simulation")]
    assert!(
        !simulator::is_running(),
        "a program cannot reach simulated members: use a client in the test, or remove `simulated!`"
    );
}
