//! Finds and replaces wrong data.

pub(crate) mod comparison;
pub(crate) mod erase;
pub(crate) mod receive;
pub mod repair;
pub mod salvage;
