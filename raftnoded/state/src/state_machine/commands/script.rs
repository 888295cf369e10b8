//! The texts of Lua scripts. No script runs here: see [`Rehearsal`](crate::state_machine::Rehearsal).
//!
//! The texts are replicated, so that a client can load a script through one member and call it through another.
//! They are a cache, as in Redis: a client sends a text again if it is missing.

use common::protocol::TextChange;
use raftnoded_base::engine::{EngineError, Reader, Slice};
use raftnoded_base::limits::{MAX_STORED_SCRIPTS, MIN_STORED_SCRIPTS, SCRIPT_OVERHEAD};

use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::store::Store;

/// The SHA-1 of a script.
pub type ScriptId = [u8; 20];

/// Returns the id of a script.
pub fn script_id(text: &[u8]) -> ScriptId {
    sha1_smol::Sha1::from(text).digest().bytes()
}

pub(crate) fn text(reader: &dyn Reader, id: ScriptId) -> Result<Option<Slice>, EngineError> {
    reader.get(&Key::Script(id).encode())
}

/// Stores the text of a script, or removes all texts. A new text evicts others if there is no room.
pub(crate) fn change_texts(store: &mut Store<'_>, change: &TextChange) -> Result<(), EngineError> {
    let new = match change {
        TextChange::Keep => return Ok(()),
        TextChange::Store(new) => Some((script_id(new), new)),
        TextChange::Clear => None,
    };

    // `bytes` is the size of all texts, and `room` is its limit. A limit of 0 makes the loop below remove all.
    let mut bytes: u64 = record::find(&store.batch, Key::ScriptBytes)?.unwrap_or(0);
    let room = match (new, store.policy.room) {
        (None, _) => 0,
        // Limit the texts by the free memory, because they must not take the overdraft of a full cluster.
        (_, Some(free)) if store.has(Feature::NetEffects) => bytes
            .saturating_add(free)
            .clamp(MIN_STORED_SCRIPTS, MAX_STORED_SCRIPTS),
        _ => MAX_STORED_SCRIPTS,
    };

    if let Some((id, new)) = new {
        if text(&store.batch, id)?.is_some() {
            return Ok(());
        }
        bytes += SCRIPT_OVERHEAD + new.len() as u64;
    }

    // Evict the texts whose ids follow the new one, and wrap around. Ids are hashes, so that is a random choice, but
    // the same on all members.
    let ranges = keys::scripts_around(new.map_or([0; 20], |(id, _)| id)).into_iter();
    let mut texts = ranges.flat_map(|range| scan(&store.batch, range, false));
    let mut evicted = Vec::new();
    while bytes > room
        && let Some((place, text)) = texts.next().transpose()?
    {
        bytes = bytes.saturating_sub(SCRIPT_OVERHEAD + text.len() as u64);
        evicted.push(place);
    }
    drop(texts);
    evicted.into_iter().for_each(|it| store.batch.delete(it));

    if let Some((id, new)) = new {
        store.put_value(Key::Script(id).encode(), new[..].into());
    }
    record::put(&mut store.batch, Key::ScriptBytes, &bytes);
    Ok(())
}
