//! Probabilistic summaries of many items.

pub(crate) mod bloom;
pub(crate) mod hyperloglog;
