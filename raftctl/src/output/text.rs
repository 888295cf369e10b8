//! Bytes, numbers and durations as text.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
pub(crate) use common::json::time::{exact, rounded};

/// Escapes bytes so that they fit into one field of a line. The result can be reversed: a backslash
/// becomes `\\`, a tab `\t`, a newline `\n`, a carriage return `\r`, and every other byte that is
/// not printable UTF-8 `\xNN`.
pub(crate) fn escape(bytes: impl AsRef<[u8]>) -> String {
    escape_except(bytes.as_ref(), "")
}

/// Escapes only what could control a terminal. Newlines, tabs and backslashes stay.
pub(crate) fn escape_for_terminal(bytes: impl AsRef<[u8]>) -> String {
    escape_except(bytes.as_ref(), "\\\t\n")
}

/// Escapes what could control a terminal in a text of JSON. Its meaning stays the same.
pub(crate) fn escape_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        match is_unsafe(character) && character != '\n' {
            true => text.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => text.push(character),
        }
    }
    text
}

/// Escapes bytes and puts them between double quotes.
pub(crate) fn quote(bytes: impl AsRef<[u8]>) -> String {
    format!("\"{}\"", escape(bytes).replace('"', "\\\""))
}

fn escape_except(bytes: &[u8], kept: &str) -> String {
    let mut text = String::with_capacity(bytes.len());
    let hex = |byte: &u8| format!("\\x{byte:02x}");
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                _ if kept.contains(character) => text.push(character),
                '\\' => text.push_str(r"\\"),
                '\t' => text.push_str(r"\t"),
                '\n' => text.push_str(r"\n"),
                '\r' => text.push_str(r"\r"),
                _ if is_unsafe(character) => {
                    text.extend(
                        character
                            .encode_utf8(&mut [0; 4])
                            .as_bytes()
                            .iter()
                            .map(hex),
                    );
                }
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(hex));
    }
    text
}

/// Whether a character controls a terminal, or reorders or hides the text around it.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Formats the start of a history. It rounds up, so that `--at` accepts the result.
pub(crate) fn since(millis: u64) -> String {
    common::json::time::date_in_seconds(millis.saturating_add(999))
}

/// Returns base64 with padding (RFC 4648, section 4).
pub(crate) fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Reverses [`base64()`].
pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

/// Formats a count in groups of three digits: `1 284 913`. Not for numbers that commands accept.
pub(crate) fn grouped(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}

/// Returns a rate in percent with two significant digits.
pub(crate) fn percent(rate: f64) -> String {
    let percent = rate * 100.0;
    let digits = (1.0 - percent.log10().floor()).clamp(0.0, 9.0) as usize;
    format!("{percent:.digits$} %")
}

/// Formats a size with a binary unit: `512 B`, `1.5 KiB`, `412 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1023.5 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    let decimals = usize::from(value < 9.95);
    format!("{value:.decimals$} {}", UNITS[unit])
}

/// Formats a latency in milliseconds: `0.12 ms`.
pub(crate) fn milliseconds(latency: Duration) -> String {
    format!("{:.2} ms", latency.as_secs_f64() * 1e3)
}

/// Formats a count with its noun: `1 key`, `12 keys`.
pub(crate) fn counted(count: u64, singular: &str) -> String {
    counted_as(count, singular, &format!("{singular}s"))
}

/// Formats a count with an irregular noun: `1 entry`, `12 entries`.
pub(crate) fn counted_as(count: u64, singular: &str, plural: &str) -> String {
    let noun = if count == 1 { singular } else { plural };
    format!("{} {noun}", grouped(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_what_breaks_a_line_or_controls_a_terminal() {
        let table: [(&[u8], &str, &str); 6] = [
            ("grün".as_bytes(), "grün", "grün"),
            (b"a\tb\nc\\d", r"a\tb\nc\\d", "a\tb\nc\\d"),
            (b"\x1b[31mred\x07", r"\x1b[31mred\x07", r"\x1b[31mred\x07"),
            (b"\r\x00\x7f\xff", r"\r\x00\x7f\xff", r"\r\x00\x7f\xff"),
            ("\u{9b}1m".as_bytes(), r"\xc2\x9b1m", r"\xc2\x9b1m"),
            ("\u{202e}x".as_bytes(), r"\xe2\x80\xaex", r"\xe2\x80\xaex"),
        ];
        for (bytes, field, terminal) in table {
            assert_eq!(escape(bytes), field);
            assert_eq!(escape_for_terminal(bytes), terminal);
        }
        assert_eq!(quote("say \"hi\"\n"), r#""say \"hi\"\n""#);
    }

    #[test]
    fn numbers_are_grouped_and_sizes_have_a_unit() {
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_284_913), "1 284 913");
        assert_eq!(counted(1, "key"), "1 key");
        assert_eq!(counted(1200, "key"), "1 200 keys");
        let table = [
            (1023, "1023 B"),
            (1536, "1.5 KiB"),
            (1024 * 1024 - 1, "1.0 MiB"),
            (412 << 20, "412 MiB"),
            (u64::MAX, "16 EiB"),
        ];
        for (bytes, text) in table {
            assert_eq!(size(bytes), text);
        }
    }
}
