//! The requests of an undo: its dry run, and the undo that does exactly that.

use common::{
    Client, Error,
    client::UndoRequest,
    types::{Difference, Moment, Revision, UndoPreview, UndoReply},
};

use super::Subject;
use crate::connection::patience::for_many_keys;

/// The number of differences that are read with their values.
const SAMPLE: u32 = 10;

/// The changes that an undo reverts.
#[derive(Clone, Copy)]
pub(crate) enum Changes {
    /// The latest one of a key, which must have this revision if there is one. A revision may have several.
    Latest(Option<Revision>),
    /// All of this revision, or of the latest one.
    Revision(Option<Revision>),
    After(Moment),
}

/// The result of a dry run.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) subject: Subject,
    pub(crate) changes: Changes,
    pub(crate) preview: UndoPreview,
    /// The first differences since the moment of [`Changes::After`].
    pub(crate) sample: Vec<Difference>,
}

impl Plan {
    pub(super) async fn read(
        client: Client,
        subject: Subject,
        mut changes: Changes,
    ) -> Result<Self, Error> {
        let space = for_many_keys(&client).await?.namespace(&subject.namespace);
        let undo = space.undo_of(subject.target.clone());
        let mut sample = Vec::new();
        let preview = match changes {
            Changes::Revision(revision) => of_revision(undo, revision).await?,
            Changes::Latest(revision) => match undo.preview().await {
                Ok(preview) if revision.is_none_or(|it| it == preview.effects.undone) => preview,
                Ok(_) | Err(Error::UpgradeRequired { .. }) => {
                    changes = Changes::Revision(revision);
                    of_revision(undo, revision).await?
                }
                Err(error) => return Err(error),
            },
            Changes::After(moment) => {
                let preview = undo.to(moment).preview().await?;
                let diff = space.diff_of(subject.target.clone(), preview.effects.undone);
                let diff = diff
                    .to(preview.effects.revision)
                    .with_values()
                    .limit(SAMPLE);
                sample = diff.await?.differences;
                preview
            }
        };
        Ok(Self {
            subject,
            changes,
            preview,
            sample,
        })
    }

    pub(super) async fn run(&self, client: &Client) -> Result<UndoReply, Error> {
        let (subject, shown) = (&self.subject, &self.preview.effects);
        let space = for_many_keys(client).await?.namespace(&subject.namespace);
        let undo = space.undo_of(subject.target.clone());
        let undo = match self.changes {
            // It overwrites no later change, so other keys with the prefix may change after the preview.
            Changes::Revision(_) => undo.revision(shown.undone),
            Changes::Latest(_) => undo.unless_changed_since(shown.revision),
            Changes::After(_) => undo.to(shown.undone).unless_changed_since(shown.revision),
        };
        undo.await
    }
}

/// Previews the undo of a revision. An older cluster reports only its effects.
async fn of_revision(
    mut undo: UndoRequest,
    revision: Option<Revision>,
) -> Result<UndoPreview, Error> {
    if let Some(revision) = revision {
        undo = undo.revision(revision);
    }
    match undo.preview().await {
        Err(Error::UpgradeRequired { .. }) => {
            let mut preview = UndoPreview::default();
            preview.effects = undo.dry_run().await?;
            Ok(preview)
        }
        preview => preview,
    }
}
