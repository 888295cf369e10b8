//! Keys, namespaces and the operations on them.

mod budgets;
mod bulk;
mod conditions;
mod coordination;
mod exactly_once;
mod expiry;
mod history;
mod kv;
mod limits;
mod namespaces;
mod sketches;
mod stale;
mod watch;

/// Settings with which a stall causes no election. For tests that rely on the roles of the members, or
/// send writes that nobody retries.
pub(crate) const STEADY: [&str; 2] = ["--election-timeout", "3s"];
