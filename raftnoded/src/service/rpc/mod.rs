//! The requests of a connection.

pub(super) mod control;
pub(super) mod data;
