//! Statistics of a member, for dashboards.
//!
//! Counts and latencies are totals since the start of the process. The member that runs a request
//! counts it, so a forwarded request counts at the leader. The difference of two replies gives a rate
//! ([`Latencies::since`]).

use std::{ops::RangeInclusive, time::Duration};

use histogram::{Config, Histogram, SparseHistogram};
use serde::{Deserialize, Serialize};

use super::{Diagnostics, NodeId, Revision, SlowRequest};

/// The maximum number of log entries in a reply.
pub const MAX_LOG_TAIL: u32 = 500;

/// The precision of latencies: 2^4 buckets for each power of two, or 6 %.
const GROUPING: u8 = 4;

/// The greatest latency is 2^26 µs, or 67 s. Longer ones count as this.
const MAX_POWER: u8 = 26;

/// Asks a member what it did since its process started. See [`Observer`](crate::client::Observer).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityRequest {
    /// The number of recent log entries to return: at most [`MAX_LOG_TAIL`], and fewer if they are
    /// large.
    pub log_tail: u32,
    /// Whether to return statistics for each namespace.
    pub namespaces: bool,
    /// Whether to return the latest slow requests.
    pub slow: bool,
    /// Whether to return what a debug bundle needs.
    pub diagnostics: bool,
}

/// The statistics of a member since the start of its process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// The requests that it ran, by kind.
    pub operations: Vec<OperationActivity>,
    /// The requests in each namespace, ordered by name, if they were requested.
    pub namespaces: Vec<NamespaceActivity>,
    /// Recent elections that this member saw, oldest first.
    pub elections: Vec<Election>,
    /// Recent log entries, oldest first, if they were requested.
    pub log: Vec<LogLine>,
    /// The latest slow requests, oldest first, if they were requested.
    pub slow: Vec<SlowRequest>,
    /// The data for a debug bundle, if it was requested.
    pub diagnostics: Option<Diagnostics>,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum OperationKind {
    /// A put.
    Put,
    /// A delete, by key or prefix.
    Delete,
    /// A transaction.
    Txn,
    /// Another write.
    Write,
    /// A read of one key.
    Get,
    /// A listing of keys.
    List,
    /// Another read.
    Read,
}

impl OperationKind {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::Put,
        Self::Delete,
        Self::Txn,
        Self::Write,
        Self::Get,
        Self::List,
        Self::Read,
    ];

    /// Whether it is a write.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Put | Self::Delete | Self::Txn | Self::Write)
    }

    /// Returns the name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Txn => "txn",
            Self::Write => "other write",
            Self::Get => "get",
            Self::List => "list",
            Self::Read => "other read",
        }
    }
}

/// The requests of one kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OperationActivity {
    /// The kind.
    pub kind: OperationKind,
    /// Their latencies at this member, from the request to the reply.
    pub latencies: Latencies,
}

/// A histogram of latencies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latencies(SparseHistogram);

impl Default for Latencies {
    fn default() -> Self {
        Self(SparseHistogram::with_config(&Self::config()))
    }
}

impl Latencies {
    /// Returns the configuration of all these histograms.
    pub fn config() -> Config {
        Config::new(GROUPING, MAX_POWER).expect("the constants are valid")
    }

    /// Returns the value that counts for a latency.
    pub fn value(latency: Duration) -> u64 {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        micros.min((1 << MAX_POWER) - 1)
    }

    /// Creates it from a histogram with [`Latencies::config`].
    pub fn of(counted: &Histogram) -> Self {
        Self(SparseHistogram::from(counted))
    }

    /// Returns the number of latencies.
    pub fn count(&self) -> u64 {
        let counts = self.0.count().iter();
        // The numbers come from another program.
        counts.fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the buckets that are not empty, the shortest latencies first: their ranges in microseconds
    /// and their numbers of latencies. No bucket contains a power of two, except as its start.
    pub fn buckets(&self) -> impl Iterator<Item = (RangeInclusive<u64>, u64)> {
        self.0.iter().map(|bucket| (bucket.range(), bucket.count()))
    }

    /// Returns the latencies since an earlier reply. After a restart of the member, returns all.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        match self.0.checked_sub(&earlier.0) {
            Ok(later) => Self(later),
            Err(_) => self.clone(),
        }
    }

    /// Returns the sum of two histograms.
    #[must_use]
    pub fn and(&self, others: &Self) -> Self {
        match self.0.wrapping_add(&others.0) {
            Ok(sum) => Self(sum),
            // Another version may have another configuration.
            Err(_) => self.clone(),
        }
    }

    /// Returns a quantile, such as 0.99, if there are latencies.
    pub fn quantile(&self, part: f64) -> Option<Duration> {
        let found = self.0.quantile(part).ok().flatten()?;
        let bucket = found.entries().values().next()?;
        Some(Duration::from_micros(bucket.end()))
    }
}

/// The requests in a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceActivity {
    /// The name.
    pub name: String,
    /// The number of writes. A transaction counts once in each of its namespaces.
    pub writes: u64,
    /// The number of reads.
    pub reads: u64,
}

/// The cause of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionCause {
    /// This is the first leader since the start of the process.
    First,
    /// The process of the leader ended.
    ProcessEnded,
    /// Leadership was transferred.
    HandedOver,
    /// The leader sent nothing for the election timeout.
    Silence,
}

/// An election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    /// The term.
    pub term: u64,
    /// When this member learned of it, in milliseconds since 1970.
    pub at_ms: u64,
    /// The leader before, if this member knows it.
    pub from: Option<NodeId>,
    /// The new leader.
    pub to: NodeId,
    /// How long this member had no leader.
    pub leaderless: Duration,
    /// The cause, as this member saw it.
    pub cause: ElectionCause,
}

/// A log entry, without values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// The index, which is the revision of its changes.
    pub index: Revision,
    /// The term.
    pub term: u64,
    /// The operation, such as "put", "txn", "lease grant" or "membership".
    pub operation: String,
    /// The namespace, if it has one.
    pub namespace: Option<String>,
    /// The first key, if it has one.
    pub key: Option<bytes::Bytes>,
    /// The size on disk.
    pub size: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_does_not_overflow() {
        let config = Latencies::config();
        let told = SparseHistogram::from_parts(config, vec![1, 2], vec![u64::MAX, 7]);
        assert_eq!(Latencies(told.unwrap()).count(), u64::MAX);
    }
}
