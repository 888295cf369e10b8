//! Finds out how new and deleted keys change the maps and lists of a nested export.
//!
//! It takes two steps, because most writes change none. A [`Sample`] of a few keys names the folders that may be
//! affected. Only for those does [`compare`] build the document, as an export would.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    Client,
    types::{Consistency, Grant, List, ValueType, WhoAmI},
};
use futures::future::join_all;

use super::Typed;
use crate::{
    formats::{shape::is_names_key, write::tree::Node},
    operations::state::first_keys,
};

/// The number of keys that a sample has of each folder.
const SAMPLED_KEYS: u32 = 8;

/// The number of folders that are sampled for a key, from the key itself upwards.
const SAMPLED_LEVELS: usize = 8;

/// A folder with more keys, or with more than a page of values, is not compared.
const MAX_KEYS: u32 = 2000;

/// A key that was created or deleted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Touched<'a> {
    pub(super) key: &'a str,
    pub(super) is_created: bool,
}

/// A change of the shape. Each variant starts with the path that it concerns.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reshaped {
    ListToMap(String),
    MapToList(String),
    /// A map or a list has lost its last key.
    Vanished(String, Container),
    /// A value has taken the place of a map or a list.
    Covered(String, Container),
    /// A new key lies below a value, so it cannot be nested.
    Beside(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Container {
    Map,
    List,
}

impl Container {
    fn of(node: &Node) -> Option<Self> {
        match node {
            Node::Table(_) => Some(Self::Map),
            Node::List(_) => Some(Self::List),
            Node::Text(_) | Node::Binary(_) | Node::Literal(_) => None,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Map => "map",
            Self::List => "list",
        }
    }

    /// Returns the value of a key that stands for an empty one.
    pub(super) fn empty(self) -> &'static str {
        match self {
            Self::Map => "{}",
            Self::List => "[]",
        }
    }
}

/// Returns the paths of the folders of a key, the outermost first, and then the key.
fn paths(key: &str) -> impl Iterator<Item = &str> {
    let folders = key.rmatch_indices('/').map(|(at, _)| &key[..at]);
    Vec::from_iter(folders.take(SAMPLED_LEVELS))
        .into_iter()
        .rev()
        .chain([key])
}

/// Returns the rest of a key below a path.
fn below<'a>(key: &'a str, path: &str) -> Option<&'a str> {
    key.strip_prefix(path)?.strip_prefix('/')
}

/// Returns whether a key is a path, or lies below it.
pub(super) fn is_within(key: &str, path: &str) -> bool {
    key == path || below(key, path).is_some()
}

/// The first keys of the folders around some keys. It may be from before or after their write.
#[derive(Default)]
pub(super) struct Sample {
    keys: BTreeMap<String, Typed>,
    /// The prefix that was read for each path.
    prefixes: BTreeMap<String, String>,
}

impl Sample {
    /// Reads all folders at once. A read that fails only makes the sample smaller.
    pub(super) async fn read(
        client: &Client,
        namespace: &str,
        keys: &[Bytes],
        has_token: bool,
    ) -> Self {
        // Ask for the grants first, because a forbidden request would alarm the readers of the audit log. `None` means
        // that no grants limit the reads.
        let grants = match has_token {
            true => match client.read(WhoAmI, Consistency::STALE).await {
                Ok(sender) => sender.user.map(|_| sender.grants),
                Err(_) => return Self::default(),
            },
            false => None,
        };
        let may_read = |prefix: &String| {
            let covers = |grant: &Grant| grant.lets_read(namespace, prefix.as_bytes());
            grants.as_ref().is_none_or(|it| it.iter().any(covers))
        };

        // Choose a readable prefix for each path. The form without the slash is preferred, because it also finds a
        // value in the place of the folder.
        let texts = keys.iter().filter_map(|key| str::from_utf8(key).ok());
        let prefix = |path: &str| {
            let forms = [path.to_owned(), format!("{path}/")];
            Some((path.to_owned(), forms.into_iter().find(may_read)?))
        };
        let prefixes = BTreeMap::from_iter(texts.flat_map(paths).filter_map(prefix));

        // Read the first keys of each prefix. `top` adds the first keys of the whole namespace.
        let top = Some(String::new()).filter(may_read);
        let read = |prefix: String| {
            let list = first_keys(namespace, prefix.into(), SAMPLED_KEYS);
            client.list_typed(list, None, Consistency::STALE)
        };
        let pages = join_all(prefixes.values().cloned().chain(top).map(read)).await;

        let mut sample = Self {
            keys: BTreeMap::new(),
            prefixes,
        };
        for page in pages.iter().flatten() {
            for (entry, stored) in page.entries() {
                if let Ok(key) = str::from_utf8(&entry.key) {
                    sample.keys.insert(key.to_owned(), (entry.clone(), stored));
                }
            }
        }
        sample
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    /// Returns whether the keys around this one look imported: one has the type `json`, or was created with another.
    fn is_imported(&self, key: &str) -> bool {
        let top = key.split('/').next().unwrap_or(key);
        let mut near = self.keys.iter().filter(|(other, _)| is_within(other, top));
        near.any(|(_, (entry, stored))| {
            let all = self.keys.values();
            let twins = all.filter(|(other, _)| other.create_revision == entry.create_revision);
            *stored == Some(ValueType::Json) || twins.count() > 1
        })
    }

    /// Returns the path of the folder to compare for a key, if its shape may have changed.
    pub(super) fn suspect<'a>(&self, touched: Touched<'a>, all: &[Touched]) -> Option<&'a str> {
        let key = touched.key;
        if !self.is_imported(key) {
            return None;
        }

