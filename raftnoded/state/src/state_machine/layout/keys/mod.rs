//! The layout of the data: the keys of all records.
//!
//! One table defines each [`Key`]. It is encoded as its tag, followed by its [fields](field). The encoding preserves
//! the order: `a < b` exactly if `a.encode() < b.encode()`.
//!
//! For example, the key `a/b` in the namespace with the id 1 is `20 00000001 612f62`: the tag of entries, the id, and
//! the bytes of the key. So the entries of a namespace are adjacent, and in the order of their keys.
//!
//! From feature level 1 on, new replies to single writes have the tag 0x54 instead of 0x52 and 0x53. Small replies in
//! sessions have 0x50, and large ones 0x56 and 0x57, instead of 0x51.

mod field;

use std::{fmt, ops::Bound};

use raftnoded_base::engine::{EngineError, RawKey};

use crate::state_machine::range::KeyRange;
use field::{Encoder, Field};

/// Defines [`Key`] with its encoding, its decoding and its description in errors. A row has this form:
///
/// ```text
/// [tag] Kind(fields) => "description";
/// ```
///
/// A tag has one or two bytes. `as NAME` makes the first one a constant, for ranges.
macro_rules! table {
    ($(
        $(#[$doc:meta])*
        [$tag:literal $(as $constant:ident)? $(, $second:literal)?]
        $kind:ident $(($($field:ident: $ty:ty),+))? => $description:literal $(, $argument:expr)?;
    )+) => {
        $($(pub(crate) const $constant: u8 = $tag;)?)+

        /// A key of the engine. The order of the variants is the order of the encoded keys.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Key<'a> {
            $($(#[$doc])* $kind $(($($ty),+))?,)+
        }

        impl<'a> Key<'a> {
            /// Encodes the key.
            pub fn encode(&self) -> RawKey {
                match *self {
                    $(Self::$kind $(($($field),+))? => {
                        Encoder::new(&[$tag $(, $second)?]) $($(.push($field))+)? .finish()
                    })+
                }
            }

            fn parse(bytes: &'a [u8]) -> Option<Self> {
                let mut rest;
                let key = match bytes {
                    $([$tag, $($second,)? fields @ ..] => {
                        rest = fields;
                        Self::$kind $(($(<$ty as Field<'a>>::read(&mut rest)?),+))?
                    })+
                    _ => return None,
                };
                rest.is_empty().then_some(key)
            }
        }

        impl fmt::Display for Key<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$kind $(($($field),+))? => write!(f, $description $(, $argument)?),)+
                }
            }
        }
    };
}

// The comment of a row describes the value of its record.
table! {
    /// The `Position` of the last applied log entry.
    [0x00, 0x00] Applied => "applied position";
    /// The membership, in the format of the Raft layer.
    [0x00, 0x01] Membership => "membership";
    /// The version of this layout, as a `u32`.
    [0x00, 0x02] Layout => "layout version";
    /// The id of the next new namespace.
    [0x00, 0x03] NextNamespaceId => "next namespace id";
    /// The clock of the cluster, in milliseconds.
    [0x00, 0x04] Clock => "clock";
    /// The TTL time before which there are no deadlines, in milliseconds.
    [0x00, 0x05] Swept => "end of expiry";
    /// The totals of the replies to single writes: `Outcomes`.
    [0x00, 0x06] Outcomes => "totals of single replies";
    /// The id of the next new Bloom filter or collection.
    [0x00, 0x07] NextPartsId => "next id for parts";
    /// The log index of the last change of a user, role, token or setting of the cluster.
    [0x00, 0x08] Access => "access revision";
    /// The feature level, unless it is 0.
    [0x00, 0x09] Level => "feature level";
    /// The last [`Key::Recent`] that was removed.
    [0x00, 0x0a] RecentReclaimed => "end of reclaimed replies";
    /// The size of all scripts.
    [0x00, 0x0b] ScriptBytes => "size of the scripts";
    /// The `ClusterSettings`, once one of them is set.
    [0x00, 0x0c] Settings => "settings of the cluster";
    /// How far the date and the TTL time are ahead of the clock: `Times`.
    [0x00, 0x10] Epoch => "epoch";
    /// The date before which there is no [`Key::Date`], in milliseconds.
    [0x00, 0x11] SweptDates => "end of expiry by date";
    /// The latest gaps and jumps of the date: `Shifts`.
    [0x00, 0x12] Jumps => "jumps of the date";
    /// A list with each running `LargeChange`.
    [0x00, 0x18] LargeChanges => "running large changes";
    /// The `OpenRun` whose further actions the next log entries apply.
    [0x00, 0x19] OpenRun => "open run";
    /// The progress of erasing: `Erasure`.
    [0x00, 0x21] Erasure => "progress of erasing";

    /// A `NamespaceRecord`.
    [0x10 as NAMESPACE] Namespace(name: &'a str) => "namespace {name}";
    /// The `DroppedRecord` of a deleted namespace with entries.
    [0x11 as DROPPED] Dropped(id: NamespaceId) => "dropped namespace {id}";
    /// The bytes of the name of a live namespace.
    [0x12] Name(id: NamespaceId) => "name of namespace {id}";
    /// The `DroppedRecord` of a Bloom filter or collection without an entry.
    [0x13 as DROPPED_PARTS] DroppedParts(id: u64) => "dropped parts {id}";
    /// A `HistoryRecord`.
    [0x14 as HISTORY] History(id: NamespaceId) => "history of namespace {id}";
    /// Nothing. It marks a namespace with large hashes.
    [0x15] LargeHashes(name: &'a str) => "large hashes of namespace {name}";
    /// The `EtcdRecord` of a namespace for etcd clients.
    [0x16 as ETCD] Etcd(name: &'a str) => "etcd namespace {name}";
    /// Nothing. It marks a namespace that evicts keys.
    [0x17 as CACHE] Cache(name: &'a str) => "cache {name}";
    /// The keyspace notifications of a namespace, which need not exist: `Notified`.
    [0x18] Notified(name: &'a str) => "notifications of namespace {name}";
    /// The log index, the user and the reply with which a large change has ended.
    [0x1a as LARGE_CHANGE_OUTCOME] LargeChangeOutcome(revision: u64) => "outcome of large change {revision}";
    /// A `Piece` that a large undo has yet to apply.
    [0x1b] LargeChangePiece(revision: u64, piece: u32) => "piece {piece} of large change {revision}";
    /// The clock at the start of a running undo.
    [0x1c] LargeChangeStart(revision: u64) => "start of large change {revision}";

    /// An `EntryHead`, and then the value.
    [0x20 as ENTRY] Entry(id: NamespaceId, key: &'a [u8]) => "entry {id}/{}", key.escape_ascii();
    /// 1 KiB of the bits of a Bloom filter.
    [0x21] Block(id: u64, layer: u8, block: u32) => "block {layer}/{block} of Bloom filter {id}";
    /// The heads and keys of the changes in a chunk of a history.
    [0x22 as CHANGES] Changes(id: NamespaceId, chunk: u64) => "changes {chunk} of namespace {id}";
    /// The entries that those changes replaced.
    [0x23 as REPLACED] Replaced(id: NamespaceId, chunk: u64) => "replaced entries {chunk} of namespace {id}";
    /// An element of a collection, or a part of a consumer group or a cache.
    [0x24] Element(id: u64, section: u8, rest: &'a [u8]) => "element {section}/{} of collection {id}", hex(rest);

    /// The length of the value if an entry is due, and otherwise nothing.
    [0x30 as DEADLINE] Deadline(at: u64, due: Due<'a>) => "deadline {at} of {due}";
    /// The length of the value of an entry that expires at a date.
    [0x31 as DATE] Date(date: u64, id: NamespaceId, key: &'a [u8])
        => "date {date} of entry {id}/{}", key.escape_ascii();

    /// A `LeaseRecord`.
    [0x40 as LEASE] Lease(id: u64) => "lease {id}";
    /// The length of the value of an entry that belongs to a lease.
    [0x41 as LEASED] Leased(lease: u64, id: NamespaceId, key: &'a [u8])
        => "entry {id}/{} of lease {lease}", key.escape_ascii();
    /// The native id of a lease of etcd clients. The key has the revision that created its namespace, and its id there.
    [0x42] EtcdLease(created: u64, id: u64) => "lease {id:016x} of the etcd namespace from revision {created}";
    /// Nothing. The key is a place in the queue of the lock with this hash.
    [0x43] Queue(lock: u128, token: u64, lease: u64) => "place {token} of lease {lease} at lock {lock:032x}";
    /// The lock and the token of the [`Key::Queue`] that belongs to a lease.
    [0x44] Place(lease: u64) => "place of lease {lease}";

    /// A `SessionRecord`, and then its small replies.
    [0x50 as SESSION] Session(id: u64) => "session {id}";
    /// The fingerprint of a command in a session, and its reply.
    [0x51] Reply(id: u64, seq: u64) => "reply {seq} of session {id}";
    /// The fingerprint of a single write, and its reply.
    [0x52] Outcome(id: u128) => "reply to write {id:032x}";
    /// Nothing. The key tells when the reply to a single write expires.
    [0x53 as OUTCOME_END] OutcomeEnd(at: u64, id: u128) => "deadline {at} of the reply to write {id:032x}";
    /// A part of the replies to the single writes of a minute and a user.
    [0x54 as RECENT] Recent(minute: u64, user: u64, slot: Slot)
        => "replies of user {user} in minute {minute}, {slot:?}";
    /// The size of the large replies in the sessions of a user.
    [0x55] SessionBytes(user: u64) => "size of the sessions of user {user}";
    /// The size of a large reply in a session.
    [0x56] LargeReply(id: u64, seq: u64) => "size of reply {seq} of session {id}";
    /// A piece of such a reply.
    [0x57] ReplyPiece(id: u64, seq: u64, piece: u32) => "piece {piece} of reply {seq} of session {id}";
    /// The revision that erased the values of a mark.
    [0x58 as ERASED] Erased(hash: u64) => "mark {hash:016x} of erased values";

    /// A `Schedule` of backups.
    [0x60 as SCHEDULE] Schedule(name: &'a str) => "schedule {name}";
    /// The text of the Lua script with this SHA-1.
    [0x61 as SCRIPT] Script(id: [u8; 20]) => "script {}", hex(id);
    /// The `KeptLogRecord` of a schedule that keeps the log.
    [0x62] KeptLog(name: &'a str) => "kept log of schedule {name}";
    /// The `Inventory` of a schedule.
    [0x63] Inventory(name: &'a str) => "inventory of schedule {name}";

    /// The `GranteeRecord` of a user.
    [0x70 as USER] User(name: &'a str) => "user {name}";
    /// The `GranteeRecord` of a role.
    [0x71] Role(name: &'a str) => "role {name}";
    /// A `TokenRecord`.
    [0x72 as TOKEN] Token(id: u64) => "token {id:016x}";
}

/// The first bytes of the keys that make up nearly all of a large state.
pub const BULK: std::ops::Range<u8> = ENTRY..SCHEDULE;

/// The id of a namespace. It is never reused.
pub type NamespaceId = u32;

impl<'a> Key<'a> {
    /// The size of a [`Key::Entry`] without the user's key.
    pub const ENTRY_PREFIX: usize = 5;

    /// The size of a [`Key::Element`] without its position.
    pub const ELEMENT_PREFIX: usize = 10;

    /// Decodes a key.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] if the layout has no such key.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, EngineError> {
        Self::parse(bytes).ok_or_else(|| EngineError::Corrupt {
            what: format!("the key 0x{}", hex(bytes)),
            reason: "it does not belong to the layout".into(),
        })
    }
}

/// A part of a table of replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Slot {
    /// Its size.
    Usage,
    /// Small replies.
    Bucket(u16),
    /// A piece of one reply, by its id.
    Reply(u128, u32),
}

impl<'a> Field<'a> for Slot {
    #[inline]
    fn write(self, encoder: &mut Encoder<'a>) {
        match self {
            Self::Usage => encoder.push(0_u8),
            Self::Bucket(bucket) => encoder.push(1_u8).push(bucket),
            Self::Reply(id, piece) => encoder.push(2_u8).push(id).push(piece),
        };
    }

    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        match u8::read(rest)? {
            0 => Some(Self::Usage),
            1 => Some(Self::Bucket(Field::read(rest)?)),
            2 => Some(Self::Reply(Field::read(rest)?, Field::read(rest)?)),
            _ => None,
        }
    }
}

/// An object with a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Due<'a> {
    /// An entry.
    Entry(NamespaceId, &'a [u8]),
    /// A lease.
    Lease(u64),
    /// A session.
    Session(u64),
    /// A token.
    Token(u64),
}

impl<'a> Field<'a> for Due<'a> {
    #[inline]
    fn write(self, encoder: &mut Encoder<'a>) {
        match self {
            Self::Entry(id, key) => encoder.push(1_u8).push(id).push(key),
            Self::Lease(id) => encoder.push(2_u8).push(id),
            Self::Session(id) => encoder.push(3_u8).push(id),
            Self::Token(id) => encoder.push(4_u8).push(id),
        };
    }

    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        match u8::read(rest)? {
            1 => Some(Self::Entry(Field::read(rest)?, Field::read(rest)?)),
            2 => Some(Self::Lease(Field::read(rest)?)),
            3 => Some(Self::Session(Field::read(rest)?)),
            4 => Some(Self::Token(Field::read(rest)?)),
            _ => None,
        }
    }
}

impl fmt::Display for Due<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = match *self {
            Self::Entry(id, key) => Key::Entry(id, key),
            Self::Lease(id) => Key::Lease(id),
            Self::Session(id) => Key::Session(id),
            Self::Token(id) => Key::Token(id),
        };
        write!(f, "{key}")
    }
}

/// Bounds of a range of engine keys.
pub type Range = (Bound<RawKey>, Bound<RawKey>);

/// Returns the range of all keys with a tag.
pub(crate) fn all(tag: u8) -> Range {
    (
        Bound::Included(RawKey::from([tag])),
        Bound::Excluded(RawKey::from([tag + 1])),
    )
}

/// Returns the rest of a range after the last key that a scan has passed, if there is one.
pub(crate) fn resume((start, end): Range, last: Option<RawKey>) -> Range {
    (last.map_or(start, Bound::Excluded), end)
}

/// Returns the range of all namespaces.
pub fn namespaces() -> Range {
    all(NAMESPACE)
}

/// Returns the range of the leases of the etcd namespace that a revision has created.
pub fn etcd_leases(created: u64) -> Range {
    let place = |id| Bound::Included(Key::EtcdLease(created, id).encode());
    (place(0), place(u64::MAX))
}

/// Returns the range of the places in the queue of a lock.
pub fn queue(lock: u128) -> Range {
    let place = |number| Bound::Included(Key::Queue(lock, number, number).encode());
    (place(0), place(u64::MAX))
}

/// Returns the range of the changes in some chunks of a history.
pub fn changes(id: NamespaceId, chunks: std::ops::Range<u64>) -> Range {
    let place = |chunk| Key::Changes(id, chunk).encode();
    (
        Bound::Included(place(chunks.start)),
        Bound::Excluded(place(chunks.end)),
    )
}

/// Returns the first key after the chunks of all histories, if `key` is one of them.
pub fn after_chunks(key: &[u8]) -> Option<RawKey> {
    matches!(key, [CHANGES | REPLACED, ..]).then(|| RawKey::from([REPLACED + 1]))
}

/// Returns the range of the blocks of a Bloom filter after a layer and block.
pub fn blocks(id: u64, after: Option<(u8, u32)>) -> Range {
    let place = |(layer, block)| Key::Block(id, layer, block).encode();
    let (first, last) = (place((0, 0)), place((u8::MAX, u32::MAX)));
    let whole = (Bound::Included(first), Bound::Included(last));
    resume(whole, after.map(place))
}

/// Returns the ranges of the blocks and elements with an id, after a key.
pub fn parts(id: u64, after: Option<&[u8]>) -> [Range; 2] {
    let last = Key::Element(id, u8::MAX, &[]).encode();
    let elements = (
        Bound::Included(Key::Element(id, 0, &[]).encode()),
        Bound::Included(last),
    );
    [blocks(id, None), elements].map(|(start, end)| match (&start, after) {
        (Bound::Included(first), Some(after)) if after >= &first[..] => {
            (Bound::Excluded(after.into()), end)
        }
        _ => (start, end),
    })
}

/// Returns the ranges of the scripts from an id on, and before it.
pub fn scripts_around(id: [u8; 20]) -> [Range; 2] {
    let ((start, end), middle) = (all(SCRIPT), Key::Script(id).encode());
    [
        (Bound::Included(middle.clone()), end),
        (start, Bound::Excluded(middle)),
    ]
}

/// Returns the range of the entries of a namespace with some keys.
pub fn entries(id: NamespaceId, keys: KeyRange<'_>) -> Range {
    let place = |key: &[u8]| Key::Entry(id, key).encode();
    let (start, end) = keys.bounds();
    let end = match end.map(place) {
        Bound::Unbounded => after_prefix(&place(keys.prefix())),
        end @ (Bound::Included(_) | Bound::Excluded(_)) => end,
    };
    (start.map(place), end)
}

/// Returns the range of the keys with a tag whose first field is a time or a later one.
pub(crate) fn since(tag: u8, time: u64) -> Range {
    let first = RawKey::join(&[&[tag], &time.to_be_bytes()]);
    (Bound::Included(first), all(tag).1)
}

/// Returns the range of the replies to single writes before a minute.
pub fn recent_before(minute: u64) -> Range {
    let end = RawKey::join(&[&[RECENT], &minute.to_be_bytes()]);
    (all(RECENT).0, Bound::Excluded(end))
}

/// Returns the range of the leases after an id.
pub fn leases(above: Option<u64>) -> Range {
    resume(all(LEASE), above.map(|id| Key::Lease(id).encode()))
}

/// Returns the range of all kept replies, and of the marks of erased values after them.
pub fn replies_and_marks() -> Range {
    (all(SESSION).0, all(ERASED).1)
}

/// Returns the range of the entries of a lease, from a namespace on.
pub fn leased(lease: u64, from: NamespaceId) -> Range {
    let end = after_prefix(&RawKey::join(&[&[LEASED], &lease.to_be_bytes()]));
    (Bound::Included(Key::Leased(lease, from, &[]).encode()), end)
}

/// Returns the range of the entries of a lease after all that have a prefix in a namespace.
pub fn leased_after(lease: u64, id: NamespaceId, prefix: &[u8]) -> Range {
    let (_, end) = leased(lease, id);
    match after_prefix(&Key::Leased(lease, id, prefix).encode()) {
        Bound::Excluded(next) | Bound::Included(next) => (Bound::Included(next), end),
        Bound::Unbounded => unreachable!("the key has a tag"),
    }
}

/// Returns the range of all users, roles and tokens.
pub fn access() -> Range {
    (all(USER).0, all(TOKEN).1)
}

/// Returns the range of all records except the applied position, the membership and the layout
/// version, which a snapshot has in its header.
pub fn data() -> Range {
    (
        Bound::Included(Key::NextNamespaceId.encode()),
        Bound::Unbounded,
    )
}

/// Returns the end of all byte strings with a prefix. They have none if the prefix is empty or all `0xff`.
fn after_prefix(prefix: &[u8]) -> Bound<RawKey> {
    let Some(last) = prefix.iter().rposition(|byte| *byte != u8::MAX) else {
        return Bound::Unbounded;
    };
    let mut next = prefix[..=last].to_vec();
    next[last] += 1;
    Bound::Excluded(next.into())
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

#[cfg(test)]
mod tests;
