//! Decides what a history keeps.
//!
//! [`decide`] judges one [`Item`]. The recorder asks it before it appends, and the leader's steps before they remove
//! something. The preview of a delete and the reach of a history ask the same questions, so they cannot disagree.
//!
//! | item | is dropped if | is spared if |
//! | --- | --- | --- |
//! | the changes of a log entry | they exceed the room | |
//! | a large delete | the room is short | always, for an hour |
//! | the collections of a delete | they exceed the limit | they are large, and the room is not short |
//! | the oldest changes | they are too old, or the changes exceed the limit | a large change is among them |
//! | the oldest collection | its delete was dropped, or the collections exceed the limit | |
//!
//! An item that is spared does not count against the limit. A [`Shortage`] also drops everything that is not spared,
//! and an urgent one drops that, too. Only [`RESERVED_HISTORY_BYTES`] outlast it.
//!
//! # Example
//!
//! A history has a limit of 64 MiB, and is full.
//!
//! 1. A client deletes a list of 100 KiB. The list is *counted*. The collections now exceed the limit, so the leader
//!    drops the oldest one.
//! 2. A client deletes a set of 200 MiB. That is over a sixteenth of the limit, so the set is *spared*, and pushes nothing
//!    out.
//! 3. New values fill the memory to 70 %. The shortage drops the counted items, oldest first. The set stays.
//! 4. The memory reaches 90 %. The shortage is urgent, so the set is *dropped* while the writers wait.
//!
//! # Invariants
//!
//! - `apply` passes only what is in the log entry, never the shortage of this member.
//! - Stored logs are replayed, so a verdict at a released feature level never changes.

use raftnoded_base::limits::{LARGE_FRACTION, MAX_REVISION_BYTES, RESERVED_HISTORY_BYTES};

use super::HistoryRecord;

/// Something that a history may keep.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Item {
    /// The changes of a log entry, with their [memory](super::recorder::memory_of).
    NewChanges { bytes: u64 },
    /// A delete that runs in pieces.
    LargeDelete,
    /// The collections that a log entry deletes. That entry may be a piece of a large change.
    NewCollections { bytes: u64, is_piece: bool },
    /// The recorded changes up to a revision.
    Changes { revision: u64, is_too_old: bool },
    /// The oldest collection that is not spared, and the revision that deleted it.
    Collection { revision: u64 },
}

/// The fate of an [`Item`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is not recorded, or the leader's next step removes it.
    Dropped,
    /// It stays, and counts against the limit.
    Counted,
    /// It stays, and does not count.
    Spared,
}

/// The space of the cluster at the time of a decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    /// The memory that histories may still take.
    pub room: u64,
    pub shortage: Shortage,
}

impl Space {
    /// Only the limits of a history decide.
    pub(crate) const AMPLE: Self = Self::with_room(u64::MAX);

    /// Returns the space for a log entry with this room.
    pub(crate) const fn with_room(room: u64) -> Self {
        Self {
            room,
            shortage: Shortage::new(0, false),
        }
    }

    /// Returns the space for a step of the leader that must still free this many bytes.
    pub(crate) const fn lacking(bytes: u64) -> Self {
        Self {
            room: u64::MAX,
            shortage: Shortage::new(bytes, false),
        }
    }
}

/// The space that histories and caches should give up.
#[derive(Debug, Clone, Copy, Default)]
pub struct Shortage {
    /// The bytes that histories must free, less those that caches do.
    pub bytes: u64,
    /// The bytes that caches must free, less those that histories free for them.
    pub cache_bytes: u64,
    /// The total size below which caches do not shrink.
    pub cache_floor: u64,
    /// The total size below which histories do not shrink for caches. A full cache would otherwise end every undo.
    pub history_floor: u64,
    /// Whether an alarm is near, or writes are about to fail. Nothing is spared then.
    pub is_urgent: bool,
}

impl Shortage {
    /// Returns a shortage for which histories and caches may lose everything.
    pub const fn new(bytes: u64, is_urgent: bool) -> Self {
        Self {
            bytes,
            cache_bytes: bytes,
            cache_floor: 0,
            history_floor: 0,
            is_urgent,
        }
    }
}

/// Decides whether a history keeps an item.
#[inline]
pub(crate) fn decide(history: &HistoryRecord, item: Item, space: Space) -> Verdict {
    let Space { room, shortage } = space;
    let must_shrink = shortage.bytes > 0;
    let may_spare = !is_short(room) && !shortage.is_urgent;

    // The reserve lets an operator undo a small delete, even while the cluster is full.
    let is_unaffordable = |bytes: u64| must_shrink && bytes > RESERVED_HISTORY_BYTES;
    let dropped_if = |is_dropped: bool| match is_dropped {
        true => Verdict::Dropped,
        false => Verdict::Counted,
    };

    match item {
        Item::NewChanges { bytes } => dropped_if(!fits(bytes, room) || is_unaffordable(bytes)),

        // A delete must free space if that is short.
        Item::LargeDelete if may_spare => Verdict::Spared,
        Item::LargeDelete => Verdict::Dropped,

        Item::NewCollections { bytes, is_piece } => {
            if may_spare && (is_piece || is_large(history, bytes)) {
                return Verdict::Spared;
            }
            dropped_if(bytes > history.limit() || is_unaffordable(bytes))
        }

        Item::Changes {
            revision,
            is_too_old,
        } => {
            if revision <= history.floor || is_too_old || history.counted() > history.limit() {
                return Verdict::Dropped;
            }
            if may_spare && history.spares(revision) {
                return Verdict::Spared;
            }
            dropped_if(must_shrink)
        }

        Item::Collection { revision } => {
            let is_beyond_limit = history.kept.counted() > history.limit();
            dropped_if(revision <= history.floor || is_beyond_limit || must_shrink)
        }
    }
}

/// Returns whether a revision of this size is so large that it would push out much of a history.
pub(crate) fn is_large(history: &HistoryRecord, bytes: u64) -> bool {
    bytes >= history.limit() / LARGE_FRACTION
}

/// Returns whether changes with this much memory fit into the room for their log entry.
pub(crate) fn fits(bytes: u64, room: u64) -> bool {
    bytes <= room.clamp(RESERVED_HISTORY_BYTES, MAX_REVISION_BYTES)
}

/// Returns whether histories must not grow, if the leader has this much room.
pub(crate) fn is_short(room: u64) -> bool {
    room < RESERVED_HISTORY_BYTES
}

/// Returns whether a change is small. Even a full cluster records such a change.
pub(crate) fn is_small(keys: u64, recorded: u64, max_keys: u32) -> bool {
    keys <= u64::from(max_keys) && fits(recorded, 0)
}
