//! Writes, reads and elections.

pub(crate) mod batching;
pub(crate) mod consensus;
pub(crate) mod contact;
pub(crate) mod failover;
pub(crate) mod freshness;
pub(crate) mod keyring;
pub(crate) mod links;
pub(crate) mod reads;
pub(crate) mod replication;
pub(crate) mod scripted;
pub(crate) mod settings;
pub(crate) mod term_proof;
