//! Changes consumer groups. The caller undoes the changes after an error.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::Bytes;
use common::{
    protocol::{
        Answer, Candidates, Claim, Claimed, Delivered, Delivery, End, Fault, GroupChange, GroupRow,
        ROW_BYTES, Span, Start,
    },
    types::{Element, StreamId},
};
use raftnoded_base::limits::{CLAIM_ATTEMPTS, DELIVERY_BYTES, SHRINK_ELEMENTS};

use super::{
    ALL, CONSUMERS, ConsumerRecord, GROUPS, GroupRecord, PENDING, PendingRecord, Time, before,
    find, get, groups, pending_place, place, require, since,
};
use crate::state_machine::commands::collections::{
    group, number,
    writer::{Target, Writer},
};
use crate::state_machine::context::elements::{Elements, to_usize};
use crate::state_machine::derived::class::Class;
use crate::state_machine::layout::{collection, keys::Key, record};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// The maximum number of consumers and pending items that [`clear`] copies.
const MAX_COPIED_ROWS: u64 = 10_000;

/// The bytes that the items of a delivery or a claim may still take, with their pending rows.
struct Room {
    left: u64,
    /// Whether the next item fits in any case.
    is_first: bool,
}

impl Room {
    fn new(left: u64) -> Self {
        Self {
            left,
            is_first: true,
        }
    }

    /// Counts an item, unless it does not fit.
    fn take(&mut self, size: u64) -> bool {
        let fits = std::mem::take(&mut self.is_first) || size <= self.left;
        self.left = if fits {
            self.left.saturating_sub(size)
        } else {
            0
        };
        fits
    }
}

/// A group while a step changes it.
struct Open<'w, 'a, 'b> {
    stream: &'w mut Writer<'a, 'b>,
    name: &'w Bytes,
    record: GroupRecord,
    /// The record as it is stored.
    stored: Option<GroupRecord>,
    /// The consumers that have changed.
    consumers: BTreeMap<Bytes, ConsumerRecord>,
    /// Whether the first pending item may have been removed.
    lost_low: bool,
}

impl<'w, 'a, 'b> Open<'w, 'a, 'b> {
    fn new(stream: &'w mut Writer<'a, 'b>, name: &'w Bytes, record: GroupRecord) -> Self {
        stream.class = Class::Work;
        Self {
            stream,
            name,
            record,
            stored: Some(record),
            consumers: BTreeMap::new(),
            lost_low: false,
        }
    }

    /// Changes a group that exists.
    fn change<T>(
        stream: &'w mut Writer<'a, 'b>,
        name: &'w Bytes,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let record = require(&stream.read(), name)?;
        let mut group = Self::new(stream, name, record);
        let result = change(&mut group)?;
        group.finish().map(|()| result)
    }

    fn now(&self) -> Time {
        before(self.stream.clock(), 0)
    }

    /// Returns the size of a row with the name of a consumer.
    fn size_of(&self, consumer: &[u8]) -> u64 {
        ROW_BYTES + (self.name.len() + consumer.len()) as u64
    }

    /// Subtracts rows of a consumer from the size of the group.
    fn shrink(&mut self, rows: u64, consumer: &[u8]) {
        let size = rows * self.size_of(consumer);
        self.record.bytes = self.record.bytes.saturating_sub(size);
    }

