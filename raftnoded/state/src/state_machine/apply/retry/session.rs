//! Sessions: the replies to the numbered commands of a client.
//!
//! # Invariants
//!
//! - A session has replies only for the numbers from `low` to `low + SESSION_WINDOW - 1`. `low` never
//!   falls, and numbers outside of the window are rejected. The window wraps around after the highest number.
//! - An unknown session is rejected and never created, because its replies are lost. To other users, a
//!   session is unknown.
//! - A session expires when it was not used for its TTL. A retry does not count as a use.
//!
//! With [`Feature::CompactReplies`]:
//!
//! - A session keeps no reply to a command that only reads.
//! - [Small replies](SmallReplies) are part of the record of their session. Separate records would make a put
//!   four writes to the engine instead of two.
//! - The large replies in the sessions of a user take at most [`MAX_SESSION_BYTES`].

use std::{
    collections::{BTreeMap, btree_map},
    iter, mem,
};

use common::{
    protocol::{Command, Feature},
    types::{Rejection, SESSION_WINDOW},
};
use raftnoded_base::engine::{Batch, EngineError, Reader};
use raftnoded_base::limits::{LARGE_SESSION_REPLY, MAX_SESSION_BYTES, SMALL_SESSION_REPLY};

use super::{decode_reply, kept_reply};
use crate::state_machine::commands;
use crate::state_machine::layout::keys::{Due, Key};
use crate::state_machine::layout::record::{self, SessionRecord};
use crate::state_machine::layout::{pieces, time};
use crate::state_machine::refusal::Reply;
use crate::state_machine::store::Store;

// A small reply has one byte for its length, and each number of the window has one bit of a `u64`.
const _: () =
    assert!(SMALL_SESSION_REPLY <= u8::MAX as usize && SMALL_SESSION_REPLY < LARGE_SESSION_REPLY);

const _: () = assert!(SESSION_WINDOW <= u64::BITS as u64);

/// The bytes after a [`SessionRecord`]. Each reply is stored as the low byte of its number, its length, and its bytes.
#[derive(Clone, Copy)]
pub(crate) struct SmallReplies<'a> {
    bytes: &'a [u8],
    /// The lowest number of the window.
    low: u64,
    /// Which numbers of the window are here: bit 0 for `low`.
    present: u64,
}

impl<'a> SmallReplies<'a> {
    /// Returns the replies with their numbers.
    pub fn iter(self) -> impl Iterator<Item = (u64, &'a [u8])> {
        let mut rest = self.bytes;
        iter::from_fn(move || {
            let ([low_byte, length], after) = rest.split_first_chunk()?;
            let reply;
            (reply, rest) = after.split_at_checked(usize::from(*length))?;
            let ahead = low_byte.wrapping_sub(self.low as u8);
            Some((self.low.wrapping_add(ahead.into()), reply))
        })
    }

    /// Returns the replies, each after the offset of its end in a record of this length.
    pub(super) fn with_ends(self, length: usize) -> impl Iterator<Item = (usize, &'a [u8])> {
        self.iter()
            .scan(length - self.bytes.len(), |end, (_, reply)| {
                *end += 2 + reply.len();
                Some((*end, reply))
            })
    }
}

/// A session that the batch uses.
struct Open {
    record: SessionRecord,
    /// See [`SmallReplies`].
    small: Vec<u8>,
    present: u64,
    is_changed: bool,
}

impl Open {
    fn small(&self) -> SmallReplies<'_> {
        SmallReplies {
            bytes: &self.small,
            low: self.record.low,
            present: self.present,
        }
    }

    /// Moves the start of the window, and drops the small replies before it.
    fn advance(&mut self, low: u64) {
        let count = low - self.record.low;
        if count == 0 {
            return;
        }
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let mut doomed = (self.present & !u64::MAX.unbounded_shl(count)).count_ones();
        let (mut read, mut kept) = (0, 0);
        // They are usually the first ones.
        while doomed > 0
            && let Some(&[low_byte, length]) = self.small.get(read..read + 2)
        {
            let reply = read..read + 2 + usize::from(length);
            read = reply.end;
            if u32::from(low_byte.wrapping_sub(self.record.low as u8)) < count {
                doomed -= 1;
            } else {
                self.small.copy_within(reply.clone(), kept);
                kept += reply.len();
            }
        }
        self.small.drain(kept..read);
        for numbers in [&mut self.record.saved, &mut self.present] {
            *numbers = numbers.unbounded_shr(count);
        }
        self.record.low = low;
    }

    /// Notes that a number has a reply, and keeps that if it is small.
    fn save(&mut self, seq: u64, small: Option<&[u8]>) {
        let bit = 1 << seq.wrapping_sub(self.record.low);
        self.record.saved |= bit;
        if let Some(reply) = small {
            self.present |= bit;
            self.small.extend([seq as u8, reply.len() as u8]);
            self.small.extend_from_slice(reply);
        }
    }
}

