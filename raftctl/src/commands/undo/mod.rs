//! `raftctl undo`: reverts some actions, or all changes after a moment.
//!
//! A preview finds the revisions, and the undo names them. So the user confirms exactly what is reverted.

pub(super) mod backup;
mod dialogue;
mod newer;
mod notes;
pub(super) mod offer;
mod report;

use bytes::Bytes;
use common::{
    Client, Error,
    client::UndoRequest,
    protocol::Newer,
    types::{Moment, Revision, UndoNote},
};

use super::{
    Invocation,
    selection::{Scope, SelectionArgs},
};
use crate::{
    args::parse_state,
    cluster,
    mistakes::{
        creation,
        folder::{self, Takes},
    },
    operations::{
        target::TargetInfo,
        undo::{Changes, Plan, changed},
    },
    output::{Exit, Failure, command, hint, text::quote},
    waiting::large,
};

const AT_RISK: &str =
    "memory or disk space is low, so the history may drop the old values at any moment";

const DETAILS: &str = "\
Reverts the latest action on a key, on the keys with a prefix or a pattern, or on the namespace. An \
action is one command, transaction or script of one client, and has one revision. --revision names \
other actions, as `raftctl history` prints them. All their keys are reverted at once, after \
confirmation. The undo is a new revision, so a second undo reverts the first. With --yes, name a key, \
a revision, a pattern, a user, or a prefix that is not empty.

If one of the keys has changed again, nothing is written and the exit code is 4. --keep-newer skips such \
keys instead, and restores the others. --merge does the same, but a list, set, sorted set or stream \
that was created again also gets its old elements back. The new one may have up to 100,000 elements and \
8 MiB, and a new stream must have higher ids. With --to, both options discard nothing, and bring back \
only the keys that are missing now.

A deleted, emptied or overwritten collection comes back as it was at that moment. An undo reverts no \
other change of its elements. With KEY and --merge, it passes over those, and finds the delete. If there \
are several, it lists them, and the exit code is 4.

The undo of either name of a moved key moves the key back. If it cannot, it skips the key and says why.

--to discards all changes after a moment: a duration before now, a date in UTC, or a revision. It \
shows their number, their authors and a sample, and asks. If a key changes after that preview, \
nothing is written and the exit code is 4. --yes shows no preview, and has no such check. A script \
gets it by passing UNDONE of a dry run to --to, and its REVISION to --unless-changed-since. With --user, \
--to reverts only the actions of that user, and discards no change of another one.

If a duration reaches back further than the namespace, the namespace counts as empty then, so the \
undo deletes the keys. That needs a grant on the whole namespace. It also needs the preview: with \
--yes, the exit code is 4.

An expired key does not come back. A restored value expires when it would have without the change, \
and is skipped if that time has passed or its lease has ended.

The history cannot restore a purged value, or a key that cannot move back. The preview names such keys. \
With --yes, nothing is written and the exit code is 4, unless you add --skip-unfit, --keep-newer or \
--merge.

An undo neither frees a lock nor gives one back. It skips each key that has or had a lease, such as \
those of `raftctl lock`, `elect` and `register`. It also skips each small key with a TTL that a client \
has created only if it was absent, or in a script, as Redis clients take their locks. But a KEY that \
you name is reverted, unless that changes its lease.

Plain output: UNDONE, REVISION, RESTORED, DELETED, SKIPPED. Then a line for each of the first 100 \
changed and the first 100 skipped keys: EFFECT, KEY. EFFECT is recreate, revert, delete, merge, \
skip_expired, skip_not_kept, skip_lock, skip_newer or skip_moved.";

