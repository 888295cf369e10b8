//! Undos, and the previews and the progress of large changes.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{Client, Namespace};
use crate::{
    error::Error,
    protocol::{FindJob, JobOutcome, Newer, Outcome, PreviewDelete, Revert, Reverted},
    types::{
        ChangeSelection, Consistency::Linearizable, Delete, DeletePrefix, DeletePreview,
        LargeChange, Moment, Revision, UndoNote, UndoPreview, UndoReply, WatchTarget,
    },
};

/// How often a client asks whether its large change is complete.
const POLL_EVERY: Duration = Duration::from_millis(50);

impl Namespace {
    /// Reverts the latest change of a key.
    pub fn undo(&self, key: impl Into<Bytes>) -> UndoRequest {
        UndoRequest::new(self, WatchTarget::Key(key.into()))
    }

    /// Reverts what the latest revision did to the keys with a prefix, atomically.
    pub fn undo_prefix(&self, prefix: impl Into<Bytes>) -> UndoRequest {
        UndoRequest::new(self, WatchTarget::Prefix(prefix.into()))
    }

    /// Reverts the revisions that a selection names, or else the latest one with a selected change.
    pub fn undo_of(&self, target: impl Into<ChangeSelection>) -> UndoRequest {
        UndoRequest::new(self, target)
    }

    /// Returns which of these keys exist, and whether an undo could restore them after a delete.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn preview_delete(&self, keys: Vec<Bytes>) -> Result<DeletePreview, Error> {
        let preview = PreviewDelete::Keys(Delete::new(&self.name, keys));
        self.client.ask_history(preview, Linearizable).await
    }

    /// Counts the keys with a prefix, and returns whether an undo could restore them after a delete.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn preview_delete_prefix(
        &self,
        prefix: impl Into<Bytes>,
    ) -> Result<DeletePreview, Error> {
        let preview = PreviewDelete::Prefix(DeletePrefix {
            namespace: self.name.clone(),
            prefix: prefix.into(),
        });
        self.client.ask_history(preview, Linearizable).await
    }

    /// Returns the progress of the large delete or undo that is changing keys with a prefix, if there is one.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn large_change(
        &self,
        prefix: impl Into<Bytes>,
    ) -> Result<Option<LargeChange>, Error> {
        let find = FindJob {
            namespace: self.name.clone(),
            prefix: prefix.into(),
        };
        self.client.ask_history(find, Linearizable).await
    }
}

