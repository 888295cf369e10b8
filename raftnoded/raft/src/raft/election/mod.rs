//! The current leader, and fast elections after it has died.

pub(super) mod failover;
pub(super) mod leader;
