//! The error type of the API.

use std::{fmt, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Grant, Leader, Moment, NodeId, Rejection, Revision, ScrubStatus};

/// Why a request failed.
///
/// [`Error::is_retryable`] tells whether the request certainly had no effect and may succeed if it is
/// sent again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// This member is not the leader, and the client wants no forwarding.
    #[error("this member is not the leader{}", leader_suffix(.leader.as_ref()))]
    NotLeader {
        /// The leader, if this member knows it.
        leader: Option<Leader>,
    },
    /// There was no leader with a majority until the deadline. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    NoLeader {
        /// The cause, as the client or member saw it.
        reason: String,
    },
    /// The write was sent, but its reply was lost.
    #[error("outcome unknown: {reason}; the write may or may not have been applied")]
    OutcomeUnknown {
        /// Why the reply was lost.
        reason: String,
    },
    /// The member has too much work. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    Overloaded {
        /// Which limit was reached.
        reason: String,
        /// When to retry.
        retry_after: Duration,
    },
    /// The deadline passed before the reply to a read, or before a write was sent.
    #[error("{}; nothing was changed", self.cause())]
    DeadlineExceeded {
        /// The timeout of the request.
        timeout: Duration,
    },
    /// The member is stopping. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    ShuttingDown,
    /// The command was rejected and changed nothing. A retry gets the same result.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The member no longer has the requested changes. List the keys, and watch from there.
    #[error("changes before revision {oldest} are no longer kept")]
    Compacted {
        /// The oldest revision whose changes it has.
        oldest: Revision,
    },
    /// The view was closed, was idle for too long, has made room for newer ones, or its member no longer leads.
    #[error(
        "the revision of the listing is no longer available: it was idle for too long, or the leader changed"
    )]
    ViewNotFound,
    /// The backup was closed, was idle for too long, or its member was restarted.
    #[error("the backup has expired: it was idle for too long, or the member was restarted")]
    BackupNotFound,
    /// A backup in external storage is damaged, or the member cannot use the storage or its audit log.
    #[error("{reason}")]
    StorageFailed {
        /// The failed operation and its cause.
        reason: String,
    },
    /// The member does not exist.
    #[error("there is no member {id}")]
    MemberNotFound {
        /// The requested id.
        id: NodeId,
    },
    /// The member already exists.
    #[error("{what} is already a member: {name}, id {id}")]
    MemberExists {
        /// The conflicting name or address.
        what: String,
        /// The name of the existing member.
        name: String,
        /// Its id.
        id: NodeId,
    },
    /// The node cannot become a member: it does not respond, or belongs to a cluster.
    #[error("the node at {address} cannot become a member: {reason}")]
    NodeUnavailable {
        /// The address of the node.
        address: String,
        /// The reason.
        reason: String,
    },
    /// After the change, fewer than a majority of the voters would be reachable. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    QuorumAtRisk {
        /// The voters after the change.
        voters: u32,
        /// How many of them are reachable.
        reachable: u32,
        /// The size of a majority.
        quorum: u32,
    },
    /// Another change of the membership is in progress. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    ChangeInProgress {
        /// The other change.
        what: String,
    },
    /// The disk of the leader or of a majority is full. Nothing was changed. Reads and deletes still
    /// work.
    #[error("{}; nothing was changed", self.cause())]
    ReadOnly {
        /// Whose disk, and how full.
        reason: String,
    },
    /// The state of the member is older than the request accepts.
    #[error(
        "the member's state may be {}, and the request accepts {}",
        .age.map_or_else(|| "of any age".to_owned(), |age| format!("{} old", format_duration(age))),
        format_duration(*.max_age)
    )]
    TooStale {
        /// The time since the member last heard from a leader, if it ever did.
        age: Option<Duration>,
        /// The maximum that the request accepts.
        max_age: Duration,
    },
    /// The request exceeds a limit. Nothing was changed.
    #[error("{}", exceeded(.what, *.size, *.limit, .setting))]
    TooLarge {
        /// The oversized part, such as "value".
        what: String,
        /// Its size in bytes, or 0 if the limit counts something else, such as keys or time.
        size: u64,
        /// The limit in bytes.
        limit: u64,
        /// The server setting for the limit, or "fixed". If `size` is 0, it is the whole message.
        setting: String,
    },
    /// The request is not valid.
    #[error("invalid request: {message}")]
    Invalid {
        /// Why it is not valid.
        message: String,
    },
    /// The client and the server share no protocol version, or the port is for members.
    #[error("cannot use this member: {message}")]
    Incompatible {
        /// Why, and what to do next.
        message: String,
    },
    /// The cluster is closed, and the client has no valid token, or sent nothing because the server does
    /// not belong to the cluster of its token.
    #[error("not authenticated: {message}")]
    Unauthenticated {
        /// Why, and what to do next.
        message: String,
    },
    /// The user has no grant for the request. An earlier attempt of a write may have been applied.
    #[error(
        "user {user} lacks the grant {missing}; an admin can add it with `raftctl user set {user} --add {}`",
        crate::shell::quoted(&.missing.to_string())
    )]
    Forbidden {
        /// The sender of the request.
        user: String,
        /// A grant that would be enough.
        missing: Grant,
    },
    /// Two endpoints belong to different clusters, or one now serves another cluster than before. Nothing was sent to
    /// the second cluster.
    #[error("{}; nothing was changed", self.cause())]
    OtherCluster {
        /// The second address.
        address: String,
        /// Its cluster.
        cluster: String,
        /// The first address.
        first: String,
        /// The cluster of the first address, which the client uses.
        first_cluster: String,
    },
    /// No member could be reached.
    #[error("no member could be reached: {reason}")]
    Unreachable {
        /// Why each endpoint failed.
        reason: String,
    },
    /// The member has failed.
    #[error("the member failed: {message}")]
    Internal {
        /// The cause.
        message: String,
    },
    /// The request uses a feature that the cluster does not have yet. Nothing was changed.
    #[error("{reason}; upgrade all members, then run `raftctl upgrade finish`")]
    UpgradeRequired {
        /// What the cluster lacks.
        reason: String,
    },
    /// A node does not confirm a feature level: its release is too old, or it does not respond.
    #[error("{reason}")]
    UpgradeBlocked {
        /// Which node, and what to do next.
        reason: String,
    },
    /// The history of the namespace is off.
    #[error("namespace {namespace:?} keeps no history")]
    NoHistory {
        /// The namespace.
        namespace: String,
    },
    /// The history does not reach back that far, or the requested state is in the future.
    #[error("{} {}; namespace {namespace:?} has revisions {oldest} to {newest}", moment(*.wanted), if *.is_future { "is in the future" } else { "is before the history" })]
    RevisionUnavailable {
        /// The namespace.
        namespace: String,
        /// The requested state. An undo needs the one before its revision.
        wanted: Moment,
        /// Whether that state is in the future.
        is_future: bool,
        /// The oldest revision that can be read.
        oldest: Revision,
        /// The oldest date that can be read, in milliseconds since 1970.
        since_ms: u64,
        /// The current revision.
        newest: Revision,
    },
    /// A past value was purged, belongs to a sketch, or has moved to a key that the user may not read.
    #[error("the value that revision {revision} gave to {} in namespace {namespace:?} is not kept: it was purged, has moved to a key that you may not read, or is a sketch or a collection", .key.escape_ascii())]
    ValueNotKept {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
        /// The revision that wrote the value.
        revision: Revision,
    },
    /// An undo would overwrite a later change. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    UndoConflict {
        /// The namespace.
        namespace: String,
        /// The first key that was changed again.
        key: Bytes,
        /// The revision to undo.
        undone: Revision,
        /// The revision of the later change.
        later: Revision,
    },
    /// The history has no change to undo.
    #[error("{}; nothing was changed", self.cause())]
    ChangeNotFound {
        /// The namespace.
        namespace: String,
        /// The revision, if the request named one.
        revision: Option<Revision>,
    },
    /// A key has changed after the preview of an undo. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    PreviewOutdated {
        /// The namespace.
        namespace: String,
        /// The first key that was changed.
        key: Bytes,
        /// The revision of that change.
        later: Revision,
    },
    /// The request must wait for a [`LargeChange`](crate::types::LargeChange). Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    Locked {
        /// The revision of the large change.
        revision: Revision,
    },
    /// The write has started as a [`LargeChange`](crate::types::LargeChange), and the client has lost contact with the
    /// cluster. The cluster completes it on its own.
    #[error("the change has started as revision {revision}, and continues in the background")]
    InProgress {
        /// Its revision.
        revision: Revision,
    },
    /// The date of the cluster has jumped. It skipped or repeated the requested date, or the requested duration spans
    /// the jump.
    #[error("the date of the cluster has jumped, so the state of namespace {namespace:?} at the requested time is unknown; {}", closest(*.earliest, *.latest))]
    TimeUnknown {
        /// The namespace.
        namespace: String,
        /// The earliest revision in the history that the time may mean.
        earliest: Revision,
        /// The latest one.
        latest: Revision,
    },
    /// An earlier attempt of the write was applied. Its reply had values, which are no longer kept.
    #[error(
        "the write was applied as revision {revision}, but the values in its reply were erased since; do not send it again"
    )]
    ReplyErased {
        /// The revision of the write.
        revision: Revision,
    },
    /// Erased values may remain in the files of a member. The members continue to remove them.
    #[error("erased values may remain in files: {reason}")]
    NotErased {
        /// Which members, and why.
        reason: String,
    },
    /// A collection has lost elements several times, and the undo does not say which loss it means. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    UndoAmbiguous {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
        /// The latest revisions that have removed elements, each with the number that its undo would restore.
        candidates: Vec<(Revision, u64)>,
    },
    /// The value of a put does not fit the type that its key keeps. Nothing was changed.
    #[error("{}; nothing was changed", self.cause())]
    TypeMismatch {
        /// The namespace.
        namespace: String,
        /// The key.
        key: Bytes,
        /// The name of the type, such as `json` or `list`.
        stored: String,
    },
}

