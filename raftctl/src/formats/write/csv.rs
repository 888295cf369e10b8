//! A table of keys and values, in which a spreadsheet finds no formula.

use csv::{QuoteStyle, Terminator, WriterBuilder};

use super::{Pair, Written, each, name_and_text};
use crate::formats::cell;

/// Returns the table.
pub(crate) fn write(pairs: &[Pair]) -> Written<String> {
    let rows = each(pairs, |key, value| {
        let (name, text) = name_and_text(key, value)?;
        if name.contains('\0') || text.contains('\0') {
            return Err("it has a zero byte".to_owned());
        }

        // The empty third cell belongs to the last column of the header, which marks the file as protected.
        Ok([cell::protect(name), cell::protect(text), "".into()])
    });

    let mut writer = WriterBuilder::new()
        .quote_style(QuoteStyle::Always)
        .terminator(Terminator::CRLF)
        .from_writer(format!("{}\r\n", cell::HEADER.join(",")).into_bytes());
    for row in &rows.content {
        let cells = row.iter().map(|cell| cell.as_bytes());
        writer.write_record(cells).expect("a vector takes any row");
    }

    let bytes = writer.into_inner().expect("a vector takes any row");
    rows.map(|_| String::from_utf8(bytes).expect("all cells are text"))
}
