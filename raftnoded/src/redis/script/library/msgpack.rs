//! The library `cmsgpack`.

use mlua::{Lua, LuaString, Table, Value};
use rmp::{Marker, encode};

use super::{Returned, error, limits, shape, spread_library};
use crate::redis::script::values::number;

/// Deeper tables are packed as nil, as in Redis.
const MAX_PACKED_DEPTH: usize = 16;

/// The deepest nesting that is unpacked.
const MAX_DEPTH: usize = 1000;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    spread_library(
        lua,
        &[
            ("pack", pack),
            ("unpack", |lua, arguments, _| {
                unpack(lua, &arguments.raw_get(1)?, None)
            }),
            ("unpack_one", |lua, arguments, _| {
                unpack(
                    lua,
                    &arguments.raw_get(1)?,
                    Some((1, arguments.raw_get(2)?)),
                )
            }),
            ("unpack_limit", |lua, arguments, _| {
                unpack(
                    lua,
                    &arguments.raw_get(1)?,
                    Some((arguments.raw_get(2)?, arguments.raw_get(3)?)),
                )
            }),
        ],
    )
}

fn pack(lua: &Lua, arguments: &Table, count: usize) -> mlua::Result<Returned> {
    if count == 0 {
        return Err(error("MessagePack pack needs input."));
    }
    let mut out = Vec::new();
    for position in 1..=count {
        write(lua, &mut out, &arguments.raw_get(position)?, 0)?;
    }
    Returned::one(lua, lua.create_string(out)?)
}

fn write(lua: &Lua, out: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
    limits::check_size(lua, out.len())?;

    match (value, number(value)) {
        // A number is written as an integer if it is whole and fits, or else as the smaller float that holds it
        // exactly.
        (_, Some(it)) if it.fract() == 0.0 && it.abs() < i64::MAX as f64 => {
            encode::write_sint(out, it as i64).map_err(error)?;
        }
        (_, Some(it)) if f64::from(it as f32) == it => {
            encode::write_f32(out, it as f32).map_err(error)?
        }
        (_, Some(it)) => encode::write_f64(out, it).map_err(error)?,

        (Value::Boolean(flag), _) => encode::write_bool(out, *flag)?,
        (Value::String(text), _) => {
            let text = text.as_bytes();
            encode::write_str_len(out, text.len() as u32).map_err(error)?;
            out.extend_from_slice(&text);
        }

        // A table with exactly the keys 1 to `count` is an array. Any other table is a map.
        (Value::Table(table), _) if depth < MAX_PACKED_DEPTH => match shape(lua, table)? {
            (count, Some(length)) if count == length => {
                encode::write_array_len(out, count as u32).map_err(error)?;
                (1..=count).try_for_each(|position| {
                    write(lua, out, &table.raw_get(position)?, depth + 1)
                })?;
            }
            (count, _) => {
                encode::write_map_len(out, count as u32).map_err(error)?;
                table.for_each(|key: Value, value: Value| {
                    write(lua, out, &key, depth + 1)
                        .and_then(|()| write(lua, out, &value, depth + 1))
                })?;
            }
        },

        // Other types, and tables that are nested too deeply, become nil.
        _ => encode::write_nil(out)?,
    }

    Ok(())
}

/// Returns all values. With a limit and an offset, returns the next offset or -1, and at most that many values.
fn unpack(
    lua: &Lua,
    text: &LuaString,
    part: Option<(usize, Option<usize>)>,
) -> mlua::Result<Returned> {
    let (text, (limit, offset)) = (text.as_bytes(), part.unwrap_or((usize::MAX, None)));
    let mut rest = text
        .get(offset.unwrap_or(0)..)
        .ok_or_else(|| error("Start offset is greater than input length."))?;
    let mut returned = Returned::new(lua)?;
    returned.1 = usize::from(part.is_some());
    for _ in 0..limit {
        if rest.is_empty() {
            break;
        }
        returned.push(read(lua, &mut rest, 0)?)?;
    }
    if part.is_some() {
        returned.0.raw_seti(
            1,
            if rest.is_empty() {
                -1.0
            } else {
                (text.len() - rest.len()) as f64
            },
        )?;
    }
    Ok(returned)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> mlua::Result<&'a [u8]> {
    rest.split_off(..length)
        .ok_or_else(|| error("Missing bytes in input."))
}

/// Reads a number with this many bytes.
fn unsigned(rest: &mut &[u8], length: usize) -> mlua::Result<u64> {
    Ok(take(rest, length)?
        .iter()
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
}

fn read(lua: &Lua, rest: &mut &[u8], depth: usize) -> mlua::Result<Value> {
    limits::spend(lua, 4)?;
    if depth > MAX_DEPTH {
        return Err(error("Too many nested data structures in input."));
    }

    // Read the marker and the number that belongs to it. `raw` has the bits of a number, the length of a string, or the
    // number of entries in an array or a map.
    let marker = Marker::from_u8(take(rest, 1)?[0]);
    let raw = match marker {
        Marker::FixPos(it) | Marker::FixStr(it) | Marker::FixArray(it) | Marker::FixMap(it) => {
            it.into()
        }
        Marker::U8 | Marker::I8 | Marker::Str8 | Marker::Bin8 => unsigned(rest, 1)?,
        Marker::U16
        | Marker::I16
        | Marker::Str16
        | Marker::Bin16
        | Marker::Array16
        | Marker::Map16 => unsigned(rest, 2)?,
        Marker::U32
        | Marker::I32
        | Marker::F32
        | Marker::Str32
        | Marker::Bin32
        | Marker::Array32
        | Marker::Map32 => unsigned(rest, 4)?,
        Marker::U64 | Marker::I64 | Marker::F64 => unsigned(rest, 8)?,
        _ => 0,
    };

    Ok(match marker {
        Marker::Null => Value::Nil,
        Marker::True | Marker::False => Value::Boolean(marker == Marker::True),
        Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
            Value::Number(raw as f64)
        }
        Marker::FixNeg(it) => Value::Number(it.into()),
        Marker::I8 => Value::Number((raw as i8).into()),
        Marker::I16 => Value::Number((raw as i16).into()),
        Marker::I32 => Value::Number((raw as i32).into()),
        Marker::I64 => Value::Number(raw as i64 as f64),
        Marker::F32 => Value::Number(f32::from_bits(raw as u32).into()),
        Marker::F64 => Value::Number(f64::from_bits(raw)),

        Marker::FixStr(_)
        | Marker::Str8
        | Marker::Str16
        | Marker::Str32
        | Marker::Bin8
        | Marker::Bin16
        | Marker::Bin32 => Value::String(lua.create_string(take(rest, raw as usize)?)?),

        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let table = lua.create_table()?;
            (1..=raw as usize)
                .try_for_each(|position| table.raw_seti(position, read(lua, rest, depth + 1)?))?;
            Value::Table(table)
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let table = lua.create_table()?;
            (0..raw).try_for_each(|_| {
                table.raw_set(read(lua, rest, depth + 1)?, read(lua, rest, depth + 1)?)
            })?;
            Value::Table(table)
        }

        _ => return Err(error("Bad data format in input.")),
    })
}
