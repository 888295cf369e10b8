//! Writes a value that was typed or edited.

use std::rc::Rc;

use bytes::Bytes;
use common::{
    Error, Rejection,
    protocol::{ReportedWrite, TypedPut},
    types::{Condition, Lifetime, Put, ValueType, WatchTarget},
};

use super::{Preview, field, open, open_with, optional_ttl, undo::Action};
use crate::{
    operations::types::kind::{Edited, is_yaml_scalar},
    output::diff::Line,
    tui::{
        Dashboard,
        requests::Edit,
        text::{self, exact, parse_key, size},
        widgets::{dialog::Dialog, diff, value::Form},
    },
};

pub(crate) fn put(it: &mut Dashboard) {
    let Some(namespace) = it.browser.namespace.clone() else {
        return it.shared.show_error("no namespace is open");
    };
    let mut fields = vec![
        field("key", "escapes: \\n \\t \\xNN \\\\"),
        field("value", "text"),
        field("ttl", "like 5m; empty: the namespace's TTL"),
    ];
    fields[0].input.insert(&it.browser.table.filter);
    let dialog = Dialog::new(format!("Put a key in {namespace}"), "Put", fields);
    let effect =
        |it: &Dashboard, dialog: &Dialog, namespace: &String| effect_of_put(it, dialog, namespace);
    open_with(
        it,
        dialog,
        Rc::new(namespace),
        effect,
        |it, question, namespace| {
            let dialog = &question.dialog;
            let key = new_key(dialog.text(0))?;
            it.may_write(namespace, &key)?;

            // The put only replaces what the dialog has described.
            let condition = match it.browser.find(&key) {
                _ if question.accepts_newer => None,
                (Some(shown), _) => {
                    let known = it.undoable.known_revision(namespace, &key, shown.revision);
                    Some(Condition::Revision(known))
                }
                (None, true) => Some(Condition::Absent),
                (None, false) => None,
            };
            let put = Put {
                condition,
                lifetime: optional_ttl(dialog.text(2))?.map_or(Lifetime::Default, Lifetime::Ttl),
                ..Put::new(namespace.as_str(), key, dialog.text(1).to_owned())
            };
            Ok(Some(send_put(it, Verb::Put, put, None)))
        },
    );
    if let Some(question) = it.question() {
        question.compare = Some(overwritten);
    }
}

/// Compares the typed value with the current one, if the browser has all of that.
fn overwritten(it: &Dashboard, dialog: &Dialog) -> Option<Vec<Line>> {
    let old = it.browser.short_value(&new_key(dialog.text(0)).ok()?)?;
    Some(differences(Some(old), dialog.text(1).as_bytes()))
}

fn differences(old: Option<&[u8]>, new: &[u8]) -> Vec<Line> {
    diff::shorten(
        diff::compare(old, Some(new), Form::Json),
        "The rest is too long to show.",
    )
}

fn effect_of_put(it: &Dashboard, dialog: &Dialog, namespace: &str) -> Preview {
    if dialog.text(0).is_empty() {
        return ("Type a key and its value.".to_owned(), String::new());
    }
    let key = match new_key(dialog.text(0)) {
        Ok(key) => key,
        Err(reason) => return (String::new(), reason),
    };
    if let Err(reason) = it.may_write(namespace, &key) {
        return (String::new(), format!("! {reason}"));
    }

    // `(None, true)` means that the key does not exist, and `(None, false)` that the browser cannot tell.
    let entry = match it.browser.find(&key) {
        (Some(it), _) => format!(
            "Overwrites {}, version {}, revision {}.",
            size(it.size),
            it.version,
            it.revision
        ),
        (None, true) => "Creates the key.".to_owned(),
        (None, false) => "Creates the key or overwrites its value.".to_owned(),
    };

    match optional_ttl(dialog.text(2)) {
        Ok(ttl) => {
            let written = size(dialog.text(1).len() as u64);
            let expires = ttl.map(|ttl| format!(" that expires after {}", exact(ttl)));
            let expires = expires.unwrap_or_default();

            // Without a typed TTL, the user may expect the key to keep its lease or TTL. A put does not, so warn.
            let old = it.browser.find(&key).0.filter(|_| ttl.is_none());
            let warning = match old.map(|old| (old.lease, old.ttl)) {
                Some((Some(_), _)) => "! The key loses its lease. An edit with e keeps it.",
                Some((_, Some(_))) => "! The key loses its current TTL. An edit with e keeps it.",
                _ => "",
            };
            (
                format!("{entry}\nWrites {written}{expires}."),
                warning.to_owned(),
            )
        }
        Err(reason) => (entry, reason),
    }
}

/// The origin of a put.
#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Put,
    Edit,
}

