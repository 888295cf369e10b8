//! Rejects text after the closing quote of a cell, and a row with too many cells.
//!
//! The parser would read `"a" b` as `a b`, and it takes 8 bytes for each empty cell.

use std::io::{self, Read};

/// The maximum number of cells in a row, as in a spreadsheet.
const MAX_CELLS: usize = 16_384;

#[derive(Clone, Copy)]
enum ScanState {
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
    state: ScanState,
    /// The number of complete cells in the current row.
    cells: usize,
}

impl<R> StrictQuotes<R> {
    pub(super) fn new(input: R, delimiter: u8) -> Self {
        Self {
            input,
            delimiter,
            state: ScanState::CellStart,
            cells: 0,
        }
    }
}

impl<R: Read> Read for StrictQuotes<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        for &byte in &buffer[..length] {
            let ends_cell = byte == self.delimiter || matches!(byte, b'\n' | b'\r');
            self.state = match (self.state, byte) {
                (ScanState::Quoted, b'"') => ScanState::AfterQuote,
                (ScanState::Quoted, _) | (ScanState::CellStart | ScanState::AfterQuote, b'"') => {
                    ScanState::Quoted
                }
                _ if ends_cell => {
                    self.cells = if byte == self.delimiter {
                        self.cells + 1
                    } else {
                        0
                    };
                    if self.cells == MAX_CELLS {
                        let message = format!("the row exceeds the limit of {MAX_CELLS} cells");
                        return Err(io::Error::other(message));
                    }
                    ScanState::CellStart
                }
                (ScanState::AfterQuote | ScanState::Padding, b' ') => ScanState::Padding,
                (ScanState::AfterQuote | ScanState::Padding, _) => {
                    return Err(io::Error::other(
                        "text follows a closing quote; put the whole cell in quotes, and double those in it",
                    ));
                }
                (ScanState::CellStart | ScanState::Unquoted, _) => ScanState::Unquoted,
            };
        }
        Ok(length)
    }
}
