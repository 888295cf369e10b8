//! Makes the lookups of many keys cheaper. The keys of an import are often in order and new, which one scan shows for all of
//! them. Other keys are prefetched.

use super::{commands::namespace, layout::keys::Key};
use crate::{engine::Batch, limits::PREFETCH_FROM};

/// Fewer lookups cost less than a scan of RocksDB.
const MIN_KEYS: usize = 32;

/// Fewer keys gain little from a prefetch, and more would displace each other.
const PREFETCHED: std::ops::RangeInclusive<usize> = 4..=512;

/// Prepares the lookups of keys, each after its namespace. `None` stands for any other operation.
pub(super) fn prepare<'k>(
    batch: &mut Batch<'_>,
    keys: impl ExactSizeIterator<Item = Option<(&'k str, &'k [u8])>> + Clone,
) {
    let mut rest = keys.clone();
    let Some(Some((name, first))) = rest.next() else {
        return;
    };
    if keys.len() >= MIN_KEYS
        && let Some(last) = rest.try_fold(first, |last, next| {
            let (namespace, key) = next?;
            (last < key && namespace == name).then_some(key)
        })
        // The lookups themselves report an error.
        && let Ok(Some(space)) = namespace::find(batch, name)
    {
        batch.probe(Key::Entry(space.id, first).encode()..=Key::Entry(space.id, last).encode());
    } else if PREFETCHED.contains(&keys.len())
        && let Ok(Some(space)) = namespace::find(batch.base(), name)
        && space.keys >= PREFETCH_FROM
    {
        let own = keys.flatten().filter(|(namespace, _)| *namespace == name);
        batch
            .base()
            .prefetch(&mut own.map(|(_, key)| Key::Entry(space.id, key).encode()));
    }
}