        // A path is suspect if it may be a list, which has an element `0`. After a create, it is also suspect if a
        // value and a folder share its name. After a delete, it is also suspect if no sampled key stays in it.
        let children = |path: &'a str| self.keys.keys().filter_map(move |it| below(it, path));
        let is_deleted = |other: &str| {
            all.iter()
                .any(|it| !it.is_created && is_within(other, it.key))
        };
        let is_suspect = |path: &&'a str| {
            let is_folder = *path != key;
            let mut names = children(path).chain(below(key, path));
            let is_list = is_folder && names.any(|it| is_within(it, "0"));

            let collides = match is_folder {
                true => self.has(path),
                false => children(path).next().is_some(),
            };

            let mut staying = self.keys.keys().filter(|it| {
                below(it, path).is_some() && !is_deleted(it) && !is_names_key(it.as_bytes())
            });

            match touched.is_created {
                true => is_list || collides,
                false => is_list || (is_folder && staying.next().is_none()),
            }
        };

        // Take the outermost suspect, because its comparison includes the paths below it.
        let sampled = || paths(key).filter(|it| self.prefixes.contains_key(*it));
        let suspect = sampled().find(is_suspect)?;

        // The names key of a folder further out may say that a slash is part of a name. So compare the nearest such
        // folder instead, if there is one.
        let has_names = |path: &&'a str| {
            children(path).any(|it| !it.contains('/') && is_names_key(it.as_bytes()))
        };
        let outer = sampled().take_while(|it| it.len() < suspect.len());
        Some(outer.filter(has_names).last().unwrap_or(suspect))
    }
}

