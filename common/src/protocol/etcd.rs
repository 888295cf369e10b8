//! The commands behind etcd's v3 API. They work only in a namespace that was created for it.
//!
//! Numbers that come from an etcd client are signed, as they are in that API.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{
    token::{KeyHash, TokenHash, TokenId},
    types::{self, Operator, Revision},
};

/// The namespace of the clients whose token names none.
pub const DEFAULT_NAMESPACE: &str = "etcd";

/// The size of the history of a new etcd namespace. Kubernetes needs minutes of it.
pub const HISTORY_BYTES: u64 = 1 << 30;

/// The id of a lease in one namespace. Clients may choose it, and 0 stands for none.
pub type LeaseId = i64;

/// Creates an etcd namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateNamespace(pub types::CreateNamespace);

/// Creates a token whose etcd requests go to a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    pub token: types::CreateToken,
    pub namespace: String,
}

/// Returns the hash of the token that stands for a client certificate with this key.
///
/// Like other tokens, it is valid only in the cluster with this CA. No text of a token has the same hash.
pub fn certificate_hash(ca: KeyHash, key: KeyHash) -> TokenHash {
    Sha256::digest(format!("certificate {ca} {key}")).into()
}

/// Lists the etcd namespaces that the sender may see. An admin also gets the tokens that name one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListTenants;

/// The reply to [`ListTenants`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenants {
    pub namespaces: Vec<String>,
    pub tokens: Vec<(TokenId, String)>,
}

/// A write of an etcd client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub namespace: String,
    pub action: Action,
}

/// What a [`Write`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Returns an answer for each operation that ran. A [delete by prefix](Txn::only_delete) may instead have the
    /// outcome of the native one.
    Txn(Txn),
    /// Refuses reads and watches of etcd clients below a revision. The history stays.
    Compact(i64),
    /// Returns [`Answer::Lease`]. With the id 0, the cluster chooses one.
    Grant { id: LeaseId, ttl: Duration },
    /// Returns [`Answer::Lease`].
    KeepAlive(LeaseId),
    /// Returns [`Answer::Revoked`].
    Revoke(LeaseId),
}

/// Operations that run as one. Each [`Branch`] is followed by its own operations.
///
/// The list is flat, because nested transactions would let a request exhaust the stack of the decoder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn(pub Vec<Operation>);

/// A part of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Branch(Branch),
}

/// One key, or the keys from `key` up to but without `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub key: Bytes,
    /// Empty for one key, and a single zero byte for no end.
    pub end: Bytes,
}

/// Reads keys. It filters them, then sorts them, and then applies the limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub keys: Keys,
    /// 0 for the current state.
    pub revision: Revision,
    /// 0 for no limit.
    pub limit: u64,
    pub content: Content,
    /// Keys that are equal in this field stay in ascending order.
    pub sort_by: Field,
    pub is_descending: bool,
    /// Each key must pass all of them.
    pub filters: Vec<Test>,
}

/// What a [`Range`] returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    #[default]
    Values,
    Keys,
    Count,
}

/// A field of a [`Pair`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    #[default]
    Key,
    Value,
    Version,
    CreateRevision,
    Revision,
    Lease,
}

/// Compares a field of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Test {
    pub field: Field,
    pub operator: Operator,
    /// The other side, if the field is a number.
    pub number: i64,
    /// The other side, if it is not.
    pub bytes: Bytes,
}

/// Stores a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: Bytes,
    /// `None` keeps the value. The key must then exist.
    #[serde(default, deserialize_with = "super::sharing::shared_if_any")]
    pub value: Option<Bytes>,
    /// `None` keeps the lease. The key must then exist.
    pub lease: Option<LeaseId>,
    /// Whether to return what it replaces.
    pub previous: bool,
}

/// Deletes keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub keys: Keys,
    /// Whether to return them.
    pub previous: bool,
}

/// Chooses between the next two lists of operations. It sees the state before the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// A test must hold for each of its keys. Without any, numbers are 0, and a test of the value fails.
    pub compare: Vec<(Keys, Test)>,
    /// The number of operations that run if all tests hold, with those of inner branches.
    pub then: u32,
    /// The number of operations after those, which run otherwise.
    pub otherwise: u32,
}

/// The reply to a [`Write`], or to a [`Txn`] that only reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    pub revision: Revision,
    pub answers: Vec<Answer>,
}

