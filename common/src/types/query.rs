//! Reads: a [`Query`] has a [`QueryReply`](super::QueryReply).

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Entry, LeaseId, LeaseInfo, Query, Revision};
use crate::protocol::Payload;

/// The payload of a [`Query`], such as [`Get`] with its [`GetReply`].
pub trait ReadQuery: Payload<Query> {}

impl<P: Payload<Query>> ReadQuery for P {}

/// Which state a read may show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// A state that has every write acknowledged before the request. Costs one round trip to a
    /// majority, which all waiting reads share.
    #[default]
    Linearizable,
    /// The state of the member that receives the request. It needs no leader. The reply has its
    /// [`Staleness`].
    Stale {
        /// Reject the read with [`Error::TooStale`](crate::Error::TooStale) if the member last heard
        /// from a leader longer ago than this.
        max_age: Option<Duration>,
    },
}

impl Consistency {
    /// A stale read of any age.
    pub const STALE: Self = Self::Stale { max_age: None };

    /// Whether any member may reply without contacting the others.
    pub fn is_stale(self) -> bool {
        matches!(self, Self::Stale { .. })
    }
}

/// How old the reply to a [stale](Consistency::Stale) read may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staleness {
    /// The reply has every write up to this log index.
    pub applied: u64,
    /// The time since the member had applied everything that was committed. `None` if it never had. The reply has
    /// every write that was acknowledged before that time.
    pub age: Option<Duration>,
}

/// See [`Query::Get`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Get {
    /// The namespace.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// Items to look up in a Bloom filter: at most [`MAX_ITEMS`](super::MAX_ITEMS). The value of the
    /// entry then has a byte for each: 1 if the filter may have it, 0 if it does not. With any item, a
    /// [bitmap](super::CollectionKind::Bitmap) is only described.
    pub items: Vec<Bytes>,
}

impl Get {
    /// Creates a query for one key.
    pub fn new(namespace: impl Into<String>, key: impl Into<Bytes>) -> Self {
        Self {
            namespace: namespace.into(),
            key: key.into(),
            items: Vec::new(),
        }
    }
}

/// The reply to a [`Get`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReply {
    /// The entry, if the key exists.
    pub entry: Option<Entry>,
    /// The state that was read has at least this revision.
    pub revision: Revision,
    /// The staleness of a stale read.
    pub staleness: Option<Staleness>,
}

/// See [`Query::GetMany`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetMany {
    /// The keys. In a missing namespace, no key exists.
    pub keys: Vec<Get>,
}

/// See [`Query::GetInView`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetInView {
    /// The keys.
    pub many: GetMany,
    /// The view.
    pub view: ViewId,
}

/// The reply to a [`GetMany`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetManyReply {
    /// The entries of the first keys, in order: as many as fit in 1 MiB, at most
    /// [`MAX_GET_KEYS`](super::MAX_GET_KEYS), and at least one.
    pub entries: Vec<Option<Entry>>,
    /// The revision of the state that was read.
    pub revision: Revision,
    /// The staleness of a stale read.
    pub staleness: Option<Staleness>,
}

/// See [`Query::List`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// The namespace.
    pub namespace: String,
    /// List only keys with this prefix.
    pub prefix: Bytes,
    /// Start at this key.
    pub start: Option<Bytes>,
    /// Stop before this key.
    pub end: Option<Bytes>,
    /// The maximum number of entries in the page; 0 for as many as fit in 1 MiB.
    pub limit: u32,
    /// Continue a listing: [`ListReply::next`] of the previous page.
    pub page: Option<Bytes>,
    /// List in descending order.
    pub reverse: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Read from this view, with the consistency that has opened it.
    pub view: Option<ViewId>,
}

/// The reply to a [`List`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListReply {
    /// The entries, in order.
    pub entries: Vec<Entry>,
    /// The [`List::page`] of the next page; `None` at the end.
    pub next: Option<Bytes>,
    /// The revision of the state that was read.
    pub revision: Revision,
    /// The staleness of a stale read.
    pub staleness: Option<Staleness>,
}

/// See [`Query::Count`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// The namespace.
    pub namespace: String,
    /// Count only keys with this prefix. Without a prefix, the cost is constant.
    pub prefix: Bytes,
}

/// The reply to a [`Count`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountReply {
    /// The number of keys.
    pub count: u64,
    /// The revision of the state that was read.
    pub revision: Revision,
    /// The staleness of a stale read.
    pub staleness: Option<Staleness>,
}

/// See [`Query::DescribeNamespace`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeNamespace {
    /// The name.
    pub name: String,
}

/// See [`Query::ListNamespaces`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListNamespaces;

/// See [`Query::ListLeases`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListLeases {
    /// Continue a listing: [`ListLeasesReply::next`] of the previous page.
    pub after: Option<LeaseId>,
}

/// The reply to [`ListLeases`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListLeasesReply {
    /// The leases.
    pub leases: Vec<LeaseInfo>,
    /// The [`ListLeases::after`] of the next page; `None` at the end.
    pub next: Option<LeaseId>,
}

/// See [`Query::DescribeLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeLease {
    /// The lease.
    pub id: LeaseId,
}

/// The reply to [`DescribeLease`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeLeaseReply {
    /// The lease.
    pub lease: LeaseInfo,
    /// Namespace and key of the first 1,000 keys of the lease.
    pub keys: Vec<(String, Bytes)>,
}

/// See [`Query::GetRevision`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetRevision;

/// See [`Query::OpenView`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenView;

/// The id of a view.
pub type ViewId = u64;

/// How long a member keeps an unused view.
pub const VIEW_IDLE: Duration = Duration::from_secs(60);

/// The reply to [`OpenView`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenViewReply {
    /// For [`List::view`].
    pub view: ViewId,
    /// The revision of the view.
    pub revision: Revision,
}

/// See [`Query::CloseView`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseView {
    /// The view. An unknown view is already closed.
    pub view: ViewId,
}

/// See [`Query::ReadBlocks`]. The reply has blocks in order, about 1 MiB at most, and none at the end. Blocks
/// without bits are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBlocks {
    /// The namespace.
    pub namespace: String,
    /// The key.
    pub key: Bytes,
    /// Continue after this layer and block.
    pub after: Option<(u8, u32)>,
    /// Read from this view.
    pub view: Option<ViewId>,
}
