//! `.env` files: lines of `NAME=value`, as shells and dotenv libraries read them.
//!
//! Variables are never expanded. The libraries for this format do that, which corrupts a password with `$`.
//! Syntax that only some programs know is an error.

pub(super) mod docker;
pub(super) mod systemd;

use std::borrow::Cow;

use super::{Format, Sink, assignments::Assignments, invalid};
use crate::output::{Failure, Hint, hint};

const BLANKS: [char; 2] = [' ', '\t'];

const UNCLOSED: &str = "the closing quote is missing";

const CONTINUED: &str = "programs disagree on a backslash at the end of a line";

/// Returns the hint for a line that is invalid, or that programs read differently.
fn other_rules() -> Hint {
    let format = Hint::option("--format");
    hint![
        "correct the line, or name the rules of the file: ",
        format,
        " docker, systemd or properties"
    ]
}

/// Reads the format `env`, or `dotenv`, in which a value without quotes has no syntax but variables.
pub(super) fn read(text: &str, format: Format, sink: &mut Sink) -> Result<(), Failure> {
    let text = unix_lines(text);
    Assignments::read(sink, |assignments| {
        let (mut rest, mut line) = (&*text, 1);
        let mut escapes_quotes = false;
        while !rest.is_empty() {
            let (first, mut after) = split_line(rest);
            if !first.trim().is_empty() && !first.trim_start().starts_with('#') {
                let (name, value);
                (name, value, after) = assignment(rest, &mut escapes_quotes)
                    .map_err(|message| invalid(line, message).with_hint(other_rules()))?;

                let sink = &assignments.sink;
                if value.has_variable {
                    let remedy = "write its value there, or put a plain `$` between single quotes";
                    sink.keep_as_typed(line, "the import cannot expand a variable", remedy)?;
                }
                if value.has_shell_syntax && format == Format::Env {
                    let doubt = "a shell and a dotenv library read this value differently";
                    sink.keep_as_typed(line, doubt, "put the whole value in quotes")?;
                }
                assignments.set(line, name, value.text)?;
            }
            line += rest[..rest.len() - after.len()].matches('\n').count() as u64;
            rest = after;
        }
        Ok(())
    })
}

/// Converts the line ends of old Mac programs. In other files, a carriage return may belong to a value.
fn unix_lines(text: &str) -> Cow<'_, str> {
    match text.contains('\r') && !text.contains('\n') {
        true => text.replace('\r', "\n").into(),
        false => text.into(),
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

#[derive(Default)]
struct Value {
    text: String,
    /// Whether a shell would expand a part of it.
    has_variable: bool,
    /// Whether it is not quoted, and may be written for a shell.
    has_shell_syntax: bool,
}

/// A value and the text after it, or an error.
type Parsed<'a> = Result<(Value, &'a str), &'static str>;

/// Returns the first name, its value, and the lines after them. `escapes_quotes` says whether the file has shown
/// that `\'` does not end single quotes.
fn assignment<'a>(
    text: &'a str,
    escapes_quotes: &mut bool,
) -> Result<(&'a str, Value, &'a str), &'static str> {
    let (first, after) = split_line(text);
    let (before, plain) = first.split_once('=').ok_or("expected NAME=value")?;
    let name = name(before)?;
    let start = text[before.len() + 1..].trim_start_matches(BLANKS);
    if ["`", "$'", "\"\"\"", "'''"]
        .iter()
        .any(|it| start.starts_with(it))
    {
        return Err("programs disagree on this kind of quotes");
    }
    if !start.starts_with(['\'', '"']) && !start.starts_with("\\'") {
        return Ok((name, unquoted(plain)?, after));
    }
    // `'C:\'` is valid only in a shell, and `'O\'Brien'` only in the libraries.
    if *escapes_quotes && let Ok((value, after)) = to_line_end(start, escaped_quotes) {
        return Ok((name, value, after));
    }
    let (value, after) = to_line_end(start, shell_quotes).or_else(|message| {
        *escapes_quotes = true;
        to_line_end(start, escaped_quotes).map_err(|_| message)
    })?;
    Ok((name, value, after))
}

fn name(text: &str) -> Result<&str, &'static str> {
    let mut words = text.split_whitespace();
    let ((Some("export"), Some(name), None) | (Some(name), None, _)) =
        (words.next(), words.next(), words.next())
    else {
        return Err("expected one name before `=`");
    };
    // These are the comments, operators and escapes of other formats.
    let is_foreign = name.starts_with([';', '!'])
        || name.starts_with("//")
        || name.ends_with(['+', '?', ':'])
        || name.contains(['\'', '"', '`', '\\', '$']);
    match is_foreign {
        true => Err("this is not the name of a variable"),
        false => Ok(name),
    }
}

