//! Predicts whether the steps of a transaction fit in the quotas of a namespace.
//!
//! Only a cluster without [`NetEffects`](common::protocol::Feature::NetEffects) needs this. See the caveats of
//! [`transaction`](super::transaction).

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
    let described = backend
        .client
        .read(DescribeNamespace { name }, Consistency::Linearizable);
    let has_quota = |space: &NamespaceInfo| {
        let settings = &space.settings;
        settings
            .max_keys
            .or(settings.max_bytes)
            .or(settings.max_value_bytes)
            .is_some()
    };
    let Some(space) = existing(described.await)?.filter(has_quota) else {
        return Ok(());
    };

    // First assume that all keys are new. Only if that is too much, find out which ones exist.
    let writes = writes(namespace, steps);
    if check_growth(&space, &writes, &[]).is_ok() {
        return Ok(());
    }

    let keys: Vec<_> = writes.keys().cloned().collect();
    let found = look_up(context, backend, namespace, &keys).await?;
    check_growth(&space, &writes, &found).map_err(|rejection| Reply::from(&rejection).into())
}

/// The effect of the steps on one key.
#[derive(Default)]
struct Write {
    /// The size of the largest value.
    stored: u64,
    /// The size of the steps that change a part of the value.
    added: u64,
}

fn writes(namespace: &str, steps: &Steps) -> BTreeMap<Bytes, Write> {
    let mut writes: BTreeMap<Bytes, Write> = BTreeMap::new();
    for (at, step) in steps[0..steps.len()].iter().enumerate() {
        let size = steps.size(at..at + 1);
        let (name, key, stored, added) = match step {
            Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => {
                (&put.namespace, &put.key, put.value.len(), 0)
            }
            Step::Increment(increment) => (&increment.namespace, &increment.key, 0, size),
            Step::Edit(edit) => (&edit.namespace, &edit.key, 0, size),
            Step::AddItems(add) => (&add.namespace, &add.key, 0, size),
            Step::Mutate(change) => (&change.namespace, &change.key, 0, size),
            Step::AddFloat(add) => (&add.namespace, &add.key, 0, size),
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
        if name == namespace {
            let write = writes.entry(key.clone()).or_default();
            write.stored = write.stored.max(stored as u64);
            write.added += added as u64;
        }
    }
    writes
}

/// Checks writes against the quotas. `found` has the keys in their order; the others count as missing.
fn check_growth(
    space: &NamespaceInfo,
    writes: &BTreeMap<Bytes, Write>,
    found: &[Option<Found>],
) -> Result<(), Rejection> {
    let (mut keys, mut bytes, mut largest) = (0, 0, 0);
    for (at, (key, write)) in writes.iter().enumerate() {
        let found = found.get(at).copied().flatten();
        keys += u64::from(found.is_none());
        bytes += write.added
            + match found {
                Some(found) => write.stored.saturating_sub(found.size),
                None => key.len() as u64 + write.stored,
            };
        largest = largest.max(write.stored);
    }
    let settings = &space.settings;
    for (quota, used, more, limit) in [
        (Quota::Value, 0, largest, settings.max_value_bytes),
        (Quota::Keys, space.keys, keys, settings.max_keys),
        (Quota::Bytes, space.bytes, bytes, settings.max_bytes),
    ] {
        if let Some(limit) = limit.filter(|limit| more > 0 && used + more > *limit) {
            return Err(Rejection::QuotaExceeded {
                namespace: space.name.clone(),
                quota,
                wanted: used + more,
                limit,
            });
        }
    }
    Ok(())
}
