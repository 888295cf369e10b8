//! Changes the records of a collection. The caller undoes the changes after an error.

use std::{num::NonZeroU64, ops::Range};

use bytes::Bytes;
use common::{
    protocol::{End, Mutation, OnCollection, StreamCounters},
    types::{CollectionKind, Element, Lifetime, Put},
};
use raftnoded_base::engine::{RawKey, Slice};

use crate::state_machine::context::elements::{Elements, State};
use crate::state_machine::context::meter::Meter;
use crate::state_machine::context::removals::Removal;
use crate::state_machine::derived::class::Class;
use crate::state_machine::derived::parts;
use crate::state_machine::layout::collection::{self, Record, Use};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content, Fate};

/// The key that a step changes.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub meter: &'a Meter,
    pub namespace: &'a str,
    pub key: &'a Bytes,
    pub kind: CollectionKind,
}

impl<'a> Target<'a> {
    pub(super) fn of(step: &'a OnCollection<Mutation>, meter: &'a Meter) -> Self {
        Self {
            meter,
            namespace: &step.namespace,
            key: &step.key,
            kind: step.kind,
        }
    }

    pub(super) fn with_key(self, key: &'a Bytes) -> Self {
        Self { key, ..self }
    }

    pub(super) fn read<'r>(self, store: &'r Store<'_>) -> Result<Elements<'r>, StoreError>
    where
        'a: 'r,
    {
        let state = State::of(store, self.meter);
        state.elements(state.find(self.namespace, self.key)?.as_ref(), self.kind)
    }

    /// Changes the collection. The key keeps its expiry.
    pub(super) fn change<T>(
        self,
        store: &mut Store<'_>,
        change: impl FnOnce(&mut Writer<'_, '_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut writer = Writer::open(store, self)?;
        let length = writer.len();
        let result = change(&mut writer)?;
        // Producers trim streams, and a small hash is no collection.
        let holds_jobs = !matches!(self.kind, CollectionKind::Stream | CollectionKind::Hash);
        writer.count_taken(holds_jobs && writer.len() < length);
        writer.finish(Lifetime::Keep)?;
        Ok(result)
    }
}

/// A collection while a step changes it. A new one takes its id at the end, so only one may be open.
pub(crate) struct Writer<'a, 'b> {
    store: &'a mut Store<'b>,
    target: Target<'a>,
    record: Record,
    is_new: bool,
    is_changed: bool,
    /// The size of the largest element that was added.
    largest: u64,
    /// Whether the first or the last ordered record may have been removed.
    lost_edges: [bool; 2],
    /// Whether the id of a new collection is reserved.
    has_id: bool,
    /// Decides how far it may exceed the quotas. A consumer needs the overdraft to finish its items.
    pub class: Class,
    /// See [`Content::Parts`].
    pub overwritten: Vec<u8>,
    /// The disposal of the previous parts of the key.
    former: Fate,
    /// The elements that a client wants gone, whether the collection has had them or not.
    removed: Vec<Removal>,
}

impl<'a, 'b> Writer<'a, 'b> {
    /// Opens a collection. A missing one is stored if it changes.
    pub(super) fn open(store: &'a mut Store<'b>, target: Target<'a>) -> Result<Self, StoreError> {
        let record = target.read(store)?.record;
        let mut writer = Self::new(store, target, record);
        if record.id == 0 {
            writer.start(Fate::Dropped)?;
            writer.is_changed = false;
        }
        Ok(writer)
    }

    /// Starts a collection that replaces a key of any type.
    pub(super) fn replacing(
        store: &'a mut Store<'b>,
        target: Target<'a>,
    ) -> Result<Self, StoreError> {
        let mut writer = Self::new(store, target, Record::new(0, target.kind));
        writer.start(Fate::Kept)?;
        Ok(writer)
    }

    /// Opens the parts of a record, which need not be in the entry of the key.
    pub(super) fn new(store: &'a mut Store<'b>, target: Target<'a>, record: Record) -> Self {
        Self {
            store,
            target,
            record,
            is_new: false,
            is_changed: false,
            largest: 0,
            lost_edges: [false; 2],
            has_id: false,
            class: Class::Data,
            overwritten: Vec::new(),
            former: Fate::Spared,
            removed: Vec::new(),
        }
    }

