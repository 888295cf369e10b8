//! The steps for collections. They are in the log, so append new variants at the end.
//!
//! A missing key counts as an empty collection. A rank counts from 0, and a negative one from the back.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{BitField, BitLookup, BitOperator, Claimed, GroupChange, GroupLookup};
use crate::types::{CollectionKind, Element, Lifetime, Score, StreamId};

/// An operation on a collection of one type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnCollection<T> {
    pub namespace: String,
    pub key: Bytes,
    pub kind: CollectionKind,
    pub operation: T,
}

/// A read, with its [`Answer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lookup {
    /// `Number`.
    Length,
    /// `Elements` with these names, in the same order. Missing ones are omitted.
    Find(Vec<Bytes>),
    /// `Elements`, or `Missing` if the key is.
    Select(Selection),
    /// `Number` of the elements.
    Count(Span),
    /// `Numbered` with the rank and the member, or `Missing`.
    Rank {
        name: Bytes,
        from: End,
    },
    /// `Numbers`: the ranks of a value among the first `within` values from an end of a list.
    Search {
        value: Bytes,
        from: End,
        skip: u64,
        limit: u64,
        within: u64,
    },
    /// `Numbered` with the next cursor. The first and the last cursor are 0.
    Scan {
        cursor: u64,
        count: u64,
    },
    /// Random `Elements`.
    Sample(Sample),
    /// `Elements`. The key is the first source.
    Combine(Combination),
    /// `Number` of the members that the key and all `others` have, at most `limit`.
    CountCommon {
        others: Vec<Bytes>,
        limit: u64,
    },
    /// `Stream`, or `Missing`.
    Describe,
    Groups(GroupLookup),
    /// Reads a value, or a bitmap.
    Bits(BitLookup),
}

/// Repeats a read whose `Elements` the sender has already, and may be too many for a reply. It returns a `Patch` instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reread {
    pub lookup: Box<OnCollection<Lookup>>,
    /// The key of the fingerprints. It is random, so nobody can prepare elements that collide.
    pub seed: u64,
    /// The fingerprints of the runs of elements that the sender has.
    pub known: Vec<u64>,
}

/// A part of the answer to a [`Reread`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Patched {
    /// The run of elements with this fingerprint.
    Known(u64),
    New(Element),
}

impl Patched {
    fn size(&self) -> u64 {
        match self {
            Self::Known(_) => 16,
            Self::New(element) => 16 + element.size(),
        }
    }
}

/// A write, with its [`Answer`]. It happens completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mutation {
    /// `Number`: the new length of the list.
    Push {
        end: End,
        values: Vec<Bytes>,
        only_existing: bool,
    },
    /// `Numbered` with the position of the first key that has elements, or `Missing`. `others` follow the key.
    Pop {
        others: Vec<Bytes>,
        end: End,
        count: u64,
    },
    /// Moves a value to another list. `Elements` has it.
    Move { from: End, to: Bytes, onto: End },
    /// Replaces a value in a list. `Number` is 1.
    Replace { rank: i64, value: Bytes },
    /// Inserts a value beside the first `pivot`. `Number` is the new length, 0 for a missing key, or -1.
    Insert {
        pivot: Bytes,
        side: End,
        value: Bytes,
    },
    /// Removes a value from a list, at most `limit` times. `Number` counts them.
    RemoveValue { value: Bytes, from: End, limit: u64 },
    /// Keeps only these ranks of a list. `Number` counts the others.
    Keep(i64, i64),
    /// Adds or updates members. `Numbers` counts the added and the updated ones.
    Add(Vec<Element>, AddRule),
    /// Adds to a score. `Elements` has the member, unless the rule prevented the change.
    AddScore(Bytes, Score, AddRule),
    /// Removes members. `Number` counts them.
    Remove(Vec<Bytes>),
    /// Removes members of a sorted set. `Number` counts them.
    RemoveSpan(Span),
    /// Removes random `Elements`.
    PopRandom(Sample),
    /// Moves a member to another set. `Number` is 1 if it existed.
    MoveMember { name: Bytes, to: Bytes },
    /// Replaces any key by a part of a sorted set. `Number` is the new length.
    StoreSelection(Bytes, Selection),
    /// Replaces any key by a combination with this first source. `Number` is the new length.
    StoreCombination(Bytes, Combination),
    /// Appends an item to a stream. The answer is its `Id`, or `Missing`.
    Append {
        id: NewId,
        fields: Vec<(Bytes, Bytes)>,
        only_existing: bool,
        trim: Option<Trim>,
    },
    /// Removes the oldest items. `Number` counts them.
    Trim(Trim),
    /// Removes items. `Number` counts them.
    RemoveItems(Vec<StreamId>),
    /// Sets the counters of a stream. `Number` is 1.
    SetCounters {
        last: StreamId,
        added: Option<u64>,
        last_removed: Option<StreamId>,
    },
    /// Appends exported elements. `Number` is the new length.
    Load {
        elements: Vec<Element>,
        /// Replace any key, instead of adding to one that must exist.
        is_first: bool,
        last_id: Option<StreamId>,
        lifetime: Lifetime,
    },
    /// Changes the consumer group with this name.
    Group(Bytes, GroupChange),
    /// Changes a value, or a bitmap. The answer is `Fields`.
    SetBits(Vec<BitField>),
    /// Replaces any key by a combination of values or bitmaps. `Number` is its size.
    CombineBits(BitOperator, Vec<Bytes>),
    /// Replaces any key by a list that `SORT` has made. `Number` is the new length.
    StoreSorted(Vec<Bytes>),
    /// Replaces any key by the elements of this one. `Number` is the new length.
    StoreCopy(Bytes),
}

