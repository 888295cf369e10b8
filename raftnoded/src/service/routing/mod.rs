//! The ways to the leader.

pub(super) mod follower;
pub(super) mod route;
