//! Decides whether a kept reply has an erased value. The command of the retry tells whose values they are.

use std::iter;

use bytes::Bytes;
use common::{
    protocol::{Command, ExpiringWrite, Lookup, Mutation, Outcome, Step, TypedPut},
    types::Operation,
};
use raftnoded_base::engine::{EngineError, Reader};

use super::values::Values;
use crate::state_machine::derived::erasure::{Erasure, Mark};

/// The namespace and the keys from which a result has its values, if they are known.
type Source<'a> = Option<(&'a str, Vec<&'a Bytes>)>;

/// Returns whether a value in the outcome of a command was erased after it.
pub(crate) fn has_erased(
    state: &dyn Reader,
    command: &Command,
    outcome: &mut Outcome,
) -> Result<bool, EngineError> {
    let has_succeeded = matches!(outcome, Outcome::Txn(reply) if reply.succeeded)
        || matches!(outcome, Outcome::Reported(report) if report.reply.succeeded);
    let Values { revision, mut all } = Values::of(outcome);
    if all.is_empty() || Erasure::of(state)?.latest <= revision {
        return Ok(false);
    }

    // The values of a report come from the same keys as those of the plain write.
    let mut plain = None;
    if let Command::Reported(write) = command {
        plain = Some(write.clone().into_plain());
    }
    let command = plain.as_ref().unwrap_or(command);

    all.dedup_by_key(|value| value.result);
    for value in all {
        // The log entry of a retried script has no steps, and a script can read any namespace.
        let Some((namespace, keys)) = source(command, has_succeeded, value.result) else {
            return Ok(true);
        };
        let keys = keys.into_iter().map(|key| &key[..]).chain(value.key);
        for key in iter::once(None).chain(keys.map(Some)) {
            if Mark::In(namespace, key).is_after(state, revision)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn named<'a>(namespace: &'a str, keys: impl IntoIterator<Item = &'a Bytes>) -> Source<'a> {
    Some((namespace, keys.into_iter().collect()))
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "an unknown source counts as erased"
)]
fn source(command: &Command, has_succeeded: bool, result: usize) -> Source<'_> {
    match command {
        Command::Put(put) | Command::PutTyped(TypedPut { put, .. }) => {
            named(&put.namespace, [&put.key])
        }
        Command::Delete(delete) => named(&delete.namespace, &delete.keys),
        Command::Txn(txn) => {
            let branch = if has_succeeded {
                &txn.then
            } else {
                &txn.otherwise
            };
            match branch.get(result)? {
                Operation::Get(get) => named(&get.namespace, [&get.key]),
                Operation::Put(put) => named(&put.namespace, [&put.key]),
                Operation::Delete(delete) => named(&delete.namespace, &delete.keys),
                Operation::DeletePrefix(_) => None,
            }
        }
        // Each value names its key.
        Command::Etcd(write) => named(&write.namespace, []),
        other => source_of_step(other.as_run()?.steps.get(result)?),
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "an unknown source counts as erased"
)]
fn source_of_step(step: &Step) -> Source<'_> {
    match step {
        Step::Get(get) => named(&get.namespace, [&get.key]),
        Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => named(&put.namespace, [&put.key]),
        Step::Delete(delete) => named(&delete.namespace, &delete.keys),
        Step::Dated(dated) => match &dated.write {
            ExpiringWrite::Put(TypedPut { put, .. }) => named(&put.namespace, [&put.key]),
            _ => None,
        },
        Step::Lookup(on) => match &on.operation {
            Lookup::Combine(with) => named(&on.namespace, with.others.iter().chain([&on.key])),
            _ => named(&on.namespace, [&on.key]),
        },
        Step::Mutate(on) => match &on.operation {
            Mutation::Pop { others, .. } => named(&on.namespace, others.iter().chain([&on.key])),
            Mutation::Move { to, .. } => named(&on.namespace, [&on.key, to]),
            _ => named(&on.namespace, [&on.key]),
        },
        _ => None,
    }
}
