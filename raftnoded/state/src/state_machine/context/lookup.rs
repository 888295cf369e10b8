//! Finds the entries of a command, and counts the work.

use raftnoded_base::engine::{Batch, EngineError, Prefetched, Reader};
use raftnoded_base::limits::PREFETCH_FROM;

use super::{bits, current::Context};
use crate::state_machine::layout::{entry::Found, keys::Key, namespace, record};

/// Fewer lookups cost less than a scan of RocksDB.
const MIN_KEYS: usize = 32;

/// Fewer keys gain little from a prefetch, and more would displace each other.
const PREFETCHED: std::ops::RangeInclusive<usize> = 4..=512;

/// Prepares the lookups of keys, each after its namespace. `None` stands for any other operation.
///
/// The keys of an import are often in order and new, which one scan shows for all of them. Other keys are prefetched,
/// and `found` gets the position and the record of some of them, as they were before the batch.
pub(crate) fn prepare<'k>(
    batch: &mut Batch<'_>,
    keys: impl ExactSizeIterator<Item = Option<(&'k str, &'k [u8])>> + Clone,
    found: &mut Prefetched<'_>,
) {
    let mut rest = keys.clone();
    let Some(Some((name, first))) = rest.next() else {
        return;
    };

    // Continues the fold below only while the keys ascend within one namespace.
    let ascend = |last: &'k [u8], next: Option<(&'k str, &'k [u8])>| {
        let (namespace, key) = next?;
        (last < key && namespace == name).then_some(key)
    };

    // An error can be ignored here, because the lookups themselves will report it.
    if keys.len() >= MIN_KEYS
        && let Some(last) = rest.try_fold(first, ascend)
        && let Ok(Some(space)) = namespace::find(batch, name)
    {
        batch.probe(Key::Entry(space.id, first).encode()..=Key::Entry(space.id, last).encode());
    } else {
        prefetch(batch.base(), keys.len(), keys, found);
    }
}

/// Loads up to `count` entries into the cache of the processor, if they are in the namespace of the first.
pub(crate) fn prefetch<'k>(
    reader: &dyn Reader,
    count: usize,
    keys: impl Iterator<Item = Option<(&'k str, &'k [u8])>>,
    found: &mut Prefetched<'_>,
) {
    let numbered = keys.enumerate();
    let mut keys = numbered
        .filter_map(|(position, key)| Some((position, key?)))
        .peekable();

    if PREFETCHED.contains(&count)
        && let Some(&(_, (name, _))) = keys.peek()
        && let Ok(Some(space)) = namespace::find(reader, name)
        && space.keys >= PREFETCH_FROM
    {
        let own = keys.filter(|(_, (namespace, _))| *namespace == name);
        let mut encoded =
            own.map(|(position, (_, key))| (position, Key::Entry(space.id, key).encode()));
        reader.prefetch(&mut encoded, found);
    }
}

/// Returns an entry, even if it has expired.
pub fn find(cx: &Context<'_>, key: Key<'_>) -> Result<Option<Found>, EngineError> {
    find_at(cx, key, &key.encode())
}

/// Like [`find`], for a key whose encoding `place` is at hand. It charges the size of the entry to the command.
pub(crate) fn find_at(
    cx: &Context<'_>,
    key: Key<'_>,
    place: &[u8],
) -> Result<Option<Found>, EngineError> {
    let Some(stored) = cx.batch.get(place)? else {
        return Ok(None);
    };
    cx.charge(stored.len() as u64)?;
    Found::read(&cx.batch, key, stored).map(Some)
}

/// Returns an entry that is known to be stored.
pub fn require(cx: &Context<'_>, key: Key<'_>) -> Result<Found, EngineError> {
    find(cx, key)?.ok_or_else(|| record::missing(key))
}

/// Returns an entry, unless it has expired.
pub(crate) fn find_live(cx: &Context<'_>, key: Key<'_>) -> Result<Option<Found>, EngineError> {
    Ok(find(cx, key)?.filter(|found| found.is_live(cx.clock)))
}

/// Returns an entry, unless it has expired. In a missing namespace, no key exists.
pub fn shown(cx: &Context<'_>, namespace: &str, key: &[u8]) -> Result<Option<Found>, EngineError> {
    match namespace::find(&cx.batch, namespace)? {
        Some(space) => find_live(cx, Key::Entry(space.id, key)),
        None => Ok(None),
    }
}

/// Like [`shown`], for a command that needs the whole value.
pub(crate) fn with_value(
    cx: &Context<'_>,
    namespace: &str,
    key: &[u8],
) -> Result<Option<Found>, EngineError> {
    join(cx, shown(cx, namespace, key)?)
}

/// Gives a bitmap its value, if it [is one](bits::is_value).
#[inline]
pub(crate) fn join(cx: &Context<'_>, found: Option<Found>) -> Result<Option<Found>, EngineError> {
    match found {
        Some(bitmap) if bits::is_value(&cx.batch, &bitmap)? => {
            let joined = bits::joined(&cx.batch, bitmap)?;
            cx.charge(joined.size())?;
            Ok(Some(joined))
        }
        other => Ok(other),
    }
}
