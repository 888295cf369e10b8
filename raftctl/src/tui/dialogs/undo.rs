//! Undoes a change in two steps: a dry run, and a dialog that shows its result.
//!
//! The undo names the revision of the dry run, so it never reverts a change that the dialog has not shown.

use common::{
    Error,
    types::{Revision, UndoEffect, UndoReply, WatchTarget},
};

use super::{Preview, open};
use crate::{
    output::{Failure, error::arguments},
    tui::{
        Dashboard, Overlay, Screen,
        requests::undo_request,
        text::{self, counted, escape, grouped, parse_prefix},
        widgets::dialog::Dialog,
    },
};

/// The number of changed keys that the dialog names.
const CHANGED: usize = 6;

/// The number of skipped keys that the dialog names.
const SKIPPED: usize = 3;

/// The keys of an undo.
#[derive(Clone)]
pub(crate) struct Subject {
    pub(crate) namespace: String,
    pub(crate) target: WatchTarget,
}

/// Undoes the selected change, or the latest change of the selected key.
pub(crate) fn key(it: &mut Dashboard) {
    let Some(((namespace, _), (key, revision))) = it.browsed().zip(it.selected_change()) else {
        return it.shared.show_error("no key is selected");
    };
    plan(it, namespace, WatchTarget::Key(key), revision);
}

/// Undoes the revision of the selected change, or the latest one, for all keys with the prefix.
pub(crate) fn revision(it: &mut Dashboard) {
    let Some((namespace, prefix)) = it.browsed() else {
        return it.shared.show_error("no namespace is open");
    };
    let revision = it.selected_change().and_then(|(_, revision)| revision);
    if it.screen == Screen::History && revision.is_none() {
        return it.shared.show_error("no change is selected");
    }
    let target = WatchTarget::Prefix(parse_prefix(&prefix));
    plan(it, namespace, target, revision);
}

/// Starts the dry run. A dialog stays open during it, so that further keys do not reach the screen.
fn plan(it: &mut Dashboard, namespace: String, target: WatchTarget, revision: Option<Revision>) {
    let subject = Subject { namespace, target };
    let id = it.shared.requests.plan_undo(subject, revision);
    let text = "Checking what the undo would change…".to_owned();
    inform(it, "Undo".to_owned(), (text, String::new()));
    if let Some(Overlay::Question(question)) = &mut it.overlay {
        question.request = Some(id);
    }
}

/// Shows the result of a dry run, unless the user has closed its dialog.
pub(crate) fn on_plan(
    it: &mut Dashboard,
    id: u64,
    subject: Subject,
    result: Result<UndoReply, Error>,
) {
    if !matches!(&it.overlay, Some(Overlay::Question(question)) if question.request == Some(id)) {
        return;
    }
    let plan = match result {
        Ok(plan) => plan,
        Err(error) => return inform(it, "Cannot undo".to_owned(), refusal(error)),
    };
    let preview = effect(&subject, &plan, it.shared.monitor.clock());
    if plan.restored == 0 && plan.deleted == 0 {
        return inform(it, "Nothing to undo".to_owned(), preview);
    }
    let dialog = Dialog::new(format!("Undo revision {}", plan.undone), "Undo", Vec::new());
    open(
        it,
        dialog,
        (subject, plan.undone, preview),
        |_, _, (_, _, preview)| preview.clone(),
        |it, _, (subject, revision, _)| Ok(Some(send(it, subject, *revision))),
    );
}

/// Opens a dialog that can only be closed.
fn inform(it: &mut Dashboard, title: String, preview: Preview) {
    let effect = |_: &Dashboard, _: &Dialog, preview: &Preview| preview.clone();
    let dialog = Dialog::informing(title);
    open(it, dialog, preview, effect, |_, _, _| Ok(None));
}

fn send(it: &mut Dashboard, subject: &Subject, revision: Revision) -> u64 {
    it.shared.requests.change(|client| {
        let subject = subject.clone();
        async move {
            let undo = undo_request(&client, &subject).await?;
            let reply = undo.revision(revision).await?;
            let mut text = format!("undid revision {}", reply.undone);
            for (count, what) in [
                (reply.restored, "restored"),
                (reply.deleted, "deleted"),
                (reply.skipped, "skipped"),
            ] {
                if count > 0 {
                    text += &format!("  {what} {}", counted(count, "key"));
                }
            }
            Ok(format!("{text}  revision {}", reply.revision))
        }
    })
}

/// Describes a dry run. The totals come last, because a small terminal shows the end.
fn effect(subject: &Subject, plan: &UndoReply, now: u64) -> Preview {
    let user = plan.user.as_ref();
    let user = user.map_or_else(String::new, |user| format!(" by {}", escape(user)));
    let keys = match &subject.target {
        WatchTarget::Key(_) => "one key".to_owned(),
        WatchTarget::Prefix(prefix) if prefix.is_empty() => "all keys".to_owned(),
        WatchTarget::Prefix(prefix) => format!("the prefix \"{}\"", text::key(prefix, 24)),
    };
    let (revision, time) = (plan.undone, text::clock(plan.at_ms, now));
    let mut lines = vec![
        format!("Revision {revision} was made at {time} UTC{user}."),
        format!("The undo covers {keys} in {}.", subject.namespace),
        String::new(),
    ];
    let changed = plan.restored.saturating_add(plan.deleted);
    for (is_skip, most, total) in [(false, CHANGED, changed), (true, SKIPPED, plan.skipped)] {
        let keys = plan.keys.iter().filter(|it| it.1.is_skip() == is_skip);
        let keys: Vec<String> = keys.take(most).map(|it| line(&it.0, it.1)).collect();
        let more = total.saturating_sub(keys.len() as u64);
        lines.extend(keys);
        lines.extend((more > 0).then(|| format!("  and {} more", grouped(more))));
    }
    let [restored, deleted, skipped] =
        [plan.restored, plan.deleted, plan.skipped].map(|count| counted(count, "key"));
    lines.push(String::new());
    lines.push(match (plan.restored, plan.deleted) {
        (0, 0) => "No key can be restored.".to_owned(),
        (_, 0) => format!("Restores {restored}."),
        (0, _) => format!("Deletes {deleted}."),
        _ => format!("Restores {restored} and deletes {deleted}."),
    });
    let warning = (plan.skipped > 0).then(|| format!("! Skips {skipped}."));
    (lines.join("\n"), warning.unwrap_or_default())
}

/// Returns "+ recreate  app.toml".
fn line(key: &[u8], effect: UndoEffect) -> String {
    let (verb, reason) = match effect {
        UndoEffect::Recreate => ("+ recreate", ""),
        UndoEffect::Revert => ("~ revert", ""),
        UndoEffect::Delete => ("- delete", ""),
        UndoEffect::SkipExpired => ("! skip", " (would have expired)"),
        UndoEffect::SkipNotKept => ("! skip", " (value not kept)"),
        other => (other.as_str(), ""),
    };
    format!("{verb:<12}{}{reason}", text::key(key, 40))
}

/// Returns why there is no undo, and what to do next.
fn refusal(error: Error) -> Preview {
    let text = match error {
        Error::UndoConflict {
            namespace,
            key,
            undone,
            later,
        } => format!(
            "Revision {later} changed {} again, and an undo never overwrites a later change.\n\
             `raftctl get {} --revision {}` reads the earlier value.",
            text::key(&key, 40),
            arguments(&namespace, &key),
            undone.saturating_sub(1)
        ),
        error => Failure::Api(error).in_full(),
    };
    (text, String::new())
}
