//! Tells the user how to revert a change that a command has just made.
//!
//! A dry run checks each command before it is offered, unless that would take long. The change is complete, so nothing
//! here fails.

use std::{str, time::Duration};

use bytes::Bytes;
use common::{
    Client, Error,
    types::{
        Consistency, Grant, KeyName, MoveObstacle, Moved, Revision, Sender, UndoNote, UndoPreview,
        WatchTarget, WhoAmI,
    },
};
use tokio::time::{sleep, timeout};

use super::{AT_RISK, Invocation, Scope, Undo};
use crate::{
    operations::{
        transfer::Progress,
        undo::{Changes, Plan, changed},
    },
    output::{
        Exit, Failure, Output, PROGRESS,
        text::{counted, quote},
    },
};

/// The leader trims a history that exceeds its size within this time.
const TRIM_TIME: Duration = Duration::from_secs(3);

/// A dry run of more changes takes seconds. On RocksDB, it takes as long as their import.
const MAX_CHECKED: u64 = 100_000;

/// The clause which says that a rollback also reverts the writes of other clients.
const ANY_CHANGES: &str = " and any changes of other clients since it began";

/// The same for a rollback of moves.
const AS_THEY_ARE: &str =
    " and any changes of other clients since it began, except those to the moved keys";

/// The command that reverts a change, or why there is none.
pub(crate) enum Offer {
    Undo(Undos),
    /// Another command, with its purpose.
    Command(String),
    Warning(String),
    NoHistory,
}

/// Commands that revert a change, to paste into a shell as one line. Each runs only if the one before has succeeded.
pub(crate) struct Undos {
    /// What they achieve.
    pub(crate) purpose: String,
    /// The start of a command that reaches the same cluster.
    pub(crate) program: String,
    /// The arguments of each command.
    pub(crate) steps: Vec<String>,
    /// Whether they may fail. The offer is then a warning.
    pub(crate) is_doubtful: bool,
}

impl Undos {
    fn text(&self) -> String {
        let mut commands = Vec::new();
        for arguments in &self.steps {
            // Only the first command asks. The Enter after its answer would decline a second question.
            let yes = if commands.is_empty() { "" } else { " --yes" };
            commands.push(format!("{}{yes} {arguments}", self.program));
        }
        format!("{}: {}", self.purpose, commands.join(" && "))
    }
}

impl Offer {
    fn undo(purpose: String, steps: Vec<String>, is_doubtful: bool, program: &str) -> Self {
        Self::Undo(Undos {
            purpose,
            program: program.to_owned(),
            steps,
            is_doubtful,
        })
    }

    /// Returns whether it has a command that is expected to work.
    pub(crate) fn is_promised(&self) -> bool {
        match self {
            Self::Undo(undos) => !undos.is_doubtful,
            Self::Command(_) => true,
            Self::Warning(_) | Self::NoHistory => false,
        }
    }

    pub(crate) fn text(&self) -> String {
        match self {
            Self::Undo(undos) => undos.text(),
            Self::Command(text) | Self::Warning(text) => text.clone(),
            Self::NoHistory => "this cannot be undone: the namespace keeps no history".to_owned(),
        }
    }

    pub(crate) fn print(&self, output: &Output) {
        // A namespace without a history is the user's choice, and no reason for a warning.
        match self.is_promised() || matches!(self, Self::NoHistory) {
            true => output.remark(self.text()),
            false => output.caution(self.text()),
        }
    }
}

/// The writes of a command in one namespace.
pub(crate) struct Written<'a> {
    pub(crate) namespace: &'a str,
    /// Keys or prefixes whose common prefix covers all of it.
    pub(crate) keys: &'a [Bytes],
    /// Its first revision.
    pub(crate) first: Revision,
    pub(crate) extent: Extent,
    /// The revision that has changed all keys, if the command has written collections and there is only one.
    pub(crate) sole: Option<Revision>,
}

/// The revisions of a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    One,
    /// Several, with this number of changes if it is known. Other clients may have written between them.
    Several(Option<u64>),
    /// The same for moves. Their undo takes each key back as it is now.
    Moves(Option<u64>),
}

