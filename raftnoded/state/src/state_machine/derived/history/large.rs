//! The pieces of [large changes](crate::state_machine::commands::large_change) in a history.
//!
//! The log is ordered by revision, but other keys change while a large change runs. So it reserves a range of chunk
//! numbers when it starts, and fills the first of them. Later revisions go after that range.
//!
//! A large change is the most likely to be regretted, and the first to exceed a limit. So it is [`Spared`] for a while.

use std::time::Duration;

use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{CHUNK_OVERHEAD, LARGE_CHUNK_BYTES, MAX_SPARED, RESERVED_CHUNKS};
use serde::{Deserialize, Serialize};

use super::{
    HistoryRecord, limits,
    log::{self, ChangePosition},
    recorder::{Recorder, Waiting},
    retention::{self, Item, Verdict},
};
use crate::state_machine::context::Context;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::LargeChange;
use crate::state_machine::layout::record;

/// How long a history spares a large change.
pub(crate) const SPARED_FOR: Duration = Duration::from_secs(3600);

/// The part of a history's record that concerns large changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LargeChangeState {
    pub running: Option<Running>,
    /// Ordered by revision.
    pub spared: Vec<Spared>,
}

/// The chunks of the running large change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Running {
    /// The first chunk that it still needs. Trimming stops there.
    pub pinned: u64,
    /// Its first reserved chunk.
    pub first: u64,
    /// The chunk for its next changes.
    pub next: u64,
    /// The size of its chunks.
    pub bytes: u64,
}

/// A revision that does not count against the size of its history, and stays until memory is almost full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Spared {
    pub revision: u64,
    /// The date since which it is spared.
    pub date: u64,
    pub bytes: u64,
}

/// Adds a revision to at most `limit` that are spared. Returns the smallest other one, if that had to make room.
pub(super) fn spare(all: &mut Vec<Spared>, new: Spared, limit: usize) -> Option<Spared> {
    all.retain(|it| it.revision != new.revision);
    all.sort_by_key(|it| std::cmp::Reverse(it.bytes));
    let displaced = all.get(limit - 1).copied();
    all.truncate(limit - 1);
    all.push(new);
    all.sort_by_key(|it| it.revision);
    displaced
}

/// Changes the history of a namespace, if it has one.
fn change(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
    change: impl FnOnce(&mut Context<'_>, &mut HistoryRecord) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    if let Some(mut history) = limits::current(recorder, cx, id)? {
        change(cx, &mut history)?;
        limits::store(&mut cx.batch, id, &history);
    }
    Ok(())
}

/// Reserves the chunks of a new large change. An undo also keeps all earlier ones, because it reads them.
pub(crate) fn begin(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    large: &LargeChange,
) -> Result<(), EngineError> {
    let space = recorder.space();
    change(recorder, cx, large.id, |cx, history| {
        history.large.running = Some(Running {
            pinned: if large.is_delete() {
                history.end
            } else {
                history.first
            },
            first: history.end,
            next: history.end,
            bytes: 0,
        });
        history.end += RESERVED_CHUNKS;
        (history.open_ms, history.newest_ms) = (None, large.date);

        if large.is_delete()
            && retention::decide(history, Item::LargeDelete, space) == Verdict::Dropped
        {
            history.raise_floor(large.revision, large.date);
            history.note_cut(cx);
        }
        Ok(())
    })
}

/// Stops recording a large change. The history then starts after it, and the leader trims the earlier chunks.
pub(crate) fn abandon(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    large: &LargeChange,
) -> Result<(), EngineError> {
    change(recorder, cx, large.id, |cx, history| {
        history.raise_floor(large.revision, large.date);
        history.note_cut(cx);
        Ok(())
    })
}

/// Spares a large revision again when an undo uses it, because the undo of another part of it may follow.
pub(crate) fn renew(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    large: &LargeChange,
    revision: u64,
) -> Result<(), EngineError> {
    change(recorder, cx, large.id, |_, history| {
        let bytes = history.sizes_of(revision).next().copied();
        if let Some(bytes) = bytes {
            let renewed = Spared {
                revision,
                date: large.date,
                bytes,
            };
            spare(&mut history.large.spared, renewed, MAX_SPARED);
        }
        Ok(())
    })
}

/// Appends the changes that the current log entry has made to locked keys.
pub(crate) fn append_changes(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
) -> Result<(), EngineError> {
    if recorder.locked.is_empty() {
        return Ok(());
    }
    let waiting = std::mem::take(&mut recorder.locked);
    let running = cx.locks.holders().to_vec();
    for large in &running {
        let own = waiting.iter().filter(|it| it.id == large.id);
        change(recorder, cx, large.id, |cx, history| {
            append(cx, history, large, own)
        })?;
    }
    Ok(())
}

