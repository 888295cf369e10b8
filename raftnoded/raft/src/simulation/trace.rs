//! The events of a run as text, with a hash of them all.

use std::{collections::VecDeque, fmt::Write as _};

/// The number of lines shown when a run fails.
const KEPT: usize = 120;

pub(super) struct Trace {
    hash: u64,
    lines: u64,
    last: VecDeque<String>,
    keep: usize,
}

impl Trace {
    /// Creates a trace that keeps all lines, or only the last ones.
    pub(super) fn new(all: bool) -> Self {
        Self {
            hash: super::FNV_BASIS,
            lines: 0,
            last: VecDeque::new(),
            keep: if all { usize::MAX } else { KEPT },
        }
    }

    /// Adds a line. `at` is in milliseconds since the start.
    pub(super) fn add(&mut self, at: u64, what: std::fmt::Arguments<'_>) {
        let mut line = if self.last.len() >= self.keep {
            self.last.pop_front().unwrap_or_default()
        } else {
            String::new()
        };
        line.clear();
        let _ = write!(line, "{at:>6} {what}");
        self.hash = super::fnv(self.hash, line.as_bytes());
        self.lines += 1;
        self.last.push_back(line);
    }

    /// Returns a hash of all lines, including those that were not kept.
    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn len(&self) -> u64 {
        self.lines
    }

    /// Returns the lines that were kept.
    pub(super) fn lines(&self) -> String {
        let mut text = String::new();
        for line in &self.last {
            text.push_str(line);
            text.push('\n');
        }
        text
    }
}
