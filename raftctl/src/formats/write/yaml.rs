//! A flat YAML mapping. All strings have double quotes, so that `no` and `007` stay text.

use super::{Pair, Written, texts};

/// YAML needs a `?` before a key of more than 1024 characters.
const MAX_IMPLICIT_KEY: usize = 1000;

pub(crate) fn write(pairs: &[Pair]) -> Written<String> {
    texts(pairs).map(|texts| match texts.is_empty() {
        // An empty document would be null.
        true => "{}\n".to_owned(),
        false => texts.into_iter().map(entry).collect(),
    })
}

fn entry((key, value): (&str, &str)) -> String {
    let (key, value) = (quoted(key), quoted(value));
    match key.len() > MAX_IMPLICIT_KEY {
        true => format!("? {key}\n: {value}\n"),
        false => format!("{key}: {value}\n"),
    }
}

fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(character.escape_default()),
            // YAML forbids these, or reads them as line breaks.
            '\0'..='\x1f'
            | '\x7f'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => quoted += &format!("\\u{:04x}", u32::from(character)),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