macro_rules! codes {
    ($($code:ident $name:literal,)*) => {
        /// The kind of an [`Error`] or [`Rejection`]. Scripts see its name, which never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $(#[doc = concat!("`", $name, "`")] $code,)*
        }

        impl ErrorCode {
            /// All codes, in the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// Returns the name.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }
        }
    };
}

codes! {
    NotLeader "not_leader",
    NoLeader "no_leader",
    OutcomeUnknown "outcome_unknown",
    Overloaded "overloaded",
    DeadlineExceeded "deadline_exceeded",
    ShuttingDown "shutting_down",
    NamespaceNotFound "namespace_not_found",
    NamespaceExists "namespace_exists",
    NamespaceNotEmpty "namespace_not_empty",
    ConditionFailed "condition_failed",
    QuotaExceeded "quota_exceeded",
    NotAnInteger "not_an_integer",
    WrongType "wrong_type",
    FilterFull "filter_full",
    IntegerOverflow "integer_overflow",
    LeaseNotFound "lease_not_found",
    SessionExpired "session_expired",
    SessionRequired "session_required",
    InvalidTag "invalid_tag",
    Compacted "compacted",
    ViewNotFound "view_not_found",
    BackupNotFound "backup_not_found",
    ScheduleNotFound "schedule_not_found",
    StorageFailed "storage_failed",
    MemberNotFound "member_not_found",
    MemberExists "member_exists",
    NodeUnavailable "node_unavailable",
    QuorumAtRisk "quorum_at_risk",
    ChangeInProgress "change_in_progress",
    ReadOnly "read_only",
    TooStale "too_stale",
    TooLarge "too_large",
    Invalid "invalid",
    Incompatible "incompatible",
    Unauthenticated "unauthenticated",
    Forbidden "forbidden",
    AccessNotFound "access_not_found",
    AccessExists "access_exists",
    OtherCluster "other_cluster",
    Unreachable "unreachable",
    Internal "internal",
    UpgradeRequired "upgrade_required",
    UpgradeBlocked "upgrade_blocked",
    NoHistory "no_history",
    FutureRevision "future_revision",
    UndoConflict "undo_conflict",
    ChangeNotFound "change_not_found",
    NotErased "not_erased",
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Error {
    /// The `setting` of an [`Error::TooLarge`] whose limit follows from the maximum size of a value.
    pub const MAX_VALUE_SETTING: &str = "--max-value-bytes";

    /// The `what` of an [`Error::TooLarge`] that concerns the reply instead of the request.
    pub const REPLY: &str = "reply";

    /// Creates [`Error::TooLarge`] for a limit in bytes.
    pub fn too_large(what: &str, size: usize, limit: usize, setting: &str) -> Self {
        Self::TooLarge {
            what: what.to_owned(),
            size: size as u64,
            limit: limit as u64,
            setting: setting.to_owned(),
        }
    }

    /// Creates [`Error::TooLarge`] for any other limit. The message names the limit, and says what to do.
    pub fn over_limit(message: impl Into<String>) -> Self {
        Self::too_large("request", 0, 0, &message.into())
    }

    /// Creates [`Error::NotErased`] for the members that have not finished.
    pub fn not_erased(members: &[ScrubStatus]) -> Self {
        let members: Vec<_> = members.iter().map(ToString::to_string).collect();
        let reason = match members.is_empty() {
            true => "no member has reported yet".to_owned(),
            false => members.join(". "),
        };
        Self::NotErased { reason }
    }

    /// Returns the message without its promise that nothing was changed. That promise covers only one request, so
    /// use this after earlier requests have had an effect.
    pub fn cause(&self) -> String {
        self.refusal().unwrap_or_else(|| self.to_string())
    }

    /// Whether the message ends with the promise that nothing was changed.
    pub fn promises_no_change(&self) -> bool {
        self.refusal().is_some()
    }

    /// Returns the cause of each error whose message adds that promise.
    fn refusal(&self) -> Option<String> {
        Some(match self {
            // The member or the cluster cannot serve the request.
            Self::NoLeader { reason } => format!("no leader: {reason}"),
            Self::Overloaded { reason, .. } => format!("the member is overloaded ({reason})"),
            Self::DeadlineExceeded { timeout } => {
                format!("no reply within {}", format_duration(*timeout))
            }
            Self::ShuttingDown => "the member is shutting down".to_owned(),
            Self::ReadOnly { reason } => format!("the cluster rejects writes: {reason}"),
            Self::OtherCluster {
                address,
                cluster,
                first,
                first_cluster,
            } => two_clusters(address, cluster, first, first_cluster),

            Self::TypeMismatch {
                namespace,
                key,
                stored,
            } => format!(
                "key {} in namespace {namespace:?} has the type {stored}, and the value does not fit it",
                key.escape_ascii()
            ),

            // A change of the membership is refused.
            Self::QuorumAtRisk {
                voters,
                reachable,
                quorum,
            } => format!(
                "after this change {reachable} of {voters} voters would be reachable, and a quorum is {quorum}"
            ),
            Self::ChangeInProgress { what } => {
                format!("another membership change is in progress ({what})")
            }

            // Another revision is in the way, or the wanted one is missing.
            Self::UndoConflict {
                namespace,
                key,
                undone,
                later,
            } => format!(
                "revision {undone} cannot be undone, because revision {later} changed {} in namespace {namespace:?} again",
                key.escape_ascii()
            ),
            Self::UndoAmbiguous {
                namespace,
                key,
                candidates,
            } => {
                let described = candidates.iter().map(|(revision, length)| match length {
                    0 => format!("{revision} (not kept)"),
                    1 => format!("{revision} (1 element)"),
                    _ => format!("{revision} ({length} elements)"),
                });
                format!(
                    "{} in namespace {namespace:?} has lost elements more than once, so name one of these revisions: {}",
                    key.escape_ascii(),
                    Vec::from_iter(described).join(", ")
                )
            }
            Self::ChangeNotFound {
                namespace,
                revision,
            } => format!(
                "the history of namespace {namespace:?} has no such change{}",
                revision.map_or_else(String::new, |revision| format!(" in revision {revision}"))
            ),
            Self::PreviewOutdated {
                namespace,
                key,
                later,
            } => format!(
                "revision {later} changed {} in namespace {namespace:?} after the preview",
                key.escape_ascii()
            ),
            Self::Locked { revision } => {
                format!("the large delete or undo of revision {revision} is still running")
            }
            _ => return None,
        })
    }

    /// Returns the kind of the error.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader { .. } => ErrorCode::NotLeader,
            Self::NoLeader { .. } => ErrorCode::NoLeader,
            Self::OutcomeUnknown { .. } | Self::InProgress { .. } => ErrorCode::OutcomeUnknown,
            Self::Overloaded { .. } | Self::Locked { .. } => ErrorCode::Overloaded,
            Self::DeadlineExceeded { .. } => ErrorCode::DeadlineExceeded,
            Self::ShuttingDown => ErrorCode::ShuttingDown,
            Self::Rejected(rejection) => rejection.code(),
            Self::Compacted { .. } => ErrorCode::Compacted,
            Self::ViewNotFound => ErrorCode::ViewNotFound,
            Self::BackupNotFound => ErrorCode::BackupNotFound,
            Self::StorageFailed { .. } => ErrorCode::StorageFailed,

            Self::MemberNotFound { .. } => ErrorCode::MemberNotFound,
            Self::MemberExists { .. } => ErrorCode::MemberExists,
            Self::NodeUnavailable { .. } => ErrorCode::NodeUnavailable,
            Self::QuorumAtRisk { .. } => ErrorCode::QuorumAtRisk,
            Self::ChangeInProgress { .. } => ErrorCode::ChangeInProgress,

            Self::ReadOnly { .. } => ErrorCode::ReadOnly,
            Self::TooStale { .. } => ErrorCode::TooStale,
            Self::TooLarge { .. } => ErrorCode::TooLarge,
            Self::Invalid { .. } => ErrorCode::Invalid,
            Self::Incompatible { .. } => ErrorCode::Incompatible,
            Self::Unauthenticated { .. } => ErrorCode::Unauthenticated,
            Self::Forbidden { .. } => ErrorCode::Forbidden,
            Self::OtherCluster { .. } => ErrorCode::OtherCluster,
            Self::Unreachable { .. } => ErrorCode::Unreachable,
            Self::Internal { .. } => ErrorCode::Internal,
            Self::UpgradeRequired { .. } => ErrorCode::UpgradeRequired,
            Self::UpgradeBlocked { .. } => ErrorCode::UpgradeBlocked,

            Self::NoHistory { .. } => ErrorCode::NoHistory,
            Self::RevisionUnavailable {
                is_future: true, ..
            } => ErrorCode::FutureRevision,
            Self::RevisionUnavailable { .. }
            | Self::ValueNotKept { .. }
            | Self::TimeUnknown { .. } => ErrorCode::Compacted,
            Self::UndoConflict { .. }
            | Self::UndoAmbiguous { .. }
            | Self::PreviewOutdated { .. } => ErrorCode::UndoConflict,
            Self::ChangeNotFound { .. } => ErrorCode::ChangeNotFound,
            // Do not use `OutcomeUnknown` here, because that code invites retries until the tag is forgotten.
            Self::ReplyErased { .. } => ErrorCode::Compacted,
            Self::NotErased { .. } => ErrorCode::NotErased,
            Self::TypeMismatch { .. } => ErrorCode::WrongType,
        }
    }

    /// Whether the error says nothing about earlier attempts of the same write. A rejection does,
    /// because the state machine returns the reply to the first attempt.
    pub(crate) fn is_attempt_error(&self) -> bool {
        match self {
            Self::Rejected(rejection) => rejection.is_tag_error(),
            // The state machine returns these, too.
            Self::NoHistory { .. }
            | Self::RevisionUnavailable { .. }
            | Self::ValueNotKept { .. }
            | Self::UndoConflict { .. }
            | Self::ChangeNotFound { .. }
            | Self::PreviewOutdated { .. }
            | Self::TimeUnknown { .. }
            | Self::ReplyErased { .. }
            | Self::TypeMismatch { .. }
            | Self::InProgress { .. } => false,
            error => !error.is_retryable(),
        }
    }

    /// Whether the request certainly had no effect and may succeed if it is sent again.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::NotLeader { .. }
                | Self::NoLeader { .. }
                | Self::Overloaded { .. }
                | Self::DeadlineExceeded { .. }
                | Self::ChangeInProgress { .. }
                | Self::Locked { .. }
                | Self::TooStale { .. }
                | Self::ShuttingDown
                | Self::Unreachable { .. }
        )
    }
}

