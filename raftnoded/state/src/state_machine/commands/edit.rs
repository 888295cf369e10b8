//! Commands that change a part of a value.

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    HyperLogLog,
    types::{Edit, EditReply, Rejection, ValueChange, ValueType},
};
use raftnoded_base::limits::SKETCH_WORK;

use super::{
    collections::{bitmap, hash},
    put,
};
use crate::state_machine::context::lookup;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::Content;

/// A new value, unless it stays the same, and the result of the edit.
type Edited = (Option<(Vec<u8>, Content<'static>)>, i64);

pub(crate) fn edit(store: &mut Store<'_>, edit: &Edit) -> Result<EditReply, StoreError> {
    let (namespace, key) = (&edit.namespace, &edit.key);
    let limit = store.policy.max_value_bytes;

    let result = match &edit.change {
        ValueChange::Append(bytes) => rewrite(store, edit, |_, old| {
            Ok(splice(old, length(old), bytes, limit)?)
        }),
        ValueChange::Overwrite { offset, bytes } => {
            rewrite(store, edit, |_, old| match bytes.is_empty() {
                true => Ok((None, length(old).cast_signed())),
                false => Ok(splice(old, *offset, bytes, limit)?),
            })
        }

        // Without fields, store the object again unchanged, because the released command does so.
        ValueChange::SetFields {
            fields,
            only_new: false,
        } if fields.is_empty() => rewrite(store, edit, |store, old| {
            let json = hash::parse(store, namespace, key, old)?.to_json();
            put::check_size(json.len() as u64, length(old), limit)?;
            Ok((Some((json, Content::Value(Some(ValueType::Hash)))), 0))
        }),

        ValueChange::SetFields { fields, only_new } => {
            hash::change(store, namespace, key, |hash| {
                let mut added = 0;
                for (name, value) in fields {
                    if !*only_new || hash.get(name)?.is_none() {
                        added += i64::from(hash.set(name, value.clone())?);
                    }
                }
                Ok(added)
            })
        }
        ValueChange::RemoveFields(names) => hash::change(store, namespace, key, |hash| {
            Ok(hash.remove(names)?.cast_signed())
        }),
        ValueChange::IncrementField { field, by } => hash::change(store, namespace, key, |hash| {
            let sum = put::add(namespace, key, hash.get(field)?.as_deref(), *by)?;
            hash.set(field, sum.to_string().into()).map(|_| sum)
        }),

        // These merge HyperLogLogs.
        ValueChange::Merge(other) => rewrite(store, edit, |store, old| {
            merge(store, edit, old, parse(edit, key, other))
        }),
        ValueChange::MergeKeys(keys) => {
            let others = union(store, edit, keys)?;
            rewrite(store, edit, |store, old| merge(store, edit, old, others))
        }
    };

    Ok(EditReply {
        revision: store.index,
        result: result?,
    })
}

/// Computes a new value from the old one. Returns the result of the edit.
fn rewrite(
    store: &mut Store<'_>,
    edit: &Edit,
    compute: impl FnOnce(&Store<'_>, Option<&[u8]>) -> Result<Edited, StoreError>,
) -> Result<i64, StoreError> {
    let (namespace, key) = (&edit.namespace, &edit.key);
    let found = lookup::shown(store, namespace, key)?;
    if let Some(bitmap) = found.as_ref().and_then(|it| it.bitmap()) {
        if let ValueChange::Append(bytes) = &edit.change {
            return bitmap::overwrite(store, edit, bitmap.counters.added, bytes);
        } else if let ValueChange::Overwrite { offset, bytes } = &edit.change {
            return bitmap::overwrite(store, edit, *offset, bytes);
        }
    }
    let found = lookup::join(store, found)?;
    let old = found.as_ref().map(|found| found.value(namespace, key));
    let (new, result) = compute(store, old.transpose()?)?;
    if let Some((value, content)) = new {
        put::keep(store, namespace, key, value.into(), content)?;
    }
    Ok(result)
}

/// A HyperLogLog, or why a value is none.
type Parsed = Result<HyperLogLog, Rejection>;

fn parse(edit: &Edit, key: &Bytes, value: &[u8]) -> Parsed {
    HyperLogLog::parse(value).ok_or_else(|| Rejection::NotAHyperLogLog {
        namespace: edit.namespace.clone(),
        key: key.clone(),
    })
}

/// Merges the HyperLogLogs of keys, with one in memory at a time. The inner rejection is for a caller that has
/// no other.
fn union(store: &Store<'_>, edit: &Edit, keys: &[Bytes]) -> Result<Parsed, StoreError> {
    let mut union = Ok(HyperLogLog::new());
    let mut seen = BTreeSet::new();
    for key in keys.iter().filter(|key| seen.insert(*key)) {
        let Some(found) = lookup::with_value(store, &edit.namespace, key)? else {
            continue;
        };
        let value = found.value(&edit.namespace, key)?;
        store.charge(SKETCH_WORK)?;
        union = union.and_then(|mut union| {
            union.merge(&parse(edit, key, value)?);
            Ok(union)
        });
    }
    Ok(union)
}

/// Merges a HyperLogLog into the value. A missing value counts as empty.
fn merge(
    store: &Store<'_>,
    edit: &Edit,
    old: Option<&[u8]>,
    other: Parsed,
) -> Result<Edited, StoreError> {
    store.charge(SKETCH_WORK)?;
    let mut all = match old {
        Some(value) => parse(edit, &edit.key, value)?,
        None => HyperLogLog::new(),
    };
    if !all.merge(&other?) && old.is_some() {
        return Ok((None, 0));
    }
    let (value, limit) = (all.to_bytes(), store.policy.max_value_bytes);
    put::check_size(value.len() as u64, length(old), limit)?;
    Ok((Some((value, Content::HyperLogLog)), 1))
}

/// Overwrites bytes from an offset on. The result is the new length.
fn splice(old: Option<&[u8]>, offset: u64, bytes: &[u8], limit: u64) -> Result<Edited, Rejection> {
    let old = old.unwrap_or_default();
    let end = offset.saturating_add(bytes.len() as u64);
    // Before the memory is allocated.
    put::check_size(end, old.len() as u64, limit)?;
    let end = usize::try_from(end).unwrap_or(usize::MAX);
    let mut value = Vec::with_capacity(old.len().max(end));
    value.extend_from_slice(old);
    value.resize(old.len().max(end), 0);
    value[end - bytes.len()..end].copy_from_slice(bytes);
    let length = value.len() as i64;
    let content = Content::Value(ValueType::of_string(&value));
    Ok((Some((value, content)), length))
}

/// Returns the length of a value. A missing one is empty.
fn length(value: Option<&[u8]>) -> u64 {
    value.map_or(0, <[u8]>::len) as u64
}
