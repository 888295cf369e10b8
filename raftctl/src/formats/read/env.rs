//! `.env` files: lines of `NAME=value`, with the quotes of a shell.
//!
//! Variables are never expanded. The libraries for this format do that, which corrupts a password with `$`.

use std::collections::HashMap;

use super::{Sink, invalid};
use crate::{formats::Item, output::Failure};

const BLANKS: [char; 2] = [' ', '\t'];

pub(super) fn read(text: &str, sink: &mut Sink) -> Result<(), Failure> {
    // Old Mac programs end lines with a carriage return.
    if text.contains('\r') && !text.contains('\n') {
        return read(&text.replace('\r', "\n"), sink);
    }
    let (mut rest, mut line) = (text, 1);
    let (mut items, mut lines) = (Vec::new(), HashMap::new());
    while !rest.is_empty() {
        let (first, mut after) = split_line(rest);
        if !first.trim().is_empty() && !first.trim_start().starts_with('#') {
            let (name, value);
            (name, value, after) = assignment(rest).map_err(|message| invalid(line, message))?;
            if let Some(earlier) = lines.insert(name, line) {
                sink.warn(format!("line {line} replaces the value of line {earlier}"));
            }
            items.push((name, Item::new(line, name.to_owned(), value)));
        }
        line += rest[..rest.len() - after.len()].matches('\n').count() as u64;
        rest = after;
    }
    // The last value counts, as in a shell.
    items.retain(|(name, item)| lines.get(name) == Some(&item.line));
    items.into_iter().try_for_each(|(_, item)| sink.item(item))
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the first name, its value, and the lines after them.
fn assignment(text: &str) -> Result<(&str, String, &str), &'static str> {
    let (first, after) = split_line(text);
    let (name, plain) = first.split_once('=').ok_or("expected NAME=value")?;
    let start = text[name.len() + 1..].trim_start_matches(BLANKS);
    let name = match name.split_whitespace().collect::<Vec<_>>()[..] {
        [name] | ["export", name] => name,
        _ => return Err("expected one name before `=`"),
    };
    if !start.starts_with(['\'', '"']) && !start.starts_with("\\'") {
        let mut comments = plain.match_indices('#').map(|(at, _)| &plain[..at]);
        let value = comments.find(|before| before.ends_with(BLANKS));
        let value = value.unwrap_or(plain).trim_ascii();
        return Ok((name, value.to_owned(), after));
    }
    let (value, rest) = quoted(start)?;
    let (tail, after) = split_line(rest);
    if !tail.trim().is_empty() && !tail.trim_start().starts_with('#') {
        return Err("there is text after the closing quote");
    }
    // An editor that changed this line end also changed those in the value.
    if tail.ends_with('\r') {
        let unix = start[..start.len() - rest.len()].replace("\r\n", "\n");
        return Ok((name, quoted(&unix)?.0, after));
    }
    Ok((name, value, after))
}

/// Returns the content of adjacent quoted parts, such as `'it'\''s'`, and the text after them.
fn quoted(mut text: &str) -> Result<(String, &str), &'static str> {
    const UNCLOSED: &str = "the closing quote is missing";
    let mut value = String::new();
    loop {
        if let Some(rest) = text.strip_prefix("\\'") {
            value.push('\'');
            text = rest;
        } else if let Some(rest) = text.strip_prefix('\'') {
            let (part, rest) = rest.split_once('\'').ok_or(UNCLOSED)?;
            value.push_str(part);
            text = rest;
        } else if let Some(rest) = text.strip_prefix('"') {
            let mut characters = rest.chars();
            loop {
                match characters.next().ok_or(UNCLOSED)? {
                    '"' => break,
                    '\\' => match characters.next().ok_or(UNCLOSED)? {
                        'n' => value.push('\n'),
                        'r' => value.push('\r'),
                        't' => value.push('\t'),
                        escaped @ ('"' | '\\' | '$' | '`') => value.push(escaped),
                        other => value.extend(['\\', other]),
                    },
                    other => value.push(other),
                }
            }
            text = characters.as_str();
        } else {
            return Ok((value, text));
        }
    }
}
