//! Starts a member, and answers other nodes.

pub mod formation;
pub(crate) mod server;