/// Reads the folder at a path, and returns how the touched keys have changed its shape.
pub(super) async fn read(
    client: &Client,
    namespace: &str,
    path: &str,
    touched: &[Touched<'_>],
    sample: &Sample,
) -> Option<Reshaped> {
    let prefix = sample.prefixes.get(path)?.clone();
    let list = List {
        // The digit follows the slash.
        end: Some(format!("{path}0").into()),
        keys_only: false,
        ..first_keys(namespace, prefix.into(), MAX_KEYS)
    };
    let typed = client
        .list_typed(list, None, Consistency::Linearizable)
        .await;
    let typed = typed.ok().filter(|it| it.page.next.is_none())?;
    let keys = typed.entries().filter_map(|(entry, stored)| {
        Some((str::from_utf8(&entry.key).ok()?, &entry.value, stored))
    });
    compare(path, &Vec::from_iter(keys), touched)
}

/// Returns the first change of the shape at or below a path. `keys` are the keys after the write.
fn compare(
    path: &str,
    keys: &[(&str, &Bytes, Option<ValueType>)],
    touched: &[Touched],
) -> Option<Reshaped> {
    let start = path.rfind('/').map_or(0, |at| at + 1);
    let leaves = |with_created: bool| {
        let is_created = |key: &str| touched.iter().any(|it| it.is_created && it.key == key);
        keys.iter()
            .filter(move |(key, ..)| is_within(key, path) && (with_created || !is_created(key)))
            .map(move |(key, value, stored)| (&key[start..], Node::of(value, *stored)))
    };
    let deleted = touched
        .iter()
        .filter(|it| !it.is_created && is_within(it.key, path))
        .map(|it| (&it.key[start..], Node::Text(String::new())));
    let before = Node::build(leaves(false).chain(deleted).collect(), 0);
    let after = Node::build(leaves(true).collect(), 0);
    first_change(&path[..start], &before, &after)
}

fn members(node: &Node) -> BTreeMap<String, &Node> {
    match node {
        Node::Table(members) => members
            .iter()
            .map(|(name, it)| (name.clone(), &it.1))
            .collect(),
        Node::List(elements) => (0_usize..).map(|it| it.to_string()).zip(elements).collect(),
        Node::Text(_) | Node::Binary(_) | Node::Literal(_) => BTreeMap::new(),
    }
}

/// Compares the members of two maps or lists with this prefix.
fn first_change(prefix: &str, before: &Node, after: &Node) -> Option<Reshaped> {
    let (before, after) = (members(before), members(after));
    before.iter().find_map(|(name, old)| {
        let (path, new) = (format!("{prefix}{name}"), after.get(name));
        let Some(container) = Container::of(old) else {
            let inside = format!("{name}/");
            let following = after.range(inside.clone()..).map(|it| it.0);
            let mut beside = following.take_while(|it| it.starts_with(&inside));
            return beside
                .any(|it| !before.contains_key(it))
                .then_some(Reshaped::Beside(path));
        };
        let Some(new) = new else {
            return Some(Reshaped::Vanished(path, container));
        };
        match (container, Container::of(new)) {
            (_, None) => Some(Reshaped::Covered(path, container)),
            (Container::List, Some(Container::Map)) => Some(Reshaped::ListToMap(path)),
            (Container::Map, Some(Container::List)) => Some(Reshaped::MapToList(path)),
            _ => first_change(&format!("{path}/"), old, new),
        }
    })
}

#[cfg(test)]
mod tests {
    use Container::{List, Map};
    use Reshaped::{Beside, Covered, ListToMap, MapToList, Vanished};
    use common::types::Entry;

    use super::*;

    /// Takes both steps. A key with `+` was created, one with `-` was deleted, and the others were imported together.
    fn reshaped(keys: &str) -> Option<Reshaped> {
        let (mut touched, mut after, mut sample) = (Vec::new(), Vec::new(), Sample::default());
        for word in keys.split(' ').chain(["app/name=shop", "app/zone=eu"]) {
            let (name, value) = word.split_once('=').unwrap_or((word, "v"));
            let (key, is_created) = (name.trim_start_matches(['+', '-']), name.starts_with('+'));
            touched.extend((key != name).then_some(Touched { key, is_created }));
            after.extend((!name.starts_with('-')).then(|| (key, Bytes::from(value.to_owned()))));
            sample
                .prefixes
                .extend(paths(key).map(|it| (it.to_owned(), it.to_owned())));
            let entry = Entry {
                key: Bytes::new(),
                value: Bytes::new(),
                size: 0,
                create_revision: 1,
                revision: 1,
                version: 1,
                ttl: None,
                lease: None,
                bloom: None,
            };
            sample
                .keys
                .extend((!is_created).then(|| (key.to_owned(), (entry, None))));
        }
        let after = Vec::from_iter(after.iter().map(|(key, value)| (*key, value, None)));
        compare(sample.suspect(touched[0], &touched)?, &after, &touched)
    }

    #[test]
    fn each_change_of_a_shape_is_found() {
        let a = || "app/a".to_owned();
        for (keys, expected) in [
            ("app/a/0 -app/a/1 app/a/2", ListToMap(a())),
            ("-app/a/0/x app/a/1/x", ListToMap(a())),
            ("app/a/0 +app/a/2", ListToMap(a())),
            ("app/a/0/x +app/a/5/x", ListToMap(a())),
            ("app/a/0 +app/a/x", ListToMap(a())),
            ("app/a/0 +app/a/01", ListToMap(a())),
            ("app/a=[] +app/a/x", ListToMap(a())),
            ("app/a={} +app/a/0", MapToList(a())),
            ("app/a/0 -app/a/x", MapToList(a())),
            ("-app/a/0", Vanished(a(), List)),
            ("-app/a/b/c", Vanished(a(), Map)),
            ("-app/a/x -app/a/y", Vanished(a(), Map)),
            ("+app/a app/a/x", Covered(a(), Map)),
            ("+app/a app/a/0", Covered(a(), List)),
            ("app/a app/a-b +app/a/x/y", Beside(a())),
            ("app/l/0/a +app/l/0/a/x", Beside("app/l/0/a".to_owned())),
        ] {
            assert_eq!(reshaped(keys), Some(expected), "{keys}");
        }
    }

    #[test]
    fn other_writes_keep_the_shape() {
        for keys in [
            "app/a/0 +app/a/1",
            "app/a/0 -app/a/1",
            "app/a/0/x +app/a/0/y",
            "app/a/x -app/a/y",
            "app/a/1 +app/a/7",
            "+app/new/x",
            "app/a=[] +app/a/0",
            "app/a=[] -app/a/0",
            r#"app/a/.raftctl-names-00000000={"0":"text"} app/a/0 -app/a/1 app/a/2"#,
            r#"app/a/.raftctl-names-00000000={"x.io/y":"text"} -app/a/x.io/y app/a/z"#,
        ] {
            assert_eq!(reshaped(keys), None, "{keys}");
        }
    }
}
