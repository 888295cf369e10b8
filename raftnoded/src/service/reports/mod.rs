//! What a member says about itself. All reports also work before it has joined, and then have less to say.
//!
//! | layer | job |
//! | --- | --- |
//! | [`activity`] | Gives the statistics, the tail of the log, and this member's part of a debug bundle. |
//! | [`metrics`] | Gives the metrics for Prometheus. |
//! | [`summary`] | Gives the figures of the Redis command `INFO`. |
//! | [`status`] | Gives the status, and says whether the member is live and ready. |
//! | [`problems`] | Collects the problems of all parts. |
//! | [`clients`] | Lists the open connections. |

pub(super) mod activity;
pub(super) mod clients;
pub(super) mod metrics;
pub(super) mod problems;
pub(super) mod status;
pub(super) mod summary;