/// The arguments of `raftctl undo`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Revert all changes after this moment, such as 10m, '2026-11-24 17:32' or 1207
    #[arg(long, value_name = "WHEN", conflicts_with = "revision", value_parser = parse_state)]
    to: Option<Moment>,
    /// Restore what is possible, and skip the keys that have changed again
    #[arg(long)]
    keep_newer: bool,
    /// Like --keep-newer, but add the old elements to a collection that was created again
    #[arg(long)]
    merge: bool,
    /// With --yes: go on without the keys that the history cannot restore
    #[arg(long)]
    skip_unfit: bool,
    /// Fail if a key has changed after this revision, such as that of a dry run
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    unless_changed_since: Option<Revision>,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Args {
    /// Returns the namespace and the key or prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.selection.name()?))
    }

    fn changes(&self, scope: &Scope<'_>) -> Changes {
        match (self.to, self.selection.sole_revision()) {
            (Some(moment), _) => Changes::After(moment),
            (None, None) if !scope.target.revisions.is_empty() => Changes::Listed,
            (None, None) if scope.key().is_some() => Changes::Latest(None),
            (None, revision) => Changes::Revision(revision),
        }
    }

    fn newer(&self) -> Option<Newer> {
        let keep = self.keep_newer.then_some(Newer::Keep);
        self.merge.then_some(Newer::Merge).or(keep)
    }

    /// Rejects what an empty variable makes of a command. A script must not revert the writes of other clients.
    fn check(&self, scope: &Scope<'_>, is_confirmed: bool) -> Result<(), Failure> {
        let target = &scope.target;
        let named = self.selection.name().or(target.globs.iter().min());

        let (message, hint) = match (self.to, self.selection.sole_revision()) {
            _ if !is_confirmed => return Ok(()),
            (Some(Moment::Revision(0)), _) => (
                "--yes needs a revision above 0",
                hint![command("history NS"), " lists the revisions"],
            ),
            (Some(_), _) if named.is_some_and(Bytes::is_empty) => (
                "--yes needs a key or prefix that is not empty",
                "without a key and --prefix, --to covers the whole namespace".into(),
            ),
            (None, None) if named.map_or(target.has_all_changes(), Bytes::is_empty) => (
                "--yes needs a key, a revision, or a prefix that is not empty",
                "--dry-run shows the latest revision".into(),
            ),
            _ => return Ok(()),
        };
        Err(Failure::usage(message, hint))
    }
}

/// An undo, as the command line names it.
struct Undo<'a> {
    scope: Scope<'a>,
    changes: Changes,
    newer: Option<Newer>,
    unchanged_since: Option<Revision>,
}

impl<'a> Undo<'a> {
    fn new(scope: Scope<'a>, changes: Changes, newer: Option<Newer>) -> Self {
        Self {
            scope,
            changes,
            newer,
            unchanged_since: None,
        }
    }

    /// Returns a request for the keys, which does not name the changes yet.
    fn request(&self, client: &Client) -> UndoRequest {
        let request = client
            .namespace(self.scope.namespace)
            .undo_of(self.scope.target.clone());
        let request = match self.newer {
            Some(Newer::Keep) => request.keep_newer(),
            Some(Newer::Merge) => request.merge(),
            None => request,
        };
        match self.unchanged_since {
            Some(revision) => request.unless_changed_since(revision),
            None => request,
        }
    }

    /// Returns whether it discards the changes after a moment.
    fn is_rollback(&self) -> bool {
        self.changes.moment().is_some() && self.newer.is_none() && self.scope.target.user.is_none()
    }

    /// Returns whether it reverts all actions of a user after a moment.
    fn is_of_user(&self) -> bool {
        self.changes.moment().is_some() && self.newer.is_none() && !self.is_rollback()
    }

    async fn plan(&self, client: &Client, invocation: &Invocation) -> Result<Plan, Error> {
        let plan = async |client: Client| Plan::read(self.request(&client), self.changes).await;
        invocation.scan(client, "checking the undo", plan).await
    }

