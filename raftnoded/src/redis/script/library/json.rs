//! The library `cjson`. Its strings are bytes, which a parser of strict JSON would reject.

use std::io::Write;

use mlua::{Lua, LuaString, Table, Value};

use super::{error, limits, null, shape};
use crate::redis::{commands::parse, script::values::number};

/// The deepest nesting, as in Redis.
const MAX_DEPTH: usize = 1000;

/// The settings that a script has changed.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    encode_depth: usize,
    decode_depth: usize,
    precision: usize,
    has_invalid_numbers: bool,
    converts_sparse: bool,
}

fn settings(lua: &Lua) -> Settings {
    lua.app_data_ref().map_or(
        Settings {
            encode_depth: MAX_DEPTH,
            decode_depth: MAX_DEPTH,
            precision: 14,
            has_invalid_numbers: false,
            converts_sparse: false,
        },
        |it| *it,
    )
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    type Change = fn(&mut Settings, usize);

    let library = lua.create_table()?;
    library.set("null", null())?;

    library.set(
        "encode",
        lua.create_function(|lua, value: Value| {
            let mut encoder = Encoder {
                lua,
                settings: settings(lua),
                out: Vec::new(),
            };
            encoder.value(&value, 0)?;
            lua.create_string(encoder.out)
        })?,
    )?;

    library.set(
        "decode",
        lua.create_function(|lua, text: LuaString| {
            let text = text.as_bytes();
            let mut decoder = Decoder {
                lua,
                text: &text,
                at: 0,
                max_depth: settings(lua).decode_depth,
            };
            let value = decoder.value(0)?;

            // Only whitespace may follow the value.
            decoder
                .peek()
                .map_or(Ok(value), |_| Err(decoder.unexpected("the end")))
        })?,
    )?;

    // Each of these functions changes one setting. The last two are accepted, but have no effect.
    let changes: [(_, Change); 7] = [
        ("encode_max_depth", |it, depth| {
            it.encode_depth = depth.min(MAX_DEPTH)
        }),
        ("decode_max_depth", |it, depth| {
            it.decode_depth = depth.min(MAX_DEPTH)
        }),
        ("encode_number_precision", |it, digits| {
            it.precision = digits.clamp(1, 17)
        }),
        ("encode_invalid_numbers", |it, flag| {
            it.has_invalid_numbers = flag > 0
        }),
        ("encode_sparse_array", |it, flag| {
            it.converts_sparse = flag > 0
        }),
        ("encode_keep_buffer", |_, _| {}),
        ("decode_invalid_numbers", |_, _| {}),
    ];

    // The argument is a number, or a boolean that counts as 0 or 1. Any other argument changes nothing.
    for (name, change) in changes {
        library.set(
            name,
            lua.create_function(move |lua, value: Value| {
                let (mut changed, given) = (settings(lua), number(&value).map(|it| it as usize));
                if let Some(given) = given.or(value.as_boolean().map(usize::from)) {
                    change(&mut changed, given);
                    lua.set_app_data(changed);
                }
                Ok(())
            })?,
        )?;
    }

    Ok(library)
}

/// Formats a finite number as `%.{digits}g` does in C.
fn general(number: f64, digits: usize) -> String {
    let trim = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    match usize::try_from(digits as i32 - 1 - exponent) {
        Ok(places) if exponent >= -4 => trim(&format!("{number:.places$}")),
        _ => format!("{}e{exponent:+03}", trim(mantissa)),
    }
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        limits::check_size(self.lua, self.out.len())?;
        match (value, number(value)) {
            (_, Some(number)) => self.number(number)?,
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (Value::Boolean(flag), _) => write!(self.out, "{flag}")?,
            (Value::Nil | Value::LightUserData(_), _) => self.out.extend(b"null"),
            (Value::Table(table), _) => self.table(table, depth + 1)?,
            (other, _) => {
                return Err(error(format!(
                    "Cannot serialise {}: type not supported",
                    other.type_name()
                )));
            }
        }
        Ok(())
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        limits::spend(self.lua, 10)?;
        match number.is_finite() {
            true => self
                .out
                .extend(general(number, self.settings.precision).bytes()),
            false if self.settings.has_invalid_numbers => {
                self.out.extend(number.to_string().to_lowercase().bytes())
            }
            false => return Err(error("Cannot serialise number: must not be NaN or Inf")),
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.out.push(b'"');
        for part in text.chunks(4096) {
            for &byte in part {
                match ESCAPES.iter().find(|(_, plain)| *plain == byte) {
                    Some((letter, _)) => self.out.extend([b'\\', *letter]),
                    None if byte.is_ascii_control() => write!(self.out, "\\u{byte:04x}")?,
                    None => self.out.push(byte),
                }
            }
            limits::spend(self.lua, part.len() as u64 / 4)?;
            limits::check_size(self.lua, self.out.len())?;
        }
        self.out.push(b'"');
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if depth > self.settings.encode_depth {
            return Err(error(format!(
                "Cannot serialise, excessive nesting ({depth})"
            )));
        }

        // `highest` is the highest key, if all keys are positive integers. An array with too many holes is an error,
        // unless the script has asked to encode it as an object.
        let (count, highest) = shape(self.lua, table)?;
        let is_sparse = highest.is_some_and(|it| it > 10 && it > 2 * count);
        if is_sparse && !self.settings.converts_sparse {
            return Err(error("Cannot serialise table: excessively sparse array"));
        }

        // Write an array, with `null` for each hole. An empty table becomes an object.
        if let Some(length) = highest.filter(|it| *it > 0 && !is_sparse) {
            for position in 1..=length {
                self.out.push(if position == 1 { b'[' } else { b',' });
                self.value(&table.raw_get(position)?, depth)?;
            }
            self.out.push(b']');
            return Ok(());
        }

        // Write an object.
        self.out.push(b'{');
        let start = self.out.len();

        // Iterate with `pairs`, because `for_each` is a C call, and Lua nests at most 200 of them.
        for pair in table.pairs::<Value, Value>() {
            let (key, value) = pair?;
            if self.out.len() > start {
                self.out.push(b',');
            }
            self.key(&key)?;
            self.value(&value, depth)?;
        }
        self.out.push(b'}');

        Ok(())
    }

    // Its variables would take stack at each level.
    #[inline(never)]
    fn key(&mut self, key: &Value) -> mlua::Result<()> {
        match (key.as_string(), number(key)) {
            (Some(name), _) => self.string(&name.as_bytes())?,
            (_, Some(number)) => {
                self.out.push(b'"');
                self.number(number)?;
                self.out.push(b'"');
            }
            _ => {
                return Err(error(format!(
                    "Cannot serialise {}: table key must be a number or string",
                    key.type_name()
                )));
            }
        }
        self.out.push(b':');
        Ok(())
    }
}

