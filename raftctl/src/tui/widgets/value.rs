//! Bytes as text, JSON or hex.

use std::fmt::Write as _;

use common::HyperLogLog;
use ratatui::text::Span;
use serde::de::IgnoredAny;

use crate::tui::{
    text::{escape_for_terminal, grouped, width},
    theme,
};

/// JSON that is nested deeper is shown as text.
const MAX_DEPTH: usize = 64;

/// Larger values are compared as they are, because formatting them would delay a frame.
const MAX_FORMATTED: usize = 256 * 1024;

/// The distance of tab stops.
const TAB: usize = 4;

/// How a value is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    /// JSON with indents, or text if the value is not JSON.
    #[default]
    Json,
    Hex,
}

impl Form {
    const ALL: [(Self, &'static str); 3] = [
        (Self::Text, "text"),
        (Self::Json, "JSON"),
        (Self::Hex, "hex"),
    ];

    /// Returns the next form.
    pub(crate) fn next(self) -> Self {
        match self {
            Self::Text => Self::Json,
            Self::Json => Self::Hex,
            Self::Hex => Self::Text,
        }
    }

    /// Returns the names of all forms, with this one marked.
    pub(crate) fn tabs(self) -> Vec<Span<'static>> {
        let tab = |(form, name)| match form == self {
            true => Span::styled(format!("[{name}] "), theme::BOLD),
            false => Span::styled(format!(" {name}  "), theme::DIM),
        };
        Self::ALL.map(tab).into()
    }

    /// Returns a value in this form for a comparison, or `None` if it stays as it is.
    pub(crate) fn format(self, value: &[u8]) -> Option<Vec<u8>> {
        match self {
            _ if value.len() > MAX_FORMATTED => None,
            Self::Text => None,
            Self::Json => json(value),
            Self::Hex => Some(hex(value).join("\n").into_bytes()),
        }
    }

    /// Returns a value as lines without control characters.
    pub(crate) fn lines(self, value: &[u8]) -> Vec<String> {
        if self != Self::Hex
            && let Some(elements) = HyperLogLog::parse(value)
        {
            let count = grouped(elements.count());
            return vec![
                "HyperLogLog".to_owned(),
                format!("about {count} distinct elements"),
                "standard error 0.81 %".to_owned(),
            ];
        }
        match self {
            Self::Hex => hex(value),
            Self::Json => text(json(value).as_deref().unwrap_or(value)),
            Self::Text => text(value),
        }
    }
}

fn text(value: &[u8]) -> Vec<String> {
    let text = escape_for_terminal(value);
    let lines = text.strip_suffix('\n').unwrap_or(&text).split('\n');
    lines.map(expand_tabs).collect()
}

pub(crate) fn expand_tabs(line: &str) -> String {
    let mut parts = line.split('\t');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let blank = TAB - width(&text) % TAB;
        text.extend(std::iter::repeat_n(' ', blank));
        text.push_str(part);
    }
    text
}

/// Indents JSON. Numbers and strings stay as they are written: a number that is parsed and printed
/// may be another one.
fn json(value: &[u8]) -> Option<Vec<u8>> {
    if !matches!(value.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return None;
    }
    serde_json::from_slice::<IgnoredAny>(value).ok()?;
    let mut pretty = Vec::with_capacity(value.len() * 2);
    let mut depth = 0;
    let (mut in_string, mut escaped) = (false, false);
    let indent = |pretty: &mut Vec<u8>, depth: usize| {
        pretty.push(b'\n');
        pretty.extend(std::iter::repeat_n(b' ', 2 * depth));
    };
    let mut rest = value.iter().copied().peekable();
    while let Some(byte) = rest.next() {
        match byte {
            _ if in_string => {
                pretty.push(byte);
                in_string = byte != b'"' || escaped;
                escaped = byte == b'\\' && !escaped;
                continue;
            }
            b' ' | b'\t' | b'\n' | b'\r' => continue,
            b'}' | b']' => {
                depth -= 1;
                indent(&mut pretty, depth);
            }
            _ => {}
        }
        pretty.push(byte);
        match byte {
            b'"' => in_string = true,
            b':' => pretty.push(b' '),
            b',' => indent(&mut pretty, depth),
            b'{' | b'[' => {
                while rest.next_if(u8::is_ascii_whitespace).is_some() {}
                if let Some(end) = rest.next_if(|next| matches!(next, b'}' | b']')) {
                    pretty.push(end);
                } else if depth == MAX_DEPTH {
                    return None;
                } else {
                    depth += 1;
                    indent(&mut pretty, depth);
                }
            }
            _ => {}
        }
    }
    Some(pretty)
}

/// `00000000  68 65 6c 6c 6f 00 ff 0a  hello...`
fn hex(value: &[u8]) -> Vec<String> {
    let line = |(number, bytes): (usize, &[u8])| {
        let mut hex = String::new();
        for byte in bytes {
            // Writing to a string cannot fail.
            let _ = write!(hex, "{byte:02x} ");
        }
        let printed = |byte: &u8| match byte {
            b' '..=b'~' => char::from(*byte),
            _ => '.',
        };
        let text: String = bytes.iter().map(printed).collect();
        format!("{:08x}  {hex:<24} {text}", 8 * number)
    };
    value.chunks(8).enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_no_control_characters() {
        let lines = |value: &[u8]| Form::Text.lines(value);
        assert_eq!(lines(b"one\ntwo\n"), ["one", "two"]);
        assert_eq!(lines(b""), [""]);
        assert_eq!(lines(b"a\tb\t\tc"), ["a   b       c"]);
        assert_eq!(lines(b"\x1b[2J\xff\r\n"), [r"\x1b[2J\xff\r"]);
    }

    #[test]
    fn json_is_indented_and_otherwise_unchanged() {
        let value =
            br#" {"b":1.10e400,"a":[ ],"s":"x, {\"\\","n":[12345678901234567890,{}],"b":2}"#;
        let expected = [
            "{",
            r#"  "b": 1.10e400,"#,
            r#"  "a": [],"#,
            r#"  "s": "x, {\"\\","#,
            r#"  "n": ["#,
            "    12345678901234567890,",
            "    {}",
            "  ],",
            r#"  "b": 2"#,
            "}",
        ];
        assert_eq!(Form::Json.lines(value), expected);
        for text in ["[1,2", "{1:2}", "12 "] {
            assert_eq!(Form::Json.lines(text.as_bytes()), [text]);
        }
        let deep = "[".repeat(60_000) + &"]".repeat(60_000);
        assert_eq!(Form::Json.lines(deep.as_bytes()).len(), 1);
    }

    #[test]
    fn hex_has_offsets_and_text() {
        let expected = [
            "00000000  68 65 6c 6c 6f 00 ff 0a  hello...",
            "00000008  77 6f 72 6c 64           world",
        ];
        assert_eq!(Form::Hex.lines(b"hello\x00\xff\nworld"), expected);
    }
}
