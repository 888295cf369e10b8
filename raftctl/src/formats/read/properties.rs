//! Java properties, as `java.util.Properties` reads them. Names keep their dots.
//!
//! The crate `java-properties` rejects surrogate pairs, and a comment with a path such as `C:\users`.

use std::borrow::Cow;

use super::{
    CHOOSE, Sink, assignments::Assignments, check_choice, invalid, lines, seen::Seen, twice,
};
use crate::output::Failure;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

pub(super) fn read(bytes: &[u8], chosen: &[u32], sink: &mut Sink) -> Result<(), Failure> {
    let text = decode(bytes);

    // Documents are profiles, so one overrides another only if the user says so. `starts` has their first lines.
    let (mut starts, mut names) = (vec![1], Seen::default());
    entries(&text, |document, line, entry| {
        starts.resize(document, line);
        let (name, _) = split(entry);
        match names.replace(name, line) {
            Some(earlier) if chosen.is_empty() && earlier < starts[document - 1] => {
                Err(twice(name, line, earlier).with_hint(CHOOSE))
            }
            _ => Ok(()),
        }
    })?;
    check_choice(starts.len(), chosen)?;

    Assignments::read(sink, |assignments| {
        entries(&text, |document, line, entry| {
            if !chosen.is_empty() && chosen.iter().all(|it| *it as usize != document) {
                return Ok(());
            }
            let (name, value) = split(entry);
            let sink = &assignments.sink;
            if value.len() > 1 && value.starts_with('"') && value.ends_with('"') {
                sink.keep_as_typed(line, "Java keeps the quotes in the value", "remove them")?;
            }
            if name.starts_with(['<', '[', '{', '}']) || value == "{" {
                sink.keep_as_typed(
                    line,
                    "this looks like another format",
                    "name it with --format",
                )?;
            }

            let unescape = |text| unescape(text).map_err(|message| invalid(line, message));
            assignments.set(line, &unescape(name)?, unescape(value)?)
        })
    })
}

/// Tries UTF-8 and then ISO 8859-1, as a resource bundle does.
fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let latin = |_| bytes.iter().copied().map(char::from).collect();
    str::from_utf8(bytes).map_or_else(latin, Cow::from)
}

/// Passes on each entry with the numbers of its document and its first line. Continued lines are joined.
fn entries(
    text: &str,
    mut each: impl FnMut(usize, u64, &str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut entry, mut first) = (String::new(), 0);
    let (mut document, mut has_entries) = (1, false);
    // The last line may end with a backslash.
    for (number, line) in lines::numbered(text).chain([(0, "")]) {
        let content = line.trim_start_matches(BLANKS);
        if entry.is_empty() {
            // Spring separates its profiles with these comments.
            if matches!(line.trim_end(), "#---" | "!---") && std::mem::take(&mut has_entries) {
                document += 1;
            }
            if content.is_empty() || content.starts_with(['#', '!']) {
                continue;
            }
            first = number;
        }
        entry.push_str(content);
        let backslashes = content.len() - content.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            entry.pop();
        } else {
            each(document, first, &entry)?;
            entry.clear();
            has_entries = true;
        }
    }
    Ok(())
}

/// Returns the name and the value. `=`, `:` or a blank separates them.
fn split(entry: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = entry.find(|it| {
        let ends = !is_escaped && (it == '=' || it == ':' || BLANKS.contains(&it));
        is_escaped = !is_escaped && it == '\\';
        ends
    });
    let (name, rest) = entry.split_at(end.unwrap_or(entry.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, rest.trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Result<String, &'static str> {
    if !text.contains('\\') {
        return Ok(text.to_owned());
    }
    // An escape is a unit of UTF-16, so a character may take two.
    let (mut units, mut characters) = (Vec::new(), text.chars());
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('f') => '\x0c',
                Some('r') => '\r',
                Some('u') => {
                    let unit = (0..4).try_fold(0, |unit, _| {
                        Some(16 * unit + characters.next()?.to_digit(16)? as u16)
                    });
                    units.push(unit.ok_or("`\\u` needs four hexadecimal digits")?);
                    continue;
                }
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| "`\\u` gives half of a surrogate pair")
}
