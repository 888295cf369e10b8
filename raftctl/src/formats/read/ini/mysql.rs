//! The option files of MySQL and MariaDB.

use super::BLANKS;

/// Removes the comment from a line. `#` starts one anywhere outside quotes.
pub(super) fn without_comment(line: &str) -> &str {
    let (mut quote, mut is_escaped) = (None, false);
    for (at, character) in line.char_indices() {
        match (character, quote) {
            ('#', None) => return line[..at].trim_end_matches(BLANKS),
            ('"' | '\'', None) => quote = Some(character),
            (_, Some(open)) if open == character && !is_escaped => quote = None,
            _ => {}
        }
        is_escaped = quote.is_some() && character == '\\' && !is_escaped;
    }
    line
}

/// Removes the quotes, and resolves the escapes.
pub(super) fn value(text: &str) -> String {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    let mut characters = inside('"').or(inside('\'')).unwrap_or(text).chars();
    let mut value = String::new();
    while let Some(character) = characters.next() {
        match (character == '\\').then(|| characters.next()).flatten() {
            None => value.push(character),
            Some('b') => value.push('\x08'),
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('s') => value.push(' '),
            Some('t') => value.push('\t'),
            Some(escaped @ ('"' | '\'' | '\\')) => value.push(escaped),
            Some(other) => value.extend(['\\', other]),
        }
    }
    value
}
