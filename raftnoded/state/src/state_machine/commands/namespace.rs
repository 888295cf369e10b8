//! Namespaces: separate key spaces, each with exact counts.
//!
//! A name leads to a record with an id, and the keys of entries start with the id. Deleting a
//! namespace removes its name and marks its id as dropped, in constant time. The leader then proposes
//! [`Upkeep::Reclaim`](crate::state_machine::Upkeep::Reclaim) until all entries are removed.

use std::ops::Bound;

use bytes::Bytes;
use common::types::{
    Change, CreateNamespace, DeleteNamespace, DeleteReply, EventKind, NamespaceInfo,
    NamespaceSettings, Rejection, SetNamespace,
};

use super::{expiry, parts};
use crate::{
    engine::{Batch, EngineError, RawKey, Reader},
    state_machine::{
        DEFAULT_NAMESPACE, KeyRange, StoreError,
        apply::Applier,
        cache, clock,
        collections::hash,
        erase, etcd, history,
        job::{Job, jobs},
        layout::{
            entry::Found,
            keys::{self, Key, NamespaceId},
            record::{self, DroppedRecord, NamespaceRecord},
        },
        quota::{self, Hidden},
        retry::recent,
        scan,
    },
};

const DEFAULT_ID: NamespaceId = 1;

/// Describes a namespace. A job counts only when it is complete.
fn info(name: &str, record: &NamespaceRecord, hidden: Hidden, jobs: &[Job]) -> NamespaceInfo {
    let job = jobs.iter().find(|job| job.id == record.id);
    let (keys, bytes) = job.map_or((0, 0), |job| job.growth);
    let before = |count: u64, growth: i64| count.saturating_add_signed(growth.saturating_neg());
    NamespaceInfo {
        name: name.to_owned(),
        id: record.id,
        create_revision: record.create_revision,
        keys: before(record.keys, keys).saturating_sub(hidden.keys),
        bytes: before(record.bytes, bytes).saturating_sub(hidden.bytes),
        settings: record.settings,
    }
}

/// Returns a namespace.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]
pub fn describe(reader: &dyn Reader, name: &str) -> Result<NamespaceInfo, StoreError> {
    let record = require(reader, name)?;
    let hidden = quota::hidden(reader, record.id, clock(reader)?, usize::MAX)?;
    Ok(info(name, &record, hidden, &jobs(reader)?))
}

/// Whether a namespace exists.
pub fn exists(reader: &dyn Reader, name: &str) -> Result<bool, EngineError> {
    find(reader, name).map(|found| found.is_some())
}

/// Returns all namespaces, ordered by name.
pub fn namespaces(reader: &dyn Reader) -> Result<Vec<NamespaceInfo>, EngineError> {
    let hidden = quota::all_hidden(reader, clock(reader)?)?;
    let (mut all, jobs) = (Vec::new(), jobs(reader)?);
    for found in scan(reader, keys::namespaces(), false) {
        let (key, value) = found?;
        let key = Key::decode(&key)?;
        let Key::Namespace(name) = key else {
            return Err(record::corrupt(key, "it is among the namespaces"));
        };
        let record: NamespaceRecord = record::decode(key, &value)?;
        let hidden = hidden.get(&record.id).copied().unwrap_or_default();
        all.push(info(name, &record, hidden, &jobs));
    }
    Ok(all)
}

/// Returns the namespaces that a recent revision has created.
pub fn created_by(reader: &dyn Reader, revision: u64) -> Result<Vec<String>, EngineError> {
    let mut names = Vec::new();
    for id in (DEFAULT_ID..next_id(reader)?).rev() {
        match by_id(reader, id)? {
            Some((name, space)) if space.create_revision == revision => names.push(name),
            Some((_, space)) if space.create_revision > revision => {}
            _ => break,
        }
    }
    Ok(names)
}

/// Whether entries of deleted namespaces are left, parts of deleted keys, or expired replies.
pub fn has_dropped(reader: &dyn Reader) -> Result<bool, EngineError> {
    let namespaces = scan(reader, keys::dropped(), false);
    let first = namespaces
        .chain(scan(reader, keys::dropped_parts(), false))
        .next();
    Ok(first.transpose()?.is_some() || recent::has_expired(reader)?)
}

