//! Histories: their extent, their changes, undos, and the details of their errors.

use std::ops::Not;

use serde::Serialize;
use utoipa::ToSchema;

use super::{Change, Id, Key, Value, millis, time::date};
use crate::{
    Error,
    types::{self, EventKind, HistoryInfo, UndoReply},
};

/// The limits and the extent of a history.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct History {
    /// How long changes are kept.
    pub max_age_ms: u64,
    /// The maximum size, without the largest revision; absent for the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// The size.
    pub bytes: u64,
    /// The oldest revision that can be read. All later changes are kept.
    pub oldest: Id,
    /// The oldest date that can be read, as in RFC 3339.
    pub since: String,
}

impl From<&HistoryInfo> for History {
    fn from(info: &HistoryInfo) -> Self {
        Self {
            max_age_ms: millis(info.max_age),
            max_bytes: info.max_bytes,
            bytes: info.bytes,
            oldest: Id(info.oldest),
            since: date(info.since_ms),
        }
    }
}

/// A change in a history.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct PastChange<'a> {
    /// The change, as a watch with previous values shows it.
    #[serde(flatten)]
    pub change: Change<'a>,
    /// The size of the new value of a `put`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The user that made the change, or `#ID` after that user was removed. Absent for expiry, for an open
    /// cluster, and for clients with the key of a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// Present if the new value is not kept: it was purged, or belongs to a sketch.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lacks_value: bool,
    /// Present if the previous value is not kept.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lacks_previous: bool,
}

impl<'a> PastChange<'a> {
    /// Creates the JSON form of a change. A value that was not requested or is not kept is absent, so that
    /// nobody takes it for an empty one.
    pub fn new(namespace: &'a str, past: &'a types::PastChange, with_values: bool) -> Self {
        let mut change = Change::of_event(namespace, &past.event);
        if !with_values || past.lacks_value {
            change.value = None;
        }
        if let Some(previous) = &mut change.previous
            && (!with_values || past.lacks_previous)
        {
            previous.value = Value::default();
        }
        Self {
            change,
            size: (past.event.kind == EventKind::Put).then_some(past.event.size),
            user: past.user.as_deref(),
            lacks_value: past.lacks_value,
            lacks_previous: past.lacks_previous,
        }
    }
}

/// The result of an undo, or of its dry run.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Undone<'a> {
    /// The namespace.
    pub namespace: &'a str,
    /// The revision that was reverted.
    pub undone: Id,
    /// Its date, as in RFC 3339.
    pub time: String,
    /// Its user, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// Whether this is only a plan.
    pub dry_run: bool,
    /// The revision of the undo. For a dry run, that of the state that was read.
    pub revision: Id,
    /// The number of keys that got their previous value back.
    pub restored: u64,
    /// The number of keys that were deleted, because the revision had created them.
    pub deleted: u64,
    /// The number of keys that were left as they are.
    pub skipped: u64,
    /// The first 100 changed keys and the first 100 skipped keys, in order.
    pub keys: Vec<UndoneKey<'a>>,
}

impl<'a> Undone<'a> {
    /// Creates the JSON form of an undo.
    pub fn new(namespace: &'a str, reply: &'a UndoReply, dry_run: bool) -> Self {
        let keys = reply.keys.iter().map(|(key, effect)| UndoneKey {
            key: Key::new(key),
            effect: effect.as_str(),
        });
        Self {
            namespace,
            undone: Id(reply.undone),
            time: date(reply.at_ms),
            user: reply.user.as_deref(),
            dry_run,
            revision: Id(reply.revision),
            restored: reply.restored,
            deleted: reply.deleted,
            skipped: reply.skipped,
            keys: keys.collect(),
        }
    }
}

/// A key of an undo.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct UndoneKey<'a> {
    /// The key.
    #[serde(flatten)]
    pub key: Key<'a>,
    /// `recreate`, `revert`, `delete`, `skip_expired` or `skip_not_kept`.
    pub effect: &'static str,
}

/// The details of a failed request for a history. Fields that do not apply to the error are absent.
#[derive(Debug, Default, Serialize, ToSchema)]
#[non_exhaustive]
pub struct HistoryFailure<'a> {
    /// The states that can be read, if the requested one is too old or in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub available: Option<Available>,
    /// The key whose value is not kept, or that was changed again.
    #[serde(flatten)]
    pub key: Option<Key<'a>>,
    /// The revision to undo, or the one that wrote the value that is not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Id>,
    /// The revision that changed the key again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later: Option<Id>,
}

impl<'a> HistoryFailure<'a> {
    /// Returns the details of an error, if it is about a history and has any.
    pub fn of(error: &'a Error) -> Option<Self> {
        let mut failure = Self::default();
        match error {
            Error::RevisionUnavailable {
                oldest,
                since_ms,
                newest,
                ..
            } => {
                failure.available = Some(Available {
                    oldest: Id(*oldest),
                    since: date(*since_ms),
                    newest: Id(*newest),
                });
            }
            Error::ValueNotKept { key, revision, .. } => {
                failure.key = Some(Key::new(key));
                failure.revision = Some(Id(*revision));
            }
            Error::UndoConflict {
                key, undone, later, ..
            } => {
                failure.key = Some(Key::new(key));
                failure.revision = Some(Id(*undone));
                failure.later = Some(Id(*later));
            }
            Error::ChangeNotFound { revision, .. } => failure.revision = Some(Id((*revision)?)),
            _ => return None,
        }
        Some(failure)
    }
}

/// The states of a namespace that can be read.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Available {
    /// The oldest revision.
    pub oldest: Id,
    /// The oldest date, as in RFC 3339.
    pub since: String,
    /// The current revision.
    pub newest: Id,
}
