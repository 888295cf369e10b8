//! The type of a value.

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
            Self::Hash => "a JSON object of strings",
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

    /// Returns whether a value can have this type.
    pub fn admits(self, value: &[u8]) -> bool {
        type Fields = std::collections::BTreeMap<String, String>;
        match self {
            Self::Text => true,
            Self::Json => {
                str::from_utf8(value).is_ok_and(|it| serde_json::from_str::<IgnoredAny>(it).is_ok())
            }
            Self::Hash => serde_json::from_slice::<Fields>(value).is_ok(),
        }
    }
}
