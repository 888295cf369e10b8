//! Transactions.
//!
//! All comparisons and all reads of a revision see the state before the transaction. The other operations then run in
//! order, and each sees the writes before it.

use bytes::Bytes;
use common::{
    Rejection,
    protocol::{
        Outcome,
        etcd::{Answer, Content, Delete, Operation, Put, Range, Txn},
    },
    types::{self, DeletePrefix, Revision},
};
use raftnoded_base::engine::Reader;
use raftnoded_base::limits::{ETCD_DELETE_WORK, MAX_REPLY};

use super::{
    Space, lease,
    range::{Limits, State},
};
use crate::state_machine::commands::delete;
use crate::state_machine::commands::executor::{Mode, execute};
use crate::state_machine::context::lookup;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{entry::pair, keys::Key, record::NamespaceRecord};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::{Refusal, StoreError};
use crate::state_machine::store::{Store, write};

/// An operation on the path that the branches have chosen.
enum Step<'a> {
    Done(Answer),
    Range(&'a Range),
    Put(&'a Put),
    Delete(&'a Delete),
}

/// Decides all branches, and answers the reads for which `is_early` holds. The state is that at `newest`.
fn plan<'t>(
    reader: &dyn Reader,
    (name, newest): (&str, Revision),
    txn: &'t Txn,
    mut limits: Limits<'_>,
    is_early: fn(&Range) -> bool,
) -> Result<Vec<Step<'t>>, StoreError> {
    let (space, max_bytes) = (Space::find(reader, name)?, limits.max_bytes);

    // The operations are a flat list, in which each branch is followed by its `then` and `otherwise` operations. `next`
    // is the position in that list. For each branch that has not ended, `open` has the position of its step, the end of
    // its chosen operations, and the end of all of them.
    let mut open: Vec<(usize, usize, usize)> = Vec::new();
    let (mut steps, mut next) = (Vec::new(), 0);
    loop {
        // Close the innermost branch after its chosen operations: note how many answers belong to it, and skip the
        // operations that it has not chosen.
        let is_over = |it: &mut (usize, usize, usize)| next >= it.1.min(txn.0.len());
        if let Some((step, _, end)) = open.pop_if(is_over) {
            let inner = steps.len() - step - 1;
            if let Step::Done(Answer::Branch { answers, .. }) = &mut steps[step] {
                *answers = inner as u32;
            }
            next = next.max(end);
            continue;
        }

        let Some(operation) = txn.0.get(next) else {
            return Ok(steps);
        };
        next += 1;

        steps.push(match operation {
            Operation::Branch(branch) => {
                let (state, mut holds) = (State::at(reader, &space, (0, newest), limits)?, true);
                for (keys, test) in &branch.compare {
                    holds = holds && state.holds(keys, test)?;
                }

                // The `then` operations are `next..middle`, and the `otherwise` operations are `middle..end`.
                let middle = next.saturating_add(branch.then as usize);
                let end = middle.saturating_add(branch.otherwise as usize);
                open.push((steps.len(), if holds { middle } else { end }, end));
                next = if holds { next } else { middle };
                Step::Done(Answer::Branch { holds, answers: 0 })
            }

            Operation::Range(range) if is_early(range) => {
                let state = State::at(reader, &space, (range.revision, newest), limits)?;
                let page = state.read(range);
                let answer = Answer::Range(page.map_err(|it| with_earlier(it, max_bytes))?);

                // All answers share one limit, so later reads get only what is left.
                limits.max_bytes = limits.max_bytes.saturating_sub(answer.size());
                Step::Done(answer)
            }

            Operation::Range(range) => Step::Range(range),
            Operation::Put(put) => Step::Put(put),
            Operation::Delete(delete) => Step::Delete(delete),
        });
    }
}

/// Adds the earlier answers to the size of one that is too large. All of them may have `max_bytes`.
fn with_earlier(error: StoreError, max_bytes: u64) -> StoreError {
    use Refusal::Rejected;
    let StoreError::Refused(Rejected(Rejection::ReplyTooLarge { size, limit })) = error else {
        return error;
    };
    StoreError::from(Rejection::ReplyTooLarge {
        size: size.saturating_add(max_bytes.saturating_sub(limit)),
        limit: limit.max(max_bytes),
    })
}

/// Answers a transaction that only reads. `view` has the state at `revision`.
///
/// # Errors
/// If the namespace is not for etcd, a revision is not available, or the read exceeds its limits.
pub fn read(
    view: &dyn Reader,
    (namespace, revision): (&str, Revision),
    txn: &Txn,
    limits: Limits<'_>,
) -> Result<Vec<Answer>, StoreError> {
    debug_assert!(txn.only_reads());
    let steps = plan(view, (namespace, revision), txn, limits, |_| true)?;
    let answer = |step| match step {
        Step::Done(answer) => Some(answer),
        Step::Range(_) | Step::Put(_) | Step::Delete(_) => None,
    };
    Ok(steps.into_iter().filter_map(answer).collect())
}

