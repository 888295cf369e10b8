//! Undoes changes in two steps: a dry run, and a dialog that shows its result.
//!
//! The undo names a revision of the dry run, so it never reverts a change that the dialog has not shown.

mod own;
mod plan;
mod wording;

use common::{Error, types::WatchTarget};

use super::{inform, open};
use crate::{
    operations::undo::Changes,
    tui::{
        Dashboard, Screen, screens::history::Scope, text::parse_prefix, widgets::dialog::Dialog,
    },
};
pub(crate) use own::{Action, Actions};
pub(crate) use plan::Plan;

/// The keys of an undo.
#[derive(Clone)]
pub(crate) struct Subject {
    pub(crate) namespace: String,
    pub(crate) target: WatchTarget,
}

impl Subject {
    /// Returns whether the user may write the keys. If not, it names the grant.
    pub(super) fn check(&self, it: &mut Dashboard) -> bool {
        let (WatchTarget::Key(start) | WatchTarget::Prefix(start)) = &self.target;
        it.check_write(&self.namespace, start)
    }
}

/// Undoes the user's last action in the namespace. Only a user who has changed nothing there means the selected row:
/// after a delete, the cursor is on another key.
pub(crate) fn last(it: &mut Dashboard) {
    const OTHERS: &str = "h lists the changes of a key, and u there reverts one.";
    let namespace = it.browser.namespace.as_deref().unwrap_or_default();
    let actions = it.undoable.of(namespace);
    if actions.is_none() && it.screen == Screen::Browser {
        return key(it);
    }
    let text = match actions.and_then(<[Action]>::last).cloned() {
        Some(action) if action.revision.is_some() => {
            let (subject, changes) = (action.subject.clone(), Changes::Revision(action.revision));
            return start(it, subject, changes, Some(action));
        }
        Some(action) => {
            it.undoable.forget(&action);
            match action.is_in_doubt {
                true => format!("The outcome of your {} is unknown.", action.name),
                false => format!("No history records your {}.", action.name),
            }
        }
        None => "None of your changes is left to undo.".to_owned(),
    };
    let text = format!("{text}\n{OTHERS}");
    inform(it, "Nothing to undo", (text, String::new()));
}

/// Undoes the selected change or difference, or the latest change of the selected key or folder.
pub(crate) fn key(it: &mut Dashboard) {
    if it.scope().is_none() && it.browser.enter_folder() {
        return revision(it);
    }
    let Some(((namespace, _), (key, revision))) = it.browsed().zip(it.selected_change()) else {
        return it.shared.show_error("no key is selected");
    };
    let is_latest = it.history.is_latest();
    let changes = match it.scope() {
        Some(Scope::Since(moment)) => Changes::After(*moment),
        Some(_) if !is_latest => Changes::Revision(revision),
        _ => Changes::Latest(revision),
    };
    let target = WatchTarget::Key(key);
    plan(it, Subject { namespace, target }, changes);
}

/// Undoes the selected revision, the latest one, or the listed differences, for all keys with the prefix.
pub(crate) fn revision(it: &mut Dashboard) {
    let Some((namespace, prefix)) = it.browsed() else {
        return it.shared.show_error("no namespace is open");
    };
    let revision = it.selected_change().and_then(|(_, revision)| revision);
    let changes = match it.scope() {
        Some(Scope::Since(moment)) => Changes::After(*moment),
        Some(_) if revision.is_none() => return it.shared.show_error("no change is selected"),
        _ => Changes::Revision(revision),
    };
    let target = WatchTarget::Prefix(parse_prefix(&prefix));
    plan(it, Subject { namespace, target }, changes);
}

pub(super) fn plan(it: &mut Dashboard, subject: Subject, changes: Changes) {
    start(it, subject, changes, None);
}

