//! The files of `EnvironmentFile=` in systemd.
//!
//! Quotes count only at the start of a value or after other quotes. `#` starts no comment after a value, and `\n`
//! is no line feed.

use super::{BLANKS, UNCLOSED};
use crate::{
    formats::read::{Sink, assignments::Assignments, invalid, lines},
    output::Failure,
};

pub(crate) fn read(text: &str, sink: &mut Sink) -> Result<(), Failure> {
    Assignments::read(sink, |assignments| {
        let (mut rest, mut line) = (text, 1);
        while !rest.is_empty() {
            let (first, mut after) = lines::split(rest);
            let start = first.trim_start_matches(BLANKS);
            let is_content = !start.is_empty() && !start.starts_with(['#', ';']);
            let mut assignment = None;
            if is_content && let Some((name, _)) = first.split_once('=') {
                let (value, end) =
                    value(&rest[name.len() + 1..]).map_err(|message| invalid(line, message))?;
                after = lines::split(end).1;
                assignment = Some((name.trim_matches(BLANKS), value));
            }

            match assignment {
                Some((name, value)) if is_variable(name) => assignments.set(line, name, value)?,
                _ if is_content => {
                    let loss = format!("line {line} is not NAME=value, so systemd ignores it");
                    assignments.sink.leave_behind("line", loss)?;
                }
                _ => {}
            }
            line += lines::ends(&rest[..rest.len() - after.len()]);
            rest = after;
        }
        Ok(())
    })
}

pub(super) fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_')
}

/// Returns a value, and the text from the end of its last line.
fn value(mut text: &str) -> Result<(String, &str), &'static str> {
    let mut value = String::new();

    // Read the quoted parts at the start. Blanks around them are dropped.
    loop {
        text = text.trim_start_matches(BLANKS);
        if let Some(rest) = text.strip_prefix('\'') {
            let part;
            (part, text) = rest.split_once('\'').ok_or(UNCLOSED)?;
            value.push_str(part);
        } else if let Some(rest) = text.strip_prefix('"') {
            let mut characters = rest.chars();
            loop {
                match characters.next().ok_or(UNCLOSED)? {
                    '"' => break,
                    '\\' => match characters.next().ok_or(UNCLOSED)? {
                        '\n' => {}
                        escaped @ ('"' | '\\' | '$' | '`') => value.push(escaped),
                        other => value.extend(['\\', other]),
                    },
                    other => value.push(other),
                }
            }
            text = characters.as_str();
        } else {
            break;
        }
    }

    // Read the rest of the line, where quotes are ordinary characters. `length` is the length of the value without its
    // trailing blanks. An escaped blank is kept.
    let (mut characters, mut length) = (text.chars(), value.len());
    while !characters.as_str().starts_with(['\n', '\r'])
        && let Some(next) = characters.next()
    {
        match next {
            '\\' => value.extend(characters.next().filter(|it| !matches!(it, '\n' | '\r'))),
            other => value.push(other),
        }
        if !BLANKS.contains(&next) {
            length = value.len();
        }
    }

    value.truncate(length);
    Ok((value, characters.as_str()))
}
