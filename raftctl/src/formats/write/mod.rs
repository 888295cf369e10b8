//! Writes keys as configuration for other programs.
//!
//! Each format is a function of keys and values. It never changes a value: it skips or refuses a key that it cannot
//! hold, and says why.

pub(crate) mod csv;
pub(crate) mod dialect;
pub(crate) mod dir;
pub(crate) mod env;
pub(crate) mod json;
pub(crate) mod tree;
pub(crate) mod yaml;

use bytes::Bytes;

use dialect::Dialect;

/// A key and its value.
pub(crate) type Pair = (Bytes, Bytes);

/// The problem of a format with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) key: Bytes,
    pub(crate) reason: String,
    /// It groups the warnings, if their reasons differ from key to key.
    pub(crate) kind: Option<&'static str>,
}

impl Problem {
    pub(crate) fn new(key: &Bytes, reason: impl Into<String>) -> Self {
        Self {
            key: key.clone(),
            reason: reason.into(),
            kind: None,
        }
    }
}

/// The result of a format.
#[derive(Debug)]
pub(crate) struct Written<T> {
    pub(crate) content: T,
    /// The keys that the content can do without.
    pub(crate) skipped: Vec<Problem>,
    /// The keys without which the content must not be used.
    pub(crate) refused: Vec<Problem>,
    /// The keys in the content that other programs than its intended reader get wrong.
    pub(crate) misread: Vec<Problem>,
}

impl<T> Written<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Written<U> {
        Written {
            content: convert(self.content),
            skipped: self.skipped,
            refused: self.refused,
            misread: self.misread,
        }
    }
}

/// Returns the formats that can hold a key, by their names for `--format`.
pub(crate) fn holders((key, value): &Pair) -> Vec<&'static str> {
    let holds = |it: &Dialect| env::name(key).is_ok_and(|name| it.line(&name, value).is_ok());
    let dialects = Dialect::ALL.into_iter().filter(holds);
    let mut formats: Vec<_> = dialects.map(Dialect::format).collect();
    if name_and_text(key, value).is_ok() {
        formats.extend(["json", "yaml"]);
    }
    formats.extend(dir::check(key).ok().map(|()| "dir"));
    formats
}

/// Converts each pair, or skips it with the reason that `convert` returns.
fn each<'a, T>(
    pairs: &'a [Pair],
    mut convert: impl FnMut(&'a Bytes, &'a Bytes) -> Result<T, String>,
) -> Written<Vec<T>> {
    let (mut content, mut skipped) = (Vec::new(), Vec::new());
    for (key, value) in pairs {
        match convert(key, value) {
            Ok(converted) => content.push(converted),
            Err(reason) => skipped.push(Problem::new(key, reason)),
        }
    }
    Written {
        content,
        skipped,
        refused: Vec::new(),
        misread: Vec::new(),
    }
}

/// Returns the pairs that are text.
fn texts(pairs: &[Pair]) -> Written<Vec<(&str, &str)>> {
    each(pairs, |key, value| Ok(name_and_text(key, value)?))
}

fn name_and_text<'a>(key: &'a [u8], value: &'a [u8]) -> Result<(&'a str, &'a str), &'static str> {
    let name = str::from_utf8(key).map_err(|_| "its name is not UTF-8")?;
    Ok((name, text(value)?))
}

fn text(value: &[u8]) -> Result<&str, &'static str> {
    str::from_utf8(value).map_err(|_| "its value is not UTF-8")
}

#[cfg(test)]
mod tests;
