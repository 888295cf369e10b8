//! The replies to single commands at feature level 0.
//!
//! Each has a record, which later single commands remove. If they take [`MAX_ONCE_BYTES`], new ids are rejected.

use common::{
    protocol::Command,
    types::{ONCE_RETENTION, Rejection},
};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{LEVEL0_REMOVED_REPLIES, LEVEL0_REPLY_BYTES, MAX_ONCE_BYTES};
use serde::{Deserialize, Serialize};

use super::{decode_reply, encode_reply, once_recent};

use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, scan};
use crate::state_machine::layout::time;
use crate::state_machine::refusal::Reply;
use crate::state_machine::store::Store;

/// The totals of the replies to single commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    /// Their size.
    pub bytes: u64,
    /// No reply expires before this time. Scans start there, because an LSM tree would otherwise walk
    /// over its own tombstones.
    pub from: u64,
}

/// Applies a command with its own id at feature level 0, or while replies of that level are left.
pub(super) fn once(
    store: &mut Store<'_>,
    mut all: Outcomes,
    (id, fingerprint): (u128, u64),
    command: &Command,
    execute: impl super::Execute,
) -> Result<Reply, EngineError> {
    let key = Key::Outcome(id);
    if let Some(stored) = store.batch.get(&key.encode())? {
        return decode_reply(store, key, &stored, fingerprint, command);
    }

    // Each new command removes a few expired replies. After an upgrade, that is all that is left to do here, and its own
    // reply has the new format.
    remove_expired(store, &mut all)?;
    let reply = if store.has(Feature::CompactReplies) {
        once_recent(store, id, fingerprint, command, execute)?
    } else if all.bytes < MAX_ONCE_BYTES {
        let reply = execute(store)?;
        let stored = encode_reply(fingerprint, command, &reply);
        all.bytes += size(&stored);
        store.batch.put(key.encode(), stored);
        let end = Key::OutcomeEnd(time::after(store.clock, ONCE_RETENTION), id);
        store.batch.put(end.encode(), &[][..]);
        reply
    } else {
        Err(Rejection::SessionRequired.into())
    };

    record::put(&mut store.batch, Key::Outcomes, &all);
    Ok(reply)
}

fn remove_expired(store: &mut Store<'_>, all: &mut Outcomes) -> Result<(), EngineError> {
    let mut expired = Vec::new();
    for found in scan(
        &store.batch,
        keys::since(keys::OUTCOME_END, all.from),
        false,
    )
    .take(LEVEL0_REMOVED_REPLIES)
    {
        let (place, _) = found?;
        let Key::OutcomeEnd(end, id) = Key::decode(&place)? else {
            return Err(record::corrupt(Key::Outcomes, "its index has other keys"));
        };
        if end > store.clock {
            break;
        }
        expired.push((place, end, id));
    }
    for (place, end, id) in expired {
        let key = Key::Outcome(id);
        let stored = record::require(&store.batch, key)?;
        let left = all.bytes.checked_sub(size(&stored));
        all.bytes = left.ok_or_else(|| record::corrupt(Key::Outcomes, "it counts too little"))?;
        all.from = end;
        store.batch.delete(key.encode());
        store.batch.delete(place);
    }
    Ok(())
}

/// Returns what a reply counts.
pub(crate) fn size(stored: &[u8]) -> u64 {
    stored.len() as u64 + LEVEL0_REPLY_BYTES
}
