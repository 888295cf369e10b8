//! Writes keys as configuration for other programs.
//!
//! Each format is a function of keys and values. It never changes a value: it leaves out a key that it cannot
//! hold, and says why. The caller decides whether the content can do without that key.

pub(crate) mod csv;
pub(crate) mod dialect;
pub(crate) mod dir;
pub(crate) mod env;
pub(crate) mod json;
pub(crate) mod tree;
pub(crate) mod yaml;

use bytes::Bytes;

/// A key and its value.
pub(crate) type Pair = (Bytes, Bytes);

/// The problem of a format with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) key: Bytes,
    pub(crate) reason: String,
}

impl Problem {
    pub(crate) fn new(key: &Bytes, reason: impl Into<String>) -> Self {
        Self {
            key: key.clone(),
            reason: reason.into(),
        }
    }
}

/// The result of a format.
#[derive(Debug)]
pub(crate) struct Written<T> {
    pub(crate) content: T,
    /// The keys that the content lacks, because the format cannot hold them.
    pub(crate) unfit: Vec<Problem>,
}

impl<T> Written<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Written<U> {
        Written {
            content: convert(self.content),
            unfit: self.unfit,
        }
    }
}

/// Converts each pair, or leaves it out with the reason that `convert` returns.
fn each<'a, T>(
    pairs: &'a [Pair],
    mut convert: impl FnMut(&'a Bytes, &'a Bytes) -> Result<T, String>,
) -> Written<Vec<T>> {
    let (mut content, mut unfit) = (Vec::new(), Vec::new());
    for (key, value) in pairs {
        match convert(key, value) {
            Ok(converted) => content.push(converted),
            Err(reason) => unfit.push(Problem::new(key, reason)),
        }
    }
    Written { content, unfit }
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