impl Lookup {
    /// Returns the other keys that it reads.
    pub fn sources(&self) -> &[Bytes] {
        match self {
            Self::Combine(Combination { others, .. }) | Self::CountCommon { others, .. } => others,
            Self::Length
            | Self::Find(_)
            | Self::Select(_)
            | Self::Count(_)
            | Self::Rank { .. }
            | Self::Search { .. }
            | Self::Scan { .. }
            | Self::Sample(_)
            | Self::Describe
            | Self::Groups(_)
            | Self::Bits(_) => &[],
        }
    }
}

impl Mutation {
    /// Returns whether it removes elements, and would remove no others if it ran again. So it can run in parts.
    /// The caller subtracts each part from the limit of a trim.
    pub fn can_shrink(&self) -> bool {
        matches!(
            self,
            Self::Trim(_)
                | Self::Append { trim: Some(_), .. }
                | Self::RemoveSpan(Span::Scores(..) | Span::Names(..) | Span::Ranks(0.., ..0))
                | Self::Keep(0, 0..)
                | Self::Keep(..0, -1)
                | Self::Group(_, GroupChange::RemoveConsumer(_))
        )
    }

    /// Returns whether a collection of this type has the operation, and the operation's arguments are valid for it.
    pub fn suits(&self, kind: CollectionKind) -> bool {
        let is_sorted = kind == CollectionKind::SortedSet;
        let is_set = is_sorted || kind == CollectionKind::Set;

        match self {
            Self::Push { .. }
            | Self::Move { .. }
            | Self::Replace { .. }
            | Self::Insert { .. }
            | Self::RemoveValue { .. }
            | Self::StoreSorted(_)
            | Self::Keep(..) => kind == CollectionKind::List,
            Self::SetBits(fields) => {
                kind == CollectionKind::Bitmap && fields.iter().all(BitField::is_valid)
            }
            Self::CombineBits(operator, sources) => {
                kind == CollectionKind::Bitmap
                    && (*operator != BitOperator::Not || sources.len() == 1)
            }
            Self::Pop { .. } => is_sorted || kind == CollectionKind::List,
            Self::Add(elements, _) => is_set && elements.iter().all(|it| it.fits(kind)),
            Self::Remove(_)
            | Self::PopRandom(_)
            | Self::MoveMember { .. }
            | Self::StoreCombination(..) => is_set,
            Self::AddScore(..) | Self::RemoveSpan(_) | Self::StoreSelection(..) => is_sorted,
            Self::Append { fields, .. } => kind == CollectionKind::Stream && !fields.is_empty(),
            Self::Trim(_) | Self::RemoveItems(_) | Self::SetCounters { .. } | Self::Group(..) => {
                kind == CollectionKind::Stream
            }
            Self::Load { elements, .. } => elements.iter().all(|it| it.fits(kind)),
            Self::StoreCopy(_) => kind != CollectionKind::Bitmap,
        }
    }
}

/// An end of a list or sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    Front,
    Back,
}

/// Neighbouring elements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Span {
    /// The first and the last rank.
    Ranks(i64, i64),
    Scores(Bound<Score>, Bound<Score>),
    /// Members of a sorted set in which all have the same score.
    Names(Bound<Bytes>, Bound<Bytes>),
    /// The first and the last id in a stream.
    Ids(StreamId, StreamId),
}

