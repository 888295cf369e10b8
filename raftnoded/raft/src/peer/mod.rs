//! The protocol between members, its calling side, and what this member knows about each peer.

pub(super) mod catch_up;
pub(crate) mod date;
mod dialer;
pub mod discovery;
pub(crate) mod forks;
mod hedge;
pub(crate) mod leadership;
pub mod neighbourhood;
pub(super) mod network;
mod pace;
mod patience;
pub(super) mod pipeline;
pub(super) mod protocol;
pub(super) mod snapshot;
pub(super) mod standby;
pub(super) mod table;
pub(super) mod terms;
