//! Values as bits. The first bit is the highest of the first byte, and missing bytes are 0.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The number of positions at which a field can start, as in Redis.
pub const MAX_BITS: u64 = 1 << 32;

/// The size of a block of a [bitmap](crate::types::CollectionKind::Bitmap).
pub const BITMAP_BLOCK_BYTES: u64 = 512;

/// A read of a value, with its [`Answer`](super::Answer).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitLookup {
    /// `Number` of its bytes.
    Length,
    /// `Elements` has these bytes.
    Bytes(BitSpan),
    /// `Fields`. It ignores their changes.
    Fields(Vec<BitField>),
    /// `Number` of the bits that are 1.
    Count(BitSpan),
    /// `Number`: the position of the first such bit, or -1.
    Find(bool, BitSpan),
}

/// A part of a value. Negative positions count from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitSpan {
    pub first: i64,
    pub last: Option<i64>,
    /// Whether both count bits, and not bytes.
    pub in_bits: bool,
}

impl BitSpan {
    /// Returns its bits in a value of this many bytes.
    pub fn bits(self, bytes: u64) -> Range<u64> {
        let unit = if self.in_bits { 1 } else { 8 };
        let length = bytes * 8 / unit;
        let position = |at: i64| {
            u64::try_from(at)
                .unwrap_or(length.saturating_add_signed(at))
                .min(length)
        };
        let start = position(self.first);
        start * unit..(position(self.last.unwrap_or(-1)) + 1).clamp(start, length) * unit
    }

    /// Returns whether it counts from the end, and ends before it starts.
    pub fn is_reversed(self) -> bool {
        self.first < 0 && self.last.is_some_and(|last| last < self.first)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitOperator {
    And,
    Or,
    Xor,
    /// It has one source.
    Not,
}

impl BitOperator {
    /// Combines a part of the result with that of the next source. Missing bytes are 0.
    pub fn combine(self, result: &mut Vec<u8>, source: &[u8]) {
        match self {
            Self::And => result.truncate(source.len()),
            Self::Or | Self::Xor | Self::Not => result.resize(result.len().max(source.len()), 0),
        }
        let pairs = result.iter_mut().zip(source);
        match self {
            Self::And => pairs.for_each(|(it, other)| *it &= other),
            Self::Or => pairs.for_each(|(it, other)| *it |= other),
            // The result of `Not` starts with all bits set.
            Self::Xor | Self::Not => pairs.for_each(|(it, other)| *it ^= other),
        }
    }
}

/// The behavior of a bit field on overflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitChange {
    Set(i64),
    Add(i64),
}

/// Neighbouring bits that hold a number, and its change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitField {
    pub offset: u32,
    pub width: u8,
    pub is_signed: bool,
    pub change: Option<(BitChange, Overflow)>,
}

impl BitField {
    /// Returns whether its numbers fit in an `i64`. The other methods need that.
    pub fn is_valid(&self) -> bool {
        (1..=63 + u8::from(self.is_signed)).contains(&self.width)
    }

    /// Returns the bytes that have its bits.
    pub fn bytes(self) -> Range<u64> {
        let start = u64::from(self.offset);
        start / 8..(start + u64::from(self.width)).div_ceil(8)
    }

    /// Returns the number in the lowest bits of another one.
    fn wrapped(self, number: i128) -> i128 {
        let unused = 128 - self.width;
        match self.is_signed {
            true => number << unused >> unused,
            false => number & ((1 << self.width) - 1),
        }
    }

    /// Makes the change in its [`bytes`](Self::bytes). Returns the old number, or the sum, or nothing after an overflow.
    pub fn apply(self, bytes: &mut [u8]) -> Option<i64> {
        let behind = 8 * bytes.len() as u32 - self.offset % 8 - u32::from(self.width);
        let all = bytes
            .iter()
            .fold(0, |all, byte| all << 8 | i128::from(*byte));
        let old = self.wrapped(all >> behind);
        let Some((change, overflow)) = self.change else {
            return Some(old as i64);
        };
        let wanted = match change {
            // Redis takes a negative number for a very large one.
            BitChange::Set(number) if !self.is_signed => number.cast_unsigned().into(),
            BitChange::Set(number) => number.into(),
            BitChange::Add(number) => old + i128::from(number),
        };
        let highest = (1 << (self.width - u8::from(self.is_signed))) - 1;
        let new = match overflow {
            Overflow::Saturate => wanted.clamp(if self.is_signed { !highest } else { 0 }, highest),
            Overflow::Fail if self.wrapped(wanted) != wanted => return None,
            Overflow::Wrap | Overflow::Fail => self.wrapped(wanted),
        };
        let flipped = ((old ^ new) & ((1 << self.width) - 1)) << behind;
        bytes.copy_from_slice(&(all ^ flipped).to_be_bytes()[16 - bytes.len()..]);
        Some(match change {
            BitChange::Set(_) => old,
            BitChange::Add(_) => new,
        } as i64)
    }
}
