//! Transactions. Their rules follow from those of their operations.

use common::{
    Error,
    types::{Comparison, MAX_DELETE_BYTES, Operation, OperationKind, Target, Txn},
};

use super::{
    Bounds, Checked, CommandPayload, CommandRules, Cost, Footprint, Label, Rights, Shape,
    of_operation,
};
use crate::service::limits::{OPERATION_BYTES, check_key, check_size};

impl CommandPayload for Txn {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |txn, bounds| {
            let mut bytes = check_comparisons(&txn.compare)?;
            for operation in txn.operations() {
                bytes += OPERATION_BYTES + check_operation(operation, bounds)?;
            }
            // It is one log entry, so it has a limit as a whole.
            let limit = bounds.max_value_bytes.max(MAX_DELETE_BYTES);
            check_size("transaction", bytes, limit)?;
            Ok(0)
        },
        rights: |txn, user| {
            may_compare(&txn.compare, user)?;
            let mut operations = txn.operations();
            operations.try_for_each(|operation| of_operation(operation).rights(user))
        },
        cost: |txn, uses| {
            let costs = txn.operations().map(|it| of_operation(it).cost(uses));
            Cost::of_all(costs).with_parts(txn.compare.len())
        },
        shape: |_| Shape::Whole,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |txn| Label::new("txn", OperationKind::Txn, Footprint::Txn(txn)),
    };
}

fn check_operation(operation: &Operation, bounds: &Bounds) -> Result<usize, Error> {
    // A transaction ignores the items of a get.
    if let Operation::Get(get) = operation {
        return check_key(&get.namespace, &get.key).map(|()| get.key.len());
    }
    of_operation(operation).limits(bounds)
}

/// Returns the size of the comparisons.
pub(super) fn check_comparisons(comparisons: &[Comparison]) -> Result<usize, Error> {
    let mut bytes = 0;
    for comparison in comparisons {
        check_key(&comparison.namespace, &comparison.key)?;
        bytes += OPERATION_BYTES + comparison.key.len();
        if let Target::Value(_, value) = &comparison.target {
            bytes += value.len();
        }
    }
    Ok(bytes)
}

pub(super) fn may_compare(comparisons: &[Comparison], user: &Rights<'_>) -> Checked {
    let mut all = comparisons.iter();
    all.try_for_each(|one| user.read(&one.namespace, &one.key))
}
