//! Saves the lookups of an import. Its keys are often in order and new, which one scan shows for all of them.

use super::{commands::namespace, layout::keys::Key};
use crate::engine::Batch;

/// Fewer lookups cost less than a scan of RocksDB.
const MIN_KEYS: usize = 32;

/// Prepares the lookups of keys, each after its namespace. `None` stands for any other operation.
pub(super) fn probe<'k>(
    batch: &mut Batch<'_>,
    mut keys: impl ExactSizeIterator<Item = Option<(&'k str, &'k [u8])>>,
) {
    if keys.len() >= MIN_KEYS
        && let Some(Some((name, first))) = keys.next()
        && let Some(last) = keys.try_fold(first, |last, next| {
            let (namespace, key) = next?;
            (last < key && namespace == name).then_some(key)
        })
        // The lookups themselves report an error.
        && let Ok(Some(space)) = namespace::find(batch, name)
    {
        batch.probe(Key::Entry(space.id, first).encode()..=Key::Entry(space.id, last).encode());
    }
}
