pub(super) mod cost;
pub(super) mod date;
pub(super) mod elements;
pub(super) mod locks;
pub(super) mod lookup;
pub(super) mod meter;
