//! The text of a search.

use regex::bytes::{Regex, RegexBuilder};

use crate::tui::text::parse_prefix;

/// Compiles a search. Case does not matter.
///
/// - `~` starts a regular expression.
/// - A text with `*` is a pattern for all of a key or value. In it, `?` stands for one character.
/// - Any other text may be anywhere.
pub(super) fn compile(text: &str) -> Result<Regex, String> {
    let expression = match text.strip_prefix('~') {
        Some(expression) => expression.to_owned(),
        None if text.contains('*') => {
            let part = |part: &str| Vec::from_iter(part.split('?').map(literal)).join("(?s:.)");
            format!(
                "^{}$",
                Vec::from_iter(text.split('*').map(part)).join("(?s-u:.*)")
            )
        }
        None => literal(text),
    };
    let compiled = RegexBuilder::new(&expression)
        .case_insensitive(true)
        .build();
    compiled.map_err(|error| {
        // The other lines repeat the expression.
        let error = error.to_string();
        let reason = error
            .lines()
            .last()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        format!("correct the expression: {reason}")
    })
}

/// Returns the expression whose matches are highlighted, if there is a search.
pub(super) fn visible(text: &str) -> Option<Regex> {
    Some(text)
        .filter(|it| !it.is_empty())
        .and_then(|it| compile(it).ok())
}

/// Returns the expression for a text with the escapes of a key.
fn literal(text: &str) -> String {
    let mut expression = String::new();
    for chunk in parse_prefix(text).utf8_chunks() {
        expression += &regex::escape(chunk.valid());
        expression.extend(
            chunk
                .invalid()
                .iter()
                .map(|byte| format!(r"(?-u:\x{byte:02x})")),
        );
    }
    expression
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_a_text_a_pattern_or_an_expression() {
        for (text, found, other) in [
            ("host", &b"db/HOST/1"[..], &b"hos"[..]),
            ("ä.[", "Ä.[".as_bytes(), "äx[".as_bytes()),
            ("u?er:*:cart", b"user:\n\xff:cart", b"user:1:carts"),
            (r"\xff\x2a", b"a\xff*", b"a\xffb"),
            (r"~^\d+$", b"12", b"12a"),
        ] {
            let pattern = compile(text).unwrap();
            assert!(
                pattern.is_match(found) && !pattern.is_match(other),
                "{text}"
            );
        }
        assert_eq!(
            compile("~(").unwrap_err(),
            "correct the expression: unclosed group"
        );
    }
}
