//! Formation, membership, failover, and members with full or failing resources.

mod comparison;
mod disk;
mod durability;
mod failover;
mod formation;
mod identity;
pub(crate) mod membership;
mod memory;
mod repair;
mod snapshot;