/// The sessions of a batch. Each is decoded and written once, however many commands it has.
///
/// A session changes only after its command has run, so no rollback concerns it.
#[derive(Default)]
pub(crate) struct Sessions {
    open: BTreeMap<u64, Open>,
    /// The last user, and the size of the large replies in its sessions.
    bytes: Option<(u64, u64)>,
}

impl Sessions {
    fn open(&mut self, batch: &Batch<'_>, id: u64) -> Result<Option<&mut Open>, EngineError> {
        let new = match self.open.entry(id) {
            btree_map::Entry::Occupied(known) => return Ok(Some(known.into_mut())),
            btree_map::Entry::Vacant(new) => new,
        };
        let Some(stored) = batch.get(&Key::Session(id).encode())? else {
            return Ok(None);
        };
        let (record, small) = decode(id, &stored)?;
        let mut bytes = Vec::with_capacity(small.bytes.len() + 2 + SMALL_SESSION_REPLY);
        bytes.extend_from_slice(small.bytes);
        Ok(Some(new.insert(Open {
            record,
            small: bytes,
            present: small.present,
            is_changed: false,
        })))
    }

    /// Writes all sessions to the batch, so that they can be read or changed there. No savepoint may be set.
    pub(crate) fn flush(&mut self, batch: &mut Batch<'_>) {
        debug_assert!(!batch.has_savepoint());
        for (id, open) in mem::take(&mut self.open) {
            if open.is_changed {
                save(batch, id, &open.record, &open.small);
            }
        }
    }

    /// Forgets what it has read from the batch, after a rollback of [`apply`].
    pub(crate) fn roll_back(&mut self) {
        self.bytes = None;
    }
}

/// Decodes the record of a session.
pub(crate) fn decode(
    id: u64,
    stored: &[u8],
) -> Result<(SessionRecord, SmallReplies<'_>), EngineError> {
    let key = Key::Session(id);
    let (session, bytes): (SessionRecord, _) = record::split(key, stored)?;
    let mut small = SmallReplies {
        bytes,
        low: session.low,
        present: 0,
    };
    let mut length = 0;
    for (seq, reply) in small.iter() {
        let ahead = seq.wrapping_sub(session.low);
        if ahead < SESSION_WINDOW {
            small.present |= 1 << ahead;
            length += 2 + reply.len();
        }
    }
    match length == bytes.len() && small.present & !session.saved == 0 {
        true => Ok((session, small)),
        false => Err(record::corrupt(key, "its replies are invalid")),
    }
}

fn save(batch: &mut Batch<'_>, id: u64, session: &SessionRecord, small: &[u8]) {
    let stored = record::encode_with_tail(session, small);
    batch.put(Key::Session(id).encode(), stored);
}

/// Returns the size of the large replies in the sessions of a user. It is 0 at level 0.
fn session_bytes(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    user: u64,
) -> Result<u64, EngineError> {
    let bytes = match sessions.bytes {
        Some((known, bytes)) if known == user => bytes,
        _ => record::find(&store.batch, Key::SessionBytes(user))?.unwrap_or(0),
    };
    sessions.bytes = Some((user, bytes));
    Ok(bytes)
}

fn set_session_bytes(store: &mut Store<'_>, sessions: &mut Sessions, user: u64, bytes: u64) {
    sessions.bytes = Some((user, bytes));
    let place = Key::SessionBytes(user).encode();
    match bytes {
        0 => store.batch.delete(place),
        _ => store.batch.put(place, record::encode(&bytes)),
    }
}

/// Removes the records of the replies to the first `count` numbers of the window, except for the `small` ones.
/// Returns the new [`session_bytes`].
fn remove_replies(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    id: u64,
    session: &SessionRecord,
    small: u64,
    count: u64,
) -> Result<u64, EngineError> {
    let before = session_bytes(store, sessions, session.owner)?;
    let mut bytes = before;
    for ahead in 0..count.min(SESSION_WINDOW) {
        if session.saved & !small & 1 << ahead != 0 {
            let seq = session.low.wrapping_add(ahead);
            let key = Key::LargeReply(id, seq);
            if bytes > 0
                && let Some(size) = store.batch.get(&key.encode())?
            {
                let size = record::decode(key, &size)?;
                let left = bytes.checked_sub(size);
                bytes = left.ok_or_else(|| record::corrupt(key, "it exceeds the total"))?;
                let piece = |piece| Key::ReplyPiece(id, seq, piece);
                pieces::delete(&mut store.batch, piece, size);
                store.batch.delete(key.encode());
            } else {
                store.batch.delete(Key::Reply(id, seq).encode());
            }
        }
    }
    if bytes != before {
        set_session_bytes(store, sessions, session.owner, bytes);
    }
    Ok(bytes)
}

