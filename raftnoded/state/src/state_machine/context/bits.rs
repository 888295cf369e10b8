//! Reads a value in either of its forms: in one piece, or in the blocks of a bitmap.

use std::ops::{Bound, Range};

use bytes::Bytes;
use common::{
    protocol::{Answer, BITMAP_BLOCK_BYTES, BitField, BitLookup, BitSpan, Fault},
    types::{Element, Entry, ValueType},
};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{MAX_BITMAP_READ, SEARCH_WORK};

use super::{
    elements::{Elements, State},
    meter::{Meter, check_limit, check_reply},
};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{collection, entry::Found, globals::level, record::scan};
use crate::state_machine::refusal::StoreError;

/// Returns the start of the block that has a position.
pub(crate) fn block_of(position: u64) -> u64 {
    position - position % BITMAP_BLOCK_BYTES
}

#[derive(Clone, Copy)]
pub(crate) enum Bits<'a> {
    Missing,
    Value(&'a [u8]),
    Blocks(Elements<'a>),
}

impl<'a> Bits<'a> {
    pub(crate) fn of(state: State<'a>, found: Option<&'a Found>) -> Result<Self, Fault> {
        let Some(found) = found else {
            return Ok(Self::Missing);
        };
        match found.bitmap() {
            Some(&record) => Ok(Self::Blocks(Elements { state, record })),
            None if found.parts_id().is_some() => Err(Fault::WrongKind),
            None => Ok(Self::Value(found.stored_value())),
        }
    }

    pub(crate) fn blocks(
        reader: &'a dyn Reader,
        meter: &'a Meter,
        record: collection::Record,
    ) -> Self {
        let state = State::new(reader, 0, meter);
        Self::Blocks(Elements { state, record })
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Missing => 0,
            Self::Value(value) => value.len() as u64,
            Self::Blocks(blocks) => blocks.record.counters.added,
        }
    }

    /// Passes the stored bytes of a range to `visit` with their position, a block at a time, while that returns true.
    ///
    /// The size of a bitmap is limited, so the work is counted but never refused.
    pub(crate) fn visit(
        &self,
        range: Range<u64>,
        mut visit: impl FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), EngineError> {
        let (first, end) = (block_of(range.start), range.end.min(self.len()));

        // `clip` passes on the part of a block that is in the range, if there is one. It returns whether to continue.
        let mut clip = |start: u64, block: &[u8]| {
            let (from, to) = (start.max(range.start), end.min(start + block.len() as u64));
            from >= to || visit(from, &block[(from - start) as usize..(to - start) as usize])
        };

        match self {
            _ if first >= end => {}
            Self::Missing => {}
            Self::Value(value) => {
                let blocks =
                    value[first as usize..end as usize].chunks(BITMAP_BLOCK_BYTES as usize);
                (0..)
                    .zip(blocks)
                    .all(|(number, block)| clip(first + number * BITMAP_BLOCK_BYTES, block));
            }

            Self::Blocks(Elements { state, record }) => {
                state.meter.add(SEARCH_WORK);
                let place = record.block(first);
                // Get a single block with a lookup, which costs less than a scan.
                let blocks = match end - first <= BITMAP_BLOCK_BYTES {
                    true => Box::new(
                        state
                            .reader
                            .get(&place)?
                            .map(|stored| Ok((place, stored)))
                            .into_iter(),
                    ),
                    false => scan(
                        state.reader,
                        (Bound::Included(place), Bound::Excluded(record.block(end))),
                        false,
                    ),
                };

                for found in blocks {
                    let (place, stored) = found?;
                    state.meter.add(BITMAP_BLOCK_BYTES);
                    if !clip(
                        collection::edge(&place) as u64,
                        collection::borrow_value(&place, &stored)?,
                    ) {
                        break;
                    }
                }
            }
        }

        Ok(())
    }

    /// Returns a range of bytes. Those behind the end are 0.
    pub(crate) fn read(&self, range: Range<u64>) -> Result<Vec<u8>, EngineError> {
        let mut all = vec![0; (range.end - range.start) as usize];
        self.visit(range.clone(), |at, bytes| {
            all[(at - range.start) as usize..][..bytes.len()].copy_from_slice(bytes);
            true
        })?;
        Ok(all)
    }

    fn count(&self, bits: Range<u64>) -> Result<u64, EngineError> {
        let (mut ones, last) = (0, bits.end / 8);
        self.visit(bits.start / 8..bits.end.div_ceil(8), |at, bytes| {
            let mut own: u32 = bytes.iter().map(|byte| byte.count_ones()).sum();
            if at == bits.start / 8 {
                own -= (bytes[0] & !(u8::MAX >> (bits.start % 8))).count_ones();
            }
            if let Some(byte) = bytes.get((last - at) as usize) {
                own -= (byte << (bits.end % 8)).count_ones();
            }
            ones += u64::from(own);
            true
        })?;
        Ok(ones)
    }

    /// Returns the position of the first such bit.
    fn find(&self, wanted: bool, bits: Range<u64>) -> Result<Option<u64>, EngineError> {
        let (mut found, mut next) = (None, bits.start);
        self.visit(bits.start / 8..bits.end.div_ceil(8), |at, bytes| {
            // A gap has only zeros.
            if !wanted && at * 8 > next {
                return false;
            }
            found = (at..).zip(bytes).find_map(|(at, byte)| {
                let own = if wanted { *byte } else { !byte }
                    & u8::MAX >> bits.start.saturating_sub(at * 8);
                (own != 0).then(|| at * 8 + u64::from(own.leading_zeros()))
            });
            next = (at + bytes.len() as u64) * 8;
            found.is_none()
        })?;
        Ok(found
            .or((!wanted).then_some(next))
            .filter(|at| *at < bits.end))
    }

    pub(crate) fn look_up(&self, lookup: &BitLookup) -> Result<Answer, StoreError> {
        let within = |span: BitSpan| {
            if span.is_reversed() {
                0..0
            } else {
                span.bits(self.len())
            }
        };

        Ok(match *lookup {
            BitLookup::Length => Answer::Number(self.len().cast_signed()),
            BitLookup::Bytes(span) => {
                let Range { start, end } = within(span);
                check_limit((end - start) / 8, MAX_BITMAP_READ)?;
                Answer::Elements(vec![Element::Plain(self.read(start / 8..end / 8)?.into())])
            }
            BitLookup::Fields(ref fields) if fields.iter().all(BitField::is_valid) => {
                // A read ignores the change of a field.
                let read = |it: &BitField| {
                    Ok(BitField {
                        change: None,
                        ..*it
                    }
                    .apply(&mut self.read(it.bytes())?))
                };
                Answer::Fields(
                    fields
                        .iter()
                        .map(read)
                        .collect::<Result<_, EngineError>>()?,
                )
            }
            BitLookup::Fields(_) => return Err(Fault::Unsupported.into()),
            BitLookup::Count(span) => Answer::Number(self.count(within(span))?.cast_signed()),
            // A missing key counts as zeros: the first 0 is at position 0, and there is no 1.
            BitLookup::Find(wanted, _) if matches!(self, Self::Missing) => {
                Answer::Number(-i64::from(wanted))
            }
            BitLookup::Find(wanted, span) => {
                let bits = span.bits(self.len());
                // Without an end, the zeros behind the value count. So a search for 0 then finds the first of them.
                let behind =
                    (!wanted && span.last.is_none() && !bits.is_empty()).then_some(bits.end);
                Answer::Number(
                    self.find(wanted, bits)?
                        .or(behind)
                        .map_or(-1, u64::cast_signed),
                )
            }
        })
    }
}