impl Span {
    pub const ALL: Self = Self::Ranks(0, -1);
    pub const NONE: Self = Self::Ranks(1, 0);
}

/// A part of a span, in an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub span: Span,
    /// Ranks count from this end, too.
    pub from: End,
    pub skip: u64,
    pub limit: u64,
}

impl From<Span> for Selection {
    fn from(span: Span) -> Self {
        Self {
            span,
            from: End::Front,
            skip: 0,
            limit: u64::MAX,
        }
    }
}

/// A random choice. The seed makes it the same on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    pub seed: u64,
    pub count: u64,
    pub repeats: bool,
}

/// The members that a write may add or update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddRule {
    pub only_new: bool,
    pub only_existing: bool,
    pub only_higher: bool,
    pub only_lower: bool,
}

/// Sets that become one. For a sorted set, the members of a set have the score 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Combination {
    pub operator: SetOperator,
    /// The sources after the first one.
    pub others: Vec<Bytes>,
    /// The factor for the scores of each source; 1 if it is missing.
    pub weights: Vec<Score>,
    pub aggregate: Aggregate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetOperator {
    Union,
    Intersection,
    Difference,
}

/// The score of a member that several sources have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aggregate {
    Sum,
    Min,
    Max,
}

/// The id of a new item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewId {
    /// The leader's date, or the next id if that is higher.
    Now,
    /// The next id with these milliseconds.
    Within(u64),
    Exact(StreamId),
}

/// The oldest items to remove from a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    pub keep: Retained,
    /// The maximum number of removed items.
    pub limit: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retained {
    Newest(u64),
    From(StreamId),
}

/// The counters of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamCounters {
    /// The highest id that the stream ever had.
    pub last: StreamId,
    /// The number of items that it ever had.
    pub added: u64,
    /// The highest id that [`Mutation::RemoveItems`] removed.
    pub last_removed: StreamId,
}

/// The result of a [`Lookup`] or [`Mutation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Missing,
    Number(i64),
    Numbers(Vec<u64>),
    Elements(Vec<Element>),
    Numbered(u64, Vec<Element>),
    Id(StreamId),
    /// The length and the counters.
    Stream(u64, StreamCounters),
    /// The items of each stream. A pending item that its stream has lost has no fields.
    Delivered(Vec<Vec<Element>>),
    Claimed(Box<Claimed>),
    /// The result of each [`BitField`].
    Fields(Vec<Option<i64>>),
    /// The number of elements that a part of a removal has removed, and whether another part should follow.
    Shrunk(u64, bool),
    /// The elements of a [`Reread`].
    Patch(Vec<Patched>),
}

impl Answer {
    /// Returns about the memory of the elements.
    pub fn size(&self) -> u64 {
        let sum = |all: &Vec<Element>| all.iter().map(|it| 16 + it.size()).sum::<u64>();
        match self {
            Self::Missing | Self::Number(_) | Self::Id(_) | Self::Stream(..) | Self::Shrunk(..) => {
                0
            }
            Self::Fields(numbers) => 16 * numbers.len() as u64,
            Self::Numbers(numbers) => 8 * numbers.len() as u64,
            Self::Elements(elements) | Self::Numbered(_, elements) => sum(elements),
            Self::Patch(parts) => parts.iter().map(Patched::size).sum(),
            Self::Delivered(streams) => streams.iter().map(sum).sum(),
            Self::Claimed(claimed) => sum(&claimed.items) + 16 * claimed.lost.len() as u64,
        }
    }
}

/// Why a step changed nothing, if [`Rejection`](crate::Rejection) lacks the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Fault {
    #[error("the key has another type")]
    WrongKind,
    #[error("the key does not exist")]
    NoKey,
    #[error("the list has no such position")]
    NoRank,
    #[error("the value is not a decimal number")]
    NotAFloat,
    #[error("the result would not be a number")]
    NotANumber,
    #[error("the id is not above the last one of the stream")]
    IdTooLow,
    #[error("the stream has used its last id")]
    NoIdLeft,
    #[error("the number of added items is below the length of the stream")]
    CountTooLow,
    #[error("the step is not valid here")]
    Unsupported,
    /// It has the position of the stream among those of the step.
    #[error("the stream has no such consumer group")]
    NoGroup(u32),
}

impl From<Fault> for crate::Error {
    fn from(fault: Fault) -> Self {
        let message = fault.to_string();
        Self::Invalid { message }
    }
}

/// Decides whether the hashes of a namespace become collections when they have many fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLargeHashes {
    pub namespace: String,
    pub is_on: bool,
}