fn send_put(it: &mut Dashboard, verb: Verb, put: Put, value_type: Option<ValueType>) -> u64 {
    let (name, target) = (text::key(&put.key, 40), WatchTarget::Key(put.key.clone()));
    let title = match verb {
        Verb::Put => format!("put of {name}"),
        Verb::Edit => format!("edit of {name}"),
    };
    let action = Action::new(title, &put.namespace, target);
    it.undoable.begin(&put.namespace);

    // A put keeps the type of its key. The dialog of an edit has already chosen the type.
    let client = it.shared.requests.client.clone();
    let request = async move {
        let typed = TypedPut { put, value_type };
        if verb == Verb::Edit {
            return client.put_typed(typed).await;
        }
        let write = ReportedWrite::Put {
            is_yaml_scalar: is_yaml_scalar(&typed.put.value),
            typed,
        };
        client.write_reported(write).await?.put().cloned()
    };

    it.shared
        .requests
        .run_with_id(request, move |it, id, result| match result {
            Ok(reply) => {
                let (revision, version) = (reply.revision, reply.version);
                it.undoable.push(action.at(revision));
                let text = format!("put {name}  revision {revision}  version {version}");
                it.on_changed(id, Ok(text));
            }
            // After a conflict, a put asks again. An edit takes the next arm, and gets its own dialog, which keeps the
            // text.
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) if verb == Verb::Put => {
                it.on_newer_value(id)
            }
            Err(error) => {
                it.undoable.failed(&action, &error);
                it.on_changed(id, Err(error));
            }
        })
}

fn edited(edit: &Edit) -> Edited {
    let text = edit.text.as_deref().unwrap_or_default();
    Edited::new(&edit.original, edit.value_type, text)
}

/// The message when an edited text is not written.
const KEPT: &str = "not written; e on this key continues with the text";

/// Asks whether to write a text that was edited.
pub(crate) fn write(it: &mut Dashboard, edit: Edit) {
    let title = format!("Write {}", text::key(&edit.key, 40));
    let mut dialog = Dialog::new(title, "Write", Vec::new());
    dialog.cancelled = KEPT;
    let old = (edit.base > 0).then_some(&edit.original[..]);
    dialog.diff = differences(old, edit.text.as_deref().unwrap_or_default());

    // Keep the text as a draft, so that it survives a cancelled dialog or a failed write.
    it.browser.draft = Some((edit.clone(), None));

    let effect = |it: &Dashboard, _: &Dialog, edit: &Edit| {
        let after = size(edit.text.as_ref().map_or(0, |text| text.len() as u64));
        let warning = match it.browser.find(&edit.key) {
            (Some(entry), _) if entry.revision > edit.base => {
                "The key has changed: this write will fail.".to_owned()
            }
            (None, true) if edit.base > 0 => "The key is gone: this write will fail.".to_owned(),
            _ => edited(edit)
                .warning
                .map_or_else(String::new, |it| format!("! {it}")),
        };
        let effect = match edit.base {
            0 => format!("Creates the key with {after}, if it still does not exist."),
            base => {
                let before = size(edit.original.len() as u64);
                format!("{before} → {after}, if revision {base} is still the latest.")
            }
        };
        (effect, warning)
    };

    open(it, dialog, edit, effect, |it, _, edit| {
        // Write only if the key is still as the editor got it. A `base` of 0 means that the key did not exist.
        let (condition, lifetime) = match edit.base {
            0 => (Condition::Absent, Lifetime::Default),
            base => (Condition::Revision(base), Lifetime::Keep),
        };
        let text = edit.text.clone().unwrap_or_default();
        let put = Put {
            condition: Some(condition),
            lifetime,
            ..Put::new(&edit.namespace, edit.key.clone(), text)
        };

        // Note the request in the draft, so that its success discards the draft.
        let request = Some(send_put(it, Verb::Edit, put, edited(edit).value_type));
        it.browser.draft = Some((edit.clone(), request));
        Ok(request)
    });
}

/// Asks whether to edit a text again, because the key has changed since it was read, or is gone.
pub(super) fn edit_again(it: &mut Dashboard, edit: Edit, is_gone: bool) {
    let state = if is_gone { "is gone" } else { "was changed" };
    let title = format!("{} {state}", text::key(&edit.key, 40));
    let mut dialog = Dialog::new(title, "Edit again", Vec::new());
    dialog.cancelled = KEPT;
    it.browser.draft = Some((edit.clone(), None));

    let cause = if is_gone {
        "The key has expired or was deleted. Edit again to create it.".to_owned()
    } else {
        format!("The key has changed since you read revision {}.", edit.base)
    };
    let effect = |_: &Dashboard, _: &Dialog, (_, cause): &(Edit, String)| {
        let kept = "Nothing was written. Your text is kept.";
        (format!("{cause}\n{kept}"), String::new())
    };
    open(it, dialog, (edit, cause), effect, |it, _, (edit, _)| {
        let (namespace, key) = (edit.namespace.clone(), edit.key.clone());
        it.shared.requests.edit(namespace, key, edit.text.clone());
        Ok(None)
    });
}

fn new_key(text: &str) -> Result<Bytes, String> {
    match text {
        "" => Err("The key is missing.".to_owned()),
        text => parse_key(text),
    }
}