fn unquoted(line: &str) -> Result<Value, &'static str> {
    let mut comments = line.match_indices('#').map(|(at, _)| &line[..at]);
    let text = comments.find(|before| before.ends_with(BLANKS));
    let text = text.unwrap_or(line).trim_ascii();
    if text.ends_with('\\') {
        return Err(CONTINUED);
    }
    if text.contains('\r') {
        return Err("the line contains a carriage return");
    }
    Ok(Value {
        has_variable: text.split('$').skip(1).any(starts_variable),
        has_shell_syntax: has_shell_syntax(text),
        text: text.to_owned(),
    })
}

/// Whether a value has a quoted part, an escape or another assignment. JSON, `it's` and `C:\dir` make no sense for a
/// shell, so they have only one meaning.
fn has_shell_syntax(text: &str) -> bool {
    let has_quotes = text.matches('"').count() > 1 || text.matches('\'').count() > 1;
    let mut escaped = text.split('\\').skip(1);
    let has_escape = escaped.any(|rest| !rest.starts_with(char::is_alphanumeric));
    let mut pairs = text
        .split(BLANKS)
        .skip(1)
        .filter_map(|word| word.split_once('='));
    let has_assignment = pairs.any(|(name, _)| systemd::is_variable(name));
    !text.starts_with(['{', '[']) && (has_quotes || has_escape || has_assignment)
}

/// Whether a `$` before this text is expanded.
fn starts_variable(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic() || "_{(".contains(first))
}

/// Returns a quoted value that only a comment may follow, and the lines after it.
fn to_line_end(start: &str, quoted: fn(&str) -> Parsed<'_>) -> Parsed<'_> {
    let (value, rest) = quoted(start)?;
    let (tail, after) = split_line(rest);
    if !tail.trim().is_empty() && !tail.trim_start().starts_with('#') {
        return Err("there is text after the closing quote");
    }
    // An editor that changed this line end also changed those in the value.
    if tail.ends_with('\r') {
        let unix = start[..start.len() - rest.len()].replace("\r\n", "\n");
        return Ok((quoted(&unix)?.0, after));
    }
    Ok((value, after))
}

/// Reads single quotes in which `\'` is a quote.
fn escaped_quotes(text: &str) -> Parsed<'_> {
    let text = text.strip_prefix('\'').ok_or(UNCLOSED)?;
    let mut quotes = text.match_indices('\'').map(|(at, _)| at);
    let end = quotes.find(|at| !text[..*at].ends_with('\\'));
    let (content, rest) = text.split_at(end.ok_or(UNCLOSED)?);
    if content.contains("\\\\") {
        return Err("programs disagree on two backslashes in single quotes");
    }
    let value = Value {
        text: content.replace("\\'", "'"),
        ..Value::default()
    };
    Ok((value, &rest[1..]))
}

/// Reads adjacent quoted parts, such as `'it'\''s'`.
fn shell_quotes(mut text: &str) -> Parsed<'_> {
    let mut value = Value::default();
    loop {
        if let Some(rest) = text.strip_prefix("\\'") {
            value.text.push('\'');
            text = rest;
        } else if let Some(rest) = text.strip_prefix('\'') {
            let (part, rest) = rest.split_once('\'').ok_or(UNCLOSED)?;
            value.text.push_str(part);
            text = rest;
        } else if let Some(rest) = text.strip_prefix('"') {
            text = double_quotes(rest, &mut value)?;
        } else {
            return Ok((value, text));
        }
    }
}

/// Appends the text up to the closing quote, and returns what follows it.
fn double_quotes<'a>(text: &'a str, value: &mut Value) -> Result<&'a str, &'static str> {
    let mut characters = text.chars();
    loop {
        match characters.next().ok_or(UNCLOSED)? {
            '"' => return Ok(characters.as_str()),
            '\\' => match characters.next().ok_or(UNCLOSED)? {
                'n' => value.text.push('\n'),
                'r' => value.text.push('\r'),
                't' => value.text.push('\t'),
                '\n' => return Err(CONTINUED),
                escaped @ ('"' | '\\' | '$' | '`') => value.text.push(escaped),
                other => value.text.extend(['\\', other]),
            },
            other => {
                value.has_variable |= other == '$' && starts_variable(characters.as_str());
                value.text.push(other);
            }
        }
    }
}
