//! Starting, limiting and erasing histories.
//!
//! Each write keeps its history within its size. The leader proposes [`Upkeep::Trim`] for the other limits: the
//! age, and the size that histories share. It also trims to [relieve](crate::state_machine::apply::upkeep::relief) a
//! shortage.

use std::collections::{BTreeMap, BTreeSet};

use common::types::{DEFAULT_HISTORY_AGE, SHARED_HISTORY_BYTES};
use raftnoded_base::engine::{Batch, EngineError, Reader, Slice};
use raftnoded_base::limits::{RESERVED_HISTORY_BYTES, TRIM_BYTES, TRIM_CHUNKS};

use super::{
    HistoryRecord, kept,
    large::SPARED_FOR,
    log::{self, Chunk, Head, Replaced},
    recorder::Recorder,
    retention::{self, Item, Shortage, Space, Verdict},
};
use crate::state_machine::context::{Context, date::Today};
use crate::state_machine::derived::history;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::proposal::Upkeep;
use crate::state_machine::layout::record::{self, EtcdRecord, NamespaceRecord};
use crate::state_machine::layout::{globals, namespace};

/// How far the leader trims below a limit, so that the next write does not exceed it again.
pub(crate) const SLACK_BYTES: u64 = 1 << 20;

pub(crate) fn store(batch: &mut Batch<'_>, id: NamespaceId, history: &HistoryRecord) {
    batch.put(Key::History(id).encode(), history.encode());
}

/// Returns an empty history with the default limits.
pub(crate) fn new(floor: u64, date: u64) -> HistoryRecord {
    let limits = HistoryRecord {
        max_age: DEFAULT_HISTORY_AGE,
        ..HistoryRecord::default()
    };
    limits.emptied(floor, date)
}

/// Gives a new namespace its history, unless its keys are meant to expire.
pub(crate) fn start(cx: &mut Context<'_>, space: &NamespaceRecord) {
    if cx.has(Feature::Histories) && space.settings.default_ttl.is_none() {
        start_now(cx, space.id);
    }
}

/// Starts a history with the default limits. It also gets the changes of the current log entry.
pub(crate) fn start_now(cx: &mut Context<'_>, id: NamespaceId) {
    let history = new(cx.index.saturating_sub(1), cx.date);
    store(&mut cx.batch, id, &history);
}

/// Moves the limits of a history to the new id of its namespace.
pub(crate) fn restart(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    from: NamespaceId,
    to: NamespaceId,
) -> Result<(), EngineError> {
    if let Some(old) = history::find(&cx.batch, from)? {
        // The batch may lack chunks of the old history, so the numbers start again.
        let history = HistoryRecord {
            max_age: old.max_age,
            max_bytes: old.max_bytes,
            ..new(cx.index, cx.date)
        };
        store(&mut cx.batch, to, &history);
        note_cut(cx, to)?;
        recorder.skip(from);
    }
    Ok(())
}

/// Notes that a history in the batch has lost its changes for lack of space.
pub(crate) fn note_cut(cx: &mut Context<'_>, id: NamespaceId) -> Result<(), EngineError> {
    if cx.has(Feature::LastingHistories)
        && let Some(mut history) = history::find(&cx.batch, id)?
    {
        history.note_cut(cx);
        store(&mut cx.batch, id, &history);
    }
    Ok(())
}

/// Returns a history with all changes of the batch.
pub(crate) fn current(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
) -> Result<Option<HistoryRecord>, EngineError> {
    recorder.flush(&mut cx.batch);
    history::find(&cx.batch, id)
}

fn delete_chunk(batch: &mut Batch<'_>, id: NamespaceId, chunk: u64) {
    batch.delete(Key::Changes(id, chunk).encode());
    batch.delete(Key::Replaced(id, chunk).encode());
}

/// Removes all changes of a history. Removes its record, too, if the namespace no longer has this id.
pub(crate) fn clear(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
) -> Result<(), EngineError> {
    let Some(history) = current(recorder, cx, id)? else {
        return Ok(());
    };
    let chunks = log::chunks(&cx.batch, id, history.first..history.end, false);
    let numbers = chunks.map(|found| found.map(|(number, _)| number));
    for number in numbers.collect::<Result<Vec<_>, _>>()? {
        delete_chunk(&mut cx.batch, id, number);
    }
    kept::discard_all(cx, &history.kept);
    match namespace::by_id(&cx.batch, id)? {
        Some(_) => store(&mut cx.batch, id, &history.emptied(cx.index, cx.date)),
        None => cx.batch.delete(Key::History(id).encode()),
    }
    Ok(())
}

