//! What all layers share.

pub(super) mod lifecycle;
