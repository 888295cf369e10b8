//! The functions in Rust that `prelude.lua` gives to scripts.
//!
//! Redis has its libraries in C, where most of its vulnerabilities were. These count their work against the
//! [`limits`], and call no code of a script.

mod json;
mod msgpack;
mod patterns;
mod structs;

use mlua::{IntoLua, LightUserData, Lua, LuaString, Table, Value, Variadic};
use raftnoded_state::state_machine::script_id;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{hex, limits, sandbox::message_of};

/// The maximum size of a line that a script logs.
const MAX_LOGGED: usize = 1024;

/// The ends of the errors of `unpack`, `string.byte` and `table.sort` if the stack of values cannot grow. Lua 5.1 gives no other
/// sign of that.
const STACK_ERRORS: [&[u8]; 3] = [
    b"too many results to unpack",
    b"stack overflow (string slice too long)",
    b"stack overflow ()",
];

/// The generator of a script that has called `math.randomseed`.
struct Seeded(StdRng);

/// Forgets the settings of the last script.
pub(super) fn reset(lua: &Lua) {
    lua.remove_app_data::<Seeded>();
    lua.remove_app_data::<json::Settings>();
}

fn error(message: impl std::fmt::Display) -> mlua::Error {
    mlua::Error::runtime(message)
}

/// Returns the table `native` of the prelude.
pub(super) fn natives(lua: &Lua) -> mlua::Result<Table> {
    let natives = lua.create_table()?;
    natives.set("explain", lua.create_function(explain)?)?;
    natives.set("find", lua.create_function(patterns::find)?)?;
    natives.set("is_weak", lua.create_function(is_weak)?)?;
    natives.set("random", lua.create_function(random)?)?;

    natives.set(
        "randomseed",
        lua.create_function(|lua, seed: f64| {
            lua.set_app_data(Seeded(StdRng::seed_from_u64(seed.to_bits())));
            Ok(())
        })?,
    )?;

    natives.set(
        "sha1hex",
        lua.create_function(|lua, text: Option<LuaString>| {
            let text = text.ok_or_else(|| error("wrong number of arguments"))?;
            limits::spend(lua, text.as_bytes().len() as u64 / 8)?;
            Ok(hex(script_id(&text.as_bytes())))
        })?,
    )?;

    natives.set(
        "log",
        lua.create_function(|lua, (_, parts): (f64, Variadic<Value>)| {
            limits::spend(lua, parts.len() as u64)?;

            let mut text = Vec::new();
            for part in parts {
                // Like Redis, skip the parts that are neither a string nor a number.
                if text.len() < MAX_LOGGED
                    && let Some(part) = lua.coerce_string(part)?
                {
                    text.extend((!text.is_empty()).then_some(b' '));
                    text.extend(part.as_bytes().iter().take(MAX_LOGGED));
                }
            }

            // Ignore the level that the script has given, because a script must not fill the log of the member.
            tracing::debug!(
                "a script logs: {}",
                text[..text.len().min(MAX_LOGGED)].escape_ascii()
            );
            Ok(())
        })?,
    )?;

    natives.set("bit", bit(lua)?)?;
    natives.set("cjson", json::library(lua)?)?;
    natives.set("cmsgpack", msgpack::library(lua)?)?;
    natives.set("struct", structs::library(lua)?)?;
    Ok(natives)
}

/// Returns an error that was caught as a script may see it. Fails if the script must stop.
fn explain(lua: &Lua, problem: Value) -> mlua::Result<Value> {
    let explained = match problem {
        Value::Error(error) => message_of(lua, &error).into_lua(lua)?,
        Value::String(text) if text == "not enough memory" => {
            return Err(limits::out_of_memory(lua));
        }
        Value::String(text) if is_stack_error(&text.as_bytes()) => {
            limits::blame_memory(lua)?;
            Value::String(text)
        }
        other => other,
    };
    limits::spend(lua, 100).map(|()| explained)
}

fn is_stack_error(message: &[u8]) -> bool {
    STACK_ERRORS.iter().any(|end| message.ends_with(end))
}

/// Returns whether the collector may remove elements of a table. A script can hide the metatable from the prelude.
fn is_weak(_: &Lua, table: Table) -> mlua::Result<bool> {
    table
        .metatable()
        .map_or(Ok(false), |it| it.raw_get("__mode"))
}

fn random(lua: &Lua, (first, second): (Option<f64>, Option<f64>)) -> mlua::Result<f64> {
    let fraction: f64 = lua
        .app_data_mut::<Seeded>()
        .map_or_else(rand::random, |mut it| it.0.random());
    let (low, high) = match (first, second) {
        (None, _) => return Ok(fraction),
        (Some(high), None) => (1.0, high.trunc()),
        (Some(low), Some(high)) => (low.trunc(), high.trunc()),
    };
    match low <= high {
        true => Ok(low + (fraction * (high - low + 1.0)).floor()),
        false => Err(error("bad argument to 'random' (interval is empty)")),
    }
}

