//! The reasons why a request fails, or why a member must stop.

use common::Error;
use raftnoded_state::state_machine::Position;
use tokio::sync::watch;

/// Why a command was not applied, or may not have been. Only [`Unknown`](Self::Unknown) leaves it
/// open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this member does not lead")]
    NotLeader,
    #[error("too many writes are waiting")]
    Overloaded,
    /// No majority confirmed the writes before this one in time.
    #[error("no majority has acknowledged the earlier writes")]
    NoQuorum,
    #[error("the leader rejected the write")]
    Rejected(Error),
    #[error("this member is stopping")]
    Stopped,
    /// The command may have been written.
    #[error("{reason}")]
    Unknown { reason: String },
}

impl ProposeError {
    /// Returns the error of a write that gets no answer.
    pub fn abandoned() -> Self {
        let reason = "the member stopped".to_owned();
        Self::Unknown { reason }
    }
}

/// Why a read would not be linearizable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("this member does not lead")]
    NotLeader,
    #[error("no majority answered")]
    NoQuorum,
    #[error("this member is stopping")]
    Stopped,
}

/// Why a member must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It was removed from the cluster.
    Removed { by: Option<String> },
    /// Its log lacks an entry that it has acknowledged.
    LogLost { by: String, acknowledged: Position },
    /// Its data differs from that of a majority, or it is on the wrong side of a fork.
    Differs,
    /// Another process uses a copy of its data directory.
    Copied {
        client_address: String,
        peer_address: String,
    },
    /// The members `by` run another cluster that continues its data. That is a recovery of this cluster. For a recovery
    /// without writes, it may also be the old majority, or a better recovery. `address` is that of one of them.
    Replaced {
        by: String,
        address: String,
        cluster_id: u128,
    },
}

pub(crate) type StopSender = watch::Sender<Option<StopReason>>;
