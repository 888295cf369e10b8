//! Retries: a command with a [`Tag`](common::types::Tag) is applied once, and a retry gets the first
//! reply.
//!
//! The reply is stored in the batch that has the changes (Ongaro, "Consensus: Bridging Theory and
//! Practice", section 6.3). A client that writes often opens a session and numbers its commands. A
//! client that writes rarely gives each command a random id, which saves the log entry for the
//! session.
//!
//! # Invariants
//!
//! - A session has replies only for the numbers from `low` to `low + SESSION_WINDOW - 1`. `low` never
//!   falls, and numbers outside of the window are rejected.
//! - An unknown session is rejected and never created, because its replies are lost. To other users, a
//!   session is unknown.
//! - A session expires when it was not used for its TTL. A retry does not count as a use.
//! - The reply to a single command is kept for [`ONCE_RETENTION`], and never removed early.
//!
//! From feature level 1 on, [`recent`] has the replies to single commands. A session keeps no reply to a command
//! that only reads, and the large replies in the sessions of a user take at most [`MAX_SESSION_BYTES`].
//!
//! At level 0, each reply to a single command has a record, which later single commands remove. If these replies take
//! [`MAX_ONCE_BYTES`], new ids are rejected.

pub(super) mod recent;

use std::time::Duration;

use common::{
    protocol::Command,
    types::{ONCE_RETENTION, Rejection, SESSION_WINDOW},
};
use serde::{Deserialize, Serialize};

use super::{
    StoreError,
    apply::{Applier, Reply},
    commands::{expiry, run},
    layout::{
        keys::{self, Due, Key},
        pieces,
        record::{self, SessionRecord},
    },
    scan,
};
use crate::engine::{EngineError, Reader, Slice};

/// The maximum size of all replies to single commands.
const MAX_ONCE_BYTES: u64 = 32 * 1024 * 1024;

/// The estimated overhead of a reply in the engine: two records and their keys.
const OVERHEAD: u64 = 256;

/// How many expired replies a single command removes.
const MAX_REMOVED: usize = 4;

/// The size above which a reply in a session is large.
const LARGE_REPLY: usize = 16 << 10;

/// The maximum size of the large replies in the sessions of a user.
const MAX_SESSION_BYTES: u64 = 32 << 20;

/// Returns the stored reply to an earlier attempt.
fn decode_reply(key: Key<'_>, stored: &[u8], fingerprint: u64) -> Result<Reply, EngineError> {
    let (first, reply): (u64, Reply) = record::decode(key, stored)?;
    Ok(match first == fingerprint {
        true => reply,
        false => Err(Rejection::TagReused),
    })
}

fn encode_reply(fingerprint: u64, reply: &Reply) -> Slice {
    match run::without_large_values(reply) {
        Some(reply) => record::encode(&(fingerprint, &reply)),
        None => record::encode(&(fingerprint, reply)),
    }
}

pub(super) fn open_session(applier: &mut Applier<'_>, ttl: Duration) -> u64 {
    let id = applier.index;
    let session = SessionRecord {
        owner: applier.author.user,
        ttl,
        used: applier.clock,
        due: expiry::after(applier.clock, ttl),
        low: 1,
        saved: 0,
    };
    let due = Key::Deadline(session.due, Due::Session(id)).encode();
    applier.batch.put(due, &[][..]);
    store(applier, id, &session);
    id
}

fn store(applier: &mut Applier<'_>, id: u64, session: &SessionRecord) {
    applier
        .batch
        .put(Key::Session(id).encode(), record::encode(session));
}

/// Returns the size of the large replies in the sessions of a user. It is 0 at level 0.
fn session_bytes(applier: &Applier<'_>, user: u64) -> Result<u64, EngineError> {
    let key = Key::SessionBytes(user);
    match applier.batch.get(&key.encode())? {
        Some(stored) => record::decode(key, &stored),
        None => Ok(0),
    }
}

fn set_session_bytes(applier: &mut Applier<'_>, user: u64, bytes: u64) {
    let place = Key::SessionBytes(user).encode();
    match bytes {
        0 => applier.batch.delete(place),
        _ => applier.batch.put(place, record::encode(&bytes)),
    }
}

/// Removes the replies to the first `count` numbers of the window. Returns the new [`session_bytes`].
fn remove_replies(
    applier: &mut Applier<'_>,
    id: u64,
    session: &SessionRecord,
    count: u64,
) -> Result<u64, EngineError> {
    let before = session_bytes(applier, session.owner)?;
    let mut bytes = before;
    for ahead in 0..count.min(SESSION_WINDOW) {
        if session.saved & 1 << ahead != 0 {
            let seq = session.low + ahead;
            let key = Key::LargeReply(id, seq);
            if bytes > 0
                && let Some(size) = applier.batch.get(&key.encode())?
            {
                let size = record::decode(key, &size)?;
                let left = bytes.checked_sub(size);
                bytes = left.ok_or_else(|| record::corrupt(key, "it exceeds the total"))?;
                let piece = |piece| Key::ReplyPiece(id, seq, piece);
                pieces::delete(&mut applier.batch, piece, size);
                applier.batch.delete(key.encode());
            } else {
                applier.batch.delete(Key::Reply(id, seq).encode());
            }
        }
    }
    if bytes != before {
        set_session_bytes(applier, session.owner, bytes);
    }
    Ok(bytes)
}

