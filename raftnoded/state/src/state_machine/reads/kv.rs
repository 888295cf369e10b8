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
//!
//! A listing has two halves. [`listed`] iterates over the live keys after the token of the request, and [`page()`] takes
//! as many as fit. The token for the next page holds the last key, so the member keeps nothing between two pages.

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

/// The first byte of a page token. The direction and the last key of the page follow it.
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

    // Load the records together, and keep those that the prefetch passes on. It may skip any key, so `None` does not mean
    // that the key is absent.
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
    let keys = listed(reader, list)?;
    page(list, keys, max_bytes, revision(reader)?, now)
}

/// Returns the keys that remain of a listing, with their values if it wants those.
pub(super) fn listed<'r>(
    reader: &'r dyn Reader,
    list: &List,
) -> Result<impl Iterator<Item = Result<(Bytes, Found), StoreError>> + use<'r>, StoreError> {
    let id = namespace::require(reader, &list.namespace)?.id;
    let keys = live(reader, id, remaining(list)?, list.reverse)?;

    // A short bitmap is listed like a value, so join its blocks if values are wanted.
    let has_values = !list.keys_only;
    Ok(keys.map(move |item| match item? {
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
    let read_if_live = move |scanned: Result<Record, EngineError>| {
        let (place, stored) = scanned?;
        let (_, key) = namespace::entry_key(&place)?;
        let found = Found::read(reader, Key::Entry(id, key), stored)?;

        let is_live = found.is_live(clock);
        Ok(is_live.then(|| (Bytes::copy_from_slice(key), found)))
    };

    // Skip the expired entries, but pass the errors on.
    let records = scan(reader, keys::entries(id, range), reverse);
    Ok(records.map(read_if_live).filter_map(Result::transpose))
}

/// Returns the maximum number of items in a page. A request that names no limit gets the highest one.
pub(crate) fn page_limit(requested: u32, highest: usize) -> usize {
    match requested as usize {
        0 => highest,
        limit => limit.min(highest),
    }
}

/// Returns the size of an entry in a reply, without its key: its value, or the description of its Bloom filter.
fn content_size(entry: &Entry) -> usize {
    let layers = entry
        .bloom
        .as_ref()
        .map(|bloom| size_of_val(&*bloom.layers));
    entry.value.len() + layers.unwrap_or(0)
}

/// Returns the first keys as a page, with their TTLs from `now` on. The page has a token only if more keys follow.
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
    let mut types = Vec::new();
    let mut bytes: usize = 0;
    let max_entries = page_limit(list.limit, MAX_PAGE);

    for item in keys {
        // Convert and measure the next key. Hold its error back, because that must not fail a page that is full without it.
        let converted = item.map(|(key, found)| {
            bytes += room_for(&found);
            let entry = match list.keys_only {
                true => found.listed(key, now),
                false => found.entry(key, false, now),
            };
            bytes += entry.key.len() + content_size(&entry);
            (entry, found.head.value_type)
        });

        // Leave the key to the next page if it does not fit. The first one always fits, so that the client makes progress.
        let is_full = reply.entries.len() >= max_entries || bytes > max_bytes;
        if is_full && let Some(last) = reply.entries.last() {
            reply.next = Some(page_after(&last.key, list.reverse));
            break;
        }

        let (entry, value_type) = converted?;
        reply.entries.push(entry);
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
    // A namespace knows its number of keys. That needs no scan, which would meet the locks, so check them here.
    let range = KeyRange::from(count);
    if range == KeyRange::ALL {
        require_unlocked(reader, &count.namespace, range)?;
        return Ok(usage::describe(reader, &count.namespace)?.keys);
    }

    // Any other range needs a scan. Decode each entry, because expired ones do not count.
    let id = namespace::require(reader, &count.namespace)?.id;
    let clock = clock(reader)?;
    let mut live_keys = 0;
    for scanned in scan(reader, keys::entries(id, range), false) {
        let (place, stored) = scanned?;
        let found = Found::read(reader, Key::decode(&place)?, stored)?;
        live_keys += u64::from(found.is_live(clock));
    }
    Ok(live_keys)
}

/// Returns the keys of a listing that its earlier pages have not passed. It decodes the token of [`page_after`].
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
