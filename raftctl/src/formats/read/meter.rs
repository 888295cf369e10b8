//! Gives a streaming parser line numbers and a size limit.

use std::{
    cell::Cell,
    io::{self, BufRead, Read},
};

use crate::formats::MAX_RECORD_BYTES;

/// The position of a parser that owns its input.
#[derive(Default)]
pub(super) struct Meter {
    /// The number of line ends before the last byte.
    lines: Cell<u64>,
    last_byte: Cell<u8>,
    /// The size of the current record.
    bytes: Cell<usize>,
    has_ended: Cell<bool>,
}

impl Meter {
    /// Returns a reader that yields at most one line at a time, so a parser cannot read ahead.
    pub(super) fn wrap(&self, input: impl BufRead) -> impl Read {
        Metered { meter: self, input }
    }

    /// Returns the line of the last byte.
    pub(super) fn line(&self) -> u64 {
        self.lines.get() + 1
    }

    /// Whether the parser tried to read past the end.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.get()
    }

    /// Renews the size limit.
    pub(super) fn start_record(&self) {
        self.bytes.set(0);
    }
}

struct Metered<'a, R> {
    meter: &'a Meter,
    input: R,
}

impl<R: BufRead> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let meter = self.meter;
        if meter.bytes.get() > MAX_RECORD_BYTES {
            let most = MAX_RECORD_BYTES >> 20;
            let message = format!("an entry is larger than {most} MiB");
            return Err(io::Error::other(message));
        }
        let available = self.input.fill_buf()?;
        meter.has_ended.set(available.is_empty());
        let available = &available[..available.len().min(buffer.len())];
        let end = available
            .iter()
            .position(|byte| matches!(byte, b'\n' | b'\r'));
        let length = end.map_or(available.len(), |end| end + 1);
        buffer[..length].copy_from_slice(&available[..length]);
        self.input.consume(length);
        if let Some(last) = buffer[..length].last() {
            let starts_line = match meter.last_byte.replace(*last) {
                b'\r' => buffer[0] != b'\n',
                previous => previous == b'\n',
            };
            meter.lines.set(meter.lines.get() + u64::from(starts_line));
        }
        meter.bytes.set(meter.bytes.get() + length);
        Ok(length)
    }
}
