//! The type of a value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::IgnoredAny};

/// The type of a value, if its writer named one.
///
/// It never changes the bytes. It decides what a protocol with types returns, where the bytes are ambiguous: `false`
/// may be a text or a JSON boolean, and `{"a":"b"}` a text or a hash. Without a type, the bytes decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ValueType {
    /// A string, even if it looks like JSON.
    Text,
    /// A JSON value, such as `5`, `false` or `null`.
    Json,
    /// The fields of a Redis hash, as a JSON object of strings.
    Hash,
}

impl ValueType {
    /// Returns the name, such as `text`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::Hash => "hash",
        }
    }

    /// Describes the values that it [admits](Self::admits), for messages.
    pub fn description(self) -> &'static str {
        match self {
            Self::Text => "a string",
            Self::Json => "valid JSON",
            Self::Hash => "a JSON object of strings with at least one field",
        }
    }

    /// Returns the type with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Text, Self::Json, Self::Hash];
        all.into_iter().find(|it| it.as_str() == name)
    }

    /// Returns the type that a string needs. Most need none, because only objects and arrays are recognized by
    /// their bytes.
    // The state machine calls this, so its result must never change.
    pub fn of_string(value: &[u8]) -> Option<Self> {
        matches!(value.trim_ascii_start(), [b'{' | b'[', ..]).then_some(Self::Text)
    }

    /// Returns the type that keeps a plain string a string, if its `new` value would pass for a hash. `old` has no
    /// type. If it looks like JSON, programs parse it, so it stays without one.
    // The state machine calls this, so its result must never change.
    pub fn of_changed_string(old: &[u8], new: &[u8]) -> Option<Self> {
        (Self::of_string(old).is_none() && fields(new).is_some()).then_some(Self::Text)
    }

    /// Returns whether a value can have this type. As in Redis, a hash has at least one field.
    pub fn admits(self, value: &[u8]) -> bool {
        match self {
            Self::Text => true,
            Self::Json => {
                str::from_utf8(value).is_ok_and(|it| serde_json::from_str::<IgnoredAny>(it).is_ok())
            }
            Self::Hash => fields(value).is_some_and(|fields| !fields.is_empty()),
        }
    }
}

/// Parses a JSON object of strings.
fn fields(value: &[u8]) -> Option<BTreeMap<String, String>> {
    serde_json::from_slice(value).ok()
}