    /// Returns a consumer to change it. A missing one is added.
    fn consumer(&mut self, name: &Bytes) -> Result<&mut ConsumerRecord, StoreError> {
        let (size, now) = (self.size_of(name), self.now());
        let new = match self.consumers.entry(name.clone()) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(new) => new,
        };
        let stored = get(self.stream.read().state, &self.record.consumer_place(name))?;
        Ok(new.insert(stored.unwrap_or_else(|| {
            self.record.consumers += 1;
            self.record.bytes += size;
            self.stream.notify("xgroup-createconsumer");
            ConsumerRecord {
                seen: now,
                active: None,
                pending: 0,
                ids: Default::default(),
            }
        })))
    }

    /// Notes that a consumer has asked for items, and whether it got some.
    fn visit(&mut self, name: &Bytes, has_got: bool) -> Result<(), StoreError> {
        let now = self.now();
        let consumer = self.consumer(name)?;
        (consumer.seen, consumer.active) = (now, has_got.then_some(now).or(consumer.active));
        self.stream.count_taken(has_got);
        Ok(())
    }

    fn pending(&self, id: StreamId) -> Result<Option<PendingRecord>, StoreError> {
        match self.record.pending > 0 && id >= self.record.low {
            true => get(self.stream.read().state, &pending_place(self.record.id, id)),
            false => Ok(None),
        }
    }

    /// Makes an item pending. `old` is its record so far.
    fn assign(
        &mut self,
        id: StreamId,
        old: Option<&PendingRecord>,
        new: &PendingRecord,
    ) -> Result<(), StoreError> {
        if let Some(old) = old {
            self.discount(old)?;
        }
        let consumer = self.consumer(&new.consumer)?;
        consumer.ids = match consumer.pending {
            0 => (id, id),
            _ => (consumer.ids.0.min(id), consumer.ids.1.max(id)),
        };
        consumer.pending += 1;
        self.record.bytes += self.size_of(&new.consumer);
        self.record.low = if self.record.pending == 0 {
            id
        } else {
            self.record.low.min(id)
        };
        self.record.pending += 1;
        self.stream.resize(0, 0);
        self.stream
            .put(pending_place(self.record.id, id), record::encode(new))
    }

    /// Ends the wait for an item.
    fn release(&mut self, id: StreamId, old: &PendingRecord) -> Result<(), StoreError> {
        self.lost_low |= id == self.record.low;
        self.discount(old)?;
        self.stream.delete(pending_place(self.record.id, id))
    }

    fn discount(&mut self, old: &PendingRecord) -> Result<(), StoreError> {
        let consumer = self.consumer(&old.consumer)?;
        consumer.pending = consumer.pending.saturating_sub(1);
        self.record.pending = self.record.pending.saturating_sub(1);
        self.shrink(1, &old.consumer);
        Ok(())
    }

    fn finish(mut self) -> Result<(), StoreError> {
        for (name, consumer) in &self.consumers {
            let place = self.record.consumer_place(name);
            self.stream.put(place, record::encode(consumer))?;
        }
        if self.lost_low {
            let state = self.stream.read().state;
            let first = self.record.pending(state, ALL, End::Front).next();
            self.record.low = first.transpose()?.map_or(self.record.low, |(id, _)| id);
        }
        if self.stored == Some(self.record) {
            return Ok(());
        }
        let before = self.stored.map_or(0, |stored| stored.bytes);
        let growth = self.record.bytes.wrapping_sub(before).cast_signed();
        self.stream.resize(self.stored.is_none().into(), growth);
        let place = self.stream.read().record.place(GROUPS, self.name);
        self.stream.put(place, record::encode(&self.record))
    }

    /// Delivers items that no consumer had, until they have used up `room`.
    fn deliver_new(
        &mut self,
        delivery: &Delivery,
        room: &mut Room,
    ) -> Result<Vec<Element>, StoreError> {
        // Read the items after the last delivered one, as many as the limit and the room allow.
        let (stream, mut items) = (self.stream.read(), Vec::new());
        let first = self.record.last.next();
        let span = first.map(|first| Span::Ids(first, StreamId::MAX));
        let mut records = span.iter().flat_map(|span| stream.within(span, End::Front));
        while (items.len() as u64) < delivery.limit
            && let Some((place, stored)) = records.next().transpose()?
        {
            let item = collection::decode(&place, &stored)?;
            if !room.take(item.size() + self.size_of(&delivery.consumer)) {
                break;
            }
            items.push(item);
        }
        drop(records);

        // Move the group past each item, and make the item pending if it needs an acknowledgement.
        let stream = stream.record;
        let new = PendingRecord {
            consumer: delivery.consumer.clone(),
            delivered: self.now(),
            deliveries: 1,
        };
        for item in &items {
            let &Element::Item(id, _) = item else {
                continue;
            };

            // `read` is the number of items up to the last delivered one. If removed items may lie in between, only the
            // counters of the stream can give that number.
            let read = self.record.read.filter(|_| self.record.counts_on(&stream));
            self.record.read = read
                .map(|it| it.saturating_add(1))
                .or(group::position(&stream, id));
            self.record.last = id;

            if delivery.needs_ack {
                // The item may be pending already if the group was set back. Its old record is then replaced.
                self.assign(id, self.pending(id)?.as_ref(), &new)?;
            }
        }

        Ok(items)
    }

    /// Delivers the pending items of a consumer again.
    fn deliver_again(
        &mut self,
        delivery: &Delivery,
        after: StreamId,
        room: &mut Room,
    ) -> Result<Vec<Element>, StoreError> {
        let consumer = *self.consumer(&delivery.consumer)?;
        let (stream, owner) = (self.stream.read(), (&delivery.consumer[..], &consumer));
        let own = after.next().map(|first| {
            self.record
                .pending_of(stream.state, owner, (first, StreamId::MAX))
        });
        let (mut items, mut repeated) = (Vec::new(), Vec::new());
        for found in own.into_iter().flatten().take(to_usize(delivery.limit)) {
            let (id, old) = found?;
            let item = stream.item(id)?;
            let exists = item.is_some();
            let item = item.unwrap_or(Element::Item(id, Vec::new()));
            if !room.take(item.size() + self.size_of(&delivery.consumer)) {
                break;
            }
            repeated.extend(exists.then_some((id, old)));
            items.push(item);
        }
        for (id, old) in repeated {
            let new = PendingRecord {
                consumer: old.consumer.clone(),
                delivered: self.now(),
                deliveries: old.deliveries.saturating_add(1),
            };
            self.assign(id, Some(&old), &new)?;
        }
        Ok(items)
    }

    fn acknowledge(&mut self, ids: &[StreamId]) -> Result<u64, StoreError> {
        let before = self.record.pending;
        for id in ids {
            if let Some(old) = self.pending(*id)? {
                self.release(*id, &old)?;
            }
        }
        self.stream.count_taken(self.record.pending < before);
        Ok(before - self.record.pending)
    }

    fn remove_consumer(&mut self, name: &Bytes) -> Result<u64, StoreError> {
        let (state, place) = (self.stream.read().state, self.record.consumer_place(name));
        let Some(consumer) = get::<ConsumerRecord>(state, &place)? else {
            return Ok(0);
        };
        let own = self
            .record
            .pending_of(state, (name, &consumer), consumer.ids);
        let ids = own.map(|found| found.map(|(id, _)| id));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        for id in &ids {
            self.stream.delete(pending_place(self.record.id, *id))?;
        }
        let count = ids.len() as u64;
        self.lost_low |= ids.first() == Some(&self.record.low);
        self.record.pending = self.record.pending.saturating_sub(count);
        self.record.consumers = self.record.consumers.saturating_sub(1);
        self.shrink(count + 1, name);
        self.stream.notify("xgroup-delconsumer");
        self.stream.delete(place).map(|()| count)
    }

    fn claim(&mut self, claim: &Claim) -> Result<Claimed, StoreError> {
        let mut claimed = Claimed::default();
        match claim.candidates {
            Candidates::Named { ref ids, force } => {
                // Its reply cannot say that some are left.
                let room = &mut Room::new(u64::MAX);
                for id in ids {
                    let old = self.pending(*id)?;
                    if old.is_some() || force {
                        self.consider(claim, *id, old, room, &mut claimed)?;
                    }
                }
            }
            Candidates::From { first, limit } => {
                claimed.next = self.claim_from(claim, first, limit, &mut claimed)?;
            }
        }
        self.record.last = self.record.last.max(claim.last.unwrap_or_default());
        self.visit(&claim.consumer, !claimed.items.is_empty())?;
        Ok(claimed)
    }

    /// Considers the pending items from an id on. Returns the next one.
    fn claim_from(
        &mut self,
        claim: &Claim,
        mut first: StreamId,
        limit: u64,
        claimed: &mut Claimed,
    ) -> Result<StreamId, StoreError> {
        let mut attempts = limit.saturating_mul(CLAIM_ATTEMPTS);
        let room = &mut Room::new(DELIVERY_BYTES);
        loop {
            // In parts, because the records cannot change during a scan.
            let (state, rest) = (self.stream.read().state, (first, StreamId::MAX));
            let all = self.record.pending(state, rest, End::Front);
            let part = all
                .take(to_usize(limit).clamp(1, 1000) + 1)
                .collect::<Result<Vec<_>, _>>()?;
            let Some(&(last, _)) = part.last() else {
                return Ok(StreamId::default());
            };
            for (id, old) in part {
                let found = (claimed.items.len() + claimed.lost.len()) as u64;
                if attempts == 0
                    || found >= limit
                    || !self.consider(claim, id, Some(old), room, claimed)?
                {
                    return Ok(id);
                }
                attempts -= 1;
            }
            let Some(next) = last.next() else {
                return Ok(StreamId::default());
            };
            first = next;
        }
    }

    /// Claims an item if it has been idle for long enough. Returns `false` if there is no room for it.
    fn consider(
        &mut self,
        claim: &Claim,
        id: StreamId,
        old: Option<PendingRecord>,
        room: &mut Room,
        claimed: &mut Claimed,
    ) -> Result<bool, StoreError> {
        let (stream, clock) = (self.stream.read(), self.stream.clock());

        // If the item was removed from the stream, end the wait for it and report it as lost.
        let Some(item) = stream.item(id)? else {
            if let Some(old) = old {
                self.release(id, &old)?;
                claimed.lost.push(id);
            }
            return Ok(true);
        };

        if old
            .as_ref()
            .is_some_and(|it| since(it.delivered, clock) < claim.min_idle)
        {
            return Ok(true);
        }

        let item = if claim.only_ids {
            Element::Item(id, Vec::new())
        } else {
            item
        };
        if !room.take(item.size() + self.size_of(&claim.consumer)) {
            return Ok(false);
        }
        stream.state.meter.hold(1, item.size())?;

        // Give the item to the new consumer. The claim sets its idle time, and may set its number of deliveries.
        let idle = match claim.delivered {
            Delivered::Ago(millis) => millis,
            Delivered::At(date) => self.stream.date().saturating_sub(date),
        };
        let counted = old
            .as_ref()
            .map_or(1, |it| it.deliveries)
            .saturating_add((!claim.only_ids).into());
        let new = PendingRecord {
            consumer: claim.consumer.clone(),
            delivered: before(clock, idle),
            deliveries: claim.deliveries.unwrap_or(counted),
        };
        self.assign(id, old.as_ref(), &new)?;

        claimed.items.push(item);
        Ok(true)
    }
}

