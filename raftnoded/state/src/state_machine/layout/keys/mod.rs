//! The layout of the data: the keys of all records.
//!
//! ```text
//! 00 00                      applied position           Position
//! 00 01                      membership                 opaque bytes of the Raft layer
//! 00 02                      layout version             u32
//! 00 03                      next namespace id          u32
//! 00 04                      the clock                  milliseconds, u64
//! 00 05                      no deadline before this    milliseconds, u64
//! 00 06                      totals of single replies   Outcomes
//! 00 07                      next id for parts          u64
//! 00 08                      access revision            u64
//! 00 09                      feature level, unless 0    u8
//! 00 0a                      reclaimed single replies   the key of the last one
//! 00 0b                      size of all scripts        u64
//! 00 10                      the date at clock zero     milliseconds, i64
//! 00 11                      no key has an earlier date milliseconds, u64
//! 00 12                      jumps of the date          a list of Jump
//! 00 18                      running large changes      a list of LargeChange
//! 00 21                      progress of erasing        Erasure
//! 10 <name>                  namespace by name          NamespaceRecord
//! 11 <id: u32>               dropped namespace          DroppedRecord
//! 12 <id: u32>               name of a live namespace   its bytes
//! 13 <parts: u64>            dropped parts              DroppedRecord
//! 14 <id: u32>               history of a namespace     HistoryRecord
//! 15 <name>                  namespace with large hashes   nothing
//! 16 <name>                  namespace for etcd         EtcdRecord
//! 17 <name>                  namespace that is a cache  nothing
//! 18 <name>                  its keyspace notifications Notified
//! 1a <revision: u64>         outcome of a large change  log index, user, reply
//! 1b <revision> <n: u32>     planned piece of an undo   Piece
//! 1c <revision: u64>         start of a running undo    clock, u64
//! 20 <id: u32> <key>         entry of a namespace       EntryHead, value
//! 21 <filter: u64> <layer: u8> <block: u32>             bits of a Bloom filter, 1 KiB
//! 22 <id: u32> <chunk: u64>  changes in a history       their heads and keys
//! 23 <id: u32> <chunk: u64>  the entries that they replaced
//! 24 <parts: u64> <section: u8> <rest>                  element of a collection, or part of a consumer group or a cache
//! 30 <at: u64> 01 <id> <key> end of an entry            length of its value, u64
//! 30 <at: u64> 02 <lease>    end of a lease             nothing
//! 30 <at: u64> 03 <session>  deadline of a session      nothing
//! 30 <at: u64> 04 <token>    end of a token             nothing
//! 31 <date: u64> <id> <key>  date of an entry           length of its value, u64
//! 40 <lease: u64>            lease                      LeaseRecord
//! 41 <lease> <id> <key>      entry of a lease           length of its value, u64
//! 42 <created: u64> <id: i64>                           native id of a lease of etcd, u64
//! 50 <session: u64>          session                    SessionRecord, small replies
//! 51 <session> <seq: u64>    reply in a session         fingerprint, reply
//! 52 <id: u128>              reply to a single write    fingerprint, reply
//! 53 <at: u64> <id: u128>    end of a single reply      nothing
//! 54 <minute: u64> <user: u64> 00                       size of the user's single replies
//! 54 <minute: u64> <user: u64> 01 <bucket: u16>         small single replies
//! 54 <minute: u64> <user: u64> 02 <id: u128> <n: u32>   piece of a large single reply
//! 55 <user: u64>             large replies in sessions  their size, u64
//! 56 <session> <seq: u64>    large reply in a session   its size, u64
//! 57 <session> <seq: u64> <n: u32>                      piece of that reply
//! 58 <hash: u64>             mark of erased values      the revision that erased them, u64
//! 60 <name>                  schedule of backups        Schedule
//! 61 <SHA-1>                 Lua script                 its text
//! 70 <name>                  user                       GranteeRecord
//! 71 <name>                  role                       GranteeRecord
//! 72 <token: u64>            token                      TokenRecord
//! ```
//!
//! From feature level 1 on, new replies to single writes are in 54 instead of 52 and 53. Small replies in
//! sessions are in 50, and large ones in 56 and 57, instead of 51.
//!
//! The encoding preserves the order: `a < b` exactly if `a.encode() < b.encode()`. Numbers are
//! big-endian, and a part of variable length comes last.

use std::ops::Bound;

use crate::engine::{EngineError, RawKey};
use crate::state_machine::range::KeyRange;

