//! The data directory: its owner, the versions of its formats, and the conversion of older ones.

pub(crate) mod compat;
pub(crate) mod damage;
pub(crate) mod formats;
pub(crate) mod identity;
pub(crate) mod open;
