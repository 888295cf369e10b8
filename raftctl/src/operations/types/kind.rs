//! Names the type of a value, for `get --meta`, diffs and the dashboard.
//!
//! The [`Kind`] of a value follows from its bytes and from the type that is stored with it, if there is one. For
//! example, `8080` is text, unless its stored type is `json`. Then it is a number.
//!
//! Only the start of a value counts: its *head*. The list of the dashboard gets no more than that, and all commands
//! must name the same type. A head *is cut* if the value is longer.

use common::{
    protocol::Browse,
    types::{Collection, Entry, ValueType},
};
use serde::de::IgnoredAny;

use crate::{formats::shape, system::editor::type_lost};

/// What a value is to the programs that read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    Binary,
    Number,
    Boolean,
    Null,
    Date,
    Symbol,
    Object,
    Array,
    /// An object or an array without a stored type. The Python package parses it, but a nested export does not.
    Json,
    Hash,
    HyperLogLog,
    Bloom,
    Collection(Collection),
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Binary => "binary",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::Null => "null",
            Self::Date => "date",
            Self::Symbol => "symbol",
            Self::Object => "object",
            Self::Array => "array",
            Self::Json => "json",
            Self::Hash => "hash",
            Self::HyperLogLog => "hll",
            Self::Bloom => "bloom",
            Self::Collection(collection) => collection.kind.as_str(),
        }
    }

    /// Returns the kind of a value with the stored type `json`. A scalar may be spelled as in YAML, such as `yes`
    /// or `~`.
    fn of_json(head: &[u8], is_cut: bool) -> Self {
        if is_json(head, is_cut) {
            return match head.trim_ascii_start().starts_with(b"{") {
                true => Self::Object,
                false => Self::Array,
            };
        }

        // The order of the arms matters. After the first one, the text is a literal of YAML, so a glance tells which.
        let text = String::from_utf8_lossy(head.trim_ascii()).to_ascii_lowercase();
        match text.as_str() {
            text if !shape::is_literal(text) => Self::Text,
            "" | "~" | "null" => Self::Null,
            "true" | "false" | "yes" | "no" | "on" | "off" | "y" | "n" => Self::Boolean,
            // A symbol of Ruby, such as `:name`.
            text if text.starts_with(':') => Self::Symbol,
            // A date has a dash after its year. So has the number `100e-3`, which the `e` gives away.
            text if text.find('-') == Some(4) && !text.contains('e') => Self::Date,
            _ => Self::Number,
        }
    }

    /// Returns whether programs read this kind as a plain string of bytes.
    fn is_string(self) -> bool {
        matches!(self, Self::Text | Self::Binary | Self::HyperLogLog)
    }
}

/// The kind of a value, and the stored type that it follows from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Type {
    pub(crate) kind: Kind,
    pub(crate) stored: Option<ValueType>,
}

impl Type {
    /// Returns the type of a value of this size. `head` is its [start](Browse::head).
    pub(crate) fn of_head(head: &[u8], size: u64, stored: Option<ValueType>) -> Self {
        let is_cut = (head.len() as u64) < size;
        // A HyperLogLog in the format of Redis starts with `HYLL`, and a byte for its encoding.
        let is_hyperloglog = matches!(head.strip_prefix(b"HYLL"), Some([0 | 1, ..]));

        let kind = match stored {
            // These two follow from the bytes, whatever type is stored.
            _ if is_hyperloglog => Kind::HyperLogLog,
            _ if !is_text(head, is_cut) => Kind::Binary,
            Some(ValueType::Json) => Kind::of_json(head, is_cut),
            Some(ValueType::Hash) => Kind::Hash,
            // A nested export takes `{}` and `[]` for an empty map and list, even without a stored type.
            None if shape::is_empty_container(head) => Kind::of_json(head, is_cut),
            None if is_json(head, is_cut) => Kind::Json,
            _ => Kind::Text,
        };
        Self { kind, stored }
    }

    /// Returns the type of a whole value.
    pub(crate) fn of(value: &[u8], stored: Option<ValueType>) -> Self {
        Self::of_head(&Browse::head(value), value.len() as u64, stored)
    }

    /// Returns the type of a value if its bytes alone decide the kind. The caller then need not ask for the
    /// stored type.
    pub(crate) fn if_evident(value: &[u8]) -> Option<Self> {
        let untyped = Self::of(value, None);

        // `Hash` needs no check: a hash is a JSON object, whose kind differs between the two types below.
        let is_same = |stored| Self::of(value, Some(stored)).kind == untyped.kind;
        (is_same(ValueType::Json) && is_same(ValueType::Text)).then_some(untyped)
    }

    /// Returns the type of a key that has no value: a collection or a Bloom filter.
    pub(crate) fn of_parts(entry: &Entry) -> Option<Self> {
        let bloom = entry.bloom.as_ref().map(|_| Kind::Bloom);
        let kind = entry.collection().map(Kind::Collection).or(bloom)?;
        Some(Self { kind, stored: None })
    }

    /// Describes the change to `new`, such as `from boolean to text`. Returns `None` if it is not worth a note.
    pub(crate) fn change_to(self, new: Self) -> Option<String> {
        let reads_the_same =
            self.kind == new.kind || (self.kind.is_string() && new.kind.is_string());

        // Without a stored type on either side, the writer only deals in bytes, so a change of the kind means nothing.
        // The exception is text that becomes `{}` or `[]`, which a nested export no longer shows as text.
        let has_stored_type = self.stored.is_some() || new.stored.is_some();
        let becomes_container =
            self.kind == Kind::Text && matches!(new.kind, Kind::Object | Kind::Array);
        let types_matter = has_stored_type || becomes_container;

        if reads_the_same || !types_matter {
            return None;
        }

        // "json" alone would read like the stored type of that name.
        let name = |kind: Kind| match kind {
            Kind::Json => "json text",
            other => other.name(),
        };
        Some(format!("from {} to {}", name(self.kind), name(new.kind)))
    }
}

