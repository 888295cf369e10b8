//! Errors as `application/problem+json` (RFC 9457).

use std::fmt::Display;

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use common::{
    Error, ErrorCode,
    json::{Conflict, HistoryFailure},
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{server::RETRY_AFTER, service::Bounds};

/// The maximum number of characters in the reason why a request is invalid. It may quote the request.
const MAX_REASON: usize = 1000;

/// Why a request failed.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    status: StatusCode,
    code: &'static str,
    detail: String,
    cause: Option<Box<Error>>,
}

/// Why a request failed.
#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
pub(super) struct ProblemBody<'a> {
    /// `urn:raftnode:` and the code.
    r#type: String,
    /// The meaning of the status.
    title: &'a str,
    /// The status of the response.
    status: u16,
    /// The error, its cause, and the next step.
    detail: &'a str,
    /// The stable name of the error, the same as in `raftctl`.
    code: &'a str,
    /// Whether the request changed nothing and may succeed if it is sent again.
    retryable: bool,
    /// For `condition_failed`: the key and what it is.
    #[serde(flatten)]
    conflict: Option<Conflict<'a>>,
    /// For errors of a history: the available revisions, or the key.
    #[serde(flatten)]
    history: Option<HistoryFailure<'a>>,
}

impl Problem {
    /// Creates an error that is not one of [`common::Error`].
    pub(super) fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            status,
            code,
            detail: detail.into(),
            cause: None,
        }
    }

    /// The request makes no sense.
    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        let detail: String = detail.into().chars().take(MAX_REASON).collect();
        Self::new(StatusCode::BAD_REQUEST, ErrorCode::Invalid.as_str(), detail)
    }

    /// The member has a bug.
    pub(super) fn internal(reason: impl Display) -> Self {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        Self::new(status, "internal", reason.to_string())
    }

    /// The path does not exist.
    pub(super) fn not_found() -> Self {
        let detail = "there is nothing at this path; GET /v1/openapi.json describes the API";
        Self::new(StatusCode::NOT_FOUND, "not_found", detail)
    }

    /// The path exists, but not for this method.
    pub(super) fn method_not_allowed() -> Self {
        let detail = "this method is not allowed here; see the Allow header";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", detail)
    }

    /// The key does not exist.
    pub(super) fn key_not_found(namespace: &str, key: &[u8]) -> Self {
        let key = key.escape_ascii();
        let detail = format!("key \"{key}\" not found in namespace {namespace:?}");
        Self::new(StatusCode::NOT_FOUND, "key_not_found", detail)
    }

    /// Another client holds the lock.
    pub(super) fn locked(namespace: &str, name: &[u8]) -> Self {
        let name = name.escape_ascii();
        let detail = format!(
            "another client holds lock \"{name}\" in namespace {namespace:?}; wait=30s waits for it"
        );
        Self::new(StatusCode::CONFLICT, "locked", detail)
    }

    /// The member cannot serve requests now.
    pub(super) fn unavailable(code: &'static str, reason: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, reason)
    }

    /// The member has too many connections.
    pub(super) fn too_many_connections(bounds: &Bounds) -> Self {
        let limit = bounds.max_connections;
        Self::from(Error::Overloaded {
            reason: format!("it already has {limit} connections, see --max-connections"),
            retry_after: RETRY_AFTER,
        })
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let advice = match &error {
            _ if error.code() == ErrorCode::NoHistory => {
                "; PATCH /v1/ns/NAMESPACE?history=24h records later changes"
            }
            Error::Locked { .. } | Error::InProgress { .. } => {
                "; GET /v1/progress/NAMESPACE follows it"
            }
            Error::ViewNotFound => "; list again without page",
            Error::PreviewOutdated { .. } => "; dry_run gives a new preview",
            Error::RevisionUnavailable {
                is_future: false, ..
            } => "; only a backup has older states",
            _ => "",
        };
        let (code, detail) = match error.code() {
            // The server creates all other tags itself.
            ErrorCode::InvalidTag => (
                "idempotency_key_reused",
                "another request used this Idempotency-Key; use a new one".to_owned(),
            ),
            code => (code.as_str(), format!("{error}{advice}")),
        };
        Self {
            status: status_of(error.code()),
            code,
            detail,
            cause: Some(Box::new(error)),
        }
    }
}

