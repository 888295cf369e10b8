//! The payloads and replies of queries for collections.

use serde::{Deserialize, Serialize};

use super::{Step, StepResult};

/// Runs steps that only read on one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSteps(pub Vec<Step>);

/// The reply to [`ReadSteps`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepsReply {
    /// The results of the first steps: about 1 MiB, and at least one.
    pub results: Vec<StepResult>,
    /// Whether a key that was read has expired since the last write.
    pub has_expired: bool,
}

/// Reads the setting of [`SetLargeHashes`](super::SetLargeHashes).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HasLargeHashes {
    pub namespace: String,
}
