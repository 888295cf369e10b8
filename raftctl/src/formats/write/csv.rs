//! A table of keys and values, in which a spreadsheet finds no formula.

use std::{io, sync::LazyLock};

use csv::{QuoteStyle, Terminator, WriterBuilder};
use regex::Regex;

use super::{Pair, Problem, Written, each, name_and_text};
use crate::{formats::cell, output::Failure};

/// A formula after a character at which a spreadsheet may start a cell. One that does not split at commas also
/// ignores the quotes of the second column.
static INNER_FORMULA: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"[;\t\r\n][ "]*[=+\-@]"#).expect("a valid pattern"));

/// Returns the table.
///
/// # Errors
/// If the library fails.
pub(crate) fn write(pairs: &[Pair]) -> Result<Written<String>, Failure> {
    // Protect the start of each cell. A formula further inside a cell only gets a warning.
    let mut misread = Vec::new();
    let rows = each(pairs, |key, value| {
        let (name, text) = name_and_text(key, value)?;
        if name.contains('\0') || text.contains('\0') {
            return Err("it has a zero byte".to_owned());
        }
        if INNER_FORMULA.is_match(name) || INNER_FORMULA.is_match(text) {
            let reason = "a spreadsheet that splits at semicolons or tabs may find a formula in \
                          it; open the file with the comma as its only separator";
            misread.push(Problem::new(key, reason));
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

    Ok(Written {
        content,
        skipped: Vec::new(),
        refused: rows.skipped,
        misread,
    })
}
