//! The effects and the texts of Lua scripts. No script runs here: see [`rehearsal`](super::super::rehearsal).
//!
//! The texts are replicated, so that a client can load a script through one member and call it through another.
//! They are a cache, as in Redis: a client sends a text again if it is missing.

use bytes::Bytes;
use common::protocol::{Effects, Feature, Step, TextChange};

use super::run;
use crate::{
    engine::{EngineError, Reader, Slice},
    limits::{MAX_STORED_SCRIPTS, MIN_STORED_SCRIPTS},
    state_machine::{
        StoreError,
        apply::Applier,
        layout::{
            keys::{self, Key},
            record,
        },
        scan,
    },
};

/// The storage overhead of a script.
const OVERHEAD: u64 = 512;

/// The SHA-1 of a script.
pub type ScriptId = [u8; 20];

/// Returns the id of a script.
pub fn script_id(text: &[u8]) -> ScriptId {
    sha1_smol::Sha1::from(text).digest().bytes()
}

pub(crate) fn text(reader: &dyn Reader, id: ScriptId) -> Result<Option<Slice>, EngineError> {
    reader.get(&Key::Script(id).encode())
}

/// Repeats what a script did, and returns its reply.
pub fn apply(applier: &mut Applier<'_>, effects: &Effects) -> Result<Bytes, StoreError> {
    // The rehearsal has checked the quotas on the same state.
    let is_part = applier.defers_quotas;
    applier.defers_quotas |= applier.has(Feature::NetEffects);
    let mut steps = effects.steps().filter(|it| !matches!(it, Step::Effects(_)));
    let taken = steps.try_for_each(|step| run::take(applier, &step).map(drop));
    applier.defers_quotas = is_part;
    taken?;
    change_texts(applier, &effects.texts)?;
    Ok(effects.reply.clone())
}

pub(crate) fn change_texts(
    applier: &mut Applier<'_>,
    change: &TextChange,
) -> Result<(), EngineError> {
    let new = match change {
        TextChange::Keep => return Ok(()),
        TextChange::Store(new) => Some((script_id(new), new)),
        TextChange::Clear => None,
    };
    let mut bytes: u64 = match applier.batch.get(&Key::ScriptBytes.encode())? {
        Some(stored) => record::decode(Key::ScriptBytes, &stored)?,
        None => 0,
    };
    let room = match (new, applier.policy.room) {
        (None, _) => 0,
        // The texts must not take the reserve of a full cluster.
        (_, Some(free)) if applier.has(Feature::NetEffects) => bytes
            .saturating_add(free)
            .clamp(MIN_STORED_SCRIPTS, MAX_STORED_SCRIPTS),
        _ => MAX_STORED_SCRIPTS,
    };
    if let Some((id, new)) = new {
        if text(&applier.batch, id)?.is_some() {
            return Ok(());
        }
        bytes += OVERHEAD + new.len() as u64;
    }
    // The texts after the new one make room, which is a random choice.
    let ranges = keys::scripts_around(new.map_or([0; 20], |(id, _)| id)).into_iter();
    let mut texts = ranges.flat_map(|range| scan(&applier.batch, range, false));
    let mut evicted = Vec::new();
    while bytes > room
        && let Some((place, text)) = texts.next().transpose()?
    {
        bytes = bytes.saturating_sub(OVERHEAD + text.len() as u64);
        evicted.push(place);
    }
    drop(texts);
    evicted.into_iter().for_each(|it| applier.batch.delete(it));
    if let Some((id, new)) = new {
        applier.put_value(Key::Script(id).encode(), new[..].into());
    }
    applier
        .batch
        .put(Key::ScriptBytes.encode(), record::encode(&bytes));
    Ok(())
}
