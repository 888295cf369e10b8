//! Erases past values, and waits until they have left the files of all members.

use bytes::Bytes;

use super::{Preview, Sent, inform, name_field, open};
use crate::{
    output::shell::word,
    tui::{Dashboard, requests::reason, text, widgets::dialog::Dialog},
};

/// A namespace, and a key unless the whole history is erased.
type Subject = (String, Option<Bytes>);

/// Erases the past values of the selected key.
pub(crate) fn key(it: &mut Dashboard) {
    let Some((key, _)) = it.selected_change() else {
        return it.shared.show_error("no key is selected");
    };
    let title = format!("Purge {}", text::key(&key, 40));
    let dialog = Dialog::new(title, "Erase", Vec::new());
    let subject = (it.history.namespace.clone(), Some(key));
    open(it, dialog, subject, effect, send);
}

/// Erases the history of the namespace.
pub(crate) fn all(it: &mut Dashboard) {
    let namespace = it.history.namespace.clone();
    let title = format!("Purge the history of {namespace}");
    let dialog = Dialog::new(title, "Erase", vec![name_field(&namespace)]);
    open(it, dialog, (namespace, None), effect, send);
}

fn effect(_: &Dashboard, _: &Dialog, (namespace, key): &Subject) -> Preview {
    let keys = key.as_ref().map_or("all keys", |_| "this key");
    let effect = format!(
        "Erases the past values of {keys} in {namespace}. Current values stay.\n\
         Then it waits until every member has replaced its files.\n\
         Earlier backups keep the values, so rotate a leaked secret."
    );
    (effect, "! This cannot be undone.".to_owned())
}

fn send(it: &mut Dashboard, _: &Dialog, subject: &Subject) -> Sent {
    let (namespace, key) = subject.clone();
    let requests = &mut it.shared.requests;
    let space = requests.client.namespace(&namespace);

    // The purge removes the values from the history, and the scrub removes them from the files. The scrub has its own
    // result, because it can fail after the purge has succeeded.
    let purge = async move {
        let revision = match key {
            Some(key) => space.purge_key_history(key).await?,
            None => space.purge_history().await?,
        };
        Ok((revision, space.scrub(|_| {}).await))
    };

    Ok(Some(requests.run_with_id(
        purge,
        move |it, id, result| match result {
            Err(error) => it.on_changed(id, Err(error)),
            Ok((revision, Ok(_))) => it.on_changed(
                id,
                Ok(format!(
                    "erased from the files of all members  revision {revision}"
                )),
            ),
            // Report the purge as done, and the failed scrub separately. The dialog must not offer the purge again,
            // which would also erase later changes.
            Ok((revision, Err(error))) => {
                let text =
                    format!("purged, but the values may remain in files  revision {revision}");
                it.on_changed(id, Ok(text));
                if it.overlay.is_none() {
                    let advice = format!(
                        "`raftctl history purge {} --wait` removes them from the files.",
                        word(&namespace)
                    );
                    inform(
                        it,
                        "Purged, but not from all files",
                        (reason(&error), advice),
                    );
                }
            }
        },
    )))
}
