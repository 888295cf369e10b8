//! Keeps a spreadsheet from running a cell of CSV as a formula.
//!
//! An apostrophe in front of the cell does that. In the files of other programs, it belongs to the value. So only
//! a file with [`HEADER`] loses it on import.

use std::borrow::Cow;

/// The header of a file with protected cells. Its last column is empty, and a spreadsheet keeps it.
pub(crate) const HEADER: [&str; 3] = ["key", "value", "raftnode_csv_1"];

/// Returns the cell for a text.
pub(crate) fn protect(text: &str) -> Cow<'_, str> {
    match needs_apostrophe(text) {
        true => format!("'{text}").into(),
        false => text.into(),
    }
}

/// Returns the text of a cell from [`protect`].
pub(crate) fn unprotect(cell: &str) -> &str {
    let text = cell.strip_prefix('\'');
    text.filter(|text| needs_apostrophe(text)).unwrap_or(cell)
}

/// Whether a text starts a formula, or looks like a protected one.
fn needs_apostrophe(text: &str) -> bool {
    let start = text.trim_start_matches('\'').trim_start_matches(' ');
    start.starts_with(['=', '+', '-', '@', '\t', '\r', '\n'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_formula_gets_an_apostrophe_and_loses_it_again() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            ("  @a", "'  @a"),
            ("'-1", "''-1"),
            ("\tx", "'\tx"),
            ("'a", "'a"),
            ("a=1", "a=1"),
            ("", ""),
        ] {
            assert_eq!((&*protect(text), unprotect(cell)), (cell, text));
        }
    }
}
