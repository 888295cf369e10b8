//! Offers the undos that work although clients have kept writing.
//!
//! A dry run checks each command before it is offered.

use bytes::Bytes;
use common::{
    Client, Error,
    protocol::Newer,
    types::{Event, EventKind, Revision, UndoNote, UndoPreview, UndoReply},
};

use super::{Invocation, Scope, Undo};
use crate::{
    operations::undo::{Changes, changed},
    output::{
        Failure,
        shell::word,
        text::{counted, quote},
    },
};

/// The number of changes of a revision that are searched for further deletes.
const SEARCHED_CHANGES: u32 = 100;

/// Returns the option of the command line.
pub(super) fn flag(newer: Newer) -> &'static str {
    match newer {
        Newer::Keep => "--keep-newer",
        Newer::Merge => "--merge",
    }
}

impl Undo<'_> {
    /// Returns the number of keys that an undo of these changes would change, and its command.
    async fn alternative(
        &self,
        (changes, newer): (Changes, Newer),
        client: &Client,
        invocation: &Invocation,
    ) -> Result<(u64, String), Error> {
        let undo = Undo::new(self.scope.clone(), changes, Some(newer));
        let effects = undo.plan(client, invocation).await?.preview.effects;
        let options = match changes {
            Changes::Listed => flag(newer).to_owned(),
            Changes::After(_) => format!("--to {} {}", effects.undone, flag(newer)),
            Changes::Latest(_) | Changes::Revision(_) => {
                format!("--revision {} {}", effects.undone, flag(newer))
            }
        };
        let command = self.scope.command(invocation.program(), "undo", &options);
        Ok((changed(&effects), command))
    }

    /// Adds the commands that restore what they can to the error for a conflict.
    pub(super) async fn advise_on_conflict(
        &self,
        error: Error,
        undone: Revision,
        client: &Client,
        invocation: &Invocation,
    ) -> Failure {
        let changes = match self.changes {
            Changes::Latest(_) | Changes::Revision(_) => Changes::Revision(Some(undone)),
            several @ (Changes::After(_) | Changes::Listed) => several,
        };
        let mut hint = match &error {
            Error::UndoConflict { key, .. } => self.way_to_history(key, invocation),
            _ => String::new(),
        };
        let failure = Failure::Api(error);

        // Offer `--keep-newer` if it changes any key. `restored` is the number of those keys.
        let keep = self.alternative((changes, Newer::Keep), client, invocation);
        let restored = match keep.await {
            Ok((0, _)) => 0,
            Ok((keys, command)) => {
                let verb = changes.moment().map_or("reverts", |_| "brings back");
                let keys_text = counted(keys, "key");
                hint += &format!(
                    "\nthis {verb} {keys_text}, and leaves the newer ones alone:\n  {command}"
                );
                keys
            }
            Err(_) => return failure.with_other_hint(&hint),
        };

        // Offer `--merge` if it changes more keys than that.
        let merge = self.alternative((changes, Newer::Merge), client, invocation);
        if let Ok((keys, command)) = merge.await
            && keys > restored
        {
            let also = if restored > 0 { " also" } else { "" };
            let merged = counted(keys - restored, "newer collection");
            hint += &format!("\nthis{also} adds the old elements to {merged}:\n  {command}");
        }

        failure.with_other_hint(&hint)
    }

    /// Returns how to see the changes of a key.
    fn way_to_history(&self, key: &Bytes, invocation: &Invocation) -> String {
        // After `--`, no namespace is the subcommand `purge`.
        let (program, namespace) = (invocation.program(), self.scope.namespace);
        let history = match namespace {
            "purge" => format!("{program} history --diff -- purge {}", word(key)),
            _ => Scope::new(namespace, Some(key), None).command(program, "history", "--diff"),
        };
        format!("`{history}` shows the changes")
    }

    /// Notes how the keys that this undo has skipped can still come back.
    pub(super) async fn offer_rest(
        &self,
        reply: &UndoReply,
        notes: &[UndoNote],
        client: &Client,
        invocation: &Invocation,
    ) {
        if invocation.output.is_quiet() {
            return;
        }

        let mut remarks = Vec::new();
        if reply.skipped > 0 {
            remarks.extend(self.way_to_merge(client, invocation).await);
        }
        if remarks.is_empty() {
            remarks = self.ways_to_collection(notes, client, invocation).await;
        }

        for remark in remarks {
            invocation.output.note(remark);
        }
    }

    /// Notes how to bring back the other keys of the revision that has deleted the collection of this key.
    pub(super) async fn offer_other_keys(
        &self,
        preview: &UndoPreview,
        client: &Client,
        invocation: &Invocation,
    ) {
        if self.scope.key().is_none() || !preview.is_of_delete() || invocation.output.is_quiet() {
            return;
        }

        let deleted = preview.effects.undone;
        let all = Scope::new(self.scope.namespace, None, None);
        if !client
            .is_allowed(|sender| sender.may_read(all.namespace, b""))
            .await
        {
            return;
        }

        let history = client.namespace(all.namespace).history("");
        let Ok(page) = history.revision(deleted).limit(SEARCHED_CHANGES).await else {
            return;
        };

        let is_other_delete = |event: &Event| {
            event.kind == EventKind::Delete && !self.scope.target.has_key(&event.key)
        };
        if page
            .changes
            .iter()
            .any(|change| is_other_delete(&change.event))
        {
            let options = format!("--revision {deleted} --merge");
            let command = all.command(invocation.program(), "undo", &options);
            invocation.output.note(format!(
                "revision {deleted} has deleted other keys, too; to bring them back: {command}"
            ));
        }
    }

    /// Returns how the collections that `--keep-newer` has left alone get their old elements back.
    async fn way_to_merge(&self, client: &Client, invocation: &Invocation) -> Option<String> {
        self.newer.filter(|it| *it == Newer::Keep)?;
        let merge = self.alternative((self.changes, Newer::Merge), client, invocation);
        let (keys, command) = merge.await.ok().filter(|(keys, _)| *keys > 0)?;
        let merged = counted(keys, "newer collection");
        Some(format!("to add the old elements to {merged}: {command}"))
    }

    /// Returns how to bring back each loss of a collection that this undo skips.
    async fn ways_to_collection(
        &self,
        notes: &[UndoNote],
        client: &Client,
        invocation: &Invocation,
    ) -> Vec<String> {
        let mut ways = Vec::new();
        for note in notes {
            let UndoNote::Deleted { key, revision, .. } = note else {
                continue;
            };
            let scope = Scope::new(self.scope.namespace, Some(key), None);
            let undo = Undo { scope, ..*self };

            let merge = (Changes::Revision(Some(*revision)), Newer::Merge);
            if let Ok((1.., command)) = undo.alternative(merge, client, invocation).await {
                ways.push(format!(
                    "to bring back {} from before revision {revision}: {command}",
                    quote(key)
                ));
            }
        }
        ways
    }
}
