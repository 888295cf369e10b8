//! Hashes. A hash is a JSON value while it can be, because released programs read and watch it as one.
//!
//! With [`Feature::Collections`], it becomes a collection when it would exceed the maximum size of a value, or when it
//! has more than [`MANY_FIELDS`] in a namespace with large hashes. It stays one until it is empty.

use bytes::Bytes;
use common::{
    json::Fields,
    protocol::SetLargeHashes,
    types::{CollectionKind, Element, Lifetime, Rejection, ValueType},
};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{FIELDS_WORK, MANY_FIELDS};

use super::{
    metered, set,
    writer::{Target, Writer},
};
use crate::state_machine::commands::delete;
use crate::state_machine::commands::put::{self, check_size};
use crate::state_machine::context::{lookup, meter::Meter};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{collection, entry, keys::Key, namespace};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::{Store, write::Content};

/// The fields of a hash in either form.
pub trait Hash {
    fn get(&self, name: &Bytes) -> Result<Option<Bytes>, StoreError>;

    /// Returns whether the field is new.
    fn set(&mut self, name: &Bytes, value: Bytes) -> Result<bool, StoreError>;

    /// Returns the number of fields that existed.
    fn remove(&mut self, names: &[Bytes]) -> Result<u64, StoreError>;
}

/// The fields of a value, and whether they have changed.
struct Parsed(Fields, bool);

impl Hash for Parsed {
    fn get(&self, name: &Bytes) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.0.get(&name[..]).cloned().map(Bytes::from))
    }

    fn set(&mut self, name: &Bytes, value: Bytes) -> Result<bool, StoreError> {
        self.1 = true;
        Ok(self.0.0.insert(name.to_vec(), value.to_vec()).is_none())
    }

    fn remove(&mut self, names: &[Bytes]) -> Result<u64, StoreError> {
        let removed = names
            .iter()
            .filter(|name| self.0.0.remove(&name[..]).is_some());
        let removed = removed.count() as u64;
        self.1 |= removed > 0;
        Ok(removed)
    }
}

impl Hash for Writer<'_, '_> {
    fn get(&self, name: &Bytes) -> Result<Option<Bytes>, StoreError> {
        Ok(self.read().named(name)?.and_then(collection::value_of))
    }

    fn set(&mut self, name: &Bytes, value: Bytes) -> Result<bool, StoreError> {
        Writer::set(self, &Element::Field(name.clone(), value))
    }

    fn remove(&mut self, names: &[Bytes]) -> Result<u64, StoreError> {
        set::remove(self, names)
    }
}

fn target<'a>(meter: &'a Meter, namespace: &'a str, key: &'a Bytes) -> Target<'a> {
    Target {
        meter,
        namespace,
        key,
        kind: CollectionKind::Hash,
    }
}

/// Changes the fields of a key. It keeps its expiry, and is deleted with its last field.
pub(crate) fn change<T>(
    store: &mut Store<'_>,
    namespace: &str,
    key: &Bytes,
    change: impl FnOnce(&mut dyn Hash) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let found = lookup::with_value(store, namespace, key)?;
    if found.as_ref().is_some_and(entry::is_large_hash) {
        return metered(store, |store, meter| {
            target(meter, namespace, key).change(store, |hash| change(hash))
        });
    }
    let old = found
        .as_ref()
        .map(|it| it.value(namespace, key))
        .transpose()?;
    let before = old.map_or(0, <[u8]>::len) as u64;
    let mut parsed = Parsed(parse(store, namespace, key, old)?, false);
    let result = change(&mut parsed)?;
    if let Parsed(fields, true) = parsed {
        save(store, namespace, key, fields, before)?;
    }
    Ok(result)
}

/// Returns the fields of a value, and counts the work. A missing value has none.
pub(crate) fn parse(
    store: &Store<'_>,
    namespace: &str,
    key: &Bytes,
    value: Option<&[u8]>,
) -> Result<Fields, StoreError> {
    store.charge(value.map_or(0, <[u8]>::len) as u64 * FIELDS_WORK)?;
    let fields = value.map_or_else(|| Some(Fields::default()), Fields::parse);
    Ok(fields.ok_or_else(|| Rejection::NoFields {
        namespace: namespace.to_owned(),
        key: key.clone(),
    })?)
}

/// Stores fields instead of a value of `before` bytes.
fn save(
    store: &mut Store<'_>,
    namespace: &str,
    key: &Bytes,
    fields: Fields,
    before: u64,
) -> Result<(), StoreError> {
    if fields.0.is_empty() {
        return delete::one(store, namespace, key);
    }
    let json = fields.to_json();
    let fits = check_size(json.len() as u64, before, store.policy.max_value_bytes);
    let has_many = fields.0.len() > MANY_FIELDS;
    if !store.has(Feature::Collections)
        || (fits.is_ok() && !(has_many && has_setting(&store.batch, namespace)?))
    {
        fits?;
        let content = Content::Value(Some(ValueType::Hash));
        return put::keep(store, namespace, key, json.into(), content).map(drop);
    }
    metered(store, |store, meter| {
        let mut hash = Writer::replacing(store, target(meter, namespace, key))?;
        for (name, value) in fields.0 {
            hash.insert(&Element::Field(name.into(), value.into()))?;
        }
        hash.finish(Lifetime::Keep)
    })
}

/// Returns whether a namespace has large hashes. It need not exist.
pub(crate) fn has_setting(reader: &dyn Reader, namespace: &str) -> Result<bool, EngineError> {
    Ok(reader.get(&Key::LargeHashes(namespace).encode())?.is_some())
}

/// Returns whether the hashes of a namespace become collections when they have many fields.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`]
pub fn has_large_hashes(reader: &dyn Reader, namespace: &str) -> Result<bool, StoreError> {
    namespace::require(reader, namespace)?;
    Ok(has_setting(reader, namespace)?)
}

pub(crate) fn set_large(store: &mut Store<'_>, set: &SetLargeHashes) -> Result<(), StoreError> {
    namespace::require(&store.batch, &set.namespace)?;
    let place = Key::LargeHashes(&set.namespace).encode();
    match set.is_on {
        true => store.batch.put(place, &[][..]),
        false => store.batch.delete(place),
    }
    Ok(())
}