/// Removes the first chunk. Returns its size.
pub(crate) fn remove_first(
    cx: &mut Context<'_>,
    id: NamespaceId,
    history: &mut HistoryRecord,
    first: &Chunk,
) -> u64 {
    delete_chunk(&mut cx.batch, id, first.number);
    history.first = first.number + 1;
    history.bytes = history.bytes.saturating_sub(first.bytes);
    history.open_ms = history.open_ms.filter(|_| history.first < history.end);
    // A break hides changes.
    let is_known = cx.has(Feature::LastingHistories) && history.breaks.is_empty();
    let after = history.dropped.trimmed_after.unwrap_or(history.floor);
    history.raise_floor(first.last.revision, first.last.date);
    if is_known {
        history.dropped.trimmed_after = Some(after);
        history.dropped.last_removal = history.dropped.last_removal.max(first.last_removal);
    }
    first.bytes
}

/// Makes the entries that some changes have replaced brief, also below the floor, and gives up their parts.
pub(crate) fn purge(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
    is_purged: impl Fn(&log::Change<'_>) -> bool,
) -> Result<(), EngineError> {
    let Some(mut history) = current(recorder, cx, id)? else {
        return Ok(());
    };
    // The changes that name the key of these parts may be trimmed already.
    kept::discard_due(cx, &mut history, u64::MAX, usize::MAX)?;
    let (batch, mut replaced) = (&cx.batch, Replaced::new(id));
    let (mut chunks, mut parts) = (BTreeSet::new(), BTreeMap::new());
    log::visit(batch, id, history.first..history.end, false, |change| {
        if let Some(old) = change.old.filter(|_| is_purged(change)) {
            chunks.insert(change.place.0);
            let old = replaced.read(batch, old)?;
            let kept = history.kept.find(batch, change.head.revision, old)?;
            parts.extend(kept.map(|it| (it.id, it)));
        }
        log::CONTINUE
    })?;
    for kept in parts.values() {
        kept::discard(cx, &mut history.kept, kept)?;
    }
    let batch = &mut cx.batch;
    for chunk in chunks {
        rewrite(batch, (id, chunk), &mut history, |change, stored| {
            is_purged(change)
                .then(|| record::brief(Key::Entry(id, change.key), stored))
                .transpose()
        })?;
    }
    history.order_large();
    store(batch, id, &history);
    Ok(())
}

/// Rewrites the replaced entries in a chunk for which `shorten` returns another record.
pub(crate) fn rewrite(
    batch: &mut Batch<'_>,
    (id, chunk): (NamespaceId, u64),
    history: &mut HistoryRecord,
    shorten: impl Fn(&log::Change<'_>, &[u8]) -> Result<Option<Slice>, EngineError>,
) -> Result<(), EngineError> {
    let stored = record::require(batch, Key::Changes(id, chunk))?;
    let (mut changes, mut replaced, mut entries) = (Vec::new(), Vec::new(), Replaced::new(id));
    let mut before = stored.len();
    for mut change in log::decode(id, chunk, &stored)? {
        if let Some(old) = change.old {
            let old = entries.read(batch, old)?;
            let shorter = shorten(&change, old)?;
            let new = shorter.as_deref().unwrap_or(old);
            replaced.extend_from_slice(new);
            (before, change.head.old_length) = (before + old.len(), new.len());
            // Freed bytes no longer count in the size of their revision.
            for bytes in history.sizes_of(change.head.revision) {
                *bytes = bytes.saturating_sub(old.len().saturating_sub(new.len()) as u64);
            }
        }
        change.head.append(change.key, change.link, &mut changes);
    }
    log::write(batch, id, chunk, &changes, &replaced[..]);
    let after = (changes.len() + replaced.len()) as u64;
    history.bytes = (history.bytes + after).saturating_sub(before as u64);
    Ok(())
}

/// Judges the first chunk of a history, which ends with this change.
fn judge_chunk(
    reader: &dyn Reader,
    (id, history): (NamespaceId, &HistoryRecord),
    last: &Head,
    today: &Today,
    space: Space,
) -> Result<Verdict, EngineError> {
    let revision = last.revision;
    let is_too_old = today.is_older(last.date, history.max_age) && !is_owed(reader, id, revision)?;

    Ok(retention::decide(
        history,
        Item::Changes {
            revision,
            is_too_old,
        },
        space,
    ))
}

/// Returns whether etcd clients may still ask for a revision, because they have not compacted it.
fn is_owed(reader: &dyn Reader, id: NamespaceId, revision: u64) -> Result<bool, EngineError> {
    if Feature::LastingHistories.at_level(globals::level(reader)?)
        && let Some((name, _)) = namespace::by_id(reader, id)?
        && let Some(EtcdRecord { compacted }) = record::find(reader, Key::Etcd(&name))?
    {
        return Ok(compacted <= Some(revision));
    }
    Ok(false)
}

/// Removes the chunks that are beyond the limits of a history, and others until `bytes` are removed.
pub(crate) fn trim(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
    bytes: u64,
) -> Result<(), EngineError> {
    let Some(mut history) = current(recorder, cx, id)? else {
        return Ok(());
    };
    let today = Today::new(&cx.batch, cx.date)?;
    let mut removed = 0;
    for _ in 0..TRIM_CHUNKS {
        let Some(first) = log::first_chunk(&cx.batch, id, history.unpinned())? else {
            break;
        };
        let judge = |space| judge_chunk(&cx.batch, (id, &history), &first.last, &today, space);

        // A chunk within the limits goes only for a shortage, and `health` then says so.
        if judge(Space::AMPLE)? != Verdict::Dropped {
            if judge(Space::lacking(bytes.saturating_sub(removed)))? != Verdict::Dropped {
                break;
            }
            history.note_cut(cx);
        }

        removed += remove_first(cx, id, &mut history, &first);
        if removed >= TRIM_BYTES && cx.has(Feature::Jobs) {
            break;
        }
    }
    store(&mut cx.batch, id, &history);
    Ok(())
}

/// Returns the size of a history if [`trim`] can remove its first chunk, and otherwise 0.
pub(crate) fn trimmable(reader: &dyn Reader, id: NamespaceId) -> Result<u64, EngineError> {
    let Some(history) = history::find(reader, id)? else {
        return Ok(0);
    };
    let first = log::first_chunk(reader, id, history.unpinned())?;
    let is_free = first.is_some_and(|it| !history.spares(it.last.revision));
    Ok(if is_free { history.bytes } else { 0 })
}

/// Returns whether a shortage may make a history drop a revision at any moment.
pub(crate) fn is_at_risk(
    log: &log::Log<'_>,
    revision: u64,
    shortage: Shortage,
) -> Result<bool, EngineError> {
    let changes = Item::Changes {
        revision,
        is_too_old: false,
    };
    let space = Space {
        shortage,
        ..Space::AMPLE
    };
    if shortage.bytes == 0 || retention::decide(&log.history, changes, space) != Verdict::Dropped {
        return Ok(false);
    }
    let sizes = history::all(log.reader).map(|found| found.map(|(_, history)| history.size()));
    Ok(sizes.sum::<Result<u64, _>>()? > 2 * RESERVED_HISTORY_BYTES)
}

/// Returns the next steps that keep histories within their limits, at the date `now_ms`. It reads the records of all
/// histories.
pub fn due_trims(reader: &dyn Reader, now_ms: u64) -> Result<Vec<Upkeep>, EngineError> {
    let trim = |namespace, bytes| Upkeep::Trim { namespace, bytes };
    let release = |namespace, left| Upkeep::Release { namespace, left };
    let today = Today::new(reader, now_ms)?;

    // Histories without a size limit share one budget for their changes, and one for their kept collections, the parts.
    // Track the sum and the largest holder for each budget.
    let mut due = Vec::new();
    let (mut shared, mut largest_shared) = (0, None);
    let (mut shared_parts, mut largest_parts) = (0, None);
    for found in history::all(reader) {
        let (id, history) = found?;

        // Release the parts that are beyond the limits of this history. Otherwise count those that could be released.
        if kept::is_due(reader, (id, &history), u64::MAX)? {
            due.push(release(id, u64::MAX));
        } else if history.max_bytes.is_none() && kept::is_due(reader, (id, &history), 0)? {
            let counted = history.kept.counted();
            shared_parts += counted;
            largest_parts = largest_parts.max(Some((counted, history.kept.bytes, id)));
        }

        // Trim the history if its oldest chunk is beyond its limits.
        let Some(first) = log::first_chunk(reader, id, history.unpinned())? else {
            continue;
        };
        if judge_chunk(reader, (id, &history), &first.last, &today, Space::AMPLE)?
            == Verdict::Dropped
        {
            due.push(trim(id, 0));
        }

        // A large change is spared only for a limited time.
        for spared in history.spared() {
            if today.is_older(spared.date, SPARED_FOR) {
                due.push(Upkeep::Unspare {
                    namespace: id,
                    revision: spared.revision,
                });
            }
        }

        // A history whose oldest chunk is spared cannot be trimmed, so it does not count in the shared budget.
        if history.spares(first.last.revision) {
            continue;
        }
        if history.max_bytes.is_none() {
            shared += history.counted();
            largest_shared = largest_shared.max(Some((history.counted(), id)));
        }
    }

    // If a shared budget is exceeded, its largest holder gives up the excess.
    if let Some((_, id)) = largest_shared.filter(|_| shared > SHARED_HISTORY_BYTES) {
        due.push(trim(id, shared - SHARED_HISTORY_BYTES + SLACK_BYTES));
    }
    if let Some((counted, bytes, id)) = largest_parts
        && shared_parts > SHARED_HISTORY_BYTES
    {
        let excess = shared_parts - SHARED_HISTORY_BYTES + SLACK_BYTES;
        due.push(release(id, bytes - excess.min(counted)));
    }

    Ok(due)
}
