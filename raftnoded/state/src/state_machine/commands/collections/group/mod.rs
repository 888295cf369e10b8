//! The consumer groups of a stream. [`change`] writes them, and [`read`] turns them into rows.
//!
//! ```text
//! 24 <id of the stream> 02 <name>            GroupRecord
//! 24 <id of the group>  03 <name>            ConsumerRecord
//! 24 <id of the group>  04 <item id: u128>   PendingRecord
//! ```
//!
//! A group has its own id for [parts](crate::state_machine::derived::parts). So destroying it takes constant time, and
//! a trim that gives the stream a new id moves only one record for each group. Whoever drops a stream drops these ids,
//! too.
//!
//! # Invariants
//!
//! - A pending item has exactly one consumer, and that consumer exists.
//! - The size of a stream includes that of its rows.
//! - A change rewrites the entry of the stream, unless it only notes that a consumer has asked in vain.
//!
//! # Caveats
//!
//! There is no index of the pending items of a consumer, which would slow each delivery. Its record has their range instead.

pub(super) mod change;
pub(crate) mod read;

use std::ops::Bound;

use bytes::Bytes;
use common::{
    protocol::{End, Fault, StreamCounters},
    types::StreamId,
};
use raftnoded_base::engine::{EngineError, RawKey, Reader};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::state_machine::context::elements::{self, Elements, State};
use crate::state_machine::layout::collection;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::refusal::StoreError;

pub(crate) const GROUPS: u8 = 2;
pub(crate) const CONSUMERS: u8 = 3;
pub(crate) const PENDING: u8 = 4;

/// The first and the last possible id of an item.
const ALL: (StreamId, StreamId) = (StreamId::MIN, StreamId::MAX);

/// A time of the clock. An import or a claim can name one before its start.
type Time = i64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRecord {
    pub id: u64,
    /// The last item that was delivered.
    last: StreamId,
    /// See [`Group::read`](common::protocol::Group::read).
    read: Option<u64>,
    pub consumers: u64,
    pub pending: u64,
    /// The size of its rows.
    pub bytes: u64,
    /// The first pending item. Scans start there, because an LSM tree would otherwise walk over its own tombstones.
    low: StreamId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ConsumerRecord {
    /// When it asked for items.
    seen: Time,
    /// When it got one.
    active: Option<Time>,
    pending: u64,
    /// No pending item is outside of these ids.
    ids: (StreamId, StreamId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PendingRecord {
    consumer: Bytes,
    delivered: Time,
    deliveries: u64,
}

/// Returns the time that was this many milliseconds before `now`.
fn before(now: u64, millis: u64) -> Time {
    now.cast_signed().saturating_sub_unsigned(millis)
}

/// Returns the milliseconds from a time until `now`.
fn since(time: Time, now: u64) -> u64 {
    now.cast_signed()
        .saturating_sub(time)
        .max(0)
        .cast_unsigned()
}

fn place(id: u64, section: u8, rest: &[u8]) -> RawKey {
    Key::Element(id, section, rest).encode()
}

fn pending_place(group: u64, id: StreamId) -> RawKey {
    place(group, PENDING, &u128::from(id).to_be_bytes())
}

fn decode<T: DeserializeOwned>(place: &[u8], stored: &[u8]) -> Result<T, EngineError> {
    record::decode(Key::decode(place)?, stored)
}

fn get<T: DeserializeOwned>(state: State<'_>, place: &[u8]) -> Result<Option<T>, StoreError> {
    Ok(state.get(place)?.map(|it| decode(place, &it)).transpose()?)
}

/// Returns the groups or the consumers from a name on.
fn named<'a, T: DeserializeOwned>(
    state: State<'a>,
    (id, section): (u64, u8),
    first: &[u8],
) -> impl Iterator<Item = Result<(Bytes, T), StoreError>> + use<'a, T> {
    let (start, end) = (place(id, section, first), place(id, section + 1, &[]));
    state.between(start, end, End::Front).map(|found| {
        let (place, stored) = found?;
        let name = Bytes::copy_from_slice(collection::rest_of(&place));
        Ok((name, decode(&place, &stored)?))
    })
}

/// Returns the groups of a stream from a name on.
fn groups<'a>(
    stream: &Elements<'a>,
    first: &[u8],
) -> impl Iterator<Item = Result<(Bytes, GroupRecord), StoreError>> + use<'a> {
    let all = stream
        .record
        .groups
        .map(|_| named(stream.state, (stream.record.id, GROUPS), first));
    all.into_iter().flatten()
}

