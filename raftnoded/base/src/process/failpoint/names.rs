//! The names of all points and switches.

/// Defines an enum whose variants have names in [`RAFTNODED_FAILPOINTS`](super).
macro_rules! named {
    ($(#[$about:meta])* $kind:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $kind {
            $($(#[$doc])* $variant,)*
        }

        impl $kind {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(super) fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name() == name)
            }
        }
    };
}

named! {
    /// A place in the code.
    Point {
        /// Before entries are queued for the log.
        LogAppendBefore = "log.append.before",
        /// After entries are queued. They can be read, but are not written yet.
        LogAppendAfter = "log.append.after",
        /// Before a vote is written.
        LogVoteBefore = "log.vote.before",
        /// After a vote is durable, and before the candidate gets the reply.
        LogVoteAfter = "log.vote.after",
        /// Before entries are purged.
        LogPurgeBefore = "log.purge.before",
        /// After the record of a purge is queued and its segments are released.
        LogPurgeAfter = "log.purge.after",
        /// Before records are written to the file.
        WalWriteBefore = "wal.write.before",
        /// After records are written, and before they are synced.
        WalWriteAfter = "wal.write.after",
        /// Before records are synced. An error here is one of `fdatasync`.
        WalSyncBefore = "wal.sync.before",
        /// After records are durable, and before the callbacks.
        WalSyncAfter = "wal.sync.after",
        /// Before a released segment is renamed or removed.
        WalReleaseBefore = "wal.release.before",
        /// After a released segment is renamed or removed, and the directory synced.
        WalReleaseAfter = "wal.release.after",
        /// Before committed entries are applied.
        ApplyBefore = "apply.before",
        /// After entries are applied, and before the replies to their proposers.
        ApplyAfter = "apply.after",
        /// Before a snapshot is made durable.
        SnapshotSaveBefore = "snapshot.save.before",
        /// After a snapshot is durable, and before the log is purged.
        SnapshotSaveAfter = "snapshot.save.after",
        /// Before a snapshot file or database replaces the previous one.
        SnapshotRenameBefore = "snapshot.rename.before",
        /// After the replacement, and before the directory is synced.
        SnapshotRenameAfter = "snapshot.rename.after",
        /// Before a verified snapshot from the leader replaces the state.
        SnapshotInstallBefore = "snapshot.install.before",
        /// After the state is the leader's snapshot, and before consensus knows.
        SnapshotInstallAfter = "snapshot.install.after",
    }
}

named! {
    /// A change of behaviour: a simulated power cut, or a deliberate bug that the tests must find.
    Switch {
        /// Killing the process loses what the log has not synced, like a power cut.
        Unsynced = "wal.unsynced",
        /// A bug: a vote is sent before its sync.
        UnsyncedVote = "broken.unsynced_vote",
        /// A bug: a restart forgets the vote, unless its candidate is known to have won.
        ForgottenVote = "broken.forgotten_vote",
        /// A bug: a candidate whose log is too short gets the vote.
        CarelessVote = "broken.careless_vote",
        /// A bug: the log reports a sync without syncing.
        SkipSync = "broken.skip_sync",
        /// A bug: entries are acknowledged before their sync.
        EarlyAck = "broken.early_ack",
        /// A bug: a restart forgets that entries were truncated.
        ForgottenTruncation = "broken.forgotten_truncation",
        /// A bug: a member truncates its log at the first damage, and then votes.
        TruncatedDamage = "broken.truncated_damage",
        /// A bug: the rename of a new segment is not synced.
        UnsyncedSegmentName = "broken.unsynced_segment_name",
        /// A bug: the content of a snapshot is not synced.
        UnsyncedSnapshot = "broken.unsynced_snapshot",
        /// A bug: the rename of a snapshot is not synced.
        UnsyncedSnapshotName = "broken.unsynced_snapshot_name",
        /// A bug: a snapshot from the leader is installed only in memory.
        UnsavedInstall = "broken.unsaved_install",
        /// A bug: linearizable reads return the local state of any member.
        LocalReads = "broken.local_reads",
        /// A bug: a leader serves reads without asking whether it still leads.
        UnconfirmedReads = "broken.unconfirmed_reads",
        /// A bug: a follower serves reads before it has applied the read index.
        HastyFollowerReads = "broken.hasty_follower_reads",
        /// A bug: a retried write is applied again.
        NoSessions = "broken.no_sessions",
        /// A bug: a retried write with an idempotency key is applied again.
        NoIdempotency = "broken.no_idempotency",
        /// A bug: a keep-alive extends its lease by only half of the TTL.
        ShortRenewal = "broken.short_renewal",
        /// A bug: leases run out while the cluster stands still.
        OutageCounts = "broken.outage_counts",
        /// A bug: a watch silently skips the changes that a snapshot has brought.
        SilentGap = "broken.silent_gap",
        /// A bug: an event stream does not resume after its last event.
        NoResume = "broken.no_resume",
    }
}
