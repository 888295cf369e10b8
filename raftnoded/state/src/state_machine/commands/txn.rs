//! Transactions: comparisons, then one of two lists of operations, completely or not at all.

use std::cmp::Ordering;

use common::types::{
    Comparison, Operation, Operator, Put, PutReply, Target, Txn, TxnReply, TxnResult,
};

use super::{
    delete,
    executor::{Mode, execute},
    put,
};
use crate::state_machine::context::{Origin, lookup};
use crate::state_machine::context::{
    bits::{self, Bits},
    elements::State,
};
use crate::state_machine::layout::record::EntryHead;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;

/// A function that applies the puts of a transaction.
type ApplyPut<'f> = &'f mut dyn FnMut(&mut Store<'_>, &Put) -> Result<PutReply, StoreError>;

pub fn run(store: &mut Store<'_>, txn: &Txn) -> Result<TxnReply, StoreError> {
    run_with(store, txn, &mut put::put)
}

pub(super) fn run_with(
    store: &mut Store<'_>,
    txn: &Txn,
    apply_put: ApplyPut<'_>,
) -> Result<TxnReply, StoreError> {
    let puts = txn.then.iter().map(|operation| match operation {
        Operation::Put(put) => Some((&*put.namespace, &*put.key)),
        Operation::Get(_) | Operation::Delete(_) | Operation::DeletePrefix(_) => None,
    });
    lookup::prepare(&mut store.batch, puts, &mut |_, _| {});
    store.origin = Origin::Transaction;

    let succeeded = all_hold(store, &txn.compare)?;
    let operations = match succeeded {
        true => &txn.then,
        false => &txn.otherwise,
    };
    let step = |store: &mut Store<'_>, rest: &[Operation], results: &mut Vec<TxnResult>| {
        take(store, &rest[0], apply_put).map(|result| results.push(result))
    };
    let results = execute(store, operations, Mode::Atomic, size, step)?;
    Ok(TxnReply {
        revision: store.index,
        succeeded,
        results,
    })
}

pub(crate) fn all_hold(store: &Store<'_>, comparisons: &[Comparison]) -> Result<bool, StoreError> {
    for comparison in comparisons {
        if !holds(store, comparison)? {
            return Ok(false);
        }
        store.check_cost()?;
    }
    Ok(true)
}

fn take(
    store: &mut Store<'_>,
    operation: &Operation,
    apply_put: ApplyPut<'_>,
) -> Result<TxnResult, StoreError> {
    Ok(match operation {
        Operation::Put(put) => TxnResult::Put(apply_put(store, put)?),
        Operation::Get(get) => {
            let found = lookup::shown(store, &get.namespace, &get.key)?;
            let entry = found.map(|found| {
                bits::returned(
                    &store.batch,
                    &found,
                    (&get.namespace, &get.key),
                    store.clock,
                )
            });
            TxnResult::Get(entry.transpose()?)
        }
        Operation::Delete(delete) => TxnResult::Deleted(delete::delete(store, delete)?),
        Operation::DeletePrefix(delete) => {
            TxnResult::Deleted(delete::delete_prefix(store, delete)?)
        }
    })
}

/// Returns the size of the entries in a result.
fn size(result: &TxnResult) -> u64 {
    let entries = match result {
        TxnResult::Put(reply) => reply.previous.as_slice(),
        TxnResult::Get(entry) => entry.as_slice(),
        TxnResult::Deleted(reply) => &reply.previous,
    };
    entries.iter().map(|entry| entry.size).sum()
}

fn holds(store: &Store<'_>, comparison: &Comparison) -> Result<bool, StoreError> {
    let found = lookup::shown(store, &comparison.namespace, &comparison.key)?;
    let number = |number: fn(&EntryHead) -> u64| found.as_ref().map_or(0, |it| number(&it.head));
    Ok(match &comparison.target {
        Target::Exists(wanted) => found.is_some() == *wanted,
        Target::Value(operator, wanted) => match &found {
            Some(found) if found.bitmap().is_some() => {
                let bits = Bits::of(State::of(store, &store.cost), Some(found))?;
                let start = bits.read(0..bits.len().min(wanted.len() as u64 + 1))?;
                compares(*operator, start[..].cmp(wanted))
            }
            Some(found) => {
                let value = found.value(&comparison.namespace, &comparison.key)?;
                compares(*operator, value.cmp(wanted))
            }
            None => *operator == Operator::NotEqual,
        },
        Target::Version(operator, wanted) => {
            compares(*operator, number(|head| head.version).cmp(wanted))
        }
        Target::CreateRevision(operator, wanted) => {
            compares(*operator, number(|head| head.create_revision).cmp(wanted))
        }
        Target::Revision(operator, wanted) => {
            compares(*operator, number(|head| head.revision).cmp(wanted))
        }
    })
}

pub(crate) fn compares(operator: Operator, found: Ordering) -> bool {
    match operator {
        Operator::Equal => found.is_eq(),
        Operator::NotEqual => found.is_ne(),
        Operator::Less => found.is_lt(),
        Operator::LessOrEqual => found.is_le(),
        Operator::Greater => found.is_gt(),
        Operator::GreaterOrEqual => found.is_ge(),
    }
}
