//! Creates, changes and deletes namespaces.

use std::{
    cell::RefCell,
    sync::{Arc, OnceLock},
};

use bytesize::ByteSize;
use common::{
    protocol::{Configure, Recipient, SettingsPreview},
    types::{Change, NamespaceInfo, NamespaceSettings, Revision, SetNamespace},
};

use super::{Preview, field, name_field, open, optional_ttl};
use crate::{
    cluster::losses,
    operations::cover::Cover,
    tui::{
        Dashboard,
        screens::View,
        text::{counted, exact, grouped, size},
        widgets::dialog::{Dialog, Field},
    },
};

/// The subject of the dialog for settings.
struct Edited {
    before: NamespaceInfo,
    /// The last change that was previewed, and the place for its reply.
    previewed: RefCell<(Configure, Arc<OnceLock<SettingsPreview>>)>,
}

impl Edited {
    /// Returns the dry run of a change, if it has arrived. It requests one for each new change.
    fn preview(&self, it: &Dashboard, change: Configure) -> Option<SettingsPreview> {
        let mut previewed = self.previewed.borrow_mut();
        if previewed.0 != change {
            *previewed = (change.clone(), Arc::default());
            let (client, place) = (it.shared.requests.client.clone(), previewed.1.clone());
            let request = async move { client.preview_settings(&change).await };
            it.shared.requests.run(request, move |_, reply| {
                if let Ok(preview) = reply {
                    place.get_or_init(|| preview);
                }
            });
        }
        previewed.1.get().cloned()
    }
}

/// Returns the fields for the settings that [`typed_settings`] reads.
fn setting_fields() -> Vec<Field> {
    vec![
        field("default ttl", "like 10m; empty: keys do not expire"),
        field("max keys", "a number; empty: no limit"),
        field("max bytes", "like 64MiB; empty: no limit"),
    ]
}

/// Reads the settings from the field `first` on. A field for the size of a value may follow them.
fn typed_settings(dialog: &Dialog, first: usize) -> Result<NamespaceSettings, String> {
    let bytes = |at: usize| parsed::<ByteSize>(dialog.text(first + at), "a size like 64MiB");
    Ok(NamespaceSettings {
        default_ttl: optional_ttl(dialog.text(first))?,
        max_keys: parsed(dialog.text(first + 1), "a number of keys")?,
        max_bytes: bytes(2)?.map(|size| size.as_u64()),
        max_value_bytes: bytes(3)?.map(|size| size.as_u64()),
    })
}

/// Returns the settings as they are typed, in the order of their fields.
fn texts(settings: &NamespaceSettings) -> [Option<String>; 4] {
    // A rounded size would change a limit that the user has not touched.
    let bytes = |bytes: u64| match size(bytes) {
        text if text.parse() == Ok(ByteSize(bytes)) => text,
        _ => bytes.to_string(),
    };
    [
        settings.default_ttl.map(exact),
        settings.max_keys.map(|keys| keys.to_string()),
        settings.max_bytes.map(bytes),
        settings.max_value_bytes.map(bytes),
    ]
}

pub(crate) fn create_namespace(it: &mut Dashboard) {
    let mut fields = vec![field("name", "letters, digits . _ -")];
    fields.extend(setting_fields());

    let effect = |it: &Dashboard, dialog: &Dialog, _: &()| {
        let warning = match it.namespaces.find(dialog.text(0).trim()) {
            Some(_) => "This namespace exists already.",
            None if !dialog.text(1).trim().is_empty() => {
                "! With a default TTL it gets no history, so nothing can be undone.\n\
                 `raftctl ns set NAME --history 24h` turns it on."
            }
            None => "",
        };
        let effect = "On screen 4, e changes the settings later.";
        (effect.to_owned(), warning.to_owned())
    };

    let dialog = Dialog::new("Create a namespace".to_owned(), "Create", fields);
    open(it, dialog, (), effect, |it, dialog, ()| {
        let name = dialog.text(0).trim().to_owned();
        if name.is_empty() {
            return Err("the name is missing".to_owned());
        }

        // A new namespace starts from the default settings, so send only the differences from those.
        let create = Configure {
            recipient: Recipient::New,
            ..difference(
                &name,
                &NamespaceSettings::default(),
                &typed_settings(dialog, 1)?,
            )
        };

        Ok(Some(it.shared.requests.change(|client| async move {
            let created = client.configure(&create).await?;
            let is_off = created.history.is_none();
            let note = if is_off { " without a history" } else { "" };
            Ok(format!("created namespace {name}{note}"))
        })))
    });
}

/// The subject of the dialog for a delete.
struct Doomed {
    name: String,
    /// The place for the reply. The delete does not wait for it.
    cover: Arc<OnceLock<Cover>>,
}

