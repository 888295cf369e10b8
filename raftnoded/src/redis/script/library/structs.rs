//! The library `struct`: numbers and strings in binary records.

use mlua::{Lua, LuaString, Table};

use super::{Returned, error, limits, spread_library};

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    spread_library(lua, &[("pack", pack), ("unpack", unpack), ("size", size)])
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Integer {
        is_signed: bool,
    },
    Float,
    /// A size of 0 stands for the whole string, or for the number before it.
    Chars,
    Terminated,
    Padding,
}

/// The rest of a format.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(rest: &'a [u8]) -> Self {
        Self {
            rest,
            is_big_endian: false,
            alignment: 1,
        }
    }

    fn number(&mut self, default: usize) -> usize {
        let digits = self
            .rest
            .iter()
            .take_while(|it| it.is_ascii_digit())
            .count();
        let digits = self.rest.split_off(..digits).filter(|it| !it.is_empty());
        digits.map_or(default, |it| {
            it.iter().fold(0, |sum, digit| {
                (sum * 10 + usize::from(digit - b'0')).min(1 << 26)
            })
        })
    }

    /// Returns the next field, its size, and its aligned position from `at` on.
    fn next(&mut self, at: usize) -> mlua::Result<Option<(Field, usize, usize)>> {
        while let Some(&letter) = self.rest.split_off_first() {
            let integer = Field::Integer {
                is_signed: letter.is_ascii_lowercase(),
            };
            let (field, size) = match letter {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => (integer, self.number(4)),
                b'f' => (Field::Float, 4),
                b'd' => (Field::Float, 8),
                b'c' => (Field::Chars, self.number(1)),
                b's' => (Field::Terminated, 0),
                b'x' => (Field::Padding, 1),
                // These options set the byte order or the alignment for later fields, and are no fields. A space is
                // ignored.
                b'>' | b'<' | b'=' | b'!' | b' ' => {
                    match letter {
                        b'!' => self.alignment = self.number(8),
                        b' ' => {}
                        _ => self.is_big_endian = letter == b'>',
                    }
                    continue;
                }
                _ => {
                    return Err(error(format!(
                        "invalid format option '{}'",
                        letter.escape_ascii()
                    )));
                }
            };

            if field == integer && !(1..=16).contains(&size) {
                return Err(error(format!(
                    "integral size {size} is not between 1 and 16"
                )));
            }

            // Align the field to its size, but to no more than the alignment of the format. Characters are never
            // aligned.
            let alignment = if field == Field::Chars {
                1
            } else {
                size.min(self.alignment).max(1)
            };
            return Ok(Some((field, size, at.next_multiple_of(alignment))));
        }

        Ok(None)
    }

    /// Converts between the order of the format and little-endian.
    fn ordered(&self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }
}

fn pack(lua: &Lua, arguments: &Table, _: usize) -> mlua::Result<Returned> {
    let text = arguments.raw_get::<LuaString>(1)?.as_bytes();
    let (mut format, mut out, mut position) = (Format::new(&text), Vec::new(), 1);
    while let Some((field, size, at)) = format.next(out.len())? {
        limits::spend(lua, 4)?;
        limits::check_size(lua, at)?;
        out.resize(at, 0);
        position += usize::from(field != Field::Padding);
        let number = || arguments.raw_get::<f64>(position);
        match field {
            Field::Integer { .. } => {
                out.extend(format.ordered(&(number()? as i128).to_le_bytes()[..size]))
            }
            Field::Float if size == 4 => {
                out.extend(format.ordered(&(number()? as f32).to_le_bytes()))
            }
            Field::Float => out.extend(format.ordered(&number()?.to_le_bytes())),
            Field::Chars | Field::Terminated => {
                let chars = arguments.raw_get::<LuaString>(position)?.as_bytes();
                let part = chars.get(..if size == 0 { chars.len() } else { size });
                out.extend_from_slice(part.ok_or_else(|| error("string too short"))?);
                out.extend((field == Field::Terminated).then_some(0));
            }
            Field::Padding => out.push(0),
        }
    }
    Returned::one(lua, lua.create_string(out)?)
}

/// Returns the values, then the position after them.
fn unpack(lua: &Lua, arguments: &Table, _: usize) -> mlua::Result<Returned> {
    let text = arguments.raw_get::<LuaString>(1)?.as_bytes();
    let data = arguments.raw_get::<LuaString>(2)?.as_bytes();

    // The optional third argument is the position of the first field, counted from 1.
    let start = arguments
        .raw_get::<Option<usize>>(3)?
        .unwrap_or(1)
        .checked_sub(1);
    let mut at = start
        .filter(|it| *it <= data.len())
        .ok_or_else(|| error("offset is out of range"))?;

    let (mut format, mut returned) = (Format::new(&text), Returned::new(lua)?);
    let too_short = || error("data string too short");
    while let Some((field, mut size, aligned)) = format.next(at)? {
        limits::spend(lua, 4)?;
        let rest = data.get(aligned..).ok_or_else(too_short)?;

        // Two fields have no fixed size. `s` ends at a zero byte. `c0` takes its size from the previous value, which is
        // then no longer returned.
        if field == Field::Terminated {
            size = rest
                .iter()
                .position(|it| *it == 0)
                .ok_or_else(|| error("unfinished string in data"))?;
        } else if size == 0 {
            size = returned
                .0
                .raw_get(returned.1)
                .map_err(|_| error("format 'c0' needs a previous size"))?;
            returned.1 -= 1;
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        at = aligned + size + usize::from(field == Field::Terminated);

        // Convert the bytes to a value. `raw` reads them as an unsigned number in the byte order of the format.
        let raw = || {
            format
                .ordered(bytes)
                .iter()
                .rev()
                .fold(0u128, |sum, byte| sum << 8 | u128::from(*byte))
        };
        match field {
            Field::Integer { is_signed: false } => returned.push(raw() as f64)?,
            Field::Integer { is_signed: true } => {
                // Shift left and back to extend the sign.
                let unused = 128 - 8 * size;
                returned.push(((raw() << unused) as i128 >> unused) as f64)?;
            }
            Field::Float if size == 4 => returned.push(f32::from_bits(raw() as u32))?,
            Field::Float => returned.push(f64::from_bits(raw() as u64))?,
            Field::Chars | Field::Terminated => returned.push(lua.create_string(bytes)?)?,
            Field::Padding => {}
        }
    }

    returned.push(at + 1).map(|()| returned)
}

fn size(lua: &Lua, arguments: &Table, _: usize) -> mlua::Result<Returned> {
    let text = arguments.raw_get::<LuaString>(1)?.as_bytes();
    let (mut format, mut total) = (Format::new(&text), 0);
    while let Some((_, size, at)) = format.next(total)? {
        if size == 0 {
            return Err(error("options 'c0' and 's' have undefined sizes"));
        }
        total = at + size;
    }
    Returned::one(lua, total)
}
