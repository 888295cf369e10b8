//! Builds a nested document from keys. It reverses the readers of JSON and YAML.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::types::ValueType;
use serde_json::value::RawValue;

use super::{Pair, Problem, Written};
use crate::formats::shape::{self, MAX_DEPTH, NameKind, Names, Numbers};

/// A value in a document.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Node {
    Text(String),
    Binary(Bytes),
    /// Any other scalar, as JSON or YAML has spelled it.
    Literal(String),
    List(Vec<Node>),
    Table(BTreeMap<String, (NameKind, Node)>),
}

/// A value, and the rest of its key below a table.
pub(crate) type Leaf<'a> = (&'a str, Node);

impl Node {
    /// Returns the meaning of a stored value.
    pub(crate) fn of(value: &Bytes, value_type: Option<ValueType>) -> Self {
        let Ok(text) = str::from_utf8(value) else {
            return Self::Binary(value.clone());
        };
        // Earlier releases stored empty tables and lists without a type.
        let is_typed =
            value_type.map_or(shape::is_empty_container(value), |it| it != ValueType::Text);
        let typed = match is_typed {
            true if shape::is_literal(text) => Some(Self::Literal(text.to_owned())),
            true => serde_json::from_str(text)
                .ok()
                .and_then(|it| Self::parse(it, 0)),
            false => None,
        };
        typed.unwrap_or_else(|| Self::Text(text.to_owned()))
    }

    fn parse(json: &RawValue, depth: usize) -> Option<Self> {
        let (text, child) = (json.get(), |json| Self::parse(json, depth + 1));
        Some(match text.as_bytes() {
            _ if depth > MAX_DEPTH => return None,
            [b'"', ..] => Self::Text(serde_json::from_str(text).ok()?),
            [b'[', ..] => {
                let elements: Vec<_> = serde_json::from_str(text).ok()?;
                Self::List(elements.into_iter().map(child).collect::<Option<_>>()?)
            }
            [b'{', ..] => {
                let members: BTreeMap<_, _> = serde_json::from_str(text).ok()?;
                let member = |(name, json)| Some((name, (NameKind::Text, child(json)?)));
                Self::Table(members.into_iter().map(member).collect::<Option<_>>()?)
            }
            _ => Self::Literal(text.to_owned()),
        })
    }

    /// Whether it is a table or a list without values.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::List(elements) => elements.is_empty(),
            Self::Table(members) => members.is_empty(),
            _ => false,
        }
    }

    /// Whether it is what a section without values becomes: a null, or an empty table or list.
    fn is_empty_section(&self) -> bool {
        self.is_empty()
            || matches!(self, Self::Literal(text) if ["", "~", "null"].contains(&text.as_str()))
    }

    /// Returns the table or the list with these values. The top level, at depth 0, is always a table.
    pub(crate) fn build(mut leaves: Vec<Leaf<'_>>, depth: usize) -> Self {
        // Take out the keys that list the names of this table. They are not members.
        let is_names = |key: &str| shape::is_names_key(key.as_bytes());
        let mut names = Names::new();
        for (_, value) in leaves.extract_if(.., |(key, _)| is_names(key) && !key.contains('/')) {
            if let Self::Text(json) = value {
                names.extend(serde_json::from_str::<Names>(&json).unwrap_or_default());
            }
        }

        // Group the keys by their first name. That is the longest listed name at the start of the key, or else the text
        // before the first `/`. A key becomes a member if nothing follows the name, or if it would nest too deeply.
        let (mut members, mut groups) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for (key, value) in leaves {
            let mut ends = key.match_indices('/').map(|(at, _)| at).chain([key.len()]);
            let listed = ends.clone().rfind(|end| names.contains_key(&key[..*end]));
            match listed
                .or(ends.next())
                .filter(|end| *end < key.len() && depth + 1 < MAX_DEPTH)
            {
                Some(end) => groups
                    .entry(&key[..end])
                    .or_default()
                    .push((&key[end + 1..], value)),
                None => drop(members.insert(key.to_owned(), value)),
            }
        }

        // Turn each group into a nested table or list, unless it has only keys for names.
        for (name, leaves) in groups {
            if members
                .get(name)
                .is_some_and(|value| !value.is_empty_section())
            {
                // `a` has a value, so `a/b` stands beside it.
                let values = leaves.into_iter().filter(|(rest, _)| !is_names(rest));
                members.extend(values.map(|(rest, value)| (format!("{name}/{rest}"), value)));
            } else if !leaves.iter().all(|(rest, _)| is_names(rest)) {
                members.insert(name.to_owned(), Self::build(leaves, depth + 1));
            }
        }

        // Members that count from 0 without a gap form a list, unless `0` is listed as a name.
        let mut numbers = Numbers::default();
        members.keys().for_each(|name| numbers.add(name));
        if depth > 0 && !names.contains_key("0") && numbers.is_list() {
            let mut elements = Vec::from_iter(members);
            elements.sort_by_cached_key(|(name, _)| shape::index(name));
            return Self::List(elements.into_iter().map(|(_, value)| value).collect());
        }

        let member = |(name, value): (String, _)| {
            // A literal is written without quotes, and any writer may have stored the names. So use the stored kind
            // only if the name really is a literal.
            let kind = names
                .get(&name)
                .filter(|_| !name.is_empty() && shape::is_literal(&name));
            (name, (kind.copied().unwrap_or(NameKind::Text), value))
        };
        Self::Table(members.into_iter().map(member).collect())
    }
}

/// Returns the document for pairs and their types. `check` says why the format cannot hold a value.
pub(super) fn document(
    pairs: &[Pair],
    types: &[Option<ValueType>],
    check: impl Fn(&Node) -> Result<(), &'static str>,
) -> Written<Node> {
    let (mut leaves, mut unfit) = (Vec::new(), Vec::new());
    for ((key, value), value_type) in pairs.iter().zip(types) {
        let value = Node::of(value, *value_type);
        match (str::from_utf8(key), check(&value)) {
            (Err(_), _) => unfit.push(Problem::new(key, "its name is not UTF-8")),
            (_, Err(reason)) => unfit.push(Problem::new(key, reason)),
            (Ok(name), Ok(())) => leaves.push((name, value)),
        }
    }

    let content = Node::build(leaves, 0);
    Written { content, unfit }
}

/// Returns the stem of a list in sorted keys that would become a table, because some of its numbers are missing.
pub(crate) fn list_with_gap(keys: impl Iterator<Item = Bytes>) -> Option<Bytes> {
    let mut folders = BTreeMap::<_, Numbers>::new();
    for key in keys {
        for (stem, name) in shape::steps(&key) {
            folders.entry(stem).or_default().add(name);
        }
    }
    folders.retain(|_, numbers| numbers.suggest_list() && !numbers.is_list());
    folders.into_keys().next()
}
