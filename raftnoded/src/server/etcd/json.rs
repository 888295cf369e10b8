//! The JSON form of messages, as etcd's gateway has it.
//!
//! Bytes are base64, 64-bit numbers are strings, and default values are omitted. A request may have numbers and enums in
//! both forms, and names in camel case. Unknown fields are ignored.

use std::io::Write;

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose::STANDARD},
    write::EncoderWriter,
};
use bytes::Bytes;
use serde_json::Value;

/// The names of the values of an enum, from 0 on. Other types have none.
pub(super) type Names = &'static [&'static str];

/// A message, or the type of a field.
pub(super) trait Json: Default {
    /// Returns whether a field with this value is omitted.
    fn is_omitted(&self) -> bool;

    fn write(&self, names: Names, output: &mut Vec<u8>);

    /// Returns the value, or what it should have been.
    fn read(value: Value, names: Names) -> Result<Self, String>;
}

/// Defines messages with their protobuf and JSON forms. A field is `TAG NAME: TYPE [PROTOBUF TYPE] NAMES OF AN ENUM`.
///
/// The members of a `oneof` are optional fields, which have the same bytes.
macro_rules! messages {
    ($($(#[$doc:meta])* $message:ident {
        $($tag:tt $name:ident: $type:ty [$($form:tt)*] $($names:ident)?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message)]
        pub(super) struct $message {
            $(#[prost($($form)*, tag = $tag)] pub(super) $name: $type,)*
        }

        #[allow(unused_mut, unused_variables, reason = "a message may have no fields")]
        impl Json for $message {
            fn is_omitted(&self) -> bool {
                false
            }

            fn write(&self, _: json::Names, output: &mut Vec<u8>) {
                let mut object = json::Object::start(output);
                $(object.field(stringify!($name), &self.$name, json::names!($($names)?));)*
                object.end();
            }

            fn read(value: serde_json::Value, _: json::Names) -> Result<Self, String> {
                let mut message = Self::default();
                for (name, value) in json::fields(value)? {
                    $(if json::is_named(&name, stringify!($name)) {
                        let read = Json::read(value, json::names!($($names)?));
                        message.$name = read.map_err(|wrong| format!("{}: {wrong}", stringify!($name)))?;
                        continue;
                    })*
                }
                Ok(message)
            }
        }
    )*};
}

macro_rules! names {
    () => {
        &[]
    };
    ($names:ident) => {
        $names
    };
}

pub(super) use {messages, names};

/// Writes the fields of a message.
pub(super) struct Object<'a> {
    output: &'a mut Vec<u8>,
    is_empty: bool,
}

impl<'a> Object<'a> {
    pub(super) fn start(output: &'a mut Vec<u8>) -> Self {
        output.push(b'{');
        let is_empty = true;
        Self { output, is_empty }
    }

    pub(super) fn field(&mut self, name: &str, value: &impl Json, names: Names) {
        if !value.is_omitted() {
            self.name(name);
            value.write(names, self.output);
        }
    }

    fn name(&mut self, name: &str) {
        if !std::mem::take(&mut self.is_empty) {
            self.output.push(b',');
        }
        for part in ["\"", name.trim_start_matches("r#"), "\":"] {
            self.output.extend_from_slice(part.as_bytes());
        }
    }

    pub(super) fn end(self) {
        self.output.push(b'}');
    }
}

/// Returns the fields of a message that are not null.
pub(super) fn fields(value: Value) -> Result<impl Iterator<Item = (String, Value)>, String> {
    match value {
        Value::Object(all) => Ok(all.into_iter().filter(|(_, value)| !value.is_null())),
        _ => Err(expected("an object")),
    }
}

/// Returns whether a name in a request is that of a field, in snake case or camel case.
pub(super) fn is_named(given: &str, field: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        let letters = name.bytes().filter(|it| *it != b'_');
        letters.map(|it| it.to_ascii_lowercase())
    }
    letters(given).eq(letters(field.trim_start_matches("r#")))
}

fn expected(what: &str) -> String {
    format!("expected {what}")
}

fn number<T: std::str::FromStr>(value: &Value) -> Result<T, String> {
    let parsed = match value {
        Value::String(text) => text.parse().ok(),
        // Some languages have only floats.
        Value::Number(it) => it.to_string().trim_end_matches(".0").parse().ok(),
        _ => None,
    };
    parsed.ok_or_else(|| expected("a whole number"))
}

