//! The removal of erased values from the files of the members.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Revision;

/// How far a member has removed erased values from its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScrubStatus {
    /// The name of the member.
    pub member: String,
    /// Its files have no value that was erased up to this revision. 0 if it does not respond.
    pub scrubbed: Revision,
    /// A description of its current step.
    pub stage: Option<String>,
    /// Why it makes no progress.
    pub problem: Option<String>,
}

impl fmt::Display for ScrubStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.problem.as_deref().or(self.stage.as_deref());
        write!(f, "{}: {}", self.member, state.unwrap_or("starting"))
    }
}
