//! Bytes as text, JSON or hex.

use std::fmt::Write as _;

use common::{HyperLogLog, types::ValueType};
use ratatui::{
    style::Style,
    text::{Line, Span},
};

use crate::{
    operations::types::kind::{Kind, Type, is_json, is_text},
    tui::{
        text::{escape_for_terminal, grouped, rows, width},
        theme,
    },
};

/// JSON that is nested deeper is shown as text.
const MAX_DEPTH: usize = 64;

/// Larger values are compared as they are, because formatting them would delay a frame.
const MAX_FORMATTED: usize = 256 * 1024;

/// The width of a line of hex with 16 bytes.
const WIDE_HEX: usize = 75;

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

    /// Returns the form that suits a value of this size, judged by its start.
    pub(crate) fn of(head: &[u8], size: u64) -> Self {
        let is_cut = (head.len() as u64) < size;
        match is_text(head, is_cut) {
            true if is_json(head, is_cut) => Self::Json,
            false if HyperLogLog::parse(head).is_none() => Self::Hex,
            _ => Self::Text,
        }
    }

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
            Self::Json => json(value, false),
            Self::Hex => Some(hex(value, 8).join("\n").into_bytes()),
        }
    }

    /// Returns a value or its start as lines of at most this many cells, without control characters.
    pub(crate) fn lines(self, value: &[u8], cells: usize) -> Vec<Line<'static>> {
        let lines = if self == Self::Hex {
            hex(value, if cells < WIDE_HEX { 8 } else { 16 })
        } else if let Some(elements) = HyperLogLog::parse(value) {
            vec![
                "HyperLogLog".to_owned(),
                format!("about {} distinct elements", grouped(elements.count())),
                "standard error 0.81 %".to_owned(),
            ]
        } else if self == Self::Json
            && let Some(json) = json(value, true)
        {
            return text(&json)
                .iter()
                .flat_map(|line| highlight(line, cells))
                .collect();
        } else {
            text(value)
        };
        let rows = lines.iter().flat_map(|line| rows(line, cells));
        rows.map(|row| Line::raw(row.to_owned())).collect()
    }
}

/// Returns the type of a value of this size, and its start as one line.
pub(crate) fn summary(head: &[u8], size: u64, stored: Option<ValueType>) -> (&'static str, String) {
    let valid = head.utf8_chunks().next().map_or("", |it| it.valid());
    let kind = match Type::of_head(head, size, stored).kind {
        // The type is unknown if the value was not read.
        _ if head.is_empty() && size > 0 => "",
        kind @ Kind::HyperLogLog => return (kind.name(), "HyperLogLog".to_owned()),
        kind => kind.name(),
    };
    let line = match Form::of(head, size) {
        Form::Json => Vec::from_iter(valid.lines().map(str::trim)).join(" "),
        Form::Hex => Vec::from_iter(head.iter().map(|it| format!("{it:02x}"))).join(" "),
        Form::Text => valid.to_owned(),
    };
    let line = escape_for_terminal(line.as_bytes())
        .replace('\n', r"\n")
        .replace('\t', r"\t");
    (
        kind,
        line + if (head.len() as u64) < size {
            "…"
        } else {
            ""
        },
    )
}

/// Colours a line of indented JSON, and breaks it into rows.
fn highlight(line: &str, cells: usize) -> Vec<Line<'static>> {
    let (mut rest, mut length, mut style) = (line, 0, theme::PLAIN);
    let colour = |mut row: &str| {
        let mut spans = Vec::new();
        while !row.is_empty() {
            if length == 0 {
                (length, style) = token(rest);
                rest = &rest[length..];
            }
            let (part, following) = row.split_at(length.min(row.len()));
            spans.push(Span::styled(part.to_owned(), style));
            (row, length) = (following, length - part.len());
        }
        Line::from(spans)
    };
    rows(line, cells).into_iter().map(colour).collect()
}

