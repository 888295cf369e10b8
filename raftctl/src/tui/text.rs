//! Text for a grid of cells: widths, line breaks, short numbers.
//!
//! The crate `textwrap` does not fit, because it measures and breaks by code points while the grid holds
//! graphemes: it counts one cell for an emoji with a variation selector, and splits joined emoji.

use std::time::Duration;

use common::json::time::date;
use unicode_segmentation::UnicodeSegmentation;
use unicode_width::UnicodeWidthStr;

pub(crate) use crate::output::text::{
    counted, counted_as, escape, escape_for_terminal, exact, grouped, percent, rounded, size,
};

/// Returns the number of cells that a text takes.
pub(crate) fn width(text: &str) -> usize {
    UnicodeWidthStr::width(text)
}

/// Returns the width of the widest text.
pub(crate) fn widest<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(width).max().unwrap_or(0)
}

/// Cuts a text to this many cells; an ellipsis marks the cut.
pub(crate) fn cut(text: &str, cells: usize) -> String {
    if width(text) <= cells {
        return text.to_owned();
    }
    let kept = rows(text, cells.saturating_sub(1))[0];
    format!("{kept}…")
}

/// Shortens a name to this many cells. The place where it differs from the most similar other name stays visible.
pub(crate) fn distinct(name: &str, others: &[&str], cells: usize) -> String {
    if width(name) <= cells || cells < 4 {
        return cut(name, cells);
    }

    // `differs` is the byte offset at which the name first differs from the most similar other name.
    let shared = |other: &&str| {
        name.bytes()
            .zip(other.bytes())
            .take_while(|(a, b)| a == b)
            .count()
    };
    let others = others.iter().filter(|other| **other != name);
    let differs = others.map(shared).max().unwrap_or(name.len());

    // A plain cut is enough if the difference is in the first three quarters of the cells.
    if differs < full(name, cells * 3 / 4) {
        return cut(name, cells);
    }

    // Otherwise keep a short head. `room` is the number of cells that are left after the head and the ellipsis.
    let head = &name[..full(name, cells / 4)];
    let room = cells.saturating_sub(width(head) + 1);

    // Returns the start of the longest text that ends at `end` and fits.
    let start = |end: usize, room: usize| {
        let mut taken = 0;
        let before = name
            .grapheme_indices(true)
            .rev()
            .skip_while(|(at, _)| *at >= end);
        let fitting = before.take_while(|(_, it)| {
            taken += width(it);
            taken <= room
        });
        fitting.last().map_or(name.len(), |(at, _)| at)
    };

    // Show the end of the name if it includes the difference. Otherwise put the difference in the middle of the room.
    let tail = start(name.len(), room);
    let from = if tail <= differs {
        tail
    } else {
        start(differs + 1, room / 2)
    };

    format!("{head}…{}", cut(&name[from..], room))
}

/// Fills a text up with spaces to this many cells.
pub(crate) fn pad(text: &str, cells: usize) -> String {
    let text = cut(text, cells);
    let missing = cells.saturating_sub(width(&text));
    format!("{text}{}", " ".repeat(missing))
}

/// Returns a key as one line with escapes, cut to this many cells.
pub(crate) fn key(bytes: &[u8], cells: usize) -> String {
    // A character has at most four bytes.
    let head = &bytes[..bytes.len().min(4 * cells + 16)];
    let rest = if head.len() < bytes.len() { "…" } else { "" };
    cut(&(escape(head) + rest), cells)
}

/// Breaks a text into rows of at most this many cells, wherever a row is full.
pub(crate) fn rows(text: &str, cells: usize) -> Vec<&str> {
    let cells = cells.max(1);
    let mut rows = Vec::new();
    let mut rest = text;
    while rest.len() > cells {
        let (row, following) = rest.split_at(full(rest, cells));
        rows.push(row);
        rest = following;
    }
    if !rest.is_empty() || rows.is_empty() {
        rows.push(rest);
    }
    rows
}