impl<'a> Written<'a> {
    /// Returns what a writer has changed in a namespace, if a write was confirmed.
    pub(crate) fn of(namespace: &'a str, progress: &'a Progress) -> Option<Self> {
        let (first, last) = progress.revisions?;

        // A collection may have taken several changes.
        let is_counted = progress.touched.collections.count == 0 && !progress.is_in_doubt();
        let extent = match is_counted && first == last {
            true => Extent::One,
            false => Extent::Several(is_counted.then_some(progress.written + progress.deleted)),
        };

        // The undo of the revision that has renamed a draft would only give it that name again.
        let is_sole = first == last && progress.first_draft.is_none() && !progress.is_in_doubt();

        Some(Self {
            namespace,
            keys: progress.touched.bounds.as_ref()?,
            // A rollback must not stop between a draft and its key, or it would give the key the name of the draft.
            first: progress.first_draft.map_or(first, |draft| draft.min(first)),
            extent,
            sole: (!is_counted && is_sole).then_some(last),
        })
    }

    /// Returns how to revert it.
    pub(crate) async fn offer(&self, client: &Client, invocation: &Invocation) -> Option<Offer> {
        // The prefix lets the command work with a token that is restricted to it.
        let scope = Scope::new(self.namespace, None, Some(&common_prefix(self.keys)));
        self.check(scope, None, client, invocation).await
    }

    /// Returns how to revert it within a key or prefix. A rollback fails if a key is written after revision `last`.
    pub(crate) async fn guarded_offer(
        &self,
        target: WatchTarget,
        last: Revision,
        client: &Client,
        invocation: &Invocation,
    ) -> Option<Offer> {
        let namespace = self.namespace;
        let scope = Scope { namespace, target };
        self.check(scope, Some(last), client, invocation).await
    }

    async fn check(
        &self,
        scope: Scope<'_>,
        last: Option<Revision>,
        client: &Client,
        invocation: &Invocation,
    ) -> Option<Offer> {
        let offer = self
            .check_extent(scope.clone(), last, client, invocation)
            .await;
        let Some(sole) = self
            .sole
            .filter(|_| matches!(offer, Some(Offer::Warning(_))))
        else {
            return offer;
        };

        // A rollback removes no collection. The undo of one revision does, to bring back what that has overwritten.
        let as_one = Written {
            first: sole,
            extent: Extent::One,
            ..*self
        };
        let other = as_one.check_extent(scope, last, client, invocation).await;
        other.filter(Offer::is_promised).or(offer)
    }

    async fn check_extent(
        &self,
        scope: Scope<'_>,
        last: Option<Revision>,
        client: &Client,
        invocation: &Invocation,
    ) -> Option<Offer> {
        // A refused request would accuse the user in the audit log. The grants may cover each key, but not their common prefix.
        let sender = client.read(WhoAmI, Consistency::Linearizable).await.ok();
        let may_describe = sender
            .as_ref()
            .is_some_and(|sender| sender.may_describe(self.namespace));
        let uncovered =
            sender.filter(|sender| !sender.may_write(scope.namespace, scope.target.prefix()));

        let (first, before) = (self.first, self.first.saturating_sub(1));
        let (changes, options) = match self.extent {
            Extent::One => (
                Changes::Revision(Some(first)),
                format!("--revision {first}"),
            ),
            Extent::Several(_) | Extent::Moves(_) => {
                if may_describe {
                    let _ = timeout(TRIM_TIME, self.trimmed(client)).await;
                }
                let guard = last.map(|last| format!(" --unless-changed-since {last}"));
                let options = format!("--to {before}{}", guard.unwrap_or_default());
                (Changes::After(before.into()), options)
            }
        };
        let (program, steps) = (
            invocation.program(),
            vec![scope.arguments("undo", &options)],
        );

        if let Extent::Several(Some(changes)) | Extent::Moves(Some(changes)) = self.extent
            && changes > MAX_CHECKED
            && uncovered.is_none()
            && may_describe
            // Otherwise the dry run fails at once, and tells why.
            && let Ok(Some(history)) = client.namespace(self.namespace).describe_history().await
            && history.oldest < first
        {
            let others = match self.extent {
                Extent::Moves(_) => AS_THEY_ARE,
                Extent::One | Extent::Several(_) => ANY_CHANGES,
            };
            let purpose = format!("to revert this{others}, try");
            return Some(Offer::undo(purpose, steps, false, program));
        }
        let undo = Undo {
            scope,
            changes,
            newer: None,
            unchanged_since: None,
        };
        let not_kept = "this cannot be undone: the history could not keep it".to_owned();
        if let Some(sender) = uncovered {
            return match self
                .by_grant(&undo, &sender, &options, client, invocation)
                .await
            {
                Ok((preview, steps)) => judge(&preview, self.extent, steps, program),
                Err(Error::RevisionUnavailable { .. }) => Some(Offer::Warning(not_kept)),
                Err(Error::NoHistory { .. }) => Some(Offer::NoHistory),
                Err(error) => {
                    let cause = Failure::from(error).cause();
                    Some(Offer::Warning(format!(
                        "cannot check the history ({cause})"
                    )))
                }
            };
        }

        let warning = match undo.plan(client, invocation).await {
            Ok(Plan { preview, .. }) => {
                // A rollback never removes a collection, but the undo of one revision does.
                if changed(&preview.effects) == 0
                    && let Some(way) = undo
                        .way_to_collection(&preview.notes, client, invocation)
                        .await
                {
                    return Some(Offer::Warning(format!(
                        "this can only be undone key by key; {way}"
                    )));
                }
                let by_other_names =
                    self.by_other_names(&undo, &preview, &options, client, invocation);
                return by_other_names
                    .await
                    .or_else(|| judge(&preview, self.extent, steps, program));
            }
            Err(Error::RevisionUnavailable { .. }) => not_kept,
            Err(Error::NoHistory { .. }) => return Some(Offer::NoHistory),
            Err(Error::UndoConflict { later, .. }) => {
                format!("this cannot be undone as a whole: revision {later} changed a key again")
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
                let purpose = format!("{problem} ({}); to revert this later, try", failure.cause());
                return Some(Offer::undo(purpose, steps, true, program));
            }
        };
        Some(Offer::Warning(warning))
    }

