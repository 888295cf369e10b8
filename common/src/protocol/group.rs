//! The consumer groups of a stream. Changes are in the log, so append new variants at the end.
//!
//! A group delivers each item to one of its consumers. The item is then *pending* until that one acknowledges it, or
//! another one claims it. All times are milliseconds on the clock of the cluster, which stops during an outage.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{ReadElements, StreamId};

/// The size that a [`GroupRow`] counts for quotas, without its names.
pub const ROW_BYTES: u64 = 32;

/// A change of one group, with its [`Answer`](super::Answer).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// `Number` is 1, or 0 if the group exists.
    Create { start: Start, creates_stream: bool },
    /// Sets the item after which the group continues. `Number` is 1.
    Rewind(Start),
    /// `Number` is 1 if the group existed.
    Destroy,
    /// `Number` is 1 if the consumer is new.
    AddConsumer(Bytes),
    /// Removes a consumer, and forgets its pending items. `Number` counts them.
    RemoveConsumer(Bytes),
    /// `Delivered`.
    Deliver(Delivery),
    /// `Number` counts the items that were pending.
    Acknowledge(Vec<StreamId>),
    /// `Claimed`.
    Claim(Claim),
}

/// The position of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The id of the last item that counts as delivered. `None` stands for the last id of the stream.
    pub after: Option<StreamId>,
    /// See [`Group::read`].
    pub read: Option<u64>,
}

/// Gives items of one or more streams to a consumer. It may get fewer than its limit if they are large.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub consumer: Bytes,
    /// The streams after the first one.
    pub others: Vec<Bytes>,
    /// For each stream, the id after which it repeats the consumer's pending items. `None` delivers new ones.
    pub after: Vec<Option<StreamId>>,
    /// The most items of each stream.
    pub limit: u64,
    /// Whether new items become pending.
    pub needs_ack: bool,
}

/// Moves pending items to a consumer. Those that the stream has lost stop being pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub consumer: Bytes,
    pub candidates: Candidates,
    /// An item stays with its owner until this long after its last delivery.
    pub min_idle: u64,
    /// Returns no fields, and counts no delivery.
    pub only_ids: bool,
    /// The time that counts as that of the delivery.
    pub delivered: Delivered,
    /// Replaces the number of deliveries.
    pub deliveries: Option<u64>,
    /// Moves the group on to this id.
    pub last: Option<StreamId>,
}

/// The items that a [`Claim`] considers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Candidates {
    /// With `force`, they need not be pending.
    Named { ids: Vec<StreamId>, force: bool },
    /// The pending ones from an id on, until `limit` are found, or ten times as many were considered.
    From { first: StreamId, limit: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivered {
    Ago(u64),
    /// In milliseconds since 1970.
    At(u64),
}

/// The result of a [`Claim`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimed {
    pub items: Vec<crate::types::Element>,
    /// The pending items that the stream had lost.
    pub lost: Vec<StreamId>,
    /// The first pending item that was not considered, or `0-0`.
    pub next: StreamId,
}

/// A read of groups. Its answer is `Numbered` with the date and [rows](GroupRow), or `Missing` if the key is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupLookup {
    Groups,
    Consumers(Bytes),
    /// The first and the last pending item of a group, and then its consumers.
    Summary(Bytes),
    Pending {
        group: Bytes,
        ids: (StreamId, StreamId),
        consumer: Option<Bytes>,
        min_idle: u64,
        limit: u64,
    },
    /// Each group, its consumers, and the first `limit` pending items of each consumer.
    Details {
        limit: u64,
    },
}

/// Reads a page of [rows](GroupRow). It counts a lag that the counters do not tell, unless that is very long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadGroups {
    pub read: ReadElements,
    pub rows: Rows,
}

/// The rows that [`ReadGroups`] selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rows {
    /// Each group, followed by its consumers and its pending items.
    All,
    Groups,
    /// A group, followed by its consumers.
    Consumers(Bytes),
    /// A group, followed by its pending items.
    Pending(Bytes),
}

/// A part of the state of the groups. It travels as an [`Element`](crate::types::Element).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRow {
    Group(Group),
    Consumer(Consumer),
    Pending(Pending),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: Bytes,
    pub last_delivered: StreamId,
    /// The number of items that the stream ever had up to that id, if it is known.
    pub read: Option<u64>,
    /// The number of items after that id, if it is known.
    pub lag: Option<u64>,
    pub consumers: u64,
    pub pending: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    pub group: Bytes,
    pub name: Bytes,
    pub pending: u64,
    /// The time since it asked for items.
    pub idle: u64,
    /// The time since it got one.
    pub inactive: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    pub group: Bytes,
    pub id: StreamId,
    pub consumer: Bytes,
    /// The time since its last delivery.
    pub idle: u64,
    pub deliveries: u64,
}

impl GroupRow {
    /// Returns the name of the group, and that of the consumer, which is empty for a group.
    pub fn names(&self) -> [&[u8]; 2] {
        match self {
            Self::Group(it) => [&it.name, &[]],
            Self::Consumer(it) => [&it.group, &it.name],
            Self::Pending(it) => [&it.group, &it.consumer],
        }
    }
}

impl From<GroupRow> for crate::types::Element {
    fn from(row: GroupRow) -> Self {
        Self::OfGroup(Box::new(row))
    }
}
