//! Reports of a member about itself: status, statistics, metrics and troubleshooting.

pub(super) mod activity;
pub(super) mod clients;
mod histories;
pub(super) mod metrics;
pub(super) mod quota;
pub(super) mod status;
pub(super) mod summary;
pub(super) mod support;
