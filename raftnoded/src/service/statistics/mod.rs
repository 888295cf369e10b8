//! Statistics of requests.

pub(super) mod slow;
