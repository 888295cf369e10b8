//! Values as bits. The first bit is the highest of the first byte, and missing bytes are 0.
//!
//! The commands that write are [procedures](crate::redis::script::procedures), which share [`Access`] with the reads.

use std::ops::Range;

use bytes::Bytes;

use super::{Answer, OpenRun, Plan, Reply, Request, integer, option, syntax_error};

/// The number of bits that a value can have in Redis.
const MAX_BITS: u64 = 1 << 32;

/// Parses the position of a bit. With a `width`, `#n` stands for the field with that number.
fn offset(argument: &[u8], width: Option<u32>) -> Plan<u64> {
    let (digits, factor) = match (argument, width) {
        ([b'#', digits @ ..], Some(width)) => (digits, width),
        _ => (argument, 1),
    };
    let number = integer(digits).ok().and_then(|it| u64::try_from(it).ok());
    let offset = number.and_then(|it| it.checked_mul(factor.into()));
    offset
        .filter(|it| *it < MAX_BITS)
        .ok_or_else(|| Reply::error("bit offset is not an integer or out of range"))
}

fn bit(value: &[u8], at: u64) -> bool {
    let byte = value.get((at / 8) as usize).copied().unwrap_or(0);
    byte << (at % 8) >= 0x80
}

/// What happens to a number that its field cannot hold.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Change {
    Set(i64),
    Add(i64),
}

/// An operation of BITFIELD.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    offset: u64,
    width: u32,
    is_signed: bool,
    change: Option<(Change, Overflow)>,
}

impl Access {
    fn of_bit(at: &[u8]) -> Plan<Self> {
        Ok(Self {
            offset: offset(at, None)?,
            width: 1,
            is_signed: false,
            change: None,
        })
    }

    /// Parses the last arguments of SETBIT.
    pub(crate) fn setting(at: &[u8], value: &[u8]) -> Plan<Self> {
        let access = Self::of_bit(at)?;
        match integer(value) {
            Ok(value @ (0 | 1)) => Ok(Self {
                change: Some((Change::Set(value), Overflow::Wrap)),
                ..access
            }),
            _ => Err(Reply::error("bit is not an integer or out of range")),
        }
    }

    fn new(kind: &[u8], at: &[u8], change: Option<(Change, Overflow)>) -> Plan<Self> {
        let width = kind.get(1..).and_then(|it| integer(it).ok());
        let (is_signed, width) = match (kind.first().map(u8::to_ascii_lowercase), width) {
            (Some(b'i'), Some(width @ 1..=64)) => (true, width as u32),
            (Some(b'u'), Some(width @ 1..=63)) => (false, width as u32),
            _ => {
                return Err(Reply::error(
                    "Invalid bitfield type. Use i1 to i64, or u1 to u63.",
                ));
            }
        };
        Ok(Self {
            offset: offset(at, Some(width))?,
            width,
            is_signed,
            change,
        })
    }

    /// Parses the arguments of BITFIELD after the key.
    pub(crate) fn parse_all(mut rest: &[Bytes]) -> Plan<Vec<Self>> {
        let (mut all, mut overflow) = (Vec::new(), Overflow::Wrap);
        while let Some((name, later)) = rest.split_first() {
            rest = match (&*option(name), later) {
                ("get", [kind, at, later @ ..]) => {
                    all.push(Self::new(kind, at, None)?);
                    later
                }
                (name @ ("set" | "incrby"), [kind, at, number, later @ ..]) => {
                    let change = if name == "set" {
                        Change::Set
                    } else {
                        Change::Add
                    };
                    all.push(Self::new(
                        kind,
                        at,
                        Some((change(integer(number)?), overflow)),
                    )?);
                    later
                }
                ("overflow", [mode, later @ ..]) => {
                    overflow = match &*option(mode) {
                        "wrap" => Overflow::Wrap,
                        "sat" => Overflow::Saturate,
                        "fail" => Overflow::Fail,
                        _ => return Err(Reply::error("Invalid OVERFLOW type specified")),
                    };
                    later
                }
                _ => return Err(syntax_error()),
            };
        }
        Ok(all)
    }

    fn bits(self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.width)
    }

    /// Returns the bytes that it may change.
    pub(crate) fn written(self) -> Option<Range<usize>> {
        let bits = self.change.map(|_| self.bits())?;
        Some((bits.start / 8) as usize..bits.end.div_ceil(8) as usize)
    }

    /// Returns the number in the lowest bits of another one.
    fn wrapped(self, number: i128) -> i128 {
        let unused = 128 - self.width;
        match self.is_signed {
            true => number << unused >> unused,
            false => number & ((1 << self.width) - 1),
        }
    }

    fn get(self, value: &[u8]) -> i128 {
        self.wrapped(
            self.bits()
                .fold(0, |number, at| number << 1 | i128::from(bit(value, at))),
        )
    }

    /// Returns the reply. The value must have the bytes that are [written](Self::written).
    pub(crate) fn apply(self, value: &mut [u8]) -> Reply {
        let old = self.get(value);
        let Some((change, overflow)) = self.change else {
            return Reply::Integer(old as i64);
        };
        let wanted = match change {
            // Redis takes a negative number for a very large one.
            Change::Set(number) if !self.is_signed => number.cast_unsigned().into(),
            Change::Set(number) => number.into(),
            Change::Add(number) => old + i128::from(number),
        };
        let highest = (1 << (self.width - u32::from(self.is_signed))) - 1;
        let new = match overflow {
            Overflow::Saturate => wanted.clamp(if self.is_signed { !highest } else { 0 }, highest),
            Overflow::Fail if self.wrapped(wanted) != wanted => return Reply::Null,
            Overflow::Wrap | Overflow::Fail => self.wrapped(wanted),
        };
        for (shift, at) in self.bits().rev().enumerate() {
            let is_different = bit(value, at) != (new >> shift & 1 == 1);
            value[(at / 8) as usize] ^= u8::from(is_different) << (7 - at % 8);
        }
        Reply::Integer(if let Change::Set(_) = change {
            old
        } else {
            new
        } as i64)
    }
}

