//! Predicts whether the steps of a transaction fit in the quotas of a namespace.
//!
//! Only a cluster without [`NetEffects`](common::protocol::Feature::NetEffects) needs this. See the caveats of
//! [`transaction`](super::transaction).
//!
//! The prediction counts what the steps store, and ignores what they delete. For example, if `a` has a value of 3 bytes
//! and `b` is missing, `MSET a 12345 b 12345` adds one key and 8 bytes: 2 for `a`, and 6 for `b` with its name.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    Rejection,
    protocol::{Step, TypedPut},
    types::{Consistency, DescribeNamespace, NamespaceInfo, Quota},
};

use super::{
    context::Context,
    metadata::{Found, look_up},
    outcome::{Outcome, existing},
};
use crate::redis::{commands::Steps, reply::Reply};

/// Fails unless the quotas of a namespace have room for what the steps store in it.
pub(super) async fn check_quota(
    context: &mut Context<'_>,
    namespace: &str,
    steps: &Steps,
) -> Outcome<()> {
    // A user with rights for some keys may not see the namespace, so the member asks in its own name.
    let backend = context.cluster_backend();
    let name = namespace.to_owned();
    let describing = backend
        .client
        .read(DescribeNamespace { name }, Consistency::Linearizable);
    let Some(space) = existing(describing.await)?.filter(has_quota) else {
        return Ok(());
    };

    // First assume that all keys are new, which needs no further read.
    let writes = writes_by_key(namespace, steps);
    if check_growth(&space, &writes, &[]).is_ok() {
        return Ok(());
    }

    // That is too much. Look the keys up, because replacing a value needs less room.
    let keys: Vec<_> = writes.keys().cloned().collect();
    let found = look_up(context, backend, namespace, &keys).await?;
    check_growth(&space, &writes, &found).map_err(|rejection| Reply::from(&rejection).into())
}

fn has_quota(space: &NamespaceInfo) -> bool {
    let settings = &space.settings;
    settings.max_keys.is_some()
        || settings.max_bytes.is_some()
        || settings.max_value_bytes.is_some()
}

/// The effect of the steps on one key.
#[derive(Default)]
struct Write {
    /// The size of the largest value that a step puts.
    largest_value: u64,
    /// The total size of the steps that change a part of the value. It stands for the growth that they cause.
    added_bytes: u64,
}

/// Returns the effect of the steps on each key of a namespace that they store or change.
fn writes_by_key(namespace: &str, steps: &Steps) -> BTreeMap<Bytes, Write> {
    let mut writes: BTreeMap<Bytes, Write> = BTreeMap::new();

    for (position, step) in steps[0..steps.len()].iter().enumerate() {
        // A put has its whole value. The result of another change is unknown here, so use the size of its step.
        let step_size = steps.size(position..position + 1);
        let (step_namespace, key, value_bytes, added_bytes) = match step {
            Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => {
                (&put.namespace, &put.key, put.value.len(), 0)
            }
            Step::Increment(increment) => (&increment.namespace, &increment.key, 0, step_size),
            Step::Edit(edit) => (&edit.namespace, &edit.key, 0, step_size),
            Step::AddItems(add) => (&add.namespace, &add.key, 0, step_size),
            Step::Mutate(change) => (&change.namespace, &change.key, 0, step_size),
            Step::AddFloat(add) => (&add.namespace, &add.key, 0, step_size),
            Step::Get(_)
            | Step::Delete(_)
            | Step::Touch(_)
            | Step::TouchValue(_)
            | Step::Rename(_)
            | Step::Move(_)
            | Step::Lookup(_)
            | Step::Reread(_)
            | Step::Publish(_)
            | Step::Bookmark(_)
            | Step::Shrink(_)
            | Step::Requeue(_)
            | Step::Dated(_)
            | Step::GetDate(_)
            | Step::GetType(_)
            | Step::Script(_)
            | Step::Effects(_) => continue,
        };

        if step_namespace == namespace {
            let write = writes.entry(key.clone()).or_default();
            write.largest_value = write.largest_value.max(value_bytes as u64);
            write.added_bytes += added_bytes as u64;
        }
    }

    writes
}

/// Checks writes against the quotas.
///
/// `found` has the current state of the keys, in the order of `writes`. The keys beyond its end count as missing.
fn check_growth(
    space: &NamespaceInfo,
    writes: &BTreeMap<Bytes, Write>,
    found: &[Option<Found>],
) -> Result<(), Rejection> {
    let mut new_keys: u64 = 0;
    let mut new_bytes: u64 = 0;
    let mut largest_value: u64 = 0;

    // Add up the growth. A value that shrinks frees nothing for the other keys.
    for (position, (key, write)) in writes.iter().enumerate() {
        match found.get(position).copied().flatten() {
            Some(current) => new_bytes += write.largest_value.saturating_sub(current.size),
            None => {
                new_keys += 1;
                new_bytes += key.len() as u64 + write.largest_value;
            }
        }
        new_bytes += write.added_bytes;
        largest_value = write.largest_value.max(largest_value);
    }

    // Only growth is rejected, so a namespace that is over a quota still accepts writes that add nothing to it.
    let settings = &space.settings;
    let quotas = [
        (Quota::Value, 0, largest_value, settings.max_value_bytes),
        (Quota::Keys, space.keys, new_keys, settings.max_keys),
        (Quota::Bytes, space.bytes, new_bytes, settings.max_bytes),
    ];
    for (quota, used, growth, limit) in quotas {
        let wanted = used + growth;
        if let Some(limit) = limit
            && growth > 0
            && wanted > limit
        {
            return Err(Rejection::QuotaExceeded {
                namespace: space.name.clone(),
                quota,
                wanted,
                limit,
            });
        }
    }

    Ok(())
}
