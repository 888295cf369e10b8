//! Membership changes, made by the leader.
//!
//! The membership itself has the [target role](super::types::TargetRole) of each member. A request changes target roles
//! and addresses. Then every leader works towards them, one step at a time ([`plan`]). So a leader that dies during a
//! change leaves nothing half done.
//!
//! A node is added as a learner first, and told afterwards. It gets a new id, and votes once it has
//! caught up.

pub(crate) mod changes;
pub(crate) mod handover;
pub(super) mod joint;
pub(crate) mod lookout;
pub(crate) mod notifier;
mod plan;
pub(crate) mod predecessor;
pub(crate) mod proposals;
pub(crate) mod requests;
mod situation;
pub(crate) mod upgrade;

use common::Error;

fn invalid(message: impl Into<String>) -> Error {
    let message = message.into();
    Error::Invalid { message }
}

/// The change may have been made.
fn unknown(reason: impl Into<String>) -> Error {
    let reason = reason.into();
    Error::OutcomeUnknown { reason }
}

fn unavailable<T>(address: &str, reason: String) -> Result<T, Error> {
    let address = address.to_owned();
    Err(Error::NodeUnavailable { address, reason })
}
