//! What all other layers share: this member, its replica, and the sender and deadline of a request.

pub(super) mod call;
pub(super) mod lifecycle;
pub(super) mod node;
pub(super) mod replica;
pub(super) mod sender;
pub(super) mod settings;

use common::Error;

/// Returns the error for a failure that no client can cause.
pub(super) fn internal(error: impl std::fmt::Display) -> Error {
    Error::Internal {
        message: error.to_string(),
    }
}
