//! Reads the records of a collection.

use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;
use common::{
    protocol::{End, Fault, Selection, Span},
    types::{CollectionKind, Element, Score, StreamId},
};
use raftnoded_base::engine::{self, RawKey, Reader, Slice};
use raftnoded_base::limits::FEW_VALUES;

use super::{current::Context, meter::Meter, ties::Untied};
use crate::state_machine::layout::collection::{self, NAMED, ORDERED, Record};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::refusal::StoreError;

/// Records that were counted, but not decoded.
pub(crate) type Records<'a> = Box<dyn Iterator<Item = Result<engine::Record, StoreError>> + 'a>;

/// A static, so that a scan can borrow it for any lifetime.
static ALL: Span = Span::ALL;

/// The state that a step reads.
#[derive(Clone, Copy)]
pub struct State<'a> {
    pub reader: &'a dyn Reader,
    pub clock: u64,
    pub meter: &'a Meter,
}

impl<'a> State<'a> {
    pub fn new(reader: &'a dyn Reader, clock: u64, meter: &'a Meter) -> Self {
        Self {
            reader,
            clock,
            meter,
        }
    }

    pub fn of(cx: &'a Context<'_>, meter: &'a Meter) -> Self {
        Self::new(&cx.batch, cx.clock, meter)
    }

    /// Returns an entry, unless it has expired. In a missing namespace, no key exists.
    pub fn find(self, namespace: &str, key: &[u8]) -> Result<Option<Found>, StoreError> {
        let Some(space) = namespace::find(self.reader, namespace)? else {
            return Ok(None);
        };
        let place = Key::Entry(space.id, key);
        let stored = self.reader.get(&place.encode())?;
        self.meter.read(stored.as_ref().map_or(0, |it| it.len()))?;
        let found = stored.map(|stored| Found::read(self.reader, place, stored));
        let found = found.transpose()?.filter(|it| it.is_live(self.clock));
        if let Some(end) = found.as_ref().and_then(Found::expires) {
            let earliest = &self.meter.expires;
            earliest.set(Some(earliest.get().map_or(end, |it| it.min(end))));
        }
        Ok(found)
    }

    /// Returns the record with a key.
    pub(crate) fn get(self, place: &[u8]) -> Result<Option<Slice>, StoreError> {
        self.meter.search()?;
        let stored = self.reader.get(place)?;
        self.meter.read(stored.as_ref().map_or(0, |it| it.len()))?;
        Ok(stored)
    }

    /// Returns the records from one key to just before another.
    pub(crate) fn between(self, start: RawKey, end: RawKey, from: End) -> Records<'a> {
        let Self { reader, meter, .. } = self;
        if let Err(rejection) = meter.search() {
            return Box::new(std::iter::once(Err(rejection.into())));
        }
        let range = (Bound::Included(start), Bound::Excluded(end));
        Box::new(scan(reader, range, from == End::Back).map(|found| {
            let (place, stored) = found?;
            meter.read(place.len() + stored.len())?;
            Ok((place, stored))
        }))
    }

    /// Returns the elements of an entry with this type. A missing one has none.
    pub(crate) fn elements(
        self,
        found: Option<&Found>,
        kind: CollectionKind,
    ) -> Result<Elements<'a>, StoreError> {
        let record = match found.map(Found::collection) {
            None => Record::new(0, kind),
            Some(Some(record)) if record.kind == kind => *record,
            Some(_) => return Err(Fault::WrongKind.into()),
        };
        Ok(Elements {
            state: self,
            record,
        })
    }
}

/// A collection for reading.
#[derive(Clone, Copy)]
pub(crate) struct Elements<'a> {
    pub state: State<'a>,
    pub record: Record,
}

/// Returns the ranks from `first` to `last` that exist.
pub(crate) fn ranks(first: i64, last: i64, length: u64) -> Range<u64> {
    let absolute = |rank: i64| i128::from(rank) + i128::from(rank < 0) * i128::from(length);
    let clamp = |rank: i128| rank.clamp(0, length.into()) as u64;
    let start = clamp(absolute(first));
    start..clamp(absolute(last) + 1).max(start)
}

pub(crate) fn to_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// Drops records. Unlike [`Iterator::skip`], it stops at an error.
pub(crate) fn skip(records: &mut Records<'_>, count: u64) -> Result<(), StoreError> {
    records
        .take(to_usize(count))
        .try_for_each(|found| found.map(drop))
}

impl<'a> Elements<'a> {
    pub(crate) fn len(&self) -> u64 {
        self.record.length
    }

    /// Returns the record with a key.
    pub(crate) fn get(&self, place: &[u8]) -> Result<Option<Slice>, StoreError> {
        match self.len() {
            0 => Ok(self.state.meter.read(0).map(|()| None)?),
            _ => self.state.get(place),
        }
    }

