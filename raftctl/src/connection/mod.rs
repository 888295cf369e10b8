//! Finds out which cluster a command is for: its addresses, and the credentials for it.
//!
//! [`credentials`] decides, from the options, the environment and the saved [`contexts`].

pub(crate) mod contexts;
pub(crate) mod credentials;
pub(crate) mod handshake;
pub(crate) mod local;
pub(crate) mod saved;