/// Starts the dry run. A dialog stays open during it, so that further keys do not reach the screen.
fn start(it: &mut Dashboard, subject: Subject, changes: Changes, own: Option<Action>) {
    if !subject.check(it) {
        if let Some(action) = own {
            it.undoable.forget(&action);
        }
        return;
    }
    let requests = &mut it.shared.requests;
    let cancelled = own.as_ref().map_or(0, |action| action.cancelled);
    let read = Plan::read_past(requests.client.clone(), subject, changes, cancelled);
    let id = requests.run_with_id(read, |it, id, result| on_plan(it, id, result, own));
    let text = "Checking what the undo would change…".to_owned();
    inform(it, "Undo", (text, String::new()));
    if let Some(question) = it.question() {
        question.request = Some(id);
    }
}

/// Shows the result of a dry run, unless the user has closed its dialog.
pub(crate) fn on_plan(
    it: &mut Dashboard,
    id: u64,
    result: Result<Plan, Error>,
    own: Option<Action>,
) {
    if !it.awaits(id) {
        return;
    }

    // Forget the user's own action if it can never be undone, so that the next `u` reaches the one before.
    let is_futile = result
        .as_ref()
        .map_or_else(|error| !error.is_retryable(), Plan::is_empty);
    if let Some(action) = own.as_ref().filter(|_| is_futile) {
        it.undoable.forget(action);
    }

    let plan = match result {
        Ok(plan) => plan,
        Err(error) => return refuse(it, error),
    };

    // Warn if the browser suggests fewer keys than the undo covers.
    let mut preview = wording::effect(&plan, it.shared.monitor.clock());
    if matches!(plan.subject.target, WatchTarget::Prefix(_))
        && own.is_none()
        && it.scope().is_none()
        && it.browser.is_narrowed()
    {
        preview.1.insert_str(
            0,
            "! The selected row, marks and searches do not limit this undo.\n",
        );
    }

    if plan.is_empty() {
        return inform(it, "Nothing to undo", preview);
    }

    let revision = plan.preview.effects.undone;
    let (title, confirm) = match (plan.changes, &own) {
        (_, Some(action)) => (format!("Undo your {}", action.name), "Undo"),
        // Name the keys in the title, because a small terminal hides the first lines, but not the title.
        (Changes::After(_), _) => (
            format!("Return {} to revision {revision}", plan.subject),
            "Roll back",
        ),
        _ => (format!("Undo revision {revision}"), "Undo"),
    };
    open(
        it,
        Dialog::new(title, confirm, Vec::new()),
        (plan, preview, own),
        |_, _, (_, preview, _)| preview.clone(),
        |it, _, (plan, _, own)| Ok(Some(send(it, plan.clone(), own.clone()))),
    );
}

fn send(it: &mut Dashboard, plan: Plan, own: Option<Action>) -> u64 {
    let (subject, changes) = (plan.subject.clone(), plan.changes);
    it.undoable.begin(&subject.namespace);
    let requests = &mut it.shared.requests;
    let client = requests.client.clone();
    let undo = async move {
        let evictions = client.count_evictions(&plan.subject.namespace).await;
        Ok((plan.run(&client).await?, evictions.count().await))
    };
    let id = requests.run_with_id(undo, move |it, id, result| {
        match (&result, own) {
            (Err(_), _) => {}
            (Ok(_), Some(action)) => it.undoable.undone(&action),
            (Ok((reply, _)), None) => {
                let name = wording::name(changes, reply);
                let action = Action::new(name, &subject.namespace, subject.target);
                it.undoable.push(action.at(reply.revision));
            }
        }
        let text = |(reply, evicted)| match (wording::result(changes, &reply), evicted) {
            (text, Some(count)) => format!(
                "{text} (the cache evicted {})",
                crate::output::text::counted(count, "key")
            ),
            (text, None) => text,
        };
        it.on_changed(id, result.map(text));
    });
    it.shared.progress.undo = Some(id);
    id
}

/// Shows why there is no undo.
pub(super) fn refuse(it: &mut Dashboard, error: Error) {
    inform(it, "Cannot undo", (wording::refusal(error), String::new()));
}