    /// Returns the element of a record.
    pub(crate) fn element(&self, place: &[u8]) -> Result<Option<Element>, StoreError> {
        let element = self.get(place)?.map(|it| collection::decode(place, &it));
        Ok(element.transpose()?)
    }

    /// Returns an item of a stream.
    pub(crate) fn item(&self, id: StreamId) -> Result<Option<Element>, StoreError> {
        self.element(&self.record.place(ORDERED, &u128::from(id).to_be_bytes()))
    }

    pub(crate) fn named(&self, name: &[u8]) -> Result<Option<Element>, StoreError> {
        // Hashing the name is work, even if it is missing.
        self.state.meter.hash(name.len())?;
        self.element(&self.record.named(name))
    }

    /// Returns the records from one key to just before another.
    pub(crate) fn between(&self, start: RawKey, end: RawKey, from: End) -> Records<'a> {
        match self.len() {
            0 => Box::new(std::iter::empty()),
            _ => self.state.between(start, end, from),
        }
    }

    /// Returns the named records from a hash on.
    pub(crate) fn named_from(&self, hash: &[u8]) -> Records<'a> {
        let record = &self.record;
        self.between(
            record.place(NAMED, hash),
            record.place(ORDERED, &[]),
            End::Front,
        )
    }

    /// Returns one record for each element, in order.
    pub(crate) fn all(&self, from: End) -> Records<'a> {
        match self.record.kind == CollectionKind::SortedSet {
            true => self.within(&ALL, from),
            false => self.stored(from),
        }
    }

    /// Like [`all`](Self::all), but it saves the work of sorting [ties](super::ties).
    pub(crate) fn stored(&self, from: End) -> Records<'a> {
        if !self.record.has_order() {
            return self.named_from(&[]);
        }
        let (start, end) = self.record.edges();
        self.between(start, end, from)
    }

    /// Returns the records with these ranks in a list.
    pub(crate) fn listed(&self, ranks: Range<u64>) -> Records<'a> {
        let (list, record) = (*self, self.record);
        if ranks.end - ranks.start > FEW_VALUES {
            return self.between(
                record.ranked(ranks.start),
                record.ranked(ranks.end),
                End::Front,
            );
        }
        Box::new(ranks.map(move |rank| {
            let place = record.ranked(rank);
            match list.get(&place)? {
                Some(stored) => Ok((place, stored)),
                None => Err(record::missing(Key::decode(&place)?).into()),
            }
        }))
    }

    /// Returns the keys around the ordered records of a span. For names, they include more.
    fn bounds(&self, span: &Span) -> (RawKey, RawKey) {
        let (record, (first, end)) = (&self.record, self.record.edges());
        let at = |rest: &[u8]| record.place(ORDERED, rest);

        // `score` returns the key before all members with a score, or after them if `after` is 1. That cannot overflow,
        // because no score maps to the highest number.
        let score =
            |score: &Score, after: u64| at(&(collection::sortable(*score) + after).to_be_bytes());

        // `named` returns the key for a name with the score of an edge: the first or the last member.
        let named = |edge: u128, name: &Bytes, suffix: &[u8]| {
            let score = collection::unsortable((edge >> 64) as u64).unwrap_or_default();
            at(&[&collection::scored(score, name)[..], suffix].concat())
        };

        let (start, stop) = match span {
            Span::Ranks(..) => (None, None),
            Span::Ids(low, high) => (
                Some(at(&u128::from(*low).to_be_bytes())),
                Some(record.above((*high).into())),
            ),
            Span::Scores(low, high) => (
                value_of(low).map(|it| score(it, u64::from(matches!(low, Bound::Excluded(_))))),
                value_of(high).map(|it| score(it, u64::from(matches!(high, Bound::Included(_))))),
            ),
            Span::Names(low, high) => (
                value_of(low).map(|name| named(record.low, name, &[])),
                value_of(high).map(|name| match name.len() < collection::ORDERED_BYTES {
                    true => named(record.high, name, &[0]),
                    // A long name is cut short in its key, and a hash follows. So end after all hashes.
                    false => named(record.high, name, &[u8::MAX; 16]),
                }),
            ),
        };

        // Limit the range to the edges of the collection, which also stand in for open bounds.
        (
            start.into_iter().fold(first, RawKey::max),
            stop.into_iter().fold(end, RawKey::min),
        )
    }

    /// Returns the records of a span in order. A span of ranks has all records.
    pub(crate) fn within<'s>(&self, span: &'s Span, from: End) -> Records<'s>
    where
        'a: 's,
    {
        if self.record.kind != CollectionKind::SortedSet {
            return self.stored_within(span, from);
        }
        let (set, (start, end)) = (*self, self.bounds(span));
        let scan = move |keys: Range<RawKey>| set.matching(span, (keys.start, keys.end), from);
        Box::new(Untied::new(self.state.reader, start..end, from, scan))
    }

    /// Returns the members of a sorted set in order, from the one with the first key on.
    ///
    /// It bypasses the meter, so that a set with a tie of any size can be read in pages.
    pub(crate) fn sorted_from(&self, keys: Range<RawKey>) -> Result<Records<'a>, StoreError> {
        let reader = self.state.reader;
        let unmetered = move |keys: Range<RawKey>| {
            let range = (Bound::Included(keys.start), Bound::Excluded(keys.end));
            scan(reader, range, false).map(|found| found.map_err(StoreError::from))
        };
        Ok(Box::new(Untied::resume(reader, keys, unmetered)?))
    }

    /// Like [`within`](Self::within), but it saves the work of sorting [ties](super::ties).
    pub(crate) fn stored_within<'s>(&self, span: &'s Span, from: End) -> Records<'s>
    where
        'a: 's,
    {
        self.matching(span, self.bounds(span), from)
    }

    /// Returns the records of a span between two keys within its bounds.
    fn matching<'s>(&self, span: &'s Span, (start, end): (RawKey, RawKey), from: End) -> Records<'s>
    where
        'a: 's,
    {
        let records = self.between(start, end, from);
        let Span::Names(low, high) = span else {
            return records;
        };
        let names = (low.as_ref(), high.as_ref());
        Box::new(records.filter(move |found| {
            let element = found
                .as_ref()
                .map(|(place, stored)| collection::decode(place, stored));
            !matches!(element, Ok(Ok(it)) if !RangeBounds::<Bytes>::contains(&names, it.name()))
        }))
    }

    /// Decodes records that stay in memory.
    pub(crate) fn collect(
        &self,
        records: impl Iterator<Item = Result<engine::Record, StoreError>>,
    ) -> Result<Vec<Element>, StoreError> {
        let elements = records.map(|found| {
            let (place, stored) = found?;
            let element = collection::decode(&place, &stored)?;
            self.state.meter.hold(1, element.size())?;
            Ok(element)
        });
        elements.collect()
    }

    /// Returns the elements with these ranks, in order.
    pub(crate) fn ranked(&self, ranks: Range<u64>) -> Result<Vec<Element>, StoreError> {
        if self.record.kind == CollectionKind::List || ranks.is_empty() {
            return self.collect(self.listed(ranks));
        }
        let (before, after) = (ranks.start, self.len() - ranks.end);
        let is_nearer_back = after < before && self.record.has_order();
        let mut records = self.all(if is_nearer_back {
            End::Back
        } else {
            End::Front
        });
        skip(&mut records, if is_nearer_back { after } else { before })?;
        let mut elements = self.collect(records.take(to_usize(ranks.end - ranks.start)))?;
        if is_nearer_back {
            elements.reverse();
        }
        Ok(elements)
    }

    pub(crate) fn select(&self, selection: &Selection) -> Result<Vec<Element>, StoreError> {
        let Span::Ranks(first, last) = selection.span else {
            let mut records = self.within(&selection.span, selection.from);
            skip(&mut records, selection.skip)?;
            return self.collect(records.take(to_usize(selection.limit)));
        };
        let all = ranks(first, last, self.len());
        let start = all.start.saturating_add(selection.skip).min(all.end);
        let end = start.saturating_add(selection.limit).min(all.end);
        if selection.from == End::Front {
            return self.ranked(start..end);
        }
        let mut elements = self.ranked(self.len() - end..self.len() - start)?;
        elements.reverse();
        Ok(elements)
    }

    /// Returns whether a span is known to have all elements, without a scan.
    pub(crate) fn is_all(&self, span: &Span) -> bool {
        let score = |edge: u128| collection::unsortable((edge >> 64) as u64).unwrap_or_default();
        match span {
            Span::Ranks(first, last) => ranks(*first, *last, self.len()) == (0..self.len()),
            Span::Scores(low, high) => {
                let edges = [self.record.low, self.record.high];
                edges
                    .into_iter()
                    .all(|edge| (*low, *high).contains(&score(edge)))
            }
            Span::Names(low, high) => value_of(low).or(value_of(high)).is_none(),
            Span::Ids(..) => false,
        }
    }

    pub(crate) fn count(&self, span: &Span) -> Result<u64, StoreError> {
        match span {
            _ if self.is_all(span) => Ok(self.len()),
            Span::Ranks(first, last) => {
                let ranks = ranks(*first, *last, self.len());
                Ok(ranks.end - ranks.start)
            }
            Span::Scores(..) | Span::Names(..) | Span::Ids(..) => self
                .stored_within(span, End::Front)
                .try_fold(0, |count, found| found.map(|_| count + 1)),
        }
    }
}

fn value_of<T>(bound: &Bound<T>) -> Option<&T> {
    match bound {
        Bound::Included(value) | Bound::Excluded(value) => Some(value),
        Bound::Unbounded => None,
    }
}
