//! Commands that delete keys.

use common::types::{Delete, DeletePrefix, MAX_DELETE_BYTES, OperationKind};
use raftnoded_state::state_machine::cost::estimate::DataUse;

use super::{CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::{check_fixed, check_key_bytes, check_name, check_prefix};

impl CommandPayload for Delete {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |delete, _| {
            check_name(&delete.namespace)?;
            let mut size = 0;
            for key in &delete.keys {
                check_key_bytes(key)?;
                size += key.len();
            }
            check_fixed("list of keys", size, MAX_DELETE_BYTES).map(|()| size)
        },
        rights: |delete, user| {
            let mut keys = delete.keys.iter();
            keys.try_for_each(|key| user.write(&delete.namespace, key))
        },
        cost: |delete, uses| {
            if delete.previous {
                for key in &delete.keys {
                    uses(DataUse::Returns(&delete.namespace, key));
                }
            }
            Cost::REMOVES.with_parts(delete.keys.len())
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |delete| {
            let footprint = Footprint::Keys(&delete.namespace, &delete.keys);
            Label::new("del", OperationKind::Delete, footprint)
        },
    };
}

impl CommandPayload for DeletePrefix {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |delete, _| {
            check_prefix(&delete.namespace, &delete.prefix)?;
            Ok(delete.prefix.len())
        },
        rights: |delete, user| user.write(&delete.namespace, delete),
        cost: |delete, uses| {
            uses(DataUse::DeletesPrefix(delete));
            Cost::REMOVES
        },
        shape: |_| Shape::Divisible,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |delete| {
            let footprint = Footprint::key(&delete.namespace, &delete.prefix);
            Label::new("delete prefix", OperationKind::Delete, footprint)
        },
    };
}
