//! Work of several requests that the commands and the dashboard share. It asks no questions.

pub(crate) mod cover;
pub(crate) mod export;
pub(crate) mod state;
pub(crate) mod stored;
pub(crate) mod target;
pub(crate) mod transfer;
pub(crate) mod types;
pub(crate) mod undo;
