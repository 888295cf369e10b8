//! The dialogue of an undo with its user: the preview, the question, and the report.

use bytes::Bytes;
use common::{
    Client,
    json::{Note, Undone},
    types::{UndoNote, UndoPreview, UndoReply},
};
use serde_json::json;

use super::{AT_RISK, Invocation, Undo, notes, report};
use crate::{
    mistakes::creation,
    operations::undo::{Changes, Plan, changed},
    output::{
        self, Exit, Failure, Format, Output, Record,
        text::{counted, escape},
    },
};

impl Undo<'_> {
    /// Prints the plan of a pinned undo: on stdout for a dry run, and else on stderr.
    async fn show(
        &self,
        plan: &Plan,
        is_dry_run: bool,
        client: &Client,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let (output, scope, preview) = (&invocation.output, &self.scope, &plan.preview);
        let (namespace, effects) = (scope.namespace, &preview.effects);
        // JSON has the skipped keys in its record, and stderr may have to hold an error.
        let is_json = output.format() == Format::Json;
        let (undone, is_listed) = (effects.undone, matches!(self.changes, Changes::Listed));
        let states = match self.changes {
            _ if is_json || changed(effects) == 0 => None,
            // Values must not reach the log of a script that lacks `--yes`.
            _ if !is_dry_run && !invocation.prompt.is_interactive() => None,
            Changes::After(_) => Some((undone, effects.revision)),
            Changes::Listed => Some((scope.target.revisions[0].start() - 1, effects.revision)),
            Changes::Latest(_) | Changes::Revision(_) => {
                (changed(effects) == 1).then_some((undone - 1, undone))
            }
        };
        let mut sample = report::Sample::new();
        if let Some(states) = states {
            sample = output
                .spin("comparing", report::sample(client, scope, effects, states))
                .await;
        }

        let from = self
            .changes
            .moment()
            .map(|_| format!("--from {}", effects.undone));
        let diff = scope.command(invocation.program(), "diff", &from.unwrap_or_default());
        let text = |style| match self.changes.moment() {
            Some(_) if changed(effects) == 0 => unchanged(effects),
            Some(_) if self.is_rollback() => {
                let title = format!("To go back to revision {}", effects.undone);
                report::plan_of_several(&title, preview, &sample, &diff, style)
            }
            None if is_listed => {
                let title = format!("To undo {}", self.actions());
                report::plan_of_several(&title, preview, &sample, &diff, style)
            }
            Some(_) => report::plan_of_missing(effects, style),
            None => report::plan_of_revision(effects, &sample, style),
        };

        if is_dry_run {
            let record = report::record(effects, &Undone::of_preview(namespace, preview));
            output.print_as(&record, || text(output.style()))?;
            output.flush()?;
        } else if !is_json {
            output.preview(text);
        }

        if !is_json {
            for line in notes::moves(namespace, &preview.notes, "moves") {
                output.note(&line);
            }
            notes::warn_of_skips(namespace, effects, &preview.notes);

            notes::warn_of_counters(namespace, &preview.notes, invocation);
            if preview.is_at_risk {
                output::warning(AT_RISK);
            }
        }
        Ok(())
    }

    /// Names the listed revisions.
    fn actions(&self) -> String {
        let user = self.scope.target.user.as_ref();
        let user = user.map_or_else(String::new, |user| format!(" by {}", escape(user)));
        format!("the actions{user} in revisions {}", self.scope.revisions())
    }

    /// Returns the clause for the question.
    fn effect(&self, preview: &UndoPreview) -> String {
        let keys = counted(changed(&preview.effects), "key");
        let undone = preview.effects.undone;
        let what = match (self.changes.moment(), self.changes.revision()) {
            _ if matches!(self.changes, Changes::Listed) => {
                format!("reverts what {} did to {keys}", self.actions())
            }
            (Some(_), _) if !self.is_rollback() => {
                format!("restores {keys} from revision {undone}")
            }
            (Some(_), _) => format!("discards all changes after revision {undone} to {keys}"),
            (None, Some(_)) => format!("reverts what revision {undone} did to {keys}"),
            (None, None) => format!("reverts the latest change of {keys}"),
        };
        format!("this {what} in namespace {:?}", self.scope.namespace)
    }

    /// Fails if the undo can change no key. Keys that already have the state of `--to` are no failure.
    async fn require_effect(
        &self,
        (effects, notes): (&UndoReply, &[UndoNote]),
        client: &Client,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        if changed(effects) > 0 || (self.changes.moment().is_some() && effects.skipped == 0) {
            return Ok(());
        }
        if invocation.output.format() != Format::Json {
            notes::warn_of_skips(self.scope.namespace, effects, notes);

            notes::warn_of_counters(self.scope.namespace, notes, invocation);
        }
        self.offer_rest(effects, notes, client, invocation).await;
        Err(nothing_restorable(effects, notes))
    }

    fn print(&self, reply: &UndoReply, notes: &[UndoNote], output: &Output) -> Result<(), Failure> {
        let text = || match changed(reply) {
            _ if output.is_quiet() => String::new(),
            0 => unchanged(reply),
            _ if matches!(self.changes, Changes::Listed) => {
                report::summary(reply, &format!("undid {}", self.actions()))
            }
            _ if self.is_rollback() => {
                report::summary(reply, &format!("back at revision {}", reply.undone))
            }
            _ if self.changes.moment().is_some() => {
                report::summary(reply, &format!("from revision {}", reply.undone))
            }
            _ => report::summary(reply, &format!("undid revision {}", reply.undone)),
        };

        let json = Undone::new(self.scope.namespace, reply, false).with_notes(notes);
        output.print_as(&report::record(reply, &json), text)?;
        output.flush()
    }

    /// Previews the undo and asks for it, as far as the options want that. It then names the changes by their revision.
    /// Returns the preview, unless the command is done.
    pub(super) async fn preview(
        &mut self,
        is_dry_run: bool,
        client: &Client,
        invocation: &Invocation,
    ) -> Result<Option<UndoPreview>, Failure> {
        let output = &invocation.output;
        let mut plan = self.plan(client, invocation).await;

        // Only somebody who sees the preview may take a namespace for empty.
        let is_seen = is_dry_run || !invocation.prompt.assumes_yes();
        if let (Err(error), Some(to), true) = (&plan, self.changes.moment(), is_seen)
            && let Some(empty) = creation::empty_state(to, error, client, output).await
        {
            self.changes = Changes::After(empty);
            plan = self.plan(client, invocation).await;
        }

        let plan = self.explain(plan, client, invocation).await?;
        let (effects, notes) = (&plan.preview.effects, &plan.preview.notes[..]);
        self.require_effect((effects, notes), client, invocation)
            .await?;
        self.changes = plan.changes;

        // The later actions of a user are not in the preview, so the undo lists the revisions that are.
        if self.is_of_user() && changed(effects) > 0 {
            self.scope.target.revisions = vec![effects.undone + 1..=effects.revision];
            self.changes = Changes::Listed;
        }

        if changed(effects) == 0 {
            self.scope.note_folder(client, output).await;
            self.offer_rest(effects, notes, client, invocation).await;
            if !is_dry_run {
                return self.print(effects, notes, output).map(|()| None);
            }
        }
        if is_seen {
            self.show(&plan, is_dry_run, client, invocation).await?;
        }

        if !is_dry_run {
            invocation
                .prompt
                .confirm(self.effect(&plan.preview))
                .await?;
            return Ok(Some(plan.preview));
        }
        output.note("this was a dry run; nothing was changed");
        if self.is_rollback() && changed(effects) > 0 {
            let options = format!(
                "--to {} --unless-changed-since {}",
                effects.undone, effects.revision
            );
            let command = self.scope.command(invocation.program(), "undo", &options);
            output.note(format!("to do exactly this: {command}"));
        }
        self.offer_other_keys(&plan.preview, client, invocation)
            .await;
        Ok(None)
    }

    /// Returns the notes for an undo that is done.
    ///
    /// Clients may have kept writing since the preview. So a new one finds the counters that are low now, and the
    /// reasons for the keys that are still skipped.
    async fn final_notes(
        &self,
        reply: &UndoReply,
        previewed: &UndoPreview,
        client: &Client,
        invocation: &Invocation,
    ) -> Vec<UndoNote> {
        let mut notes = previewed.notes.clone();
        if reply.skipped == 0 || self.newer.is_none() {
            return notes;
        }

        let changes = match self.changes {
            Changes::After(_) => Changes::After(reply.undone.into()),
            Changes::Listed => Changes::Listed,
            Changes::Latest(_) | Changes::Revision(_) => Changes::Revision(Some(reply.undone)),
        };
        let again = Undo::new(self.scope.clone(), changes, self.newer);
        let Ok(Plan { preview, .. }) = again.plan(client, invocation).await else {
            return notes;
        };

        // A key that the undo has restored is no counter that it has left low.
        let is_fall = |note: &UndoNote| matches!(note, UndoNote::Fallen { key, .. } if !notes::is_restored(key, reply));
        notes.retain(|note| !matches!(note, UndoNote::Fallen { .. }));

        // A key may have been written between the preview and the undo.
        let is_skipped = |key: &Bytes| {
            reply
                .keys
                .iter()
                .any(|(own, effect)| own == key && effect.is_skip())
        };
        let is_late_skip =
            |note: &UndoNote| matches!(note, UndoNote::Skipped { key, .. } if is_skipped(key));
        let mut later = preview.notes;
        later.retain(|note| is_fall(note) || (is_late_skip(note) && !notes.contains(note)));
        notes.extend(later);
        notes
    }

    /// Reports an undo that is done.
    pub(super) async fn report(
        &self,
        reply: &UndoReply,
        previewed: &UndoPreview,
        client: &Client,
        invocation: &Invocation,
    ) -> Result<Vec<UndoNote>, Failure> {
        let (output, namespace) = (&invocation.output, self.scope.namespace);
        let notes = self.final_notes(reply, previewed, client, invocation).await;
        self.require_effect((reply, &notes), client, invocation)
            .await?;
        self.print(reply, &notes, output)?;

        // JSON has all this in its record. People need not read again what the preview has shown.
        if output.format() != Format::Json {
            let (is_shown, foreseen) =
                (!invocation.prompt.assumes_yes(), previewed.effects.skipped);
            if !is_shown && reply.skipped <= foreseen {
                for line in notes::moves(namespace, &notes, "moved") {
                    output.note(line);
                }
            }
            if !is_shown || reply.skipped != foreseen {
                notes::warn_of_skips(namespace, reply, &notes);
            }

            notes::warn_of_counters(namespace, &notes, invocation);
        }
        Ok(notes)
    }
}

fn unchanged(reply: &UndoReply) -> String {
    format!(
        "OK  nothing to undo: no key differs from revision {}\n",
        reply.undone
    )
}

fn nothing_restorable(plan: &UndoReply, notes: &[UndoNote]) -> Failure {
    let message = format!(
        "no key of revision {} can be restored; nothing was changed",
        plan.undone
    );

    let notes = Vec::from_iter(notes.iter().map(Note::from));
    let details = Record::new()
        .json("keys", report::keys(plan))
        .json("notes", (!notes.is_empty()).then(|| json!(notes)));
    Failure::new(Exit::PRECONDITION, "not_restorable", message).with_details(details)
}
