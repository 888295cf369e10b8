//! Rejects text after the closing quote of a cell. The parser would read `"a" b` as `a b`.

use std::io::{self, Read};

#[derive(Clone, Copy)]
enum Place {
    CellStart,
    Unquoted,
    Quoted,
    /// After a quote in a quoted cell. Another one makes it an escape.
    AfterQuote,
    /// After a closing quote and spaces, which may align the columns.
    Padding,
}

/// Passes a table through, and fails at the first cell that continues after its closing quote.
pub(super) struct StrictQuotes<R> {
    input: R,
    delimiter: u8,
    place: Place,
}

impl<R> StrictQuotes<R> {
    pub(super) fn new(input: R, delimiter: u8) -> Self {
        Self {
            input,
            delimiter,
            place: Place::CellStart,
        }
    }
}

impl<R: Read> Read for StrictQuotes<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        for &byte in &buffer[..length] {
            let ends_cell = byte == self.delimiter || matches!(byte, b'\n' | b'\r');
            self.place = match (self.place, byte) {
                (Place::Quoted, b'"') => Place::AfterQuote,
                (Place::Quoted, _) | (Place::CellStart | Place::AfterQuote, b'"') => Place::Quoted,
                _ if ends_cell => Place::CellStart,
                (Place::AfterQuote | Place::Padding, b' ') => Place::Padding,
                (Place::AfterQuote | Place::Padding, _) => {
                    return Err(io::Error::other(
                        "text follows a closing quote; put the whole cell in quotes, and double those in it",
                    ));
                }
                (Place::CellStart | Place::Unquoted, _) => Place::Unquoted,
            };
        }
        Ok(length)
    }
}