/// The type of a value after an edit.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Edited {
    /// The type to store: the old one, if the text fits it.
    pub(crate) value_type: Option<ValueType>,
    /// Says how the type changes.
    pub(crate) warning: Option<String>,
}

impl Edited {
    /// Decides the type after a user has edited the value `original`, with the type `stored`, into `text`.
    pub(crate) fn new(original: &[u8], stored: Option<ValueType>, text: &[u8]) -> Self {
        let old = Type::of(original, stored);

        // A scalar that is spelled as in YAML is no valid JSON. It still keeps its type if it keeps its kind, as from
        // `yes` to `no`.
        let stays_yaml = stored == Some(ValueType::Json)
            && !ValueType::Json.admits(original)
            && str::from_utf8(text).is_ok_and(shape::is_literal)
            && Type::of(text, stored).kind == old.kind;
        let value_type = match stored {
            Some(_) => stored.filter(|old_type| stays_yaml || old_type.admits(text)),
            None => ValueType::of_changed_string(original, text),
        };

        let warning = match (stored, value_type) {
            (Some(lost), None) => Some(type_lost(lost)),
            // An empty value without a type has no kind that is worth keeping.
            _ if original.is_empty() && stored.is_none() => None,
            _ => old
                .change_to(Type::of(text, value_type))
                .map(|change| format!("the type changes {change}")),
        };

        Self {
            value_type,
            warning,
        }
    }
}

/// Returns whether a value is a scalar that YAML does not read as a string, such as `no` or a date.
pub(crate) fn is_yaml_scalar(value: &[u8]) -> bool {
    !value.is_empty() && str::from_utf8(value).is_ok_and(shape::is_literal)
}

/// Returns whether a value is text, or the start of a text if it was cut.
pub(crate) fn is_text(head: &[u8], is_cut: bool) -> bool {
    let is_utf8 = match str::from_utf8(head) {
        Ok(_) => true,
        // An error without a length means that the head ends within a character.
        Err(error) => is_cut && error.error_len().is_none(),
    };

    // Text may have tabs, line breaks, and the escape that starts a colour.
    let is_control = |byte: &u8| byte.is_ascii_control() && !b"\t\n\r\x1b".contains(byte);
    is_utf8 && !head.iter().any(is_control)
}

/// Returns whether a value is an object or an array, or the start of one if it was cut.
pub(crate) fn is_json(value: &[u8], is_cut: bool) -> bool {
    // The parser takes a number that is cut after `1.` or `1e-` for a syntax error, not for an early end. So drop such
    // an ending.
    let is_unfinished = |byte: &&u8| is_cut && b".eE+-".contains(byte);
    let unfinished = value.iter().rev().take_while(is_unfinished).count();
    let value = &value[..value.len() - unfinished];

    if !matches!(value.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return false;
    }
    match serde_json::from_slice::<IgnoredAny>(value) {
        Ok(_) => true,
        Err(error) => is_cut && error.is_eof(),
    }
}

#[cfg(test)]
mod tests {
    use ValueType::{Hash, Json, Text};

    use super::*;

    #[test]
    fn only_a_stored_type_makes_a_scalar_more_than_text() {
        let long = format!("[{}1]", "1,".repeat(200));
        for (value, untyped, json) in [
            ("8080", "text", "number"),
            ("1.5e-3", "text", "number"),
            ("100e-3", "text", "number"),
            ("0644", "text", "number"),
            ("5\n", "text", "number"),
            ("false", "text", "boolean"),
            ("Yes", "text", "boolean"),
            ("", "text", "null"),
            ("~", "text", "null"),
            ("2026-11-24", "text", "date"),
            ("\"5\"", "text", "text"),
            ("word", "text", "text"),
            ("{\"a\":1}", "json", "object"),
            (&long, "json", "array"),
            ("[]", "array", "array"),
            ("\0", "binary", "binary"),
        ] {
            let name = |stored| Type::of(value.as_bytes(), stored).kind.name();
            assert_eq!((name(None), name(Some(Json))), (untyped, json), "{value}");
        }
        assert_eq!(Type::of(b"{}", Some(Text)).kind, Kind::Text);
        assert_eq!(Type::of(b"{}", Some(Hash)).kind, Kind::Hash);
    }

    #[test]
    fn an_edit_keeps_the_type_or_warns() {
        let lost = "the text is not valid JSON, so the key loses the type json";
        for (original, stored, text, value_type, warning) in [
            ("1", Some(Json), "2", Some(Json), ""),
            ("yes", Some(Json), "no", Some(Json), ""),
            ("true", Some(Json), "no", None, lost),
            ("yes", Some(Json), "maybe", None, lost),
            (
                "1",
                Some(Json),
                "true",
                Some(Json),
                "the type changes from number to boolean",
            ),
            ("a", None, "5", None, ""),
            ("a", None, "{\"a\":1}", None, ""),
            ("a", None, "{\"a\":\"b\"}", Some(Text), ""),
            ("{\"a\":1}", None, "{\"a\":\"b\"}", None, ""),
            ("a", None, "[]", None, "the type changes from text to array"),
            ("", None, "[]", None, ""),
        ] {
            let edited = Edited::new(original.as_bytes(), stored, text.as_bytes());
            assert_eq!(edited.value_type, value_type, "{original} {text}");
            assert_eq!(edited.warning.unwrap_or_default(), warning);
        }
    }
}
