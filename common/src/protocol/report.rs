//! Writes whose reply says what they have replaced, and whether an undo can revert them.
//!
//! A client that told its user these things would otherwise need reads around the write. Those would race with it, and
//! need rights of their own.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Command, Outcome, TypedPut, mismatch};
use crate::{
    error::Error,
    types::{
        Delete, DeletePrefix, DeleteReply, Grant, KeyName, Lifetime, PutReply, Sender, Txn,
        TxnReply, TxnResult,
    },
};

/// The maximum number of losses in a [`WriteReport`].
pub const MAX_LOSSES: usize = 32;

/// A write that returns a [`WriteReport`].
///
/// It has the effect of its [plain form](Self::into_plain), with one exception: a put that names no type keeps the
/// type of its key. It fails with [`Error::TypeMismatch`] if the value does not fit that type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportedWrite {
    Put {
        typed: TypedPut,
        /// Whether the value is a scalar of YAML, such as `no` or a date. It may replace another one that is no JSON.
        is_yaml_scalar: bool,
    },
    Delete(Delete),
    DeletePrefix(DeletePrefix),
    Txn(Txn),
}

impl ReportedWrite {
    /// Returns the same write without a report.
    pub fn into_plain(self) -> Command {
        match self {
            Self::Put { typed, .. } => typed.into_command(),
            Self::Delete(delete) => delete.into(),
            Self::DeletePrefix(delete) => delete.into(),
            Self::Txn(txn) => txn.into(),
        }
    }
}

/// The reply to a [`ReportedWrite`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteReport {
    /// The results. A put or a delete has one.
    pub reply: TxnReply,
    /// The lifetimes and collections that the puts have replaced: at most [`MAX_LOSSES`].
    pub losses: Vec<(KeyName, Loss)>,
    /// One for each namespace that has lost a key or a collection. The leader adds them after the write, so the reply
    /// that is kept for a retry has none.
    pub ways_back: Vec<WayBack>,
}

impl WriteReport {
    /// Returns the result of a put.
    ///
    /// # Errors
    /// If the write was no put.
    pub fn put(&self) -> Result<&PutReply, Error> {
        match &self.reply.results[..] {
            [TxnResult::Put(reply)] => Ok(reply),
            _ => Err(mismatch()),
        }
    }

    /// Returns the result of a delete.
    ///
    /// # Errors
    /// If the write was no delete.
    pub fn deleted(&self) -> Result<&DeleteReply, Error> {
        match &self.reply.results[..] {
            [TxnResult::Deleted(reply)] => Ok(reply),
            _ => Err(mismatch()),
        }
    }
}

/// The outcome of a plain write becomes a report with only its results.
impl TryFrom<Outcome> for WriteReport {
    type Error = Error;

    #[expect(clippy::wildcard_enum_match_arm, reason = "few writes have a report")]
    fn try_from(outcome: Outcome) -> Result<Self, Error> {
        let only = |revision, result| TxnReply {
            revision,
            succeeded: true,
            results: vec![result],
        };
        let reply = match outcome {
            Outcome::Reported(report) => return Ok(*report),
            Outcome::Put(reply) => only(reply.revision, TxnResult::Put(reply)),
            Outcome::Deleted(reply) => only(reply.revision, TxnResult::Deleted(reply)),
            Outcome::Txn(reply) => reply,
            _ => return Err(mismatch()),
        };

        Ok(Self {
            reply,
            losses: Vec::new(),
            ways_back: Vec::new(),
        })
    }
}

/// Something that a key has lost through a put.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loss {
    /// The put named no lifetime, so the key has the default of its namespace. A renewal by that default is no loss.
    Lifetime { before: Lifetime, after: Lifetime },
    /// The key had a collection or a Bloom filter. This is the name of its kind.
    Collection(String),
}

/// The facts for the undo of a write in one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayBack {
    pub namespace: String,
    pub retention: Retention,
    /// The prefixes that the user may write. None of them starts with another. An undo must stay within them.
    pub writable: Vec<Bytes>,
}

impl WayBack {
    pub fn new(namespace: &str, retention: Retention, sender: &Sender) -> Self {
        let mut writable = Vec::new();
        if sender.may_write(namespace, b"") {
            writable.push(Bytes::new());
        }
        for grant in &sender.grants {
            if let Grant::Write(scope) = grant
                && scope.reaches(namespace)
            {
                writable.push(Bytes::copy_from_slice(scope.prefix().as_bytes()));
            }
        }
        writable.sort_unstable();
        writable.dedup_by(|longer, shorter| longer.starts_with(shorter));

        Self {
            namespace: namespace.to_owned(),
            retention,
            writable,
        }
    }
}

/// Whether a history has the changes of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    Kept,
    /// It has them, but histories are shrinking for lack of space.
    AtRisk,
    /// It could not keep them.
    Dropped,
    /// The namespace keeps no history.
    NoHistory,
}
