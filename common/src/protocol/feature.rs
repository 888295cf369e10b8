//! The features that each protocol version and feature level brings.
//!
//! Code tests for a feature, never for a number. A connection has a feature from its protocol version on. The log
//! and `apply` have it from its feature level on. The numbers of a released feature never change.

use crate::{
    transport::{LATEST_PROTOCOL, PROTOCOL_VERSION},
    types::FeatureLevel,
};

/// Defines [`Feature`] from one group for each release.
macro_rules! features {
    ($(protocol $protocol:literal, level $level:literal { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// A part of the protocol, or a behaviour of `apply`, that began with some release.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($($(#[$doc])* $name,)*)*
        }

        impl Feature {
            /// A feature of the latest release.
            pub const LATEST: Self = *[$($(Self::$name,)*)*].last().unwrap();

            /// Returns the first protocol version that has the feature.
            pub const fn protocol(self) -> u32 {
                match self {
                    $($(Self::$name)|* => $protocol,)*
                }
            }

            /// Returns the first feature level that has the feature.
            pub const fn level(self) -> FeatureLevel {
                match self {
                    $($(Self::$name)|* => $level,)*
                }
            }
        }
    };
}

features! {
    protocol 8, level 0 {
        /// Everything in release 0.1.
        Base,
    }
    protocol 9, level 1 {
        /// Feature levels themselves: raising one, its errors, and the details in the status of a member.
        Levels,
        /// A member lists its connected clients.
        ClientList,
        /// A follower asks for the read index, and answers reads itself.
        FollowerReads,
        /// Histories, reads of the past, and undo. A log entry has the leader's free memory for them.
        Histories,
        /// Lists, sets, sorted sets, streams and large hashes.
        Collections,
        /// Increments by a decimal number.
        Floats,
        /// Messages to the subscribers of a channel.
        Messages,
        /// Lua scripts, and the log entries with their effects.
        Scripts,
        /// `apply` limits the work of a command, and the size of its changes.
        CostLimits,
        /// Deleting all keys of a very large namespace takes constant time.
        FastClear,
        /// The replies for retries share records. A session keeps no reply to a command that only reads.
        CompactReplies,
        /// Setting a schedule of backups again keeps its alarm and its progress.
        StableSchedules,
        /// A log entry may be larger than a log file.
        LargeEntries,
    }
    protocol 10, level 2 {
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
        /// A member folds keys into folders, and sends the start of their values.
        Folders,
        /// The leader confirms reads by asking other members for their term.
        Witnesses,
        /// An entry stores the type of its value.
        ValueTypes,
        /// Namespaces for the clients of etcd, with their transactions, leases and tokens.
        Etcd,
        /// A log entry has the scale of the leader, by which the limits of `apply` grow.
        ScaledLimits,
        /// The consumer groups of streams.
        ConsumerGroups,
        /// Namespaces that evict keys.
        Caches,
        /// Keyspace notifications.
        Notifications,
        /// Commands that the leader runs like scripts, such as `SORT`.
        Procedures,
        /// All members learn the cursors of scans.
        Bookmarks,
    }
    protocol 11, level 3 {
        /// An undo skips all keys with a lease, and no key expires while a large undo has locked it. The lease of another
        /// user is refused, not reported as gone.
        Owners,
        /// An operator can start a comparison of the members' data.
        Comparisons,
        /// One command changes all settings of a namespace. One query reads them, and another is the dry run.
        AtomicSettings,
        /// A cache evicts the keys that were used least recently, has a policy, and counts its hits and misses.
        LruCaches,
        /// A history notes when it ends before its limits, and a shortage only stops its growth. That of an etcd
        /// namespace ages only as far as its clients have compacted it.
        LastingHistories,
        /// Steps read and change the bits of a value. A long one is then stored in blocks.
        Bitmaps,
        /// A step does a part of a removal that is too large for one log entry.
        Shrinking,
        /// One step stores the result of `SORT`.
        SortedLists,
    }
    protocol 12, level 4 {
        /// A bitmap that fits into a value is one to all commands, and each change of it is a put.
        BitmapValues,
        /// An undo of one key reverts its value if the key keeps its lease.
        LeasedUndo,
        /// A history keeps deleted and overwritten collections and Bloom filters. An undo can keep or merge newer keys.
        KeptParts,
        /// A member that refuses a snapshot sends the code of its problem.
        RefusalCodes,
        /// A schedule of backups can keep the log.
        KeptLogs,
        /// The leader runs `DBSIZE` and `KEYS` of a Redis transaction as procedures.
        ListingProcedures,
        /// One step copies a collection within its namespace.
        Copies,
        /// A follower tells the leader that clients wait for its commits.
        AwaitedCommits,
    }
    protocol 13, level 5 {
        /// A follower that rejects entries tells the leader where its log ends.
        ConflictHints,
        /// A leader sends how the term before its entries began, which tells histories with equal terms apart.
        TermOrigins,
        /// The cluster remembers what each schedule has put into its storage.
        Inventories,
        /// Another member uploads the log if the leader cannot.
        ShippingMembers,
        /// A history notes moves, and an undo moves keys back. One step moves a key to another namespace.
        Moves,
        /// A history notes how far its deleted collections reach, and gives up rebuilt ones first. An undo restores no
        /// elements that were added under a key which its user may not read.
        TracedParts,
        /// A reply about a history has its moves, the notes of an undo, and its reach.
        HistoryDetails,
        /// The roles for the clients of a Sentinel follow from the members that work.
        RedisRoles,
        /// A step repeats a large read, and returns only what has changed.
        Rereads,
        /// A step that stores the elements of other keys is limited by their number and by their size, not by the sum.
        LargeStores,
        /// A listing has the elements of its short collections.
        WholeLists,
        /// RocksDB keeps large values in files of their own. The chunks of a history are cut to suit them.
        ValueFiles,
    }
}

const _: () = assert!(Feature::Base.protocol() == PROTOCOL_VERSION);
const _: () = assert!(Feature::LATEST.protocol() <= LATEST_PROTOCOL);

impl Feature {
    /// Returns whether a connection with this protocol version has the feature.
    pub const fn in_protocol(self, protocol: u32) -> bool {
        protocol >= self.protocol()
    }

    /// Returns whether a cluster at this feature level has the feature.
    pub const fn at_level(self, level: FeatureLevel) -> bool {
        level >= self.level()
    }
}

/// The lowest feature level at which a cluster serves data. A cluster below it rises to it by itself.
pub const BASE_LEVEL: FeatureLevel = 5;

/// The first protocol version and the first feature level that have all features of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Since {
    pub protocol: u32,
    pub level: FeatureLevel,
}

impl Since {
    /// What every member and every serving cluster has: all of release 0.6.
    pub const BASE: Self = Self {
        protocol: 13,
        level: BASE_LEVEL,
    };

    /// Returns the first version and level that have both `self` and `other`.
    #[must_use]
    pub fn and(self, other: impl Into<Self>) -> Self {
        let other = other.into();
        Self {
            protocol: self.protocol.max(other.protocol),
            level: self.level.max(other.level),
        }
    }
}

impl From<Feature> for Since {
    fn from(feature: Feature) -> Self {
        Self {
            protocol: feature.protocol(),
            level: feature.level(),
        }
    }
}