pub(crate) fn initialize(batch: &mut Batch<'_>) {
    let next = record::encode_number(DEFAULT_ID + 1);
    batch.put(Key::NextNamespaceId.encode(), next);
    let record = NamespaceRecord {
        id: DEFAULT_ID,
        create_revision: 0,
        keys: 0,
        bytes: 0,
        settings: NamespaceSettings::default(),
        cache: None,
    };
    batch.put(Key::Name(DEFAULT_ID).encode(), DEFAULT_NAMESPACE.as_bytes());
    store(batch, DEFAULT_NAMESPACE, &record);
}

/// Returns the namespace `default` if it is empty, and no other one was ever created.
pub(crate) fn of_new_cluster(reader: &dyn Reader) -> Result<Option<NamespaceRecord>, EngineError> {
    let is_only = next_id(reader)? == DEFAULT_ID + 1;
    Ok(find(reader, DEFAULT_NAMESPACE)?.filter(|space| is_only && space.keys == 0))
}

fn next_id(reader: &dyn Reader) -> Result<NamespaceId, EngineError> {
    let key = Key::NextNamespaceId;
    let next = reader.get(&key.encode())?;
    let next = next.ok_or_else(|| record::corrupt(key, "the data was never initialized"))?;
    record::decode_number(key, &next)
}

pub(crate) fn find(
    reader: &dyn Reader,
    name: &str,
) -> Result<Option<NamespaceRecord>, EngineError> {
    let key = Key::Namespace(name);
    match reader.get(&key.encode())? {
        Some(bytes) => record::decode(key, &bytes).map(Some),
        None => Ok(None),
    }
}

pub(crate) fn require(reader: &dyn Reader, name: &str) -> Result<NamespaceRecord, StoreError> {
    find(reader, name)?.ok_or_else(|| not_found(name))
}

pub(crate) fn not_found(name: &str) -> StoreError {
    let namespace = name.to_owned();
    Rejection::NamespaceNotFound { namespace }.into()
}

/// Returns name and record of a namespace, unless it was deleted.
pub(crate) fn by_id(
    reader: &dyn Reader,
    id: NamespaceId,
) -> Result<Option<(String, NamespaceRecord)>, EngineError> {
    let key = Key::Name(id);
    let Some(name) = reader.get(&key.encode())? else {
        return Ok(None);
    };
    let name = String::from_utf8(name.to_vec())
        .map_err(|error| record::corrupt(key, error.to_string()))?;
    let record =
        find(reader, &name)?.ok_or_else(|| record::corrupt(key, "no namespace has the name"))?;
    Ok(Some((name, record)))
}

impl Applier<'_> {
    /// Like [`find`], but decodes the record once for consecutive writes to a namespace.
    pub(crate) fn namespace(&mut self, name: &str) -> Result<Option<NamespaceRecord>, EngineError> {
        if let Some((known, record)) = &self.decoded.namespace
            && known == name
        {
            return Ok(Some(record.clone()));
        }
        let found = find(&self.batch, name)?;
        self.decoded.namespace = found.clone().map(|record| (name.to_owned(), record));
        Ok(found)
    }

    pub(crate) fn store_namespace(&mut self, name: &str, record: &NamespaceRecord) {
        store(&mut self.batch, name, record);
        if let Some((known, decoded)) = &mut self.decoded.namespace
            && known == name
        {
            decoded.clone_from(record);
        }
    }
}

/// Writes a record to a batch that has no [`Applier`].
pub(crate) fn store(batch: &mut Batch<'_>, name: &str, record: &NamespaceRecord) {
    batch.put(Key::Namespace(name).encode(), record::encode(record));
}

