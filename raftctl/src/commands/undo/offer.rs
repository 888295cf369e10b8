//! Tells the user how to revert a change that a command has just made.
//!
//! The offered undo names the revisions of that command. So whenever it runs, it reverts only those, or refuses. A dry
//! run checks it first, unless that would take long. The change is complete, so nothing here fails.

use std::str;

use bytes::Bytes;
use common::{
    Client, Error, glob,
    types::{ChangeSelection, Consistency, Grant, Revision, Sender, UndoPreview, WhoAmI},
};

use super::{AT_RISK, Invocation, Scope, Undo};
use crate::{
    operations::{
        transfer::Progress,
        undo::{Changes, changed},
    },
    output::{
        Exit, Failure, Output,
        text::{counted, quote},
    },
};

/// A dry run of more changes takes seconds. On RocksDB, it takes as long as their import.
const MAX_CHECKED: u64 = 100_000;

const NOT_KEPT: &str = "this cannot be undone: the history could not keep it";

/// The command that reverts a change, or why there is none.
pub(crate) enum Offer {
    /// A command that is expected to work, after its purpose.
    Undo(String),
    Warning(String),
    NoHistory,
}

impl Offer {
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Undo(text) | Self::Warning(text) => text.clone(),
            Self::NoHistory => "this cannot be undone: the namespace keeps no history".to_owned(),
        }
    }

    pub(crate) fn print(&self, output: &Output) {
        // A namespace without a history is the user's choice, and no reason for a warning.
        match self {
            Self::Undo(_) | Self::NoHistory => output.remark(self.text()),
            Self::Warning(_) => output.caution(self.text()),
        }
    }
}

/// The writes of a command in one namespace.
pub(in crate::commands) struct Written<'a> {
    /// Their revisions, and keys that cover them.
    scope: Scope<'a>,
    keys: u64,
    /// Whether a further transaction may be stored.
    is_in_doubt: bool,
}

impl<'a> Written<'a> {
    /// Returns what a writer has changed in a namespace, if a write was confirmed.
    pub(in crate::commands) fn of(namespace: &'a str, progress: &Progress) -> Option<Self> {
        let prefix = common_prefix(progress.touched.bounds.as_ref()?);
        Self::within(Scope::new(namespace, None, Some(&prefix)), progress)
    }

    /// Returns the same for a scope that has all of those keys.
    pub(in crate::commands) fn within(mut scope: Scope<'a>, progress: &Progress) -> Option<Self> {
        scope.target.revisions.clone_from(&progress.revisions);
        progress.revision().map(|_| Self {
            scope,
            keys: progress.written + progress.deleted,
            is_in_doubt: progress.is_in_doubt(),
        })
    }

    /// Returns how to revert the writes.
    pub(in crate::commands) async fn offer(
        mut self,
        client: &Client,
        invocation: &Invocation,
    ) -> Option<Offer> {
        // A refused request would accuse the user in the audit log. The grants may cover each key, but not their common
        // prefix.
        let sender = client.read(WhoAmI, Consistency::Linearizable).await.ok();
        let (namespace, first) = (
            self.scope.namespace,
            *self.scope.target.revisions.first()?.start(),
        );
        let widest = sender.as_ref().map(|sender| widest(&self.scope, sender));
        if let Some((sender, widest)) = sender.as_ref().zip(widest.as_ref())
            && !self
                .scope
                .target
                .prefixes()
                .all(|prefix| sender.may_write(namespace, prefix))
        {
            self.scope = widest.clone();
        }

        // The leader is about to trim a history that exceeds its size. A dry run would still find the changes.
        let may_ask = self.keys > 1 && sender.is_some_and(|sender| sender.may_describe(namespace));
        if may_ask && let Ok(Some(history)) = client.namespace(namespace).describe_history().await {
            if history
                .reach
                .map_or(history.oldest, |reach| reach.oldest.max(history.oldest))
                >= first
            {
                return Some(Offer::Warning(NOT_KEPT.to_owned()));
            }
            if self.keys > MAX_CHECKED {
                let command = self.command("", client, invocation).await;
                return Some(Offer::Undo(format!(
                    "to revert this{}, try: {command}",
                    self.except(0)
                )));
            }
        }

        // A key may only move back together with another one, which is outside of the scope.
        let mut preview = preview(&self.scope, client, invocation).await;
        if let (Ok(narrow), Some(widest)) = (&preview, widest)
            && narrow.effects.skipped > 0
            && let Ok(whole) = self::preview(&widest, client, invocation).await
            && whole.effects.skipped < narrow.effects.skipped
        {
            (self.scope, preview) = (widest, Ok(whole));
        }

        let options = match preview {
            Err(Error::UndoConflict { .. }) => "--keep-newer",
            _ => "",
        };
        let command = self.command(options, client, invocation).await;
        self.judge(preview, &command)
    }

