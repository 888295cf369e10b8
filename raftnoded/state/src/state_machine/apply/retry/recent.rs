//! The replies to single commands, with [`CompactReplies`](crate::state_machine::layout::feature::Feature::CompactReplies).
//!
//! 5,000 commands per second leave 1.5 million replies in [`ONCE_RETENTION`]. A record for each would take
//! several times their size. So the replies of one user and one minute are a hash table, and each bucket is a
//! record. A retry looks into the tables of the last minutes. The leader reclaims older tables.
//!
//! # Invariants
//!
//! - A reply is kept for at least [`ONCE_RETENTION`], and for at most a minute longer.
//! - A reply is in its bucket, or has its own [`pieces`] if it is large or the bucket is full. Unless the bucket is
//!   full, it then has the id with an empty reply.
//! - The [`Usage`] of a table includes the earlier tables of its user that were kept when it was created.
//! - No reply is removed early. Instead, new ids are rejected; see [`has_room`].

use common::types::ONCE_RETENTION;
use raftnoded_base::engine::{EngineError, Reader, Scan, Slice, join};
use raftnoded_base::limits::{
    FULL_BUCKET, LARGE_REPLY_WEIGHT, MAX_KEPT_BY_ALL, MAX_KEPT_PER_USER, MIN_KEPT_PER_USER,
    REPLY_BUCKETS, REPLY_RECORD_BYTES, REPLY_TABLE_MS, SMALL_BUCKET_REPLY,
};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::state_machine::context::Context;
use crate::state_machine::layout::globals::clock;
use crate::state_machine::layout::keys::{self, Key, Slot};
use crate::state_machine::layout::pieces;
use crate::state_machine::layout::record::{self, scan};

/// The number of minutes whose tables are kept, with the current one.
const KEPT: usize = (ONCE_RETENTION.as_millis() as u64 / REPLY_TABLE_MS) as usize + 1;

// The number of a bucket and the length of a reply in it have two bytes each.
const _: () = assert!(REPLY_BUCKETS <= 1 << 16 && SMALL_BUCKET_REPLY <= u16::MAX as usize);

/// The user whose tables have only the usage of all users. The ids of real users are log indexes.
const EVERYONE: u64 = u64::MAX;

/// The size of a user's table of some minute, and of the tables before it, latest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Usage([u64; KEPT]);

impl Usage {
    /// Returns the usage of a user as of the current minute.
    fn read(cx: &Context<'_>, user: u64) -> Result<Self, EngineError> {
        let mut usage = Self::default();

        // The latest table knows the sizes of the earlier ones, so read only that. Shift the sizes by its age, which
        // drops the tables that have expired since.
        for (age, minute) in kept_minutes(cx.clock).enumerate() {
            let key = Key::Recent(minute, user, Slot::Usage);
            if let Some(stored) = cx.batch.get(&key.encode())? {
                let Self(then) = record::decode(key, &stored)?;
                usage.0[age..].copy_from_slice(&then[..KEPT - age]);
                break;
            }
        }
        Ok(usage)
    }

    fn total(&self) -> u64 {
        self.0.iter().copied().fold(0, u64::saturating_add)
    }
}

/// Returns the minutes whose tables are kept, latest first.
fn kept_minutes(clock: u64) -> impl Iterator<Item = u64> {
    (0..=clock / REPLY_TABLE_MS).rev().take(KEPT)
}

fn bucket_of(id: u128) -> Slot {
    Slot::Bucket((SipHasher13::new().hash(&id.to_be_bytes()) % REPLY_BUCKETS) as u16)
}

/// Returns the stored reply to a command of the current author, and the key of its record.
pub(crate) fn find(
    cx: &Context<'_>,
    id: u128,
) -> Result<Option<(Key<'static>, Slice)>, EngineError> {
    let user = cx.author.user;
    let Usage(sizes) = Usage::read(cx, user)?;
    let tables = kept_minutes(cx.clock).zip(sizes);

    // The minute of the first attempt is unknown, so look into each table that has any replies.
    for (minute, _) in tables.filter(|(_, size)| *size > 0) {
        let key = Key::Recent(minute, user, bucket_of(id));
        let Some(bucket) = cx.batch.get(&key.encode())? else {
            continue;
        };

        match find_in(key, &bucket, id)? {
            // A bucket with room has all of its ids, so this table lacks the reply.
            None if bucket.len() < FULL_BUCKET => {}
            // The bucket is full, or the reply is large. So the reply may have its own records.
            None | Some([]) => {
                let piece_key = |piece| Key::Recent(minute, user, Slot::Reply(id, piece));
                if let Some(reply) = pieces::get(&cx.batch, piece_key)? {
                    return Ok(Some((piece_key(0), reply)));
                }
            }
            Some(reply) => return Ok(Some((key, reply.into()))),
        }
    }
    Ok(None)
}

