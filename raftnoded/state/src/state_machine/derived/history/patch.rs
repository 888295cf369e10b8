//! The past contents of [short bitmaps](raftnoded_base::limits::SHORT_BITMAP).
//!
//! A change of some bits records only the bytes that it overwrites. A reader starts from the current bitmap, and takes
//! those changes back. Any other change ends the chain, so it records all blocks. Each [patch](record::patch) needs
//! only later ones, and trimming never removes those first. Events have the same patches.

use common::{transport::Appender, types::ValueType};
use raftnoded_base::engine::{EngineError, Reader, Slice};

use crate::state_machine::context::{bits::Bits, meter::Meter};
use crate::state_machine::layout::{
    collection::Record,
    keys::Key,
    record::{self, EntryHead},
};

/// Appends the former bytes at a position. Where spans overlap, the first one counts.
pub(crate) fn add_span(spans: &mut Vec<u8>, start: u64, bytes: &[u8]) {
    postcard::serialize_with_flavor(&(start, bytes.len()), Appender(spans))
        .expect("numbers always fit in a vector");
    spans.extend_from_slice(bytes);
}

/// Returns a patch with all blocks of a bitmap, as they were before some spans were `overwritten`.
pub(crate) fn whole(
    reader: &dyn Reader,
    head: &EntryHead,
    bitmap: Record,
    overwritten: &[u8],
) -> Result<Slice, EngineError> {
    let (mut spans, meter) = (overwritten.to_vec(), Meter::default());
    let bits = Bits::blocks(reader, &meter, bitmap);
    bits.visit(0..bits.len(), |start, bytes| {
        add_span(&mut spans, start, bytes);
        true
    })?;
    Ok(record::patch(head, bits.len(), true, &spans))
}

/// Writes spans into a value, as far as it reaches.
pub(crate) fn apply(key: Key<'_>, mut spans: &[u8], value: &mut [u8]) -> Result<(), EngineError> {
    let mut all = Vec::<(usize, &[u8])>::new();
    while !spans.is_empty() {
        let span;
        (span, spans) = postcard::take_from_bytes(spans)
            .map_err(|error| record::corrupt(key, error.to_string()))?;
        all.push(span);
    }
    for (start, bytes) in all.into_iter().rev() {
        let rest = value.get_mut(start..).unwrap_or_default();
        let length = rest.len().min(bytes.len());
        rest[..length].copy_from_slice(&bytes[..length]);
    }
    Ok(())
}

/// Returns the entry that a patch stands for. It is [brief](record::brief) if its value is unknown.
pub(crate) fn entry(
    key: Key<'_>,
    patch: &[u8],
    value: Option<&[u8]>,
) -> Result<Slice, EngineError> {
    let Some(value) = value else {
        return record::brief(key, patch);
    };
    let head = EntryHead {
        sketch: None,
        value_type: ValueType::of_string(value),
        ..record::decode_entry(key, patch)?.0
    };
    Ok(record::encode_entry(&head, value))
}
