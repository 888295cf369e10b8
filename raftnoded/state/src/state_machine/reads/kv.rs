//! Reads of entries: get, list, count.
//!
//! A get takes two lookups: the name of the namespace gives its id, and the id with the key gives the entry. An entry
//! that can expire also needs the clock of the cluster, because it stays stored for a while after its end.
//!
//! | function | reads from | purpose |
//! | --- | --- | --- |
//! | [`get_live`] | the engine, while writes continue | A single get, without the cost of a view. |
//! | [`get`] | a view | The same, also for the values that take several records. |
//! | [`get_many`] | a view | Several gets, whose lookups are prefetched together. |
//!
//! Whether an entry has expired depends only on the stored clock. The argument `now` is used only for the TTL in the reply.

use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use common::{
    json::Fields,
    protocol::{End, TypedPage},
    types::{CollectionKind, Count, Entry, Get, List, ListReply, MAX_GET_KEYS, Rejection},
};
use raftnoded_base::engine::{Batch, Engine, EngineError, Reader, Record, Slice};
use raftnoded_base::limits::MAX_PAGE;

use super::{filter, usage};
use crate::state_machine::context::elements::State;
use crate::state_machine::context::locks::{require_unlocked, respecting_locks};
use crate::state_machine::context::meter::{Meter, check_reply};
use crate::state_machine::context::{bits, lookup};
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::globals::{clock, revision};
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::layout::record::scan;
use crate::state_machine::layout::{collection, namespace};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// The format of page tokens: this byte, the direction, and the last key of the page.
const TOKEN_FORM: u8 = 1;

/// Returns an entry, with its TTL from `now` on.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`], [`Rejection::NoValue`]
pub fn get(reader: &dyn Reader, get: &Get, now: u64) -> Result<Option<Entry>, StoreError> {
    let Some(found) = find(reader, get)? else {
        return Ok(None);
    };

    // Look up the clock only if the key can expire. Most keys cannot.
    match found.expires() {
        Some(end) if end <= clock(reader)? => Ok(None),
        _ => with_value(reader, &found, get, now).map(Some),
    }
}

/// Like [`get`], but without a view, so writes may be applied between its lookups.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]. A large hash or a bitmap gives [`Rejection::NoValue`], because reading its several
/// records needs a view.
pub fn get_live(engine: &dyn Engine, get: &Get, now: u64) -> Result<Option<Entry>, StoreError> {
    // One check of the locks is enough. A large change that starts after it is later than the revision of the read, like
    // any concurrent write.
    require_unlocked(engine, &get.namespace, KeyRange::of_key(&get.key))?;

    let Some(found) = find(engine, get)? else {
        return Ok(None);
    };

    match found.expires() {
        // The entry looks expired, but a write may have renewed it between the lookups of the entry and the clock. So
        // read it again from a view, in which both are from the same moment.
        Some(end) if end <= clock(engine)? => {
            respecting_locks(&*engine.snapshot(), |state| self::get(state, get, now))
        }
        _ => {
            // Refuse an entry that has parts instead of a value.
            found.value(&get.namespace, &get.key)?;
            Ok(Some(found.entry(get.key.clone(), false, now)))
        }
    }
}

