//! Why a command, a step or a read changed nothing.
//!
//! The released formats have several forms for this, because [`Rejection`] is frozen. Inside the daemon there is only
//! [`Refusal`]. This file converts it at the edges:
//!
//! | edge | form |
//! | --- | --- |
//! | the reply to a request | [`Error`] |
//! | the result of a step | [`StepResult::Rejected`] or [`StepResult::Failed`] |
//! | a reply that is kept for retries | [`StoredReply`] |

use std::borrow::Cow;

use common::{
    Error,
    protocol::{Fault, Outcome, StepResult},
    types::Rejection,
};
use raftnoded_base::engine::EngineError;

/// The reply to a log entry. Every member comes to the same one.
pub type Reply = Result<Outcome, Refusal>;

/// A [`Reply`] in the format of the store.
pub type StoredReply = Result<Outcome, Rejection>;

/// Why a command, a step or a read changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A reason that every release knows.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// A newer reason for a step.
    #[error(transparent)]
    Failed(#[from] Fault),
    /// A newer reason for a whole request.
    #[error(transparent)]
    Other(Box<Error>),
    /// A [rehearsed](super::apply::rehearsal) entry did not get the index that it names.
    #[error("the script ran on an outdated state, and changed nothing; send it again")]
    Misplaced,
}

impl Refusal {
    /// Returns whether the leader prepared the entry for an outdated state. It then proposes the command again, so
    /// clients never see such a refusal.
    pub fn is_outdated(&self) -> bool {
        matches!(
            self,
            Self::Rejected(Rejection::AccessChanged) | Self::Misplaced
        )
    }

    /// Returns the result of the refused step, or `self` if it refuses the whole request.
    pub(crate) fn into_step_result(self) -> Result<StepResult, Self> {
        match self {
            Self::Rejected(rejection) => Ok(StepResult::Rejected(rejection)),
            Self::Failed(fault) => Ok(StepResult::Failed(fault)),
            Self::Other(_) | Self::Misplaced => Err(self),
        }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Other(Box::new(error))
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Rejected(rejection) => rejection.into(),
            Refusal::Failed(fault) => fault.into(),
            Refusal::Other(error) => *error,
            Refusal::Misplaced => Self::Internal {
                message: refusal.to_string(),
            },
        }
    }
}

impl From<StoreError> for common::Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Refused(refusal) => refusal.into(),
            StoreError::Engine(error) => error.into(),
        }
    }
}

/// Returns a reply that serializes like its [`StoredReply`].
pub(crate) fn to_stored(reply: &Reply) -> Result<Cow<'_, Outcome>, &Rejection> {
    Ok(match reply {
        Ok(outcome) => Cow::Borrowed(outcome),
        Err(Refusal::Rejected(rejection)) => return Err(rejection),
        Err(Refusal::Failed(fault)) => Cow::Owned(Outcome::Refused(Box::new((*fault).into()))),
        Err(Refusal::Other(error)) => Cow::Owned(Outcome::Refused(error.clone())),
        Err(Refusal::Misplaced) => Cow::Owned(Outcome::Misplaced),
    })
}

/// Reverses [`to_stored`]. A [`Fault`] returns as its [`Error`], which is the same for the client.
pub(crate) fn from_stored(stored: StoredReply) -> Reply {
    match stored {
        Err(rejection) => Err(rejection.into()),
        Ok(Outcome::Refused(error)) => Err(Refusal::Other(error)),
        Ok(Outcome::Misplaced) => Err(Refusal::Misplaced),
        Ok(outcome) => Ok(outcome),
    }
}

/// Why a command or a read failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The state does not allow it. This is a reply for the client.
    #[error(transparent)]
    Refused(Refusal),
    /// The engine failed. The node must stop.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl StoreError {
    /// Returns whether this is a reply for the client.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_))
    }
}

impl<R: Into<Refusal>> From<R> for StoreError {
    fn from(refusal: R) -> Self {
        Self::Refused(refusal.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_gives_the_client_the_first_reply() {
        let namespace = "n".to_owned();
        for first in [
            Ok(Outcome::Purged(7)),
            Err(Rejection::BackupTaken.into()),
            Err(Fault::WrongKind.into()),
            Err(Error::NoHistory { namespace }.into()),
            Err(Refusal::Misplaced),
        ] {
            let bytes = postcard::to_stdvec(&to_stored(&first)).unwrap();
            let again = from_stored(postcard::from_bytes(&bytes).unwrap());
            assert_eq!(again.map_err(Error::from), first.map_err(Error::from));
        }
    }
}