/// Adds a group, unless the stream has one with the name. Returns whether it is new.
pub(crate) fn create(
    stream: &mut Writer<'_, '_>,
    name: &Bytes,
    start: Start,
) -> Result<bool, StoreError> {
    if find(&stream.read(), name)?.is_some() {
        return Ok(false);
    }
    let record = GroupRecord {
        id: stream.take_other_id()?,
        last: start.after.unwrap_or(stream.read().record.counters.last),
        read: start.read,
        consumers: 0,
        pending: 0,
        bytes: ROW_BYTES + name.len() as u64,
        low: StreamId::default(),
    };
    stream.notify("xgroup-create");
    let mut group = Open::new(stream, name, record);
    group.stored = None;
    group.finish().map(|()| true)
}

fn destroy(stream: &mut Writer<'_, '_>, name: &Bytes) -> Result<bool, StoreError> {
    let Some(group) = find(&stream.read(), name)? else {
        return Ok(false);
    };
    stream.drop_other_id(group.id);
    stream.resize(-1, group.bytes.cast_signed().saturating_neg());
    stream.notify("xgroup-destroy");
    stream
        .delete(stream.read().record.place(GROUPS, name))
        .map(|()| true)
}

/// Changes a group of one stream. A delivery ignores its other streams.
pub(crate) fn change(
    stream: &mut Writer<'_, '_>,
    name: &Bytes,
    change: &GroupChange,
) -> Result<Answer, StoreError> {
    let count = match change {
        GroupChange::Deliver(delivery) => {
            let mut room = Room::new(DELIVERY_BYTES);
            let items = deliver_from(stream, name, delivery, 0, &mut room)?;
            return Ok(Answer::Delivered(vec![items]));
        }
        GroupChange::Claim(claim) => {
            let claimed = Open::change(stream, name, |group| group.claim(claim))?;
            return Ok(Answer::Claimed(Box::new(claimed)));
        }

        // An acknowledgement for a missing group is no error: it acknowledges nothing.
        GroupChange::Acknowledge(ids) => match Open::change(stream, name, |it| it.acknowledge(ids))
        {
            Err(StoreError::Refused(refusal)) if refusal == Fault::NoGroup(0).into() => 0,
            count => count?,
        },

        GroupChange::Create {
            start,
            creates_stream,
        } if *creates_stream || !stream.is_new() => create(stream, name, *start)?.into(),
        GroupChange::Create { .. } => return Err(Fault::NoKey.into()),

        // All other changes need an existing stream.
        _ if stream.is_new() => return Err(Fault::NoKey.into()),
        GroupChange::Destroy => destroy(stream, name)?.into(),
        GroupChange::Rewind(start) => Open::change(stream, name, |group| {
            let newest = group.stream.read().record.counters.last;
            group.record.last = start.after.unwrap_or(newest);
            group.record.read = start.read;
            group.stream.notify("xgroup-setid");
            Ok(1)
        })?,
        GroupChange::AddConsumer(consumer) => Open::change(stream, name, |group| {
            let before = group.record.consumers;
            group.consumer(consumer)?;
            Ok(group.record.consumers - before)
        })?,
        GroupChange::RemoveConsumer(consumer) => {
            Open::change(stream, name, |group| group.remove_consumer(consumer))?
        }
    };

    Ok(number(count))
}