/// Reads the value of the first argument.
fn with_value(
    request: &Request,
    run: &mut OpenRun,
    reply: impl FnOnce(Option<Bytes>) -> Reply + Send + 'static,
) -> Plan<Answer> {
    run.read(&request[1]);
    Ok(Box::new(|results| results.value().map(reply)))
}

pub(super) fn getbit(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let at = offset(&request[2], None)?;
    with_value(&request, run, move |value| {
        Reply::Integer(bit(&value.unwrap_or_default(), at).into())
    })
}

pub(super) fn bitfield_ro(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let all = Access::parse_all(&request[2..])?;
    if all.iter().any(|it| it.change.is_some()) {
        return Err(Reply::error("BITFIELD_RO only supports the GET subcommand"));
    }
    with_value(&request, run, move |value| {
        let value = value.unwrap_or_default();
        Reply::Array(
            all.iter()
                .map(|it| Reply::Integer(it.get(&value) as i64))
                .collect(),
        )
    })
}

/// The arguments `[start [end [BYTE | BIT]]]`.
#[derive(Clone, Copy)]
struct Part {
    first: i64,
    last: Option<i64>,
    /// The number of bits that both count.
    unit: i64,
}

impl Part {
    fn parse(arguments: &[Bytes]) -> Plan<Self> {
        let number = |at: usize| arguments.get(at).map(|it| integer(it)).transpose();
        let unit = match arguments.get(2..).unwrap_or_default() {
            [] => 8,
            [unit] if option(unit) == "byte" => 8,
            [unit] if option(unit) == "bit" => 1,
            _ => return Err(syntax_error()),
        };
        Ok(Self {
            first: number(0)?.unwrap_or(0),
            last: number(1)?,
            unit,
        })
    }

    /// Returns its bits in a value. Negative positions count from the end.
    fn bits(self, value: &[u8]) -> Range<u64> {
        let length = value.len() as i64 * 8 / self.unit;
        let position = |at: i64| {
            if at < 0 {
                (at + length).max(0)
            } else {
                at.min(length)
            }
        };
        let (start, end) = (position(self.first), position(self.last.unwrap_or(-1)) + 1);
        (start * self.unit) as u64..(end.min(length) * self.unit) as u64
    }
}

/// Splits bits into those before the first whole byte, the whole bytes, and the rest.
fn split(value: &[u8], bits: Range<u64>) -> (Range<u64>, &[u8], Range<u64>) {
    let (first, end) = (bits.start.div_ceil(8), bits.end / 8);
    match value.get(first as usize..end as usize) {
        Some(whole) => (bits.start..first * 8, whole, end * 8..bits.end),
        None => (bits, &[], 0..0),
    }
}

pub(super) fn bitcount(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    if request.len() == 3 {
        return Err(syntax_error());
    }
    let part = Part::parse(&request[2..])?;
    with_value(&request, run, move |value| {
        let is_reversed = part.first < 0 && part.last.is_some_and(|last| last < part.first);
        let value = value.filter(|_| !is_reversed).unwrap_or_default();
        let (before, whole, after) = split(&value, part.bits(&value));
        let ones = whole
            .iter()
            .map(|byte| byte.count_ones() as usize)
            .sum::<usize>();
        Reply::count(ones + before.chain(after).filter(|at| bit(&value, *at)).count())
    })
}

pub(super) fn bitpos(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let wanted = match integer(&request[2])? {
        wanted @ (0 | 1) => wanted == 1,
        _ => return Err(Reply::error("The bit argument must be 1 or 0.")),
    };
    let part = Part::parse(&request[3..])?;
    with_value(&request, run, move |value| {
        let Some(value) = value else {
            return Reply::Integer(-i64::from(wanted));
        };
        let bits = part.bits(&value);
        let (before, whole, _) = split(&value, bits.clone());
        let other = if wanted { 0 } else { u8::MAX };
        let skipped = whole.iter().take_while(|byte| **byte == other).count() as u64;
        let rest = before.end + 8 * skipped..bits.end;
        let found = before.chain(rest).find(|at| bit(&value, *at) == wanted);
        // Without an end, the zeros behind the value count.
        let behind = (!wanted && part.last.is_none() && !bits.is_empty()).then_some(bits.end);
        Reply::Integer(found.or(behind).map_or(-1, u64::cast_signed))
    })
}