const META: u8 = 0x00;
const NAMESPACE: u8 = 0x10;
const DROPPED: u8 = 0x11;
const NAME: u8 = 0x12;
const DROPPED_PARTS: u8 = 0x13;
const HISTORY: u8 = 0x14;
const LARGE_HASHES: u8 = 0x15;
const ETCD: u8 = 0x16;
const CACHE: u8 = 0x17;
const NOTIFIED: u8 = 0x18;
const LARGE_CHANGE_OUTCOME: u8 = 0x1a;
const LARGE_CHANGE_PIECE: u8 = 0x1b;
const LARGE_CHANGE_START: u8 = 0x1c;
const ENTRY: u8 = 0x20;
const BLOCK: u8 = 0x21;
const CHANGES: u8 = 0x22;
const REPLACED: u8 = 0x23;
const ELEMENT: u8 = 0x24;
const DEADLINE: u8 = 0x30;
const DATE: u8 = 0x31;
const LEASE: u8 = 0x40;
const LEASED: u8 = 0x41;
const ETCD_LEASE: u8 = 0x42;
const SESSION: u8 = 0x50;
const REPLY: u8 = 0x51;
const OUTCOME: u8 = 0x52;
const OUTCOME_END: u8 = 0x53;
const RECENT: u8 = 0x54;
const SESSION_BYTES: u8 = 0x55;
const LARGE_REPLY: u8 = 0x56;
const REPLY_PIECE: u8 = 0x57;
const ERASED: u8 = 0x58;
const SCHEDULE: u8 = 0x60;
const SCRIPT: u8 = 0x61;
const USER: u8 = 0x70;
const ROLE: u8 = 0x71;
const TOKEN: u8 = 0x72;

/// The first bytes of the keys that make up nearly all of a large state.
pub const BULK: std::ops::Range<u8> = ENTRY..SCHEDULE;

const DEADLINE_ENTRY: u8 = 0x01;
const DEADLINE_LEASE: u8 = 0x02;
const DEADLINE_SESSION: u8 = 0x03;
const DEADLINE_TOKEN: u8 = 0x04;

const SLOT_USAGE: u8 = 0x00;
const SLOT_BUCKET: u8 = 0x01;
const SLOT_REPLY: u8 = 0x02;

const APPLIED: u8 = 0x00;
const MEMBERSHIP: u8 = 0x01;
const LAYOUT: u8 = 0x02;
const NEXT_NAMESPACE_ID: u8 = 0x03;
const CLOCK: u8 = 0x04;
const SWEPT: u8 = 0x05;
const OUTCOMES: u8 = 0x06;
const NEXT_PARTS_ID: u8 = 0x07;
const ACCESS: u8 = 0x08;
const LEVEL: u8 = 0x09;
const RECENT_RECLAIMED: u8 = 0x0a;
const SCRIPT_BYTES: u8 = 0x0b;
const EPOCH: u8 = 0x10;
const SWEPT_DATES: u8 = 0x11;
const JUMPS: u8 = 0x12;
const LARGE_CHANGES: u8 = 0x18;
const ERASURE: u8 = 0x21;

/// The id of a namespace. It is never reused.
pub type NamespaceId = u32;

