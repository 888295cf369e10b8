//! Asks for a past moment, to compare with it or to roll back to it.

use common::{
    json::time::parse_past,
    types::{Moment, WatchTarget},
};

use super::{
    field, open,
    undo::{self, Subject},
};
use crate::{
    operations::undo::Changes,
    tui::{Dashboard, screens::history::Scope, text::parse_prefix, widgets::dialog::Dialog},
};

/// Lists the differences of the keys with the prefix.
pub(crate) fn diff(it: &mut Dashboard) {
    let Some((namespace, prefix)) = it.browsed() else {
        return it.shared.show_error("no namespace is open");
    };
    let target = WatchTarget::Prefix(parse_prefix(&prefix));
    let text = format!(
        "Compares {} with a past state.",
        Subject { namespace, target }
    );
    ask(it, "Differences", "Compare", text, |it, moment| {
        it.open_history(Scope::Since(moment))
    });
}

/// Undoes all later changes of the keys with the prefix, or of the key whose history is open.
pub(crate) fn go_back(it: &mut Dashboard) {
    let Some((namespace, prefix)) = it.browsed() else {
        return it.shared.show_error("no namespace is open");
    };
    let target = match it.scope() {
        Some(Scope::Key(key)) => WatchTarget::Key(key.clone()),
        _ => WatchTarget::Prefix(parse_prefix(&prefix)),
    };
    let subject = Subject { namespace, target };
    if subject.check(it) {
        let text = format!("Returns {subject} to a past state.");
        ask(it, "Roll back", "Preview", text, move |it, moment| {
            undo::plan(it, subject.clone(), Changes::After(moment))
        });
    }
}

fn ask(
    it: &mut Dashboard,
    title: &str,
    confirm: &'static str,
    mut text: String,
    then: impl Fn(&mut Dashboard, Moment) + 'static,
) {
    // Choose the moment that an empty field stands for, and name it in the text.
    let selected = it.selected_change().and_then(|(_, revision)| revision);
    let default = match (it.scope(), selected) {
        (Some(Scope::Since(moment)), _) => {
            text += "\nEmpty: the state that the list compares with.";
            Some(*moment)
        }
        (_, Some(revision)) => {
            text += &format!("\nEmpty: the state before the selected revision {revision}.");
            Some(revision.saturating_sub(1).into())
        }
        (_, None) => None,
    };

    let fields = vec![field("moment", "10m, a date in UTC, or a revision")];
    open(
        it,
        Dialog::new(title.to_owned(), confirm, fields),
        (text, default, then),
        |_, _, (text, ..)| (text.clone(), String::new()),
        |it, dialog, (_, default, then)| {
            // A plain number is a revision. Anything else must be a duration or a date.
            let moment = match (dialog.text(0).trim(), default) {
                ("", Some(moment)) => *moment,
                (typed, _) => typed
                    .parse()
                    .map(Moment::Revision)
                    .or_else(|_| parse_past(typed))?,
            };
            then(it, moment);
            Ok(None)
        },
    );

    // A prompt closes on confirmation, because it has no reply to wait for.
    if let Some(question) = it.question() {
        question.is_prompt = true;
    }
}
