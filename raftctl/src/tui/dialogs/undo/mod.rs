//! Undoes changes in two steps: a dry run, and a dialog that shows its result.
//!
//! The undo names a revision of the dry run, so it never reverts a change that the dialog has not shown.

mod plan;
mod wording;

use common::{Error, types::WatchTarget};

use super::{inform, open};
use crate::tui::{Dashboard, screens::history::Scope, text::parse_prefix, widgets::dialog::Dialog};
pub(crate) use plan::{Changes, Plan};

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

/// Starts the dry run. A dialog stays open during it, so that further keys do not reach the screen.
pub(super) fn plan(it: &mut Dashboard, subject: Subject, changes: Changes) {
    if !subject.check(it) {
        return;
    }
    let requests = &mut it.shared.requests;
    let id = requests.run_with_id(
        Plan::read(requests.client.clone(), subject, changes),
        on_plan,
    );
    let text = "Checking what the undo would change…".to_owned();
    inform(it, "Undo", (text, String::new()));
    if let Some(question) = it.question() {
        question.request = Some(id);
    }
}

/// Shows the result of a dry run, unless the user has closed its dialog.
pub(crate) fn on_plan(it: &mut Dashboard, id: u64, result: Result<Plan, Error>) {
    if !it.awaits(id) {
        return;
    }
    let plan = match result {
        Ok(plan) => plan,
        Err(error) => return refuse(it, error),
    };
    let mut preview = wording::effect(&plan, it.shared.monitor.clock());
    if matches!(plan.subject.target, WatchTarget::Prefix(_))
        && it.scope().is_none()
        && it.browser.is_narrowed()
    {
        preview.1.insert_str(
            0,
            "! The selected row, marks and searches do not limit this undo.\n",
        );
    }
    let effects = &plan.preview.effects;
    if effects.restored == 0 && effects.deleted == 0 {
        return inform(it, "Nothing to undo", preview);
    }
    let revision = effects.undone;
    let (title, confirm) = match plan.changes {
        // A small terminal hides the first lines, but not the title.
        Changes::After(_) => (
            format!("Return {} to revision {revision}", plan.subject),
            "Go back",
        ),
        _ => (format!("Undo revision {revision}"), "Undo"),
    };
    open(
        it,
        Dialog::new(title, confirm, Vec::new()),
        (plan, preview),
        |_, _, (_, preview)| preview.clone(),
        |it, _, (plan, _)| {
            let plan = plan.clone();
            let id = it.shared.requests.change(|client| async move {
                Ok(wording::result(plan.changes, &plan.run(&client).await?))
            });
            it.shared.progress.undo = Some(id);
            Ok(Some(id))
        },
    );
}

/// Shows why there is no undo.
pub(super) fn refuse(it: &mut Dashboard, error: Error) {
    inform(it, "Cannot undo", (wording::refusal(error), String::new()));
}
