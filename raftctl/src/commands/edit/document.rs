//! The keys with a prefix as a YAML document, and the changes that an edit of it means.
//!
//! An export and its import do not always give the same keys: `a` beside `a/b` gains a key for their names. So an
//! edit is compared with the import of the untouched document, and only what differs from that is a change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::types::{Entry, ValueType};

use super::{origins::Origins, types};
use crate::{
    formats::{
        Item, OnConflict,
        read::{self, Event, Format, Options, Sink, excerpt},
        shape::{folders_above, is_names_key},
        write::yaml,
    },
    operations::transfer::plan::{Plan, Wanted, reason_to_spare},
    output::{Exit, Failure},
    waiting::prefix::State,
};

/// The new value of each key. `None` deletes it.
pub(super) type Changes = BTreeMap<Bytes, Option<Item>>;

/// The keys with a prefix at one revision.
pub(super) struct Settings {
    pub(super) prefix: Bytes,
    /// The keys in the document.
    pub(super) shown: State,
    /// The other keys, each with the reason.
    pub(super) hidden: BTreeMap<Bytes, &'static str>,
}

impl Settings {
    pub(super) fn new(prefix: Bytes, state: State) -> Self {
        let (mut shown, mut hidden) = (State::default(), BTreeMap::new());
        for (entry, value_type) in state.entries.into_iter().zip(state.types) {
            if let Some(reason) = reason_to_hide(&entry, &prefix) {
                hidden.insert(entry.key, reason);
            } else {
                shown.entries.push(entry);
                shown.types.push(value_type);
            }
        }
        Self {
            prefix,
            shown,
            hidden,
        }
    }

    /// Returns the document as it would be after these changes.
    pub(super) fn text(&self, changes: &Changes) -> String {
        let stored = self.shown.entries.iter().zip(&self.shown.types);
        let kept = stored
            .filter(|(entry, _)| !changes.contains_key(&entry.key))
            .map(|(entry, value_type)| (&entry.key, &entry.value, *value_type));
        let written = changes.values().flatten();
        let written = written.map(|item| (&item.key, &item.value, item.value_type));
        let (pairs, types): (Vec<_>, Vec<_>) = kept
            .chain(written)
            .map(|(key, value, it)| ((key.slice(self.prefix.len()..), value.clone()), it))
            .unzip();
        match yaml::nested(&pairs, &types).content {
            // No line could be added after it.
            empty if empty == "{}\n" && changes.is_empty() => String::new(),
            text => text,
        }
    }

    /// Returns the changes that an import of these values would make. Each key keeps its type at its new place.
    fn import(&self, wanted: Wanted, origins: &Origins) -> Changes {
        // The plan folds the members of a JSON object or a hash into one value. So it needs those at their new places.
        let moved = self.moved(origins);
        let plan = Plan::new(wanted, &moved);
        let unchanged = plan.unchanged.iter().map(|entry| Item {
            value_type: moved.get(&entry.key).and_then(|(_, value_type)| value_type),
            ..Item::new(0, entry.key.clone(), entry.value.clone())
        });

        // A stored key is deleted unless the document has it, and written unless it stays as it is.
        let stored = self.shown.entries.iter();
        let mut changes = Changes::from_iter(stored.map(|entry| (entry.key.clone(), None)));
        for item in plan.puts.into_iter().map(|(item, _)| item).chain(unchanged) {
            match self.content(&item.key) == Some((&item.value, item.value_type)) {
                true => changes.remove(&item.key),
                false => changes.insert(item.key.clone(), Some(item)),
            };
        }
        changes
    }

    /// Returns the keys that an edit keeps, under their new names.
    fn moved(&self, origins: &Origins) -> State {
        let stored = |path: &[u8]| self.shown.get(origins.get(path)?);
        let mut state = State::default();
        for (new, old) in origins.iter() {
            // A key that moves into a JSON object or a hash becomes a member of that value.
            let becomes_member =
                new != old && folders_above(new).any(|path| stored(path).is_some());
            if let Some((entry, value_type)) = stored(new).filter(|_| !becomes_member) {
                let key = new.clone();
                state.entries.push(Entry {
                    key,
                    ..entry.clone()
                });
                state.types.push(value_type);
            }
        }
        state
    }

    /// Returns the value and the type of a key. A write of the same ones is no change.
    pub(super) fn content(&self, key: &[u8]) -> Option<(&Bytes, Option<ValueType>)> {
        let (entry, value_type) = self.shown.get(key)?;
        Some((&entry.value, value_type))
    }
}

/// Settings that are open in the editor.
pub(super) struct Document {
    pub(super) settings: Settings,
    /// The values of the untouched text.
    values: Wanted,
    /// What an import of the untouched text would change.
    untouched: Changes,
}