macro_rules! long_numbers {
    ($($type:ty),*) => {$(
        impl Json for $type {
            fn is_omitted(&self) -> bool {
                *self == 0
            }

            fn write(&self, _: Names, output: &mut Vec<u8>) {
                for part in ["\"", itoa::Buffer::new().format(*self), "\""] {
                    output.extend_from_slice(part.as_bytes());
                }
            }

            fn read(value: Value, _: Names) -> Result<Self, String> {
                number(&value)
            }
        }
    )*};
}

long_numbers!(i64, u64);

/// An enum.
impl Json for i32 {
    fn is_omitted(&self) -> bool {
        *self == 0
    }

    fn write(&self, names: Names, output: &mut Vec<u8>) {
        // Writing to a vector cannot fail.
        let _ = match usize::try_from(*self).ok().and_then(|it| names.get(it)) {
            Some(name) => write!(output, "\"{name}\""),
            None => write!(output, "{self}"),
        };
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        match (0..).zip(names).find(|(_, name)| value == **name) {
            Some((number, _)) => Ok(number),
            None => number(&value).map_err(|_| expected(&format!("one of {}", names.join(", ")))),
        }
    }
}

impl Json for bool {
    fn is_omitted(&self) -> bool {
        !self
    }

    fn write(&self, _: Names, output: &mut Vec<u8>) {
        output.extend_from_slice(if *self { b"true" } else { b"false" });
    }

    fn read(value: Value, _: Names) -> Result<Self, String> {
        value.as_bool().ok_or_else(|| expected("true or false"))
    }
}

impl Json for String {
    fn is_omitted(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, _: Names, output: &mut Vec<u8>) {
        // Writing to a vector cannot fail.
        let _ = serde_json::to_writer(output, self);
    }

    fn read(value: Value, _: Names) -> Result<Self, String> {
        match value {
            Value::String(text) => Ok(text),
            _ => Err(expected("a string")),
        }
    }
}

impl Json for Bytes {
    fn is_omitted(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, _: Names, output: &mut Vec<u8>) {
        output.push(b'"');
        // Writing to a vector cannot fail, and dropping the encoder writes its last bytes.
        let _ = EncoderWriter::new(&mut *output, &STANDARD).write_all(self);
        output.push(b'"');
    }

    fn read(value: Value, _: Names) -> Result<Self, String> {
        const LENIENT: GeneralPurposeConfig =
            GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
        const ALPHABETS: [GeneralPurpose; 2] = [
            GeneralPurpose::new(&alphabet::STANDARD, LENIENT),
            GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT),
        ];
        let mut text = String::read(value, &[])?;
        // The program `base64` breaks its lines.
        if text.contains('\n') {
            text.retain(|it| !matches!(it, '\r' | '\n'));
        }
        let decoded = ALPHABETS.iter().find_map(|it| it.decode(&text).ok());
        decoded.map(Self::from).ok_or_else(|| expected("base64"))
    }
}

impl<T: Json> Json for Vec<T> {
    fn is_omitted(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, names: Names, output: &mut Vec<u8>) {
        output.push(b'[');
        for (number, item) in self.iter().enumerate() {
            output.extend((number > 0).then_some(b','));
            item.write(names, output);
        }
        output.push(b']');
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        match value {
            Value::Array(items) => items.into_iter().map(|it| T::read(it, names)).collect(),
            _ => Err(expected("an array")),
        }
    }
}

impl<T: Json> Json for Option<T> {
    fn is_omitted(&self) -> bool {
        self.is_none()
    }

    fn write(&self, names: Names, output: &mut Vec<u8>) {
        self.iter().for_each(|it| it.write(names, output));
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        T::read(value, names).map(Some)
    }
}

impl<T: Json> Json for Box<T> {
    fn is_omitted(&self) -> bool {
        T::is_omitted(self)
    }

    fn write(&self, names: Names, output: &mut Vec<u8>) {
        T::write(self, names, output);
    }

    fn read(value: Value, names: Names) -> Result<Self, String> {
        T::read(value, names).map(Self::new)
    }
}
