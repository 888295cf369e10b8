//! The messages by which members [compare](crate::integrity::comparison) themselves.

use std::{io, time::Duration};

use raftnoded_state::state_machine::Digest;
use serde::{Deserialize, Serialize};

use crate::storage::log::marks::Mark;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Asks whether the log has an entry that the sender has applied.
    Entry(Mark),
    /// Asks for the digest of a part of the state, as it is after the entry `index`.
    Digest { index: u64, start: Vec<u8> },
    /// Asks whether the member knows of a dispute.
    Disputes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Holds,
    Lacks {
        /// Whether a majority has confirmed that the member leads. Then it has all committed entries.
        leads: bool,
        /// Its last applied entry, or one that the leader contradicts, but no later one than that in question.
        applied: Option<Mark>,
    },
    /// The log no longer knows anything of the entry.
    Purged,
    Digest {
        digest: Digest,
        took: Duration,
    },
    /// The state is already beyond the index.
    Passed,
    /// The state has not reached the index in time.
    Behind,
    /// Stands for the refusal of a release without comparisons.
    Unsupported,
    /// The reason follows the name of the member.
    Failed(String),
    Disputes(bool),
}

impl Answer {
    /// Returns the answer of a member that cannot read its log or its state.
    pub(crate) fn unreadable(error: io::Error) -> Self {
        Self::Failed(format!("cannot read its data ({error})"))
    }
}
