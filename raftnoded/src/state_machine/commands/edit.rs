//! Commands that change a part of a value, or the name of a key.

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    HyperLogLog,
    types::{Edit, EditReply, Rejection, Rename, RenameReply, ValueChange},
};

use super::{
    bloom, delete, namespace,
    put::{self, Content, number},
};
use crate::state_machine::{
    StoreError,
    apply::Applier,
    cost::{FIELDS_WORK, SKETCH_WORK},
    layout::{entry, fields::Fields, keys::Key},
};

/// The effect of an edit.
enum Edited {
    Same,
    Value(Vec<u8>, Content<'static>),
    /// It has no fields left.
    Deleted,
}

pub(crate) fn edit(applier: &mut Applier<'_>, edit: &Edit) -> Result<EditReply, StoreError> {
    let (namespace, key) = (&edit.namespace, &edit.key);
    let found = entry::shown(applier, namespace, key)?;
    let others = match &edit.change {
        ValueChange::MergeKeys(keys) => Some(union(applier, edit, keys)?),
        ValueChange::Append(_)
        | ValueChange::Overwrite { .. }
        | ValueChange::SetFields { .. }
        | ValueChange::RemoveFields(_)
        | ValueChange::IncrementField { .. }
        | ValueChange::Merge(_) => None,
    };
    let old = found.as_ref().map(|found| found.value(namespace, key));
    let old = old.transpose()?;
    applier.charge(match edit.change {
        ValueChange::Append(_) | ValueChange::Overwrite { .. } => 0,
        ValueChange::SetFields { .. }
        | ValueChange::RemoveFields(_)
        | ValueChange::IncrementField { .. } => old.map_or(0, <[u8]>::len) as u64 * FIELDS_WORK,
        ValueChange::Merge(_) | ValueChange::MergeKeys(_) => SKETCH_WORK,
    })?;
    let (edited, result) = compute(edit, old, others, applier.policy.max_value_bytes)?;
    match edited {
        Edited::Same => {}
        Edited::Value(value, content) => {
            put::keep(applier, namespace, key, value.into(), content)?;
        }
        Edited::Deleted => delete::one(applier, namespace, key)?,
    }
    Ok(EditReply {
        revision: applier.index,
        result,
    })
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
fn union(applier: &Applier<'_>, edit: &Edit, keys: &[Bytes]) -> Result<Parsed, StoreError> {
    let mut union = Ok(HyperLogLog::new());
    let mut seen = BTreeSet::new();
    for key in keys.iter().filter(|key| seen.insert(*key)) {
        let Some(found) = entry::shown(applier, &edit.namespace, key)? else {
            continue;
        };
        let value = found.value(&edit.namespace, key)?;
        applier.charge(SKETCH_WORK)?;
        union = union.and_then(|mut union| {
            union.merge(&parse(edit, key, value)?);
            Ok(union)
        });
    }
    Ok(union)
}

/// Merges a HyperLogLog into the value. A missing value counts as empty.
fn merge(
    edit: &Edit,
    old: Option<&[u8]>,
    other: Option<Parsed>,
    limit: u64,
) -> Result<(Edited, i64), Rejection> {
    let (mut all, mut changed) = match old {
        Some(value) => (parse(edit, &edit.key, value)?, false),
        None => (HyperLogLog::new(), true),
    };
    if let Some(other) = other {
        changed |= all.merge(&other?);
    }
    if !changed {
        return Ok((Edited::Same, 0));
    }
    let value = all.to_bytes();
    check_size(value.len() as u64, old.map_or(0, <[u8]>::len) as u64, limit)?;
    Ok((Edited::Value(value, Content::HyperLogLog), 1))
}

/// Computes the new value. `others` is the union of the keys that the edit merges.
fn compute(
    edit: &Edit,
    old: Option<&[u8]>,
    others: Option<Parsed>,
    limit: u64,
) -> Result<(Edited, i64), Rejection> {
    let length = old.map_or(0, <[u8]>::len);
    let (value, result) = match &edit.change {
        ValueChange::Append(bytes) => splice(old, length as u64, bytes, limit)?,
        ValueChange::Overwrite { bytes, .. } if bytes.is_empty() => {
            return Ok((Edited::Same, signed(length)));
        }
        ValueChange::Overwrite { offset, bytes } => splice(old, *offset, bytes, limit)?,
        ValueChange::SetFields { fields, only_new } => {
            let Fields(mut map) = fields_of(edit, old)?;
            let before = map.len();
            for (name, value) in fields {
                if !*only_new || !map.contains_key(&**name) {
                    map.insert(name.to_vec(), value.to_vec());
                }
            }
            let added = map.len() - before;
            if *only_new && added == 0 {
                return Ok((Edited::Same, 0));
            }
            (Fields(map).to_json(), signed(added))
        }
        ValueChange::RemoveFields(names) => {
            let Fields(mut map) = fields_of(edit, old)?;
            let removed = names.iter().filter(|name| map.remove(&***name).is_some());
            let removed = signed(removed.count());
            match (removed, map.is_empty()) {
                (0, _) => return Ok((Edited::Same, 0)),
                (_, true) => return Ok((Edited::Deleted, removed)),
                (_, false) => (Fields(map).to_json(), removed),
            }
        }
        ValueChange::IncrementField { field, by } => {
            let Fields(mut map) = fields_of(edit, old)?;
            let current = map.get(&**field).map_or(Some(0), |value| number(value));
            let current = current.ok_or_else(|| Rejection::NotAnInteger {
                namespace: edit.namespace.clone(),
                key: edit.key.clone(),
            })?;
            let by = *by;
            let sum = current.checked_add(by);
            let sum = sum.ok_or(Rejection::IntegerOverflow { current, by })?;
            map.insert(field.to_vec(), sum.to_string().into_bytes());
            (Fields(map).to_json(), sum)
        }
        ValueChange::Merge(other) => {
            return merge(edit, old, Some(parse(edit, &edit.key, other)), limit);
        }
        ValueChange::MergeKeys(_) => return merge(edit, old, others, limit),
    };
    check_size(value.len() as u64, length as u64, limit)?;
    Ok((Edited::Value(value, Content::Value), result))
}

/// Overwrites bytes from an offset on. Returns the value and its length.
fn splice(
    old: Option<&[u8]>,
    offset: u64,
    bytes: &[u8],
    limit: u64,
) -> Result<(Vec<u8>, i64), Rejection> {
    let old = old.unwrap_or_default();
    let end = offset.saturating_add(bytes.len() as u64);
    // Before the memory is allocated.
    check_size(end, old.len() as u64, limit)?;
    let end = usize::try_from(end).unwrap_or(usize::MAX);
    let mut value = Vec::with_capacity(old.len().max(end));
    value.extend_from_slice(old);
    value.resize(old.len().max(end), 0);
    value[end - bytes.len()..end].copy_from_slice(bytes);
    let length = signed(value.len());
    Ok((value, length))
}

/// Rejects a value that is too large, unless it was as large before.
fn check_size(size: u64, before: u64, limit: u64) -> Result<(), Rejection> {
    match size > limit && size > before {
        true => Err(Rejection::ValueTooLarge { size, limit }),
        false => Ok(()),
    }
}

fn fields_of(edit: &Edit, value: Option<&[u8]>) -> Result<Fields, Rejection> {
    let Some(value) = value else {
        return Ok(Fields::default());
    };
    Fields::parse(value).ok_or_else(|| Rejection::NoFields {
        namespace: edit.namespace.clone(),
        key: edit.key.clone(),
    })
}

fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

pub(crate) fn rename(
    applier: &mut Applier<'_>,
    rename: &Rename,
) -> Result<RenameReply, StoreError> {
    let Rename {
        namespace,
        from,
        to,
        condition,
    } = rename;
    let space = namespace::require(&applier.batch, namespace)?;
    let source = entry::find_live(applier, Key::Entry(space.id, from))?;
    let target = entry::find_live(applier, Key::Entry(space.id, to))?;
    if let Some(source) = &source {
        entry::check(*condition, namespace, to, target.as_ref())?;
        if from != to {
            applier.atomically(|applier| {
                delete::one(applier, namespace, from)?;
                bloom::retain(applier, source);
                put::moved(applier, namespace, to, source)
            })?;
        }
    }
    Ok(RenameReply {
        revision: applier.index,
        found: source.is_some(),
    })
}
