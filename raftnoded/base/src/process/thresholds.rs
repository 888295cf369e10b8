//! The thresholds for disk space and memory.
//!
//! A member needs space to free space, as a full bus needs an aisle to let people out. So it gives things up in steps:
//! first histories and caches, then new data, and deletes last. Each module lists its steps in the order in which a
//! filling member reaches them, and the compiler checks that order.
//!
//! `docs/reference/operations.md` gives users the thresholds that they can notice.

/// A fraction of an amount of bytes.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    parts: u64,
    whole: u64,
}

impl Share {
    /// Returns this share of `bytes`, rounded down.
    #[inline]
    pub const fn of(self, bytes: u64) -> u64 {
        (bytes / self.whole).saturating_mul(self.parts)
    }

    const fn is_below(self, other: Self) -> bool {
        self.parts * other.whole < other.parts * self.whole
    }
}

const fn share(parts: u64, whole: u64) -> Share {
    Share { parts, whole }
}

const fn percent(parts: u64) -> Share {
    share(parts, 100)
}

const fn ascends(shares: &[Share]) -> bool {
    match shares {
        [first, rest @ ..] if !rest.is_empty() => first.is_below(rest[0]) && ascends(rest),
        _ => true,
    }
}

/// The space that is left on a disk, as a share of `--disk-reserve`.
///
/// *Spare* space is the free space beyond the room for the next snapshot or compaction.
///
/// ```text
/// more space <---- LOW -------- FULL --- BRAKE --- KEPT --- EXHAUSTED ----> none
///    all writes     |  an alarm  |    only deletes and overdrafts  |  no writes
/// ```
pub mod reserve {
    use super::{Share, ascends, share};

    /// With less spare space, the member reports a problem, and frees what it can.
    pub const LOW: Share = share(2, 1);
    /// With less spare space, writes to caches wait for the eviction, while caches exceed [`TOLERATED_CACHES`].
    pub const AWAIT_EVICTION: Share = share(7, 4);
    /// With less spare space, writes wait while the leader frees deleted data, if that ends the lack.
    pub const AWAIT_DELETED: Share = share(5, 4);
    /// With less spare space, a leader decides to accept no new data.
    pub const FULL: Share = share(1, 1);
    /// With less spare space, a leader delays new data at once. A fast writer could outrun its next decision.
    pub const BRAKE: Share = share(3, 4);
    /// Histories, undos, overdrafts and the entries of a follower leave this much for deletes.
    pub const KEPT: Share = share(1, 2);
    /// With less free space, the member accepts no writes. The rest is for votes and the membership.
    pub const EXHAUSTED: Share = share(1, 4);

    const _: () = assert!(ascends(&[
        EXHAUSTED,
        KEPT,
        BRAKE,
        FULL,
        AWAIT_DELETED,
        AWAIT_EVICTION,
        LOW
    ]));

    /// A delete may copy this much to a history, even if that makes the disk low.
    pub const SMALL_COPY: Share = share(1, 8);
    /// No write waits for smaller caches.
    pub const TOLERATED_CACHES: Share = share(1, 16);
    /// Caches free this much more than a disk lacks, because they soon grow again.
    pub const CACHE_HEADROOM: Share = share(2, 1);
    /// Histories do not shrink below this share of [`CACHE_HEADROOM`] for a cache.
    pub const HISTORY_FLOOR: Share = share(1, 16);
    /// On a low disk, a longer log since the last snapshot makes the next one urgent.
    pub const LONG_LOG: Share = share(1, 1);

    const _: () = assert!(SMALL_COPY.is_below(KEPT));
}

/// The size of a snapshot, in relation to the free disk space.
pub mod snapshot {
    use super::{Share, share};

    /// The share of the free space that a snapshot from the leader may take.
    pub const ROOM: Share = share(3, 4);
    /// The free space that a copy of RocksDB needs, as a share of its tables. Those of another member may be larger.
    pub const COPY: Share = share(9, 8);
    /// With this multiple of its size free, a snapshot may be written slowly, and the previous one freed slowly.
    pub const AMPLE_ROOM: Share = share(3, 1);
    /// A snapshot that did not fit is worth another try after the data has shrunk by this share.
    pub const SHRINKAGE: Share = share(1, 32);
    /// The same for RocksDB. Its old tables stay until the new ones are complete, so the log is its better chance for longer.
    pub const SHRINKAGE_WITH_TABLES: Share = share(1, 2);
}

/// The memory that the data takes, as a share of `--max-memory`. Caches and histories use that of the smallest voter.
///
/// *Live* data is all data without the histories.
pub mod data {
    use super::{Share, ascends, percent, share};

    /// With more live data, the leader evicts from caches, down to [`CACHE_FLOOR`].
    pub const EVICT: Share = percent(65);
    /// The leader trims histories, except for recent large changes.
    pub const TRIM: Share = percent(70);
    /// With more live data, writes wait for the evictions while caches exceed [`TOLERATED_CACHES`].
    pub const AWAIT_EVICTION: Share = percent(75);
    /// Histories stop growing. With more live data, the member reports a problem.
    pub const LOW: Share = percent(80);
    /// Writes wait while the leader trims large changes, too, and then empties the caches. No undo is recorded beyond it.
    pub const CROWDED: Share = percent(90);
    /// A leader accepts no new data.
    pub const FULL: Share = share(1, 1);
    /// A follower stores new data until it is this far above [`FULL`].
    pub const OVERSHOOT: Share = share(1, 8);

    const _: () = assert!(ascends(&[EVICT, TRIM, AWAIT_EVICTION, LOW, CROWDED, FULL]));

    /// Caches keep this much until the data is [`CROWDED`].
    pub const CACHE_FLOOR: Share = share(1, 10);
    /// No write waits for smaller caches.
    pub const TOLERATED_CACHES: Share = percent(11);
    /// The same while the data is [`CROWDED`]. It then holds for histories, too.
    pub const TOLERATED_IF_CROWDED: Share = percent(1);
    /// An eviction frees this much more than it must, so that few log entries are needed.
    pub const EVICTION_STEP: Share = share(1, 256);
    /// The data must shrink to this before a member that lacks memory gets a snapshot.
    pub const SNAPSHOT_ROOM: Share = share(1, 2);

    // Otherwise, writes would wait for an eviction that never comes.
    const _: () = assert!(CACHE_FLOOR.is_below(TOLERATED_CACHES));
}

/// The memory that the whole process takes, as a share of the available memory.
pub mod resident {
    use super::{Share, ascends, share};

    /// The member reports a problem.
    pub const LOW: Share = share(8, 10);
    /// Caches and histories shrink until a full process is back here.
    pub const RELIEVED: Share = share(17, 20);
    /// A leader accepts no new data.
    pub const FULL: Share = share(9, 10);
    /// Jobs and locks lose their overdraft.
    pub const CRITICAL: Share = share(19, 20);

    const _: () = assert!(ascends(&[LOW, RELIEVED, FULL, CRITICAL]));
}
