//! Finds the recent changes of all namespaces. No request lists them, so this reads one namespace after another.
//!
//! - [`rounds`] decides which namespaces are read, and when. It bounds the cost.
//! - [`read`] has the requests for one namespace. None of them returns a value.
//! - [`expiries`] uses both to tell the `expire` entries of the log apart.

pub(crate) mod expiries;
pub(crate) mod read;
pub(crate) mod rounds;
