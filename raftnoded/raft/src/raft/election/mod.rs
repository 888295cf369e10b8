//! The current leader, and its replacement if it dies or is too far away.

mod distance;
pub(super) mod failover;
pub(super) mod leader;
