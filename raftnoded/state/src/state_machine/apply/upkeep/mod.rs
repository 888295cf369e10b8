pub(super) mod advance;
pub(crate) mod evict;
pub(super) mod expire;
pub(crate) mod outcome;
pub(crate) mod reclaim;
pub(super) mod sweep;