/// Returns the first id and reply of a bucket, and the rest. For each reply, it has the id, the length in two bytes, and the reply.
pub(super) fn split_first<'a>(
    key: Key<'_>,
    bucket: &'a [u8],
) -> Result<(u128, &'a [u8], &'a [u8]), EngineError> {
    let split = |bytes: &'a [u8]| {
        let (id, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (reply, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        Some((u128::from_be_bytes(*id), reply, rest))
    };
    split(bucket).ok_or_else(|| record::corrupt(key, "it ends inside a reply"))
}

/// Searches a bucket.
fn find_in<'a>(key: Key<'_>, bucket: &'a [u8], id: u128) -> Result<Option<&'a [u8]>, EngineError> {
    let mut left = bucket;
    while !left.is_empty() {
        let (found, reply, rest) = split_first(key, left)?;
        if found == id {
            return Ok(Some(reply));
        }
        left = rest;
    }
    Ok(None)
}

/// Returns whether the current author may store another reply.
///
/// Each user has a guaranteed minimum and a maximum. Between them, the user shares the room with all others.
pub(crate) fn has_room(cx: &Context<'_>) -> Result<bool, EngineError> {
    Ok(match Usage::read(cx, cx.author.user)?.total() {
        ..MIN_KEPT_PER_USER => true,
        MAX_KEPT_PER_USER.. => false,
        _ => Usage::read(cx, EVERYONE)?.total() < MAX_KEPT_BY_ALL,
    })
}

/// Stores the reply to a command of the current author.
pub(crate) fn store(cx: &mut Context<'_>, id: u128, reply: &[u8]) -> Result<(), EngineError> {
    debug_assert!(!reply.is_empty(), "an empty reply stands for pieces");
    let (minute, user) = (cx.clock / REPLY_TABLE_MS, cx.author.user);

    // Find the bucket in the table of the current minute. A new bucket costs a record.
    let place = Key::Recent(minute, user, bucket_of(id)).encode();
    let bucket = cx.batch.get(&place)?;
    let mut added_bytes = if bucket.is_none() {
        REPLY_RECORD_BYTES
    } else {
        0
    };
    let bucket = bucket.as_deref().unwrap_or_default();
    let is_full = bucket.len() >= FULL_BUCKET;
    let is_small = reply.len() <= SMALL_BUCKET_REPLY;

    // Append the id to the bucket. A large reply stays outside, because each later append copies the whole bucket.
    if !is_full {
        let inside = if is_small { reply } else { &[] };
        let length = (inside.len() as u16).to_be_bytes();
        let longer = join(&[bucket, &id.to_be_bytes(), &length, inside]);
        added_bytes += (longer.len() - bucket.len()) as u64;
        cx.batch.put(place, longer);
    }

    // A reply that is not in the bucket gets its own records.
    if is_full || !is_small {
        added_bytes += REPLY_RECORD_BYTES + reply.len() as u64 * LARGE_REPLY_WEIGHT;
        let piece_key = |piece| Key::Recent(minute, user, Slot::Reply(id, piece));
        pieces::put(&mut cx.batch, piece_key, reply);
    }

    // Count the bytes for the user and for all users. `has_room` needs both sums.
    for user in [user, EVERYONE] {
        let mut usage = Usage::read(cx, user)?;
        usage.0[0] = usage.0[0].saturating_add(added_bytes);
        let key = Key::Recent(minute, user, Slot::Usage);
        record::put(&mut cx.batch, key, &usage);
    }
    Ok(())
}

/// Returns the records of the tables that are no longer kept.
fn expired(reader: &dyn Reader, clock: u64) -> Result<Scan<'_>, EngineError> {
    let oldest = kept_minutes(clock).last().unwrap_or_default();
    // An LSM tree would otherwise walk over its own tombstones.
    let last = reader.get(&Key::RecentReclaimed.encode())?;
    let rest = keys::resume(keys::recent_before(oldest), last.map(|key| key[..].into()));
    Ok(scan(reader, rest, false))
}

/// Whether [`reclaim`] has work.
pub(crate) fn has_expired(reader: &dyn Reader) -> Result<bool, EngineError> {
    let first = expired(reader, clock(reader)?)?.next();
    Ok(first.transpose()?.is_some())
}

/// Removes records of the tables that are no longer kept, at most `limit`.
pub(crate) fn reclaim(cx: &mut Context<'_>, limit: usize) -> Result<(), EngineError> {
    let doomed = expired(&cx.batch, cx.clock)?
        .take(limit)
        .map(|found| found.map(|(place, _)| place))
        .collect::<Result<Vec<_>, _>>()?;
    if let Some(last) = doomed.last() {
        cx.batch.put(Key::RecentReclaimed.encode(), &last[..]);
    }
    for place in doomed {
        cx.batch.delete(place);
    }
    Ok(())
}
