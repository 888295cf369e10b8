//! Offers the undos that work although clients have kept writing.
//!
//! A dry run checks each command before it is offered.

use std::pin::pin;

use bytes::Bytes;
use common::{
    Client, Error,
    client::Namespace,
    protocol::Newer,
    types::{Consistency, EventKind, Get, PastChange, Revision, UndoEffect, UndoReply},
};
use futures::StreamExt;

use super::{Invocation, Scope, Undo};
use crate::{
    operations::undo::{Changes, changed},
    output::{
        Failure,
        shell::word,
        text::{counted, quote},
    },
};

/// The number of skipped keys whose delete is searched for, and the number of changes of each.
const SEARCHED_KEYS: usize = 5;
const SEARCHED_CHANGES: usize = 10_000;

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
        let undo = Undo {
            scope: self.scope.clone(),
            changes,
            newer: Some(newer),
            unchanged_since: None,
        };
        let effects = undo.plan(client, invocation).await?.preview.effects;
        let option = changes.moment().map_or("--revision", |_| "--to");
        let options = format!("{option} {} {}", effects.undone, flag(newer));
        let command = self.scope.command(&invocation.program, "undo", &options);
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
        let changes = Changes::Revision(Some(undone));
        let mut hint = match &error {
            Error::UndoConflict { key, .. } => {
                self.ways_back(key, undone, client, invocation).await
            }
            _ => String::new(),
        };
        let failure = Failure::Api(error);
        let keep = self.alternative((changes, Newer::Keep), client, invocation);
        let restored = match keep.await {
            Ok((0, _)) => 0,
            Ok((keys, command)) => {
                let keys_text = counted(keys, "key");
                hint += &format!(
                    "\nthis reverts {keys_text}, and leaves the newer ones alone:\n  {command}"
                );
                keys
            }
            Err(Error::UpgradeRequired { .. }) => {
                hint += &self.copy_from_before(undone, invocation);
                return failure.with_other_hint(&hint);
            }
            Err(_) => return failure.with_other_hint(&hint),
        };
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

    /// Returns how to see or restore a key as it was before a revision. A history lacks the past of most collections.
    async fn ways_back(
        &self,
        key: &Bytes,
        undone: Revision,
        client: &Client,
        invocation: &Invocation,
    ) -> String {
        let (namespace, before) = (self.scope.namespace, undone.saturating_sub(1));
        let (program, scope) = (&invocation.program, Scope::new(namespace, Some(key), None));
        // After `--`, no namespace is the subcommand `purge`.
        let history = match namespace {
            "purge" => format!("{program} history --diff -- purge {}", word(key)),
            _ => scope.command(program, "history", "--diff"),
        };
        let mut hint = format!("`{history}` shows the changes");
        let get = Get::new(namespace, key.clone());
        let old = client.get_or_describe(&get, Some(before.into()), Consistency::Linearizable);
        if old.await.is_ok_and(|it| it.entry.is_some()) {
            let get = scope.command(program, "get", &format!("--revision {before}"));
            hint += &format!(", `{get}` the old value");
        }
        let rollback = Undo {
            scope,
            changes: Changes::After(before.into()),
            newer: None,
            unchanged_since: None,
        };
        let plan = rollback.plan(client, invocation).await;
        if plan.is_ok_and(|it| changed(&it.preview.effects) > 0) {
            hint += &format!("; --to {before} instead of --revision also discards later changes");
        }
        hint
    }

    /// Returns the advice for a cluster whose upgrade is not finished.
    fn copy_from_before(&self, undone: Revision, invocation: &Invocation) -> String {
        if self.scope.is_key() {
            return String::new();
        }
        let (program, name) = (&invocation.program, word(self.scope.namespace));
        let before = format!("--revision {}", undone.saturating_sub(1));
        let export = self.scope.command(program, "export", &before);
        format!(
            "\nthis brings back only the keys that are missing now, unless a collection has changed:\n  \
             {export} | {program} import {name} --on-conflict skip"
        )
    }

    /// Notes how the keys that this undo has skipped can still come back.
    pub(super) async fn offer_rest(
        &self,
        reply: &UndoReply,
        client: &Client,
        invocation: &Invocation,
    ) {
        if reply.skipped == 0 || invocation.output.is_quiet() {
            return;
        }
        let mut remark = self.way_to_merge(client, invocation).await;
        if remark.is_none() {
            remark = self.way_to_collection(reply, client, invocation).await;
        }
        if let Some(remark) = remark.or_else(|| self.way_to_unmerged(reply, invocation)) {
            invocation.output.remark(&remark);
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

    /// Returns how to bring back the first collection that this undo skips, if it was deleted or overwritten.
    pub(super) async fn way_to_collection(
        &self,
        reply: &UndoReply,
        client: &Client,
        invocation: &Invocation,
    ) -> Option<String> {
        // A delete before the undone changes may have been intended.
        let first = match self.changes {
            Changes::Latest(_) => 0,
            Changes::Revision(_) => reply.undone,
            Changes::After(_) => reply.undone.saturating_add(1),
        };
        let skipped = reply.keys.iter().filter(|(_, effect)| {
            matches!(effect, UndoEffect::SkipNotKept | UndoEffect::SkipNewer)
        });
        for (key, effect) in skipped.take(SEARCHED_KEYS) {
            let undo = Undo {
                scope: Scope::new(self.scope.namespace, Some(key), None),
                ..*self
            };
            let space = client.namespace(self.scope.namespace);
            let ends = possible_ends(&space, key, *effect).await;
            for end in ends.into_iter().filter(|end| *end >= first) {
                let changes = Changes::Revision(Some(end));
                let found = undo.alternative((changes, Newer::Merge), client, invocation);
                if let Ok((1.., command)) = found.await {
                    let key = quote(key);
                    return Some(format!(
                        "to bring back {key} from before revision {end}: {command}"
                    ));
                }
            }
        }
        None
    }

    /// Returns how to export the old contents of the first key that `--merge` has skipped.
    fn way_to_unmerged(&self, reply: &UndoReply, invocation: &Invocation) -> Option<String> {
        self.newer.filter(|it| *it == Newer::Merge)?;
        let key = first_with(reply, UndoEffect::SkipNewer)?;
        let before = match self.changes.moment() {
            Some(_) => reply.undone,
            None => reply.undone.saturating_sub(1),
        };
        let scope = Scope::new(self.scope.namespace, None, Some(key));
        let export = scope.command(
            &invocation.program,
            "export",
            &format!("--revision {before}"),
        );
        Some(format!(
            "`raftctl undo --help` says what can be merged; to see what {} had: {export}",
            quote(key)
        ))
    }
}

/// Returns the first key with an effect.
fn first_with(reply: &UndoReply, effect: UndoEffect) -> Option<&Bytes> {
    let found = reply.keys.iter().find(|(_, own)| *own == effect);
    found.map(|(key, _)| key)
}

/// Returns the latest revisions that may have removed a collection of a skipped key. A history keeps a collection only
/// as it was at its end, so only the undo of that revision restores it.
async fn possible_ends(space: &Namespace, key: &Bytes, effect: UndoEffect) -> Vec<Revision> {
    let changes = space.key_history(key.clone()).changes();
    let mut changes = pin!(changes.take(SEARCHED_CHANGES).enumerate());
    let mut ends = Vec::new();
    while let Some((age, Ok(PastChange { event, .. }))) = changes.next().await {
        let is_end = event.kind != EventKind::Change;
        let is_candidate = match age {
            // An overwrite by another collection looks like a change of elements. But a newer change must stay.
            0 => effect != UndoEffect::SkipNewer,
            _ => is_end,
        };
        ends.extend(is_candidate.then_some(event.revision));
        if is_end {
            break;
        }
    }
    ends
}