/// Ends the wait for the first items of a consumer. Those of others may lie in between, and count as work.
pub(crate) fn release_some(
    stream: &mut Writer<'_, '_>,
    name: &Bytes,
    consumer: &Bytes,
) -> Result<Answer, StoreError> {
    Open::change(stream, name, |group| {
        let (state, before) = (group.stream.read().state, group.record.pending);
        let Some(ConsumerRecord { ids, .. }) = get(state, &group.record.consumer_place(consumer))?
        else {
            return Ok(Answer::Shrunk(0, false));
        };
        let rows = group
            .record
            .pending(state, ids, End::Front)
            .take(SHRINK_ELEMENTS);
        let rows = rows.collect::<Result<Vec<_>, _>>()?;
        for (id, row) in &rows {
            group.consumer(consumer)?.ids.0 = *id;
            if row.consumer == consumer {
                group.release(*id, row)?;
            }
        }
        Ok(Answer::Shrunk(
            before - group.record.pending,
            rows.len() == SHRINK_ELEMENTS,
        ))
    })
}

/// Delivers the items of all streams. If one lacks the group, it fails, so that none is pending without a reply.
pub(crate) fn deliver(
    store: &mut Store<'_>,
    target: Target<'_>,
    name: &Bytes,
    delivery: &Delivery,
) -> Result<Answer, StoreError> {
    let (mut streams, mut room) = (Vec::new(), Room::new(DELIVERY_BYTES));
    for (position, key) in (0..).zip([target.key].into_iter().chain(&delivery.others)) {
        let deliver =
            |stream: &mut Writer<'_, '_>| deliver_from(stream, name, delivery, position, &mut room);
        streams.push(target.with_key(key).change(store, deliver)?);
    }
    Ok(Answer::Delivered(streams))
}

