//! The two steps of an undo: a preview, and a request that does exactly what the preview has shown.
//!
//! "The latest change" and "ten minutes ago" mean something else by the time that the user confirms. So a [`Plan`]
//! replaces them by revisions, and the [pinned](Changes::pin) request fails if it would revert anything newer.

use common::{
    Error,
    client::UndoRequest,
    types::{KeyName, Moment, MoveObstacle, Moved, Revision, UndoNote, UndoPreview, UndoReply},
};

use crate::output::text::{counted, quote};

/// The changes that an undo reverts.
#[derive(Clone, Copy)]
pub(crate) enum Changes {
    /// The latest one of a key, which must have this revision if there is one.
    Latest(Option<Revision>),
    /// All of this revision, or of the latest one.
    Revision(Option<Revision>),
    After(Moment),
    /// All of the revisions that the selection lists.
    Listed,
}

impl Changes {
    /// Returns the moment to which the undo goes back, if it has one.
    pub(crate) fn moment(self) -> Option<Moment> {
        match self {
            Self::After(moment) => Some(moment),
            Self::Latest(_) | Self::Revision(_) | Self::Listed => None,
        }
    }

    /// Returns the revision that the undo reverts as a whole, if it names one.
    pub(crate) fn revision(self) -> Option<Revision> {
        match self {
            Self::Revision(revision) => revision,
            Self::Latest(_) | Self::After(_) | Self::Listed => None,
        }
    }

    /// Makes a request revert these changes.
    pub(crate) fn select(self, undo: UndoRequest) -> UndoRequest {
        match self {
            Self::Latest(_) | Self::Revision(None) | Self::Listed => undo,
            Self::Revision(Some(revision)) => undo.revision(revision),
            Self::After(moment) => undo.to(moment),
        }
    }

    /// Makes a request do what a preview of these changes has `shown`, or fail.
    pub(crate) fn pin(self, undo: UndoRequest, shown: &UndoReply) -> UndoRequest {
        match self {
            // It overwrites no later change, so other keys with the prefix may change after the preview.
            Self::Revision(_) => undo.revision(shown.undone),
            Self::Listed => undo,
            Self::Latest(_) => undo.unless_changed_since(shown.revision),
            Self::After(_) => undo.to(shown.undone).unless_changed_since(shown.revision),
        }
    }
}

/// The result of a dry run.
pub(crate) struct Plan {
    /// The changes that it has found, named by their revision.
    pub(crate) changes: Changes,
    pub(crate) preview: UndoPreview,
}

impl Plan {
    /// Previews the undo of some changes. The request names their keys.
    pub(crate) async fn read(undo: UndoRequest, mut changes: Changes) -> Result<Self, Error> {
        if let Changes::Latest(revision) = changes {
            let preview = undo.preview().await?;
            if revision.is_none_or(|revision| revision == preview.effects.undone) {
                return Ok(Self::new(changes, preview, undo.seeks_delete()));
            }
            changes = Changes::Revision(revision);
        }
        let preview = changes.select(undo).preview().await?;
        Ok(Self::new(changes, preview, false))
    }

    fn new(wanted: Changes, preview: UndoPreview, seeks_delete: bool) -> Self {
        let undone = preview.effects.undone;
        let changes = match wanted {
            // The undo has found the delete of a collection, whose key may keep changing.
            Changes::Latest(_) if seeks_delete && preview.is_of_delete() => {
                Changes::Revision(Some(undone))
            }
            Changes::Latest(_) => Changes::Latest(Some(undone)),
            Changes::Revision(_) => Changes::Revision(Some(undone)),
            Changes::After(_) => Changes::After(undone.into()),
            Changes::Listed => Changes::Listed,
        };
        Self { changes, preview }
    }
}

/// Returns the number of keys that an undo restores or deletes.
pub(crate) fn changed(reply: &UndoReply) -> u64 {
    reply.restored.saturating_add(reply.deleted)
}

/// Returns what an undo has done, such as `("restored", 3)`. It leaves out the counts that are zero.
pub(crate) fn summary(reply: &UndoReply) -> impl Iterator<Item = (&'static str, u64)> {
    let counts = [
        ("restored", reply.restored),
        ("deleted", reply.deleted),
        ("skipped", reply.skipped),
    ];
    counts.into_iter().filter(|(_, count)| *count > 0)
}

/// Returns a key for people, with its namespace unless that is `own`.
pub(crate) fn name_in(own: &str, name: &KeyName) -> String {
    match name.namespace == own {
        true => quote(&name.key),
        false => format!("{} in namespace {:?}", quote(&name.key), name.namespace),
    }
}

/// Describes one side of a move in the namespace `own`: `to "b"`, or `from "a" in namespace "shop"`.
pub(crate) fn other_name(own: &str, moved: &Moved) -> String {
    let (direction, name) = match moved {
        Moved::To(name) => ("to", name),
        Moved::From(name) => ("from", name),
    };

    match name {
        Some(name) => format!("{direction} {}", name_in(own, name)),
        None => format!("{direction} a key that you may not read"),
    }
}

/// Returns why an undo in the namespace `own` skips a key, if a note of its preview says more than the effect.
pub(crate) fn noted_reason(own: &str, skipped: &[u8], notes: &[UndoNote]) -> Option<String> {
    notes.iter().find_map(|note| match note {
        UndoNote::CannotMoveBack {
            key,
            moved,
            obstacle,
        } if key == skipped => {
            let reason = match obstacle {
                MoveObstacle::Forbidden => "you may not write that name",
                MoveObstacle::Taken => "that name has another value now",
                MoveObstacle::Leased => "it has a lease, or is a lock",
                MoveObstacle::Namespace => "that namespace is gone, or cannot store it",
                _ => "one of the two names has changed since",
            };
            Some(format!(
                "it was moved {}, and cannot move back: {reason}",
                other_name(own, moved)
            ))
        }

        UndoNote::Deleted {
            key,
            revision,
            length,
        } if key == skipped => Some(format!(
            "it has other changes, but the history keeps the {} that revision {revision} deleted",
            counted(*length, "element")
        )),

        UndoNote::Dropped { key, revision } if key == skipped => Some(format!(
            "the history does not keep the elements that revision {revision} removed; only a backup has them"
        )),

        _ => None,
    })
}
