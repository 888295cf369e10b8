//! The current leader, and its replacement if it dies.

pub(super) mod failover;
pub(super) mod leader;
