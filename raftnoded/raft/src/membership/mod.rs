//! Membership changes, made by the leader.
//!
//! The membership itself has the [target role](super::types::TargetRole) of each member. A request changes target roles
//! and addresses. Then every leader works towards them, one step at a time ([`plan`]). So a leader that dies during a
//! change leaves nothing half done.
//!
//! For example, a node is added in these steps:
//!
//! 1. [`requests`] checks the node, and [`admission`] decides its target role.
//! 2. [`changes`] commits a membership that has the node as a learner, under a new id.
//! 3. The [`notifier`] tells the node its id. The node then takes entries, and catches up.
//! 4. The [`plan`] finds that the learner is ready, and its promotion passes through a [`joint`] configuration.
//!
//! The leader begins one change by itself: a spare takes the vote of a member whose [`absence`] lasts too long.
//!
//! The log does not bring all news. These parts deal with members that have missed some, or have parted ways:
//!
//! | part | question |
//! | --- | --- |
//! | [`lookout`] | Was this member removed, and where are the others? |
//! | [`introductions`] | How does it prove to an outdated member that it has joined? |
//! | [`neighbours`] | Does a second cluster run beside this one? |

mod absence;
mod admission;
pub(crate) mod changes;
pub(crate) mod handover;
pub(crate) mod introductions;
pub(super) mod joint;
pub(crate) mod lookout;
pub(crate) mod neighbours;
pub(crate) mod notifier;
pub(crate) mod placement;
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
