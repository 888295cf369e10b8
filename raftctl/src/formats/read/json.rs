//! One JSON value: an object of nested names, an array of records, or the reply of etcd.
//!
//! Only one member of the top level, or one record, is in memory at a time.

use std::{fmt, io::BufRead};

use serde::{
    Deserializer,
    de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    MAX_DEPTH, Sink, invalid, join,
    meter::Meter,
    record::{self, Dialect, Object, cause},
    too_deep,
};
use crate::{formats::Item, output::Failure};

pub(super) fn read(
    input: impl BufRead,
    dialect: Option<Dialect>,
    sink: &mut Sink,
) -> Result<(), Failure> {
    let meter = Meter::default();
    let mut parser = serde_json::Deserializer::from_reader(meter.wrap(input));
    let mut reader = Reader {
        meter: &meter,
        dialect,
        sink,
        failure: None,
    };
    let read = parser.deserialize_any(&mut reader);
    read.and_then(|()| parser.end()).map_err(|error| {
        let own = reader.failure.take();
        own.unwrap_or_else(|| invalid(meter.line(), cause(&error)))
    })
}

struct Reader<'a, 'b> {
    meter: &'a Meter,
    dialect: Option<Dialect>,
    sink: &'a mut Sink<'b>,
    /// The error that stopped the parser, which can only carry text.
    failure: Option<Failure>,
}

impl Reader<'_, '_> {
    /// Ends a member or a record.
    fn finish<E: de::Error>(&mut self, result: Result<(), Failure>) -> Result<(), E> {
        self.meter.start_record();
        self.failure = result.err();
        match self.failure {
            Some(_) => Err(E::custom("stopped")),
            None => Ok(()),
        }
    }

    /// Returns the first line of the value that was just read.
    fn line(&self, value: &RawValue) -> u64 {
        self.meter.line() - line_ends(value.get())
    }

    /// Passes on all keys in a value that starts in `line`.
    fn flatten(
        &mut self,
        key: String,
        value: &RawValue,
        mut line: u64,
        depth: usize,
    ) -> Result<(), Failure> {
        if depth > MAX_DEPTH {
            return Err(too_deep(line));
        }
        let text = value.get();
        let children = match text.as_bytes().first() {
            Some(b'{') => serde_json::from_str(text).map(|object: Object| object.0),
            Some(b'[') => serde_json::from_str(text).map(|values: Vec<&RawValue>| {
                let names = (0_u64..).map(|index| index.to_string());
                names.zip(values).collect()
            }),
            _ => Ok(Vec::new()),
        };
        let children = children.map_err(|error| invalid(line, cause(&error)))?;
        if children.is_empty() {
            let value = record::text(value).map_err(|message| invalid(line, message))?;
            return self.sink.item(Item::new(line, key, value.into_owned()));
        }
        let mut counted = 0;
        for (name, child) in children {
            // A child is a slice of the text.
            let start = child.get().as_ptr().addr() - text.as_ptr().addr();
            line += line_ends(&text[counted..start]);
            counted = start;
            self.flatten(join(Some(&key), &name), child, line, depth + 1)?;
        }
        Ok(())
    }
}

fn line_ends(text: &str) -> u64 {
    text.matches('\n').count() as u64
}

impl<'de> Visitor<'de> for &mut Reader<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut records: A) -> Result<(), A::Error> {
        while let Some(value) = records.next_element::<Box<RawValue>>()? {
            let line = self.line(&value);
            let read = match serde_json::from_str::<Object>(value.get()) {
                Ok(object) => object.read(line, self.dialect, self.sink),
                Err(_) => Err(invalid(line, "not an object with `key` and `value`")),
            };
            self.finish::<A::Error>(read)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some(name) = members.next_key::<String>()? {
            if self.dialect == Some(Dialect::Etcd) && name == "kvs" {
                members.next_value_seed(&mut *self)?;
                continue;
            }
            let first_line = self.meter.line();
            let value = members.next_value::<Box<RawValue>>()?;
            let read = match (self.dialect, name.as_str()) {
                (None | Some(Dialect::Plain), _) => {
                    let line = self.line(&value);
                    self.flatten(name, &value, line, 1)
                }
                (Some(Dialect::Etcd), "header" | "count" | "more") => {
                    if name == "more" && value.get() == "true" {
                        let text = "etcd has more keys than this export; repeat it without --limit";
                        self.sink.warn(text.to_owned());
                    }
                    Ok(())
                }
                _ => Err(invalid(first_line, "not an export of etcd or Consul")),
            };
            self.finish::<A::Error>(read)?;
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, records: D) -> Result<(), D::Error> {
        records.deserialize_seq(self)
    }
}