/// Returns the entries of the first keys: as many as fit in `max_bytes`, at most [`MAX_GET_KEYS`], and at least
/// one. In a missing namespace, no key exists.
pub fn get_many(
    reader: &dyn Reader,
    keys: &[Get],
    max_bytes: u64,
    now: u64,
) -> Result<Vec<Option<Entry>>, EngineError> {
    let clock = clock(reader)?;
    let keys = &keys[..keys.len().min(MAX_GET_KEYS)];

    // The prefetch finds most records of a large namespace. They need no second lookup.
    let mut batch = Batch::new(reader);
    let mut prefetched = vec![None; keys.len()];
    let names = keys.iter().map(|get| Some((&*get.namespace, &*get.key)));
    lookup::prepare(&mut batch, names, &mut |position, stored| {
        prefetched[position] = Some(Slice::clone(stored));
    });

    let reader = &batch;
    let mut entries = Vec::with_capacity(keys.len().min(MAX_PAGE));
    let mut bytes = 0;
    let mut last_namespace: Option<(&str, Option<NamespaceId>)> = None;
    for (get, stored) in keys.iter().zip(prefetched) {
        // Consecutive keys are usually in the same namespace, so look it up only when it changes.
        let id = match last_namespace {
            Some((name, id)) if name == get.namespace => id,
            _ => namespace::find(reader, &get.namespace)?.map(|space| space.id),
        };
        last_namespace = Some((&get.namespace, id));

        let found = match (id.map(|id| Key::Entry(id, &get.key)), stored) {
            (Some(key), Some(stored)) => Some(Found::read(reader, key, stored)?),
            (Some(key), None) => Found::get(reader, key)?,
            (None, _) => None,
        };
        let entry = match &found {
            Some(found) if found.is_live(clock) => Some(filter::answer(reader, found, get, now)?),
            _ => None,
        };

        // Stop before the reply gets too large. The first entry always fits, so that the client makes progress.
        bytes += entry.as_ref().map_or(0, content_size) as u64;
        if bytes > max_bytes && !entries.is_empty() {
            break;
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Returns whether a key is stored. It may have expired.
pub fn has_key(reader: &dyn Reader, namespace: &str, key: &[u8]) -> Result<bool, EngineError> {
    match namespace::find(reader, namespace)? {
        Some(space) => Ok(reader.get(&Key::Entry(space.id, key).encode())?.is_some()),
        None => Ok(false),
    }
}

/// Returns the entry of a get, even if it has expired.
fn find(reader: &dyn Reader, get: &Get) -> Result<Option<Found>, StoreError> {
    let id = namespace::require(reader, &get.namespace)?.id;
    Ok(Found::get(reader, Key::Entry(id, &get.key))?)
}

/// Returns a page of entries with at most `max_bytes` of keys and values, but at least one entry.
/// It has the types of their values, and their TTLs are from `now` on.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]; [`Rejection::InvalidPage`] if the token is from a listing in the
/// other direction.
pub fn list_typed(
    reader: &dyn Reader,
    list: &List,
    max_bytes: usize,
    now: u64,
) -> Result<TypedPage, StoreError> {
    page(
        list,
        listed(reader, list)?,
        max_bytes,
        revision(reader)?,
        now,
    )
}

/// Returns the keys that remain of a listing, with their values if it wants those.
pub(super) fn listed<'r>(
    reader: &'r dyn Reader,
    list: &List,
) -> Result<impl Iterator<Item = Result<(Bytes, Found), StoreError>> + use<'r>, StoreError> {
    let id = namespace::require(reader, &list.namespace)?.id;
    let keys = live(reader, id, remaining(list)?, list.reverse)?;

    let has_values = !list.keys_only;
    Ok(keys.map(move |found| match found? {
        (key, found) if has_values => Ok((key, bits::joined(reader, found)?)),
        without_value => Ok(without_value),
    }))
}

/// Returns the keys of a range that have not expired, with their records.
pub(crate) fn live<'r>(
    reader: &'r dyn Reader,
    id: NamespaceId,
    range: KeyRange<'_>,
    reverse: bool,
) -> Result<impl Iterator<Item = Result<(Bytes, Found), StoreError>> + use<'r>, StoreError> {
    let clock = clock(reader)?;
    let read = move |found: Result<Record, EngineError>| {
        let (place, stored) = found?;
        let (_, key) = namespace::entry_key(&place)?;
        let found = Found::read(reader, Key::Entry(id, key), stored)?;
        Ok(found
            .is_live(clock)
            .then(|| (Bytes::copy_from_slice(key), found)))
    };
    let stored = scan(reader, keys::entries(id, range), reverse);
    Ok(stored.map(read).filter_map(Result::transpose))
}

/// Returns the maximum number of items in a page. A request that names no limit gets the highest one.
pub(crate) fn page_limit(requested: u32, highest: usize) -> usize {
    match requested as usize {
        0 => highest,
        limit => limit.min(highest),
    }
}

/// Returns the size of an entry in a reply, without its key.
fn content_size(entry: &Entry) -> usize {
    let layers = entry
        .bloom
        .as_ref()
        .map(|bloom| size_of_val(&*bloom.layers));
    entry.value.len() + layers.unwrap_or(0)
}

/// Returns the first keys as a page, with their TTLs from `now` on.
pub fn page(
    list: &List,
    keys: impl Iterator<Item = Result<(Bytes, Found), StoreError>>,
    max_bytes: usize,
    revision: u64,
    now: u64,
) -> Result<TypedPage, StoreError> {
    page_with_room(list, keys, |_| 0, max_bytes, revision, now)
}

