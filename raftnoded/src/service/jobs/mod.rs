//! Background jobs.

pub(super) mod histories;
pub(super) mod quota;
