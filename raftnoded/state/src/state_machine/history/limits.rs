//! Starting, limiting and erasing histories.
//!
//! Each write keeps its history within its size. The leader proposes [`Upkeep::Trim`] for the other limits: the
//! age, the size that histories share, and its free space.

use std::ops::Range;

use bytes::Bytes;
use common::{
    protocol::{Feature, PurgeHistory, SetHistory},
    types::{Change, DEFAULT_HISTORY_AGE, HistoryInfo, SHARED_HISTORY_BYTES},
};

use super::{
    HistoryRecord,
    log::{self, Head, Replaced},
};
use crate::{
    engine::{Batch, EngineError, Reader},
    state_machine::{
        StoreError, Upkeep,
        apply::Applier,
        commands::namespace,
        cost::INDEX_WORK,
        date::Today,
        layout::{
            keys::{Key, NamespaceId},
            record::{self, NamespaceRecord},
        },
    },
};

/// The maximum number of chunks that one [`Upkeep::Trim`] removes.
const TRIM_CHUNKS: usize = 500;

/// The total size that histories keep if space is short, and the minimum for a revision. Small mistakes are
/// most likely when an operator frees space in a hurry.
pub(crate) const RESERVED_HISTORY_BYTES: u64 = 256 << 10;

/// How far the leader trims below a limit, so that the next write does not exceed it again.
const SLACK_BYTES: u64 = 1 << 20;

/// Past values that watchers must no longer get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Purge {
    /// The namespace.
    pub namespace: String,
    /// The key, or `None` for all.
    pub key: Option<Bytes>,
}

fn store(batch: &mut Batch<'_>, id: NamespaceId, history: &HistoryRecord) {
    batch.put(Key::History(id).encode(), record::encode(history));
}

/// Returns an empty history with the default limits.
fn new(floor: u64, date: u64) -> HistoryRecord {
    let limits = HistoryRecord {
        max_age: DEFAULT_HISTORY_AGE,
        ..HistoryRecord::default()
    };
    limits.emptied(floor, date)
}

/// Gives a new namespace its history, unless its keys are meant to expire.
pub(crate) fn start(applier: &mut Applier<'_>, space: &NamespaceRecord) {
    if applier.has(Feature::Histories) && space.settings.default_ttl.is_none() {
        // The command that creates the namespace may also write to it.
        let history = new(applier.index.saturating_sub(1), applier.date);
        store(&mut applier.batch, space.id, &history);
    }
}

/// Moves the limits of a history to the new id of its namespace.
pub(crate) fn restart(
    applier: &mut Applier<'_>,
    from: NamespaceId,
    to: NamespaceId,
) -> Result<(), EngineError> {
    if let Some(old) = super::find(&applier.batch, from)? {
        // The batch may lack chunks of the old history, so the numbers start again.
        let history = HistoryRecord {
            max_age: old.max_age,
            max_bytes: old.max_bytes,
            ..new(applier.index, applier.date)
        };
        store(&mut applier.batch, to, &history);
        applier.recorder.skip(from);
    }
    Ok(())
}

/// Returns a history with all changes of the batch.
fn current(
    applier: &mut Applier<'_>,
    id: NamespaceId,
) -> Result<Option<HistoryRecord>, EngineError> {
    applier.recorder.flush(&mut applier.batch);
    super::find(&applier.batch, id)
}

fn delete_chunks(batch: &mut Batch<'_>, id: NamespaceId, chunks: Range<u64>) {
    for chunk in chunks {
        batch.delete(Key::Changes(id, chunk).encode());
        batch.delete(Key::Replaced(id, chunk).encode());
    }
}

/// Removes all changes of a history. Removes its record, too, if the namespace no longer has this id.
pub(super) fn clear(applier: &mut Applier<'_>, id: NamespaceId) -> Result<(), EngineError> {
    let Some(history) = current(applier, id)? else {
        return Ok(());
    };
    applier
        .batch
        .spend((history.end - history.first) * 4 * INDEX_WORK)?;
    delete_chunks(&mut applier.batch, id, history.first..history.end);
    match namespace::by_id(&applier.batch, id)? {
        Some(_) => store(
            &mut applier.batch,
            id,
            &history.emptied(applier.index, applier.date),
        ),
        None => applier.batch.delete(Key::History(id).encode()),
    }
    Ok(())
}

/// Removes the first chunk, given its [summary](log::summary). Returns its size.
pub(super) fn remove_first(
    batch: &mut Batch<'_>,
    id: NamespaceId,
    history: &mut HistoryRecord,
    (last, bytes): (Head, u64),
) -> u64 {
    delete_chunks(batch, id, history.first..history.first + 1);
    history.first += 1;
    history.bytes = history.bytes.saturating_sub(bytes);
    history.open_ms = history.open_ms.filter(|_| history.first < history.end);
    if last.revision > history.floor {
        (history.floor, history.floor_ms) = (last.revision, last.date);
        history
            .large
            .retain(|(revision, _)| *revision > last.revision);
    }
    bytes
}

pub(crate) fn set(
    applier: &mut Applier<'_>,
    set: &SetHistory,
) -> Result<Option<HistoryInfo>, StoreError> {
    let id = namespace::require(&applier.batch, &set.namespace)?.id;
    if set.max_age == Change::Clear {
        clear(applier, id)?;
        applier.batch.delete(Key::History(id).encode());
        return Ok(None);
    }
    let mut history = current(applier, id)?.unwrap_or_else(|| new(applier.index, applier.date));
    if let Change::Set(max_age) = set.max_age {
        history.max_age = max_age;
    }
    set.max_bytes.apply(&mut history.max_bytes);
    store(&mut applier.batch, id, &history);
    Ok(Some(history.info(&set.namespace)))
}

