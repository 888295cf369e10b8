//! Sessions: the replies to the numbered commands of a client.
//!
//! A client numbers its commands, and sends the lowest number that it still waits for with each one. The session keeps the
//! replies in a *window* that starts at this number, `low`:
//!
//! | number | first without a reply | result | kept replies |
//! | --- | --- | --- | --- |
//! | 1 | 1 | It is applied. | 1 |
//! | 2 | 1 | It is applied. | 1, 2 |
//! | 1 | 1 | The retry gets the kept reply. | 1, 2 |
//! | 3 | 3 | It is applied, and the window moves. | 3 |
//! | 2 | 1 | The late copy is rejected. | 3 |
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
    protocol::Command,
    types::{Rejection, SESSION_WINDOW},
};
use raftnoded_base::engine::{Batch, EngineError, Reader};
use raftnoded_base::limits::{LARGE_SESSION_REPLY, MAX_SESSION_BYTES, SMALL_SESSION_REPLY};

use super::{Execute, decode_reply, kept_reply};
use crate::state_machine::layout::feature::Feature;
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
    /// Which numbers of the window have a reply in `small`. `record.saved` has those with a reply of any size.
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
        debug_assert!(low >= self.record.low, "a window never moves back");
        let count = low - self.record.low;
        if count == 0 {
            return;
        }

        // Count the small replies among the numbers that leave the window.
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let leaving = !u64::MAX.unbounded_shl(count);
        let mut left_to_drop = (self.present & leaving).count_ones();

        // Remove them in place: move each reply that stays to the front, and then close the gap. The replies are in the
        // order of their arrival, so the loop usually ends after the first few.
        let (mut read, mut kept) = (0, 0);
        while left_to_drop > 0
            && let Some(&[low_byte, length]) = self.small.get(read..read + 2)
        {
            let reply = read..read + 2 + usize::from(length);
            read = reply.end;

            let ahead = low_byte.wrapping_sub(self.record.low as u8);
            if u32::from(ahead) < count {
                left_to_drop -= 1;
            } else {
                self.small.copy_within(reply.clone(), kept);
                kept += reply.len();
            }
        }
        self.small.drain(kept..read);

        // Shift both sets of numbers, so that bit 0 stands for the new start.
        self.record.saved = self.record.saved.unbounded_shr(count);
        self.present = self.present.unbounded_shr(count);
        self.record.low = low;
    }

    /// Notes that a number has a reply, and keeps the reply here if it is small.
    fn save(&mut self, seq: u64, small: Option<&[u8]>) {
        let ahead = seq.wrapping_sub(self.record.low);
        debug_assert!(ahead < SESSION_WINDOW, "the number is in the window");
        let bit = 1 << ahead;
        self.record.saved |= bit;

        if let Some(reply) = small {
            debug_assert!(reply.len() <= SMALL_SESSION_REPLY, "its length fits a byte");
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
    /// Returns a session, if it exists. Its first use in the batch decodes it.
    fn open(&mut self, batch: &Batch<'_>, id: u64) -> Result<Option<&mut Open>, EngineError> {
        let new = match self.open.entry(id) {
            btree_map::Entry::Occupied(known) => return Ok(Some(known.into_mut())),
            btree_map::Entry::Vacant(new) => new,
        };
        let Some(stored) = batch.get(&Key::Session(id).encode())? else {
            return Ok(None);
        };

        // Reserve room for one more reply, because the caller is about to add it.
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
        debug_assert!(
            !batch.has_savepoint(),
            "a rollback would lose the replies of earlier entries"
        );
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

    // Find out which numbers have a small reply.
    let mut length = 0;
    for (seq, reply) in small.iter() {
        let ahead = seq.wrapping_sub(session.low);
        if ahead < SESSION_WINDOW {
            small.present |= 1 << ahead;
            length += 2 + reply.len();
        }
    }

    // In a sound record, these replies take all the bytes, and each of them is marked as saved.
    match length == bytes.len() && small.present & !session.saved == 0 {
        true => Ok((session, small)),
        false => Err(record::corrupt(key, "its replies are invalid")),
    }
}

fn save(batch: &mut Batch<'_>, id: u64, session: &SessionRecord, small: &[u8]) {
    let stored = record::encode_with_tail(session, small);
    batch.put(Key::Session(id).encode(), stored);
}

/// Returns the size of the large replies in the sessions of a user. It is 0 at feature level 0.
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

    let with_own_records = session.saved & !small;
    for ahead in 0..count.min(SESSION_WINDOW) {
        if with_own_records & (1 << ahead) != 0 {
            let seq = session.low.wrapping_add(ahead);

            // A large reply has pieces, and a record with its size. Look for that only if the user has any large replies.
            let key = Key::LargeReply(id, seq);
            if bytes > 0
                && let Some(size) = store.batch.get(&key.encode())?
            {
                let size = record::decode(key, &size)?;
                let left = bytes.checked_sub(size);
                bytes = left.ok_or_else(|| record::corrupt(key, "it exceeds the total"))?;

                let piece_key = |piece| Key::ReplyPiece(id, seq, piece);
                pieces::delete(&mut store.batch, piece_key, size);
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

    // Replace the deadline in the index with the one that follows from the last use.
    let due = |at| Key::Deadline(at, Due::Session(id)).encode();
    store.batch.delete(due(session.due));
    session.due = store.times.ttl_time(time::after(session.used, session.ttl));

    if session.due <= store.ttl_time() {
        remove_replies(store, sessions, id, &session, small.present, SESSION_WINDOW)?;
        store.batch.delete(key.encode());
    } else {
        store.batch.put(due(session.due), &[][..]);
        save(&mut store.batch, id, &session, small.bytes);
    }
    Ok(())
}

/// The id of a session, the number of a command, and the lowest number that its client still waits for.
type Numbers = (u64, u64, u64);

/// Returns the session of a command, and the start of its window with that command.
fn window<'s>(
    store: &Store<'_>,
    sessions: &'s mut Sessions,
    (id, seq, first_unacked): Numbers,
) -> Result<Result<(&'s Open, u64), Rejection>, EngineError> {
    // Find the session. A missing one, an expired one and that of another user all look the same to the client.
    let is_usable = |open: &&mut Open| {
        let session = open.record;
        store.clock < time::after(session.used, session.ttl) && session.owner == store.author.user
    };
    let Some(open) = sessions.open(&store.batch, id)?.filter(is_usable) else {
        return Ok(Err(Rejection::SessionExpired { session: id }));
    };

    // Reject a number outside of the window. An earlier number may have been applied, but its reply is gone.
    let low = open.record.low.max(first_unacked);
    Ok(match seq.wrapping_sub(low) < SESSION_WINDOW {
        true => Ok((open, low)),
        false => Err(Rejection::TagOutOfWindow { seq, low }),
    })
}

/// Returns whether [`apply`] would run a command, and keep any reply of it.
pub(super) fn has_room(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    numbers @ (_, seq, _): Numbers,
) -> Result<bool, EngineError> {
    let is_new =
        window(store, sessions, numbers)?.is_ok_and(|(open, _)| !is_saved(&open.record, seq));
    Ok(is_new && session_bytes(store, sessions, store.author.user)? < MAX_SESSION_BYTES)
}

/// Applies a command of a session, or returns the reply to an earlier attempt.
pub(super) fn apply(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    numbers @ (id, seq, _): Numbers,
    fingerprint: u64,
    command: &Command,
    execute: impl Execute,
) -> Result<Reply, EngineError> {
    let (open, low) = match window(store, sessions, numbers)? {
        Ok(found) => found,
        Err(rejection) => return Ok(Err(rejection.into())),
    };
    let (session, small_numbers) = (open.record, open.present);

    // A retry gets the first reply, and changes nothing.
    if is_saved(&session, seq) {
        return first_reply(store, open, (id, seq), fingerprint, command);
    }

    // Remove the replies that the client has received, and run the command. If the large replies of the user still
    // fill their room, a write stands only if its reply is not large.
    let acknowledged = low - session.low;
    let bytes = remove_replies(store, sessions, id, &session, small_numbers, acknowledged)?;
    let (reply, is_applied) = match bytes < MAX_SESSION_BYTES || command.only_reads() {
        true => (execute(store)?, true),
        false => match execute_if_small(store, fingerprint, command, execute)? {
            Some(reply) => (reply, true),
            None => (Err(Rejection::SessionRequired.into()), false),
        },
    };

    // Keep the reply, unless a retry can safely run the command again. Its size decides where it goes: into the record of
    // the session, into a separate record, or into pieces. Level 0 has only separate records.
    let is_compact = store.has(Feature::CompactReplies);
    let is_kept = is_applied && (!is_compact || !command.only_reads());
    let mut buffer = [0; SMALL_SESSION_REPLY];
    let mut small_reply = None;
    if is_kept {
        let kept = kept_reply(fingerprint, command, &reply);
        small_reply = record::encode_into(&kept, &mut buffer).filter(|_| is_compact);

        if small_reply.is_none() {
            let saved = record::encode(&kept);
            if is_compact && saved.len() > LARGE_SESSION_REPLY {
                let size = put_large_reply(&mut store.batch, (id, seq), &saved);
                set_session_bytes(store, sessions, session.owner, bytes + size);
            } else {
                store.batch.put(Key::Reply(id, seq).encode(), saved);
            }
        }
    }

    // Change the session last. No rollback covers it, so it must stay as it was if the command meets a lock.
    let open = sessions.open(&store.batch, id)?;
    let open = open.ok_or_else(|| record::missing(Key::Session(id)))?;
    open.advance(low);
    open.record.used = store.clock;
    open.is_changed = true;
    if is_kept {
        open.save(seq, small_reply);
    }
    Ok(reply)
}

/// Returns the reply that a session has kept for a number.
fn first_reply(
    store: &Store<'_>,
    open: &Open,
    (id, seq): (u64, u64),
    fingerprint: u64,
    command: &Command,
) -> Result<Reply, EngineError> {
    debug_assert!(is_saved(&open.record, seq), "the number has a reply");
    let key = Key::Reply(id, seq);

    // A small reply is part of the session.
    let small = open.small().iter().find(|(number, _)| *number == seq);
    if let Some((_, saved)) = small {
        return decode_reply(store, key, saved, fingerprint, command);
    }

    // Any other reply has a separate record, or pieces.
    let saved = match store.batch.get(&key.encode())? {
        None => pieces::get(&store.batch, |piece| Key::ReplyPiece(id, seq, piece))?,
        whole => whole,
    };
    let saved = saved.ok_or_else(|| record::missing(key))?;
    decode_reply(store, key, &saved, fingerprint, command)
}

/// Writes a large reply in pieces, with a record of its size. Returns that size.
fn put_large_reply(batch: &mut Batch<'_>, (id, seq): (u64, u64), saved: &[u8]) -> u64 {
    let size = saved.len() as u64;
    record::put(batch, Key::LargeReply(id, seq), &size);
    pieces::put(batch, |piece| Key::ReplyPiece(id, seq, piece), saved);
    size
}

/// Returns whether a session has the reply for a number.
pub(super) fn is_saved(session: &SessionRecord, seq: u64) -> bool {
    let ahead = seq.wrapping_sub(session.low);
    ahead < SESSION_WINDOW && session.saved & (1 << ahead) != 0
}

/// Applies a command, and undoes it if its reply is large.
fn execute_if_small(
    store: &mut Store<'_>,
    fingerprint: u64,
    command: &Command,
    execute: impl Execute,
) -> Result<Option<Reply>, EngineError> {
    let execute = |store: &mut Store<'_>| {
        let reply = execute(store)?;
        let size = record::size(&kept_reply(fingerprint, command, &reply));
        Ok((size <= LARGE_SESSION_REPLY).then_some(reply))
    };
    store.tentatively(execute, |result| matches!(result, Ok(Some(_))))
}
