//! Deletes a key. The dialog says whether an undo could restore it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use common::{Error, client::Namespace, types::Irreversible};

use super::{Preview, open};
use crate::tui::{
    Dashboard,
    requests::reason,
    text::{self, size},
    widgets::dialog::Dialog,
};

struct Subject {
    namespace: String,
    key: Bytes,
    /// The result of [`obstacle`], when it has arrived.
    checked: Arc<OnceLock<Result<Option<&'static str>, Error>>>,
}

pub(crate) fn key(it: &mut Dashboard) {
    let key = it.browser.selected_key();
    let Some((namespace, key)) = it.browser.namespace.clone().zip(key) else {
        return it.shared.show_error("no key is selected");
    };
    if !it.check_write(&namespace, &key) {
        return;
    }
    let requests = &mut it.shared.requests;
    let check = obstacle(requests.client.namespace(&namespace), key.clone());
    let dialog = Dialog::new(
        format!("Delete {}", text::key(&key, 40)),
        "Delete",
        Vec::new(),
    );
    let subject = Subject {
        namespace,
        key,
        checked: Arc::default(),
    };
    let checked = subject.checked.clone();
    requests.run(check, move |_, result| {
        checked.get_or_init(|| result);
    });
    open(it, dialog, subject, effect, |it, _, subject| {
        let (namespace, key) = (subject.namespace.clone(), subject.key.clone());
        Ok(Some(it.shared.requests.change(|client| async move {
            let name = text::key(&key, 40);
            let reply = client.namespace(namespace).delete(key).await?;
            Ok(match reply.deleted {
                0 => format!("{name} did not exist"),
                _ => format!("deleted {name}  revision {}", reply.revision),
            })
        })))
    });
}

/// Returns why an undo could not restore a key, if that is so.
async fn obstacle(space: Namespace, key: Bytes) -> Result<Option<&'static str>, Error> {
    let preview = space.preview_delete(vec![key]).await?;
    Ok(match preview.irreversible {
        Some(Irreversible::NoHistory) => Some("the namespace keeps no history"),
        Some(_) => Some("memory or disk space is low"),
        None if preview.not_kept > 0 => Some("no history keeps a collection or a Bloom filter"),
        None => None,
    })
}

fn effect(it: &Dashboard, _: &Dialog, subject: &Subject) -> Preview {
    let entry = match it.browser.find(&subject.key).0 {
        Some(it) => format!(
            "{}, version {}, revision {}",
            size(it.size),
            it.version,
            it.revision
        ),
        None => "The key no longer exists.".to_owned(),
    };
    let (undo, warning) = match subject.checked.get() {
        None => ("Checking whether this can be undone…", String::new()),
        Some(Ok(None)) => (
            "This can be undone: D lists the deleted keys.",
            String::new(),
        ),
        Some(Ok(Some(why))) => ("", format!("! This cannot be undone: {why}.")),
        Some(Err(Error::UpgradeRequired { .. })) => {
            ("An undo needs the history of the namespace.", String::new())
        }
        Some(Err(error)) => (
            "",
            format!("! An undo may be impossible: {}", reason(error)),
        ),
    };
    (
        format!("In namespace {}.\n{entry}\n{undo}", subject.namespace),
        warning,
    )
}
