//! Converts between replies and Lua values, by the rules of Redis.

use bytes::{Bytes, BytesMut};
use common::types::Score;
use mlua::{IntoLua, Lua, Table, Value};

use super::limits::{self, Exceeded};
use crate::redis::{
    float,
    reply::{Reply, Version, head, line},
    request::Request,
};

/// The deepest nesting of a reply.
const MAX_DEPTH: usize = 200;

/// The maximum size of the message of an error.
const MAX_MESSAGE: usize = 64 << 10;

/// Returns the number that a value is. Lua 5.1 has only one type for them.
pub(super) fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Returns the command in the arguments of `redis.call`, or the error for the script.
pub(super) fn request(
    lua: &Lua,
    arguments: &Table,
    count: usize,
) -> mlua::Result<Result<Request, Reply>> {
    if count == 0 {
        return Ok(Err(Reply::error(
            "Please specify at least one argument for this redis lib call",
        )));
    }
    let (mut request, mut size) = (Vec::with_capacity(count), 0);
    for position in 1..=count {
        let value: Value = arguments.raw_get(position)?;
        let argument = match (&value, number(&value)) {
            (Value::String(text), _) => Bytes::copy_from_slice(&text.as_bytes()),
            (_, Some(number)) => {
                Score::try_from(number).map_or_else(|_| "nan".into(), |it| float::text(it).into())
            }
            _ => {
                return Ok(Err(Reply::error(
                    "Lua redis lib command arguments must be strings or integers",
                )));
            }
        };
        size += argument.len();
        limits::check_size(lua, size)?;
        request.push(argument);
    }
    Ok(Ok(request))
}

fn tagged(lua: &Lua, tag: &str, content: impl IntoLua) -> mlua::Result<Value> {
    lua.create_table_from([(tag, content)]).map(Value::Table)
}

pub(super) fn sequence(
    lua: &Lua,
    items: impl IntoIterator<Item = Reply>,
    is_resp3: bool,
) -> mlua::Result<Value> {
    let items = items.into_iter();
    let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    for (position, item) in (1..).zip(items) {
        table.raw_seti(position, to_lua(lua, item, is_resp3)?)?;
    }
    Ok(Value::Table(table))
}

/// Converts the reply to a command of a script.
pub(super) fn to_lua(lua: &Lua, reply: Reply, is_resp3: bool) -> mlua::Result<Value> {
    let nested = |(one, other)| Reply::Array(vec![one, other]);

    match reply {
        Reply::Text(text) => tagged(lua, "ok", text),
        Reply::Error(message) | Reply::Limit(message) => tagged(lua, "err", message),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Bytes(bytes) | Reply::Encoded(bytes) => {
            // Lua hashes only some bytes of a long string, so many similar strings take quadratic time. Check the
            // limits for each one.
            limits::spend(lua, 1)?;
            lua.create_string(bytes).map(Value::String)
        }
        Reply::Null | Reply::NullArray if is_resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray | Reply::EncodedArray(..) => Ok(Value::Boolean(false)),
        Reply::Double(score) if is_resp3 => tagged(lua, "double", f64::from(score)),
        Reply::Double(score) => float::text(score).into_lua(lua),

        // In RESP3, a set or a map becomes a table under a field that names its type.
        Reply::Set(members) if is_resp3 => {
            let table = lua.create_table()?;
            members
                .into_iter()
                .try_for_each(|it| table.raw_set(to_lua(lua, it, true)?, true))?;
            tagged(lua, "set", table)
        }
        Reply::Map(pairs) | Reply::Groups(pairs) if is_resp3 => {
            let table = lua.create_table()?;
            for (key, value) in pairs {
                table.raw_set(to_lua(lua, key, true)?, to_lua(lua, value, true)?)?;
            }
            tagged(lua, "map", table)
        }

        // All other collections become sequences. Their pairs are either nested or flattened.
        Reply::Pairs(pairs) if is_resp3 => sequence(lua, pairs.into_iter().map(nested), true),
        Reply::Groups(pairs) => sequence(lua, pairs.into_iter().map(nested), false),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            sequence(lua, pairs.into_iter().flat_map(<[Reply; 2]>::from), false)
        }
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) | Reply::Several(items) => {
            sequence(lua, items, is_resp3)
        }
    }
}

fn message(value: &Value) -> Option<String> {
    let text = value.as_string()?.as_bytes();
    Some(String::from_utf8_lossy(&text[..text.len().min(MAX_MESSAGE)]).into_owned())
}

