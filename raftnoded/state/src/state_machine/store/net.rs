//! The net effect of a transaction, a script or a move.
//!
//! A worker takes a job from one key, and stores it under another. If each step had to fit, a full namespace or
//! cluster would refuse the second step, and the queue could never drain. So limits judge the steps as a whole.
//!
//! A worker also stores a little more than it takes, such as a lock or the time of the attempt. So a change that has
//! taken an element may use an overdraft above the limit. Producers take nothing, and cannot use it up.

use std::ops::Bound;

use raftnoded_base::engine::{EngineError, RawKey};

use super::state::Store;
use crate::state_machine::derived::quota::{self, Wanted};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, NamespaceRecord};
use crate::state_machine::refusal::StoreError;

/// The memory of a key without its name and value, approximately.
const KEY_BYTES: i64 = 150;

/// The combined effect of several steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetEffect {
    /// The bytes that they added, less those that they removed.
    pub growth: i64,
    /// Whether they took an element out of a list, a set or a sorted set.
    pub has_taken: bool,
}

/// Runs steps whose quotas on keys and bytes something else checks, with [`Feature::NetEffects`].
pub(crate) fn deferring_quotas<'a, T>(
    store: &mut Store<'a>,
    change: impl FnOnce(&mut Store<'a>) -> T,
) -> T {
    let (is_part, may_defer) = (store.quotas.is_deferred(), store.has(Feature::NetEffects));
    store.quotas.set_deferred(is_part || may_defer);
    let result = change(store);
    store.quotas.set_deferred(is_part);
    result
}

/// Runs steps [`atomically`](Store::atomically). With [`Feature::NetEffects`], the quotas on keys and bytes apply only
/// to the result.
pub(crate) fn as_whole<'a, T>(
    store: &mut Store<'a>,
    change: impl FnOnce(&mut Store<'a>) -> Result<T, StoreError>,
) -> Result<(T, NetEffect), StoreError> {
    store.atomically(|store| {
        let before = store.quotas;
        let checks_quotas = store.has(Feature::NetEffects) && !before.is_deferred();
        let result = deferring_quotas(store, change)?;
        let mut effect = NetEffect {
            growth: 0,
            has_taken: store.quotas.has_taken_since(before),
        };
        for changed in changed_namespaces(store)? {
            let (space, (keys, bytes)) = (&changed.space, changed.before);
            effect.growth += space.bytes.wrapping_sub(bytes).cast_signed()
                + space.keys.wrapping_sub(keys).cast_signed() * KEY_BYTES;
            if checks_quotas {
                let wanted = Wanted {
                    keys: (space.keys > keys).then_some(space.keys),
                    bytes: (space.bytes > bytes).then_some(space.bytes),
                    class: store.quotas.class_since(before),
                };
                quota::check_usage(store, &changed.name, space, wanted)?;
            }
        }
        Ok((result, effect))
    })
}

/// A namespace whose record has changed.
struct Changed {
    name: String,
    /// The former number of keys, and their size.
    before: (u64, u64),
    space: NamespaceRecord,
}

/// Returns the namespaces that have changed since the last savepoint.
fn changed_namespaces(store: &Store<'_>) -> Result<Vec<Changed>, EngineError> {
    fn bytes(bound: &Bound<RawKey>) -> Bound<&[u8]> {
        bound.as_ref().map(AsRef::as_ref)
    }
    let (start, end) = keys::namespaces();
    let mut all = Vec::new();
    for change in store.batch.changes(bytes(&start), bytes(&end)) {
        let change = change?;
        let key = Key::decode(change.key)?;
        let (Key::Namespace(name), Some(after)) = (key, change.after) else {
            continue;
        };
        let before = change.before.map(|it| record::decode(key, &it));
        let before: Option<NamespaceRecord> = before.transpose()?;
        all.push(Changed {
            name: name.to_owned(),
            before: before.map_or((0, 0), |it| (it.keys, it.bytes)),
            space: record::decode(key, after)?,
        });
    }
    Ok(all)
}
