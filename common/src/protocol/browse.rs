//! The query of the dashboard: keys with the start of their values, folded into folders.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Entry, Revision, ValueType};

/// Reads a page of keys and folders. The cost does not depend on the number of keys in a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Browse {
    pub namespace: String,
    pub prefix: Bytes,
    pub window: Window,
    /// Whether keys fold at the first `/` or `:` after the part that all of them share.
    pub folds: bool,
}

impl Browse {
    /// The maximum number of items on each side of a [`Window`], and of its keys.
    pub const ITEMS: usize = 200;

    /// The maximum length of the start of a value.
    pub const HEAD_BYTES: usize = 160;

    /// The bytes that end the name of a folder.
    pub const SEPARATORS: [u8; 2] = *b"/:";

    /// Returns the start of a value. It is a copy, because a slice would keep all of the value in memory.
    pub fn head(value: &[u8]) -> Bytes {
        Bytes::copy_from_slice(&value[..value.len().min(Self::HEAD_BYTES)])
    }
}

/// The part of the keys that a page shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Window {
    First,
    Last,
    /// The items before and after a key.
    Around(Bytes),
    /// Those of these keys that exist and have the prefix. They do not fold.
    Keys(Vec<Bytes>),
}

/// The reply to [`Browse`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowsePage {
    pub items: Vec<BrowseItem>,
    /// Whether there are keys before the first item, and after the last one.
    pub more: (bool, bool),
    pub revision: Revision,
}

/// A row of a [`BrowsePage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrowseItem {
    /// An entry without its value, and the start of the value.
    Key {
        entry: Entry,
        head: Bytes,
        value_type: Option<ValueType>,
    },
    /// At least two keys. Only a small folder has their number.
    Folder { prefix: Bytes, keys: Option<u64> },
}

impl BrowseItem {
    /// Creates the row of a key.
    pub fn key(mut entry: Entry, value_type: Option<ValueType>) -> Self {
        let head = match entry.collection() {
            Some(_) => Bytes::new(),
            None => Browse::head(&std::mem::take(&mut entry.value)),
        };
        Self::Key {
            entry,
            head,
            value_type,
        }
    }

    /// Returns the key, or the prefix of the folder.
    pub fn name(&self) -> &Bytes {
        match self {
            Self::Key { entry, .. } => &entry.key,
            Self::Folder { prefix, .. } => prefix,
        }
    }

    /// Returns the entry, unless this is a folder.
    pub fn entry(&self) -> Option<&Entry> {
        match self {
            Self::Key { entry, .. } => Some(entry),
            Self::Folder { .. } => None,
        }
    }

    /// Returns whether this is the key, or its folder.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key { entry, .. } => entry.key == key,
            Self::Folder { prefix, .. } => key.starts_with(prefix),
        }
    }
}

impl From<Entry> for BrowseItem {
    fn from(entry: Entry) -> Self {
        Self::key(entry, None)
    }
}
