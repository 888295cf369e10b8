//! The plan of an undo, with a sample of its values for the dialog.

use common::{
    Client, Error,
    types::{Difference, Revision, UndoPreview, UndoReply},
};

use super::Subject;
use crate::{
    operations::undo::{self, Changes, changed},
    waiting::patience::for_many_keys,
};

/// The number of differences that are read with their values.
const SAMPLE: u32 = 10;

/// The result of a dry run.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) subject: Subject,
    pub(crate) changes: Changes,
    pub(crate) preview: UndoPreview,
    /// The first differences that the undo reverts.
    pub(crate) sample: Vec<Difference>,
}

impl Plan {
    /// Reads a plan that reaches past `cancelled` later changes. The undo of a revision would refuse to overwrite them.
    pub(super) async fn read_past(
        client: Client,
        subject: Subject,
        changes: Changes,
        cancelled: u64,
    ) -> Result<Self, Error> {
        if let (Changes::Revision(Some(revision)), 1..) = (changes, cancelled) {
            let before = Changes::After(revision.saturating_sub(1).into());
            let plan = Self::read(client.clone(), subject.clone(), before).await?;
            // Any further change is that of another client.
            if plan.preview.changes == 1 + cancelled {
                return Ok(plan);
            }
        }
        Self::read(client, subject, changes).await
    }

    async fn read(client: Client, subject: Subject, changes: Changes) -> Result<Self, Error> {
        let space = for_many_keys(&client).await?.namespace(&subject.namespace);
        let undo = space.undo_of(subject.target.clone());
        let undo::Plan { changes, preview } = undo::Plan::read(undo, changes).await?;
        let (target, effects) = (&subject.target, &preview.effects);
        let between = |from: Revision, to: Revision| {
            let diff = space.diff_of(target.clone(), from).to(to);
            async { Ok(diff.with_values().limit(SAMPLE).await?.differences) }
        };
        let sample: Result<_, Error> = match changes {
            Changes::Latest(_) | Changes::Revision(_) => {
                between(effects.undone.saturating_sub(1), effects.undone).await
            }
            Changes::After(_) | Changes::Listed => between(effects.undone, effects.revision).await,
        };
        Ok(Self {
            subject,
            changes,
            preview,
            // The sample only illustrates the plan, so the undo does not depend on it.
            sample: sample.unwrap_or_default(),
        })
    }

    /// Returns whether the undo would change no key.
    pub(super) fn is_empty(&self) -> bool {
        changed(&self.preview.effects) == 0
    }

    pub(super) async fn run(&self, client: &Client) -> Result<UndoReply, Error> {
        let (subject, shown) = (&self.subject, &self.preview.effects);
        let space = for_many_keys(client).await?.namespace(&subject.namespace);
        let undo = space.undo_of(subject.target.clone());
        self.changes.pin(undo, shown).await
    }
}
