//! One JSON value: an object of nested names, an array of records, or the reply of etcd.
//!
//! Only one member of the top level, or one record, is in memory at a time. Comments and trailing commas are allowed.

use std::{fmt, io::BufRead};

use common::json::cause;
use serde::{
    Deserializer,
    de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    MAX_DEPTH, Sink,
    comments::WithoutComments,
    invalid, lines,
    meter::Meter,
    names::Container,
    record::{self, Dialect, Object},
    seen::Seen,
    too_deep, twice,
};
use crate::{
    formats::{Item, shape::NameKind},
    output::Failure,
};

const EXPECTED: &str = "an object or an array";

pub(super) fn read(
    input: impl BufRead,
    dialect: Option<Dialect>,
    sink: &mut Sink,
) -> Result<(), Failure> {
    let meter = Meter::default();
    let mut parser = serde_json::Deserializer::from_reader(meter.wrap(WithoutComments::new(input)));
    let mut reader = Reader {
        meter: &meter,
        dialect,
        sink,
        names: Seen::default(),
        containers: 0,
        failure: None,
    };
    let read = parser.deserialize_any(&mut reader);
    read.and_then(|()| parser.end())
        .map_err(|error| reader.failure(meter.line(), &error))
}

/// Returns the revision in the header of a reply of etcd, or 0. The gateway sends it as a string.
fn revision(header: &RawValue) -> u64 {
    let header: serde_json::Value = serde_json::from_str(header.get()).unwrap_or_default();
    let revision = &header["revision"];
    let parsed = || revision.as_str()?.parse().ok();
    revision.as_u64().or_else(parsed).unwrap_or(0)
}

struct Reader<'a, 'b> {
    meter: &'a Meter,
    dialect: Option<Dialect>,
    sink: &'a mut Sink<'b>,
    names: Seen,
    /// The number of objects and arrays so far.
    containers: u64,
    /// The error that stopped the parser, which can only carry text.
    failure: Option<Failure>,
}

impl Reader<'_, '_> {
    /// Returns the reason why the parser has stopped.
    fn failure(&mut self, line: u64, error: &serde_json::Error) -> Failure {
        let own = self.failure.take();
        own.unwrap_or_else(|| invalid(line, cause(error)))
    }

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
        self.meter.line() - lines::ends(value.get())
    }

    /// Rejects a repeated name unless both values are scalars, for which the sink has a rule. Other programs drop
    /// the whole first value, but here its keys would stay.
    fn check_name(
        &mut self,
        object: u64,
        name: &str,
        value: &RawValue,
        line: u64,
    ) -> Result<(), Failure> {
        let is_nested = value.get().starts_with(['{', '[']);
        let nested = self.names.line((object, name, true));
        let scalar = || is_nested.then(|| self.names.line((object, name, false)))?;
        if let Some(earlier) = nested.or_else(scalar) {
            return Err(twice(name, line, earlier));
        }
        self.names.replace((object, name, is_nested), line);
        Ok(())
    }

    /// Passes on all keys in a value that starts in `line`.
    fn flatten(
        &mut self,
        key: String,
        value: &RawValue,
        line: u64,
        depth: usize,
    ) -> Result<(), Failure> {
        if depth > MAX_DEPTH {
            return Err(too_deep(line));
        }
        let text = value.get();
        let value = match text.as_bytes() {
            [b'{', inside @ .., _] if inside.trim_ascii().is_empty() => "{}".into(),
            [b'[', inside @ .., _] if inside.trim_ascii().is_empty() => "[]".into(),
            [b'{' | b'[', ..] => {
                self.containers += 1;
                let children = Children {
                    number: self.containers,
                    reader: self,
                    container: Container::new(Some(&key)),
                    rest: text,
                    line,
                    depth,
                };
                let read = serde_json::Deserializer::from_str(text).deserialize_any(children);
                return read.map_err(|error| self.failure(line, &error));
            }
            _ => record::text(value).map_err(|message| invalid(line, message))?,
        };
        self.sink.item(Item::leaf(
            line,
            key,
            value.into_owned(),
            !text.starts_with('"'),
        ))
    }
}

