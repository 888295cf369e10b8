//! Commands that change a part of a value, or rename a key.

use bytes::Bytes;
use common::{
    Error,
    protocol::AddFloat,
    types::{Edit, Rename, ValueChange},
};

use super::{Audit, Bounds, Checked, Claim, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::{
    service::limits::{OPERATION_BYTES, check_key, check_key_bytes, check_size, fields_size},
    state_machine::cost::estimate::DataUse,
};

/// The size of the largest HyperLogLog, rounded up.
const HYPERLOGLOG: usize = 13 << 10;

impl CommandRules for Edit {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        let size = match &self.change {
            ValueChange::Append(bytes) | ValueChange::Overwrite { bytes, .. } => bytes.len(),
            ValueChange::SetFields { fields, .. } => {
                let sizes = fields.iter().map(|(name, value)| name.len() + value.len());
                let counted = fields_size(fields.iter().map(|(name, value)| (name, value)));
                check_size("change", counted, bounds.max_value_bytes)?;
                return Ok(self.key.len() + sizes.sum::<usize>());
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
        Ok(self.key.len() + size)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)?;
        match &self.change {
            ValueChange::MergeKeys(keys) => {
                let mut keys = keys.iter();
                keys.try_for_each(|key| user.read(&self.namespace, key))
            }
            ValueChange::Append(_)
            | ValueChange::Overwrite { .. }
            | ValueChange::SetFields { .. }
            | ValueChange::RemoveFields(_)
            | ValueChange::IncrementField { .. }
            | ValueChange::Merge(_) => Ok(()),
        }
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        let adds = |bytes| Cost::adds(self.key.len().saturating_add(bytes));
        let (cost, least_size) = match &self.change {
            ValueChange::Append(bytes) => (adds(bytes.len()), 0),
            ValueChange::Overwrite { offset, bytes } => {
                let gap = usize::try_from(*offset).unwrap_or(usize::MAX);
                (adds(gap.saturating_add(bytes.len())), *offset)
            }
            ValueChange::SetFields { fields, .. } => {
                (adds(json_size(fields)).with_parts(fields.len()), 0)
            }
            ValueChange::RemoveFields(names) => (Cost::REMOVES.with_parts(names.len()), 0),
            ValueChange::IncrementField { field, .. } => (adds(field.len()), 0),
            ValueChange::Merge(_) => (adds(HYPERLOGLOG), 0),
            ValueChange::MergeKeys(keys) => (adds(HYPERLOGLOG).with_parts(keys.len()), 0),
        };
        uses(DataUse::Rewrites(&self.namespace, &self.key, least_size));
        cost
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("edit", Place::key(&self.namespace, &self.key))
    }
}

/// Returns about the size of fields in JSON, which has six bytes for a control character.
fn json_size(fields: &[(Bytes, Bytes)]) -> usize {
    let bytes = fields
        .iter()
        .flat_map(|(name, value)| name.iter().chain(value));
    bytes.map(|byte| if *byte < b' ' { 6 } else { 1 }).sum()
}

impl CommandRules for Box<AddFloat> {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        let size = self.field.as_ref().map_or(0, Bytes::len) + self.by.len();
        check_size("change", size, bounds.max_value_bytes)?;
        Ok(self.key.len() + size)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        uses(DataUse::Rewrites(&self.namespace, &self.key, 0));
        Cost::adds(self.key.len() + self.field.as_ref().map_or(0, Bytes::len))
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("incr", Place::key(&self.namespace, &self.key))
    }
}

impl CommandRules for Rename {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.from)?;
        check_key_bytes(&self.to)?;
        Ok(self.from.len() + self.to.len())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.from)?;
        user.write(&self.namespace, &self.to)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        uses(DataUse::Rewrites(&self.namespace, &self.from, 0));
        Cost::adds(self.to.len()).claiming(Claim::Work)
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("rename", Place::key(&self.namespace, &self.from))
    }
}
