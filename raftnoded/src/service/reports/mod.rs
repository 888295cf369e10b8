//! Reports of a member about itself.

pub(super) mod activity;
pub(super) mod clients;
pub(super) mod metrics;
pub(super) mod problems;
pub(super) mod status;
pub(super) mod summary;
