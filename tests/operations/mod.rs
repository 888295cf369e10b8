//! Settings, backups, recovery, monitoring and packages.

mod activity;
mod backup;
mod config;
mod metrics;
pub(crate) mod packaging;
mod recovery;
mod storage;
mod support;
mod systemd;
mod volume;

/// Settings for tests that need the same leader throughout. A short stall then causes no election.
const STEADY: [&str; 2] = ["--election-timeout", "3s"];