fn append<'a>(
    cx: &mut Context<'_>,
    history: &mut HistoryRecord,
    large: &LargeChange,
    waiting: impl Iterator<Item = &'a Waiting>,
) -> Result<(), EngineError> {
    let is_recorded = history.floor < large.revision;
    let Some(running) = history.large.running.as_mut().filter(|_| is_recorded) else {
        return Ok(());
    };
    let (mut changes, mut replaced) = (Vec::new(), Vec::new());
    let mut waiting = waiting.peekable();
    while let Some(change) = waiting.next() {
        change.head(large.revision, large.date, large.user)?.append(
            change.key(),
            change.link(),
            &mut changes,
        );
        replaced.extend_from_slice(change.old.as_deref().unwrap_or_default());
        let size = changes.len() + replaced.len();
        if size >= LARGE_CHUNK_BYTES || waiting.peek().is_none() {
            log::write(
                &mut cx.batch,
                large.id,
                running.next,
                &changes,
                &replaced[..],
            );
            running.next += 1;
            running.bytes += size as u64 + CHUNK_OVERHEAD;
            history.bytes += size as u64 + CHUNK_OVERHEAD;
            changes.clear();
            replaced.clear();
        }
    }
    Ok(())
}

/// Frees the values of the changes that a large undo has reverted, because the current entries have them now. The
/// places are in the order of the log.
pub(crate) fn release(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    large: &LargeChange,
    reverted: &[ChangePosition],
) -> Result<(), EngineError> {
    change(recorder, cx, large.id, |cx, history| {
        for places in reverted.chunk_by(|a, b| a.0 == b.0) {
            let chunk = places[0].0;
            let shorten = |change: &log::Change<'_>, stored: &[u8]| -> Result<_, EngineError> {
                let (head, value) = record::decode_entry(Key::Entry(large.id, change.key), stored)?;
                // The undo of an expiry may have deleted the key instead.
                let is_restored =
                    !change.head.is_expiry() && places.binary_search(&change.place).is_ok();
                let reference = (is_restored && head.sketch.is_none())
                    .then(|| record::reference(&head, value.len() as u64, large.revision));
                Ok(reference.filter(|it| it.len() < stored.len()))
            };
            limits::rewrite(&mut cx.batch, (large.id, chunk), history, shorten)?;
            if let Some(running) = &mut history.large.running {
                running.pinned = chunk.min(running.first);
            }
        }
        history.order_large();
        Ok(())
    })?;
    // An undo that is not recorded needs the memory of the chunks that it has passed.
    limits::trim(recorder, cx, large.id, 0)
}

/// Records the end of a large change.
pub(crate) fn end(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    large: &LargeChange,
) -> Result<(), EngineError> {
    append_changes(recorder, cx)?;
    change(recorder, cx, large.id, |cx, history| {
        let (revision, date) = (large.revision, cx.date);
        let bytes = history.large.running.take().map_or(0, |it| it.bytes);
        if history.floor < revision && bytes > 0 {
            let new = Spared {
                revision,
                date,
                bytes,
            };
            spare(&mut history.large.spared, new, MAX_SPARED);
            history.largest.push((revision, bytes));
            history.order_large();
        }
        Ok(())
    })
}

/// Returns whether a large change is a delete whose values go to a history. [`unspare`] ends that.
pub fn is_recorded_delete(reader: &dyn Reader, large: &LargeChange) -> Result<bool, EngineError> {
    let history = super::find(reader, large.id)?;
    Ok(large.is_delete()
        && history.is_some_and(|it| it.large.running.is_some() && it.floor < large.revision))
}

/// Stops sparing a revision. If that is a running delete, it stops recording, and its chunks can go.
pub(crate) fn unspare(
    recorder: &mut Recorder,
    cx: &mut Context<'_>,
    id: NamespaceId,
    revision: u64,
) -> Result<(), EngineError> {
    change(recorder, cx, id, |cx, history| {
        history.large.spared.retain(|it| it.revision != revision);
        history.kept.unspare(revision);
        let mut holders = cx.locks.holders().iter();
        if let Some(large) = holders.find(|it| it.revision == revision && it.is_delete())
            && let Some(running) = &mut history.large.running
        {
            running.pinned = running.next;
            history.raise_floor(revision, large.date);
            history.note_cut(cx);
        }
        Ok(())
    })
}