/// A part of a [`Reply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Range(Page),
    /// The previous pair, if it was requested.
    Put(Option<Pair>),
    /// The number of keys, and their pairs if they were requested.
    Deleted(Page),
    /// Whether the tests held, and how many of the next answers belong to the branch.
    Branch {
        holds: bool,
        answers: u32,
    },
    /// The id and the TTL. `None` if the id of a grant is taken, or a keep-alive finds no lease.
    Lease(Option<(LeaseId, Duration)>),
    /// Whether all keys are gone. If not, the lease had too many for one revision, and the rest follows.
    Revoked(bool),
}

/// Keys in a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub pairs: Vec<Pair>,
    /// The number of keys in the range, despite the limit and the filters.
    pub count: u64,
    /// Whether the limit has left out keys.
    pub has_more: bool,
}

/// A key with its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    pub key: Bytes,
    pub value: Bytes,
    pub create_revision: Revision,
    pub revision: Revision,
    pub version: u64,
    pub lease: LeaseId,
}

impl Keys {
    /// The `end` of a range without one.
    pub const OPEN: Bytes = Bytes::from_static(&[0]);

    /// Selects one key.
    pub fn one(key: impl Into<Bytes>) -> Self {
        let (key, end) = (key.into(), Bytes::new());
        Self { key, end }
    }

    /// Selects the keys with a prefix.
    pub fn with_prefix(prefix: impl Into<Bytes>) -> Self {
        let key = prefix.into();
        let end = match key.iter().rposition(|byte| *byte != u8::MAX) {
            Some(last) => [&key[..last], &[key[last] + 1]].concat().into(),
            None => Self::OPEN,
        };
        let key = if key.is_empty() { Self::OPEN } else { key };
        Self { key, end }
    }

    /// Returns whether this selects one key.
    pub fn is_one(&self) -> bool {
        self.end.is_empty()
    }

    /// Returns whether this selects all keys from one on.
    pub fn is_open(&self) -> bool {
        self.end[..] == [0]
    }
}

impl Txn {
    /// Returns whether no operation writes.
    pub fn only_reads(&self) -> bool {
        let reads = |it: &Operation| matches!(it, Operation::Range(_) | Operation::Branch(_));
        self.0.iter().all(reads)
    }

    /// Returns whether an operation names a revision.
    pub fn reads_past(&self) -> bool {
        let is_past = |it: &Operation| matches!(it, Operation::Range(range) if range.revision > 0);
        self.0.iter().any(is_past)
    }

    /// Returns the keys, if this only deletes a range and returns no pairs.
    pub fn only_delete(&self) -> Option<&Keys> {
        let [Operation::Delete(delete)] = &self.0[..] else {
            return None;
        };
        (!delete.previous && !delete.keys.is_one()).then_some(&delete.keys)
    }

    /// Returns the number of operations, tests and filters.
    pub fn parts(&self) -> usize {
        let inner = |operation: &Operation| match operation {
            Operation::Branch(branch) => branch.compare.len(),
            Operation::Range(range) => range.filters.len(),
            Operation::Put(_) | Operation::Delete(_) => 0,
        };
        self.0.len() + self.0.iter().map(inner).sum::<usize>()
    }
}

impl From<Operation> for Txn {
    fn from(operation: Operation) -> Self {
        Self(vec![operation])
    }
}

impl Reply {
    /// Returns the [size](Pair::size) of its pairs.
    pub fn size(&self) -> u64 {
        self.answers.iter().map(Answer::size).sum()
    }
}

impl Answer {
    /// Returns the pairs in the answer.
    pub fn pairs(&self) -> &[Pair] {
        match self {
            Self::Range(page) | Self::Deleted(page) => &page.pairs,
            Self::Put(previous) => previous.as_slice(),
            Self::Branch { .. } | Self::Lease(_) | Self::Revoked(_) => &[],
        }
    }

    /// The same, to change them.
    pub fn pairs_mut(&mut self) -> &mut [Pair] {
        match self {
            Self::Range(page) | Self::Deleted(page) => &mut page.pairs,
            Self::Put(previous) => previous.as_mut_slice(),
            Self::Branch { .. } | Self::Lease(_) | Self::Revoked(_) => &mut [],
        }
    }

    /// Returns the [size](Pair::size) of its pairs.
    pub fn size(&self) -> u64 {
        self.pairs().iter().map(Pair::size).sum()
    }
}

impl Pair {
    /// The size of a pair without its key and value. It decides results, so it never changes.
    const OVERHEAD: u64 = 96;

    /// Returns what the pair counts against the limit of a reply.
    pub fn size(&self) -> u64 {
        Self::OVERHEAD + (self.key.len() + self.value.len()) as u64
    }
}