fn find(stream: &Elements<'_>, name: &[u8]) -> Result<Option<GroupRecord>, StoreError> {
    match stream.record.groups {
        Some(_) => get(stream.state, &stream.record.place(GROUPS, name)),
        None => Ok(None),
    }
}

fn require(stream: &Elements<'_>, name: &[u8]) -> Result<GroupRecord, StoreError> {
    Ok(find(stream, name)?.ok_or(Fault::NoGroup(0))?)
}

/// Returns the ids of the groups of a collection.
pub(crate) fn ids(reader: &dyn Reader, collection: u64) -> Result<Vec<u64>, EngineError> {
    let [start, end] = [GROUPS, GROUPS + 1].map(|section| place(collection, section, &[]));
    let range = (Bound::Included(start), Bound::Excluded(end));
    let all = scan(reader, range, false);
    all.filter_map(|found| found.and_then(|it| id_in(&it.0, &it.1)).transpose())
        .collect()
}

/// Returns the id of a group, if this is the record of one.
pub(crate) fn id_in(place: &[u8], stored: &[u8]) -> Result<Option<u64>, EngineError> {
    let is_group = matches!(Key::decode(place)?, Key::Element(_, GROUPS, _));
    let group = is_group.then(|| decode::<GroupRecord>(place, stored));
    Ok(group.transpose()?.map(|it| it.id))
}

impl GroupRecord {
    fn consumer_place(&self, name: &[u8]) -> RawKey {
        place(self.id, CONSUMERS, name)
    }

    /// Returns the pending items within two ids.
    fn pending<'a>(
        &self,
        state: State<'a>,
        (first, last): (StreamId, StreamId),
        from: End,
    ) -> impl Iterator<Item = Result<(StreamId, PendingRecord), StoreError>> + use<'a> {
        let start = pending_place(self.id, first.max(self.low));
        let end = match last.next() {
            Some(next) => pending_place(self.id, next),
            None => place(self.id, PENDING + 1, &[]),
        };
        let all = (self.pending > 0 && start < end).then(|| state.between(start, end, from));
        let all = all
            .into_iter()
            .flatten()
            .take(elements::to_usize(self.pending));
        all.map(|found| {
            let (place, stored) = found?;
            Ok((collection::edge(&place).into(), decode(&place, &stored)?))
        })
    }

    /// Returns the pending items of a consumer within two ids.
    fn pending_of<'a, 'n>(
        &self,
        state: State<'a>,
        (name, consumer): (&'n [u8], &ConsumerRecord),
        (first, last): (StreamId, StreamId),
    ) -> impl Iterator<Item = Result<(StreamId, PendingRecord), StoreError>> + use<'a, 'n> {
        let ids = (first.max(consumer.ids.0), last.min(consumer.ids.1));
        let all = self.pending(state, ids, End::Front);
        let own = all.filter(move |found| !matches!(found, Ok((_, it)) if it.consumer != name));
        own.take(elements::to_usize(consumer.pending))
    }

    /// Returns whether `read` grows by one with the next item. A trim or a delete may have removed items after the last one.
    fn counts_on(&self, stream: &collection::Record) -> bool {
        self.last >= stream.low.into() && self.last >= stream.counters.last_removed
    }

    /// Returns the number of items that it has yet to deliver, if the counters tell that.
    fn lag(&self, stream: &collection::Record) -> Option<u64> {
        let StreamCounters {
            last,
            added,
            last_removed,
        } = stream.counters;
        if stream.length == 0 || self.last >= last {
            return Some(0);
        }
        if self.last.max(last_removed) < stream.low.into() {
            return Some(stream.length);
        }
        let read = self.read.filter(|_| self.counts_on(stream));
        Some(added.saturating_sub(read.or(position(stream, self.last))?))
    }
}

/// Returns the number of items that a stream ever had up to an id, if its counters tell that.
fn position(stream: &collection::Record, id: StreamId) -> Option<u64> {
    let (counters, first) = (stream.counters, StreamId::from(stream.low));
    if id == counters.last {
        return Some(counters.added);
    }
    let trimmed = counters.added.saturating_sub(stream.length);
    (id == first && counters.last_removed < first).then_some(trimmed + 1)
}
