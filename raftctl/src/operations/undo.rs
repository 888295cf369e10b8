//! The two steps of an undo: a preview, and a request that does exactly what the preview has shown.
//!
//! "The latest change" and "ten minutes ago" mean something else by the time that the user confirms. So a [`Plan`]
//! replaces them by revisions, and the [pinned](Changes::pin) request fails if it would revert anything newer.

use common::{
    Error,
    client::UndoRequest,
    compat::if_supported,
    types::{Moment, Revision, UndoPreview, UndoReply},
};

/// The changes that an undo reverts.
#[derive(Clone, Copy)]
pub(crate) enum Changes {
    /// The latest one of a key, which must have this revision if there is one. A revision may have several.
    Latest(Option<Revision>),
    /// All of this revision, or of the latest one.
    Revision(Option<Revision>),
    After(Moment),
}

impl Changes {
    /// Returns the moment to which the undo goes back, if it has one.
    pub(crate) fn moment(self) -> Option<Moment> {
        match self {
            Self::After(moment) => Some(moment),
            Self::Latest(_) | Self::Revision(_) => None,
        }
    }

    /// Returns the revision that the undo reverts as a whole, if it names one.
    pub(crate) fn revision(self) -> Option<Revision> {
        match self {
            Self::Revision(revision) => revision,
            Self::Latest(_) | Self::After(_) => None,
        }
    }

    /// Makes a request revert these changes.
    pub(crate) fn select(self, undo: UndoRequest) -> UndoRequest {
        match self {
            Self::Latest(_) | Self::Revision(None) => undo,
            Self::Revision(Some(revision)) => undo.revision(revision),
            Self::After(moment) => undo.to(moment),
        }
    }

    /// Makes a request do what a preview of these changes has `shown`, or fail.
    pub(crate) fn pin(self, undo: UndoRequest, shown: &UndoReply) -> UndoRequest {
        match self {
            // It overwrites no later change, so other keys with the prefix may change after the preview.
            Self::Revision(_) => undo.revision(shown.undone),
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
    /// Whether the cluster is not upgraded. It then reports only the effects, and reverts only whole revisions.
    pub(crate) is_basic: bool,
}

impl Plan {
    /// Previews the undo of some changes. The request names their keys.
    pub(crate) async fn read(undo: UndoRequest, mut changes: Changes) -> Result<Self, Error> {
        if let Changes::Latest(revision) = changes {
            match if_supported(undo.preview().await)? {
                Some(preview)
                    if revision.is_none_or(|revision| revision == preview.effects.undone) =>
                {
                    return Ok(Self::new(changes, preview, false));
                }
                _ => changes = Changes::Revision(revision),
            }
        }
        let undo = changes.select(undo);
        if let Some(preview) = if_supported(undo.preview().await)? {
            return Ok(Self::new(changes, preview, false));
        }
        let mut preview = UndoPreview::default();
        preview.effects = undo.dry_run().await?;
        Ok(Self::new(changes, preview, true))
    }

    fn new(wanted: Changes, preview: UndoPreview, is_basic: bool) -> Self {
        let undone = preview.effects.undone;
        let changes = match wanted {
            Changes::Latest(_) => Changes::Latest(Some(undone)),
            Changes::Revision(_) => Changes::Revision(Some(undone)),
            Changes::After(_) => Changes::After(undone.into()),
        };
        Self {
            changes,
            preview,
            is_basic,
        }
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