/// Removes a session at its deadline, or moves the deadline if the session was used. So a use does
/// not have to update the index.
pub(super) fn expire_session(applier: &mut Applier<'_>, id: u64) -> Result<(), EngineError> {
    let key = Key::Session(id);
    let stored = applier.batch.get(&key.encode())?;
    let stored = stored.ok_or_else(|| record::corrupt(key, "it is missing"))?;
    let mut session: SessionRecord = record::decode(key, &stored)?;
    let due = |at| Key::Deadline(at, Due::Session(id)).encode();
    applier.batch.delete(due(session.due));
    session.due = expiry::after(session.used, session.ttl);
    if session.due <= applier.clock {
        remove_replies(applier, id, &session, SESSION_WINDOW)?;
        applier.batch.delete(key.encode());
    } else {
        applier.batch.put(due(session.due), &[][..]);
        store(applier, id, &session);
    }
    Ok(())
}

/// Applies a command of a session, or returns the reply to an earlier attempt.
pub(super) fn in_session(
    applier: &mut Applier<'_>,
    id: u64,
    (seq, first_unacked): (u64, u64),
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    let key = Key::Session(id);
    let expired = Ok(Err(Rejection::SessionExpired { session: id }));
    let Some(stored) = applier.batch.get(&key.encode())? else {
        return expired;
    };
    let mut session: SessionRecord = record::decode(key, &stored)?;
    let has_expired = expiry::after(session.used, session.ttl) <= applier.clock;
    if has_expired || session.owner != applier.author.user {
        return expired;
    }
    let low = session.low.max(first_unacked);
    if seq.wrapping_sub(low) >= SESSION_WINDOW {
        return Ok(Err(Rejection::TagOutOfWindow { seq, low }));
    }
    let key = Key::Reply(id, seq);
    let ahead = seq - session.low;
    if ahead < SESSION_WINDOW && session.saved & 1 << ahead != 0 {
        let saved = match applier.batch.get(&key.encode())? {
            None => pieces::get(&applier.batch, |piece| Key::ReplyPiece(id, seq, piece))?,
            small => small,
        };
        let saved = saved.ok_or_else(|| record::corrupt(key, "it is missing"))?;
        return decode_reply(key, &saved, fingerprint);
    }
    let acknowledged = low - session.low;
    let bytes = remove_replies(applier, id, &session, acknowledged)?;
    let shift = u32::try_from(acknowledged).unwrap_or(u32::MAX);
    session.saved = session.saved.checked_shr(shift).unwrap_or(0);
    session.low = low;
    session.used = applier.clock;
    let reply = match bytes < MAX_SESSION_BYTES || command.only_reads() {
        true => Some(applier.execute(command)?),
        false => execute_if_small(applier, fingerprint, command)?,
    };
    if let Some(reply) = &reply
        && (applier.level == 0 || !command.only_reads())
    {
        let saved = encode_reply(fingerprint, reply);
        if applier.level >= 1 && saved.len() > LARGE_REPLY {
            let (batch, size) = (&mut applier.batch, saved.len() as u64);
            batch.put(Key::LargeReply(id, seq).encode(), record::encode(&size));
            pieces::put(batch, |piece| Key::ReplyPiece(id, seq, piece), &saved);
            set_session_bytes(applier, session.owner, bytes + size);
        } else {
            applier.batch.put(key.encode(), saved);
        }
        session.saved |= 1 << (seq - low);
    }
    store(applier, id, &session);
    Ok(reply.unwrap_or(Err(Rejection::SessionRequired)))
}

/// Applies a command, and undoes it if its reply is large.
fn execute_if_small(
    applier: &mut Applier<'_>,
    fingerprint: u64,
    command: &Command,
) -> Result<Option<Reply>, EngineError> {
    let result = applier.atomically(|applier| {
        let reply = applier.execute(command)?;
        let kept = run::without_large_values(&reply);
        match record::size(&(fingerprint, kept.as_ref().unwrap_or(&reply))) > LARGE_REPLY {
            true => Err(Rejection::SessionRequired.into()),
            false => Ok(reply),
        }
    });
    match result {
        Ok(reply) => Ok(Some(reply)),
        Err(StoreError::Rejected(_) | StoreError::Refused(_)) => Ok(None),
        Err(StoreError::Engine(error)) => Err(error),
    }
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
    if applier.level >= 1 && all.bytes == 0 {
        return once_recent(applier, id, fingerprint, command);
    }
    let key = Key::Outcome(id);
    if let Some(stored) = applier.batch.get(&key.encode())? {
        return decode_reply(key, &stored, fingerprint);
    }
    remove_expired(applier, &mut all)?;
    let reply = if applier.level >= 1 {
        once_recent(applier, id, fingerprint, command)?
    } else if all.bytes < MAX_ONCE_BYTES {
        let reply = applier.execute(command)?;
        let stored = encode_reply(fingerprint, &reply);
        all.bytes += size(&stored);
        applier.batch.put(key.encode(), stored);
        let end = Key::OutcomeEnd(expiry::after(applier.clock, ONCE_RETENTION), id);
        applier.batch.put(end.encode(), &[][..]);
        reply
    } else {
        Err(Rejection::SessionRequired)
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
        return decode_reply(key, &stored, fingerprint);
    }
    if !recent::has_room(applier)? {
        return Ok(Err(Rejection::SessionRequired));
    }
    let reply = applier.execute(command)?;
    recent::store(applier, id, &encode_reply(fingerprint, &reply))?;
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
