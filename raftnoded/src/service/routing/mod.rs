//! The ways to the leader.
//!
//! - [`route`] runs a request on the leader, which may be this member.
//! - [`follower`] gets the read index from the leader, so that a follower can answer a read itself.
//! - [`catch_up`] waits until this member has applied all that the leader has.

pub(super) mod catch_up;
pub(super) mod follower;
pub(super) mod route;
