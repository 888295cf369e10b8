use serde::{Deserialize, Serialize};

use crate::engine::{EngineError, Reader};
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, scan};

/// The estimated overhead of a reply in the engine: two records and their keys.
const OVERHEAD: u64 = 256;

/// How many expired replies a single command removes.
const MAX_REMOVED: usize = 4;

/// The totals of the replies to single commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    /// Their size.
    pub bytes: u64,
    /// No reply expires before this time. Scans start there, because an LSM tree would otherwise walk
    /// over its own tombstones.
    pub from: u64,
}

pub(crate) fn remove_expired(
    applier: &mut Applier<'_>,
    all: &mut Outcomes,
) -> Result<(), EngineError> {
    let mut expired = Vec::new();
    for found in scan(&applier.batch, keys::outcome_ends(all.from), false).take(MAX_REMOVED) {
        let (place, _) = found?;
        let Key::OutcomeEnd(end, id) = Key::decode(&place)? else {
            return Err(record::corrupt(Key::Outcomes, "its index has other keys"));
        };
        if end > applier.clock {
            break;
        }
        expired.push((place, end, id));
    }
    for (place, end, id) in expired {
        let key = Key::Outcome(id);
        let stored = applier.batch.get(&key.encode())?;
        let stored = stored.ok_or_else(|| record::corrupt(key, "it is missing"))?;
        let left = all.bytes.checked_sub(size(&stored));
        all.bytes = left.ok_or_else(|| record::corrupt(Key::Outcomes, "it counts too little"))?;
        all.from = end;
        applier.batch.delete(key.encode());
        applier.batch.delete(place);
    }
    Ok(())
}

/// Returns what a reply counts.
pub(crate) fn size(stored: &[u8]) -> u64 {
    stored.len() as u64 + OVERHEAD
}
