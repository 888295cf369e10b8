//! The facts that keys need besides their bytes to become a nested document again.
//!
//! A value that is not a string has the type `json`, and keeps its spelling, such as the `yes` of YAML.
//!
//! A key does not tell the name `a/b` from two levels, or the name `0` from an index. Escapes would change the keys
//! that programs read. So a table with such names gets one more key, which lists them.

use std::{collections::BTreeMap, sync::LazyLock};

use bytes::Bytes;
use regex::Regex;
use serde::{Deserialize, Serialize};

/// The maximum number of levels in a document.
pub(super) const MAX_DEPTH: usize = 64;

/// The start of the name of a key with [`Names`].
const NAMES: &str = ".raftctl-names-";

/// The names of a table that its keys do not tell.
pub(super) type Names = BTreeMap<String, NameKind>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NameKind {
    Text,
    /// A name of YAML that is not a string, such as `404`.
    Literal,
}

/// Returns the name and the value of the key for names. Its checksum lets several files add names to one table.
pub(super) fn names_key(names: &Names) -> (String, String) {
    let (value, mut checksum) = (serde_json::json!(names).to_string(), flate2::Crc::new());
    checksum.update(value.as_bytes());
    (format!("{NAMES}{:08x}", checksum.sum()), value)
}

/// Returns the folders above a key: `a` and `a/b` for `a/b/c`.
pub(crate) fn folders_above(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (0..key.len()).filter(|at| key[*at] == b'/');
    slashes.map(|slash| &key[..slash])
}

/// Whether a key lists the names of its table.
pub(crate) fn is_names_key(key: &[u8]) -> bool {
    key[..key.len().saturating_sub(8)].ends_with(NAMES.as_bytes())
}

/// Returns the stem of each folder above a key, and the name after it: `a/` and `0`, then `a/0/` and `b` for `a/0/b`.
pub(crate) fn steps(key: &Bytes) -> impl Iterator<Item = (Bytes, Bytes)> {
    let names = key.split(|byte| *byte == b'/').skip(1);
    let stems = folders_above(key).map(|folder| key.slice(..=folder.len()));
    stems.zip(names.map(|name| key.slice_ref(name)))
}

/// Parses a name that may be the index of an element.
pub(crate) fn index(name: impl AsRef<[u8]>) -> Option<usize> {
    let name = str::from_utf8(name.as_ref()).ok()?;
    let index: usize = name.parse().ok()?;
    (index.to_string() == name).then_some(index)
}

/// The names of a folder. They make it a list if they count from 0 without a gap.
///
/// A key for [`Names`] has no number, so a folder that has one is a table.
#[derive(Default)]
pub(crate) struct Numbers {
    pub(crate) has_words: bool,
    has_zero: bool,
    count: usize,
    highest: usize,
    latest: Option<usize>,
}

impl Numbers {
    /// Adds a name. It counts once if it comes several times in a row, as it does in sorted keys.
    pub(crate) fn add(&mut self, name: impl AsRef<[u8]>) {
        let Some(index) = index(name) else {
            self.has_words = true;
            return;
        };
        self.has_zero |= index == 0;
        self.count += usize::from(self.latest.replace(index) != Some(index));
        self.highest = self.highest.max(index);
    }

    pub(crate) fn is_list(&self) -> bool {
        self.suggest_list() && self.highest < self.count
    }

    /// Returns whether they are a list, or what deletes have left of one. Ids and status codes are far apart.
    pub(crate) fn suggest_list(&self) -> bool {
        self.has_zero && !self.has_words && self.highest < 2 * self.count
    }
}

pub(crate) fn is_empty_container(value: &[u8]) -> bool {
    matches!(value, b"{}" | b"[]")
}

/// Whether a common parser of YAML reads a scalar without quotes as something other than a string.
pub(crate) fn is_literal(text: &str) -> bool {
    static LITERAL: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?xi-u) ^(
            | ~ | null | true | false | yes | no | on | off | y | n
            | [-+]? \.? \d [\d_]* (:[0-5]?\d)* (\.[\d_]*)? (e[-+]?\d+)?
            | [-+]? (0x[\da-f_]+ | 0[ob][\d_]+ | \.inf | \.nan)
            | \d{4}-\d\d?-\d\d? ((t|\ +) \d\d?:\d\d:\d\d (\.\d*)? (\ * (z | [-+]\d\d?(:?\d\d)?))?)?
            | :\w[\w-]* # A symbol of Ruby.
        )$";
        Regex::new(pattern).expect("a valid pattern")
    });
    LITERAL.is_match(text)
}
