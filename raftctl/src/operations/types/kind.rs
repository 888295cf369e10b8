//! Names the type of a value, for `get --meta`, diffs, notices and the dashboard.
//!
//! Only the start of a value counts, because the list of the dashboard has no more.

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
            Self::Collection(it) => it.kind.as_str(),
        }
    }

    /// Returns the kind of a value with the stored type `json`. It may have the spelling of YAML.
    fn of_json(head: &[u8], is_cut: bool) -> Self {
        if is_json(head, is_cut) {
            return match head.trim_ascii_start().starts_with(b"{") {
                true => Self::Object,
                false => Self::Array,
            };
        }
        let text = String::from_utf8_lossy(head.trim_ascii()).to_ascii_lowercase();
        match text.as_str() {
            text if !shape::is_literal(text) => Self::Text,
            "" | "~" | "null" => Self::Null,
            "true" | "false" | "yes" | "no" | "on" | "off" | "y" | "n" => Self::Boolean,
            text if text.starts_with(':') => Self::Symbol,
            text if text.find('-') == Some(4) && !text.contains('e') => Self::Date,
            _ => Self::Number,
        }
    }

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
        let kind = match stored {
            _ if matches!(head.strip_prefix(b"HYLL"), Some([0 | 1, ..])) => Kind::HyperLogLog,
            _ if !is_text(head, is_cut) => Kind::Binary,
            Some(ValueType::Json) => Kind::of_json(head, is_cut),
            Some(ValueType::Hash) => Kind::Hash,
            // A nested export also takes these for an empty map or list.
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

    /// Returns the type of a value if the stored type cannot change it. That saves a request.
    pub(crate) fn if_evident(value: &[u8]) -> Option<Self> {
        let untyped = Self::of(value, None);
        let is_same = |stored| Self::of(value, Some(stored)).kind == untyped.kind;
        (is_same(ValueType::Json) && is_same(ValueType::Text)).then_some(untyped)
    }

    /// Returns the type of a key that has no value: a collection or a Bloom filter.
    pub(crate) fn of_parts(entry: &Entry) -> Option<Self> {
        let bloom = entry.bloom.as_ref().map(|_| Kind::Bloom);
        let kind = entry.collection().map(Kind::Collection).or(bloom)?;
        Some(Self { kind, stored: None })
    }

    /// Returns `from boolean to text`, if programs read another type after a change to `new`.
    pub(crate) fn change_to(self, new: Self) -> Option<String> {
        let is_same = self.kind == new.kind || (self.kind.is_string() && new.kind.is_string());
        // Without stored types, the writer only deals in bytes.
        let is_meant = self.stored.or(new.stored).is_some()
            || (self.kind == Kind::Text && matches!(new.kind, Kind::Object | Kind::Array));
        let name = |it: Self| match it.kind {
            Kind::Json => "json text",
            kind => kind.name(),
        };
        (is_meant && !is_same).then(|| format!("from {} to {}", name(self), name(new)))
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
    pub(crate) fn new(original: &[u8], stored: Option<ValueType>, text: &[u8]) -> Self {
        let old = Type::of(original, stored);
        // A value in the spelling of YAML may keep that, as from `yes` to `no`.
        let is_yaml = stored == Some(ValueType::Json)
            && !ValueType::Json.admits(original)
            && str::from_utf8(text).is_ok_and(shape::is_literal)
            && Type::of(text, stored).kind == old.kind;
        let value_type = stored.filter(|it| is_yaml || it.admits(text));
        let warning = match (stored, value_type) {
            (Some(lost), None) => Some(type_lost(lost)),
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

/// Returns whether a value is text, or the start of a text if it was cut.
pub(crate) fn is_text(head: &[u8], is_cut: bool) -> bool {
    let is_utf8 =
        str::from_utf8(head).map_or_else(|it| is_cut && it.error_len().is_none(), |_| true);
    let is_control = |byte: &u8| byte.is_ascii_control() && !b"\t\n\r\x1b".contains(byte);
    is_utf8 && !head.iter().any(is_control)
}

/// Returns whether a value is an object or an array, or the start of one if it was cut.
pub(crate) fn is_json(value: &[u8], is_cut: bool) -> bool {
    // A cut number is a syntax error, not an early end.
    let is_unfinished = |byte: &&u8| is_cut && b".eE+-".contains(byte);
    let value = &value[..value.len() - value.iter().rev().take_while(is_unfinished).count()];
    matches!(value.trim_ascii_start().first(), Some(b'{' | b'['))
        && serde_json::from_slice::<IgnoredAny>(value)
            .map_or_else(|it| is_cut && it.is_eof(), |_| true)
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
            ("a", None, "[]", None, "the type changes from text to array"),
            ("", None, "[]", None, ""),
        ] {
            let edited = Edited::new(original.as_bytes(), stored, text.as_bytes());
            assert_eq!(edited.value_type, value_type, "{original} {text}");
            assert_eq!(edited.warning.unwrap_or_default(), warning);
        }
    }
}
