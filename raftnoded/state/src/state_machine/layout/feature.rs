//! The behaviours of `apply` that depend on the feature level.
//!
//! A cluster serves data only from the [base level](common::protocol::BASE_LEVEL) on, so no other crate needs these. But
//! old logs are replayed, and old states are read. The level of a released feature never changes.

use common::types::FeatureLevel;

/// A behaviour of `apply` that began with some level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Histories, reads of the past, and undo. A log entry has the leader's free memory for them.
    Histories,
    /// Lists, sets, sorted sets, streams and large hashes.
    Collections,
    /// `apply` limits the work of a command, and the size of its changes.
    CostLimits,
    /// Deleting all keys of a very large namespace takes constant time.
    FastClear,
    /// The replies for retries share records. A session keeps no reply to a command that only reads.
    CompactReplies,
    /// Setting a schedule of backups again keeps its alarm and its progress.
    StableSchedules,

    /// Quotas judge a transaction, a script or a move as a whole, and have an overdraft for jobs and locks. A limit
    /// that refuses a step of an atomic run refuses all of it.
    NetEffects,
    /// A key can expire at a date. A history ages only while the clock of the cluster runs.
    Dates,
    /// Large deletes by prefix and large undos run in pieces.
    Jobs,
    /// Differences, previews, and an undo to a moment. An undo removes nothing that a history cannot keep.
    SafeUndo,
    /// A retry gets no erased value, and the members remove such values from their files on request.
    Erasure,
    /// An entry stores the type of its value.
    ValueTypes,
    /// Namespaces for the clients of etcd, with their transactions, leases and tokens.
    Etcd,

    /// An undo skips all keys with a lease, and no key expires while a large undo has locked it. The lease of another
    /// user is refused, not reported as gone.
    Owners,
    /// A cache evicts the keys that were used least recently, has a policy, and counts its hits and misses.
    LruCaches,
    /// A history notes when it ends before its limits, and a shortage only stops its growth. That of an etcd
    /// namespace ages only as far as its clients have compacted it.
    LastingHistories,

    /// A bitmap that fits into a value is one to all commands, and each change of it is a put.
    BitmapValues,
    /// An undo of one key reverts its value if the key keeps its lease.
    LeasedUndo,
    /// A history keeps deleted and overwritten collections and Bloom filters. An undo can keep or merge newer keys.
    KeptParts,

    /// A history notes moves, and an undo moves keys back. One step moves a key to another namespace.
    Moves,
    /// A history notes how far its deleted collections reach, and gives up rebuilt ones first. An undo restores no
    /// elements that were added under a key which its user may not read.
    TracedParts,
    /// A step that stores the elements of other keys is limited by their number and by their size, not by the sum.
    LargeStores,
    /// RocksDB keeps large values in files of their own. The chunks of a history are cut to suit them.
    ValueFiles,

    /// The members of a sorted set are ordered by all their bytes, not only by those in their keys.
    OrderedTies,
    /// An undo reverts whole actions. It removes the collections that they have created, and leaves drafts alone.
    WholeActions,
    /// An entry notes that a client has claimed its key, so that an undo can tell a lock.
    Claims,
    /// A command that empties a collection at once deletes it. A list notes the ends at which it is used, and a history
    /// notes the elements that were removed since it took a collection. A merge relies on both.
    ExactMerges,
    /// A purge follows a key through its moves, and no undo copies a value from behind a move that its user cannot see.
    PrivateMoves,
    /// TTLs and tokens run on during an outage.
    CountedOutages,
    /// No step changes a hash as a string, or a string as a hash.
    DistinctHashes,
    /// A contender keeps its place in the queue of a lock until its lease ends, even if its key is gone.
    LockQueues,
    /// The record of a user has its Redis databases, so they no longer follow its grants.
    UserDatabases,
}

impl Feature {
    /// Returns whether a state at this level has the feature.
    pub(crate) const fn at_level(self, level: FeatureLevel) -> bool {
        let first_level = match self {
            Self::Histories
            | Self::Collections
            | Self::CostLimits
            | Self::FastClear
            | Self::CompactReplies
            | Self::StableSchedules => 1,
            Self::NetEffects
            | Self::Dates
            | Self::Jobs
            | Self::SafeUndo
            | Self::Erasure
            | Self::ValueTypes
            | Self::Etcd => 2,
            Self::Owners | Self::LruCaches | Self::LastingHistories => 3,
            Self::BitmapValues | Self::LeasedUndo | Self::KeptParts => 4,
            Self::Moves | Self::TracedParts | Self::LargeStores | Self::ValueFiles => 5,
            Self::OrderedTies
            | Self::WholeActions
            | Self::Claims
            | Self::ExactMerges
            | Self::PrivateMoves
            | Self::CountedOutages
            | Self::DistinctHashes
            | Self::LockQueues
            | Self::UserDatabases => 6,
        };
        level >= first_level
    }
}