    /// Removes all elements in constant time. The old id is dropped with the old entry.
    ///
    /// Only a long collection may have changed before. The entry of a short one must name all its records.
    pub(super) fn restart(&mut self) -> Result<(), StoreError> {
        self.start(Fate::Dropped)
    }

    /// Returns whether [`clear`](Self::clear) is possible. The history needs the elements as the entry has them.
    pub(super) fn may_clear(&self) -> bool {
        !self.is_changed && self.len() > 0 && self.has(Feature::ExactMerges)
    }

    /// Removes all elements in constant time, and gives them to the history, as a delete does.
    pub(super) fn clear(&mut self) -> Result<(), StoreError> {
        debug_assert!(self.may_clear());
        self.start(Fate::Kept)
    }

    /// Notes that a client has used an end of a list. It is stored only if the list changes.
    pub(super) fn note_use(&mut self, kind: Use, end: End) {
        if self.has(Feature::ExactMerges) {
            self.record.note_use(kind, end);
        }
    }

    /// Notes that a client wants an element gone, so that no merge brings it back.
    pub(super) fn note_removal(&mut self, removal: Removal) {
        if self.has(Feature::ExactMerges) {
            self.removed.push(removal);
        }
    }

    /// Removes an element that the collection has, because a client wants it gone.
    pub(super) fn discard(&mut self, element: &Element) -> Result<(), StoreError> {
        if self.record.has_names() {
            self.note_removal(Removal::Member(element.name().clone()));
        }
        self.remove(element)
    }

    fn start(&mut self, former: Fate) -> Result<(), StoreError> {
        self.former = former;
        self.record = Record {
            counters: self.record.counters,
            high: if self.kind() == CollectionKind::List {
                self.record.high
            } else {
                0
            },
            ..Record::new(parts::next_id(&self.store.batch)?, self.record.kind)
        };
        (self.is_new, self.is_changed, self.has_id) = (true, true, false);
        Ok(())
    }

    /// Returns whether the collection did not exist, or was restarted.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(super) fn len(&self) -> u64 {
        self.record.length
    }

    pub(super) fn kind(&self) -> CollectionKind {
        self.record.kind
    }

    /// Returns whether it is a bitmap that clients see as a value.
    pub(super) fn is_value(&self) -> bool {
        self.record.value_size().is_some() && self.store.has(Feature::BitmapValues)
    }