pub(crate) fn purge(applier: &mut Applier<'_>, purge: &PurgeHistory) -> Result<u64, StoreError> {
    let id = namespace::require(&applier.batch, &purge.namespace)?.id;
    match &purge.key {
        None => clear(applier, id)?,
        Some(key) => purge_key(applier, id, key)?,
    }
    applier.purge_events(Purge {
        namespace: purge.namespace.clone(),
        key: purge.key.clone(),
    });
    Ok(applier.index)
}

/// Makes each replaced entry of a key brief, also below the floor.
fn purge_key(applier: &mut Applier<'_>, id: NamespaceId, key: &[u8]) -> Result<(), EngineError> {
    let Some(mut history) = current(applier, id)? else {
        return Ok(());
    };
    let batch = &mut applier.batch;
    for chunk in history.first..history.end {
        let stored = log::require(batch, Key::Changes(id, chunk))?;
        let all = log::decode(id, chunk, &stored)?;
        if !all.iter().any(|it| it.key == key && it.old.is_some()) {
            continue;
        }
        let (_, before) = log::summary(batch, id, chunk)?;
        let (mut changes, mut replaced, mut entries) = (Vec::new(), Vec::new(), Replaced::new(id));
        for mut change in all {
            if let Some(old) = change.old {
                let start = replaced.len();
                let old = entries.read(batch, old)?;
                match change.key == key {
                    true => replaced.extend_from_slice(&record::brief(Key::Entry(id, key), old)?),
                    false => replaced.extend_from_slice(old),
                }
                change.head.old_length = replaced.len() - start;
                // Purged bytes no longer count in the size of their revision.
                let freed = old.len().saturating_sub(change.head.old_length) as u64;
                for (_, bytes) in history
                    .large
                    .iter_mut()
                    .filter(|it| it.0 == change.head.revision)
                {
                    *bytes = bytes.saturating_sub(freed);
                }
            }
            change.head.append(change.key, &mut changes);
        }
        batch.put(Key::Changes(id, chunk).encode(), changes);
        batch.put(Key::Replaced(id, chunk).encode(), replaced);
        let (_, after) = log::summary(batch, id, chunk)?;
        history.bytes = (history.bytes + after).saturating_sub(before);
    }
    let mut later = 0;
    history.large.reverse();
    history.large.retain(|(_, bytes)| {
        let is_larger = *bytes > later;
        later = later.max(*bytes);
        is_larger
    });
    history.large.reverse();
    store(batch, id, &history);
    Ok(())
}

/// Whether a history has to lose its first chunk, which ends with this change.
fn is_due(history: &HistoryRecord, last: &Head, today: &Today) -> bool {
    today.is_older(last.date, history.max_age)
        || last.revision <= history.floor
        || history.counted() > history.limit()
}

/// Removes the chunks that are beyond the limits of a history, and others until `bytes` are removed.
pub(crate) fn trim(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    bytes: u64,
) -> Result<(), EngineError> {
    let Some(mut history) = current(applier, id)? else {
        return Ok(());
    };
    let today = Today::new(&applier.batch, applier.date)?;
    let mut removed = 0;
    for chunk in (history.first..history.end).take(TRIM_CHUNKS) {
        let first = log::summary(&applier.batch, id, chunk)?;
        if removed >= bytes && !is_due(&history, &first.0, &today) {
            break;
        }
        removed += remove_first(&mut applier.batch, id, &mut history, first);
    }
    store(&mut applier.batch, id, &history);
    Ok(())
}

/// Returns the next steps that trim histories, at the date `now_ms`. They also free up to `needed` bytes,
/// starting with the largest history. It reads the records of all histories.
pub fn due_trims(
    reader: &dyn Reader,
    now_ms: u64,
    needed: u64,
) -> Result<Vec<Upkeep>, EngineError> {
    let trim = |namespace, bytes| Upkeep::Trim { namespace, bytes };
    let today = Today::new(reader, now_ms)?;
    let mut due = Vec::new();
    let (mut shared, mut largest_shared) = (0, None);
    let (mut total, mut largest) = (0, None);
    for found in super::all(reader) {
        let (id, history) = found?;
        if history.first == history.end {
            continue;
        }
        if is_due(
            &history,
            &log::summary(reader, id, history.first)?.0,
            &today,
        ) {
            due.push(trim(id, 0));
        }
        if history.max_bytes.is_none() {
            shared += history.counted();
            largest_shared = largest_shared.max(Some((history.counted(), id)));
        }
        total += history.bytes;
        largest = largest.max(Some((history.bytes, id)));
    }
    if let Some((_, id)) = largest_shared.filter(|_| shared > SHARED_HISTORY_BYTES) {
        due.push(trim(id, shared - SHARED_HISTORY_BYTES + SLACK_BYTES));
    }
    if let Some((_, id)) = largest.filter(|_| needed > 0 && total > 2 * RESERVED_HISTORY_BYTES) {
        let most = total - RESERVED_HISTORY_BYTES;
        due.push(trim(id, needed.saturating_add(SLACK_BYTES).min(most)));
    }
    Ok(due)
}
