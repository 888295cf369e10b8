//! Reads of a range, for clients and inside transactions.

use std::cmp::Ordering;

use bytes::Bytes;
use common::{
    Rejection,
    protocol::etcd::{Content, Field, Keys, Page, Pair, Range, Test},
    types::Revision,
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use raftnoded_base::limits::ETCD_VISIT_WORK;

use super::{FIRST_REVISION, Space, count::Counter, counts::Counts};
use crate::state_machine::commands::txn::compares;
use crate::state_machine::layout::entry::pair;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::scan;
use crate::state_machine::range::KeyRange;
use crate::state_machine::reads::past::Past;
use crate::state_machine::refusal::StoreError;

/// The limits on the work and the memory of a read.
#[derive(Clone, Copy)]
pub struct Limits<'a> {
    /// Counts work, and ends the read with an error when it has done too much. A command passes it to its meter. For a
    /// client, the service also checks the deadline, which the state machine cannot.
    pub spend: &'a dyn Fn(u64) -> Result<(), StoreError>,
    /// The maximum size of the pairs in memory. Above it, the read fails with [`Rejection::ReplyTooLarge`], which has
    /// a size that is enough.
    pub max_bytes: u64,
    /// A command has none, because its work must be the same on all members.
    pub counts: Option<&'a Counts>,
    /// The user who gets the values. See [`Past::seen_by`].
    pub viewer: u64,
}

type Records<'a> = Box<dyn Iterator<Item = Result<(Bytes, Slice), EngineError>> + 'a>;

/// An etcd namespace at one revision.
pub(super) struct State<'a> {
    reader: &'a dyn Reader,
    space: &'a Space<'a>,
    revision: Revision,
    /// The revision of the state that `reader` has.
    newest: Revision,
    /// `None` for the current state.
    past: Option<Past<'a>>,
    limits: Limits<'a>,
}

impl<'a> State<'a> {
    /// Finds the state at a revision, or the current one for 0. `reader` has the state at `newest`.
    pub(super) fn at(
        reader: &'a dyn Reader,
        space: &'a Space<'a>,
        (wanted, newest): (Revision, Revision),
        limits: Limits<'a>,
    ) -> Result<Self, StoreError> {
        let mut revision = if wanted == 0 { newest } else { wanted };
        if revision > newest || space.compacted > Some(revision) {
            return Err(space.unavailable(revision, newest));
        }
        if revision == FIRST_REVISION
            && let (floor, true) = space.floor(reader)?
        {
            revision = floor;
        }
        let past = (revision < newest).then(|| Past::within(reader, space.name, revision, newest));
        let past = past.transpose()?.map(|past| past.seen_by(limits.viewer));
        match (&past, limits.counts) {
            // A command must not scan a history without a limit.
            (Some(past), None) => past.for_each_later_change(|| (limits.spend)(ETCD_VISIT_WORK))?,
            // For a client, an estimate is enough: it only chooses the thread, and lets the read check its deadline.
            (Some(_), Some(_)) => {
                (limits.spend)((newest - revision).min(u32::MAX.into()) * ETCD_VISIT_WORK)?
            }
            (None, _) => {}
        }
        Ok(Self {
            reader,
            space,
            revision,
            newest,
            past,
            limits,
        })
    }

