//! A flat JSON object of strings, or a nested one.

use std::collections::BTreeMap;

use common::types::ValueType;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::{
    Pair, Written, texts,
    tree::{self, Node},
};
use crate::output::text::base64;

pub(crate) fn write(pairs: &[Pair]) -> Written<String> {
    texts(pairs).map(|texts| {
        let object: BTreeMap<&str, &str> = texts.into_iter().collect();
        format!("{:#}\n", serde_json::json!(object))
    })
}

pub(crate) fn nested(pairs: &[Pair], types: &[Option<ValueType>]) -> Written<String> {
    let document = tree::document(pairs, types, |value| match value {
        Node::Binary(_) => Err("its value is not UTF-8"),
        _ => Ok(()),
    });
    document.map(|it| serde_json::to_string_pretty(&it).expect("all names are strings") + "\n")
}

/// Whether a value may be a number or a boolean of YAML, but becomes a string in JSON, as `no` and `0644` do.
pub(crate) fn is_inexact(value: &Node) -> bool {
    // JSON has only strings for dates and times, so these lose nothing.
    let is_time = |text: &str| text.contains(':') || text.matches('-').count() > 1;
    matches!(value, Node::Literal(text) if literal(text).is_none() && !is_time(text))
}

/// Returns a literal in JSON, unless parsers of YAML disagree on it, as on `no` and `010`.
fn literal(text: &str) -> Option<Box<RawValue>> {
    RawValue::from_string(text.to_owned()).ok().or_else(|| {
        let lower = text
            .trim_start_matches('+')
            .replace('_', "")
            .to_ascii_lowercase();
        let json = match lower.strip_prefix("0x") {
            Some(digits) => u128::from_str_radix(digits, 16).ok()?.to_string(),
            None if ["", "~"].contains(&text) => "null".to_owned(),
            None if lower.starts_with('.') => format!("0{lower}"),
            None => lower,
        };
        RawValue::from_string(json).ok()
    })
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Text(text) => text.serialize(serializer),
            Self::Binary(bytes) => base64(bytes).serialize(serializer),
            Self::Literal(text) => match literal(text) {
                Some(json) => json.serialize(serializer),
                None => text.serialize(serializer),
            },
            Self::List(elements) => elements.serialize(serializer),
            Self::Table(members) => {
                serializer.collect_map(members.iter().map(|(name, (_, value))| (name, value)))
            }
        }
    }
}
