pub(super) mod net;
pub(super) mod state;
pub(super) mod write;