/// A key of the engine. The order of the variants is the order of the encoded keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key<'a> {
    /// Term and index of the last applied log entry.
    Applied,
    /// The membership, in the format of the Raft layer.
    Membership,
    /// The version of this layout.
    Layout,
    /// The id of the next new namespace.
    NextNamespaceId,
    /// The clock of the cluster, in milliseconds.
    Clock,
    /// The time before which there are no deadlines, in milliseconds.
    Swept,
    /// The totals of the replies to single writes.
    Outcomes,
    /// The id of the next new Bloom filter or collection.
    NextPartsId,
    /// The log index of the last change of a user, role or token.
    Access,
    /// The feature level.
    Level,
    /// The last [`Key::Recent`] that was removed.
    RecentReclaimed,
    /// The size of all scripts.
    ScriptBytes,
    /// The date minus the clock, in milliseconds.
    Epoch,
    /// The date before which there is no [`Key::Date`].
    SweptDates,
    /// The latest jumps of the date.
    Jumps,
    /// The running large changes.
    LargeChanges,
    /// The progress of erasing.
    Erasure,
    /// A namespace, by name.
    Namespace(&'a str),
    /// A deleted namespace with entries.
    Dropped(NamespaceId),
    /// The name of a namespace.
    Name(NamespaceId),
    /// A Bloom filter or collection without an entry, by its id.
    DroppedParts(u64),
    /// The history of a namespace.
    History(NamespaceId),
    /// A namespace with large hashes, by name.
    LargeHashes(&'a str),
    /// A namespace for etcd clients, by name.
    Etcd(&'a str),
    /// A namespace that evicts keys, by name.
    Cache(&'a str),
    /// The keyspace notifications of a namespace, by name. It need not exist.
    Notified(&'a str),
    /// The outcome of a large change, by its revision.
    LargeChangeOutcome(u64),
    /// A piece that a large change has yet to apply.
    LargeChangePiece(u64, u32),
    /// When a running undo has started.
    LargeChangeStart(u64),
    /// An entry: the namespace and the user's key.
    Entry(NamespaceId, &'a [u8]),
    /// A block of a Bloom filter: filter, layer and block.
    Block(u64, u8, u32),
    /// The changes in a chunk of a history.
    Changes(NamespaceId, u64),
    /// The entries that those changes replaced.
    Replaced(NamespaceId, u64),
    /// A record of a collection: its id, the section, and the position in that.
    Element(u64, u8, &'a [u8]),
    /// A deadline.
    Deadline(u64, Due<'a>),
    /// An entry that expires at a date.
    Date(u64, NamespaceId, &'a [u8]),
    /// A lease.
    Lease(u64),
    /// An entry of a lease.
    Leased(u64, NamespaceId, &'a [u8]),
    /// A lease of etcd clients: the revision that created its namespace, and its id there.
    EtcdLease(u64, u64),
    /// A session.
    Session(u64),
    /// A reply in a session, by its number.
    Reply(u64, u64),
    /// The reply to a single write, by its id.
    Outcome(u128),
    /// When the reply to a single write expires.
    OutcomeEnd(u64, u128),
    /// A part of the replies to the single writes of a minute and a user.
    Recent(u64, u64, Slot),
    /// The size of the large replies in the sessions of a user.
    SessionBytes(u64),
    /// The size of a large reply in a session, by its number.
    LargeReply(u64, u64),
    /// A piece of such a reply.
    ReplyPiece(u64, u64, u32),
    /// A mark of erased values, by its hash.
    Erased(u64),
    /// A schedule of backups.
    Schedule(&'a str),
    /// A script, by its SHA-1.
    Script([u8; 20]),
    /// A user, by name.
    User(&'a str),
    /// A role, by name.
    Role(&'a str),
    /// A token, by its id.
    Token(u64),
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

impl<'a> Key<'a> {
    /// The size of a [`Key::Entry`] without the user's key.
    pub const ENTRY_PREFIX: usize = 5;

    /// The size of a [`Key::Element`] without its position.
    pub const ELEMENT_PREFIX: usize = 10;

    /// Encodes the key.
    #[inline]
    pub fn encode(&self) -> RawKey {
        match *self {
            Key::Applied => RawKey::from([META, APPLIED]),
            Key::Membership => RawKey::from([META, MEMBERSHIP]),
            Key::Layout => RawKey::from([META, LAYOUT]),
            Key::NextNamespaceId => RawKey::from([META, NEXT_NAMESPACE_ID]),
            Key::Clock => RawKey::from([META, CLOCK]),
            Key::Swept => RawKey::from([META, SWEPT]),
            Key::Outcomes => RawKey::from([META, OUTCOMES]),
            Key::NextPartsId => RawKey::from([META, NEXT_PARTS_ID]),
            Key::Access => RawKey::from([META, ACCESS]),
            Key::Level => RawKey::from([META, LEVEL]),
            Key::RecentReclaimed => RawKey::from([META, RECENT_RECLAIMED]),
            Key::ScriptBytes => RawKey::from([META, SCRIPT_BYTES]),
            Key::Epoch => RawKey::from([META, EPOCH]),
            Key::SweptDates => RawKey::from([META, SWEPT_DATES]),
            Key::Jumps => RawKey::from([META, JUMPS]),
            Key::Erasure => RawKey::from([META, ERASURE]),
            Key::Erased(hash) => RawKey::join(&[&[ERASED], &hash.to_be_bytes()]),
            Key::LargeChanges => RawKey::from([META, LARGE_CHANGES]),
            Key::LargeChangeOutcome(revision) => {
                RawKey::join(&[&[LARGE_CHANGE_OUTCOME], &revision.to_be_bytes()])
            }
            Key::LargeChangePiece(revision, piece) => RawKey::join(&[
                &[LARGE_CHANGE_PIECE],
                &revision.to_be_bytes(),
                &piece.to_be_bytes(),
            ]),
            Key::LargeChangeStart(revision) => {
                RawKey::join(&[&[LARGE_CHANGE_START], &revision.to_be_bytes()])
            }
            Key::LargeHashes(name) => RawKey::join(&[&[LARGE_HASHES], name.as_bytes()]),
            Key::Etcd(name) => RawKey::join(&[&[ETCD], name.as_bytes()]),
            Key::Cache(name) => RawKey::join(&[&[CACHE], name.as_bytes()]),
            Key::Notified(name) => RawKey::join(&[&[NOTIFIED], name.as_bytes()]),
            Key::EtcdLease(created, id) => {
                RawKey::join(&[&[ETCD_LEASE], &created.to_be_bytes(), &id.to_be_bytes()])
            }
            Key::Element(id, section, rest) => {
                RawKey::join(&[&[ELEMENT], &id.to_be_bytes(), &[section], rest])
            }
            Key::Script(id) => RawKey::join(&[&[SCRIPT], &id]),
            Key::Namespace(name) => RawKey::join(&[&[NAMESPACE], name.as_bytes()]),
            Key::Dropped(id) => RawKey::from(numbered(DROPPED, id)),
            Key::Name(id) => RawKey::from(numbered(NAME, id)),
            Key::DroppedParts(id) => RawKey::join(&[&[DROPPED_PARTS], &id.to_be_bytes()]),
            Key::History(id) => RawKey::from(numbered(HISTORY, id)),
            Key::Changes(id, chunk) => {
                RawKey::join(&[&numbered(CHANGES, id), &chunk.to_be_bytes()])
            }
            Key::Replaced(id, chunk) => {
                RawKey::join(&[&numbered(REPLACED, id), &chunk.to_be_bytes()])
            }
            Key::Entry(id, key) => RawKey::join(&[&numbered(ENTRY, id), key]),
            Key::Block(id, layer, block) => {
                RawKey::join(&[&[BLOCK], &id.to_be_bytes(), &[layer], &block.to_be_bytes()])
            }
            Key::Deadline(at, due) => {
                let at = at.to_be_bytes();
                let (kind, id, key) = match due {
                    Due::Entry(id, key) => (DEADLINE_ENTRY, &id.to_be_bytes()[..], key),
                    Due::Lease(id) => (DEADLINE_LEASE, &id.to_be_bytes()[..], &[][..]),
                    Due::Session(id) => (DEADLINE_SESSION, &id.to_be_bytes()[..], &[][..]),
                    Due::Token(id) => (DEADLINE_TOKEN, &id.to_be_bytes()[..], &[][..]),
                };
                RawKey::join(&[&[DEADLINE], &at, &[kind], id, key])
            }
            Key::Date(date, id, key) => {
                RawKey::join(&[&[DATE], &date.to_be_bytes(), &id.to_be_bytes(), key])
            }
            Key::Lease(id) => RawKey::join(&[&[LEASE], &id.to_be_bytes()]),
            Key::Leased(lease, id, key) => {
                RawKey::join(&[&[LEASED], &lease.to_be_bytes(), &id.to_be_bytes(), key])
            }
            Key::Session(id) => RawKey::join(&[&[SESSION], &id.to_be_bytes()]),
            Key::Reply(id, seq) => RawKey::join(&[&[REPLY], &id.to_be_bytes(), &seq.to_be_bytes()]),
            Key::Outcome(id) => RawKey::join(&[&[OUTCOME], &id.to_be_bytes()]),
            Key::OutcomeEnd(at, id) => {
                RawKey::join(&[&[OUTCOME_END], &at.to_be_bytes(), &id.to_be_bytes()])
            }
            Key::Recent(minute, user, slot) => {
                let (kind, id, piece) = match slot {
                    Slot::Usage => (SLOT_USAGE, &[][..], &[][..]),
                    Slot::Bucket(bucket) => (SLOT_BUCKET, &bucket.to_be_bytes()[..], &[][..]),
                    Slot::Reply(id, piece) => {
                        (SLOT_REPLY, &id.to_be_bytes()[..], &piece.to_be_bytes()[..])
                    }
                };
                let (minute, user) = (minute.to_be_bytes(), user.to_be_bytes());
                RawKey::join(&[&[RECENT], &minute, &user, &[kind], id, piece])
            }
            Key::SessionBytes(user) => RawKey::join(&[&[SESSION_BYTES], &user.to_be_bytes()]),
            Key::LargeReply(id, seq) => {
                RawKey::join(&[&[LARGE_REPLY], &id.to_be_bytes(), &seq.to_be_bytes()])
            }
            Key::ReplyPiece(id, seq, piece) => {
                let (id, seq) = (id.to_be_bytes(), seq.to_be_bytes());
                RawKey::join(&[&[REPLY_PIECE], &id, &seq, &piece.to_be_bytes()])
            }
            Key::Schedule(name) => RawKey::join(&[&[SCHEDULE], name.as_bytes()]),
            Key::User(name) => RawKey::join(&[&[USER], name.as_bytes()]),
            Key::Role(name) => RawKey::join(&[&[ROLE], name.as_bytes()]),
            Key::Token(id) => RawKey::join(&[&[TOKEN], &id.to_be_bytes()]),
        }
    }

    /// Decodes a key.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] if the layout has no such key.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, EngineError> {
        let key = match bytes {
            [META, APPLIED] => Some(Key::Applied),
            [META, MEMBERSHIP] => Some(Key::Membership),
            [META, LAYOUT] => Some(Key::Layout),
            [META, NEXT_NAMESPACE_ID] => Some(Key::NextNamespaceId),
            [META, CLOCK] => Some(Key::Clock),
            [META, SWEPT] => Some(Key::Swept),
            [META, OUTCOMES] => Some(Key::Outcomes),
            [META, NEXT_PARTS_ID] => Some(Key::NextPartsId),
            [META, ACCESS] => Some(Key::Access),
            [META, LEVEL] => Some(Key::Level),
            [META, RECENT_RECLAIMED] => Some(Key::RecentReclaimed),
            [META, SCRIPT_BYTES] => Some(Key::ScriptBytes),
            [META, EPOCH] => Some(Key::Epoch),
            [META, SWEPT_DATES] => Some(Key::SweptDates),
            [META, JUMPS] => Some(Key::Jumps),
            [META, ERASURE] => Some(Key::Erasure),
            [ERASED, hash @ ..] => exact(hash).map(|it| Key::Erased(u64::from_be_bytes(it))),
            [META, LARGE_CHANGES] => Some(Key::LargeChanges),
            [LARGE_CHANGE_OUTCOME, revision @ ..] => exact(revision)
                .map(|revision| Key::LargeChangeOutcome(u64::from_be_bytes(revision))),
            [LARGE_CHANGE_PIECE, rest @ ..] => leading(rest).and_then(|(revision, piece)| {
                let piece = u32::from_be_bytes(exact(piece)?);
                Some(Key::LargeChangePiece(u64::from_be_bytes(revision), piece))
            }),
            [LARGE_CHANGE_START, revision @ ..] => {
                exact(revision).map(|revision| Key::LargeChangeStart(u64::from_be_bytes(revision)))
            }
            [LARGE_HASHES, name @ ..] => std::str::from_utf8(name).ok().map(Key::LargeHashes),
            [ETCD, name @ ..] => std::str::from_utf8(name).ok().map(Key::Etcd),
            [CACHE, name @ ..] => std::str::from_utf8(name).ok().map(Key::Cache),
            [NOTIFIED, name @ ..] => std::str::from_utf8(name).ok().map(Key::Notified),
            [ETCD_LEASE, rest @ ..] => leading(rest).and_then(|(created, id)| {
                let id = u64::from_be_bytes(exact(id)?);
                Some(Key::EtcdLease(u64::from_be_bytes(created), id))
            }),
            [ELEMENT, rest @ ..] => leading(rest).and_then(|(id, rest)| {
                let (section, rest) = rest.split_first()?;
                Some(Key::Element(u64::from_be_bytes(id), *section, rest))
            }),
            [SCRIPT, id @ ..] => exact(id).map(Key::Script),
            [NAMESPACE, name @ ..] => std::str::from_utf8(name).ok().map(Key::Namespace),
            [DROPPED, a, b, c, d] => Some(Key::Dropped(u32::from_be_bytes([*a, *b, *c, *d]))),
            [NAME, id @ ..] => exact(id).map(|id| Key::Name(u32::from_be_bytes(id))),
            [HISTORY, id @ ..] => exact(id).map(|id| Key::History(u32::from_be_bytes(id))),
            [CHANGES, rest @ ..] => chunk(rest).map(|(id, chunk)| Key::Changes(id, chunk)),
            [REPLACED, rest @ ..] => chunk(rest).map(|(id, chunk)| Key::Replaced(id, chunk)),
            [ENTRY, rest @ ..] => {
                leading(rest).map(|(id, key)| Key::Entry(u32::from_be_bytes(id), key))
            }
            [DROPPED_PARTS, id @ ..] => {
                exact(id).map(|id| Key::DroppedParts(u64::from_be_bytes(id)))
            }
            [BLOCK, rest @ ..] => leading(rest).and_then(|(id, rest)| {
                let (layer, block) = rest.split_first()?;
                let block = u32::from_be_bytes(exact(block)?);
                Some(Key::Block(u64::from_be_bytes(id), *layer, block))
            }),
            [DEADLINE, rest @ ..] => leading(rest).and_then(|(at, due)| {
                let due = match due {
                    [DEADLINE_ENTRY, rest @ ..] => {
                        leading(rest).map(|(id, key)| Due::Entry(u32::from_be_bytes(id), key))
                    }
                    [DEADLINE_LEASE, id @ ..] => {
                        exact(id).map(|id| Due::Lease(u64::from_be_bytes(id)))
                    }
                    [DEADLINE_SESSION, id @ ..] => {
                        exact(id).map(|id| Due::Session(u64::from_be_bytes(id)))
                    }
                    [DEADLINE_TOKEN, id @ ..] => {
                        exact(id).map(|id| Due::Token(u64::from_be_bytes(id)))
                    }
                    _ => None,
                };
                due.map(|due| Key::Deadline(u64::from_be_bytes(at), due))
            }),
            [DATE, rest @ ..] => leading(rest).and_then(|(date, rest)| {
                let (id, key) = leading(rest)?;
                Some(Key::Date(
                    u64::from_be_bytes(date),
                    u32::from_be_bytes(id),
                    key,
                ))
            }),
            [LEASE, id @ ..] => exact(id).map(|id| Key::Lease(u64::from_be_bytes(id))),
            [LEASED, rest @ ..] => leading(rest).and_then(|(lease, rest)| {
                leading(rest).map(|(id, key)| {
                    Key::Leased(u64::from_be_bytes(lease), u32::from_be_bytes(id), key)
                })
            }),
            [SESSION, id @ ..] => exact(id).map(|id| Key::Session(u64::from_be_bytes(id))),
            [REPLY, rest @ ..] => leading(rest).and_then(|(id, seq)| {
                exact(seq).map(|seq| Key::Reply(u64::from_be_bytes(id), u64::from_be_bytes(seq)))
            }),
            [OUTCOME, id @ ..] => exact(id).map(|id| Key::Outcome(u128::from_be_bytes(id))),
            [OUTCOME_END, rest @ ..] => leading(rest).and_then(|(at, id)| {
                exact(id).map(|id| Key::OutcomeEnd(u64::from_be_bytes(at), u128::from_be_bytes(id)))
            }),
            [RECENT, rest @ ..] => leading(rest).and_then(|(minute, rest)| {
                let (user, slot) = leading(rest)?;
                let slot = match slot {
                    [SLOT_USAGE] => Slot::Usage,
                    [SLOT_BUCKET, bucket @ ..] => Slot::Bucket(u16::from_be_bytes(exact(bucket)?)),
                    [SLOT_REPLY, rest @ ..] => {
                        let (id, piece) = leading(rest)?;
                        Slot::Reply(u128::from_be_bytes(id), u32::from_be_bytes(exact(piece)?))
                    }
                    _ => return None,
                };
                let (minute, user) = (u64::from_be_bytes(minute), u64::from_be_bytes(user));
                Some(Key::Recent(minute, user, slot))
            }),
            [SESSION_BYTES, user @ ..] => {
                exact(user).map(|user| Key::SessionBytes(u64::from_be_bytes(user)))
            }
            [LARGE_REPLY, rest @ ..] => leading(rest).and_then(|(id, seq)| {
                let seq = u64::from_be_bytes(exact(seq)?);
                Some(Key::LargeReply(u64::from_be_bytes(id), seq))
            }),
            [REPLY_PIECE, rest @ ..] => leading(rest).and_then(|(id, rest)| {
                let (seq, piece) = leading(rest)?;
                let (id, seq) = (u64::from_be_bytes(id), u64::from_be_bytes(seq));
                Some(Key::ReplyPiece(id, seq, u32::from_be_bytes(exact(piece)?)))
            }),
            [SCHEDULE, name @ ..] => std::str::from_utf8(name).ok().map(Key::Schedule),
            [USER, name @ ..] => std::str::from_utf8(name).ok().map(Key::User),
            [ROLE, name @ ..] => std::str::from_utf8(name).ok().map(Key::Role),
            [TOKEN, id @ ..] => exact(id).map(|id| Key::Token(u64::from_be_bytes(id))),
            _ => None,
        };
        key.ok_or_else(|| EngineError::Corrupt {
            what: format!("the key 0x{}", hex(bytes)),
            reason: "it does not belong to the layout".into(),
        })
    }
}

/// Describes the key in errors.
impl std::fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Key::Applied => f.write_str("applied position"),
            Key::Membership => f.write_str("membership"),
            Key::Layout => f.write_str("layout version"),
            Key::NextNamespaceId => f.write_str("next namespace id"),
            Key::Clock => f.write_str("clock"),
            Key::Swept => f.write_str("end of expiry"),
            Key::Outcomes => f.write_str("totals of single replies"),
            Key::NextPartsId => f.write_str("next id for parts"),
            Key::Access => f.write_str("access revision"),
            Key::Level => f.write_str("feature level"),
            Key::RecentReclaimed => f.write_str("end of reclaimed replies"),
            Key::ScriptBytes => f.write_str("size of the scripts"),
            Key::Epoch => f.write_str("epoch"),
            Key::SweptDates => f.write_str("end of expiry by date"),
            Key::Jumps => f.write_str("jumps of the date"),
            Key::Erasure => f.write_str("progress of erasing"),
            Key::Erased(hash) => write!(f, "mark {hash:016x} of erased values"),
            Key::LargeChanges => f.write_str("running large changes"),
            Key::LargeChangeOutcome(revision) => write!(f, "outcome of large change {revision}"),
            Key::LargeChangePiece(revision, piece) => {
                write!(f, "piece {piece} of large change {revision}")
            }
            Key::LargeChangeStart(revision) => write!(f, "start of large change {revision}"),
            Key::LargeHashes(name) => write!(f, "large hashes of namespace {name}"),
            Key::Etcd(name) => write!(f, "etcd namespace {name}"),
            Key::Cache(name) => write!(f, "cache {name}"),
            Key::Notified(name) => write!(f, "notifications of namespace {name}"),
            Key::EtcdLease(created, id) => {
                write!(
                    f,
                    "lease {id:016x} of the etcd namespace from revision {created}"
                )
            }
            Key::Element(id, section, rest) => {
                write!(f, "element {section}/{} of collection {id}", hex(rest))
            }
            Key::Script(id) => write!(f, "script {}", hex(id)),
            Key::Namespace(name) => write!(f, "namespace {name}"),
            Key::Dropped(id) => write!(f, "dropped namespace {id}"),
            Key::Name(id) => write!(f, "name of namespace {id}"),
            Key::DroppedParts(id) => write!(f, "dropped parts {id}"),
            Key::History(id) => write!(f, "history of namespace {id}"),
            Key::Changes(id, chunk) => write!(f, "changes {chunk} of namespace {id}"),
            Key::Replaced(id, chunk) => write!(f, "replaced entries {chunk} of namespace {id}"),
            Key::Entry(id, key) => write!(f, "entry {id}/{}", key.escape_ascii()),
            Key::Block(id, layer, block) => {
                write!(f, "block {layer}/{block} of Bloom filter {id}")
            }
            Key::Deadline(at, Due::Entry(id, key)) => {
                write!(f, "deadline {at} of entry {id}/{}", key.escape_ascii())
            }
            Key::Deadline(at, Due::Lease(id)) => write!(f, "deadline {at} of lease {id}"),
            Key::Deadline(at, Due::Session(id)) => write!(f, "deadline {at} of session {id}"),
            Key::Deadline(at, Due::Token(id)) => write!(f, "deadline {at} of token {id:016x}"),
            Key::Date(date, id, key) => {
                write!(f, "date {date} of entry {id}/{}", key.escape_ascii())
            }
            Key::Lease(id) => write!(f, "lease {id}"),
            Key::Leased(lease, id, key) => {
                write!(f, "entry {id}/{} of lease {lease}", key.escape_ascii())
            }
            Key::Session(id) => write!(f, "session {id}"),
            Key::Reply(id, seq) => write!(f, "reply {seq} of session {id}"),
            Key::Outcome(id) => write!(f, "reply to write {id:032x}"),
            Key::OutcomeEnd(at, id) => {
                write!(f, "deadline {at} of the reply to write {id:032x}")
            }
            Key::Recent(minute, user, slot) => {
                write!(f, "replies of user {user} in minute {minute}, {slot:?}")
            }
            Key::SessionBytes(user) => write!(f, "size of the sessions of user {user}"),
            Key::LargeReply(id, seq) => write!(f, "size of reply {seq} of session {id}"),
            Key::ReplyPiece(id, seq, piece) => {
                write!(f, "piece {piece} of reply {seq} of session {id}")
            }
            Key::Schedule(name) => write!(f, "schedule {name}"),
            Key::User(name) => write!(f, "user {name}"),
            Key::Role(name) => write!(f, "role {name}"),
            Key::Token(id) => write!(f, "token {id:016x}"),
        }
    }
}

/// Bounds of a range of engine keys.
pub type Range = (Bound<RawKey>, Bound<RawKey>);

/// Returns the range of all namespaces.
pub fn namespaces() -> Range {
    tagged(NAMESPACE)
}

/// Returns the range of the records that mark etcd namespaces.
pub fn etcd_namespaces() -> Range {
    tagged(ETCD)
}

/// Returns the range of the records that mark caches.
pub fn caches() -> Range {
    tagged(CACHE)
}

/// Returns the range of the leases of the etcd namespace that a revision has created.
pub fn etcd_leases(created: u64) -> Range {
    let place = |id| Bound::Included(Key::EtcdLease(created, id).encode());
    (place(0), place(u64::MAX))
}

/// Returns the range of all dropped namespaces.
pub fn dropped() -> Range {
    tagged(DROPPED)
}

/// Returns the range of all dropped Bloom filters and collections.
pub fn dropped_parts() -> Range {
    tagged(DROPPED_PARTS)
}

/// Returns the range of the records of all histories.
pub fn histories() -> Range {
    tagged(HISTORY)
}

/// Returns the range of the outcomes of all large changes.
pub fn large_change_outcomes() -> Range {
    tagged(LARGE_CHANGE_OUTCOME)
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
    let start = match after {
        Some((layer, block)) => Bound::Excluded(Key::Block(id, layer, block).encode()),
        None => Bound::Included(Key::Block(id, 0, 0).encode()),
    };
    let last = Key::Block(id, u8::MAX, u32::MAX).encode();
    (start, Bound::Included(last))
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
    let ((start, end), middle) = (tagged(SCRIPT), Key::Script(id).encode());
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

/// Returns the range of the deadlines at a time and later.
pub fn deadlines(from: u64) -> Range {
    let (_, end) = tagged(DEADLINE);
    let first = RawKey::join(&[&[DEADLINE], &from.to_be_bytes()]);
    (Bound::Included(first), end)
}

/// Returns the range of the entries that expire at a date and later.
pub fn dates(from: u64) -> Range {
    let (_, end) = tagged(DATE);
    (Bound::Included(Key::Date(from, 0, &[]).encode()), end)
}

/// Returns the range of the deadlines of replies to single writes at a time and later.
pub fn outcome_ends(from: u64) -> Range {
    let (_, end) = tagged(OUTCOME_END);
    let first = RawKey::join(&[&[OUTCOME_END], &from.to_be_bytes()]);
    (Bound::Included(first), end)
}

/// Returns the range of the replies to single writes before a minute.
pub fn recent_before(minute: u64) -> Range {
    let end = RawKey::join(&[&[RECENT], &minute.to_be_bytes()]);
    (tagged(RECENT).0, Bound::Excluded(end))
}

/// Returns the range of the leases after an id.
pub fn leases(above: Option<u64>) -> Range {
    let (first, end) = tagged(LEASE);
    match above {
        Some(id) => (Bound::Excluded(Key::Lease(id).encode()), end),
        None => (first, end),
    }
}

/// Returns the range of all kept replies, and of the marks of erased values after them.
pub fn replies_and_marks() -> Range {
    (tagged(SESSION).0, tagged(ERASED).1)
}

/// Returns the range of all sessions.
pub fn sessions() -> Range {
    tagged(SESSION)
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

/// Returns the range of the schedules of backups.
pub fn schedules() -> Range {
    tagged(SCHEDULE)
}

/// Returns the range of all users, roles and tokens.
pub fn access() -> Range {
    (tagged(USER).0, tagged(TOKEN).1)
}

/// Returns the range of all users.
pub fn users() -> Range {
    tagged(USER)
}

/// Returns the range of all tokens.
pub fn tokens() -> Range {
    tagged(TOKEN)
}

/// Returns the range of all records except the applied position, the membership and the layout
/// version, which a snapshot has in its header.
pub fn data() -> Range {
    (
        Bound::Included(Key::NextNamespaceId.encode()),
        Bound::Unbounded,
    )
}

fn tagged(tag: u8) -> Range {
    (
        Bound::Included(RawKey::from([tag])),
        Bound::Excluded(RawKey::from([tag + 1])),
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

fn numbered(tag: u8, id: u32) -> [u8; 5] {
    let [a, b, c, d] = id.to_be_bytes();
    [tag, a, b, c, d]
}

fn chunk(bytes: &[u8]) -> Option<(NamespaceId, u64)> {
    let (id, chunk) = leading(bytes)?;
    Some((u32::from_be_bytes(id), u64::from_be_bytes(exact(chunk)?)))
}

fn exact<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    bytes.try_into().ok()
}

fn leading<const N: usize>(bytes: &[u8]) -> Option<([u8; N], &[u8])> {
    bytes
        .split_first_chunk()
        .map(|(first, rest)| (*first, rest))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests;
