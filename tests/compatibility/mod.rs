//! The data of each release opens, and a cluster of the previous one upgrades.

mod formats;
pub(crate) mod levels;
mod migration;
mod released;
mod rolling;
