//! The result of a transaction.

use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    json::{EntryState, Id, Key, Prefix},
    types::{self, Entry, Operation, Txn, TxnResult},
};

/// The result of a transaction.
#[derive(Debug, Serialize, ToSchema)]
pub struct TxnReply<'a> {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision of all changes.
    pub revision: Id,
    /// One result for each operation that ran, in order.
    pub results: Vec<OperationResult<'a>>,
}

impl<'a> TxnReply<'a> {
    /// Creates the JSON form of a reply. It repeats the keys of the transaction.
    pub fn new(txn: &'a Txn, reply: &'a types::TxnReply) -> Self {
        let results = txn.ran(reply).map(OperationResult::from);
        Self {
            succeeded: reply.succeeded,
            revision: reply.revision.into(),
            results: results.collect(),
        }
    }
}

/// The result of an operation.
#[derive(Debug, Serialize, ToSchema)]
pub struct OperationResult<'a> {
    /// `put`, `get`, `delete` or `delete_prefix`.
    pub op: &'static str,
    /// The namespace.
    pub namespace: &'a str,
    /// The key or prefix.
    #[serde(flatten)]
    pub place: Place<'a>,
    /// The result of the operation.
    #[serde(flatten)]
    pub outcome: OperationOutcome<'a>,
}

/// The key or prefix of an operation.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum Place<'a> {
    /// All operations except `delete_prefix`.
    Key(Key<'a>),
    /// `delete_prefix`.
    Prefix(Prefix<'a>),
}

/// The result of an operation. `previous` is absent unless it was requested, and null if the key did not
/// exist.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum OperationOutcome<'a> {
    /// A value was stored.
    Put {
        /// The new version of the key.
        version: u64,
        /// The previous entry.
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Option<EntryState<'a>>>,
    },
    /// A key was read.
    Get {
        /// Whether the key exists.
        found: bool,
        /// Its entry.
        #[serde(flatten)]
        state: Option<EntryState<'a>>,
    },
    /// Keys were deleted.
    Deleted {
        /// The number of deleted keys.
        deleted: u64,
        /// The previous entry.
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Option<EntryState<'a>>>,
    },
}

impl<'a> From<(&'a Operation, &'a TxnResult)> for OperationResult<'a> {
    fn from((operation, result): (&'a Operation, &'a TxnResult)) -> Self {
        let (op, namespace, place, wants_previous) = match operation {
            Operation::Put(put) => (
                "put",
                &put.namespace,
                Place::Key(Key::new(&put.key)),
                put.previous,
            ),
            Operation::Get(get) => {
                let place = Place::Key(Key::new(&get.key));
                ("get", &get.namespace, place, false)
            }
            Operation::Delete(delete) => {
                // A document has one key in each delete, so the first key is the only one.
                let key = delete.keys.first().map_or(&b""[..], |key| key);
                let place = Place::Key(Key::new(key));
                ("delete", &delete.namespace, place, delete.previous)
            }
            Operation::DeletePrefix(delete) => {
                let place = Place::Prefix(Prefix::new(&delete.prefix));
                ("delete_prefix", &delete.namespace, place, false)
            }
        };

        let state = |entry: Option<&'a Entry>| entry.map(EntryState::from);
        let outcome = match result {
            TxnResult::Put(reply) => OperationOutcome::Put {
                version: reply.version,
                previous: wants_previous.then(|| state(reply.previous.as_ref())),
            },
            TxnResult::Get(entry) => OperationOutcome::Get {
                found: entry.is_some(),
                state: state(entry.as_ref()),
            },
            TxnResult::Deleted(reply) => OperationOutcome::Deleted {
                deleted: reply.deleted,
                previous: wants_previous.then(|| state(reply.previous.first())),
            },
        };

        Self {
            op,
            namespace,
            place,
            outcome,
        }
    }
}
