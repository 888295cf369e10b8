//! Reads of a [history](crate::state_machine::derived::history).
//!
//! A past state is the current one without the entries that were written later, and with those that they replaced.
//!
//! | file | job |
//! | --- | --- |
//! | [`changes`] | Lists changes, for users and for watches. |
//! | [`bitmaps`] | Gives the events of bitmaps their values. |
//! | [`sieve`] | Finds the changes of many watches with one scan. |
//! | [`diff`] | Compares two states. |
//! | [`selection`] | Tells which changes a listing, a diff or an undo covers. |
//! | [`moment`] | Finds the revision of a time. |
//! | [`values`] | Reads replaced entries, also those whose value an undo has taken back. |

pub(crate) mod bitmaps;
pub(crate) mod changes;
pub(crate) mod diff;
pub(crate) mod moment;
pub(crate) mod selection;
pub(crate) mod sieve;
pub(crate) mod values;

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    protocol::TypedPage,
    types::{BloomBlock, Count, ElementPage, Entry, Get, List, Moment, ReadBlocks},
};
use raftnoded_base::engine::{Batch, EngineError, Reader, Slice};
use raftnoded_base::limits::MAX_PAGE;

use super::{filter, kv};
use crate::state_machine::context::{bits, locks::require_unlocked};
use crate::state_machine::derived::history::log::{CONTINUE, Log, Old, STOP, stop_if};
use crate::state_machine::layout::entry::{Found, not_a_filter};
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, EntryHead, Life, scan};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;
use values::Values;

/// A namespace after a revision.
pub struct Past<'a> {
    log: Log<'a>,
    revision: u64,
}

impl<'a> Past<'a> {
    /// Finds a past state of a namespace. `now_ms` is today's date.
    ///
    /// # Errors
    /// [`Error::NoHistory`](common::Error::NoHistory), [`Error::RevisionUnavailable`](common::Error::RevisionUnavailable),
    /// or the namespace does not exist.
    pub fn new(
        view: &'a dyn Reader,
        namespace: &'a str,
        moment: Moment,
        now_ms: u64,
    ) -> Result<Self, StoreError> {
        let log = Log::of_view(view, namespace)?;
        let revision = moment::revision_at(&log, moment, now_ms)?;
        Ok(Self { log, revision })
    }

    /// Finds the state after a revision, in a batch that has the state at `newest`.
    pub(crate) fn within(
        batch: &'a dyn Reader,
        namespace: &'a str,
        revision: u64,
        newest: u64,
    ) -> Result<Self, StoreError> {
        let log = Log::open(batch, namespace, newest)?;
        log.check_state(revision)?;
        Ok(Self { log, revision })
    }

    /// Hides the values that have moved to keys which a user may not read.
    #[must_use]
    pub fn seen_by(mut self, user: u64) -> Self {
        self.log.viewer = user;
        self
    }

    /// Calls `visit` once for each change that a read may scan, until it fails.
    pub(crate) fn for_each_later_change(
        &self,
        visit: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut result = Ok(());
        self.log.after(self.revision, |_| {
            result = visit();
            stop_if(result.is_err())
        })?;
        result
    }

