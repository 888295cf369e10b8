//! The stored form of the state. Released bytes never change; see `docs/internals/compatibility.md`.

pub(super) mod entry;
pub(super) mod fields;
pub mod keys;
pub(super) mod pieces;
pub mod record;
