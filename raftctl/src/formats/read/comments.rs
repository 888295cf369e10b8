//! Removes the comments and trailing commas from JSON, and keeps its lines.
//!
//! `jsonc-parser` needs the whole text in memory. `json-strip-comments` misses a comma at the end of a buffer.

use std::io::{self, BufRead, Read};

/// The maximum number of blanks after a comma that may still be a trailing one.
const MAX_BLANKS: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanState {
    Outside,
    String,
    Escape,
    Slash,
    LineComment,
    BlockComment,
    /// After `*` in a block comment.
    Star,
}

pub(super) struct WithoutComments<R> {
    input: R,
    filter: Filter,
    /// The number of bytes of the output that were read.
    position: usize,
}

struct Filter {
    state: ScanState,
    output: Vec<u8>,
    /// A comma and the blanks after it. The next token decides whether it stays.
    held: Vec<u8>,
    follows_value: bool,
    line: u64,
    comment_line: u64,
}

impl<R> WithoutComments<R> {
    pub(super) fn new(input: R) -> Self {
        let filter = Filter {
            state: ScanState::Outside,
            output: Vec::new(),
            held: Vec::new(),
            follows_value: false,
            line: 1,
            comment_line: 0,
        };
        Self {
            input,
            filter,
            position: 0,
        }
    }
}

impl Filter {
    fn push(&mut self, byte: u8) {
        let is_line_end = matches!(byte, b'\n' | b'\r');
        self.line += u64::from(byte == b'\n');
        self.state = match (self.state, byte) {
            (ScanState::String | ScanState::Escape, _) => {
                self.output.push(byte);
                match (self.state, byte) {
                    (ScanState::String, b'"') => ScanState::Outside,
                    (ScanState::String, b'\\') => ScanState::Escape,
                    _ => ScanState::String,
                }
            }
            (ScanState::Outside, b'/') => ScanState::Slash,
            (ScanState::Outside, b' ' | b'\t' | b'\n' | b'\r') => {
                self.blank(byte, ScanState::Outside)
            }
            (ScanState::Outside, _) => self.token(byte),
            (ScanState::Slash, b'/') => ScanState::LineComment,
            (ScanState::Slash, b'*') => {
                self.comment_line = self.line;
                self.blank(b' ', ScanState::BlockComment)
            }
            // The parser rejects the slash.
            (ScanState::Slash, _) => self.token(b'/'),
            (ScanState::LineComment, _) if is_line_end => self.blank(byte, ScanState::Outside),
            (ScanState::LineComment, _) => ScanState::LineComment,
            (ScanState::Star, b'/') => ScanState::Outside,
            (ScanState::BlockComment | ScanState::Star, b'*') => ScanState::Star,
            _ if is_line_end => self.blank(byte, ScanState::BlockComment),
            (ScanState::BlockComment | ScanState::Star, _) => ScanState::BlockComment,
        };
    }

    fn blank(&mut self, byte: u8, next: ScanState) -> ScanState {
        if (1..MAX_BLANKS).contains(&self.held.len()) {
            self.held.push(byte);
        } else {
            self.output.append(&mut self.held);
            self.output.push(byte);
        }
        next
    }

    fn token(&mut self, byte: u8) -> ScanState {
        if let (Some(comma), b']' | b'}') = (self.held.first_mut(), byte) {
            *comma = b' ';
        }
        self.output.append(&mut self.held);
        match byte == b',' && self.follows_value {
            true => self.held.push(byte),
            false => self.output.push(byte),
        }
        self.follows_value = !matches!(byte, b'[' | b'{' | b',' | b':');
        match byte {
            b'"' => ScanState::String,
            _ => ScanState::Outside,
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.output.append(&mut self.held);
        match std::mem::replace(&mut self.state, ScanState::Outside) {
            ScanState::BlockComment | ScanState::Star => {
                let message = format!("the comment of line {} lacks its `*/`", self.comment_line);
                return Err(io::Error::other(message));
            }
            ScanState::Slash => self.output.push(b'/'),
            _ => {}
        }
        Ok(())
    }
}

impl<R: BufRead> BufRead for WithoutComments<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.filter.output.len() {
            self.filter.output.clear();
            self.position = 0;
            let available = self.input.fill_buf()?;
            let length = available.len().min(64 * 1024);
            if length == 0 {
                self.filter.finish()?;
                break;
            }
            available[..length]
                .iter()
                .for_each(|byte| self.filter.push(*byte));
            self.input.consume(length);
        }
        Ok(&self.filter.output[self.position..])
    }

    fn consume(&mut self, length: usize) {
        self.position += length;
    }
}

impl<R: BufRead> Read for WithoutComments<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}