/// Flattens the members of an object or the elements of an array, one at a time.
struct Children<'r, 'a, 'b> {
    reader: &'r mut Reader<'a, 'b>,
    /// Tells the names of this container from those of others.
    number: u64,
    container: Container<'r>,
    /// The text from the latest child on, which starts in `line`.
    rest: &'r str,
    line: u64,
    depth: usize,
}

impl Children<'_, '_, '_> {
    fn child(&mut self, name: &str, value: &RawValue, is_member: bool) -> Result<(), Failure> {
        // A child is a slice of the text.
        let start = value.get().as_ptr().addr() - self.rest.as_ptr().addr();
        self.line += lines::ends(&self.rest[..start]);
        self.rest = &self.rest[start..];
        if is_member {
            self.reader
                .check_name(self.number, name, value, self.line)?;
        }
        let key = self.container.child(
            name,
            is_member.then_some(NameKind::Text),
            false,
            self.line,
            self.reader.sink,
        )?;
        self.reader.flatten(key, value, self.line, self.depth + 1)
    }
}

impl<'de> Visitor<'de> for Children<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(EXPECTED)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        let mut index = 0_u64;
        while let Some(value) = elements.next_element()? {
            let read = self.child(&index.to_string(), value, false);
            self.reader.finish::<A::Error>(read)?;
            index += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, value)) = members.next_entry::<String, _>()? {
            let read = self.child(&name, value, true);
            self.reader.finish::<A::Error>(read)?;
        }
        let finished = self.container.finish(self.reader.sink);
        self.reader.finish(finished)
    }
}

impl<'de> Visitor<'de> for &mut Reader<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(EXPECTED)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut records: A) -> Result<(), A::Error> {
        while let Some(value) = records.next_element::<Box<RawValue>>()? {
            let line = self.line(&value);
            let read = match serde_json::from_str::<Object>(value.get()) {
                Ok(object) => object.read(line, self.dialect, self.sink),
                Err(error) if value.get().starts_with('{') => Err(invalid(line, cause(&error))),
                Err(_) => Err(invalid(line, "not an object with `key` and `value`")),
            };
            self.finish::<A::Error>(read)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut top = Container::new(None);
        while let Some(name) = members.next_key::<String>()? {
            // The records of etcd are in `kvs`. Read them one at a time, so that the array is never in memory as a
            // whole.
            if self.dialect == Some(Dialect::Etcd) && name == "kvs" {
                members.next_value_seed(&mut *self)?;
                continue;
            }

            let first_line = self.meter.line();
            let value = members.next_value::<Box<RawValue>>()?;
            let read = match (self.dialect, name.as_str()) {
                // In a plain document, each member becomes a key or a tree of keys.
                (None | Some(Dialect::Plain), _) => {
                    let line = self.line(&value);
                    let checked = self.check_name(0, &name, &value, line);
                    let is_string = value.get().starts_with('"');
                    checked
                        .and_then(|()| {
                            top.child(&name, Some(NameKind::Text), is_string, line, self.sink)
                        })
                        .and_then(|key| self.flatten(key, &value, line, 1))
                }

                // The other members of a reply of etcd only describe the export.
                (Some(Dialect::Etcd), "header") => self.sink.check_etcd_revision(revision(&value)),
                (Some(Dialect::Etcd), "more") if value.get() == "true" => {
                    Err(invalid(first_line, "etcd has more keys than this export")
                        .with_hint("repeat it without --limit, or import only this part: jq .kvs"))
                }
                (Some(Dialect::Etcd), "count" | "more") => Ok(()),
                _ => Err(invalid(first_line, "not an export of etcd or Consul")),
            };
            self.finish::<A::Error>(read)?;
        }

        let finished = top.finish(self.sink);
        self.finish(finished)
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, records: D) -> Result<(), D::Error> {
        records.deserialize_seq(self)
    }
}
