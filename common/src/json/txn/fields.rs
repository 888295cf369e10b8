//! The types of the fields in the document of a transaction.

use std::{fmt, marker::PhantomData, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer,
    de::{self, IntoDeserializer, MapAccess, Visitor, value::MapAccessDeserializer},
};

use crate::{json::time::parse_ttl, types::Operator};

/// A field that may be missing, but not null. A program writes null if it lost a value, so ignoring it
/// would be a guess.
pub(super) struct Given<T>(pub(super) Option<T>);

impl<T> Default for Given<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Given<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Some).map(Self)
    }
}

/// An object. Without this wrapper, serde also reads a struct from an array of its fields.
pub(super) struct Object<T>(pub(super) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Object)
            }
        }

        deserializer.deserialize_map(Fields(PhantomData))
    }
}

/// A floating-point number from here on may be the result of rounding another integer, so it is rejected.
const MAX_EXACT: u64 = 1 << 53;

/// A 64-bit integer: a number, or a string as in our own output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Number(pub(super) u64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Digits;

        impl Visitor<'_> for Digits {
            type Value = Number;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a 64-bit integer")
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Number, E> {
                Ok(Number(number))
            }

            /// Some programs write whole numbers as `3.0`.
            fn visit_f64<E: de::Error>(self, number: f64) -> Result<Number, E> {
                let whole = number as u64;
                if whole as f64 == number && whole < MAX_EXACT {
                    return Ok(Number(whole));
                }
                Err(E::invalid_value(de::Unexpected::Float(number), &self))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Number, E> {
                match text.parse() {
                    Ok(number) => Ok(Number(number)),
                    Err(_) => Err(E::invalid_value(de::Unexpected::Str(text), &self)),
                }
            }
        }

        deserializer.deserialize_any(Digits)
    }
}

/// Bytes written as text.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub(super) struct Text(pub(super) Bytes);

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

/// Bytes written as base64.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Base64(pub(super) Bytes);

impl TryFrom<String> for Base64 {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match BASE64_STANDARD.decode(text) {
            Ok(bytes) => Ok(Self(bytes.into())),
            Err(_) => Err("not base64 with padding, like aGk="),
        }
    }
}

/// A TTL, such as "30s".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Ttl(pub(super) Duration);

impl TryFrom<String> for Ttl {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse_ttl(&text).map(Self)
    }
}

/// The comparisons of a value. All comparisons in `{"ge": 3, "lt": 10}` must hold, and `3` means
/// `{"eq": 3}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Operands<T>(pub(super) Vec<(Operator, T)>);

/// The names of the operators.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum OperatorName {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

impl From<OperatorName> for Operator {
    fn from(name: OperatorName) -> Self {
        match name {
            OperatorName::Eq => Self::Equal,
            OperatorName::Ne => Self::NotEqual,
            OperatorName::Lt => Self::Less,
            OperatorName::Le => Self::LessOrEqual,
            OperatorName::Gt => Self::Greater,
            OperatorName::Ge => Self::GreaterOrEqual,
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Operands<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OperandsVisitor(PhantomData))
    }
}

struct OperandsVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> OperandsVisitor<T> {
    /// Reads a bare value; `T` rejects other types.
    fn equal<E: de::Error>(value: impl IntoDeserializer<'de, E>) -> Result<Operands<T>, E> {
        let value = T::deserialize(value.into_deserializer())?;
        Ok(Operands(vec![(Operator::Equal, value)]))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for OperandsVisitor<T> {
    type Value = Operands<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, or an object of eq, ne, lt, le, gt, ge")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut operands = Vec::new();
        // As a string first: serde_path_to_error only records string keys.
        while let Some(name) = map.next_key::<String>()? {
            let name = OperatorName::deserialize(name.into_deserializer())?;
            operands.push((name.into(), map.next_value()?));
        }
        if operands.is_empty() {
            return Err(de::Error::invalid_length(0, &self));
        }
        Ok(Operands(operands))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Self::equal(text)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
        Self::equal(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Self::Value, E> {
        Self::equal(number)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Self::Value, E> {
        Self::equal(number)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Self::Value, E> {
        Self::equal(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read<'de, T: Deserialize<'de>>(json: &'de str) -> Result<T, String> {
        serde_json::from_str(json).map_err(|error| error.to_string())
    }

    #[test]
    fn a_number_may_be_a_string() {
        assert_eq!(read("7"), Ok(Number(7)));
        assert_eq!(read("7.0"), Ok(Number(7)));
        assert_eq!(read(r#""18446744073709551615""#), Ok(Number(u64::MAX)));
        for wrong in [
            "-1",
            "1.5",
            "18446744073709551616",
            r#""7x""#,
            "true",
            "null",
        ] {
            let error = read::<Number>(wrong).unwrap_err();
            assert!(error.contains("a 64-bit integer"), "{error}");
        }
    }

    #[test]
    fn a_bare_value_means_equal_and_several_operators_are_a_range() {
        assert_eq!(read("3"), Ok(Operands(vec![(Operator::Equal, Number(3))])));
        assert_eq!(
            read(r#"{"ge": 3, "lt": "10"}"#),
            Ok(Operands(vec![
                (Operator::GreaterOrEqual, Number(3)),
                (Operator::Less, Number(10)),
            ]))
        );
        assert_eq!(
            read(r#"{"ne": "a"}"#),
            Ok(Operands(vec![(Operator::NotEqual, Text("a".into()))]))
        );
        assert!(
            read::<Operands<Number>>("{}")
                .unwrap_err()
                .contains("eq, ne")
        );
        assert!(
            read::<Operands<Number>>(r#"{"like": 3}"#)
                .unwrap_err()
                .contains("`like`")
        );
        assert!(
            read::<Operands<Text>>("3")
                .unwrap_err()
                .contains("a string")
        );
    }

    #[test]
    fn base64_and_ttls_are_checked() {
        assert_eq!(read(r#""/w==""#), Ok(Base64(Bytes::from_static(b"\xff"))));
        assert!(read::<Base64>(r#""/w""#).unwrap_err().contains("base64"));
        assert_eq!(read(r#""30s""#), Ok(Ttl(Duration::from_secs(30))));
        assert!(read::<Ttl>(r#""soon""#).unwrap_err().contains("500ms"));
    }
}