/// Returns where a row is full. It holds at least one character.
fn full(text: &str, cells: usize) -> usize {
    if text.is_ascii() {
        return cells.min(text.len());
    }
    let mut taken = 0;
    for (at, grapheme) in text.grapheme_indices(true) {
        taken += width(grapheme);
        if taken > cells && at > 0 {
            return at;
        }
    }
    text.len()
}

/// Breaks a text between words into lines of at most this many cells.
pub(crate) fn wrap(text: &str, cells: usize) -> Vec<String> {
    if width(text) <= cells {
        return vec![text.to_owned()];
    }
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in text.split(' ') {
        if !line.is_empty() && width(&line) + 1 + width(word) > cells {
            lines.push(std::mem::take(&mut line));
        } else if !line.is_empty() {
            line.push(' ');
        }
        for part in rows(word, cells) {
            if width(&line) + width(part) > cells && !line.is_empty() {
                lines.push(std::mem::take(&mut line));
            }
            line.push_str(part);
        }
    }
    lines.push(line);
    lines
}

/// Returns a rate in at most four characters: `0`, `0.4`, `12`, `1.2k`, `48k`, `1.2M`.
pub(crate) fn rate(value: f64) -> String {
    let (value, unit) = match value {
        ..0.05 => return "0".to_owned(),
        ..999.5 => (value, ""),
        ..999_500.0 => (value / 1e3, "k"),
        _ => (value / 1e6, "M"),
    };
    let digits = usize::from(value < 9.95);
    format!("{value:.digits$}{unit}")
}

/// Returns a latency in milliseconds: `0.3 ms`, `12 ms`; a dash if there is none.
pub(crate) fn latency(time: Option<Duration>) -> String {
    let Some(time) = time else {
        return "-".to_owned();
    };
    let millis = time.as_secs_f64() * 1e3;
    let digits = usize::from(millis < 9.95);
    format!("{millis:.digits$} ms")
}

/// Returns a short duration: `31 ms`, `1.2 s`, `2m 11s`.
pub(crate) fn span(time: Duration) -> String {
    match time.as_millis() {
        millis @ 0..1000 => format!("{millis} ms"),
        1000..60_000 => format!("{:.1} s", time.as_secs_f64()),
        _ => rounded(time),
    }
}

/// Returns a time of day in UTC, with month and day if it is not the day of `now`. Both are in
/// milliseconds since 1970.
pub(crate) fn clock(ms: u64, now: u64) -> String {
    let (date, today) = (date(ms), date(now));
    let (day, time) = (&date[5..10], &date[11..19]);
    if day == &today[5..10] {
        time.to_owned()
    } else {
        format!("{day} {time}")
    }
}

/// Reads a key as [`escape`] shows it.
///
/// # Errors
/// Describes the escape that is wrong.
pub(crate) fn parse_key(text: &str) -> Result<bytes::Bytes, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, escaped)) = rest.split_once('\\') {
        bytes.extend_from_slice(before.as_bytes());
        let digits = escaped.get(1..3).unwrap_or_default();
        let (byte, length) = match escaped.as_bytes().first() {
            Some(b'\\') => (b'\\', 1),
            Some(b'n') => (b'\n', 1),
            Some(b't') => (b'\t', 1),
            Some(b'r') => (b'\r', 1),
            Some(b'x') if digits.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
                let byte = u8::from_str_radix(digits, 16);
                (byte.map_err(|_| "\\x needs two hexadecimal digits")?, 3)
            }
            Some(b'x') => return Err("\\x needs two hexadecimal digits".to_owned()),
            _ => return Err("write a backslash as \\\\; escapes are \\n \\t \\r \\xNN".to_owned()),
        };
        bytes.push(byte);
        rest = &escaped[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes.into())
}

