pub(super) mod applier;
pub(super) mod rehearsal;
pub(super) mod retry;
pub(super) mod upkeep;
