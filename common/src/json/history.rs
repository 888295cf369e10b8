//! Histories: their extent, their changes, undos, previews, and the details of their errors.

use std::ops::Not;

use serde::Serialize;
use utoipa::ToSchema;

use super::{Change, Id, Key, Prefix, Value, millis, time::date};
use crate::{
    Error,
    types::{
        self, EventKind, HistoryInfo, Irreversible, KeyName, Moved, UndoNote, UndoPreview,
        UndoReply,
    },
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
    /// All collections that were deleted after this revision are kept. Only the description of a namespace and the list
    /// of all have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collections_oldest: Option<Id>,
    /// The date of that revision, as in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collections_since: Option<String>,
}

impl From<&HistoryInfo> for History {
    fn from(info: &HistoryInfo) -> Self {
        Self {
            max_age_ms: millis(info.max_age),
            max_bytes: info.max_bytes,
            bytes: info.bytes,
            oldest: Id(info.oldest),
            since: date(info.since_ms),
            collections_oldest: info.reach.map(|reach| Id(reach.collections_oldest)),
            collections_since: info.reach.map(|reach| date(reach.collections_since_ms)),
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
    /// The new name, if the key was moved away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<OtherName<'a>>,
    /// The old name, if the key was moved here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<OtherName<'a>>,
}

/// The other name of a moved key. It is empty if the user may not read that key.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct OtherName<'a> {
    /// The namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<&'a str>,
    /// The key.
    #[serde(flatten)]
    pub key: Option<Key<'a>>,
}

impl<'a> OtherName<'a> {
    fn new(name: Option<&'a KeyName>) -> Self {
        Self {
            namespace: name.map(|name| name.namespace.as_str()),
            key: name.map(|name| Key::new(&name.key)),
        }
    }

    /// Returns the fields `moved_to` and `moved_from`.
    fn sides(moved: Option<&'a Moved>) -> (Option<Self>, Option<Self>) {
        match moved {
            Some(Moved::To(name)) => (Some(Self::new(name.as_ref())), None),
            Some(Moved::From(name)) => (None, Some(Self::new(name.as_ref()))),
            None => (None, None),
        }
    }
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
        let (moved_to, moved_from) = OtherName::sides(past.moved.as_ref());
        Self {
            change,
            moved_to,
            moved_from,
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
    /// The revision that was reverted. For an undo to a moment, the one that was restored.
    pub undone: Id,
    /// The date of the first reverted change, as in RFC 3339.
    pub time: String,
    /// The user of that change, if it has one.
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
    /// The number of changes that the undo covers, without expiries. Only a dry run has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<u64>,
    /// The 20 users with the most of these changes. Only a dry run has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authors: Option<Vec<Author<'a>>>,
    /// Present in a dry run if the history is about to drop these changes, because memory or disk space is low.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub at_risk: bool,
    /// The number of keys that the namespace evicted during the undo, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evicted: Option<u64>,
    /// Further details of the preview, such as moves and fallen counters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note<'a>>,
}

/// A fact that the user should know before an undo.
#[derive(Debug, Serialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Note<'a> {
    /// The undo moves a key back.
    MovesBack {
        /// The name that the key has now.
        from: OtherName<'a>,
        /// The name that it gets back.
        to: OtherName<'a>,
    },

    /// The undo skips a key, because it cannot revert both sides of its move.
    CannotMoveBack {
        /// The skipped key.
        #[serde(flatten)]
        key: Key<'a>,
        /// The new name, if the key was moved away.
        #[serde(skip_serializing_if = "Option::is_none")]
        moved_to: Option<OtherName<'a>>,
        /// The old name, if the key was moved here.
        #[serde(skip_serializing_if = "Option::is_none")]
        moved_from: Option<OtherName<'a>>,
        /// `forbidden`, `taken`, `changed`, `leased` or `namespace`.
        obstacle: &'static str,
    },

    /// The history has a deleted collection of a key. The undo of `revision` restores it.
    Deleted {
        /// The key.
        #[serde(flatten)]
        key: Key<'a>,
        /// The revision that deleted or overwrote the collection.
        revision: Id,
        /// The number of its elements.
        length: u64,
    },

    /// A skipped key has a lower number than it had.
    Fallen {
        /// The key.
        #[serde(flatten)]
        key: Key<'a>,
        /// The number before the reverted changes.
        was: i64,
        /// The current number.
        now: i64,
    },

    /// The undo removes a collection that an earlier undo has restored or merged.
    RemovesRestored {
        /// The key.
        #[serde(flatten)]
        key: Key<'a>,
    },

    /// A collection has lost elements that the history does not keep. No undo restores them.
    Dropped {
        /// The key.
        #[serde(flatten)]
        key: Key<'a>,
        /// The revision that deleted or overwrote the collection.
        revision: Id,
    },

    /// The undo restores a merge that was reverted, and is no list. Its newer elements then come back a second time.
    Repeats {
        /// The key.
        #[serde(flatten)]
        key: Key<'a>,
    },

    /// Some of the skipped keys were created after the moment, and have lost nothing. `skipped` then names all others.
    New {
        /// The number of those keys.
        count: u64,
    },