/// Returns the value of a bitmap of at most `limit` bytes.
#[inline]
fn value_of(
    reader: &dyn Reader,
    found: &Found,
    limit: u64,
) -> Result<Option<Vec<u8>>, EngineError> {
    let bitmap = found.bitmap().filter(|it| it.counters.added <= limit);
    bitmap
        .map(|&it| Bits::blocks(reader, &Meter::default(), it).read(0..it.counters.added))
        .transpose()
}

/// Returns up to `limit` bytes from the start of a [short bitmap](raftnoded_base::limits::SHORT_BITMAP), if the entry is one.
#[inline]
pub(crate) fn start_of(
    reader: &dyn Reader,
    found: &Found,
    limit: u64,
) -> Result<Option<Vec<u8>>, EngineError> {
    let Some(&bitmap) = found.short_bitmap() else {
        return Ok(None);
    };
    let meter = Meter::default();
    let bits = Bits::blocks(reader, &meter, bitmap);
    bits.read(0..bits.len().min(limit)).map(Some)
}

/// Returns a short bitmap as if it had a value, and any other entry as it is.
pub(crate) fn joined(reader: &dyn Reader, found: Found) -> Result<Found, EngineError> {
    Ok(start_of(reader, &found, MAX_BITMAP_READ)?
        .map(|value| found.with_value(&value))
        .unwrap_or(found))
}

/// Returns whether an entry is a bitmap that all commands take as a value.
#[inline]
pub(crate) fn is_value(reader: &dyn Reader, found: &Found) -> Result<bool, EngineError> {
    Ok(found.short_bitmap().is_some() && Feature::BitmapValues.at_level(level(reader)?))
}

/// Returns the type of the value of an entry. A bitmap is a string.
pub(crate) fn value_type(
    reader: &dyn Reader,
    found: &Found,
) -> Result<Option<ValueType>, EngineError> {
    if !is_value(reader, found)? {
        return Ok(found.head.value_type);
    }
    // The first byte after any spaces decides.
    let mut start = start_of(reader, found, BITMAP_BLOCK_BYTES)?.unwrap_or_default();
    if start.trim_ascii_start().is_empty() {
        start = start_of(reader, found, MAX_BITMAP_READ)?.unwrap_or_default();
    }
    Ok(ValueType::of_string(&start))
}

/// Returns a bitmap with its value, unless that is too long for a read.
#[inline]
pub(crate) fn entry(
    reader: &dyn Reader,
    found: &Found,
    key: &Bytes,
    now: u64,
) -> Result<Option<Entry>, EngineError> {
    Ok(
        value_of(reader, found, MAX_BITMAP_READ)?.map(|value| Entry {
            size: value.len() as u64,
            value: value.into(),
            ..found.entry(key.clone(), true, now)
        }),
    )
}

/// Returns an entry with its value, for the reply to a command.
///
/// # Errors
/// If it has no value, or is a bitmap that no reply can hold.
pub(crate) fn returned(
    reader: &dyn Reader,
    found: &Found,
    (namespace, key): (&str, &Bytes),
    now: u64,
) -> Result<Entry, StoreError> {
    check_reply(found.bitmap().map_or(0, |it| it.counters.added))?;
    if let Some(bitmap) = entry(reader, found, key, now)? {
        return Ok(bitmap);
    }
    found.value(namespace, key)?;
    Ok(found.entry(key.clone(), false, now))
}