fn status_of(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::Invalid => StatusCode::BAD_REQUEST,
        ErrorCode::NamespaceNotFound
        | ErrorCode::LeaseNotFound
        | ErrorCode::BackupNotFound
        | ErrorCode::ScheduleNotFound
        | ErrorCode::ChangeNotFound
        | ErrorCode::AccessNotFound
        | ErrorCode::MemberNotFound => StatusCode::NOT_FOUND,
        ErrorCode::NamespaceExists
        | ErrorCode::NamespaceNotEmpty
        | ErrorCode::WrongType
        | ErrorCode::MemberExists
        | ErrorCode::NodeUnavailable
        | ErrorCode::QuorumAtRisk
        | ErrorCode::UpgradeRequired
        | ErrorCode::UpgradeBlocked
        | ErrorCode::NoHistory
        | ErrorCode::FutureRevision
        | ErrorCode::UndoConflict
        | ErrorCode::ChangeInProgress => StatusCode::CONFLICT,
        ErrorCode::Unauthenticated => StatusCode::UNAUTHORIZED,
        ErrorCode::Forbidden => StatusCode::FORBIDDEN,
        ErrorCode::Compacted | ErrorCode::ViewNotFound => StatusCode::GONE,
        ErrorCode::ConditionFailed => StatusCode::PRECONDITION_FAILED,
        ErrorCode::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::NotAnInteger | ErrorCode::IntegerOverflow | ErrorCode::InvalidTag => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        ErrorCode::NotLeader
        | ErrorCode::NoLeader
        | ErrorCode::Overloaded
        | ErrorCode::DeadlineExceeded
        | ErrorCode::ShuttingDown
        | ErrorCode::SessionRequired
        | ErrorCode::TooStale
        | ErrorCode::NotErased
        | ErrorCode::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::OutcomeUnknown | ErrorCode::SessionExpired => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::QuotaExceeded | ErrorCode::ReadOnly | ErrorCode::FilterFull => {
            StatusCode::INSUFFICIENT_STORAGE
        }
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let cause = self.cause.as_deref();
        let body = ProblemBody {
            r#type: format!("urn:raftnode:{}", self.code),
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            detail: &self.detail,
            code: self.code,
            retryable: cause.is_some_and(Error::is_retryable),
            conflict: cause.and_then(Conflict::of),
            history: cause.and_then(HistoryFailure::of),
        };

        // Strings and numbers can always be encoded, so the default is never used.
        let json = serde_json::to_vec(&body).unwrap_or_default();
        let mut response = (self.status, json).into_response();
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );

        // Some statuses have a header that tells the client when or how to try again.
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            let wait = match cause {
                Some(Error::Overloaded { retry_after, .. }) => *retry_after,
                _ => RETRY_AFTER,
            };
            headers.insert(header::RETRY_AFTER, wait.as_secs().max(1).into());
        }
        if self.status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
            headers.insert(
                header::ACCEPT_ENCODING,
                HeaderValue::from_static("identity"),
            );
        }
        if self.status == StatusCode::UNAUTHORIZED {
            let basic = HeaderValue::from_static("Basic realm=\"raftnode: token as password\"");
            headers.insert(header::WWW_AUTHENTICATE, basic);
        }

        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_request_that_waits_for_a_large_change_is_retried() {
        for (error, status, is_retryable) in [
            (Error::Locked { revision: 7 }, 503, true),
            (Error::InProgress { revision: 7 }, 504, false),
        ] {
            let (head, body) = Problem::from(error).into_response().into_parts();
            assert_eq!(head.status, status);
            assert_eq!(head.headers.contains_key(header::RETRY_AFTER), is_retryable);
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
            assert_eq!(body["retryable"], is_retryable);
            assert_eq!(body["revision"], "7");
        }
    }
}
