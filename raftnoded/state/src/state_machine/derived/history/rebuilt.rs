//! Finds the [kept](super::kept) collections that a program rebuilds, so that they do not push out a rare delete.
//!
//! A program may replace a ranking every second. Nobody wants its hundredth version back, but by their age alone those
//! versions would soon take the place of the queue that was deleted by mistake. So the index notes the latest versions
//! of each key. An older one joins a queue, and that queue is released first when the history needs space.
//!
//! ```text
//! 24 <id of the index> 0a <hash of the key: u64>   the positions and sizes of its latest versions, oldest first
//! 24 <id of the index> 0b <number: u64>            the position of a version in the queue
//! ```
//!
//! A version may leave the history in other ways. Its place in the queue is then removed when it reaches the front.
//!
//! The latest versions also note the elements that clients remove from their key later. A merge leaves those out.

use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{LATEST_VERSIONS, RELEASED_PARTS, VERSIONS_FRACTION};
use siphasher::sip::SipHasher13;

use super::{
    HistoryRecord,
    kept::{Kept, KeptParts, Position},
};
use crate::state_machine::context::{Context, removals::Removal};
use crate::state_machine::layout::{keys::Key, record};

pub(crate) const LATEST: u8 = 10;
pub(crate) const QUEUE: u8 = 11;

/// The latest versions of a key, with their sizes.
pub(crate) type Versions = Vec<(Position, u64)>;

/// Returns the hash that stands for a key. A collision only makes a version go earlier.
pub(crate) fn hash(key: &[u8]) -> u64 {
    SipHasher13::new().hash(key)
}

/// Notes a new version of a key, and queues those that are no longer among its latest.
pub(super) fn note(
    cx: &mut Context<'_>,
    history: &mut HistoryRecord,
    kept: &Kept,
) -> Result<(), EngineError> {
    let Some(hash) = kept.key_hash.map(u64::to_be_bytes) else {
        return Ok(());
    };
    let key = Key::Element(history.kept.index, LATEST, &hash);
    let mut versions: Versions = record::find(&cx.batch, key)?.unwrap_or_default();

    // A few versions of a very large collection would take the whole limit.
    let max_bytes = history.limit() / VERSIONS_FRACTION;
    let size = |versions: &Versions| versions.iter().map(|(_, bytes)| bytes).sum::<u64>();
    while versions.len() >= LATEST_VERSIONS || size(&versions) > max_bytes {
        let (oldest, _) = versions.remove(0);
        enqueue(cx, history, oldest);
    }

    versions.push((kept.position(), kept.bytes));
    record::put(&mut cx.batch, key, &versions);
    Ok(())
}

/// Removes a version that leaves the history from the latest ones of its key.
pub(super) fn forget(cx: &mut Context<'_>, index: u64, kept: &Kept) -> Result<(), EngineError> {
    let Some(hash) = kept.key_hash.map(u64::to_be_bytes) else {
        return Ok(());
    };
    let key = Key::Element(index, LATEST, &hash);
    let Some(mut versions) = record::find::<Versions>(&cx.batch, key)? else {
        return Ok(());
    };

    versions.retain(|(position, _)| *position != kept.position());
    match versions.is_empty() {
        true => cx.batch.delete(key.encode()),
        false => record::put(&mut cx.batch, key, &versions),
    }
    Ok(())
}

/// Notes in the latest versions of a key that a client has removed some elements, or has tried to.
pub(crate) fn note_removals(
    cx: &mut Context<'_>,
    all: &KeptParts,
    key: &[u8],
    removals: &[Removal],
) -> Result<(), EngineError> {
    for (position, _) in versions(&cx.batch, all.index, hash(key))? {
        let Some(mut kept) = all.get(&cx.batch, position)? else {
            continue;
        };
        let Some(&old) = kept.read(&cx.batch)?.collection() else {
            continue;
        };

        let mut is_changed = false;
        for removal in removals {
            is_changed |= kept.removed.note(&cx.batch, &old, removal)?;
        }
        if is_changed {
            kept.store(cx, all.index);
        }
    }
    Ok(())
}

/// Returns whether a version is among the latest of its key. Only those note all removals.
pub(crate) fn is_latest(reader: &dyn Reader, index: u64, kept: &Kept) -> Result<bool, EngineError> {
    let latest = versions(reader, index, kept.key_hash.unwrap_or_default())?;
    Ok(latest.iter().any(|version| version.0 == kept.position()))
}

fn versions(reader: &dyn Reader, index: u64, hash: u64) -> Result<Versions, EngineError> {
    let versions = record::find(reader, Key::Element(index, LATEST, &hash.to_be_bytes()))?;
    Ok(versions.unwrap_or_default())
}

fn enqueue(cx: &mut Context<'_>, history: &mut HistoryRecord, position: Position) {
    let number = history.released.queue.end.to_be_bytes();
    history.released.queue.end += 1;

    let key = Key::Element(history.kept.index, QUEUE, &number);
    record::put(&mut cx.batch, key, &position);
}

/// Removes the places of versions that are gone from the front of the queue. If one `is_wanted`, it also takes the
/// first version that counts against the limit.
pub(super) fn next(
    cx: &mut Context<'_>,
    history: &mut HistoryRecord,
    is_wanted: bool,
) -> Result<Option<Kept>, EngineError> {
    for number in history.released.queue.clone().take(RELEASED_PARTS) {
        let number = number.to_be_bytes();
        let key = Key::Element(history.kept.index, QUEUE, &number);
        let position: Position =
            record::find(&cx.batch, key)?.ok_or_else(|| record::missing(key))?;

        let kept = history.kept.get(&cx.batch, position)?;
        if kept.is_some() && !is_wanted {
            break;
        }
        cx.batch.delete(key.encode());
        history.released.queue.start += 1;

        match kept {
            // Releasing it would not help, but it may count later.
            Some(kept) if history.kept.is_exempt(kept.revision) => enqueue(cx, history, position),
            Some(kept) => return Ok(Some(kept)),
            None => {}
        }
    }
    Ok(None)
}