/// The letters after a backslash, and the bytes that they stand for.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (b'b', 8),
    (b'f', 12),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
];

struct Decoder<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
    max_depth: usize,
}

impl Decoder<'_> {
    fn unexpected(&self, wanted: &str) -> mlua::Error {
        error(format!(
            "Expected {wanted} but found invalid token at character {}",
            self.at + 1
        ))
    }

    /// Skips whitespace, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.at = self.text.len() - self.text[self.at..].trim_ascii_start().len();
        self.text.get(self.at).copied()
    }

    fn skip(&mut self, token: &[u8]) -> bool {
        let is_next = self.peek().is_some() && self.text[self.at..].starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        limits::spend(self.lua, 4)?;
        match self.peek() {
            Some(b'"') => self.string().map(Value::String),
            Some(b'{' | b'[') if depth >= self.max_depth => Err(error(format!(
                "Found too many nested data structures ({}) at character {}",
                depth + 1,
                self.at + 1
            ))),
            _ if self.skip(b"{") => self.table(b"}", depth + 1),
            _ if self.skip(b"[") => self.table(b"]", depth + 1),
            _ if self.skip(b"true") => Ok(Value::Boolean(true)),
            _ if self.skip(b"false") => Ok(Value::Boolean(false)),
            _ if self.skip(b"null") => Ok(null()),
            _ => {
                let rest = &self.text[self.at..];
                let length = rest
                    .iter()
                    .take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(it))
                    .count();
                let number = parse(&rest[..length]).ok_or_else(|| self.unexpected("value"))?;
                self.at += length;
                Ok(Value::Number(number))
            }
        }
    }

    fn table(&mut self, end: &[u8], depth: usize) -> mlua::Result<Value> {
        let (table, mut count) = (self.lua.create_table()?, 0);
        while !self.skip(end) {
            if count > 0 && !self.skip(b",") {
                return Err(self.unexpected("comma or the end of the table"));
            }
            count += 1;
            if end == b"]" {
                table.raw_seti(count, self.value(depth)?)?;
                continue;
            }
            let name = self.string()?;
            if !self.skip(b":") {
                return Err(self.unexpected("colon"));
            }
            table.raw_set(name, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn string(&mut self) -> mlua::Result<LuaString> {
        if !self.skip(b"\"") {
            return Err(self.unexpected("string"));
        }

        // Each arm decodes the next byte or escape, and returns its length in the text.
        let mut bytes = Vec::new();
        loop {
            self.at += match self.text[self.at..] {
                [b'"', ..] => break,
                [b'\\', b'u', ..] => {
                    // `unit` reads the UTF-16 code unit of the `\uXXXX` at an offset. A character takes one such
                    // escape, or two for a surrogate pair.
                    let unit = |at: usize| {
                        let digits = self
                            .text
                            .get(self.at + at..self.at + at + 6)?
                            .strip_prefix(b"\\u")?;
                        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
                    };
                    let letter = char::decode_utf16([0, 6].into_iter().map_while(unit))
                        .next()
                        .and_then(Result::ok);
                    let letter = letter.ok_or_else(|| self.unexpected("a Unicode escape"))?;
                    bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes());
                    6 * letter.len_utf16()
                }
                [b'\\', letter, ..] => {
                    let escape = ESCAPES.iter().find(|(it, _)| *it == letter);
                    bytes.push(escape.ok_or_else(|| self.unexpected("an escape"))?.1);
                    2
                }
                [byte, ..] => {
                    bytes.push(byte);
                    1
                }
                [] => return Err(self.unexpected("the end of the string")),
            };
        }

        // Skip the closing quote.
        self.at += 1;

        limits::spend(self.lua, bytes.len() as u64 / 4)?;
        self.lua.create_string(bytes)
    }
}
