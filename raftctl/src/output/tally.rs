//! Groups warnings by their kind.

use super::text::grouped;

/// The first warning of each kind, and their number.
#[derive(Default)]
pub(crate) struct Tally(Vec<(String, String, u64)>);

impl Tally {
    /// Counts a warning. There are only a few kinds. The caller prints each text with `--verbose`.
    pub(crate) fn add(&mut self, kind: &str, text: &str) {
        match self.0.iter_mut().find(|(known, ..)| known == kind) {
            Some((.., count)) => *count += 1,
            None => self.0.push((kind.to_owned(), text.to_owned(), 1)),
        }
    }

    /// Returns one line for each kind.
    pub(crate) fn lines(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(_, first, count)| match count {
            1 => first,
            _ => format!(
                "{first} ({} of this kind; --verbose lists them)",
                grouped(count)
            ),
        })
    }
}