/// Formats a duration with few digits: `5s`, `1.25s`, `40ms`.
pub fn format_duration(duration: Duration) -> String {
    let unit = if duration < Duration::from_secs(1) {
        1
    } else {
        10
    };
    let milliseconds = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    format!("{:?}", Duration::from_millis(milliseconds / unit * unit))
}

fn exceeded(what: &str, size: u64, limit: u64, setting: &str) -> String {
    match size {
        0 => setting.to_owned(),
        _ => format!("{what} of {size} bytes exceeds the limit of {limit} bytes ({setting})"),
    }
}

fn moment(moment: Moment) -> String {
    match moment {
        Moment::Revision(revision) => format!("revision {revision}"),
        Moment::Date(_) | Moment::Ago(_) => "the requested time".to_owned(),
    }
}

fn closest(earliest: Revision, latest: Revision) -> String {
    match earliest == latest {
        true => format!("revision {latest} is the last one before the jump"),
        false => format!("choose a revision from {earliest} to {latest}"),
    }
}

fn two_clusters(address: &str, cluster: &str, first: &str, first_cluster: &str) -> String {
    if address == first {
        format!("{address} now serves another cluster: {cluster} instead of {first_cluster}")
    } else {
        format!("{address} belongs to cluster {cluster}, but {first} to cluster {first_cluster}")
    }
}

fn leader_suffix(leader: Option<&Leader>) -> String {
    match leader {
        Some(leader) => format!("; {} at {} is", leader.name, leader.address),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_makes_no_promise() {
        let refused = Error::Locked { revision: 7 };
        let cause = "the large delete or undo of revision 7 is still running";
        assert_eq!(refused.cause(), cause);
        assert_eq!(refused.to_string(), format!("{cause}; nothing was changed"));

        let other = Error::ViewNotFound;
        assert_eq!(other.cause(), other.to_string());
        assert!(refused.promises_no_change() && !other.promises_no_change());
    }

    #[test]
    fn limits_of_bytes_and_of_counts_have_one_code() {
        let bytes = Error::too_large("key", 5, 4, "fixed");
        let count = Error::over_limit("a page has at most 4 keys");

        assert_eq!([bytes.code(), count.code()], [ErrorCode::TooLarge; 2]);
        assert_eq!(
            bytes.to_string(),
            "key of 5 bytes exceeds the limit of 4 bytes (fixed)"
        );
        assert_eq!(count.to_string(), "a page has at most 4 keys");
    }
}
