//! Finds the records of namespaces.

use bytes::Bytes;
use common::types::{FeatureLevel, NamespaceSettings, Rejection};
use raftnoded_base::engine::{Batch, EngineError, Reader};
use raftnoded_base::limits::MANY_KEYS;

use super::{
    feature::Feature,
    keys::{Key, NamespaceId},
    record::{self, DroppedRecord, NamespaceRecord},
};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// The namespace that exists from the start.
pub const DEFAULT_NAMESPACE: &str = "default";

const DEFAULT_ID: NamespaceId = 1;

/// Whether a namespace exists.
pub fn exists(reader: &dyn Reader, name: &str) -> Result<bool, EngineError> {
    find(reader, name).map(|found| found.is_some())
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

pub(crate) fn initialize(batch: &mut Batch<'_>) {
    let record = NamespaceRecord {
        id: DEFAULT_ID,
        create_revision: 0,
        keys: 0,
        bytes: 0,
        settings: NamespaceSettings::default(),
        cache: None,
    };
    reserve_id(batch, DEFAULT_NAMESPACE, &record);
    store(batch, DEFAULT_NAMESPACE, &record);
}

/// Returns the namespace `default` if it is empty, and no other one was ever created.
pub(crate) fn of_new_cluster(reader: &dyn Reader) -> Result<Option<NamespaceRecord>, EngineError> {
    let is_only = next_id(reader)? == DEFAULT_ID + 1;
    Ok(find(reader, DEFAULT_NAMESPACE)?.filter(|space| is_only && space.keys == 0))
}

pub(crate) fn next_id(reader: &dyn Reader) -> Result<NamespaceId, EngineError> {
    let key = Key::NextNamespaceId;
    record::find(reader, key)?.ok_or_else(|| record::corrupt(key, "the data was never initialized"))
}

pub(crate) fn find(
    reader: &dyn Reader,
    name: &str,
) -> Result<Option<NamespaceRecord>, EngineError> {
    record::find(reader, Key::Namespace(name))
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

/// Writes a record. A command uses `Store::store_namespace` instead, which also updates its decoded copy.
pub(crate) fn store(batch: &mut Batch<'_>, name: &str, record: &NamespaceRecord) {
    record::put(batch, Key::Namespace(name), record);
}

pub(crate) fn reserve_id(batch: &mut Batch<'_>, name: &str, space: &NamespaceRecord) {
    record::put(batch, Key::NextNamespaceId, &(space.id + 1));
    batch.put(Key::Name(space.id).encode(), name.as_bytes());
}

pub(crate) fn store_dropped(batch: &mut Batch<'_>, id: NamespaceId, reclaimed_to: Option<Bytes>) {
    record::put(batch, Key::Dropped(id), &DroppedRecord { reclaimed_to });
}

/// Returns the namespace and the user's key of an entry.
pub(crate) fn entry_key(place: &[u8]) -> Result<(NamespaceId, &[u8]), EngineError> {
    let decoded = Key::decode(place)?;
    let Key::Entry(id, key) = decoded else {
        return Err(record::corrupt(decoded, "it is among the entries"));
    };
    Ok((id, key))
}

/// Whether a delete may leave the entries to upkeep, because it deletes all of very many. It does
/// unless a history keeps them.
pub(crate) fn is_replaced_by(
    level: FeatureLevel,
    range: KeyRange<'_>,
    space: &NamespaceRecord,
) -> bool {
    Feature::FastClear.at_level(level) && range == KeyRange::ALL && space.keys > MANY_KEYS
}
