//! Resources of the process, and small parts that all layers use.

#[macro_use]
pub mod failpoint;

pub mod connections;
mod container;
pub mod deadline;
pub mod disk;
pub mod failure;
pub mod files;
pub mod gather;
pub mod logging;
pub mod memory;
pub mod metrics;
pub mod open_files;
pub mod overlap;
pub mod owners;
pub mod page_cache;
pub mod patience;
pub mod private_file;
pub mod release;
pub mod shell;
pub mod simulated;
pub mod tasks;
pub mod thresholds;