fn deliver_from(
    stream: &mut Writer<'_, '_>,
    name: &Bytes,
    delivery: &Delivery,
    position: u32,
    room: &mut Room,
) -> Result<Vec<Element>, StoreError> {
    let record = find(&stream.read(), name)?.ok_or(Fault::NoGroup(position))?;
    let mut group = Open::new(stream, name, record);
    let (items, is_new) = match delivery.after.get(position as usize).copied().flatten() {
        None => (group.deliver_new(delivery, room)?, true),
        // No items would tell the consumer that it has none left. So each stream has room for its first one.
        Some(after) => {
            room.is_first = true;
            (group.deliver_again(delivery, after, room)?, false)
        }
    };
    let bytes = items.iter().map(Element::size).sum();
    let meter = group.stream.read().state.meter;
    meter.hold(items.len() as u64, bytes)?;
    group.visit(&delivery.consumer, is_new && !items.is_empty())?;
    group.finish().map(|()| items)
}

/// Adds a row of an export. A group must follow all items, and precede its other rows.
pub(crate) fn load(stream: &mut Writer<'_, '_>, row: &GroupRow) -> Result<(), StoreError> {
    let clock = stream.clock();
    match row {
        GroupRow::Group(group) => {
            // The stream may count its items again, so only the lag still holds.
            let added = stream.read().record.counters.added;
            let read = group
                .lag
                .map(|lag| added.saturating_sub(lag))
                .or(group.read);
            let after = Some(group.last_delivered);
            create(stream, &group.name, Start { after, read }).map(drop)
        }
        GroupRow::Consumer(it) => Open::change(stream, &it.group, |group| {
            let consumer = group.consumer(&it.name)?;
            consumer.seen = before(clock, it.idle);
            consumer.active = it.inactive.map(|idle| before(clock, idle));
            Ok(())
        }),
        GroupRow::Pending(it) => Open::change(stream, &it.group, |group| {
            let new = PendingRecord {
                consumer: it.consumer.clone(),
                delivered: before(clock, it.idle),
                deliveries: it.deliveries,
            };
            group.assign(it.id, group.pending(it.id)?.as_ref(), &new)
        }),
    }
}

