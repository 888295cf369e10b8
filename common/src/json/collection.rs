//! Collections and their elements.

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::text_or_base64;
use crate::types::{self, CollectionKind, StreamId};

/// The type and length of a collection.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Collection {
    /// `list`, `set`, `zset`, `hash`, `stream` or `bitmap`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// The number of elements.
    pub length: u64,
}

impl From<types::Collection> for Collection {
    fn from(collection: types::Collection) -> Self {
        Self {
            kind: collection.kind.as_str(),
            length: collection.length,
        }
    }
}

/// An element of a collection. The type of the collection decides which fields are set.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Element<'a> {
    /// The name of a field in a hash or an item, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<Cow<'a, str>>,
    /// Any other name, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field_b64: Option<String>,
    /// The value or member, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Cow<'a, str>>,
    /// Any other value or member, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_b64: Option<String>,
    /// The score in a sorted set. It is a string, because it may be `inf` or `-inf`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub score: Option<String>,
    /// The id of an item in a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The fields of an item in a stream, each like an element of a hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    pub fields: Option<Vec<Element<'a>>>,
}

impl<'a> From<&'a types::Element> for Element<'a> {
    fn from(element: &'a types::Element) -> Self {
        match element {
            types::Element::Plain(value) => Self::of_value(value),
            types::Element::Scored(member, score) => Self {
                score: Some(score.to_string()),
                ..Self::of_value(member)
            },
            types::Element::Field(name, value) => Self::of_field(name, value),
            types::Element::Item(id, fields) => {
                let fields = fields.iter().map(|it| Self::of_field(&it.0, &it.1));
                Self {
                    id: Some(id.to_string()),
                    fields: Some(fields.collect()),
                    ..Self::default()
                }
            }
            // It has a line of its own in an export, and is in no other page.
            types::Element::OfGroup(_) => Self::default(),
        }
    }
}

impl<'a> Element<'a> {
    fn of_value(value: &'a [u8]) -> Self {
        let (value, value_b64) = text_or_base64(value);
        Self {
            value: value.map(Cow::Borrowed),
            value_b64,
            ..Self::default()
        }
    }

    fn of_field(name: &'a [u8], value: &'a [u8]) -> Self {
        let (field, field_b64) = text_or_base64(name);
        Self {
            field: field.map(Cow::Borrowed),
            field_b64,
            ..Self::of_value(value)
        }
    }

    /// Converts this to an element of a collection of the given type.
    ///
    /// # Errors
    /// If a field is missing or invalid. The message repeats no value.
    pub fn parse(self, kind: CollectionKind) -> Result<types::Element, String> {
        let value = || decode("value", self.value.as_deref(), self.value_b64.as_deref());
        Ok(match kind {
            CollectionKind::List | CollectionKind::Set => types::Element::Plain(value()?),
            CollectionKind::SortedSet => {
                let score = self.score.as_deref().and_then(|it| it.parse().ok());
                let score = score.ok_or("`score` is not a decimal number, inf or -inf")?;
                types::Element::Scored(value()?, score)
            }
            CollectionKind::Hash => {
                let (name, value) = self.pair()?;
                types::Element::Field(name, value)
            }
            CollectionKind::Bitmap => {
                let (name, value) = self.pair()?;
                let block = Some(types::Element::Field(name, value)).filter(|it| it.fits(kind));
                block.ok_or(
                    "`field` is not a multiple of 512, or `value` does not have 1 to 512 bytes",
                )?
            }
            CollectionKind::Stream => {
                let id = self.id.as_deref().and_then(StreamId::parse);
                let id = id.ok_or("`id` is not MILLISECONDS-SEQUENCE")?;
                let fields = self.fields.filter(|fields| !fields.is_empty());
                let fields = fields.ok_or("`fields` is missing or empty")?;
                types::Element::Item(id, fields.iter().map(Self::pair).collect::<Result<_, _>>()?)
            }
        })
    }

    fn pair(&self) -> Result<(Bytes, Bytes), String> {
        Ok((
            decode("field", self.field.as_deref(), self.field_b64.as_deref())?,
            decode("value", self.value.as_deref(), self.value_b64.as_deref())?,
        ))
    }
}

pub(super) fn decode(
    name: &str,
    text: Option<&str>,
    base64: Option<&str>,
) -> Result<Bytes, String> {
    match (text, base64) {
        (Some(text), None) => Ok(Bytes::copy_from_slice(text.as_bytes())),
        (None, Some(base64)) => match BASE64_STANDARD.decode(base64) {
            Ok(bytes) => Ok(bytes.into()),
            Err(_) => Err(format!("`{name}_b64` is not base64")),
        },
        _ => Err(format!("either `{name}` or `{name}_b64` is required")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Element::{Field, Item, Plain, Scored};

    #[test]
    fn elements_have_a_fixed_form_and_are_read_back() {
        use CollectionKind::{Hash, List, SortedSet, Stream};
        let binary = || Bytes::from_static(b"\xff");
        let scored = |score: &str| Scored("a".into(), score.parse().unwrap());
        for (kind, element, json) in [
            (List, Plain(binary()), r#"{"value_b64":"/w=="}"#),
            (SortedSet, scored("-inf"), r#"{"value":"a","score":"-inf"}"#),
            (SortedSet, scored("0.1"), r#"{"value":"a","score":"0.1"}"#),
            (
                Hash,
                Field(binary(), "".into()),
                r#"{"field_b64":"/w==","value":""}"#,
            ),
            (
                Stream,
                Item(StreamId::new(5, 1), vec![("a".into(), "b".into())]),
                r#"{"id":"5-1","fields":[{"field":"a","value":"b"}]}"#,
            ),
        ] {
            let written = serde_json::to_string(&Element::from(&element)).unwrap();
            assert_eq!(written, json);
            let read: Element = serde_json::from_str(json).unwrap();
            assert_eq!(read.parse(kind), Ok(element));
            assert!(Element::default().parse(kind).is_err());
        }
    }
}
