//! Settings, backups, recovery, monitoring and packages.

mod activity;
mod backup;
mod config;
mod erase;
mod large_backups;
mod large_values;
mod metrics;
pub(crate) mod packaging;
mod recovery;
mod restore;
mod salvage;
mod storage;
mod support;
mod systemd;
pub(crate) mod volume;