impl Client {
    /// Waits for the outcome of a large change. The timeout applies to each poll, so only an outage ends the wait.
    /// Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn await_job(&self, revision: Revision) -> Result<Outcome, Error> {
        loop {
            match self.ask_history(JobOutcome(revision), Linearizable).await {
                Ok(Some(outcome)) => return *outcome,
                Ok(None) => {}
                Err(error) if error.is_retryable() && self.is_withdrawn.is_some() => {}
                Err(_) => return Err(Error::InProgress { revision }),
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// An undo that is sent when it is awaited. It is a new revision, so it can be undone.
///
/// It fails with [`Error::UndoConflict`], and changes nothing, if one of its keys has a later change.
/// [`keep_newer`](Self::keep_newer) skips such keys instead. It never discards a change that is not selected.
///
/// A large undo may take longer than the timeout of the client, as long as the cluster answers.
///
/// ```no_run
/// # async fn example(config: raftnode::client::Namespace) -> Result<(), raftnode::Error> {
/// let undo = config.undo_prefix("flags/").to(1207);
/// let preview = undo.preview().await?;
/// println!("this discards {} changes", preview.changes);
/// undo.unless_changed_since(preview.effects.revision).await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "an undo is sent when it is awaited"]
#[derive(Clone)]
pub struct UndoRequest {
    client: Client,
    revert: Revert,
    newer: Option<Newer>,
    is_dry_run: bool,
}

impl UndoRequest {
    fn new(space: &Namespace, target: impl Into<ChangeSelection>) -> Self {
        Self {
            client: space.client.clone(),
            revert: Revert {
                namespace: space.name.clone(),
                target: target.into(),
                changes: Reverted::Latest,
                unchanged_since: None,
            },
            newer: None,
            is_dry_run: false,
        }
    }

    /// Reverts this revision instead of the latest change.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.revert.changes = Reverted::Revision(revision);
        self
    }

    /// Reverts all selected changes after a moment instead of the latest one. It succeeds also if there are none.
    pub fn to(mut self, moment: impl Into<Moment>) -> Self {
        self.revert.changes = Reverted::After(moment.into());
        self
    }

    /// Restores what it can, and skips the keys that have changed since the [`revision`](Self::revision). With
    /// [`to`](Self::to), it only brings back the keys that are missing now.
    ///
    /// With neither, the undo of one key passes over pushes and pops, and reverts the delete of its collection. It fails
    /// with [`Error::UndoAmbiguous`] if the collection has lost elements more than once.
    pub fn keep_newer(mut self) -> Self {
        self.newer = self.newer.or(Some(Newer::Keep));
        self
    }

    /// Like [`keep_newer`](Self::keep_newer), but a collection that was created again also gets its old elements back.
    pub fn merge(mut self) -> Self {
        self.newer = Some(Newer::Merge);
        self
    }

    /// Fails with [`Error::PreviewOutdated`] if the key, or any key with the prefix, was written or deleted after a
    /// revision. Pass the revision of a [`preview`](Self::preview).
    pub fn unless_changed_since(mut self, revision: Revision) -> Self {
        self.revert.unchanged_since = Some(revision);
        self
    }

    /// Changes nothing, and returns what the undo would do.
    pub fn dry_run(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Changes nothing, and returns what the undo would do, and whose changes it would revert.
    ///
    /// # Errors
    /// Those that the undo would have.
    pub async fn preview(&self) -> Result<UndoPreview, Error> {
        let latest = self.ask_preview().await?;
        if !self.seeks_delete() {
            return Ok(latest);
        }

        // The latest change stands if it can be reverted, unless it is itself one of the losses.
        let effects = &latest.effects;
        let has_effect = effects.restored + effects.deleted > 0 && !latest.removes_restored();
        if has_effect && !latest.is_of_delete() {
            return Ok(latest);
        }

        let namespace = self.revert.namespace.clone();
        let losses = latest
            .notes
            .iter()
            .filter_map(|note| Some((note.delete()?, note)));
        match Vec::from_iter(losses)[..] {
            // Repeating the request must not take the restored elements out again.
            [] if latest.removes_restored() => Err(Error::ChangeNotFound {
                namespace,
                revision: None,
            }),
            [] => Ok(latest),
            [(revision, note)] => {
                // The note tells the caller that this is no longer the latest change.
                let mut of_delete = self.clone().revision(revision).ask_preview().await?;
                of_delete.notes.retain(|other| other != note);
                of_delete.notes.push(note.clone());
                Ok(of_delete)
            }
            ref several => Err(Error::UndoAmbiguous {
                namespace,
                key: self.revert.target.keys.prefix().clone(),
                candidates: Vec::from_iter(several.iter().map(|&(revision, note)| match note {
                    UndoNote::Deleted { length, .. } => (revision, *length),
                    _ => (revision, 0),
                })),
            }),
        }
    }

    async fn ask_preview(&self) -> Result<UndoPreview, Error> {
        self.client.ask_history(self.payload(), Linearizable).await
    }

    /// Returns whether the undo may pass over later changes of its key. Only `raftctl` may use it.
    #[doc(hidden)]
    pub fn seeks_delete(&self) -> bool {
        self.newer.is_some()
            && self.revert.changes == Reverted::Latest
            && self.revert.target.revisions.is_empty()
            && matches!(self.revert.target.keys, WatchTarget::Key(_))
    }

    /// Names the revision of the delete, if the undo stands for one. A busy queue would outdate anything else.
    async fn with_delete(self) -> Result<Self, Error> {
        if !self.seeks_delete() {
            return Ok(self);
        }
        let preview = self.preview().await?;
        Ok(match preview.is_of_delete() {
            true => self.revision(preview.effects.undone),
            false => self,
        })
    }

    fn payload(&self) -> Revert {
        let mut revert = self.revert.clone();
        if let Some(newer) = self.newer {
            // Only a moment or a revision can have a rule for newer keys. This moment leaves the selection as it is.
            if let (Reverted::Latest, Some(first)) =
                (revert.changes, revert.target.revisions.first())
            {
                revert.changes = Reverted::After(first.start().saturating_sub(1).into());
            }
            revert.changes = revert.changes.beside(newer);
        }
        revert
    }
}

impl IntoFuture for UndoRequest {
    type Output = Result<UndoReply, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let undo = self.with_delete().await?;
            match undo.is_dry_run {
                true => Ok(undo.preview().await?.effects),
                false => Ok(*undo.client.write(undo.payload()).await?),
            }
        })
    }
}
