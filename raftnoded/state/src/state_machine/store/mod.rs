pub(super) mod net;
mod state;
pub(super) mod write;

pub(crate) use state::Store;
