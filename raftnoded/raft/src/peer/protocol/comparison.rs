//! The messages by which members [compare](crate::integrity::comparison) themselves.
//!
//! | question | answers |
//! | --- | --- |
//! | `Entry` | `Holds`, `Lacks`, `Purged` or `Behind` |
//! | `Digest` | `Digest`, `Passed` or `Behind` |
//! | `Disputes` | `Disputes` |
//!
//! Any question may also end in `Failed`.
//!
//! Members of different releases exchange these messages as postcard, which encodes the positions of variants and
//! fields. So add a variant only at the end, and never change the fields of one. An earlier release cannot decode the
//! new variant.

use std::{io, time::Duration};

use raftnoded_state::state_machine::Digest;
use serde::{Deserialize, Serialize};

use crate::storage::log::marks::Mark;

/// What one member asks another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Asks whether the log has an entry that the sender has applied. The [`Mark`] identifies the entry by its index,
    /// its term and a hash of its content.
    Entry(Mark),
    /// Asks for the digest of a part of the state, as it is after the entry `index`. The part begins at the
    /// record `start`, which is empty for the first part.
    Digest { index: u64, start: Vec<u8> },
    /// Asks whether the member knows of a dispute: members that contradict each other, with no majority to decide.
    Disputes,
}

/// The reply to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The log has the entry.
    Holds,
    /// The log ends before the entry, or has another one at its index. The fields tell whether the member merely lags.
    Lacks {
        /// Whether a majority has confirmed that the member leads. Then it has all committed entries.
        leads: bool,
        /// An entry of the member, for the sender to compare with its own log. If the sender has another entry there,
        /// the two logs contradict each other, so the member does not merely lag.
        ///
        /// It is usually the last applied entry. If the member already knows an entry for which another member has the
        /// same term but other content, it sends that one. It never goes beyond the index in the question.
        applied: Option<Mark>,
    },
    /// The log has purged the entry, and knows nothing to compare it with.
    Purged,
    /// The digest of the part.
    Digest {
        digest: Digest,
        /// How long the member has worked on it. The sender paces its scan by that.
        took: Duration,
    },
    /// The state is already beyond the index.
    Passed,
    /// The state has not reached the index in time, or the member cannot tell yet what it has applied.
    Behind,
    /// Unused. It keeps the positions of the later variants.
    Unsupported,
    /// Why there is no answer. The text continues a sentence that starts with the member's name, as in "is not ready".
    Failed(String),
    /// Whether the member knows of a dispute.
    Disputes(bool),
}

impl Answer {
    /// Returns the answer of a member that cannot read its log or its state.
    pub(crate) fn unreadable(error: io::Error) -> Self {
        Self::Failed(format!("cannot read its data ({error})"))
    }
}
