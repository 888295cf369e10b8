//! Queries: `?ttl=30s&keep_ttl`.

use std::fmt;

use percent_encoding::percent_decode_str;
use serde::{
    Deserializer,
    de::{
        self, DeserializeOwned, IntoDeserializer, Visitor,
        value::{MapDeserializer, StringDeserializer},
    },
    forward_to_deserialize_any,
};

use super::NoOptions;
use crate::server::http::error::Problem;

/// Parses a query.
pub(in crate::server::http) fn parse<T: DeserializeOwned>(
    query: Option<&str>,
) -> Result<T, Problem> {
    let (NoOptions {}, options) = parse_shared(query, &[])?;
    Ok(options)
}

/// Parses a query that two types share. The names in `first` belong to the first type.
pub(super) fn parse_shared<A, B>(query: Option<&str>, first: &[&str]) -> Result<(A, B), Problem>
where
    A: DeserializeOwned,
    B: DeserializeOwned,
{
    let options = query.unwrap_or_default().split('&');
    let options = options.filter(|option| !option.is_empty()).map(|option| {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let name = String::from_utf8_lossy(&decode(name)).into_owned();
        (name, Value(decode(value)))
    });
    let (first, second): (Vec<_>, Vec<_>) =
        options.partition(|(name, _)| first.contains(&name.as_str()));
    Ok((deserialize(first)?, deserialize(second)?))
}

/// In a query, unlike in a path, a plus sign is a space.
fn decode(encoded: &str) -> Vec<u8> {
    percent_decode_str(&encoded.replace('+', " ")).collect()
}

fn deserialize<T: DeserializeOwned>(options: Vec<(String, Value)>) -> Result<T, Problem> {
    let options = MapDeserializer::new(options.into_iter());
    serde_path_to_error::deserialize(options).map_err(|error| {
        let path = error.path().to_string();
        let reason = error.into_inner().to_string();
        let unknown = reason.strip_prefix("unknown field ");
        let unknown = unknown.and_then(|rest| rest.split('`').nth(1));
        Problem::invalid(match (path.as_str(), unknown) {
            (_, Some(name)) => {
                format!("unknown option {name}; GET /v1/openapi.json lists the options")
            }
            ("." | "?", None) => reason,
            (name, None) => format!("{name}: {reason}"),
        })
    })
}

/// The value of an option. Its type follows from the field that takes it.
struct Value(Vec<u8>);

impl Value {
    fn text(self) -> Result<String, de::value::Error> {
        String::from_utf8(self.0).map_err(|_| de::Error::custom("not UTF-8"))
    }

    fn number<T: std::str::FromStr>(self) -> Result<T, de::value::Error>
    where
        T::Err: fmt::Display,
    {
        self.text()?.parse().map_err(de::Error::custom)
    }
}

impl IntoDeserializer<'_> for Value {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Value {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_string(self.text()?)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_byte_buf(self.0)
    }

    /// A flag may stand alone: `?keep_ttl`.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        match &self.0[..] {
            b"" | b"true" => visitor.visit_bool(true),
            b"false" => visitor.visit_bool(false),
            _ => Err(de::Error::custom("give true or false")),
        }
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_u64(self.number()?)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_u32(self.number()?)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_i64(self.number()?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_f64(self.number()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_some(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        let text: StringDeserializer<Self::Error> = self.text()?.into_deserializer();
        text.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i128 u8 u16 u128 f32 char str string bytes unit unit_struct newtype_struct
        seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Options {
        prefix: Option<Bytes>,
        limit: Option<u32>,
        rate: Option<f64>,
        #[serde(default)]
        reverse: bool,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Shared {
        timeout: Option<String>,
    }

    fn parsed(query: &str) -> Result<(Shared, Options), String> {
        parse_shared(Some(query), &["timeout"]).map_err(|problem| format!("{problem:?}"))
    }

    #[test]
    fn a_prefix_is_bytes_and_a_flag_may_stand_alone() {
        let (shared, options) = parsed("prefix=a+b%2F%ff&timeout=5s&rate=0.25&reverse").unwrap();
        assert_eq!(options.prefix.as_deref(), Some(&b"a b/\xff"[..]));
        assert!(options.reverse);
        assert_eq!(options.rate, Some(0.25));
        assert_eq!(shared.timeout.as_deref(), Some("5s"));
    }

    #[test]
    fn an_error_names_the_option() {
        for (query, name) in [
            ("limit=many", "limit: "),
            ("reverse=maybe", "reverse: "),
            ("limt=3", "unknown option limt;"),
            ("limit=1&limit=2", "`limit`"),
        ] {
            let error = parsed(query).unwrap_err();
            assert!(error.contains(name), "{error}");
        }
    }
}