    /// Returns the undo. It joins the revisions into one range, if nobody else has changed its keys between them.
    async fn command(&self, options: &str, client: &Client, invocation: &Invocation) -> String {
        let mut scope = self.scope.clone();
        if let own @ [first, .., last] = &self.scope.target.revisions[..] {
            let gaps = own
                .windows(2)
                .map(|pair| pair[0].end() + 1..=pair[1].start() - 1);
            let between = scope.target.clone().of_revisions(gaps);
            let others = client
                .namespace(scope.namespace)
                .history_of(between)
                .limit(1)
                .await;
            if others.is_ok_and(|page| page.changes.is_empty() && page.next.is_none()) {
                scope.target.revisions = vec![*first.start()..=*last.end()];
            }
        }
        scope.command(invocation.program(), "undo", options)
    }

    /// Returns the clause for what the undo leaves out.
    fn except(&self, skipped: u64) -> String {
        let keys = (skipped > 0).then(|| counted(skipped, "key"));
        let doubt = self.is_in_doubt.then(|| "the last transaction".to_owned());
        match &Vec::from_iter(keys.into_iter().chain(doubt))[..] {
            [] => String::new(),
            parts => format!(", except for {}", parts.join(" and ")),
        }
    }

    /// Returns what can be promised of an undo with this preview.
    fn judge(&self, preview: Result<UndoPreview, Error>, command: &str) -> Option<Offer> {
        let warning = match preview {
            Ok(preview) => match (changed(&preview.effects), preview.effects.skipped) {
                (0, 0) => return None,
                (0, _) => "this cannot be undone: none of the keys can be restored".to_owned(),
                (_, skipped) if preview.is_at_risk => {
                    format!(
                        "{AT_RISK}; to revert this{}, try at once: {command}",
                        self.except(skipped)
                    )
                }
                (_, skipped) => {
                    return Some(Offer::Undo(format!(
                        "to revert this{}: {command}",
                        self.except(skipped)
                    )));
                }
            },
            Err(Error::NoHistory { .. }) => return Some(Offer::NoHistory),
            Err(Error::RevisionUnavailable { .. }) => NOT_KEPT.to_owned(),
            Err(Error::UndoConflict { later, .. }) => {
                format!(
                    "this cannot be undone as a whole: revision {later} changed a key again; to revert the rest: {command}"
                )
            }
            Err(Error::ValueNotKept { key, .. }) => {
                format!(
                    "this cannot be undone as a whole: the old value of {} is not kept",
                    quote(key)
                )
            }
            Err(error) => {
                let failure = Failure::from(error);
                let problem = match failure.exit() {
                    Exit::LIMIT => "an undo would fail now",
                    _ => "cannot check the history",
                };
                format!(
                    "{problem} ({}); to revert this later, try: {command}",
                    failure.cause()
                )
            }
        };
        Some(Offer::Warning(warning))
    }
}

/// Previews the undo of a scope as its command would.
async fn preview(
    scope: &Scope<'_>,
    client: &Client,
    invocation: &Invocation,
) -> Result<UndoPreview, Error> {
    let mut undo = Undo::new(scope.clone(), Changes::Listed, None);
    if let [only] = &scope.target.revisions[..]
        && only.start() == only.end()
    {
        undo.scope.target.revisions.clear();
        undo.changes = Changes::Revision(Some(*only.start()));
    }
    Ok(undo.plan(client, invocation).await?.preview)
}