pub(crate) fn delete_namespace(it: &mut Dashboard) {
    let Some(name) = it.namespaces.selected(&it.shared).map(|row| row.name) else {
        return it.shared.show_error("no namespace is selected");
    };

    // Look for backups in the background. The dialog shows the result when it arrives in `cover`.
    let cover = Arc::new(OnceLock::new());
    if let Some(info) = it.namespaces.find(&name) {
        let (client, place) = (it.shared.requests.client.clone(), cover.clone());
        let life = info.create_revision..Revision::MAX;
        let request = async move { Cover::find(&client, life).await };
        it.shared.requests.run(request, move |_, found| {
            place.get_or_init(|| found);
        });
    }

    let effect = |it: &Dashboard, _: &Dialog, Doomed { name, cover }: &Doomed| {
        let effect = match it.namespaces.find(name) {
            Some(it) => format!("Deletes {} ({}).", counted(it.keys, "key"), size(it.bytes)),
            None => "The namespace no longer exists.".to_owned(),
        };
        let backups = cover.get().map(|cover| cover.describe(name, None));
        let backups = backups.unwrap_or_else(|| "looking".to_owned());
        let effect = format!("{effect}\nBackups: {backups}.");
        (effect, "This cannot be undone.".to_owned())
    };

    let title = format!("Delete namespace {name}");
    let dialog = Dialog::new(title, "Delete", vec![name_field(&name)]);
    let doomed = Doomed { name, cover };
    open(it, dialog, doomed, effect, |it, _, doomed| {
        let name = doomed.name.clone();
        Ok(Some(it.shared.requests.change(|client| async move {
            let reply = client.delete_namespace(&name).await?;
            let (keys, revision) = (counted(reply.deleted, "key"), reply.revision);
            Ok(format!(
                "deleted namespace {name} with {keys} at revision {revision}"
            ))
        })))
    });
}

/// Changes the quotas and the default TTL of the selected namespace.
pub(crate) fn set_namespace(it: &mut Dashboard) {
    let row = it.namespaces.selected(&it.shared);
    let Some(before) = row.and_then(|row| it.namespaces.find(&row.name).cloned()) else {
        return it.shared.show_error("no namespace is selected");
    };
    let mut fields = setting_fields();
    fields.push(field("max value", "like 4KiB; empty: the server's limit"));
    for (field, text) in fields.iter_mut().zip(texts(&before.settings)) {
        field.input.insert(&text.unwrap_or_default());
    }
    let dialog = Dialog::new(format!("Settings of {}", before.name), "Save", fields);
    let previewed = RefCell::default();
    let edited = Edited { before, previewed };
    open(
        it,
        dialog,
        edited,
        effect_of_settings,
        |it, dialog, edited| {
            let before = &edited.before;
            let change = difference(&before.name, &before.settings, &typed_settings(dialog, 0)?);
            Ok(Some(it.shared.requests.change(|client| async move {
                client.configure(&change).await?;
                Ok(format!("saved the settings of {}", change.name()))
            })))
        },
    );
}

/// Returns the command that leads from one set of limits to another.
fn difference(name: &str, old: &NamespaceSettings, new: &NamespaceSettings) -> Configure {
    Configure {
        limits: SetNamespace {
            name: name.to_owned(),
            max_keys: change(old.max_keys, new.max_keys),
            max_bytes: change(old.max_bytes, new.max_bytes),
            max_value_bytes: change(old.max_value_bytes, new.max_value_bytes),
            default_ttl: change(old.default_ttl, new.default_ttl),
        },
        ..Configure::default()
    }
}

/// Keeps an untouched setting, because another client may have changed it since.
fn change<T: PartialEq>(old: Option<T>, new: Option<T>) -> Change<T> {
    match old == new {
        true => Change::Keep,
        false => new.map_or(Change::Clear, Change::Set),
    }
}

fn effect_of_settings(it: &Dashboard, dialog: &Dialog, edited: &Edited) -> Preview {
    let before = &edited.before;
    let now = it.namespaces.find(&before.name).unwrap_or(before);
    let mut effect = format!(
        "The namespace has {} ({}).",
        counted(now.keys, "key"),
        size(now.bytes)
    );
    let new = match typed_settings(dialog, 0) {
        Ok(new) => new,
        Err(reason) => return (effect, reason),
    };

    // List the settings that change.
    let pairs = texts(&before.settings).into_iter().zip(texts(&new));
    for (field, (old, new)) in dialog.fields.iter().zip(pairs) {
        if old != new {
            let [old, new] = [&old, &new].map(|text| text.as_deref().unwrap_or("none"));
            effect += &format!("\n{}: {old} → {new}", field.label);
        }
    }
    if new.default_ttl != before.settings.default_ttl {
        effect += "\nExisting keys keep their TTL.";
    }

    // Warn if the namespace already exceeds a new limit. A dry run tells whether it is a cache, and what it loses.
    let keys = new.max_keys.filter(|max| *max < now.keys).map(grouped);
    let bytes = new.max_bytes.filter(|max| *max < now.bytes).map(size);
    let warning = keys.or(bytes).map(|limit| {
        let preview = edited.preview(it, difference(&before.name, &before.settings, &new));
        let outcome = match preview
            .as_ref()
            .map(|preview| (preview.after.cache, losses(preview)))
        {
            Some((None, _)) => "Its keys stay, but it cannot grow".to_owned(),
            Some((_, Some(lost))) => format!("This {lost}"),
            // Cover both cases. The reply may be on its way, or the dry run may have failed.
            _ => "If it is a cache, this evicts keys at once".to_owned(),
        };
        format!("! It exceeds the limit of {limit}.\n{outcome}.")
    });

    (effect, warning.unwrap_or_default())
}

/// Parses a field that may be empty.
fn parsed<T: std::str::FromStr>(text: &str, what: &str) -> Result<Option<T>, String> {
    match text.trim() {
        "" => Ok(None),
        text => text
            .parse()
            .map(Some)
            .map_err(|_| format!("{text:?} is not {what}")),
    }
}
