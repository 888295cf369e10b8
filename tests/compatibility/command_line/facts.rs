//! Files of facts. A fact is a word with a label, indented below its heading:
//!
//! ```text
//! $ ctl count default
//!     json: exit=0 lines=1 .count:integer
//! ```

use std::{fs, path::Path};

const INDENT: &str = "    ";

/// Longer lines are wrapped.
const WIDTH: usize = 110;

/// A heading and its facts. Comments and empty lines are headings without facts.
#[derive(Clone)]
pub(super) struct Section {
    pub(super) heading: String,
    /// Labels and words.
    pub(super) facts: Vec<(String, String)>,
}

impl Section {
    pub(super) fn new(heading: &str) -> Self {
        Self {
            heading: heading.to_owned(),
            facts: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, label: &str, word: impl Into<String>) {
        let fact = (label.to_owned(), word.into());
        if !self.facts.contains(&fact) {
            self.facts.push(fact);
        }
    }

    /// Removes the facts that `other` has.
    pub(super) fn remove(&mut self, other: &Self) {
        self.facts.retain(|fact| !other.facts.contains(fact));
    }
}

/// Returns the facts that `others` do not have under the same heading.
pub(super) fn difference(sections: &[Section], others: &[Section]) -> Vec<Section> {
    let mut sections = sections.to_vec();
    sections.retain_mut(|section| {
        for other in others {
            if other.heading == section.heading {
                section.remove(other);
            }
        }
        !section.facts.is_empty()
    });
    sections
}

pub(super) fn read(file: &Path) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    for line in fs::read_to_string(file).expect("fixture").lines() {
        let Some(facts) = line.strip_prefix(INDENT) else {
            sections.push(Section::new(line));
            continue;
        };
        let (label, words) = facts.split_once(": ").expect("label");
        for word in words.split(' ') {
            sections.last_mut().expect("heading").add(label, word);
        }
    }
    sections
}

/// Returns the text that [`read`] parses.
pub(super) fn text(sections: &[Section]) -> String {
    let mut lines: Vec<String> = Vec::new();
    for section in sections {
        lines.push(section.heading.clone());
        for (label, word) in &section.facts {
            let start = format!("{INDENT}{label}:");
            match lines.last_mut() {
                Some(line) if line.starts_with(&start) && line.len() + word.len() < WIDTH => {
                    *line += &format!(" {word}");
                }
                _ => lines.push(format!("{start} {word}")),
            }
        }
    }
    lines.join("\n") + "\n"
}