/// Like [`page`], but `room_for` sees each key, and returns the further bytes that the caller will add for it.
pub(super) fn page_with_room(
    list: &List,
    keys: impl Iterator<Item = Result<(Bytes, Found), StoreError>>,
    mut room_for: impl FnMut(&Found) -> usize,
    max_bytes: usize,
    revision: u64,
    now: u64,
) -> Result<TypedPage, StoreError> {
    let mut reply = ListReply {
        entries: Vec::new(),
        next: None,
        revision,
        staleness: None,
    };
    let (mut types, mut bytes) = (Vec::new(), 0);
    let size = |entry: &Entry| entry.key.len() + content_size(entry);
    for found in keys {
        let value_type = found.as_ref().ok().and_then(|(_, it)| it.head.value_type);
        bytes += found.as_ref().map_or(0, |(_, found)| room_for(found));
        let entry = found.map(|(key, found)| match list.keys_only {
            true => found.listed(key, now),
            false => found.entry(key, false, now),
        });
        bytes += entry.as_ref().map_or(0, size);
        if let Some(last) = reply.entries.last()
            && (reply.entries.len() >= page_limit(list.limit, MAX_PAGE) || bytes > max_bytes)
        {
            reply.next = Some(page_after(&last.key, list.reverse));
            break;
        }
        reply.entries.push(entry?);
        types.push(value_type);
    }
    Ok(TypedPage { page: reply, types })
}

/// Returns the token with which a listing continues after a key.
pub fn page_after(key: &[u8], is_reverse: bool) -> Bytes {
    [&[TOKEN_FORM, u8::from(is_reverse)], key].concat().into()
}

/// Counts keys. Without a prefix, the cost is constant.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]
pub fn count(reader: &dyn Reader, count: &Count) -> Result<u64, StoreError> {
    let range = KeyRange::from(count);
    if range == KeyRange::ALL {
        require_unlocked(reader, &count.namespace, range)?;
        return Ok(usage::describe(reader, &count.namespace)?.keys);
    }
    let id = namespace::require(reader, &count.namespace)?.id;
    let clock = clock(reader)?;
    let mut keys = 0;
    for found in scan(reader, keys::entries(id, range), false) {
        let (place, stored) = found?;
        let found = Found::read(reader, Key::decode(&place)?, stored)?;
        keys += u64::from(found.is_live(clock));
    }
    Ok(keys)
}

/// Returns the keys of a listing that its earlier pages have not passed.
pub(crate) fn remaining(list: &List) -> Result<KeyRange<'_>, Rejection> {
    let range = KeyRange::from(list);
    match list.page.as_deref() {
        None => Ok(range),
        Some([TOKEN_FORM, reverse, last @ ..]) if *reverse == u8::from(list.reverse) => {
            Ok(match list.reverse {
                true => range.within(Unbounded, Excluded(last)),
                false => range.within(Excluded(last), Unbounded),
            })
        }
        Some(_) => Err(Rejection::InvalidPage),
    }
}

/// Returns an entry for a get, with its TTL from `now` on. The value of a large hash is its JSON.
///
/// # Errors
/// [`Rejection::NoValue`], [`Rejection::ReplyTooLarge`]
pub(crate) fn with_value(
    reader: &dyn Reader,
    found: &Found,
    get: &Get,
    now: u64,
) -> Result<Entry, StoreError> {
    // The value of a bitmap is joined from its blocks.
    if let Some(bitmap) = bits::entry(reader, found, &get.key, now)? {
        return Ok(bitmap);
    }

    // An ordinary value is in the record. Bloom filters and collections other than hashes have none, and are refused.
    let entry = found.entry(get.key.clone(), false, now);
    if !entry::is_large_hash(found) {
        found.value(&get.namespace, &get.key)?;
        return Ok(entry);
    }

    let value = json_of_hash(reader, found)?;
    Ok(Entry {
        size: value.len() as u64,
        value,
        ..entry
    })
}

/// Returns the fields of a large hash as a JSON object.
fn json_of_hash(reader: &dyn Reader, found: &Found) -> Result<Bytes, StoreError> {
    check_reply(found.size())?;

    let meter = Meter::default();
    let hash = State::new(reader, 0, &meter).elements(Some(found), CollectionKind::Hash)?;
    let elements = hash.collect(hash.all(End::Front))?;

    let fields = elements.into_iter().filter_map(|element| {
        let name = element.name().to_vec();
        let value = collection::value_of(element)?;
        Some((name, value.into()))
    });
    Ok(Bytes::from(Fields(fields.collect()).to_json()))
}