/// Returns the length and the style of the first token of JSON.
fn token(text: &str) -> (usize, Style) {
    let is_syntax = |it: char| " ,:[]{}".contains(it);
    if let Some(string) = text.strip_prefix('"') {
        let mut is_escaped = false;
        let end = string.bytes().position(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        });
        let length = end.map_or(text.len(), |at| at + 2);
        let is_name = text[length..].starts_with(':');
        return (length, if is_name { theme::CHART } else { theme::GOOD });
    }
    let is_plain = text.starts_with(is_syntax);
    let length = text
        .find(|it| is_syntax(it) != is_plain)
        .unwrap_or(text.len());
    (
        length,
        if is_plain {
            theme::PLAIN
        } else {
            theme::WARNING
        },
    )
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
fn json(value: &[u8], is_cut: bool) -> Option<Vec<u8>> {
    if !is_json(value, is_cut) {
        return None;
    }

    let mut pretty = Vec::with_capacity(value.len() * 2);
    let mut depth = 0;
    let (mut in_string, mut escaped) = (false, false);
    let indent = |pretty: &mut Vec<u8>, depth: usize| {
        pretty.push(b'\n');
        pretty.extend(std::iter::repeat_n(b' ', 2 * depth));
    };

    let mut rest = value.iter().copied().peekable();
    while let Some(byte) = rest.next() {
        // Handle what comes before the byte. Strings are copied as they are, and other white space is dropped.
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

        // Handle what comes after the byte.
        match byte {
            b'"' => in_string = true,
            b':' => pretty.push(b' '),
            b',' => indent(&mut pretty, depth),
            b'{' | b'[' => {
                // An empty object or array stays on one line.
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

/// The layout of JSON on one line.
#[derive(Clone, Copy)]
pub(crate) struct OneLine<'a> {
    /// Whether a space follows each comma and colon, as in Python.
    is_spaced: bool,
    /// The white space after the value.
    end: &'a [u8],
}

impl<'a> OneLine<'a> {
    /// Returns the layout of a value, if applying it gives exactly that value.
    pub(crate) fn of(value: &'a [u8]) -> Option<Self> {
        let end = &value[value.trim_ascii_end().len()..];
        let mut layouts = [false, true]
            .into_iter()
            .map(|is_spaced| Self { is_spaced, end });
        layouts.find(|it| it.apply(value).is_some_and(|line| line == value))
    }

    /// Returns JSON in this layout, or `None` for other text.
    pub(crate) fn apply(self, value: &[u8]) -> Option<Vec<u8>> {
        let mut joined = Vec::with_capacity(value.len());
        // No string has a line break. So each line has at most one name, and a comma only at its end.
        for line in json(value, false)?.split(|it| *it == b'\n') {
            let line = str::from_utf8(line).ok()?.trim_start_matches(' ');
            let (first, rest) = line.split_at(token(line).0);
            joined.extend(first.as_bytes());
            match rest.strip_prefix(": ") {
                Some(value) if !self.is_spaced => {
                    joined.extend(b":".iter().chain(value.as_bytes()))
                }
                _ => joined.extend(rest.as_bytes()),
            }
            joined.extend((self.is_spaced && line.ends_with(',')).then_some(b' '));
        }
        joined.extend(self.end);
        Some(joined)
    }
}

/// `00000000  68 65 6c 6c 6f 00 ff 0a  hello...`
fn hex(value: &[u8], columns: usize) -> Vec<String> {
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
        format!(
            "{:08x}  {hex:<cells$} {text}",
            columns * number,
            cells = 3 * columns
        )
    };
    value.chunks(columns).enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(form: Form, value: &[u8]) -> Vec<String> {
        form.lines(value, 60).iter().map(Line::to_string).collect()
    }

    #[test]
    fn the_start_of_a_value_tells_its_type() {
        for (head, missing, kind, line) in [
            (&b"{\n  \"a\": 1\n}"[..], 0, "json", r#"{ "a": 1 }"#),
            (b"[1, 2.", 9, "json", "[1, 2.…"),
            (b"[1, 2", 0, "text", "[1, 2"),
            (b"[db]\nport=1", 9, "text", r"[db]\nport=1…"),
            (b"-1.5", 0, "text", "-1.5"),
            (b"a\xc3", 1, "text", "a…"),
            (b"a\xc3", 0, "binary", "61 c3"),
            (b"\0", 0, "binary", "00"),
            (b"", 0, "text", ""),
            (b"", 9, "", "…"),
        ] {
            assert_eq!(
                summary(head, head.len() as u64 + missing, None),
                (kind, line.to_owned())
            );
        }
    }

    #[test]
    fn a_stored_type_replaces_the_guess() {
        for (value, stored, kind) in [
            (r#"{"a":"b"}"#, ValueType::Text, "text"),
            (r#"{"a":"b"}"#, ValueType::Hash, "hash"),
            ("5", ValueType::Text, "text"),
            ("5", ValueType::Json, "number"),
            ("false", ValueType::Json, "boolean"),
        ] {
            let (shown, _) = summary(value.as_bytes(), value.len() as u64, Some(stored));
            assert_eq!(shown, kind, "{value}");
        }
    }

    #[test]
    fn json_keeps_its_colours_across_a_line_break() {
        let lines = Form::Json.lines(br#"{"a\":":"b, 1","n":1}"#, 12);
        let coloured = lines.iter().flatten().filter(|it| it.style != theme::PLAIN);
        assert_eq!(
            Vec::from_iter(coloured.map(|it| (&*it.content, it.style))),
            [
                (r#""a\":""#, theme::CHART),
                ("\"b", theme::GOOD),
                (", 1\"", theme::GOOD),
                ("\"n\"", theme::CHART),
                ("1", theme::WARNING)
            ]
        );
    }

    #[test]
    fn text_has_no_control_characters() {
        let lines = |value: &[u8]| plain(Form::Text, value);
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
        assert_eq!(plain(Form::Json, value), expected);
        for text in ["[1,,2", "{1:2}", "12 "] {
            assert_eq!(plain(Form::Json, text.as_bytes()), [text]);
        }
        let deep = "[".repeat(60_000) + &"]".repeat(60_000);
        assert_eq!(plain(Form::Json, deep.as_bytes()).concat(), deep);
    }

    #[test]
    fn hex_has_offsets_and_text() {
        let expected = [
            "00000000  68 65 6c 6c 6f 00 ff 0a  hello...",
            "00000008  77 6f 72 6c 64           world",
        ];
        assert_eq!(plain(Form::Hex, b"hello\x00\xff\nworld"), expected);
    }
}
