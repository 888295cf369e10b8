//! The list of all problems. `make reference` writes `docs/reference/problems.md` from it.
//!
//! A row has the meaning, the code, the severity and the usual remedy. A released code never changes.

use serde::{Deserialize, Serialize};

use super::Severity;

/// The program that detects a problem.
#[derive(PartialEq)]
enum Reporter {
    Member,
    /// `raftctl`, which combines the reports of all members.
    Client,
}

macro_rules! codes {
    ($($reporter:path => {
        $(#[doc = $meaning:literal] $name:ident = $code:literal, $severity:ident, $remedy:literal;)*
    })*) => {
        /// The kind of a [`Problem`](super::Problem). Unlike its message, it is the same in all releases.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(from = "String", into = "&str")]
        #[non_exhaustive]
        pub enum ProblemCode {
            $($(#[doc = $meaning] $name,)*)*
        }

        impl ProblemCode {
            /// All codes of this release.
            pub const ALL: &[Self] = &[$($(Self::$name,)*)*];

            /// Returns the code as JSON and metrics have it, such as `disk_full`.
            pub fn as_str(self) -> &'static str {
                match self {
                    $($(Self::$name => $code,)*)*
                }
            }

            /// Returns a sentence that explains the code.
            pub fn meaning(self) -> &'static str {
                match self {
                    $($(Self::$name => $meaning.trim(),)*)*
                }
            }

            /// Returns how serious such a problem is.
            pub fn severity(self) -> Severity {
                match self {
                    $($(Self::$name => Severity::$severity,)*)*
                }
            }

            /// Returns the usual remedy. A problem may have a more exact one.
            pub fn remedy(self) -> &'static str {
                match self {
                    $($(Self::$name => $remedy,)*)*
                }
            }

            fn reporter(self) -> Reporter {
                match self {
                    $($(Self::$name)|* => $reporter,)*
                }
            }
        }
    };
}