    /// Returns the revision of the state.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    fn place<'k>(&self, key: &'k [u8]) -> Key<'k> {
        Key::Entry(self.log.space.id, key)
    }

    /// Whether a current entry is part of this state.
    fn has(&self, key: &[u8], stored: &[u8]) -> Result<bool, EngineError> {
        Ok(record::decode_entry(self.place(key), stored)?.0.revision <= self.revision)
    }

    /// Returns the record of a key, and the revision that has replaced it unless it is still current.
    fn find(&self, key: &[u8]) -> Result<Option<(Slice, Option<u64>)>, EngineError> {
        let reader = self.log.reader;
        if let Some(stored) = reader.get(&self.place(key).encode())?
            && self.has(key, &stored)?
        {
            return Ok(Some((stored, None)));
        }
        let mut old = None;
        self.log.after(self.revision, |change| {
            if change.key != key {
                return CONTINUE;
            }
            old = change.old.map(|old| (old, change.head.revision));
            STOP
        })?;
        let Some((old, revision)) = old else {
            return Ok(None);
        };
        let stored = Values::new(&self.log, [(key, old)])?.read(key, old)?;
        Ok(Some((stored, Some(revision))))
    }

    /// Calls `read` with a state in which a key has the collection or Bloom filter of this one. Returns `None` if the key
    /// did not exist.
    fn read_parts<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&dyn Reader) -> Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        let reader = self.log.reader;
        let (stored, revision) = match self.find(key)? {
            None => return Ok(None),
            Some((_, None)) => return read(reader).map(Some),
            Some((stored, Some(revision))) => (stored, revision),
        };
        let kept = self.log.history.kept.find(reader, revision, &stored)?;
        if kept.is_none_or(|it| it.entry != stored) {
            return Err(self.not_kept(key, &stored));
        }
        let (head, value) = record::decode_entry(self.place(key), &stored)?;
        // A past state also shows a key that would have expired by now.
        let life = Life::Forever;
        let entry = record::encode_entry(&EntryHead { life, ..head }, value);
        let mut state = Batch::new(reader);
        state.put(self.place(key).encode(), entry);
        read(&state).map(Some)
    }

    fn not_kept(&self, key: &[u8], stored: &[u8]) -> StoreError {
        match record::decode_entry(self.place(key), stored) {
            Ok((head, _)) => self.log.not_kept(key, head.revision),
            Err(error) => error.into(),
        }
    }

    /// Returns the record of a key.
    pub(crate) fn record(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        Ok(self.find(key)?.map(|(stored, _)| stored))
    }

    /// Fails with [`Error::ValueNotKept`](common::Error::ValueNotKept) if a record of this state lacks its value.
    pub(crate) fn require_value(&self, key: &[u8], stored: &[u8]) -> Result<(), StoreError> {
        match record::is_brief(stored) {
            true => Err(self.not_kept(key, stored)),
            false => Ok(()),
        }
    }

    fn read(&self, key: &[u8], stored: Slice, keys_only: bool) -> Result<Found, StoreError> {
        let found = Found::read(self.log.reader, self.place(key), stored)?;
        if keys_only {
            return Ok(found);
        }
        self.require_value(key, &found.stored)?;
        // A short bitmap with blocks is the current one.
        Ok(bits::joined(self.log.reader, found)?)
    }

    /// Returns an entry, with its TTL from `now` on.
    ///
    /// # Errors
    /// [`Error::ValueNotKept`](common::Error::ValueNotKept), or the key is a Bloom filter or a collection.
    pub fn get(&self, get: &Get, now: u64) -> Result<Option<Entry>, StoreError> {
        let Some(stored) = self.record(&get.key)? else {
            return Ok(None);
        };
        let found = self.read(&get.key, stored, false)?;
        found.value(&get.namespace, &get.key)?;
        Ok(Some(found.entry(get.key.clone(), false, now)))
    }

    /// Returns blocks of a Bloom filter that has not changed since, except by a delete or an overwrite.
    ///
    /// # Errors
    /// [`Error::ValueNotKept`](common::Error::ValueNotKept), or the key is no Bloom filter.
    pub fn read_blocks(
        &self,
        read: &ReadBlocks,
        max_bytes: usize,
    ) -> Result<Vec<BloomBlock>, StoreError> {
        let blocks = self.read_parts(&read.key, |state| {
            filter::read_blocks(state, read, max_bytes)
        })?;
        blocks.ok_or_else(|| not_a_filter(&read.namespace, &read.key).into())
    }

    /// Returns a page of a collection that has not changed since, except by a delete or an overwrite.
    ///
    /// # Errors
    /// [`Error::ValueNotKept`](common::Error::ValueNotKept), or the token is from another collection.
    pub fn read_collection(
        &self,
        key: &Bytes,
        read: impl FnOnce(&dyn Reader) -> Result<ElementPage, StoreError>,
    ) -> Result<ElementPage, StoreError> {
        Ok(self.read_parts(key, read)?.unwrap_or_default())
    }

    /// Counts keys.
    pub fn count(&self, count: &Count) -> Result<u64, EngineError> {
        let Log { reader, space, .. } = &self.log;
        let range = KeyRange::from(count);
        require_unlocked(*reader, self.log.name, range)?;
        let keys = match range == KeyRange::ALL {
            true => space.keys,
            false => {
                let mut current = scan(*reader, keys::entries(space.id, range), false);
                current.try_fold(0, |keys, found| found.map(|_| keys + 1))?
            }
        };
        self.count_given(range, keys)
    }

    /// Counts the keys of a range that has `keys` now.
    pub(crate) fn count_given(&self, range: KeyRange<'_>, keys: u64) -> Result<u64, EngineError> {
        Ok(keys.saturating_add_signed(-self.growth(range)?))
    }

    /// Returns how many more keys a range has now.
    pub(crate) fn growth(&self, range: KeyRange<'_>) -> Result<i64, EngineError> {
        let mut growth = 0;
        self.log.after(self.revision, |change| {
            if range.contains(change.key) {
                growth +=
                    i64::from(change.head.key_exists_after()) - i64::from(change.old.is_some());
            }
            CONTINUE
        })?;
        Ok(growth)
    }

    /// Returns a page, like [`kv::list_typed`].
    ///
    /// # Errors
    /// [`Error::ValueNotKept`](common::Error::ValueNotKept), or the token is from another listing.
    pub fn list(&self, list: &List, max_bytes: usize, now: u64) -> Result<TypedPage, StoreError> {
        // One more than fits, to learn whether a page follows.
        let most = kv::page_limit(list.limit, MAX_PAGE) + 1;
        let records = self.records(kv::remaining(list)?, list.reverse, most)?;
        let keys = records.map(|record| {
            let (key, stored) = record?;
            let found = self.read(&key, stored, list.keys_only)?;
            Ok((key, found))
        });
        kv::page(list, keys, max_bytes, self.revision, now)
    }

    /// Returns the first keys of a range with their records, at most `most`.
    pub(crate) fn records<'s>(
        &'s self,
        range: KeyRange<'_>,
        reverse: bool,
        most: usize,
    ) -> Result<impl Iterator<Item = Result<(Bytes, Slice), EngineError>> + use<'s, 'a>, EngineError>
    {
        let (reader, id) = (self.log.reader, self.log.space.id);
        let earlier = self.first_replaced(range, reverse, most)?;
        let mut values = Values::new(&self.log, earlier.iter().map(|(key, old)| (&key[..], *old)))?;
        let mut earlier = earlier.into_iter().peekable();
        let mut current = scan(reader, keys::entries(id, range), reverse).peekable();
        let mut next = move || loop {
            let is_first = |(key, _): &(Vec<u8>, Old)| match current.peek() {
                Some(Ok((place, _))) => (key[..] < place[Key::ENTRY_PREFIX..]) != reverse,
                Some(Err(_)) => false,
                None => true,
            };
            if let Some((key, old)) = earlier.next_if(is_first) {
                let stored = values.read(&key, old)?;
                return Ok(Some((Bytes::from(key), stored)));
            }
            let Some((place, stored)) = current.next().transpose()? else {
                return Ok(None);
            };
            let (_, key) = namespace::entry_key(&place)?;
            if self.has(key, &stored)? {
                return Ok(Some((Bytes::copy_from_slice(key), stored)));
            }
        };
        Ok(std::iter::from_fn(move || next().transpose()).take(most))
    }

    /// Returns the first replaced entries of this state in the order of a listing, at most `most`.
    fn first_replaced(
        &self,
        range: KeyRange<'_>,
        reverse: bool,
        most: usize,
    ) -> Result<Vec<(Vec<u8>, Old)>, EngineError> {
        let mut first = BTreeMap::<Vec<u8>, Old>::new();
        self.log.after(self.revision, |change| {
            // The entry that a later change replaced is part of this state, unless it was written later, too.
            let is_wanted = change.head.old_revision <= self.revision && range.contains(change.key);
            let Some(old) = change.old.filter(|_| is_wanted) else {
                return CONTINUE;
            };
            if first.len() >= most {
                let last = if reverse {
                    first.first_entry()
                } else {
                    first.last_entry()
                };
                match last {
                    Some(last) if (change.key < &last.key()[..]) != reverse => last.remove(),
                    _ => return CONTINUE,
                };
            }
            first.insert(change.key.to_vec(), old);
            CONTINUE
        })?;
        let mut first: Vec<_> = first.into_iter().collect();
        if reverse {
            first.reverse();
        }
        Ok(first)
    }
}