    /// Returns whether the feature level of the cluster has a feature.
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.store.has(feature)
    }

    /// Returns the date of the log entry.
    pub(super) fn date(&self) -> u64 {
        self.store.date
    }

    /// Returns the clock of the cluster.
    pub(super) fn clock(&self) -> u64 {
        self.store.clock
    }

    /// Leaves a keyspace notification for the key.
    pub(super) fn notify(&mut self, name: &'static str) {
        let Target { namespace, key, .. } = self.target;
        self.store.notifications.notify(namespace, key, name);
    }

    /// Notes whether the step has taken or finished a job. See [`net`](crate::state_machine::store::net).
    pub(super) fn count_taken(&mut self, has_taken: bool) {
        self.store.quotas.count_taken(has_taken);
    }

    /// Reserves the id of a new collection.
    fn take_id(&mut self) {
        if self.is_new && !std::mem::replace(&mut self.has_id, true) {
            parts::take_id(self.store, self.record.id);
        }
    }

    /// Returns a new id for other parts.
    pub(super) fn take_other_id(&mut self) -> Result<u64, StoreError> {
        self.take_id();
        let id = parts::next_id(&self.store.batch)?;
        parts::take_id(self.store, id);
        Ok(id)
    }

    pub(super) fn drop_other_id(&mut self, id: u64) {
        parts::store_dropped(self.store, id, None);
    }

    /// Notes a change of the consumer groups, and adds to their number and their size.
    pub(super) fn resize(&mut self, groups: i64, bytes: i64) {
        let before = self.record.groups.map_or(0, NonZeroU64::get);
        self.record.groups = NonZeroU64::new(before.saturating_add_signed(groups));
        self.record.bytes = self.record.bytes.saturating_add_signed(bytes);
        self.is_changed = true;
    }

    /// Returns the counters of a stream to change them.
    pub(super) fn counters(&mut self) -> &mut StreamCounters {
        self.is_changed = true;
        &mut self.record.counters
    }

    pub(super) fn read(&self) -> Elements<'_> {
        Elements {
            state: State::of(self.store, self.target.meter),
            record: self.record,
        }
    }

    pub(super) fn put(&mut self, place: RawKey, stored: Slice) -> Result<(), StoreError> {
        self.target.meter.write(place.len() + stored.len())?;
        self.store.batch.put(place, stored);
        Ok(())
    }

    pub(super) fn delete(&mut self, place: RawKey) -> Result<(), StoreError> {
        self.target.meter.write(0)?;
        self.store.batch.delete(place);
        Ok(())
    }

    fn count_added(&mut self, element: &Element) {
        self.record.length += 1;
        self.record.bytes += element.size();
        self.largest = self.largest.max(element.size());
        self.is_changed = true;
    }

    fn count_removed(&mut self, element: &Element) {
        self.record.length = self.record.length.saturating_sub(1);
        self.record.bytes = self.record.bytes.saturating_sub(element.size());
        self.is_changed = true;
    }

    /// Adds an element that the collection lacks. Lists have [`splice`](Self::splice) instead.
    pub(super) fn insert(&mut self, element: &Element) -> Result<(), StoreError> {
        let stored = collection::encode(element);
        if self.record.has_names() {
            self.put(self.record.named(element.name()), Slice::clone(&stored))?;
        }
        if let Some((place, has_value)) = self.record.ordered(element) {
            let (record, edge) = (&mut self.record, collection::edge(&place));
            (record.low, record.high) = match record.length {
                0 => (edge, edge),
                _ => (record.low.min(edge), record.high.max(edge)),
            };
            self.put(place, if has_value { stored } else { Slice::from([]) })?;
        }
        self.count_added(element);
        Ok(())
    }

    /// Removes an element that the collection has.
    pub(super) fn remove(&mut self, element: &Element) -> Result<(), StoreError> {
        if self.record.has_names() {
            self.delete(self.record.named(element.name()))?;
        }
        if let Some((place, _)) = self.record.ordered(element) {
            let edge = collection::edge(&place);
            self.lost_edges[0] |= edge == self.record.low;
            self.lost_edges[1] |= edge == self.record.high;
            self.delete(place)?;
        }
        self.count_removed(element);
        Ok(())
    }

    /// Adds an element whose records have the same keys as those of `old`.
    pub(super) fn overwrite(
        &mut self,
        old: Option<&Element>,
        new: &Element,
    ) -> Result<(), StoreError> {
        old.inspect(|old| self.count_removed(old));
        self.insert(new)
    }

    /// Adds an element, or replaces that with its name. Returns whether it is new.
    pub(super) fn set(&mut self, element: &Element) -> Result<bool, StoreError> {
        let old = self.read().named(element.name())?;
        if let Some(old) = &old {
            self.remove(old)?;
        }
        self.insert(element)?;
        Ok(old.is_none())
    }

    /// Adds values at the back of a list. Unlike [`splice`](Self::splice), it never moves the front of an empty one.
    pub(super) fn append(&mut self, values: &[Element]) -> Result<(), StoreError> {
        for value in values {
            self.put(self.record.ranked(self.len()), collection::encode(value))?;
            self.count_added(value);
        }
        Ok(())
    }

    /// Replaces values of a list, and returns them. It moves the shorter side to make or close a gap.
    pub(super) fn splice(
        &mut self,
        ranks: Range<u64>,
        new: &[Element],
    ) -> Result<Vec<Element>, StoreError> {
        let old = self.record;
        let removed = self.read().ranked(ranks.clone())?;

        // Choose the side to move: the ranks `before` or `after` the range. Nothing moves if the length stays the same.
        let (before, after) = (0..ranks.start, ranks.end..old.length);
        let (added, gone) = (new.len() as u64, removed.len() as u64);
        let moves_front = before.end <= after.end - after.start;
        let moved = match moves_front {
            _ if added == gone => 0..0,
            true => before,
            false => after,
        };

        // Read the values that move, before any is overwritten.
        let mut records = Vec::new();
        for found in self.read().listed(moved) {
            let (_, stored) = found?;
            self.target.meter.hold(1, stored.len() as u64)?;
            records.push(stored);
        }

        // `spare` is the number of places that the list no longer needs, and `unused` has their old ranks. `rank` is
        // the new rank of the first moved value. If the front moves, so does `low`, the position of rank 0.
        let spare = gone.saturating_sub(added);
        let (mut unused, mut rank) = (old.length - spare..old.length, ranks.start + added);
        if moves_front {
            self.record.low = (old.low as u64)
                .wrapping_add(gone)
                .wrapping_sub(added)
                .into();
            (unused, rank) = (0..spare, 0);
        }

        // Delete by the old ranks, and write by the new ones.
        for rank in unused {
            self.delete(old.ranked(rank))?;
        }
        for (rank, stored) in (rank..).zip(records) {
            self.put(self.record.ranked(rank), stored)?;
        }
        for (rank, element) in (ranks.start..).zip(new) {
            self.put(self.record.ranked(rank), collection::encode(element))?;
            self.count_added(element);
        }
        removed.iter().for_each(|it| self.count_removed(it));

        Ok(removed)
    }

    /// Removes values that were read from one end of a list.
    pub(super) fn shorten(&mut self, end: End, values: &[Element]) -> Result<(), StoreError> {
        for value in values {
            let rank = match end {
                End::Front => 0,
                End::Back => self.len().saturating_sub(1),
            };
            self.delete(self.record.ranked(rank))?;
            self.record.low += u128::from(end == End::Front);
            self.count_removed(value);
        }
        Ok(())
    }

    /// Finds the first and last ordered record again.
    fn find_edges(&mut self) -> Result<(), StoreError> {
        for (end, is_lost) in [End::Front, End::Back].into_iter().zip(self.lost_edges) {
            let found = is_lost.then(|| self.read().stored(end).next()).flatten();
            match (found.transpose()?, end) {
                (Some((place, _)), End::Front) => self.record.low = collection::edge(&place),
                (Some((place, _)), End::Back) => self.record.high = collection::edge(&place),
                (None, _) => {}
            }
        }
        Ok(())
    }

    /// Returns the record instead of storing it.
    pub(super) fn into_record(mut self) -> Result<Record, StoreError> {
        self.find_edges()?;
        Ok(self.record)
    }

    /// Stores the entry, or deletes it if no elements are left.
    pub(super) fn finish(mut self, lifetime: Lifetime) -> Result<(), StoreError> {
        let Target { namespace, key, .. } = self.target;
        if !self.removed.is_empty()
            && let Some(space) = self.store.namespace(namespace)?
        {
            let Store { recorder, cx, .. } = &mut *self.store;
            recorder.note_removals(cx, (space.id, key), &self.removed)?;
        }

        if !self.is_changed {
            return Ok(());
        }
        if self.len() == 0 && self.kind() != CollectionKind::Stream {
            return write::remove_key(self.store, namespace, key, self.former);
        }
        self.find_edges()?;
        self.take_id();
        if self.kind() == CollectionKind::Bitmap && self.store.has(Feature::BitmapValues) {
            self.record
                .set_value_limit(self.store.policy.max_value_bytes);
        }
        let put = Put {
            lifetime,
            ..Put::new(namespace, key.clone(), self.record.encode())
        };
        let content = Content::Parts {
            id: self.record.id,
            size: self.record.bytes,
            largest: match self.kind() == CollectionKind::Bitmap {
                true => self.record.counters.added,
                false => self.largest,
            },
            class: self.class,
            value_size: self.record.value_size(),
            overwritten: &self.overwritten,
            former: self.former,
        };
        write::put(self.store, &put, content, None).map(drop)
    }
}