/// Returns the groups of a stream, each with a start from which it would get all items that it has not acknowledged.
pub(crate) fn starts(stream: &Elements<'_>) -> Result<Vec<(Bytes, Start)>, StoreError> {
    let all = groups(stream, &[]).map(|found| {
        let (name, group) = found?;
        let after = match group.pending {
            0 => group.last,
            _ => group.low.previous().unwrap_or_default().min(group.last),
        };
        let (after, read) = (Some(after), None);
        Ok((name, Start { after, read }))
    });
    all.collect()
}

/// Removes all items of a stream in constant time, and keeps its groups. See [`Writer::restart`].
pub(crate) fn restart(stream: &mut Writer<'_, '_>) -> Result<(), StoreError> {
    let old = stream.read().record;
    let all = groups(&stream.read(), &[]).collect::<Result<Vec<_>, _>>()?;
    stream.restart()?;
    let new = stream.read().record;
    for (name, group) in all {
        stream.delete(old.place(GROUPS, &name))?;
        stream.put(new.place(GROUPS, &name), record::encode(&group))?;
        stream.resize(1, group.bytes.cast_signed());
    }
    Ok(())
}

/// Gives all items of a stream to the history, if that is possible. Returns whether it has. See [`Writer::clear`].
///
/// The history gets the groups, too. So the stream goes on with copies of them, which must be small.
pub(crate) fn clear(stream: &mut Writer<'_, '_>) -> Result<bool, StoreError> {
    if !stream.may_clear() {
        return Ok(false);
    }
    let all = groups(&stream.read(), &[]).collect::<Result<Vec<_>, _>>()?;
    let rows: u64 = all
        .iter()
        .map(|(_, group)| group.consumers + group.pending)
        .sum();
    if rows > MAX_COPIED_ROWS {
        return Ok(false);
    }

    stream.clear()?;
    for (name, mut group) in all {
        let (first, end) = (
            place(group.id, CONSUMERS, &[]),
            place(group.id, PENDING + 1, &[]),
        );
        let rows = stream.read().state.between(first, end, End::Front);
        let rows = rows.collect::<Result<Vec<_>, _>>()?;

        group.id = stream.take_other_id()?;
        for (old_place, stored) in rows {
            if let Key::Element(_, section, rest) = Key::decode(&old_place)? {
                stream.put(place(group.id, section, rest), stored)?;
            }
        }
        stream.put(
            stream.read().record.place(GROUPS, &name),
            record::encode(&group),
        )?;
        stream.resize(1, group.bytes.cast_signed());
    }
    Ok(true)
}
