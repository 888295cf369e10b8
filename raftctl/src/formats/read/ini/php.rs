//! The lists and quotes in the INI files of PHP.

use super::BLANKS;
use crate::{
    formats::read::{join, seen::Seen},
    output::Failure,
};

/// The next index of each list, in the place of a line.
#[derive(Default)]
pub(super) struct Lists(Seen);

impl Lists {
    /// Nests `name[field]`, and numbers `name[]`.
    pub(super) fn key(&mut self, key: String, line: u64) -> Result<String, Failure> {
        let Some((list, field)) = key.strip_suffix(']').and_then(|it| it.rsplit_once('[')) else {
            return Ok(key);
        };
        let next = self.0.line(list).unwrap_or(0);
        let field = match field.trim_matches(['"', '\'']) {
            "" => next.to_string(),
            field => field.to_owned(),
        };
        if let Ok(index) = field.parse::<u32>() {
            self.0.replace(list, next.max(u64::from(index) + 1));
        }
        join(Some(list), &field, line)
    }
}

/// Removes the quotes and the comment.
pub(super) fn value(text: &str) -> Result<String, &'static str> {
    const UNCLOSED: &str = "the closing quote is missing in this line";
    let (value, rest) = if let Some(rest) = text.strip_prefix('\'') {
        let (value, rest) = rest.split_once('\'').ok_or(UNCLOSED)?;
        (value.to_owned(), rest)
    } else if let Some(rest) = text.strip_prefix('"') {
        let (mut value, mut characters) = (String::new(), rest.chars());
        loop {
            match characters.next().ok_or(UNCLOSED)? {
                '"' => break (value, characters.as_str()),
                // A path may end with a backslash.
                '\\' if characters.as_str() == "\"" => value.push('\\'),
                '\\' => match characters.next().ok_or(UNCLOSED)? {
                    escaped @ ('"' | '\\' | '$') => value.push(escaped),
                    other => value.extend(['\\', other]),
                },
                other => value.push(other),
            }
        }
    } else {
        let (value, rest) = text.split_at(text.find([';', '"', '\'']).unwrap_or(text.len()));
        (value.trim_end_matches(BLANKS).to_owned(), rest)
    };
    match rest.trim_start_matches(BLANKS).chars().next() {
        None | Some(';') => Ok(value),
        Some(_) => Err("only a part of the value is in quotes"),
    }
}