    /// Returns a command for the names that keep keys from moving back, if that reverts everything.
    ///
    /// The undo of an overwriting move also refills the new name. Only an undo that covers that name empties it again.
    async fn by_other_names(
        &self,
        narrow: &Undo<'_>,
        preview: &UndoPreview,
        options: &str,
        client: &Client,
        invocation: &Invocation,
    ) -> Option<Offer> {
        let taken = Vec::from_iter(preview.notes.iter().filter_map(taken_name));
        let namespace = &taken
            .first()
            .filter(|_| self.extent == Extent::One)?
            .namespace;
        let mut keys = Vec::from_iter(taken.iter().map(|name| name.key.clone()));

        // The command must also cover the keys that have not moved.
        let reverted = changed(&preview.effects);
        if reverted > 0 {
            if namespace != self.namespace {
                return None;
            }
            keys.push(narrow.scope.target.prefix().clone());
        }

        let other = Undo {
            scope: Scope::new(namespace, None, Some(&common_prefix(&keys))),
            ..*narrow
        };
        let prefix = other.scope.target.prefix();
        if !client
            .is_allowed(|sender| sender.may_write(namespace, prefix))
            .await
        {
            return None;
        }

        let whole = other.plan(client, invocation).await.ok()?.preview;
        if whole.effects.skipped > 0 || changed(&whole.effects) < reverted + preview.effects.skipped
        {
            return None;
        }

        let steps = vec![other.scope.arguments("undo", options)];
        judge(&whole, self.extent, steps, invocation.program())
    }

    /// Splits an undo into one for each of the user's grants that has some of the changes. Returns the sum of their
    /// previews, and the arguments of each.
    async fn by_grant(
        &self,
        whole: &Undo<'_>,
        sender: &Sender,
        options: &str,
        client: &Client,
        invocation: &Invocation,
    ) -> Result<(UndoPreview, Vec<String>), Error> {
        let user = sender.user.as_ref().map(|(name, _)| name);
        let (mut sum, mut steps) = (UndoPreview::default(), Vec::new());

        for prefix in granted_prefixes(&sender.grants, &whole.scope) {
            let part = Undo {
                scope: Scope::new(self.namespace, None, Some(&prefix)),
                ..*whole
            };
            let preview = match part.plan(client, invocation).await {
                Err(Error::ChangeNotFound { .. }) => continue,
                plan => plan?.preview,
            };

            // A rollback of a prefix without own changes would revert only those of other clients.
            let is_own = preview
                .authors
                .iter()
                .any(|(author, _)| author.as_ref() == user);
            if !is_own {
                continue;
            }
            sum.changes += preview.changes;
            sum.is_at_risk |= preview.is_at_risk;
            sum.effects.restored += changed(&preview.effects);
            sum.effects.skipped += preview.effects.skipped;

            if changed(&preview.effects) > 0 {
                steps.push(part.scope.arguments("undo", options));
            }
        }
        Ok((sum, steps))
    }

