//! The operations of a member, for all protocols: check, run, reply.
//!
//! Each layer imports only those below it.
//!
//! | layer | job |
//! | --- | --- |
//! | [`rpc`] | Answers the requests of a connection, within its budget of memory. |
//! | [`requeue`] | Recognizes the Redis commands with which a worker returns a job. |
//! | [`member`] | Creates and connects all parts. Its [`Service`] passes the calls of the server to them. |
//! | [`reports`] | Describes this member: its status, problems, metrics and clients. |
//! | [`backup`] | Serves, makes and checks backups, and uploads the log. |
//! | [`jobs`] | Runs large changes, reports takeovers and the reads of caches, and measures quotas and memory. |
//! | [`etcd`] | Runs the reads and watches of etcd clients. |
//! | [`requests`] | Runs writes, reads and watches. |
//! | [`access`] | Checks logins and rights, and writes the audit log. |
//! | [`routing`] | Takes a request to the leader, and lets a follower catch up. |
//! | [`fitness`] | Ends the waits of clients while this member is sick. |
//! | [`census`] | Asks the other members for their status and their subscribers. |
//! | [`statistics`] | Counts requests and errors. |
//! | [`budget`] | Shares memory and threads among all requests. |
//! | [`rules`] | Gives the limits, rights, cost and audit line of each request. |
//! | [`context`] | Defines this member, its replica, and the sender and deadline of a request. |
//! | [`limits`] | Checks names and sizes. |
//!
//! # Parts
//!
//! Each job is a *part*: a struct with private fields, whose methods are all in one file. A part gets the parts that it
//! uses as arguments, so a test can build it without a [`Service`].
//!
//! The ports of a member open before it has a cluster. So the [local parts](member::local), such as the reports, exist
//! from the start. All parts that need the [`Replica`] are created at the join, and are reached through [`Joined`].

// A wildcard would decide for a variant that is added later.
#![cfg_attr(
    not(test),
    deny(
        clippy::wildcard_enum_match_arm,
        clippy::match_wildcard_for_single_variants
    )
)]

mod access;
mod backup;
pub mod budget;
mod census;
mod context;
pub(crate) mod etcd;
mod fitness;
mod jobs;
mod limits;
mod member;
mod reports;
mod requests;
mod requeue;
mod routing;
mod rpc;
mod rules;
mod statistics;

pub(crate) use access::audit::open as open_audit_log;
pub(crate) use census::Other;
pub(crate) use context::sender::{Caller, Identity, Protocol};
pub use context::{call::Call, lifecycle::Stage, node::LocalNode, replica::Replica};
pub(crate) use fitness::{Dismissal, Fitness, Stay, Unfit};
pub(crate) use limits::check_cluster_settings;
pub use limits::{Bounds, check_name};
pub(crate) use member::joined::Joined;
pub use member::service::Service;
pub(crate) use reports::clients::Visit;
pub(crate) use requests::large_change::is_locked_by;
pub(crate) use requeue::{TakenJobs, is_from_worker};
pub(crate) use rpc::RpcConnection;
pub(crate) use rules::{adds_data, returned_values};
