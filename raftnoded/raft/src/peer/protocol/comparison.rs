//! The messages by which members [compare](crate::integrity::comparison) themselves.
//!
//! | question | answers |
//! | --- | --- |
//! | `Side` | `Side` |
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

use super::{Side, previous::Mark};

/// What one member asks another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Only 0.6 asks it: whether the log has an entry. The answer is always [`Answer::Purged`].
    Entry(Mark),
    /// Asks for the digest of a part of the state, as it is after the entry `index`. The part begins at the
    /// record `start`, which is empty for the first part.
    Digest { index: u64, start: Vec<u8> },
    /// Asks whether the member knows of a dispute: members that contradict each other, with no majority to decide.
    Disputes,
    /// Asks for the history of the member.
    Side,
}

/// The reply to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Unused, like the next one. They keep the positions of the later variants.
    Holds,
    Lacks {
        leads: bool,
        applied: Option<Mark>,
    },
    /// The member knows nothing to compare the entry with.
    Purged,
    /// The digest of the part.
    Digest {
        digest: Digest,
        /// How long the member has worked on it. The sender paces its scan by that.
        took: Duration,
    },
    /// The state is already beyond the index.
    Passed,
    /// The state has not reached the index in time.
    Behind,
    /// Unused. It keeps the positions of the later variants.
    Unsupported,
    /// Why there is no answer. The text continues a sentence that starts with the member's name, as in "is not ready".
    Failed(String),
    /// Whether the member knows of a dispute.
    Disputes(bool),
    /// The history of the member.
    Side(Side),
}

impl Answer {
    /// Returns the answer of a member that cannot read its log or its state.
    pub(crate) fn unreadable(error: io::Error) -> Self {
        Self::Failed(format!("cannot read its data ({error})"))
    }
}