    /// The undo skips a key that `keys` has no room for, or that is not new.
    Skipped {
        /// The key.
        #[serde(flatten)]
        key: Key<'a>,
        /// The reason, as in `keys`.
        effect: &'static str,
    },
}

impl<'a> From<&'a UndoNote> for Note<'a> {
    fn from(note: &'a UndoNote) -> Self {
        match note {
            UndoNote::MovesBack { from, to } => Self::MovesBack {
                from: OtherName::new(Some(from)),
                to: OtherName::new(Some(to)),
            },
            UndoNote::CannotMoveBack {
                key,
                moved,
                obstacle,
            } => {
                let (moved_to, moved_from) = OtherName::sides(Some(moved));
                Self::CannotMoveBack {
                    key: Key::new(key),
                    moved_to,
                    moved_from,
                    obstacle: obstacle.as_str(),
                }
            }
            UndoNote::Deleted {
                key,
                revision,
                length,
            } => Self::Deleted {
                key: Key::new(key),
                revision: Id(*revision),
                length: *length,
            },
            UndoNote::Dropped { key, revision } => Self::Dropped {
                key: Key::new(key),
                revision: Id(*revision),
            },
            UndoNote::Fallen { key, was, now } => Self::Fallen {
                key: Key::new(key),
                was: *was,
                now: *now,
            },
            UndoNote::Repeats { key } => Self::Repeats { key: Key::new(key) },
            UndoNote::RemovesRestored { key } => Self::RemovesRestored { key: Key::new(key) },
            UndoNote::New { count } => Self::New { count: *count },
            UndoNote::Skipped { key, effect } => Self::Skipped {
                key: Key::new(key),
                effect: effect.as_str(),
            },
        }
    }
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
            changes: None,
            authors: None,
            at_risk: false,
            evicted: None,
            notes: Vec::new(),
        }
    }

    /// Adds the notes of a preview.
    #[must_use]
    pub fn with_notes(self, notes: &'a [UndoNote]) -> Self {
        Self {
            notes: notes.iter().map(Note::from).collect(),
            ..self
        }
    }

    /// Creates the JSON form of a dry run, with its authors.
    pub fn of_preview(namespace: &'a str, preview: &'a UndoPreview) -> Self {
        let authors = preview.authors.iter().map(|(user, changes)| Author {
            user: user.as_deref(),
            changes: *changes,
        });
        Self {
            changes: Some(preview.changes),
            authors: Some(authors.collect()),
            at_risk: preview.is_at_risk,
            ..Self::new(namespace, &preview.effects, true).with_notes(&preview.notes)
        }
    }
}

/// A user whose changes an undo would revert.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Author<'a> {
    /// The user. Absent for an open cluster, and for clients with the key of a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// The number of changes.
    pub changes: u64,
}

/// A key of an undo.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct UndoneKey<'a> {
    /// The key.
    #[serde(flatten)]
    pub key: Key<'a>,
    /// `recreate`, `revert`, `delete`, `merge`, `skip_expired`, `skip_not_kept`, `skip_lock`, `skip_newer` or
    /// `skip_moved`.
    pub effect: &'static str,
}

/// Whether an undo could restore the keys of a delete, to be flattened into the result of its dry run.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DeletePreview<'a> {
    /// Whether an undo could restore all keys.
    pub undoable: bool,
    /// Why it could restore none: `no_history`, or `no_room` if memory or disk space is low.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub irreversible: Option<&'static str>,
    /// The number of collections and Bloom filters among the keys whose contents the history would not keep.
    pub not_kept: u64,
    /// The first 100 of those.
    pub not_kept_keys: Vec<Key<'a>>,
}

impl<'a> From<&'a types::DeletePreview> for DeletePreview<'a> {
    fn from(preview: &'a types::DeletePreview) -> Self {
        Self {
            undoable: preview.irreversible.is_none() && preview.not_kept == 0,
            irreversible: preview.irreversible.map(|reason| match reason {
                Irreversible::NoHistory => "no_history",
                Irreversible::NoRoom => "no_room",
            }),
            not_kept: preview.not_kept,
            not_kept_keys: preview
                .not_kept_keys
                .iter()
                .map(|key| Key::new(key))
                .collect(),
        }
    }
}

/// A delete by prefix or an undo that runs in pieces.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct LargeChange<'a> {
    /// `delete` or `undo`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// The revision of all its changes.
    pub revision: Id,
    /// Its key, or the prefix of its keys.
    #[serde(flatten)]
    pub prefix: Prefix<'a>,
    /// The number of keys that it has changed.
    pub done: u64,
    /// The number of all its keys, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

impl<'a> From<&'a types::LargeChange> for LargeChange<'a> {
    fn from(change: &'a types::LargeChange) -> Self {
        Self {
            kind: if change.is_undo { "undo" } else { "delete" },
            revision: Id(change.revision),
            prefix: Prefix::new(&change.prefix),
            done: change.done,
            total: change.total,
        }
    }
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
    /// The revision to undo, the one that wrote the value that is not kept, or that of a large change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Id>,
    /// The revision that changed the key again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later: Option<Id>,
    /// The revisions that have deleted a collection, if the undo must name one. The latest one is first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<Id>,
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
            Error::UndoAmbiguous {
                key, candidates, ..
            } => {
                failure.key = Some(Key::new(key));
                let kept = candidates.iter().filter(|(_, length)| *length > 0);
                failure.candidates = kept.map(|(revision, _)| Id(*revision)).collect();
            }
            Error::PreviewOutdated { key, later, .. } => {
                failure.key = Some(Key::new(key));
                failure.later = Some(Id(*later));
            }
            Error::Locked { revision } | Error::InProgress { revision } => {
                failure.revision = Some(Id(*revision))
            }
            // Without a revision, this error has no details, so `?` returns `None`.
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
