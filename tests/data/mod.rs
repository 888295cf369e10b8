//! Keys, namespaces and the operations on them.

mod actions;
mod budgets;
mod bulk;
#[cfg(feature = "simulation")]
mod clocks;
mod conditions;
mod coordination;
mod exactly_once;
mod expiry;
mod follower_reads;
mod history;
mod kv;
mod limits;
mod manual_limits;
mod namespaces;
mod sketches;
mod stale;
mod watch;
