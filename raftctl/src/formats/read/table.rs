//! CSV and TSV. The header names the columns, and shows the delimiter.

use std::io::{self, BufRead, Read};

use csv::{ErrorKind, ReaderBuilder, StringRecord, Trim};

use super::{
    Sink, check_mark, detect::HEAD_BYTES, excerpt, invalid, lines, meter::Meter,
    quotes::StrictQuotes, record::lifetime, unreadable,
};
use crate::{
    formats::{Item, cell},
    output::{Failure, error::reason},
};

/// The number of lines in which the header is expected. A title may come first.
const MAX_HEADER_LINE: usize = 20;

struct Header {
    /// The number of bytes up to the end of the header.
    end: usize,
    delimiter: u8,
    /// The names of the columns in lower case.
    names: Vec<String>,
    key: usize,
    value: usize,
    /// Whether spaces align the columns.
    is_padded: bool,
    /// Whether `raftctl export` has written the file.
    is_own: bool,
}

impl Header {
    fn find(head: &[u8]) -> Option<Self> {
        let mut end = 0;
        let head = &head[..head.len().min(HEAD_BYTES)];
        let lines = head.split_inclusive(|byte| matches!(byte, b'\n' | b'\r'));
        let lines = lines.map(|line| {
            end += line.len();
            (line, end)
        });
        let lines = lines.filter(|(line, _)| !line.trim_ascii().is_empty());
        lines.take(MAX_HEADER_LINE).find_map(|(line, end)| {
            let mut delimiters = b",;\t|".iter();
            delimiters.find_map(|delimiter| Self::parse(line, *delimiter, end))
        })
    }

    /// Returns whether a row that is a header, as in joined files, has the same columns.
    fn is_repeated_by(&self, row: &StringRecord) -> Option<bool> {
        let cells = || row.iter().map(str::trim);
        let has = |name: &str| cells().any(|it| it.eq_ignore_ascii_case(name));
        let is_header =
            has("value") && has(&self.names[self.key]) && (!self.is_own || has(cell::HEADER[2]));
        is_header.then(|| {
            cells()
                .map(str::to_lowercase)
                .eq(self.names.iter().cloned())
        })
    }

    fn parse(line: &[u8], delimiter: u8, end: usize) -> Option<Self> {
        let record = parser(delimiter).from_reader(line).into_records().next()?;
        let record = record.ok()?;
        let names: Vec<_> = record.iter().map(|it| it.trim().to_lowercase()).collect();
        let column = |wanted| names.iter().position(|name| name == wanted);
        let is_own = names
            .iter()
            .any(|name| name.replace([' ', '-'], "_") == cell::HEADER[2]);
        Some(Self {
            is_own,
            key: column("key").or(column("name"))?,
            value: column("value")?,
            is_padded: !is_own && record.iter().any(|name| name.starts_with(' ')),
            end,
            delimiter,
            names,
        })
    }
}

fn parser(delimiter: u8) -> ReaderBuilder {
    let mut parser = ReaderBuilder::new();
    parser
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true);
    parser
}

/// Returns the line that could be a header.
pub(super) fn header_line(head: &[u8]) -> Option<&[u8]> {
    let start = head[..Header::find(head)?.end].trim_ascii_end();
    start.rsplit(|byte| matches!(byte, b'\n' | b'\r')).next()
}

/// Reads `input`, which starts with `head`.
pub(super) fn read(head: &[u8], input: impl BufRead, sink: &mut Sink) -> Result<(), Failure> {
    if head.trim_ascii().is_empty() {
        return Ok(());
    }
    let header = Header::find(head).ok_or_else(|| {
        invalid(1, "no header names the columns `key` and `value`")
            .with_hint("add a first line such as: key,value")
    })?;
    let column = |wanted| header.names.iter().position(|name| name == wanted);
    let (millis, ttl) = (column("ttl_ms"), column("ttl"));
    let used = [Some(header.key), Some(header.value), millis, ttl];

    for name in used.iter().flatten().map(|column| &header.names[*column]) {
        if header.names.iter().filter(|it| *it == name).count() > 1 {
            let before = String::from_utf8_lossy(head[..header.end].trim_ascii_end());
            let message = format!("the column `{name}` comes twice");
            return Err(invalid(lines::ends(&before) + 1, message));
        }
    }

    let meter = Meter::default();
    // With a final line end, only an open quote makes a row reach the end of the input.
    let mut input = meter.wrap(input.chain(&b"\n"[..]));
    let skipped = io::copy(&mut (&mut input).take(header.end as u64), &mut io::sink());
    skipped.map_err(|error| unreadable(&error))?;
    let trim = match header.is_padded {
        true => Trim::All,
        false => Trim::None,
    };
    // The parser would drop a byte order mark at the start of the first key.
    let input = StrictQuotes::new((&b"\n"[..]).chain(input), header.delimiter);
    let mut rows = parser(header.delimiter).trim(trim).from_reader(input);
    let failure = |error: csv::Error| match error.kind() {
        ErrorKind::Io(error) => invalid(meter.line(), reason(error)),
        _ => invalid(meter.line(), "not UTF-8; save the file in that encoding"),
    };
    let mut row = StringRecord::new();
    while rows.read_record(&mut row).map_err(failure)? {
        meter.start_record();
        let line_ends = lines::ends(row.as_slice());
        let line = meter.line() + u64::from(meter.has_ended()) - line_ends;
        if meter.has_ended() {
            return Err(invalid(line, "the closing quote is missing"));
        }
        // In an export, a key may consist of spaces.
        let is_exact = header.is_own && row.len() > 1 && !row.as_slice().is_empty();
        if !is_exact && row.as_slice().trim().is_empty() {
            continue;
        }
        if !header.is_own {
            check_mark(row.as_slice().as_bytes(), line, sink)?;
        }
        match header.is_repeated_by(&row) {
            Some(true) => continue,
            Some(false) => {
                return Err(invalid(line, "another header starts here")
                    .with_hint("import each table separately"));
            }
            None => {}
        }
        // A quote after a space does not open a quoted cell.
        if header.is_padded && row.iter().any(|cell| cell.starts_with('"')) {
            return Err(invalid(line, "remove the space before the opening quote"));
        }
        for (index, cell) in row.iter().enumerate() {
            match header.names.get(index) {
                _ if cell.is_empty() || used.contains(&Some(index)) => {}
                // People keep remarks beside the values in a spreadsheet.
                Some(name) => sink.warn_of(
                    "column",
                    format!("the unknown column {} is ignored", excerpt(name)),
                ),
                None => {
                    let message = "the row is longer than the header; put the value in quotes";
                    return Err(invalid(line, message));
                }
            }
        }
        let key = row.get(header.key).filter(|key| !key.is_empty());
        let (Some(key), Some(value)) = (key, row.get(header.value)) else {
            return Err(invalid(line, "the row lacks a key or a value"));
        };
        let (key, value) = match header.is_own {
            true => (cell::unprotect(key), cell::unprotect(value)),
            false => (key, value),
        };
        let cell = |column: Option<usize>| row.get(column?);
        sink.item(Item {
            lifetime: lifetime(cell(millis), cell(ttl)).map_err(|it| invalid(line, it))?,
            ..Item::new(line, key.to_owned(), value.to_owned())
        })?;
    }
    Ok(())
}
