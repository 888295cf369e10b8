//! Commands that change a part of a value, or rename a key.

use bytes::Bytes;
use common::{
    protocol::{AddFloat, MoveKey},
    types::{Edit, Rename, ValueChange},
};

use super::{Class, CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::{
    OPERATION_BYTES, check_key, check_key_bytes, check_size, fields_size,
};

/// The size of the largest HyperLogLog, rounded up.
const HYPERLOGLOG: usize = 13 << 10;

impl CommandPayload for Edit {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |edit, bounds| {
            check_key(&edit.namespace, &edit.key)?;
            let size = match &edit.change {
                ValueChange::Append(bytes) | ValueChange::Overwrite { bytes, .. } => bytes.len(),
                ValueChange::SetFields { fields, .. } => {
                    let sizes = fields.iter().map(|(name, value)| name.len() + value.len());
                    let counted = fields_size(fields.iter().map(|(name, value)| (name, value)));
                    check_size("change", counted, bounds.max_value_bytes)?;
                    return Ok(edit.key.len() + sizes.sum::<usize>());
                }
                ValueChange::RemoveFields(names) => names.iter().map(|name| name.len()).sum(),
                ValueChange::IncrementField { field, .. } => field.len(),
                ValueChange::Merge(other) => other.len(),
                ValueChange::MergeKeys(keys) => {
                    keys.iter().try_for_each(|key| check_key_bytes(key))?;
                    keys.iter().map(|key| key.len() + OPERATION_BYTES).sum()
                }
            };
            check_size("change", size, bounds.max_value_bytes)?;
            Ok(edit.key.len() + size)
        },
        rights: |edit, user| {
            user.write(&edit.namespace, &edit.key)?;
            match &edit.change {
                ValueChange::MergeKeys(keys) => {
                    let mut keys = keys.iter();
                    keys.try_for_each(|key| user.read(&edit.namespace, key))
                }
                ValueChange::Append(_)
                | ValueChange::Overwrite { .. }
                | ValueChange::SetFields { .. }
                | ValueChange::RemoveFields(_)
                | ValueChange::IncrementField { .. }
                | ValueChange::Merge(_) => Ok(()),
            }
        },
        cost: |edit, _| {
            let adds = |bytes| Cost::adds(edit.key.len().saturating_add(bytes));
            match &edit.change {
                ValueChange::Append(bytes) => adds(bytes.len()),
                ValueChange::Overwrite { offset, bytes } => {
                    let gap = usize::try_from(*offset).unwrap_or(usize::MAX);
                    adds(gap.saturating_add(bytes.len()))
                }
                ValueChange::SetFields { fields, .. } => {
                    adds(json_size(fields)).with_parts(fields.len())
                }
                ValueChange::RemoveFields(names) => Cost::REMOVES.with_parts(names.len()),
                ValueChange::IncrementField { field, .. } => adds(field.len()),
                ValueChange::Merge(_) => adds(HYPERLOGLOG),
                ValueChange::MergeKeys(keys) => adds(HYPERLOGLOG).with_parts(keys.len()),
            }
        },
        shape: |_| Shape::Whole,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |edit| Label::write("edit", Footprint::key(&edit.namespace, &edit.key)),
    };
}

/// Returns about the size of fields in JSON, which has six bytes for a control character.
fn json_size(fields: &[(Bytes, Bytes)]) -> usize {
    let bytes = fields
        .iter()
        .flat_map(|(name, value)| name.iter().chain(value));
    bytes.map(|byte| if *byte < b' ' { 6 } else { 1 }).sum()
}

impl CommandPayload for Box<AddFloat> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |add, bounds| {
            check_key(&add.namespace, &add.key)?;
            let size = add.field.as_ref().map_or(0, Bytes::len) + add.by.len();
            check_size("change", size, bounds.max_value_bytes)?;
            Ok(add.key.len() + size)
        },
        rights: |add, user| user.write(&add.namespace, &add.key),
        cost: |add, _| Cost::adds(add.key.len() + add.field.as_ref().map_or(0, Bytes::len)),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |add| Label::write("incr", Footprint::key(&add.namespace, &add.key)),
    };
}

impl CommandPayload for Rename {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |rename, _| {
            check_key(&rename.namespace, &rename.from)?;
            check_key_bytes(&rename.to)?;
            Ok(rename.from.len() + rename.to.len())
        },
        rights: |rename, user| {
            user.write(&rename.namespace, &rename.from)?;
            user.write(&rename.namespace, &rename.to)
        },
        cost: |rename, _| Cost::adds(rename.to.len()).with_class(Class::Work),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |rename| Label::write("rename", Footprint::key(&rename.namespace, &rename.from)),
    };
}

impl CommandPayload for Box<MoveKey> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |step, _| {
            let MoveKey { from, to } = &**step;
            check_key(&from.namespace, &from.key)?;
            check_key(&to.namespace, &to.key)?;
            Ok(from.key.len() + to.key.len())
        },
        rights: |step, user| {
            let MoveKey { from, to } = &**step;
            user.write(&from.namespace, &from.key)?;
            user.write(&to.namespace, &to.key)
        },
        cost: |step, _| Cost::adds(step.to.key.len()).with_class(Class::Work),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |step| {
            Label::write(
                "rename",
                Footprint::key(&step.from.namespace, &step.from.key),
            )
        },
    };
}