codes! {
    Reporter::Member => {
        /// The disk is nearly down to its reserve.
        DiskLow = "disk_low", Problem,
            "free disk space or delete keys";
        /// The member rejects writes, because its disk is full.
        DiskFull = "disk_full", Problem,
            "free disk space or delete keys; writes then resume without a restart";
        /// The data or the process is near its limit of memory.
        MemoryLow = "memory_low", Problem,
            "delete keys, or give this member more memory";
        /// The member rejects writes, because its memory is full.
        MemoryFull = "memory_full", Problem,
            "delete keys, and writes resume; or give the member more memory";
        /// The leader rejects writes, because too many other voters are full.
        VotersFull = "voters_full", Problem,
            "delete keys, or add space; `raftctl status` says what is full";
        /// The disk has no room for a snapshot, so the log grows.
        SnapshotPostponed = "snapshot_postponed", Problem,
            "free disk space";
        /// The disk has no room for the second copy of the store that a repair or a snapshot from the leader needs.
        NoRoomForCopy = "no_room_for_copy", Problem, "use a larger disk, or delete keys";
        /// The member starts with a full disk.
        DiskFullAtStart = "disk_full_at_start", Problem,
            "free some disk space";
        /// The member cannot start until its disk has space.
        WaitsForDisk = "waits_for_disk", Problem,
            "free some space on its disk; it then continues by itself";
        /// A write to the log does not return.
        DiskHangs = "disk_hangs", Problem,
            "check its disk";
        /// A power cut can lose acknowledged writes.
        FsyncOff = "fsync_off", Problem,
            "restart it without --fsync never";
        /// A file that a restart needs is missing or damaged, and the member cannot write it again.
        FileDamaged = "file_damaged", Problem,
            "check the file, its disk and the free space before a restart";
        /// The member repairs its damaged state or log.
        Repairing = "repairing", Problem,
            "keep the other members running";
        /// The member has repaired damaged files within the last day.
        Repaired = "repaired", Notice, "check its disk and its memory, and replace the machine if that repeats";
        /// Another member has lost acknowledged log entries.
        LogLost = "log_lost", Problem,
            "replace it";
        /// The data of members differs, and no majority tells which is right.
        DataDisputed = "data_disputed", Problem,
            "start all members. If that does not decide it, stop the clients, copy each data directory, and replace \
             the members that are wrong";
        /// The member cannot compare its data with the others.
        ComparisonFailed = "comparison_failed", Problem,
            "check its log, and run `raftctl members compare`";
        /// Erased values are still in the files of the member.
        EraseFailed = "erase_failed", Problem,
            "check its disk and the free space";
        /// The member removes erased values from its files.
        Erasing = "erasing", Notice,
            "wait until it has finished";
        /// A follower hears from no leader, or a leader from no majority.
        NoContact = "no_contact", Problem,
            "check the other members and the network";
        /// The leader cannot bring another member up to date.
        CatchUpFailed = "catch_up_failed", Problem,
            "check its log and the network";
        /// The leader's snapshot does not fit on the disk.
        SnapshotNoSpace = "snapshot_no_space", Problem,
            "free some space";
        /// The leader's snapshot does not fit in memory.
        SnapshotTooLarge = "snapshot_too_large", Problem,
            "delete keys, or give this member more memory";
        /// The member refuses the leader's snapshot for another reason.
        SnapshotRefused = "snapshot_refused", Problem,
            "keep its data directory, and check its log";
        /// The clock of the member differs from the others.
        ClockSkew = "clock_skew", Problem,
            "check NTP on all members";
        /// The host name of another member cannot be resolved.
        NameUnresolved = "name_unresolved", Notice,
            "repair the name server before you restart a member";
        /// Another cluster runs at an address of this one, or expects a member here.
        SecondCluster = "second_cluster", Problem,
            "Stop the clients, and find out which cluster has your data. Stop the nodes of the other one, and keep \
             their data directories. If only an address is wrong, correct --peers and --join";
        /// A caller claims to have joined the cluster, and the member cannot verify that.
        UnknownMember = "unknown_member", Problem,
            "start a member that knows both. If this member runs from an old copy of its disk, stop it, keep its data \
             directory, and replace it. If you have added no member, replace the CA";
        /// A spare has taken the vote of another member within the last day.
        SpareTookOver = "spare_took_over", Notice,
            "find out why that member was away; it is a spare now";
        /// The cluster has spares, but none of them could take a vote.
        NoSpareReady = "no_spare_ready", Notice,
            "start a spare; if it is lost, remove it, and add another node with --spare";
        /// The cluster cannot move to the next feature level.
        UpgradeFailed = "upgrade_failed", Problem,
            "check that all members run the new release";
        /// The member refuses new connections.
        ConnectionLimit = "connection_limit", Problem,
            "find their users with `raftctl clients`, or raise --max-connections and ulimit -n";
        /// A task has failed because of a bug.
        TaskFailed = "task_failed", Problem,
            "please report it with `raftctl debug bundle`";
        /// The members have different certificate authorities.
        CaDiffers = "ca_differs", Problem,
            "give all the new tls/ca.key, and restart them one by one";
        /// A setting has no effect.
        SettingIgnored = "setting_ignored", Notice, "remove the setting";
        /// A certificate has expired.
        CertificateExpired = "certificate_expired", Problem,
            "renew it";
        /// A certificate expires soon.
        CertificateExpires = "certificate_expires", Problem,
            "renew it";
        /// A certificate expires soon, but its renewal is not overdue.
        CertificateShortLived = "certificate_short_lived", Notice,
            "check that it is renewed automatically";
        /// A certificate is not valid yet.
        CertificateNotYetValid = "certificate_not_yet_valid", Problem,
            "check the clock";
        /// The files of a certificate cannot be used.
        CertificateUnusable = "certificate_unusable", Problem,
            "correct the files";
        /// A token expires soon.
        TokenExpires = "token_expires", Problem,
            "replace it";
        /// A namespace has used most of a quota.
        QuotaNearLimit = "quota_near_limit", Notice,
            "delete keys, or raise the quota with `raftctl ns set`";
        /// A history has ended early, for lack of space.
        HistoryCut = "history_cut", Notice,
            "`raftctl ns ls` shows how far it reaches";
        /// The history of an etcd namespace is about to lose old revisions.
        HistoryNearLimit = "history_near_limit", Notice,
            "compact them with an etcd client, or raise --history-bytes";
        /// The history of an etcd namespace is too short for its clients.
        HistoryTooShort = "history_too_short", Problem,
            "raise its limit with `raftctl ns set NS --history-bytes SIZE`";
        /// A scheduled backup has failed.
        BackupFailed = "backup_failed", Problem,
            "`raftctl backup run` tries again";
        /// A scheduled backup is late.
        BackupOverdue = "backup_overdue", Problem,
            "`raftctl backup schedule ls` shows errors";
        /// The last backup of a schedule is no longer in its storage.
        BackupMissing = "backup_missing", Problem, "`raftctl backup run` makes a new one; find out what has removed it";
        /// The storage lacks older backups or a part of the log, which the `--keep` options of the schedule promise.
        BackupLost = "backup_lost", Problem,
            "check that the storage is mounted, and put the files back; or run `raftctl backup accept-loss`";
        /// The member cannot use the storage of a backup schedule.
        BackupStorageUnusable = "backup_storage_unusable", Notice,
            "check --backup-dir, the mount, the credentials and the other variables of the storage; the message has the cause";
        /// Old backups were not deleted.
        BackupRetentionFailed = "backup_retention_failed", Problem,
            "check that the members may delete files at the destination";
        /// The log of a backup schedule does not reach its storage.
        BackupLogBehind = "backup_log_behind", Problem,
            "repair the storage; the upload then continues by itself";
        /// The stored log has a gap, and no backup follows it yet.
        BackupLogGap = "backup_log_gap", Problem,
            "`raftctl backup run` makes a backup now; a larger --log-retain bridges longer outages of the storage";
        /// The storage has the log of another copy of the cluster, as after a rollback of its disks.
        BackupLogForeign = "backup_log_foreign", Problem,
            "set the schedule again with another URL, and stop any copy of the cluster that still runs";
        /// A backup schedule is paused.
        BackupPaused = "backup_paused", Notice,
            "resume it when you need backups again";
    }
    Reporter::Client => {
        /// The dashboard reaches no member.
        NoMemberResponds = "no_member_responds", Outage,
            "start the members again, or restore the network";
        /// The nodes that respond have no running cluster yet.
        NoCluster = "no_cluster", Outage,
            "start the other nodes of --peers";
        /// Too few voters are up.
        NoQuorum = "no_quorum", Outage,
            "start the members again, or restore the network";
        /// The leader has not heard from a majority.
        LeaderCutOff = "leader_cut_off", Outage,
            "check the network between the members";
        /// No majority stores the entries of the leader.
        CommitStalled = "commit_stalled", Outage,
            "check the disks of the members that are behind";
        /// The cluster has no leader.
        NoLeader = "no_leader", Outage,
            "wait for the election: `raftctl status --watch`";
        /// A member does not respond.
        MemberUnreachable = "member_unreachable", Problem,
            "start it again, or replace it";
        /// A member is starting, stopping, looking for a leader, or waiting for feature level 5.
        MemberNotReady = "member_not_ready", Problem,
            "wait, and check its log if that lasts";
        /// A member is far behind the leader.
        MemberBehind = "member_behind", Problem,
            "`raftctl status --watch` shows the progress";
        /// A removed member still runs.
        MemberRemoved = "member_removed", Problem,
            "stop its process";
        /// A member has stopped, because its data differs from that of the majority.
        DataDiffers = "data_differs", Problem,
            "keep its data directory, and replace it";
        /// A member cannot connect to a voter that runs.
        LinkBroken = "link_broken", Problem,
            "check the firewall and the network; a change of the leader needs this link, so stop no member";
        /// Requests wait for memory.
        RequestsWait = "requests_wait", Problem,
            "look for slow or flooding clients with `raftctl clients`, or give the member more memory";
        /// A disk has less than 5 % and less than 10 GiB free.
        FileSystemNearlyFull = "file_system_nearly_full", Problem,
            "free disk space; a member with a full disk accepts no writes";
        /// A disk has less than 10 % and less than 10 GiB free.
        FileSystemFilling = "file_system_filling", Notice,
            "free disk space; a member with a full disk accepts no writes";
        /// The syncs of a log are slow.
        SlowSync = "slow_sync", Notice,
            "check whether its disk is slow or overloaded";
        /// A node waits to be added.
        NodeWaiting = "node_waiting", Notice,
            "`raftctl members add` adds it";
        /// A member joins, or receives a snapshot.
        MemberReceiving = "member_receiving", Notice,
            "wait until it has caught up";
        /// The number of voters is even.
        EvenVoters = "even_voters", Notice,
            "`raftctl members invite` adds another one";
        /// The members run different releases.
        VersionsDiffer = "versions_differ", Notice,
            "upgrade all members to the same release";
        /// The cluster does not use its latest feature level yet.
        UpgradeInProgress = "upgrade_in_progress", Notice,
            "finish the upgrade";
        /// The cluster does not accept the token of the dashboard.
        TokenRejected = "token_rejected", Problem,
            "`raftctl login` saves another one";
        /// The dashboard has no status of the members.
        StatusUnknown = "status_unknown", Notice,
            "wait, or use a token with the grant monitor";
        /// A member of another release reports something that this program has no code for.
        Other = "other", Problem,
            "read the message";
    }
}

impl ProblemCode {
    /// Returns whether members report it, in their status and metrics. `raftctl` finds the other problems.
    pub fn is_reported_by_members(self) -> bool {
        self.reporter() == Reporter::Member
    }

    /// Returns the code as a part of a message, such as `[disk_full]`, for a reply that has no field for it.
    pub fn tag(self) -> String {
        format!("[{}]", self.as_str())
    }

    /// Returns whether a member with this problem rejects writes that add data.
    pub fn rejects_writes(self) -> bool {
        matches!(self, Self::DiskFull | Self::MemoryFull | Self::VotersFull)
    }

    /// Returns whether a member with this problem may be unable to start again. Like one that
    /// [rejects writes](Self::rejects_writes), it gets no vote, and does not count for the failures that a cluster tolerates.
    pub fn prevents_restart(self) -> bool {
        self == Self::FileDamaged
    }
}

impl From<ProblemCode> for &str {
    fn from(code: ProblemCode) -> Self {
        code.as_str()
    }
}

/// The code of a later release becomes [`ProblemCode::Other`].
impl From<String> for ProblemCode {
    fn from(name: String) -> Self {
        let known = Self::ALL.iter().find(|code| code.as_str() == name);
        known.copied().unwrap_or(Self::Other)
    }
}
