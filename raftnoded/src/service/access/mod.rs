//! Users of a closed cluster and their rights. In an open cluster, everybody has all rights.
//!
//! The member that runs a request checks it: the leader, or for a read or a watch the member that
//! received it. A member that forwards a request names the token of its client, and the leader finds the
//! rights in its own state. So a new, changed or revoked right applies on every member at once.
//!
//! Rights may change between the check and the effect:
//!
//! - **Writes.** The log entry has the access revision of the check. If it is not current, the command is
//!   not applied, and the leader checks again. See [`Author`](raftnoded_state::state_machine::Author).
//! - **Reads.** The access revision is compared after the read. If it has changed, the result is discarded, and
//!   the read runs again. See [`read`](super::requests::read).
//!
//! The functions that read the state or propose a command take a [`Permit`](permit::Permit), and only the check creates
//! one.

pub(super) mod accounts;
pub(super) mod audit;
pub(super) mod login;
pub(super) mod need;
pub(super) mod permit;
