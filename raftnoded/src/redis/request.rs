//! Requests: arrays of byte strings, or lines for people who type.
//!
//! The parser keeps its place in a request that arrives in parts, so its work is linear in the bytes.
//! It reserves no memory for bytes that were only announced.

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use raftnoded_base::limits::MAX_ARGUMENTS;

/// A parser keeps memory for this number of arguments.
const FEW_ARGUMENTS: usize = 64;

/// The longest line, as in Redis.
const MAX_LINE: usize = 64 * 1024;

/// A command with its arguments.
pub(crate) type Request = Vec<Bytes>;

/// Why the rest of a connection cannot be understood.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed(pub String);

impl Malformed {
    /// A website can make a browser send any lines in the body of a request. They must not run.
    pub(crate) fn http() -> Self {
        malformed("this is HTTP, not the Redis protocol")
    }
}

fn malformed(reason: impl Into<String>) -> Malformed {
    Malformed(reason.into())
}

/// Splits the bytes of a connection into requests.
pub(crate) struct Parser {
    max_bytes: usize,
    /// The number of arguments that are missing, once the start of the request has arrived.
    missing: Option<usize>,
    arguments: Vec<Range<usize>>,
    /// The end of the part that was parsed.
    position: usize,
}

impl Parser {
    /// Creates a parser that rejects requests with more than `max_bytes`.
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            missing: None,
            arguments: Vec::new(),
            position: 0,
        }
    }

    /// Rejects requests with more than `max_bytes` from now on.
    pub(crate) fn set_limit(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    /// Returns the memory for the request that is incomplete, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.arguments.capacity() * size_of::<Range<usize>>()
    }

    /// Removes a complete request from the start of `input`. Its arguments share the memory.
    pub(crate) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Request>, Malformed> {
        let missing = loop {
            if let Some(missing) = self.missing {
                break missing;
            }
            let Some(line) = self.line(input, "too big inline request")? else {
                return Ok(None);
            };
            let Some(count) = input[line.clone()].strip_prefix(b"*") else {
                let line = input.split_to(self.position).freeze().slice(line);
                self.position = 0;
                if is_http(&line) {
                    return Err(Malformed::http());
                }
                match words(&line)? {
                    words if words.is_empty() => continue,
                    words => return Ok(Some(words)),
                }
            };
            match number(count) {
                Some(count @ 1..=MAX_ARGUMENTS) => {
                    self.missing = usize::try_from(count).ok();
                }
                Some(..=0) => {
                    input.advance(self.position);
                    self.position = 0;
                }
                _ => return Err(malformed("invalid multibulk length")),
            }
        };
        for left in (0..missing).rev() {
            let start = self.position;
            let Some(line) = self.line(input, "too big bulk count string")? else {
                return Ok(None);
            };
            let length = match input[line.clone()].split_first() {
                Some((b'$', length)) => number(length),
                first => {
                    let found = first.map_or(0, |(first, _)| *first).escape_ascii();
                    return Err(malformed(format!("expected '$', got '{found}'")));
                }
            };
            let length = length.and_then(|length| usize::try_from(length).ok());
            let Some(length) = length else {
                return Err(malformed("invalid bulk length"));
            };
            let end = self.position.saturating_add(length);
            if end > self.max_bytes {
                let limit = self.max_bytes;
                return Err(malformed(format!(
                    "invalid bulk length: a command has at most {limit} bytes (--max-value-bytes)"
                )));
            }
            if input.len() < end + 2 {
                // The next call reads the length again.
                self.position = start;
                return Ok(None);
            }
            self.arguments.push(self.position..end);
            self.position = end + 2;
            self.missing = Some(left);
        }

        // The last argument takes over the request, which saves two atomic operations.
        let mut request = input.split_to(self.position).freeze();
        let mut arguments = Vec::with_capacity(self.arguments.len());
        let last = self.arguments.pop().unwrap_or_default();
        arguments.extend(self.arguments.drain(..).map(|range| request.slice(range)));
        request.truncate(last.end);
        request.advance(last.start);
        arguments.push(request);

        self.arguments.shrink_to(FEW_ARGUMENTS);
        (self.missing, self.position) = (None, 0);
        Ok(Some(arguments))
    }

    /// Returns the next line without its end, and moves behind it.
    #[inline]
    fn line(&mut self, input: &[u8], too_long: &str) -> Result<Option<Range<usize>>, Malformed> {
        let rest = &input[self.position..];
        let start = &rest[..rest.len().min(MAX_LINE)];
        let Some(length) = start.iter().position(|byte| *byte == b'\n') else {
            return match rest.len() >= MAX_LINE {
                true => Err(malformed(too_long)),
                false => Ok(None),
            };
        };
        let start = self.position;
        self.position += length + 1;
        let end = start + length;
        let has_return = length > 0 && input[end - 1] == b'\r';
        Ok(Some(start..end - usize::from(has_return)))
    }
}

fn number(digits: &[u8]) -> Option<i64> {
    if let 1..=9 = digits.len()
        && digits.iter().all(u8::is_ascii_digit)
    {
        let add = |sum: i64, digit: &u8| sum * 10 + i64::from(digit - b'0');
        return Some(digits.iter().fold(0, add));
    }
    // `parse` would accept a plus sign.
    let text = str::from_utf8(digits)
        .ok()
        .filter(|it| !it.starts_with('+'));
    text?.parse().ok()
}

