//! Lines that end with LF, CRLF or CR.

/// Returns the first line, and the text after its end.
pub(super) fn split(text: &str) -> (&str, &str) {
    let (line, rest) = text.split_at(text.find(['\n', '\r']).unwrap_or(text.len()));
    let after = rest.strip_prefix("\r\n").or(rest.get(1..));
    (line, after.unwrap_or_default())
}

/// Returns each line with its number.
pub(super) fn numbered(mut text: &str) -> impl Iterator<Item = (u64, &str)> {
    (1..).map_while(move |number| {
        let line;
        (line, text) = (!text.is_empty()).then(|| split(text))?;
        Some((number, line))
    })
}

/// Returns the number of line ends.
pub(super) fn ends(text: &str) -> u64 {
    let mut previous = 0;
    let is_end = |byte: &u8| {
        let follows_return = std::mem::replace(&mut previous, *byte) == b'\r';
        *byte == b'\r' || *byte == b'\n' && !follows_return
    };
    text.bytes().filter(is_end).count() as u64
}