/// Returns the reply to a script that failed. `error` has the value that it threw, and the place.
pub(super) fn failure(error: &Table, id: &str) -> mlua::Result<Reply> {
    let text = match error.raw_get(1)? {
        Value::Table(thrown) => message(&thrown.raw_get("err")?),
        other => message(&other)
            .or_else(|| Some(number(&other)?.to_string()))
            .map(|it| format!("ERR {it}")),
    };
    let text = text.unwrap_or_else(|| "ERR unknown error".to_owned());
    let place = message(&error.raw_get(2)?).unwrap_or_else(|| "user_script".to_owned());
    Ok(Reply::Error(format!("{text} script: {id}, on @{place}.")))
}

/// Encodes the result of a script for a client. It calls no metamethod, so no code of the script runs.
pub(super) fn encode(
    lua: &Lua,
    value: &Value,
    version: Version,
    is_resp3: bool,
) -> mlua::Result<Bytes> {
    let mut encoder = Encoder {
        lua,
        out: BytesMut::new(),
        limit: limits::of(lua).reply,
        version,
        is_resp3,
    };
    encoder.value(value, 0)?;
    Ok(encoder.out.freeze())
}

struct Encoder<'a> {
    lua: &'a Lua,
    out: BytesMut,
    limit: usize,
    /// The protocol of the client.
    version: Version,
    /// Whether the script has chosen version 3.
    is_resp3: bool,
}

impl Encoder<'_> {
    fn reply(&mut self, reply: Reply) {
        reply.write(&mut self.out, self.version, &mut Vec::new());
    }

    fn line(&mut self, kind: u8, text: &str) {
        line(&mut self.out, kind, &text.replace(['\r', '\n'], " "));
    }

    /// Counts the items of a table. The table may contain itself, so that is work.
    fn count(&self, items: impl Iterator) -> mlua::Result<usize> {
        let count = items.count();
        limits::spend(self.lua, count as u64).map(|()| count)
    }

    /// Fails unless the reply has room for more bytes.
    fn reserve(&self, bytes: usize) -> mlua::Result<()> {
        match self.out.len() + bytes > self.limit {
            true => Err(limits::stop(self.lua, Exceeded::Reply(self.limit >> 20))),
            false => Ok(()),
        }
    }

    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.reserve(value.as_string().map_or(0, |it| it.as_bytes().len()))?;
        match (value, number(value)) {
            _ if depth > MAX_DEPTH => self.line(b'-', "ERR reached lua stack limit"),
            (_, Some(number)) => self.reply(Reply::Integer(number as i64)),
            (Value::String(text), _) => Reply::write_bytes(&mut self.out, &text.as_bytes()),
            (Value::Boolean(flag), _) if self.is_resp3 && self.version == Version::Three => {
                self.line(b'#', if *flag { "t" } else { "f" });
            }
            (Value::Boolean(flag), _) if *flag || self.is_resp3 => {
                self.reply(Reply::Integer((*flag).into()))
            }
            (Value::Table(table), _) => self.table(table, depth + 1)?,
            _ => self.reply(Reply::Null),
        }
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let is_three = self.version == Version::Three;
        let field = |name: &str| table.raw_get::<Value>(name);

        // A field such as `err` or `map` selects the type of the reply. A table without one is an array.
        if let Some(text) = message(&field("err")?) {
            self.line(b'-', &text);
        } else if let Some(text) = message(&field("ok")?) {
            self.line(b'+', &text);
        } else if let Some(number) = number(&field("double")?) {
            self.reply(Score::try_from(number).map_or_else(|_| Reply::text("nan"), Reply::Double));
        } else if let Some(digits) = message(&field("big_number")?) {
            match is_three {
                true => self.line(b'(', &digits),
                false => self.reply(Reply::text(digits.replace(['\r', '\n'], " "))),
            }
        } else if let Value::Table(text) = field("verbatim_string")? {
            self.value(&text.raw_get("string")?, depth)?;
        } else if let Value::Table(map) = field("map")? {
            let count = self.count(map.pairs::<Value, Value>())?;
            head(
                &mut self.out,
                if is_three { b'%' } else { b'*' },
                if is_three { count } else { 2 * count },
            );
            // Avoid `for_each`: it is a C call, and Lua nests fewer of those than a reply may nest tables.
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                self.value(&key, depth)?;
                self.value(&value, depth)?;
            }
        } else if let Value::Table(set) = field("set")? {
            let count = self.count(set.pairs::<Value, Value>())?;
            head(&mut self.out, if is_three { b'~' } else { b'*' }, count);
            for pair in set.pairs::<Value, Value>() {
                self.value(&pair?.0, depth)?;
            }
        } else {
            // The array ends at its first nil.
            let count = self.count(table.sequence_values::<Value>())?;
            head(&mut self.out, b'*', count);
            table
                .sequence_values()
                .try_for_each(|item| self.value(&item?, depth))?;
        }

        limits::spend(self.lua, 1)
    }
}