/// Returns the record of a new namespace. It writes nothing; [`start`] does.
pub(crate) fn draft(
    applier: &Applier<'_>,
    settings: NamespaceSettings,
) -> Result<NamespaceRecord, StoreError> {
    let id = next_id(&applier.batch)?;
    if id == NamespaceId::MAX {
        return Err(Rejection::NamespacesExhausted.into());
    }
    Ok(NamespaceRecord {
        id,
        create_revision: applier.index,
        keys: 0,
        bytes: 0,
        settings,
        cache: None,
    })
}

/// Gives a new namespace its id and its history. The caller stores its record.
pub(crate) fn start(applier: &mut Applier<'_>, name: &str, space: &NamespaceRecord) {
    reserve_id(applier, name, space);
    history::limits::start(applier, space);
}

fn reserve_id(applier: &mut Applier<'_>, name: &str, space: &NamespaceRecord) {
    let next = record::encode_number(space.id + 1);
    applier.batch.put(Key::NextNamespaceId.encode(), next);
    applier
        .batch
        .put(Key::Name(space.id).encode(), name.as_bytes());
}

pub(crate) fn create(
    applier: &mut Applier<'_>,
    create: &CreateNamespace,
) -> Result<NamespaceInfo, StoreError> {
    let name = &create.name;
    if find(&applier.batch, name)?.is_some() {
        let namespace = name.clone();
        return Err(Rejection::NamespaceExists { namespace }.into());
    }
    let space = draft(applier, create.settings)?;
    start(applier, name, &space);
    applier.store_namespace(name, &space);
    Ok(info(name, &space, Hidden::default(), &[]))
}

pub(crate) fn set(
    applier: &mut Applier<'_>,
    set: &SetNamespace,
) -> Result<NamespaceInfo, StoreError> {
    let mut space = require(&applier.batch, &set.name)?;
    if let Change::Set(_) = set.default_ttl {
        applier.refuse_in_etcd(&set.name, space.id, "it has no default TTL")?;
    }
    let settings = &mut space.settings;
    set.max_keys.apply(&mut settings.max_keys);
    set.max_bytes.apply(&mut settings.max_bytes);
    set.max_value_bytes.apply(&mut settings.max_value_bytes);
    set.default_ttl.apply(&mut settings.default_ttl);
    applier.store_namespace(&set.name, &space);
    applier
        .grown_caches
        .extend(space.cache.as_ref().map(|_| space.id));
    let hidden = quota::hidden(&applier.batch, space.id, applier.clock, usize::MAX)?;
    Ok(info(&set.name, &space, hidden, &applier.jobs))
}

pub(crate) fn delete(
    applier: &mut Applier<'_>,
    delete: &DeleteNamespace,
) -> Result<DeleteReply, StoreError> {
    let name = &delete.name;
    let space = require(&applier.batch, name)?;
    applier.require_no_job(space.id)?;
    let hidden = quota::hidden(&applier.batch, space.id, applier.clock, usize::MAX)?;
    let keys = space.keys.saturating_sub(hidden.keys);
    if delete.only_if_empty && keys > 0 {
        let namespace = name.clone();
        return Err(Rejection::NamespaceNotEmpty { namespace, keys }.into());
    }
    applier.batch.delete(Key::Namespace(name).encode());
    applier.decoded.namespace = None;
    applier.batch.delete(Key::Name(space.id).encode());
    hash::forget_setting(applier, name)?;
    etcd::forget(applier, name);
    cache::forget(applier, name, &space);
    erase::note(applier, name, None)?;
    let nothing = RawKey::default();
    applier.emit(EventKind::NamespaceDeleted, name, nothing, None, None);
    applier.recorder.skip(space.id);
    if space.keys > 0 {
        store_dropped(&mut applier.batch, space.id, None);
    }
    Ok(DeleteReply {
        deleted: keys,
        revision: applier.index,
        previous: Vec::new(),
    })
}

