//! The client library of raftnode, a replicated key-value store.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use futures::StreamExt;
//!
//! const HOUR: Duration = Duration::from_secs(3600);
//!
//! # async fn example() -> Result<(), raftnode::Error> {
//! let client = raftnode::connect("10.0.0.1:7420").await?;
//! let sessions = client.namespace("sessions");
//!
//! sessions.put("user:42", "Ada").ttl(HOUR).if_absent().await?;
//! let entry = sessions.get("user:42").await?;
//! assert_eq!(entry.map(|entry| entry.value), Some("Ada".into()));
//!
//! let mut changes = sessions.watch("user:").initial();
//! while let Some(change) = changes.next().await {
//!     println!("{:?}", change?);
//! }
//!
//! let lock = sessions.lock("cleanup").await?;
//! println!("locked with token {}", lock.token());
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! - [`Client`] finds the members, follows the leader and retries. It manages namespaces, leases and
//!   transactions.
//! - [`Namespace`](client::Namespace) has the methods for keys, their history, watches, locks and elections.
//! - [`Command`] and [`Query`](types::Query) are writes and reads as values. Send them with
//!   [`Client::write`] and [`Client::read`].
//! - [`HyperLogLog`] counts distinct elements, and [`BloomFilter`] describes filters.
//! - [`Error`] is the only error type, on the wire and in the client.
//!
//! The other modules serve tools and servers: [`transport`] has connections and credentials,
//! [`snapshot`] reads and writes backups, [`token`] has the secrets of closed clusters, and `json` has
//! the types of the HTTP API (feature `json`).

pub mod client;
mod error;
#[doc(hidden)]
pub mod glob;
#[cfg(feature = "json")]
pub mod json;
#[doc(hidden)]
pub mod protocol;
#[doc(hidden)]
pub mod shell;
mod sketch;
pub mod snapshot;
#[doc(hidden)]
pub mod task;
#[cfg(feature = "text")]
#[doc(hidden)]
pub mod text;
pub mod token;
pub mod transport;
pub mod types;

pub use client::{Client, ClientConfig, connect};
pub use error::{Error, ErrorCode};
pub use sketch::{
    bloom::{BloomFilter, BloomLayer, MAX_BLOOM_BYTES},
    hyperloglog::HyperLogLog,
};
pub use types::{Command, Outcome, Rejection};
