//! Blank replies: their values are zeros, and the bits [`BLANK`] of their fingerprint are inverted.
//!
//! A blank reply keeps its place and its length. So its command is never applied again, and all totals, buckets and
//! pieces stay valid. An earlier release that restores a backup finds another fingerprint, and rejects the retry.

use raftnoded_base::engine::{EngineError, Reader, Record, Slice};

use super::{recent, session, values::Values};
use crate::state_machine::layout::keys::{Key, Slot};
use crate::state_machine::layout::{pieces, record};
use crate::state_machine::refusal::StoredReply;

/// These bits do not affect the length of a number in postcard.
pub(super) const BLANK: u64 = 0x7f;

/// Decides whether a value must go, given the revision of its reply, and its key if the reply names one.
type Judge<'a> = &'a dyn Fn(u64, Option<&[u8]>) -> Result<bool, EngineError>;

/// Blanks the replies that start in a record, if one of their values must go. Returns the records that change.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "other records have no replies"
)]
pub(crate) fn records(
    state: &dyn Reader,
    key: Key<'_>,
    stored: &[u8],
    judge: Judge<'_>,
) -> Result<Vec<Record>, EngineError> {
    // Collect the replies in this record, each as the offset of its end and its bytes. A reply that is stored in pieces
    // is blanked as a whole, at its first piece.
    let mut replies = Vec::new();
    match key {
        Key::Outcome(_) | Key::Reply(..) => replies.push((stored.len(), stored)),
        Key::Session(id) => replies.extend(session::decode(id, stored)?.1.with_ends(stored.len())),
        Key::Recent(_, _, Slot::Bucket(_)) => {
            let mut left = stored;
            while !left.is_empty() {
                let reply;
                (_, reply, left) = recent::split_first(key, left)?;
                replies.extend((!reply.is_empty()).then_some((stored.len() - left.len(), reply)));
            }
        }
        Key::ReplyPiece(id, seq, 0) => {
            return in_pieces(state, |piece| Key::ReplyPiece(id, seq, piece), judge);
        }
        Key::Recent(minute, user, Slot::Reply(id, piece)) => {
            let key = |piece| Key::Recent(minute, user, Slot::Reply(id, piece));
            if piece == 0 {
                return in_pieces(state, key, judge);
            }

            // If the first piece is missing, upkeep has removed the start of this expired reply. The rest cannot be
            // decoded, so empty this piece.
            if state.get(&key(0).encode())?.is_none() {
                return Ok(vec![(key(piece).encode(), Slice::from([]))]);
            }
        }
        _ => {}
    }

    // Overwrite the replies in a copy of the record. A blank reply has the same length, so the offsets stay valid.
    let mut changed = None;
    for (end, reply) in replies {
        if let Some(blank) = blank(key, reply, judge)? {
            changed.get_or_insert_with(|| stored.to_vec())[end - reply.len()..end]
                .copy_from_slice(&blank);
        }
    }

    Ok(Vec::from_iter(changed.map(|it| (key.encode(), it.into()))))
}

fn in_pieces(
    state: &dyn Reader,
    key: impl Fn(u32) -> Key<'static>,
    judge: Judge<'_>,
) -> Result<Vec<Record>, EngineError> {
    let reply =
        pieces::get(state, &key)?.ok_or_else(|| record::corrupt(key(0), "a piece is missing"))?;
    let blank = blank(key(0), &reply, judge)?;
    Ok(blank.map_or_else(Vec::new, |it| pieces::records(key, &it).collect()))
}

fn blank(key: Key<'_>, stored: &[u8], judge: Judge<'_>) -> Result<Option<Slice>, EngineError> {
    let (fingerprint, mut reply): (u64, StoredReply) = record::decode(key, stored)?;
    let Values { revision, all } = reply.as_mut().map(Values::of).unwrap_or_default();
    let mut must_go = false;
    // A blank reply must not get its fingerprint back.
    for value in all
        .iter()
        .filter(|it| it.bytes.iter().any(|byte| *byte != 0))
    {
        must_go = must_go || judge(revision, value.key)?;
    }
    if !must_go {
        return Ok(None);
    }
    for value in all {
        *value.bytes = vec![0; value.bytes.len()].into();
    }
    let blank = record::encode(&(fingerprint ^ BLANK, reply));
    match blank.len() == stored.len() {
        true => Ok(Some(blank)),
        false => Err(record::corrupt(key, "a reply has an unusual encoding")),
    }
}
