//! A table of keys and values, in which a spreadsheet finds no formula.

use std::io;

use csv::{QuoteStyle, Terminator, WriterBuilder};

use super::{Pair, Written, each, name_and_text};
use crate::{formats::cell, output::Failure};

/// Returns the table.
///
/// # Errors
/// If the library fails.
pub(crate) fn write(pairs: &[Pair]) -> Result<Written<String>, Failure> {
    let rows = each(pairs, |key, value| {
        let (name, text) = name_and_text(key, value)?;
        if name.contains('\0') || text.contains('\0') {
            return Err("it has a zero byte".to_owned());
        }

        // The empty third cell belongs to the last column of the header, which marks the file as protected.
        Ok([cell::protect(name), cell::protect(text), "".into()])
    });

    let table = || {
        let mut writer = WriterBuilder::new()
            .quote_style(QuoteStyle::Always)
            .terminator(Terminator::CRLF)
            .from_writer(format!("{}\r\n", cell::HEADER.join(",")).into_bytes());
        for row in &rows.content {
            writer.write_record(row.iter().map(|cell| cell.as_bytes()))?;
        }
        let bytes = writer.into_inner().map_err(|error| error.into_error())?;
        String::from_utf8(bytes).map_err(io::Error::other)
    };
    let content = table().map_err(|error| Failure::io("cannot write the table", &error))?;

    Ok(rows.map(|_| content))
}
