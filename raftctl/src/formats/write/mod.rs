//! Writes keys as configuration for other programs.
//!
//! Each format is a function of keys and values. It never changes a value: it skips a key that it cannot hold, and
//! says why.

pub(crate) mod dir;
pub(crate) mod env;
pub(crate) mod json;
pub(crate) mod yaml;

use bytes::Bytes;

/// A key and its value.
pub(crate) type Pair = (Bytes, Bytes);

/// A key that a format cannot hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Skipped {
    pub(crate) key: Bytes,
    pub(crate) reason: String,
}

/// The result of a format.
#[derive(Debug)]
pub(crate) struct Written<T> {
    pub(crate) content: T,
    pub(crate) skipped: Vec<Skipped>,
}

impl<T> Written<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Written<U> {
        Written {
            content: convert(self.content),
            skipped: self.skipped,
        }
    }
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
            Err(reason) => skipped.push(Skipped {
                key: key.clone(),
                reason,
            }),
        }
    }
    Written { content, skipped }
}

/// Returns the pairs that are text.
fn texts(pairs: &[Pair]) -> Written<Vec<(&str, &str)>> {
    each(pairs, |key, value| {
        Ok((text(key, "name")?, text(value, "value")?))
    })
}

fn text<'a>(bytes: &'a [u8], part: &str) -> Result<&'a str, String> {
    str::from_utf8(bytes).map_err(|_| format!("its {part} is not UTF-8"))
}

#[cfg(test)]
mod tests;
