//! Generates values from the `Deserialize` implementation of a type, so that no variant is forgotten.
//!
//! Each enum is a choice. A run follows a list of choices and then takes the first variant of each enum. When it
//! meets an enum for the first time, it plans one more run for each other variant.
//!
//! Options are `Some`, and lists and maps have one element. Numbers differ, and need the width of their type.

use std::{
    any::type_name,
    collections::{HashSet, VecDeque},
};

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_json::{Error, Result, Value};

/// Returns values that contain every variant of every enum in `T`.
///
/// `valid` is an object for strings and newtypes that check their content. It maps the name of such a type to an
/// array of its values.
///
/// # Panics
/// If a type rejects a generated value.
pub fn variants<T: DeserializeOwned>(valid: &Value) -> Vec<T> {
    let mut generator = Generator {
        valid,
        planned: VecDeque::from([Vec::new()]),
        known: HashSet::new(),
        choices: Vec::new(),
        position: 0,
        current: "",
        count: 0,
    };
    let mut values = Vec::new();
    while let Some(choices) = generator.planned.pop_front() {
        (generator.choices, generator.position, generator.count) = (choices, 0, 0);
        let value = T::deserialize(&mut generator);
        values.push(value.unwrap_or_else(|error| panic!("{}: {error}", generator.current)));
    }
    values
}

struct Generator<'de> {
    valid: &'de Value,
    planned: VecDeque<Vec<usize>>,
    /// The types whose variants are planned.
    known: HashSet<&'static str>,
    choices: Vec<usize>,
    /// The number of choices that this run has made.
    position: usize,
    /// The type of the current field.
    current: &'static str,
    count: u8,
}

impl<'de> Generator<'de> {
    fn choose(&mut self, name: &'static str, variants: usize) -> usize {
        if self.known.insert(name) {
            let others = (1..variants).map(|other| [&self.choices[..], &[other]].concat());
            self.planned.extend(others);
        }
        if self.position == self.choices.len() {
            self.choices.push(0);
        }
        self.position += 1;
        self.choices[self.position - 1]
    }

    fn field<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.current = type_name::<S::Value>();
        seed.deserialize(self)
    }

    /// Returns one of the valid values for the current field, if it needs one.
    fn valid(&mut self) -> Option<&'de Value> {
        let name = self.current.trim_end_matches('>').rsplit("::").next()?;
        let values = self.valid[name].as_array()?;
        Some(&values[self.choose(name, values.len())])
    }

    fn number(&mut self) -> u8 {
        self.count = self.count % 99 + 1;
        self.count
    }
}

/// Defines the methods that create a value from the next number.
macro_rules! scalars {
    ($number:ident: $($method:ident => $visit:ident($value:expr),)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let $number = self.number();
            visitor.$visit($value)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de> Deserializer<'de> for &mut Generator<'de> {
    type Error = Error;

    scalars! { n:
        deserialize_bool => visit_bool(n & 1 == 1),
        deserialize_u8 => visit_u8(128 + n),
        deserialize_u16 => visit_u16(1000 + u16::from(n)),
        deserialize_u32 => visit_u32(100_000 + u32::from(n)),
        deserialize_u64 => visit_u64(5_000_000_000 + u64::from(n)),
        deserialize_i64 => visit_i64(-5_000_000_000 - i64::from(n)),
        deserialize_u128 => visit_u128(10_u128.pow(20) + u128::from(n)),
        deserialize_f64 => visit_f64(f64::from(n) + 0.5),
        deserialize_byte_buf => visit_byte_buf(vec![n, 0xff]),
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.valid() {
            Some(value) => value.deserialize_string(visitor),
            None => visitor.visit_string(format!("s{}", self.number())),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        match self.valid() {
            Some(value) => visitor.visit_newtype_struct(value),
            None => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(Fields(self, 1))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Fields(self, length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value> {
        let chosen = self.choose(type_name::<V::Value>(), variants.len());
        visitor.visit_enum(Variant(self, variants[chosen]))
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        Err(Error::custom(
            "the generator lacks this kind of type; add it",
        ))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 f32 char str bytes identifier ignored_any
    }
}

/// A sequence or a map with the number of its remaining elements.
struct Fields<'a, 'de>(&'a mut Generator<'de>, usize);

impl<'de> SeqAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.1 == 0 {
            return Ok(None);
        }
        self.1 -= 1;
        self.0.field(seed).map(Some)
    }
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.0.field(seed)
    }
}

/// A variant with its name.
struct Variant<'a, 'de>(&'a mut Generator<'de>, &'static str);

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        seed.deserialize(self.1.into_deserializer())
            .map(|name| (name, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        self.0.field(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        self.0.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value> {
        self.0.deserialize_tuple(fields.len(), visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    #[test]
    fn nested_variants_are_generated() {
        type Nested = Result<(), Vec<Option<Bound<String>>>>;
        let valid = serde_json::json!({ "String": ["a", "b"] });
        let nested = |bound: Bound<&str>| Err(vec![Some(bound.map(str::to_owned))]);
        let expected = [
            Ok(()),
            nested(Bound::Unbounded),
            nested(Bound::Included("a")),
            nested(Bound::Excluded("a")),
            nested(Bound::Included("b")),
        ];
        assert_eq!(super::variants::<Nested>(&valid), expected);
    }
}
