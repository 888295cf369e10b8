//! The messages of each channel, after the handshake.

use bytes::Bytes;
use common::{transport::Connection, types::ProblemCode};
use serde::{Deserialize, Serialize};

use crate::types::codec::{Append, AppendReply, WireLogId, WireVote};

/// A request on a control connection.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ControlRequest {
    Vote {
        vote: WireVote,
        last: Option<WireLogId>,
        /// Whether the leader of the term before `vote` has handed over to the candidate.
        transfer: bool,
        pre_vote: bool,
    },
    Transfer {
        from: WireVote,
        to: u64,
        last: Option<WireLogId>,
    },
    /// Asks for the term of the receiver's vote.
    Term,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ControlReply {
    Vote {
        vote: WireVote,
        last: Option<WireLogId>,
        granted: bool,
    },
    /// The receiver accepted the transfer.
    Done,
    Failed,
    /// The sender was removed from the cluster.
    Removed {
        by: String,
    },
    Term(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotFrame {
    Begin {
        vote: WireVote,
        /// The approximate size; 0 if unknown.
        bytes: u64,
    },
    Chunk(Bytes),
    End,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotReply {
    Installed(WireVote),
    /// The refusal of a member of 0.6 that has no state yet, and so does not know that the leader reads codes.
    Failed {
        message: String,
    },
    Refused {
        code: ProblemCode,
        message: String,
    },
}

common::wire_as_postcard!(
    AppendReply,
    ControlRequest,
    ControlReply,
    SnapshotFrame,
    SnapshotReply
);

pub(crate) type AppendConnection = Connection<AppendReply, Append>;
pub(crate) type ControlConnection = Connection<ControlReply, ControlRequest>;
