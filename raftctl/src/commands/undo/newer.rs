//! Offers the undos that work although clients have kept writing.
//!
//! A dry run checks each command before it is offered.

use common::{Client, Error, protocol::Newer, types::Revision};

use super::{Invocation, Undo};
use crate::{
    operations::undo::{Changes, changed},
    output::{Failure, shell::word, text::counted},
};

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
        let failure = Failure::Api(error);
        let mut hint = failure.hint().unwrap_or_default();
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
            Err(_) => return failure,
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

    /// Notes how the collections that `--keep-newer` has left alone get their old elements back.
    pub(super) async fn offer_merge(&self, client: &Client, invocation: &Invocation) {
        if self.newer == Some(Newer::Keep)
            && !invocation.output.is_quiet()
            && let Ok((keys @ 1.., command)) = self
                .alternative((self.changes, Newer::Merge), client, invocation)
                .await
        {
            let merged = counted(keys, "newer collection");
            let remark = format!("to add the old elements to {merged}: {command}");
            invocation.output.remark(&remark);
        }
    }
}
