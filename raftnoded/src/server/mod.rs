//! The client port, which serves five protocols.
//!
//! The [`listener`] accepts a connection, opens TLS, and lets [`detection`] recognize the protocol by the first bytes.
//! It then hands the socket to one of these, together with the state in [`peer`]:
//!
//! - [`rpc`]: raftnode's own protocol, for the Rust client and `raftctl`.
//! - [`http`]: HTTP with JSON.
//! - [`redis`]: the Redis protocol.
//! - [`etcd`]: etcd's v3 API, as gRPC and as JSON.
//! - [`classic`]: the messages of the original raftnode.
//!
//! The last four are translated to requests of a [`common::Client`] from the [`gateway`], which calls this
//! member directly. The client follows the leader and retries safely, so a request survives a
//! failover without the help of the program that sent it.
//!
//! A protocol decides when it reads, batches and answers the requests of a connection. The
//! [`service`](crate::service) decides whether a request may run, and runs it.

mod classic;
mod detection;
mod etcd;
mod gateway;
mod http;
mod listener;
mod peer;
mod redis;
mod rpc;

use std::time::Duration;

use gateway::Gateway;
pub(crate) use listener::Server;

/// The longest time that a request over HTTP can ask for.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client should wait before it retries at a busy member. HTTP rounds it up to a second.
const RETRY_AFTER: Duration = Duration::from_millis(500);