/// Removes a session at its deadline, or moves the deadline if the session was used. So a use does
/// not have to update the index.
pub(crate) fn expire(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    id: u64,
) -> Result<(), EngineError> {
    let key = Key::Session(id);
    let stored = record::require(&store.batch, key)?;
    let (mut session, small) = decode(id, &stored)?;
    let due = |at| Key::Deadline(at, Due::Session(id)).encode();
    store.batch.delete(due(session.due));
    session.due = time::after(session.used, session.ttl);
    if session.due <= store.clock {
        remove_replies(store, sessions, id, &session, small.present, SESSION_WINDOW)?;
        store.batch.delete(key.encode());
    } else {
        store.batch.put(due(session.due), &[][..]);
        save(&mut store.batch, id, &session, small.bytes);
    }
    Ok(())
}

/// Applies a command of a session, or returns the reply to an earlier attempt.
pub fn apply(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    id: u64,
    (seq, first_unacked): (u64, u64),
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    let expired = || Ok(Err(Rejection::SessionExpired { session: id }.into()));
    let Some(open) = sessions.open(&store.batch, id)? else {
        return expired();
    };
    let (session, small) = (open.record, open.present);
    let has_expired = time::after(session.used, session.ttl) <= store.clock;
    if has_expired || session.owner != store.author.user {
        return expired();
    }
    let low = session.low.max(first_unacked);
    if seq.wrapping_sub(low) >= SESSION_WINDOW {
        return Ok(Err(Rejection::TagOutOfWindow { seq, low }.into()));
    }
    let key = Key::Reply(id, seq);
    if is_saved(&session, seq) {
        let found = open.small().iter().find(|(other, _)| *other == seq);
        if let Some(saved) = found.map(|(_, saved)| saved.to_vec()) {
            return decode_reply(store, key, &saved, fingerprint, command);
        }
        let saved = match store.batch.get(&key.encode())? {
            None => pieces::get(&store.batch, |piece| Key::ReplyPiece(id, seq, piece))?,
            whole => whole,
        };
        let saved = saved.ok_or_else(|| record::missing(key))?;
        return decode_reply(store, key, &saved, fingerprint, command);
    }
    let bytes = remove_replies(store, sessions, id, &session, small, low - session.low)?;
    let (reply, is_applied) = match bytes < MAX_SESSION_BYTES || command.only_reads() {
        true => (commands::execute(store, command)?, true),
        false => match execute_if_small(store, fingerprint, command)? {
            Some(reply) => (reply, true),
            None => (Err(Rejection::SessionRequired.into()), false),
        },
    };
    let is_compact = store.has(Feature::CompactReplies);
    let is_kept = is_applied && (!is_compact || !command.only_reads());
    let (mut buffer, mut small) = ([0; SMALL_SESSION_REPLY], None);
    if is_kept {
        let kept = kept_reply(fingerprint, command, &reply);
        small = record::encode_into(&kept, &mut buffer).filter(|_| is_compact);
        if small.is_none() {
            let saved = record::encode(&kept);
            if is_compact && saved.len() > LARGE_SESSION_REPLY {
                let (batch, size) = (&mut store.batch, saved.len() as u64);
                record::put(batch, Key::LargeReply(id, seq), &size);
                pieces::put(batch, |piece| Key::ReplyPiece(id, seq, piece), &saved);
                set_session_bytes(store, sessions, session.owner, bytes + size);
            } else {
                store.batch.put(key.encode(), saved);
            }
        }
    }
    let open = sessions.open(&store.batch, id)?;
    let open = open.ok_or_else(|| record::missing(Key::Session(id)))?;
    open.advance(low);
    (open.record.used, open.is_changed) = (store.clock, true);
    if is_kept {
        open.save(seq, small);
    }
    Ok(reply)
}

pub(super) fn is_saved(session: &SessionRecord, seq: u64) -> bool {
    let ahead = seq.wrapping_sub(session.low);
    ahead < SESSION_WINDOW && session.saved & 1 << ahead != 0
}

/// Applies a command, and undoes it if its reply is large.
fn execute_if_small(
    store: &mut Store<'_>,
    fingerprint: u64,
    command: &Command,
) -> Result<Option<Reply>, EngineError> {
    let execute = |store: &mut Store<'_>| {
        let reply = commands::execute(store, command)?;
        let size = record::size(&kept_reply(fingerprint, command, &reply));
        Ok((size <= LARGE_SESSION_REPLY).then_some(reply))
    };
    store.tentatively(execute, |result| matches!(result, Ok(Some(_))))
}