/// Empties a namespace in constant time: it gets a new id, and the old one is dropped. Returns the number of
/// its keys.
pub(crate) fn replace(
    applier: &mut Applier<'_>,
    name: &str,
    old: &NamespaceRecord,
) -> Result<u64, StoreError> {
    applier.require_no_job(old.id)?;
    let hidden = quota::hidden(&applier.batch, old.id, applier.clock, usize::MAX)?;
    let mut new = NamespaceRecord {
        create_revision: old.create_revision,
        ..draft(applier, old.settings)?
    };
    new.cache = old
        .cache
        .as_ref()
        .map(|it| cache::clear(applier, it))
        .transpose()?;
    applier.batch.delete(Key::Name(old.id).encode());
    store_dropped(&mut applier.batch, old.id, None);
    reserve_id(applier, name, &new);
    applier.store_namespace(name, &new);
    history::limits::restart(applier, old.id, new.id)?;
    applier.skip_events();
    Ok(old.keys.saturating_sub(hidden.keys))
}

fn store_dropped(batch: &mut Batch<'_>, id: NamespaceId, reclaimed_to: Option<Bytes>) {
    let record = record::encode(&DroppedRecord { reclaimed_to });
    batch.put(Key::Dropped(id).encode(), record);
}

/// Removes entries of dropped namespaces and dropped parts, at most `limit`, lowest id
/// first. Also removes as many records of expired replies.
pub(crate) fn reclaim(applier: &mut Applier<'_>, limit: u32) -> Result<(), EngineError> {
    let dropped = scan(&applier.batch, keys::dropped(), false)
        .take(limit as usize)
        .collect::<Result<Vec<_>, _>>()?;
    let mut left = limit as usize;
    for (place, state) in &dropped {
        if left == 0 {
            break;
        }
        let key = Key::decode(place)?;
        let Key::Dropped(id) = key else {
            return Err(record::corrupt(key, "it is among the dropped namespaces"));
        };
        left -= reclaim_from(applier, id, record::decode(key, state)?, left)?;
    }
    parts::reclaim(applier, left)?;
    recent::reclaim(applier, limit as usize)
}

/// Like [`reclaim`]. Returns whether nothing is left.
pub(crate) fn reclaim_rest(applier: &mut Applier<'_>, limit: u32) -> Result<bool, EngineError> {
    reclaim(applier, limit)?;
    // The result must not depend on where the batch began.
    applier.store_clock();
    Ok(!has_dropped(&applier.batch)?)
}

/// Removes entries of one dropped namespace, and its mark if none are left. Returns their number.
fn reclaim_from(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    state: DroppedRecord,
    limit: usize,
) -> Result<usize, EngineError> {
    let (mut start, end) = keys::entries(id, KeyRange::ALL);
    if let Some(last) = state.reclaimed_to {
        start = Bound::Excluded(Key::Entry(id, &last).encode());
    }
    // One more than is removed, to learn whether more are left.
    let mut doomed = scan(&applier.batch, (start, end), false)
        .take(limit + 1)
        // Without the values, which may be large.
        .map(|found| {
            let (place, stored) = found?;
            let found = Found::read(&applier.batch, Key::decode(&place)?, stored)?;
            Ok::<_, EngineError>((place, found.head.life, found.parts_id()))
        })
        .collect::<Result<Vec<_>, _>>()?;
    let more = doomed.len() > limit;
    doomed.truncate(limit);
    match doomed.last() {
        Some((last, ..)) if more => {
            let (_, last) = entry_key(last)?;
            let last = Bytes::copy_from_slice(last);
            store_dropped(&mut applier.batch, id, Some(last));
        }
        _ => applier.batch.delete(Key::Dropped(id).encode()),
    }
    for (place, life, parts_id) in &doomed {
        let (_, key) = entry_key(place)?;
        expiry::untrack(applier, id, key, *life)?;
        if let Some(parts_id) = parts_id {
            parts::store_dropped(applier, *parts_id, None);
        }
        applier.batch.delete(place.clone());
    }
    Ok(doomed.len())
}

/// Returns the namespace and the user's key of an entry.
pub(crate) fn entry_key(place: &[u8]) -> Result<(NamespaceId, &[u8]), EngineError> {
    let decoded = Key::decode(place)?;
    let Key::Entry(id, key) = decoded else {
        return Err(record::corrupt(decoded, "it is among the entries"));
    };
    Ok((id, key))
}
