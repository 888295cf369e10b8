//! Formats in which the last value of a name counts.

use super::{Sink, excerpt, seen::Seen};
use crate::{formats::Item, output::Failure};

/// Receives the names and values of a text.
pub(super) struct Assignments<'a, 'b> {
    pub(super) sink: &'a mut Sink<'b>,
    last: Seen,
    /// The [stems](Item::list) of the lists.
    lists: Seen,
    knows_last: bool,
}

impl<'a, 'b> Assignments<'a, 'b> {
    /// Runs a parser twice, so no value has to wait in memory for the end of the text.
    pub(super) fn read(
        sink: &'a mut Sink<'b>,
        parse: impl Fn(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut assignments = Self {
            sink,
            last: Seen::default(),
            lists: Seen::default(),
            knows_last: false,
        };
        parse(&mut assignments)?;
        assignments.knows_last = true;
        parse(&mut assignments)
    }

    pub(super) fn set(&mut self, line: u64, name: &str, value: String) -> Result<(), Failure> {
        if !self.knows_last {
            if let Some(at @ 1..) = name.find("[0]") {
                self.lists.replace(&name[..=at], line);
            }
            if let Some(earlier) = self.last.replace(name, line) {
                let key = excerpt(name);
                let text =
                    format!("line {line} replaces the value of line {earlier} for key {key}");
                self.sink.warn_of("repeat", text);
            }
        } else if self.last.line(name).is_none_or(|last| last == line) {
            // Spring numbers the elements of a list in brackets. It also writes the names of a map that way.
            let mut stems = name.match_indices('[').map(|(at, _)| &name[..=at]);
            if let Some(stem) = stems.find(|stem| self.lists.line(*stem).is_some()) {
                self.sink.enter_list(stem.as_bytes());
            }
            self.sink.item(Item::new(line, name.to_owned(), value))?;
        }
        Ok(())
    }
}