impl Document {
    /// # Errors
    /// If the document of these settings cannot be read back.
    pub(super) fn new(settings: Settings) -> Result<Self, Failure> {
        let text = settings.text(&Changes::new());
        let values = parse(text.as_bytes(), &settings.prefix).map_err(|failure| {
            let message = format!("the keys do not form one YAML document ({failure})");
            Failure::new(Exit::ERROR, "key_refused", message)
                .with_hint("choose a longer --prefix, or edit one key at a time")
        })?;
        let untouched = settings.import(values.clone(), &origins(&values, &values));
        Ok(Self {
            settings,
            values,
            untouched,
        })
    }

    /// Returns what the user has changed.
    ///
    /// # Errors
    /// If the text is invalid, has a value that does not fit its type, or names a key that the document omits.
    pub(super) fn changes(&self, text: &[u8]) -> Result<Changes, Failure> {
        let mut wanted = parse(text, &self.settings.prefix)?;
        let origins = origins(&self.values, &wanted);
        let text = String::from_utf8_lossy(text);
        types::keep(&mut wanted, &self.values, &origins, &text)?;

        let mut changes = self.settings.import(wanted, &origins);
        let keys = changes.keys().chain(self.untouched.keys());
        let touched: BTreeSet<Bytes> = keys
            .filter(|key| effect(&changes, key) != effect(&self.untouched, key))
            .map(unit)
            .collect();
        changes.retain(|key, _| touched.contains(&unit(key)));

        for item in changes.values_mut().flatten() {
            if let Some(reason) = self.settings.hidden.get(&item.key) {
                let (line, key) = (item.line, excerpt(&item.key));
                let message = format!("line {line}: key {key} cannot be edited here: {reason}");
                let failure = Failure::new(Exit::ERROR, "invalid_input", message);
                return Err(failure.with_hint("remove the line, or choose another name"));
            }

            // The document shows neither that a string is marked as one, nor that a table is a hash.
            let path = origins.get(&item.key);
            match path.and_then(|path| self.settings.content(path)?.1) {
                Some(ValueType::Hash) if !ValueType::Hash.admits(&item.value) => {
                    let hint = "a hash needs a field, and its fields are text, so put a number or a boolean in quotes";
                    return Err(types::lost(item, "hash").with_hint(hint));
                }
                old @ Some(ValueType::Hash) => item.value_type = old,
                old @ Some(ValueType::Text) => item.value_type = item.value_type.or(old),
                _ => {}
            }
        }
        Ok(changes)
    }
}

fn origins(old: &Wanted, new: &Wanted) -> Origins {
    let [old, new] = [old, new].map(|all| all.iter().map(|(key, item)| (key, &item.value)));
    Origins::new(old, new)
}

/// Whether a text has only comments and empty lines.
pub(super) fn is_blank(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    lines.all(|line| matches!(line, "" | "---" | "...") || line.starts_with('#'))
}

fn reason_to_hide(entry: &Entry, prefix: &[u8]) -> Option<&'static str> {
    if let Some(reason) = reason_to_spare(entry) {
        Some(reason)
    } else if str::from_utf8(&entry.key[prefix.len()..]).is_err() {
        Some("its name is not UTF-8")
    } else if str::from_utf8(&entry.value).is_err() {
        Some("its value is not UTF-8")
    } else {
        None
    }
}

/// Returns whether a key is changed, and to which value and type.
fn effect<'a>(changes: &'a Changes, key: &Bytes) -> Option<Option<(&'a Bytes, Option<ValueType>)>> {
    let new = changes.get(key)?.as_ref();
    Some(new.map(|item| (&item.value, item.value_type)))
}

/// Returns what a key has in common with those that must change together with it. The keys for the names of one
/// table differ only in a checksum after their last `-`.
fn unit(key: &Bytes) -> Bytes {
    let dash = key.iter().rposition(|byte| *byte == b'-');
    let end = dash.filter(|_| is_names_key(key));
    key.slice(..end.unwrap_or(key.len()))
}

/// Reads a text as `import --replace` does.
fn parse(text: &[u8], prefix: &Bytes) -> Result<Wanted, Failure> {
    const BATCH: usize = 1000;

    // The names in the document lack the prefix, so add it.
    let mut wanted = Wanted::new();
    let mut send = |event| {
        if let Event::Batch(batch) = event {
            wanted.extend(batch.into_iter().map(|item| {
                let key = Bytes::from([&prefix[..], &item.key].concat());
                (key.clone(), Item { key, ..item })
            }));
        }
        true
    };

    let options = Options {
        format: Some(Format::Yaml),
        repeats: Some(OnConflict::Fail),
        ..Options::default()
    };
    let read = Sink::run(BATCH, &mut send, |sink| {
        sink.target.is_replaced = true;
        sink.target.records_names = true;
        read::stream(text, &options, sink)
    });

    match read {
        Ok(()) => Ok(wanted),
        // A key is repeated. Replace the hint of the import, because it names options that an edit lacks.
        Err(failure) if failure.code() == "exists" => {
            let failure = Failure::new(Exit::ERROR, "invalid_input", failure.to_string());
            Err(failure.with_hint("remove or rename one of them"))
        }
        Err(failure) => Err(failure),
    }
}
