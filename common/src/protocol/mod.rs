//! The client protocol. Only `raftnoded` and `raftctl` may use this module: it changes with each release.
//!
//! The client, the daemon and the log share one set of types. The [`table`] has all commands, steps and queries, and
//! [`Data`] and [`Control`] have all requests. postcard knows a variant by its position, so a release only appends.
//!
//! # Versions
//!
//! A connection uses the lower version of both sides, and at least
//! [`PROTOCOL_VERSION`](crate::transport::PROTOCOL_VERSION). Each request knows [since](Since) when it exists. The
//! client refuses to send it to a member with a lower version, and the leader refuses it at a lower feature level.

// A wildcard would decide for a variant that is added later.
#![cfg_attr(
    not(test),
    deny(
        clippy::wildcard_enum_match_arm,
        clippy::match_wildcard_for_single_variants
    )
)]

mod backup;
mod bits;
mod browse;
mod cache;
mod collection;
mod comparison;
mod descent;
pub mod etcd;
mod feature;
mod generate;
mod group;
mod history;
mod lineage;
mod lock;
mod notifications;
mod query;
mod report;
mod run;
mod services;
mod settings;
mod sharing;
mod table;
#[cfg(test)]
mod tests;
mod typed;

use futures::future::BoxFuture;
use tarpc::{client::RpcError, context::Context};

use crate::transport::Welcome;
pub use crate::types::{Run, RunReply};
pub use backup::*;
pub use bits::*;
pub use browse::*;
pub use cache::*;
pub use collection::*;
pub use comparison::*;
pub use descent::Descent;
pub use feature::*;
pub(crate) use generate::mismatch;
pub use generate::{FromPayload, Payload, Request, Retry};
pub use group::*;
pub use history::*;
pub use lineage::{Lineage, Relation, Terms, is_unique_term, term_number, unique_term_after};
pub use lock::*;
pub use notifications::*;
pub use query::*;
pub use report::*;
pub use run::*;
pub use services::*;
pub use settings::*;
pub use sharing::decode_sharing;
pub(crate) use sharing::shared;
pub use table::*;
pub use typed::*;

/// The version of the log entries at feature level 0. Each level adds 1.
pub const FIRST_COMMAND_VERSION: u8 = 5;

/// A member in the same process as its [`Client`](crate::Client).
pub trait EmbeddedMember: Send + Sync {
    /// Returns the address by which other members know this one.
    fn address(&self) -> &str;

    /// Returns the reply to a [`Hello`](crate::transport::Hello).
    fn welcome(&self) -> Welcome;

    /// Returns the time that the network and the disks of the cluster add to a write.
    fn allowance(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Runs a request. With `follow_leader`, returns `NotLeader` instead of forwarding it.
    fn call(
        &self,
        follow_leader: bool,
        context: Context,
        request: DataRequest,
    ) -> BoxFuture<'_, Result<DataResponse, RpcError>>;
}