    /// Waits while the history is about to drop the first change. A preview would still find it.
    async fn trimmed(&self, client: &Client) {
        let space = client.namespace(self.namespace);
        while let Ok(Some(history)) = space.describe_history().await
            && history.oldest < self.first
            && history
                .reach
                .is_some_and(|reach| reach.oldest >= self.first)
        {
            sleep(PROGRESS).await;
        }
    }
}

/// Returns the old name of a key, if a note says that it has another value now.
fn taken_name(note: &UndoNote) -> Option<&KeyName> {
    match note {
        UndoNote::CannotMoveBack {
            moved: Moved::From(old),
            obstacle: MoveObstacle::Taken,
            ..
        } => old.as_ref(),
        _ => None,
    }
}

/// Returns the prefixes within the keys of an undo that some grants let a user write. None contains another.
fn granted_prefixes(grants: &[Grant], scope: &Scope<'_>) -> Vec<Bytes> {
    let mut prefixes = Vec::new();
    for grant in grants {
        if let Grant::Write(granted) = grant
            && granted.reaches(scope.namespace)
            && scope.target.includes(granted.prefix().as_bytes())
        {
            prefixes.push(Bytes::from(granted.prefix().to_owned()));
        }
    }

    prefixes.sort();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
    prefixes
}

/// Returns what can be promised of some undos with this preview.
fn judge(
    preview: &UndoPreview,
    extent: Extent,
    steps: Vec<String>,
    program: &str,
) -> Option<Offer> {
    let except = match (changed(&preview.effects), preview.effects.skipped) {
        (0, 0) => return None,
        (0, _) => {
            return Some(Offer::Warning(
                "this cannot be undone: none of the keys can be restored".to_owned(),
            ));
        }
        (_, 0) => String::new(),
        (_, skipped) => format!(", except for {}", counted(skipped, "key")),
    };
    let others = match extent {
        Extent::Several(Some(own)) if preview.changes > own => {
            format!(
                " and {} of other clients",
                counted(preview.changes - own, "change")
            )
        }
        Extent::Several(None) => ANY_CHANGES.to_owned(),
        Extent::Moves(own) if own.is_none_or(|own| preview.changes > own) => AS_THEY_ARE.to_owned(),
        _ => String::new(),
    };
    let purpose = match preview.is_at_risk {
        true => format!("{AT_RISK}; to revert this{others}{except}, try at once"),
        false => format!("to revert this{others}{except}"),
    };
    Some(Offer::undo(purpose, steps, preview.is_at_risk, program))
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
    let key = keys.first().cloned().unwrap_or_default();
    revert(scope, key, revision, client, invocation).await;
}

/// Prints the command that reverts a revision, or why a history that is on does not allow it. `permitted` is
/// a key or prefix that the user has written.
pub(super) async fn revert(
    scope: Scope<'_>,
    permitted: Bytes,
    revision: Revision,
    client: &Client,
    invocation: &Invocation,
) {
    // Scripts do not wait for the check.
    if invocation.output.is_quiet() {
        return;
    }
    let written = Written {
        namespace: scope.namespace,
        keys: &[permitted],
        first: revision,
        extent: Extent::One,
        sole: None,
    };
    match written.check(scope, None, client, invocation).await {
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
        let scope = Scope {
            namespace: "my app",
            target: WatchTarget::Key("-y".into()),
        };
        let expected = "raftctl undo 'my app' --revision 7 -- -y";
        assert_eq!(scope.command("raftctl", "undo", "--revision 7"), expected);
    }

    #[test]
    fn an_undo_at_risk_is_not_promised() {
        let mut preview = UndoPreview::default();
        preview.effects.restored = 1;
        let offer = |preview: &UndoPreview| {
            let steps = vec!["undo a".to_owned(), "undo b".to_owned()];
            judge(preview, Extent::One, steps, "raftctl").unwrap()
        };
        assert!(offer(&preview).is_promised());
        assert_eq!(
            offer(&preview).text(),
            "to revert this: raftctl undo a && raftctl --yes undo b"
        );

        preview.is_at_risk = true;
        assert!(!offer(&preview).is_promised());
    }
}
