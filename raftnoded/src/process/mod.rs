//! Resources of the process, and small parts that all layers use.

#[macro_use]
pub(crate) mod failpoint;

pub(crate) mod connections;
pub(crate) mod disk;
pub(crate) mod failure;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod open_files;
pub(crate) mod shell;
pub(crate) mod tasks;