    /// Adds the advice for this undo to an error.
    async fn explain<T>(
        &self,
        result: Result<T, Error>,
        client: &Client,
        invocation: &Invocation,
    ) -> Result<T, Failure> {
        match (result, self.changes.moment()) {
            (Ok(reply), _) => Ok(reply),
            (Err(error @ Error::PreviewOutdated { later, .. }), _) => {
                let from = format!("--from {}", later.saturating_sub(1));
                let diff = self.scope.command(invocation.program(), "diff", &from);
                Err(Failure::Api(error).with_other_hint(format!(
                    "`{diff}` shows what is new; stop that writer or narrow --prefix, then preview again"
                )))
            }
            (Err(error @ Error::UndoConflict { undone, .. }), _) => Err(self
                .advise_on_conflict(error, undone, client, invocation)
                .await),
            (Err(ref error @ Error::UndoAmbiguous { ref candidates, .. }), _) => {
                let (program, flag) = (
                    invocation.program(),
                    newer::flag(self.newer.unwrap_or(Newer::Merge)),
                );
                let kept = candidates.iter().filter(|(_, length)| *length > 0);
                let commands = String::from_iter(kept.map(|(revision, _)| {
                    let options = format!("--revision {revision} {flag}");
                    format!("\n  {}", self.scope.command(program, "undo", &options))
                }));
                let hint = match commands.is_empty() {
                    true => "only a backup has those elements".to_owned(),
                    false => format!("choose the loss that you mean:{commands}"),
                };
                Err(Failure::Api(error.clone()).with_other_hint(hint))
            }
            (Err(error), Some(to)) => Err(backup::advise(error, &self.scope, to, invocation).await),
            (Err(error), None) => {
                let (namespace, client) = (self.scope.namespace, invocation.client());
                if let (Error::ChangeNotFound { .. }, Some(key)) = (&error, self.scope.key())
                    && let Some(hint) =
                        folder::hint(namespace, key, Takes::PastPrefix, &client).await
                {
                    return Err(Failure::Api(error).with_other_hint(hint));
                }
                let young = creation::explain(&error, &client).await;
                Err(young.unwrap_or_else(|| failure(error, self.changes.revision())))
            }
        }
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let is_confirmed = invocation.prompt.assumes_yes() && !args.dry_run;
    let scope = args.selection.scope(&args.namespace);
    args.check(&scope, is_confirmed)?;

    let changes = args.changes(&scope);
    let mut undo = Undo::new(scope, changes, args.newer());
    undo.unchanged_since = args.unless_changed_since;
    let client = invocation.connect().await?;
    let Some(preview) = undo.preview(args.dry_run, &client, invocation).await? else {
        return Ok(());
    };

    // Nobody has seen which keys a confirmed undo skips, so it must restore all that should come back.
    let needs_all = is_confirmed && !args.skip_unfit && undo.newer.is_none();
    if needs_all && let Some(key) = notes::first_lost(&preview.effects, &preview.notes) {
        let message = format!("key {} cannot be restored", quote(key));
        let failure = Failure::new(Exit::PRECONDITION, "not_restorable", message).unchanged();
        return Err(
            failure.with_hint("--dry-run says why, and --skip-unfit restores the other keys")
        );
    }

    // An undo that discards nothing need not fail because of a write after its preview. Neither must a confirmed
    // rollback, or it could never run in a busy namespace.
    let request = undo.request(&invocation.patient(&client));
    let request = match undo.changes.moment().is_none() || (undo.is_rollback() && !is_confirmed) {
        true => undo.changes.pin(request, &preview.effects),
        false => undo.changes.select(request),
    };
    let prefix = undo.scope.target.keys.prefix();
    let change = large::Change {
        space: client.namespace(&args.namespace),
        prefix,
        is_undo: true,
        keys: Some(changed(&preview.effects)),
    };

    let info = TargetInfo::read(&args.namespace, &client).await?;
    let mut evictions = None;
    if info.is_cache() {
        evictions = Some(client.count_evictions(&args.namespace).await);
    }
    let reply = change.run(request, output).await;
    let reply = undo.explain(reply, &client, invocation).await?;
    let notes = undo.report(&reply, &preview, &client, invocation).await?;
    if let Some(evictions) = evictions
        && let Some(count) = evictions.count().await
    {
        output.warn(cluster::evictions(&args.namespace, count));
    }

    // Offer the next steps.
    undo.offer_rest(&reply, &notes, &client, invocation).await;
    undo.offer_other_keys(&preview, &client, invocation).await;
    if changed(&reply) > 0 {
        // A key that has moved back has changed two names, and the scope may have only one of them.
        let has_moved = notes
            .iter()
            .any(|note| matches!(note, UndoNote::MovesBack { .. }))
            || (undo.scope.key().is_some() && changed(&reply) > 1);
        let mut keys = match has_moved {
            true => Scope::new(&args.namespace, None, None),
            false => undo.scope.clone(),
        };
        keys.target.user = None;

        let written = offer::Written::at(keys, reply.revision);
        let way_back = info.way_back(&args.namespace);
        written.print_way_back(&way_back, false, invocation);
    }

    // Another client may have changed a collection or a moved key since the preview.
    if needs_all && let Some(key) = notes::first_lost(&reply, &notes) {
        let message = format!("the undo is done, but without key {}", quote(key));
        let failure = Failure::new(Exit::ERROR, "incomplete", message);
        return Err(failure.with_hint("--skip-unfit accepts such keys"));
    }
    Ok(())
}

fn failure(error: Error, revision: Option<Revision>) -> Failure {
    match error {
        Error::ValueNotKept { .. } => Failure::Api(error).with_other_hint(
            "nothing was changed; name a key or --prefix to revert the other keys, \
             or rename a collection back and add --keep-newer to restore what it has replaced",
        ),
        error => Failure::of_change(error, revision),
    }
}
