//! Retries: a command with a [`Tag`] is applied once, and a retry gets the first
//! reply.
//!
//! The reply is stored in the batch that has the changes (Ongaro, "Consensus: Bridging Theory and
//! Practice", section 6.3). A client that writes often opens a [`session`] and numbers its commands. A
//! client that writes rarely gives each command a random id, which saves the log entry for the
//! session.
//!
//! The reply to a single command is kept for [`ONCE_RETENTION`], and never removed early.
//!
//! With [`Feature::CompactReplies`], [`recent`] has the replies to single commands.
//!
//! Without it, each reply to a single command has a record, which later single commands remove. If these replies take
//! [`MAX_ONCE_BYTES`], new ids are rejected.

pub(super) mod blank;
pub(super) mod recent;
pub(super) mod session;
pub(super) mod values;

use std::borrow::Cow;

use common::{
    Error,
    protocol::{Command, Feature},
    types::{ONCE_RETENTION, Rejection, Tag},
};
use serde::{Deserialize, Serialize};

use super::{
    Reply, StoredReply,
    apply::Applier,
    commands::{expiry, run},
    erase::retries::has_erased,
    layout::{
        keys::{self, Key},
        record,
    },
    refusal, scan,
};
use crate::{
    engine::{EngineError, Reader, Slice},
    limits::MAX_ONCE_BYTES,
};

/// The estimated overhead of a reply in the engine: two records and their keys.
const OVERHEAD: u64 = 256;

/// How many expired replies a single command removes.
const MAX_REMOVED: usize = 4;

/// Returns the stored reply to an earlier attempt, unless its values were [erased](super::erase).
fn decode_reply(
    applier: &Applier<'_>,
    key: Key<'_>,
    stored: &[u8],
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    let (first, mut reply): (u64, StoredReply) = record::decode(key, stored)?;
    if let Ok(outcome) = &mut reply
        && (first == fingerprint ^ blank::BLANK
            || (first == fingerprint && has_erased(&applier.batch, command, outcome)?))
    {
        let revision = values::Values::of(outcome).revision;
        return Ok(Err(Error::ReplyErased { revision }.into()));
    }
    Ok(match first == fingerprint {
        true => refusal::from_stored(reply),
        false => Err(Rejection::TagReused.into()),
    })
}

/// Returns the record that keeps a reply for retries.
fn kept_reply<'a>(
    fingerprint: u64,
    command: &Command,
    reply: &'a Reply,
) -> impl Serialize + use<'a> {
    let kept = refusal::to_stored(reply)
        .map(|outcome| run::without_large_values(command, &outcome).map_or(outcome, Cow::Owned));
    (fingerprint, kept)
}

fn encode_reply(fingerprint: u64, command: &Command, reply: &Reply) -> Slice {
    record::encode(&kept_reply(fingerprint, command, reply))
}

/// The totals of the replies to single commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outcomes {
    /// Their size.
    pub bytes: u64,
    /// No reply expires before this time. Scans start there, because an LSM tree would otherwise walk
    /// over its own tombstones.
    pub from: u64,
}

/// Returns whether a state has the reply for a tag.
pub fn has_reply(state: &dyn Reader, tag: Tag) -> Result<bool, EngineError> {
    is_answered(&Applier::new(state)?, tag)
}

/// Returns whether an earlier attempt has left its reply.
pub(super) fn is_answered(applier: &Applier<'_>, tag: Tag) -> Result<bool, EngineError> {
    match tag {
        Tag::Once(id) => Ok(applier.batch.get(&Key::Outcome(id).encode())?.is_some()
            || recent::find(applier, id)?.is_some()),
        Tag::Session { session, seq, .. } => {
            let stored = applier.batch.get(&Key::Session(session).encode())?;
            stored.map_or(Ok(false), |it| {
                Ok(session::is_saved(&session::decode(session, &it)?.0, seq))
            })
        }
    }
}

/// Applies a command with its own id, or returns the reply to an earlier attempt.
pub(super) fn once(
    applier: &mut Applier<'_>,
    id: u128,
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    let mut all = match applier.batch.get(&Key::Outcomes.encode())? {
        Some(stored) => record::decode(Key::Outcomes, &stored)?,
        None => Outcomes::default(),
    };
    if applier.has(Feature::CompactReplies) && all.bytes == 0 {
        return once_recent(applier, id, fingerprint, command);
    }
    let key = Key::Outcome(id);
    if let Some(stored) = applier.batch.get(&key.encode())? {
        return decode_reply(applier, key, &stored, fingerprint, command);
    }
    remove_expired(applier, &mut all)?;
    let reply = if applier.has(Feature::CompactReplies) {
        once_recent(applier, id, fingerprint, command)?
    } else if all.bytes < MAX_ONCE_BYTES {
        let reply = applier.execute(command)?;
        let stored = encode_reply(fingerprint, command, &reply);
        all.bytes += size(&stored);
        applier.batch.put(key.encode(), stored);
        let end = Key::OutcomeEnd(expiry::after(applier.clock, ONCE_RETENTION), id);
        applier.batch.put(end.encode(), &[][..]);
        reply
    } else {
        Err(Rejection::SessionRequired.into())
    };
    applier
        .batch
        .put(Key::Outcomes.encode(), record::encode(&all));
    Ok(reply)
}

fn once_recent(
    applier: &mut Applier<'_>,
    id: u128,
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    if let Some((key, stored)) = recent::find(applier, id)? {
        return decode_reply(applier, key, &stored, fingerprint, command);
    }
    if !recent::has_room(applier)? {
        return Ok(Err(Rejection::SessionRequired.into()));
    }
    let reply = applier.execute(command)?;
    recent::store(applier, id, &encode_reply(fingerprint, command, &reply))?;
    Ok(reply)
}

fn remove_expired(applier: &mut Applier<'_>, all: &mut Outcomes) -> Result<(), EngineError> {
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
pub(super) fn size(stored: &[u8]) -> u64 {
    stored.len() as u64 + OVERHEAD
}
