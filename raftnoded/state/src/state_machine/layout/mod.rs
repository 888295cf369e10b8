//! The stored form of the state. Released bytes never change; see `docs/internals/compatibility.md`.

pub(super) mod collection;
pub(super) mod deadlines;
pub(super) mod entry;
pub(super) mod fields;
pub(super) mod globals;
pub mod keys;
pub(super) mod large_change;
pub(super) mod lease;
pub(super) mod namespace;
pub(super) mod pieces;
pub(super) mod proposal;
pub mod record;
pub(super) mod time;
pub(super) mod user;
