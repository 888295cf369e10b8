//! The data directory: its owner, the versions of its formats, and the conversion of older ones.

pub(crate) mod damage;
pub(crate) mod formats;
pub(crate) mod identity;
pub(crate) mod migrate;
pub(crate) mod open;
