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
            let mut warn = |text| assignments.sink.warn_in(line, text);
            if start.starts_with(['#', ';']) {
                if start.ends_with('\\') {
                    warn("the comment ends here; before version 254, systemd continued it");
                }
            } else if let Some((name, _)) = first.split_once('=') {
                let (value, end) =
                    value(&rest[name.len() + 1..]).map_err(|it| invalid(line, it))?;
                after = lines::split(end).1;
                match name.trim_matches(BLANKS) {
                    name if is_variable(name) => assignments.set(line, name, value)?,
                    _ => warn("skipped, as in systemd: this is not the name of a variable"),
                }
            } else if !start.is_empty() {
                warn("skipped, as in systemd: `=` is missing");
            }
            line += lines::ends(&rest[..rest.len() - after.len()]);
            rest = after;
        }
        Ok(())
    })
}

fn is_variable(name: &str) -> bool {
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
