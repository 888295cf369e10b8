//! Removes the comments and trailing commas from JSON, and keeps its lines.
//!
//! `jsonc-parser` needs the whole text in memory. `json-strip-comments` misses a comma at the end of a buffer.

use std::io::{self, BufRead, Read};

/// The maximum number of blanks after a comma that may still be a trailing one.
const MAX_BLANKS: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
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
    place: Place,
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
            place: Place::Outside,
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
        self.place = match (self.place, byte) {
            (Place::String | Place::Escape, _) => {
                self.output.push(byte);
                match (self.place, byte) {
                    (Place::String, b'"') => Place::Outside,
                    (Place::String, b'\\') => Place::Escape,
                    _ => Place::String,
                }
            }
            (Place::Outside, b'/') => Place::Slash,
            (Place::Outside, b' ' | b'\t' | b'\n' | b'\r') => self.blank(byte, Place::Outside),
            (Place::Outside, _) => self.token(byte),
            (Place::Slash, b'/') => Place::LineComment,
            (Place::Slash, b'*') => {
                self.comment_line = self.line;
                self.blank(b' ', Place::BlockComment)
            }
            // The parser rejects the slash.
            (Place::Slash, _) => self.token(b'/'),
            (Place::LineComment, _) if is_line_end => self.blank(byte, Place::Outside),
            (Place::LineComment, _) => Place::LineComment,
            (Place::Star, b'/') => Place::Outside,
            (Place::BlockComment | Place::Star, b'*') => Place::Star,
            _ if is_line_end => self.blank(byte, Place::BlockComment),
            (Place::BlockComment | Place::Star, _) => Place::BlockComment,
        };
    }

    fn blank(&mut self, byte: u8, next: Place) -> Place {
        if (1..MAX_BLANKS).contains(&self.held.len()) {
            self.held.push(byte);
        } else {
            self.output.append(&mut self.held);
            self.output.push(byte);
        }
        next
    }

    fn token(&mut self, byte: u8) -> Place {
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
            b'"' => Place::String,
            _ => Place::Outside,
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.output.append(&mut self.held);
        match std::mem::replace(&mut self.place, Place::Outside) {
            Place::BlockComment | Place::Star => {
                let message = format!("the comment of line {} lacks its `*/`", self.comment_line);
                return Err(io::Error::other(message));
            }
            Place::Slash => self.output.push(b'/'),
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
