//! Errors. Clients recognize those of etcd by their exact text, so these have no advice.

use std::borrow::Cow;

use axum::http::StatusCode;
use common::{Error, Rejection, types::Quota};

/// A status code of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    /// Returns the status of the response in JSON.
    pub(super) fn http(self) -> StatusCode {
        match self {
            Self::InvalidArgument | Self::OutOfRange | Self::FailedPrecondition => {
                StatusCode::BAD_REQUEST
            }
            Self::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::PermissionDenied => StatusCode::FORBIDDEN,
            Self::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Self::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Self::Unknown | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
        }
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) code: Code,
    pub(super) message: Cow<'static, str>,
}

macro_rules! known {
    ($($name:ident $code:ident $text:literal,)*) => {
        $(pub(super) const $name: Status = Status { code: Code::$code, message: Cow::Borrowed($text) };)*
    };
}

known! {
    EMPTY_KEY InvalidArgument "etcdserver: key is not provided",
    KEY_NOT_FOUND InvalidArgument "etcdserver: key not found",
    VALUE_PROVIDED InvalidArgument "etcdserver: value is provided",
    LEASE_PROVIDED InvalidArgument "etcdserver: lease is provided",
    TOO_MANY_OPERATIONS InvalidArgument "etcdserver: too many operations in txn request",
    DUPLICATE_KEY InvalidArgument "etcdserver: duplicate key given in txn request",
    INVALID_SORT InvalidArgument "etcdserver: invalid sort option",
    TOO_LARGE InvalidArgument "etcdserver: request is too large",
    COMPACTED OutOfRange "etcdserver: mvcc: required revision has been compacted",
    FUTURE_REVISION OutOfRange "etcdserver: mvcc: required revision is a future revision",
    NO_SPACE ResourceExhausted "etcdserver: mvcc: database space exceeded",
    TOO_MANY_REQUESTS ResourceExhausted "etcdserver: too many requests",
    LEASE_NOT_FOUND NotFound "etcdserver: requested lease not found",
    LEASE_EXISTS FailedPrecondition "etcdserver: lease already exists",
    LEASE_TOO_LONG OutOfRange "etcdserver: too large lease TTL",
    NO_USER InvalidArgument "etcdserver: user name is empty",
    LOGIN_FAILED InvalidArgument "etcdserver: authentication failed, invalid user ID or password",
    INVALID_TOKEN Unauthenticated "etcdserver: invalid auth token",
    PERMISSION_DENIED PermissionDenied "etcdserver: permission denied",
    NO_LOGINS FailedPrecondition "etcdserver: authentication is not enabled",
    NO_LEADER Unavailable "etcdserver: no leader",
    STOPPED Unavailable "etcdserver: server stopped",
    TIMEOUT Unavailable "etcdserver: request timed out",
    DEADLINE_EXCEEDED DeadlineExceeded "context deadline exceeded",
    SESSION_EXPIRED Unknown "mutex: session is expired",
    NOT_ELECTED Unknown "election: not leader",
    NOBODY_ELECTED Unknown "election: no leader",
    NO_LEADER_KEY Unknown "\"leader\" field must be provided",
}

impl Status {
    /// Returns an error that etcd does not have.
    pub(super) fn own(code: Code, message: impl std::fmt::Display) -> Self {
        let message = format!("raftnode: {message}").into();
        Self { code, message }
    }

    /// Returns the error for a request that cannot be read.
    pub(super) fn malformed(reason: impl std::fmt::Display) -> Self {
        let message = format_args!("the request is malformed, and changed nothing: {reason}");
        Self::own(Code::InvalidArgument, message)
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::NotLeader { .. } | Error::NoLeader { .. } | Error::Unreachable { .. } => {
                NO_LEADER
            }
            Error::OutcomeUnknown { .. }
            | Error::InProgress { .. }
            | Error::ReplyErased { .. }
            | Error::DeadlineExceeded { .. }
            | Error::Locked { .. } => TIMEOUT,
            Error::Overloaded { .. } | Error::Rejected(Rejection::SessionRequired) => {
                TOO_MANY_REQUESTS
            }
            Error::ShuttingDown => STOPPED,

            Error::Unauthenticated { .. } => INVALID_TOKEN,
            Error::Forbidden { .. } => PERMISSION_DENIED,

            Error::RevisionUnavailable {
                is_future: true, ..
            } => FUTURE_REVISION,
            Error::RevisionUnavailable { .. }
            | Error::Compacted { .. }
            | Error::ValueNotKept { .. } => COMPACTED,

            // etcd's error for a large request would mislead for any other limit, so those keep our text.
            Error::TooLarge { ref setting, .. } if setting == Error::MAX_VALUE_SETTING => TOO_LARGE,
            Error::Rejected(Rejection::QuotaExceeded {
                quota: Quota::Value,
                ..
            }) => TOO_LARGE,
            Error::TooLarge { ref what, .. } if what == Error::REPLY => {
                Self::own(Code::ResourceExhausted, error)
            }
            Error::ReadOnly { .. } | Error::Rejected(Rejection::QuotaExceeded { .. }) => NO_SPACE,

            Error::Rejected(Rejection::ConditionFailed { .. }) => KEY_NOT_FOUND,
            Error::Rejected(Rejection::LeaseNotFound { .. }) => LEASE_NOT_FOUND,
            Error::Rejected(Rejection::NamespaceNotFound { namespace }) => {
                // A name cannot contain quotes, but may contain spaces. Quote it for the shell in that case.
                let quote = if namespace.contains(' ') { "'" } else { "" };
                let message = format_args!(
                    "there is no etcd namespace {namespace:?}; create it with `raftctl ns create {quote}{namespace}{quote} --etcd`"
                );
                Self::own(Code::FailedPrecondition, message)
            }

            Error::UpgradeRequired { .. } => Self::own(Code::FailedPrecondition, error),
            Error::Invalid { .. }
            | Error::TooLarge { .. }
            | Error::Rejected(Rejection::ReplyTooLarge { .. }) => {
                Self::own(Code::InvalidArgument, error)
            }
            _ => Self::own(Code::Internal, error),
        }
    }
}