    /// Returns the first records of a range, at most `most`.
    fn records(
        &self,
        range: KeyRange<'_>,
        reverse: bool,
        most: usize,
    ) -> Result<Records<'_>, EngineError> {
        let id = self.space.record.id;
        if let Some(key) = range.as_key() {
            let stored = match &self.past {
                Some(past) => past.record(key)?,
                None => self.reader.get(&Key::Entry(id, key).encode())?,
            };
            let record = stored.map(|stored| Ok((Bytes::copy_from_slice(key), stored)));
            return Ok(Box::new(record.into_iter()));
        }
        if let Some(past) = &self.past {
            return Ok(Box::new(past.records(range, reverse, most)?));
        }
        let current = scan(self.reader, keys::entries(id, range), reverse).take(most);
        Ok(Box::new(current.map(|found| {
            let (place, stored) = found?;
            let (_, key) = namespace::entry_key(&place)?;
            Ok((Bytes::copy_from_slice(key), stored))
        })))
    }

    fn visit(
        &self,
        found: Result<(Bytes, Slice), EngineError>,
        with_value: bool,
    ) -> Result<Pair, StoreError> {
        let (key, stored) = found?;
        (self.limits.spend)(ETCD_VISIT_WORK + stored.len() as u64)?;
        if let Some(past) = self.past.as_ref().filter(|_| with_value) {
            past.require_value(&key, &stored)?;
        }
        Ok(pair(key, &stored, with_value)?)
    }

    fn counter(&self) -> Counter<'_> {
        Counter {
            reader: self.reader,
            space: self.space,
            revision: self.revision,
            newest: self.newest,
            past: self.past.as_ref(),
            spend: self.limits.spend,
            counts: self.limits.counts,
        }
    }

    fn count(&self, range: KeyRange<'_>) -> Result<u64, StoreError> {
        if range.as_key().is_some() {
            let found = self.records(range, false, 1)?.next().transpose()?;
            (self.limits.spend)(
                ETCD_VISIT_WORK + found.as_ref().map_or(0, |it| it.1.len() as u64),
            )?;
            return Ok(found.is_some().into());
        }
        self.counter().count(range)
    }

    /// Returns whether a test holds for all keys of a range.
    pub(super) fn holds(&self, keys: &Keys, test: &Test) -> Result<bool, StoreError> {
        let (with_value, mut is_empty) = (test.field == Field::Value, true);
        (self.limits.spend)(ETCD_VISIT_WORK)?;
        for found in self.records(keys.into(), false, usize::MAX)? {
            if !passes(&self.visit(found, with_value)?, test) {
                return Ok(false);
            }
            is_empty = false;
        }
        Ok(!is_empty || (!with_value && passes(&Pair::default(), test)))
    }

    /// Reads a range. Its revision must be that of this state.
    pub(super) fn read(&self, request: &Range) -> Result<Page, StoreError> {
        let range = KeyRange::from(&request.keys);
        (self.limits.spend)(ETCD_VISIT_WORK)?;

        if request.content == Content::Count {
            let count = self.count(range)?;
            return Ok(Page {
                count,
                ..Page::default()
            });
        }

        // `most` is the number of records to scan. In the order of the keys and without filters, one more than the
        // limit shows whether there are more. Any other request needs the whole range.
        let mut first = First::new(request, self.limits.max_bytes);
        let is_by_key = request.sort_by == Field::Key;
        let most = match is_by_key && request.filters.is_empty() {
            true => first.limit.saturating_add(1),
            false => usize::MAX,
        };

        let with_value = request.content == Content::Values || request.sort_by == Field::Value;
        let mut visited = 0;
        for found in self.records(range, is_by_key && request.is_descending, most)? {
            let pair = self.visit(found, with_value)?;
            visited += 1;
            if request.filters.iter().all(|test| passes(&pair, test)) {
                first.offer(pair);
            }
        }
        let (pairs, has_more) = first.finish()?;

        // The reply has the number of all keys in the range, whatever the limit and the filters. If the scan may have
        // stopped early, count them separately.
        let count = match (visited < most, request.is_descending) {
            (true, _) => visited as u64,
            (false, true) => self.count(range)?,
            (false, false) => self.counter().count_after(&request.keys, &pairs)?,
        };

        Ok(Page {
            pairs,
            count,
            has_more,
        })
    }
}

/// Keeps the first pairs in the order of a request. It holds at most twice its limit.
struct First<'a> {
    request: &'a Range,
    limit: usize,
    max_bytes: u64,
    /// Empty from the moment that they exceed `max_bytes`.
    pairs: Vec<Pair>,
    /// The size of the pairs, including those that were dropped for it.
    bytes: u64,
    largest: u64,
    offered: usize,
}

impl<'a> First<'a> {
    fn new(request: &'a Range, max_bytes: u64) -> Self {
        let limit = usize::try_from(request.limit).ok().filter(|it| *it > 0);
        Self {
            request,
            limit: limit.unwrap_or(usize::MAX),
            max_bytes,
            pairs: Vec::new(),
            bytes: 0,
            largest: 0,
            offered: 0,
        }
    }

    fn offer(&mut self, pair: Pair) {
        self.offered += 1;
        if self.request.sort_by == Field::Key && self.offered > self.limit {
            return;
        }
        self.bytes += pair.size();
        self.largest = self.largest.max(pair.size());
        if self.bytes > self.max_bytes {
            self.pairs = Vec::new();
            return;
        }
        self.pairs.push(pair);
        if self.pairs.len() / 2 >= self.limit {
            self.sort();
            self.bytes = self.pairs.iter().map(Pair::size).sum();
        }
    }

    fn sort(&mut self) {
        let Range {
            sort_by,
            is_descending,
            ..
        } = *self.request;
        if sort_by != Field::Key {
            self.pairs.sort_by(|a, b| match is_descending {
                true => field(b, sort_by).cmp(&field(a, sort_by)),
                false => field(a, sort_by).cmp(&field(b, sort_by)),
            });
        }
        self.pairs.truncate(self.limit);
    }

    /// Returns the pairs, and whether the limit has left out others.
    fn finish(mut self) -> Result<(Vec<Pair>, bool), Rejection> {
        if self.bytes > self.max_bytes {
            let most = self.largest.saturating_mul(self.limit as u64);
            return Err(Rejection::ReplyTooLarge {
                size: self.bytes.min(most.saturating_mul(2)),
                limit: self.max_bytes,
            });
        }
        self.sort();
        if self.request.content == Content::Keys {
            self.pairs.iter_mut().for_each(|it| it.value.clear());
        }
        Ok((self.pairs, self.offered > self.limit))
    }
}

/// The content of a [`Field`].
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Value<'a> {
    Number(i64),
    Bytes(&'a [u8]),
}

fn field(pair: &Pair, field: Field) -> Value<'_> {
    match field {
        Field::Key => Value::Bytes(&pair.key),
        Field::Value => Value::Bytes(&pair.value),
        Field::Version => Value::Number(pair.version.cast_signed()),
        Field::CreateRevision => Value::Number(pair.create_revision.cast_signed()),
        Field::Revision => Value::Number(pair.revision.cast_signed()),
        Field::Lease => Value::Number(pair.lease),
    }
}

fn passes(pair: &Pair, test: &Test) -> bool {
    let found: Ordering = match field(pair, test.field) {
        Value::Number(number) => number.cmp(&test.number),
        Value::Bytes(bytes) => bytes.cmp(&test.bytes),
    };
    compares(test.operator, found)
}
