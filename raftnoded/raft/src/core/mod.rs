//! Runs openraft: writes, reads and elections.
//!
//! [`consensus`] has the handle of openraft. In front of it, [`batching`] queues the writes, and [`reads`] the reads.
//! The other parts watch it, and each answers one question:
//!
//! | part | question |
//! | --- | --- |
//! | [`contact`] | How recent is the state of this member? |
//! | [`replication`] | How far behind is each follower? |
//! | [`links`] | Could the voters elect another leader? |
//! | [`failover`] | Has the leader's process died? |
//! | [`keyring`] | Is a caller a member? |

pub(crate) mod batching;
pub(crate) mod consensus;
pub(crate) mod contact;
pub(crate) mod failover;
pub(crate) mod freshness;
mod hearsay;
pub(crate) mod keyring;
pub(crate) mod links;
pub(crate) mod reads;
pub(crate) mod replication;
mod script_thread;
pub(crate) mod scripted;
pub(crate) mod settings;
pub(crate) mod term_proof;
