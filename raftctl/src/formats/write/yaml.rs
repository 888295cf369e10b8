//! A flat YAML mapping, or a nested one.
//!
//! Quotes keep `no` and `007` text. The flat form has them everywhere. People edit the nested form, so it has them only
//! where a parser may need them. The emitters of libraries cannot keep the spelling of a literal.

use std::sync::LazyLock;

use common::types::ValueType;
use regex::Regex;

use super::{
    Pair, Written, texts,
    tree::{self, Node},
};
use crate::{
    formats::shape::{self, NameKind},
    output::text::base64,
};

/// YAML needs a `?` before a key of more than 1024 characters.
const MAX_IMPLICIT_KEY: usize = 1000;

pub(crate) fn write(pairs: &[Pair]) -> Written<String> {
    texts(pairs).map(|texts| match texts.is_empty() {
        // An empty document would be null.
        true => "{}\n".to_owned(),
        false => texts
            .into_iter()
            .map(|(key, value)| format!("{} {}\n", label(&quoted(key), ""), quoted(value)))
            .collect(),
    })
}

pub(crate) fn nested(pairs: &[Pair], types: &[Option<ValueType>]) -> Written<String> {
    tree::document(pairs, types, |_| Ok(())).map(|root| {
        let mut text = String::new();
        node(&root, "", true, &mut text);
        text.split_off(1) + "\n"
    })
}

/// Appends a value after its `:` or `-`. Its further lines have this indent. `is_inline` starts a container at once.
fn node(value: &Node, indent: &str, is_inline: bool, out: &mut String) {
    // `line` starts a new line at this indent. `gap` gives what comes before the element or member with an index.
    let (deeper, line) = (format!("{indent}  "), format!("\n{indent}"));
    let gap = |index| if index == 0 && is_inline { " " } else { &line };

    match value {
        Node::Text(text) if fits_block(text) => {
            // `|` keeps the final line feed, and `|-` adds none. Empty lines get no indent.
            out.push_str(if text.ends_with('\n') { " |" } else { " |-" });
            for text in text.lines() {
                out.extend([if text.is_empty() { "\n" } else { &line }, text]);
            }
        }
        Node::Text(text) => out.extend([" ", &string(text)]),
        Node::Binary(bytes) => out.extend([" !!binary ", &base64(bytes)]),
        Node::Literal(text) if text.is_empty() => {}
        Node::Literal(text) => out.extend([" ", text]),

        Node::List(_) if value.is_empty() => out.push_str(" []"),
        Node::Table(_) if value.is_empty() => out.push_str(" {}"),
        Node::List(elements) => {
            for (index, element) in elements.iter().enumerate() {
                out.extend([gap(index), "-"]);
                node(element, &deeper, true, out);
            }
        }
        Node::Table(members) => {
            for (index, (name, (kind, value))) in members.iter().enumerate() {
                let name = match kind {
                    NameKind::Literal => name.clone(),
                    NameKind::Text => string(name),
                };
                out.extend([gap(index), &label(&name, indent)]);
                node(value, &deeper, false, out);
            }
        }
    }
}

/// Returns a name with its colon.
fn label(name: &str, indent: &str) -> String {
    match name.len() > MAX_IMPLICIT_KEY {
        true => format!("? {name}\n{indent}:"),
        false => format!("{name}:"),
    }
}

/// Whether a text has several lines that a block keeps, even in an editor that trims them.
fn fits_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with("\n\n")
        && !text.contains(|it| it != '\n' && needs_escape(it))
        && !text.lines().any(|line| line.ends_with(' '))
}

fn string(text: &str) -> String {
    static PLAIN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^[\pL/]([ :]?[\pL\d_./@+=,()-])*$").expect("a valid pattern")
    });
    match PLAIN.is_match(text) && !shape::is_literal(text) {
        true => text.to_owned(),
        false => quoted(text),
    }
}

/// Whether YAML forbids a character, or reads it as a blank or a line break.
fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
}

fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(character.escape_default()),
            _ if needs_escape(character) => quoted += &format!("\\u{:04x}", u32::from(character)),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