/// Runs a delete by prefix as the native one does, which has no limit on the number of keys.
pub(super) fn delete_prefix(
    store: &mut Store<'_>,
    name: &str,
    txn: &Txn,
) -> Result<Option<Outcome>, StoreError> {
    let range = txn.only_delete().map(KeyRange::from);
    let Some(range) = range.filter(|it| *it == KeyRange::with_prefix(it.prefix())) else {
        return Ok(None);
    };
    let delete = DeletePrefix {
        namespace: name.to_owned(),
        prefix: Bytes::copy_from_slice(range.prefix()),
    };
    delete::start_prefix(store, &delete).map(Some)
}

pub(super) fn run(
    store: &mut Store<'_>,
    name: &str,
    space: &NamespaceRecord,
    txn: &Txn,
) -> Result<Vec<Answer>, StoreError> {
    // A put makes all checks before it writes, and needs no savepoint.
    if let [Operation::Put(only)] = &txn.0[..] {
        // etcd names a missing lease before a missing key, but only outside a transaction.
        if let (None, Some(id)) = (&only.value, only.lease) {
            lease::life(store, space, id)?;
        }
        return Ok(vec![put(store, name, space, only)?]);
    }
    store.cost.track_changes();
    let steps = metered(store, |limits| {
        let (before, is_past) = ((name, store.index - 1), |it: &Range| it.revision > 0);
        plan(&store.batch, before, txn, limits, is_past)
    })?;
    let take = |store: &mut Store<'_>, rest: &[Step<'_>], answers: &mut Vec<Answer>| {
        answers.push(match rest[0] {
            Step::Done(ref answer) => answer.clone(),
            Step::Range(range) => read_current(store, name, range).map(Answer::Range)?,
            Step::Put(it) => put(store, name, space, it)?,
            Step::Delete(it) => remove(store, name, it)?,
        });
        Ok(())
    };
    execute(store, &steps, Mode::Atomic, Answer::size, take)
}

/// Runs a read with the limits of a command.
fn metered<T>(store: &Store<'_>, read: impl FnOnce(Limits<'_>) -> T) -> T {
    let spend = |work| {
        store.charge(work)?;
        Ok(store.check_cost()?)
    };
    read(Limits {
        spend: &spend,
        max_bytes: MAX_REPLY,
        counts: None,
        viewer: if store.has(Feature::PrivateMoves) {
            store.author.user
        } else {
            0
        },
    })
}

/// Reads the state with the writes of the transaction so far.
fn read_current(
    store: &Store<'_>,
    name: &str,
    range: &Range,
) -> Result<common::protocol::etcd::Page, StoreError> {
    let space = Space::find(&store.batch, name)?;
    metered(store, |limits| {
        State::at(&store.batch, &space, (0, store.index), limits)?.read(range)
    })
}

fn put(
    store: &mut Store<'_>,
    name: &str,
    space: &NamespaceRecord,
    put: &Put,
) -> Result<Answer, StoreError> {
    let life = put.lease.map(|id| lease::life(store, space, id));
    let found = match put.previous || put.value.is_none() || life.is_none() {
        true => lookup::find(store, Key::Entry(space.id, &put.key))?,
        false => None,
    };
    let previous = found.as_ref();
    let previous = previous.map(|it| pair(put.key.clone(), &it.stored, true));
    let previous = previous.transpose()?;
    let value = put.value.as_ref().or(previous.as_ref().map(|it| &it.value));
    let (Some(value), Some(life)) = (value, life.or(found.map(|it| Ok(it.head.life)))) else {
        return Err(StoreError::from(Rejection::ConditionFailed {
            namespace: name.to_owned(),
            key: put.key.clone(),
            current: None,
        }));
    };
    let native = types::Put::new(name, put.key.clone(), value.clone());
    write::put(store, &native, write::Content::Value(None), Some(life?))?;
    Ok(Answer::Put(previous.filter(|_| put.previous)))
}

fn remove(store: &mut Store<'_>, name: &str, delete: &Delete) -> Result<Answer, StoreError> {
    let doomed = Range {
        keys: delete.keys.clone(),
        content: match delete.previous {
            true => Content::Values,
            false => Content::Count,
        },
        ..Range::default()
    };
    let page = read_current(store, name, &doomed)?;
    // The cost is known now, and a rollback of many keys would take long.
    store.charge(page.count * ETCD_DELETE_WORK)?;
    store.check_cost()?;
    match (page.count, delete.keys.is_one()) {
        (0, _) => {}
        (_, true) => delete::one(store, name, &delete.keys.key)?,
        (_, false) => drop(delete::all_keys(store, name, (&delete.keys).into())?),
    }
    Ok(Answer::Deleted(page))
}
