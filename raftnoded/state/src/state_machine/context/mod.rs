pub(super) mod cost;
mod current;
pub(super) mod date;
pub(super) mod elements;
pub(super) mod locks;
pub(super) mod lookup;
pub(super) mod meter;

pub(crate) use current::Context;
