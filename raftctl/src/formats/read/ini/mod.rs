//! INI files. The name of a section comes before the names in it.
//!
//! The format has no standard. [`Dialect::Common`] accepts only lines that programs agree on. The crates for INI
//! read the other lines in one way, and do not tell that there is another.

mod mysql;
mod php;

use crate::output::{Hint, hint};
use std::iter::Peekable;

use super::{Sink, invalid, join, lines};
use crate::{formats::Item, output::Failure};

const BLANKS: [char; 2] = [' ', '\t'];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Common,
    /// `configparser`, without interpolation.
    Python,
    /// `parse_ini_file`, without constants and operators.
    Php,
    /// `my.cnf`, without included files.
    Mysql,
}

pub(super) fn read(text: &str, dialect: Dialect, sink: &mut Sink) -> Result<(), Failure> {
    let mut lines = lines::numbered(text).peekable();
    let (mut section, mut lists) = (None, php::Lists::default());
    while let Some((line, whole)) = lines.next() {
        let text = whole.trim_matches(BLANKS);
        if text.trim().is_empty() || is_comment(text) {
            continue;
        }

        if let Some(header) = text.strip_prefix('[') {
            let name = section_name(header).map_err(|message| invalid(line, message))?;
            section = Some(name);
            continue;
        }

        // `split` removes only spaces and tabs. Python also removes other whitespace, and the other dialects refuse it.
        let (name, value) = split(text, dialect, line)?;
        let (name, value) = match (name.trim(), value.trim()) {
            trimmed if dialect == Dialect::Python || trimmed == (name, value) => trimmed,
            _ => {
                return Err(invalid(
                    line,
                    "an invisible character, such as a no-break space, is next to the name or value",
                ));
            }
        };

        // Read the value by the rules of the dialect.
        let depth = indent(whole);
        let mut key = join(section, name, line)?;
        let value = match dialect {
            Dialect::Common => {
                agreed(value).map_err(|what| disputed(line, what))?;
                if let Some((line, ..)) = continuation(&mut lines, depth) {
                    return Err(disputed(
                        line,
                        "whether an indented line continues the value",
                    ));
                }
                value.to_owned()
            }
            Dialect::Python => {
                let mut value = value.to_owned();
                while let Some((_, blank_lines, more)) = continuation(&mut lines, depth) {
                    value.extend(std::iter::repeat_n('\n', blank_lines + 1));
                    value.push_str(more);
                }
                value
            }
            Dialect::Php => {
                if let Some(list) = key.strip_suffix("[]") {
                    sink.enter_list(format!("{list}/").as_bytes());
                }
                key = lists.key(key, line)?;
                php::value(value).map_err(|message| invalid(line, message))?
            }
            Dialect::Mysql => mysql::value(value),
        };

        if value.contains("${") || value.contains("%(") {
            let doubt = "the import cannot expand a reference";
            sink.keep_as_typed(line, doubt, "write its value there")?;
        }

        sink.item(Item::new(line, key, value))?;
    }
    Ok(())
}

fn is_comment(text: &str) -> bool {
    text.starts_with([';', '#'])
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start_matches(BLANKS).len()
}

fn disputed(line: u64, what: &str) -> Failure {
    invalid(line, format!("programs that read INI disagree on {what}")).with_hint(hint![
        "name the program that reads the file: ",
        Hint::option("--format"),
        " ini-python, ini-php or ini-mysql; for another program, check the values with --dry-run"
    ])
}

/// Returns the name in the text after `[`.
fn section_name(header: &str) -> Result<&str, &'static str> {
    match header.split_once(']') {
        None => Err("the closing `]` is missing"),
        Some(("", _)) => Err("the section has no name"),
        Some((name, rest)) if rest.is_empty() || is_comment(rest.trim_start()) => Ok(name),
        Some(_) => Err("there is text after the closing `]`"),
    }
}

/// Returns the name and the rest of the line.
fn split(text: &str, dialect: Dialect, line: u64) -> Result<(&str, &str), Failure> {
    if text.starts_with("!include") {
        return Err(invalid(line, "other files are not included")
            .with_hint("remove the line, and import those files separately"));
    }

    let parts = match dialect {
        // A name alone turns an option on.
        Dialect::Mysql => {
            let text = mysql::without_comment(text);
            text.split_once('=').or(Some((text, "")))
        }
        Dialect::Php => text.split_once('='),
        Dialect::Common | Dialect::Python => text.split_once(['=', ':']),
    };
    let Some((name, value)) = parts.filter(|(name, _)| !name.is_empty() && !name.contains(';'))
    else {
        return Err(
            invalid(line, "expected `name = value` or `[section]`").with_hint(hint![
                "give the name a value; only ",
                Hint::option("--format"),
                " ini-mysql reads a name alone"
            ]),
        );
    };

    // Refuse the names that programs read in different ways.
    if dialect == Dialect::Common {
        if text[name.len()..].starts_with(':') && value.contains('=') {
            return Err(disputed(line, "whether `:` or `=` ends the name"));
        }
        if name.trim_end().ends_with(']') {
            return Err(disputed(line, "brackets in a name"));
        }
    }

    Ok((
        name.trim_end_matches(BLANKS),
        value.trim_start_matches(BLANKS),
    ))
}

/// Returns what programs read differently in a value.
fn agreed(value: &str) -> Result<(), &'static str> {
    let has_hash = value.contains(" #") || value.contains("\t#") || value.starts_with("# ");
    if value.contains('"') || value.starts_with('\'') {
        Err("whether quotes belong to the value")
    } else if value.contains(';') || has_hash {
        Err("whether `;` or `#` starts a comment after a value")
    } else if value.ends_with('\\') {
        Err("whether a backslash continues the line")
    } else {
        Ok(())
    }
}

/// Takes the next line with content if it is indented more than `depth`. Returns its number, the number of blank
/// lines before it, and its text.
fn continuation<'a>(
    lines: &mut Peekable<impl Iterator<Item = (u64, &'a str)>>,
    depth: usize,
) -> Option<(u64, usize, &'a str)> {
    let mut blank_lines = 0;
    loop {
        let &(number, line) = lines.peek()?;
        let text = line.trim();
        if text.is_empty() {
            blank_lines += 1;
        } else if !is_comment(text) {
            lines.next_if(|_| indent(line) > depth)?;
            return Some((number, blank_lines, text));
        }
        lines.next();
    }
}