/// The value of `cjson.null`.
fn null() -> Value {
    Value::LightUserData(LightUserData(std::ptr::null_mut()))
}

/// Returns the lowest 32 bits of a number.
fn bits(number: f64) -> i32 {
    number.round_ties_even().rem_euclid(4_294_967_296.0) as u32 as i32
}

/// Returns the library LuaBitOp.
fn bit(lua: &Lua) -> mlua::Result<Table> {
    type Operation = fn(i32, i32) -> i32;

    // The unary operations ignore their second operand. The logical ones are folded over all arguments, from left to
    // right. Shifts and rotations use only their first two arguments.
    let unary: [(_, Operation); 3] = [
        ("tobit", |x, _| x),
        ("bnot", |x, _| !x),
        ("bswap", |x, _| x.swap_bytes()),
    ];
    let folding: [(_, Operation); 3] = [
        ("band", |x, y| x & y),
        ("bor", |x, y| x | y),
        ("bxor", |x, y| x ^ y),
    ];
    let shifts: [(_, Operation); 5] = [
        ("lshift", |x, y| x.wrapping_shl(y as u32)),
        ("rshift", |x, y| (x as u32).wrapping_shr(y as u32) as i32),
        ("arshift", |x, y| x.wrapping_shr(y as u32)),
        ("rol", |x, y| x.rotate_left(y as u32)),
        ("ror", |x, y| x.rotate_right(y as u32)),
    ];

    let library = lua.create_table()?;
    for (name, operation) in unary {
        library.set(
            name,
            lua.create_function(move |_, x: f64| Ok(operation(bits(x), 0)))?,
        )?;
    }
    for (name, operation) in folding {
        let fold = move |_: &Lua, (x, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(bits).fold(bits(x), operation))
        };
        library.set(name, lua.create_function(fold)?)?;
    }
    for (name, operation) in shifts {
        let shift = move |_: &Lua, (x, rest): (f64, Variadic<f64>)| {
            let distance = rest.into_iter().next().map_or(0, bits);
            Ok(operation(bits(x), distance))
        };
        library.set(name, lua.create_function(shift)?)?;
    }

    // `tohex` returns the lowest digits, at most 8. A negative count asks for capital letters.
    library.set(
        "tohex",
        lua.create_function(|_, (x, digits): (f64, Option<f64>)| {
            let (digits, all) = (digits.map_or(8, bits), format!("{:08x}", bits(x)));
            let last = &all[8 - digits.unsigned_abs().min(8) as usize..];
            Ok(if digits < 0 {
                last.to_uppercase()
            } else {
                last.to_owned()
            })
        })?,
    )?;

    Ok(library)
}

/// The values that a function returns through `spread` in the prelude.
struct Returned(Table, usize);

impl Returned {
    fn new(lua: &Lua) -> mlua::Result<Self> {
        lua.create_table().map(|table| Self(table, 0))
    }

    fn push(&mut self, value: impl IntoLua) -> mlua::Result<()> {
        self.1 += 1;
        self.0.raw_seti(self.1, value)
    }

    fn one(lua: &Lua, value: impl IntoLua) -> mlua::Result<Self> {
        let mut returned = Self::new(lua)?;
        returned.push(value).map(|()| returned)
    }
}

/// A function for `spread`. It gets the arguments and their number.
type Spread = fn(&Lua, &Table, usize) -> mlua::Result<Returned>;

fn spread_library(lua: &Lua, functions: &[(&str, Spread)]) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for &(name, function) in functions {
        let call = move |lua: &Lua, (arguments, count): (Table, usize)| {
            function(lua, &arguments, count).map(|Returned(results, count)| (results, count))
        };
        library.set(name, lua.create_function(call)?)?;
    }
    Ok(library)
}

/// Returns the number of entries of a table, and its highest key if all are positive integers.
fn shape(lua: &Lua, table: &Table) -> mlua::Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0));
    table.for_each(|key: Value, _: Value| {
        let position = super::values::number(&key).filter(|it| *it >= 1.0 && it.fract() == 0.0);
        (count, highest) = (
            count + 1,
            highest
                .zip(position)
                .map(|(highest, it)| (it as usize).max(highest)),
        );
        Ok(())
    })?;
    limits::spend(lua, 10 + count as u64).map(|()| (count, highest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_of_lua_about_a_full_stack_is_recognized() {
        // A function in C may have 8,000 values, and `table.sort` asks for 40 besides its arguments.
        let lua = Lua::new();
        for call in [
            "unpack, {}, 1, 9000",
            "string.byte, ('x'):rep(9000), 1, 9000",
            "table.sort, {}, nil, unpack({}, 1, 7980)",
        ] {
            let script = format!("return select(2, pcall({call}))");
            let message: String = lua.load(script.as_str()).eval().unwrap();
            assert!(is_stack_error(message.as_bytes()), "{message}");
        }
    }
}
