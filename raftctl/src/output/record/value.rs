//! The values of fields, and their text in tables and plain output.

use std::time::Duration;

use bytes::Bytes;

use super::Record;
use crate::output::text::{escape, grouped, milliseconds, rounded, size};

/// The value of a field, and its type: each has its own form in a table and in JSON.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    None,
    Text(String),
    /// A key or value. If it is not UTF-8, JSON has it in base64, as `NAME_b64`.
    Bytes(Bytes),
    /// A number without separators: commands accept it as it is printed.
    Number(u64),
    /// The same, but a string in JSON: many programs lose precision above 2^53.
    Id(u64),
    /// A count, with separators in a table.
    Count(u64),
    /// A size in bytes, with a unit in a table.
    Size(u64),
    Decimal(f64),
    /// A duration, in milliseconds for programs.
    Millis(Duration),
    /// A latency, in microseconds for programs.
    Micros(Duration),
    Records(Vec<Record>),
    /// Only for JSON.
    Json(serde_json::Value),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&String> for Value {
    fn from(text: &String) -> Self {
        Self::Text(text.clone())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&Bytes> for Value {
    fn from(bytes: &Bytes) -> Self {
        Self::Bytes(bytes.clone())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<Vec<Record>> for Value {
    fn from(records: Vec<Record>) -> Self {
        Self::Records(records)
    }
}

impl From<serde_json::Value> for Value {
    fn from(value: serde_json::Value) -> Self {
        Self::Json(value)
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::None, Into::into)
    }
}

impl Value {
    /// Returns the field of a plain line.
    pub(super) fn plain(&self) -> String {
        match self {
            Self::None | Self::Records(_) | Self::Json(_) => "-".to_owned(),
            Self::Text(text) => escape(text),
            Self::Bytes(bytes) => escape(bytes),
            Self::Number(number) | Self::Id(number) | Self::Count(number) | Self::Size(number) => {
                number.to_string()
            }
            Self::Decimal(number) => format!("{number:.1}"),
            Self::Millis(duration) => duration.as_millis().to_string(),
            Self::Micros(duration) => duration.as_micros().to_string(),
        }
    }

    /// Returns the text for a table.
    pub(super) fn table(&self) -> String {
        match self {
            Self::Count(number) => grouped(*number),
            Self::Size(bytes) => size(*bytes),
            Self::Millis(duration) => rounded(*duration),
            Self::Micros(duration) => milliseconds(*duration),
            other => other.plain(),
        }
    }

    pub(super) fn is_number(&self) -> bool {
        use Value::*;
        matches!(
            self,
            Number(_) | Id(_) | Count(_) | Size(_) | Decimal(_) | Micros(_)
        )
    }
}