/// Reads a prefix like [`parse_key`]. A wrong escape is taken literally, because it may be incomplete.
pub(crate) fn parse_prefix(text: &str) -> bytes::Bytes {
    parse_key(text).unwrap_or_else(|_| bytes::Bytes::copy_from_slice(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_fit_their_cells() {
        assert_eq!(cut("abcdef", 4), "abc…");
        assert_eq!(cut("abcd", 4), "abcd");
        assert_eq!(cut("日本語", 5), "日本…");
        assert_eq!(pad("日", 4), "日  ");
        assert_eq!(key(b"a\x1b[31m", 20), r"a\x1b[31m");
        assert_eq!(width(&key("é".repeat(9000).as_bytes(), 10)), 10);
        assert_eq!(rows("日本", 1), ["日", "本"]);
        assert_eq!(rows("", 3), [""]);
        assert_eq!(rows("abcde", 2), ["ab", "cd", "e"]);
    }

    #[test]
    fn a_long_name_keeps_the_part_that_differs() {
        for (name, other, cells, expected) in [
            (
                "com.example.checkout.db",
                "com.example.checkout.ui",
                12,
                "com…ckout.db",
            ),
            (
                "raftnode-0.raftnode.svc",
                "raftnode-1.raftnode.svc",
                9,
                "ra…e-0.r…",
            ),
            ("eu.example.checkout", "us.example.checkout", 9, "eu.examp…"),
            ("日本語日本語一", "日本語日本語丁", 8, "日…語一"),
            ("short", "shore", 5, "short"),
        ] {
            assert_eq!(distinct(name, &[name, other], cells), expected);
        }
    }

    #[test]
    fn lines_break_between_words() {
        assert_eq!(wrap("one two three", 8), ["one two", "three"]);
        assert_eq!(wrap("a abcdefgh b", 4), ["a", "abcd", "efgh", "b"]);
        assert_eq!(wrap("", 4), [""]);
        assert_eq!(wrap("   7  9", 8), ["   7  9"]);
    }

    #[test]
    fn lines_are_measured_and_broken_by_graphemes() {
        // One cell without the variation selector, and two with it.
        let heart = "\u{2764}\u{fe0f}";
        assert_eq!(wrap(&format!("{heart} {heart}"), 4), [heart, heart]);
        let family = "\u{1f468}\u{200d}\u{1f469}\u{200d}\u{1f467}";
        assert_eq!(wrap(&family.repeat(2), 3), [family, family]);
    }

    #[test]
    fn numbers_are_short() {
        for (value, text) in [
            (0.0, "0"),
            (0.44, "0.4"),
            (12.3, "12"),
            (1234.0, "1.2k"),
            (48_123.0, "48k"),
            (999_999.0, "1.0M"),
        ] {
            assert_eq!(rate(value), text);
        }
        for (millis, text) in [
            (340, "340 ms"),
            (1_420, "1.4 s"),
            (131_000, "2m 11s"),
            (7_860_000, "2h 11m"),
            (273_600_000, "3d 4h"),
        ] {
            assert_eq!(span(Duration::from_millis(millis)), text);
        }
        assert_eq!(latency(Some(Duration::from_micros(340))), "0.3 ms");
        assert_eq!(latency(Some(Duration::from_micros(12_400))), "12 ms");
        assert_eq!(clock(3_600_000, 0), "01:00:00");
        assert_eq!(clock(3_600_000, 86_400_000), "01-01 01:00:00");
    }

    #[test]
    fn a_key_is_typed_as_it_is_shown() {
        for bytes in [&b"user:1"[..], b"a\\b\n\t\r\x00\x1b\xff", b""] {
            assert_eq!(parse_key(&escape(bytes)).unwrap(), bytes);
        }
        for wrong in ["\\", "a\\q", "\\x", "\\x1", "\\x+1", "\\x日"] {
            assert!(parse_key(wrong).is_err(), "{wrong}");
        }
    }
}