/// Returns whether a line is a request line or the `Host` header of HTTP (RFC 9112, section 3).
fn is_http(line: &[u8]) -> bool {
    let words = line.split(u8::is_ascii_whitespace);
    let mut words = words.filter(|word| !word.is_empty());
    let starts = |word: &[u8], start: &[u8]| {
        word.get(..start.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(start))
    };
    match [(); 4].map(|()| words.next()) {
        [Some(first), ..] if starts(first, b"host:") || first.eq_ignore_ascii_case(b"post") => true,
        [
            _,
            _,
            Some([b'H', b'T', b'T', b'P', b'/', b'0'..=b'9', ..]),
            None,
        ] => true,
        _ => false,
    }
}

/// Splits a line into words. Quotes and escapes work as in `redis-cli`.
fn words(line: &Bytes) -> Result<Request, Malformed> {
    let unbalanced = || malformed("unbalanced quotes in request");
    let mut words = Vec::new();
    let mut bytes = line.iter().copied().peekable();

    loop {
        while bytes.next_if(u8::is_ascii_whitespace).is_some() {}
        let Some(first) = bytes.peek().copied() else {
            return Ok(words);
        };

        let mut word = Vec::new();
        if let quote @ (b'"' | b'\'') = first {
            // A quoted word ends at the matching quote.
            bytes.next();
            loop {
                match bytes.next().ok_or_else(unbalanced)? {
                    end if end == quote => break,
                    // Double quotes allow escapes such as `\n` and `\x41`.
                    b'\\' if quote == b'"' => {
                        let escaped = bytes.next().ok_or_else(unbalanced)?;
                        word.push(match escaped {
                            b'n' => b'\n',
                            b'r' => b'\r',
                            b't' => b'\t',
                            b'a' => 7,
                            b'b' => 8,
                            b'x' => {
                                // Without two hexadecimal digits, `\x` stands for the letter, as in Redis.
                                let mut ahead = bytes.clone();
                                let digits = [ahead.next(), ahead.next()].map(|digit| {
                                    char::from(digit.unwrap_or_default()).to_digit(16)
                                });
                                if let [Some(high), Some(low)] = digits {
                                    bytes = ahead;
                                    u8::try_from(high * 16 + low).unwrap_or_default()
                                } else {
                                    b'x'
                                }
                            }
                            other => other,
                        });
                    }
                    // Within single quotes, only the quote itself can be escaped.
                    b'\\' if bytes.next_if_eq(&b'\'').is_some() => word.push(b'\''),
                    byte => word.push(byte),
                }
            }

            // The closing quote must end the word.
            if bytes.peek().is_some_and(|next| !next.is_ascii_whitespace()) {
                return Err(unbalanced());
            }
        } else {
            while let Some(byte) = bytes.next_if(|byte| !byte.is_ascii_whitespace()) {
                word.push(byte);
            }
        }

        words.push(word.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses bytes that arrive in parts of some length.
    fn parse(bytes: &[u8], part: usize) -> Result<Vec<Request>, Malformed> {
        let (mut parser, mut input) = (Parser::new(100), BytesMut::new());
        let mut requests = Vec::new();
        for part in bytes.chunks(part) {
            input.extend_from_slice(part);
            while let Some(request) = parser.next(&mut input)? {
                requests.push(request);
            }
        }
        Ok(requests)
    }

    #[test]
    fn requests_are_read_in_parts_of_any_length() {
        let bytes = b"*2\r\n$3\r\nGET\r\n$4\r\n\r\n*1\r\n*0\r\nset \"a\\x41\\n\" 'b c'\r\n\r\n*1\r\n$0\r\n\r\n";
        let expected: [&[&[u8]]; 3] = [&[b"GET", b"\r\n*1"], &[b"set", b"aA\n", b"b c"], &[b""]];
        for part in 1..=bytes.len() {
            assert_eq!(parse(bytes, part).unwrap(), expected, "{part}");
        }

        let letters = parse(b"\"\\xZZ\" \"\\x4\" \"\\x\"\r\n", 3).unwrap();
        assert_eq!(letters.concat(), ["xZZ", "x4", "x"]);
    }

    #[test]
    fn http_is_not_taken_for_commands() {
        for line in [
            "PUT http://localhost/v1/kv/default/k HTTP/1.1",
            "GET /it's HTTP/1.0",
            "DEL k HTTP/1.1",
            "PRI * HTTP/2.0",
            "post /",
            "Host: localhost",
            "host:localhost",
        ] {
            let found = parse(format!("{line}\r\nFLUSHALL\r\n").as_bytes(), 7);
            assert_eq!(found, Err(Malformed::http()), "{line}");
        }
        for line in ["GET /index.html", "SET k 'HTTP/1.1'", "GET host:1"] {
            let found = parse(format!("{line}\r\n").as_bytes(), 7);
            assert_eq!(found.map(|requests| requests.len()), Ok(1), "{line}");
        }
    }

    #[test]
    fn malformed_requests_are_rejected_before_they_take_memory() {
        for (bytes, reason) in [
            ("*x\r\n", "invalid multibulk length"),
            ("*1048577\r\n", "invalid multibulk length"),
            ("*99999999999999999999\r\n", "invalid multibulk length"),
            ("*1\r\n:1\r\n", "expected '$', got ':'"),
            ("*1\r\n$-1\r\n", "invalid bulk length"),
            (
                "*1\r\n$101\r\n",
                "invalid bulk length: a command has at most 100 bytes (--max-value-bytes)",
            ),
            ("*2\r\n$60\r\n", ""),
            ("a 'b\r\n", "unbalanced quotes in request"),
        ] {
            let found = parse(bytes.as_bytes(), 3);
            let expected = match reason {
                "" => Ok(Vec::new()),
                reason => Err(malformed(reason)),
            };
            assert_eq!(found, expected, "{bytes}");
        }
        let endless = vec![b'a'; MAX_LINE + 1];
        assert!(parse(&endless, 1000).is_err());
    }
}