/// Returns the revisions of a scope with all keys that a user may write.
fn widest<'a>(scope: &Scope<'a>, sender: &Sender) -> Scope<'a> {
    let namespace = scope.namespace;
    let mut prefixes = Vec::new();
    for grant in &sender.grants {
        if let Grant::Write(granted) = grant
            && granted.reaches(namespace)
        {
            prefixes.push(granted.prefix().as_bytes());
        }
    }
    prefixes.sort_unstable();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));

    let mut target = match sender.may_write(namespace, b"") {
        true => Scope::new(namespace, None, None).target,
        false => ChangeSelection::matching(prefixes.into_iter().map(glob::of_prefix)),
    };
    target.revisions.clone_from(&scope.target.revisions);
    Scope { namespace, target }
}

/// Offers to revert a revision that changed these keys, or keys with these prefixes.
pub(crate) async fn revert_keys(
    namespace: &str,
    keys: &[Bytes],
    revision: Revision,
    client: &Client,
    invocation: &Invocation,
) {
    let scope = Scope::new(namespace, None, Some(&common_prefix(keys)));
    revert(scope, revision, client, invocation).await;
}

/// Prints the command that reverts a revision, or why a history that is on does not allow it.
pub(super) async fn revert(
    mut scope: Scope<'_>,
    revision: Revision,
    client: &Client,
    invocation: &Invocation,
) {
    // Scripts do not wait for the check.
    if invocation.output.is_quiet() {
        return;
    }

    scope.target.revisions = vec![revision..=revision];
    let written = Written {
        scope,
        keys: 1,
        is_in_doubt: false,
    };
    match written.offer(client, invocation).await {
        None | Some(Offer::NoHistory) => {}
        Some(offer) => offer.print(&invocation.output),
    }
}

/// Returns the longest common prefix that fits into an argument, and does not end within a character.
fn common_prefix(keys: &[Bytes]) -> Bytes {
    let Some(first) = keys.first() else {
        return Bytes::new();
    };
    let shared = |key: &Bytes| {
        let pairs = first.iter().zip(key);
        pairs.take_while(|(a, b)| a == b && **a != 0).count()
    };
    let prefix = first.slice(..keys.iter().map(shared).min().unwrap_or(0));
    match str::from_utf8(&prefix) {
        Err(error) if keys.len() > 1 && error.error_len().is_none() => {
            prefix.slice(..error.valid_up_to())
        }
        _ => prefix,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_prefix_can_be_typed() {
        let table: [(&[&'static str], &str); 5] = [
            (&["a/1", "a/2", "a/"], "a/"),
            (&["a", "b"], ""),
            (&["a/"], "a/"),
            (&["xä", "xö"], "x"),
            (&["a\0b", "a\0c"], "a"),
        ];
        for (keys, expected) in table {
            let keys: Vec<Bytes> = keys.iter().copied().map(Bytes::from).collect();
            assert_eq!(common_prefix(&keys), expected);
        }
    }

    #[test]
    fn a_key_with_a_dash_is_no_option() {
        let scope = Scope::new("my app", Some(&"-y".into()), None);
        let expected = "raftctl undo 'my app' --revision 7 -- -y";
        assert_eq!(scope.command("raftctl", "undo", "--revision 7"), expected);
    }

    #[test]
    fn an_undo_at_risk_is_not_promised() {
        let mut preview = UndoPreview::default();
        preview.effects.restored = 1;
        let scope = Scope::new("app", None, None);
        let written = Written {
            scope,
            keys: 1,
            is_in_doubt: true,
        };
        let offer = |preview: &UndoPreview| written.judge(Ok(preview.clone()), "undo").unwrap();
        assert!(
            matches!(offer(&preview), Offer::Undo(text) if text == "to revert this, except for the last transaction: undo")
        );

        preview.is_at_risk = true;
        assert!(matches!(offer(&preview), Offer::Warning(_)));
    }
}
