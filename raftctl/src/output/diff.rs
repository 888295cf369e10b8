//! The differences between two values, line by line.

use std::{iter, str, time::Duration};

use common::types::DiffEntry;
use similar::{ChangeTag, TextDiff};

use super::{
    Tone,
    text::{counted, escape_for_terminal, size},
};

/// The number of unchanged lines around each change.
const CONTEXT: usize = 3;

/// The least number of characters that count as text in a binary value. Fewer are mostly chance.
const MIN_READABLE: usize = 4;

/// A longer search is cut short. The result is then correct, but not the shortest.
const SEARCH_TIME: Duration = Duration::from_millis(100);

/// The meaning of a [`Line`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Unchanged,
    Removed,
    Added,
    /// A remark that is no part of either value.
    Note,
}

impl Kind {
    /// Returns the character in front of a line, as in a unified diff.
    pub(crate) fn sign(self) -> char {
        match self {
            Self::Unchanged => ' ',
            Self::Removed => '-',
            Self::Added => '+',
            Self::Note => '\\',
        }
    }

    pub(crate) fn tone(self) -> Tone {
        match self {
            Self::Unchanged => Tone::Normal,
            Self::Removed => Tone::Bad,
            Self::Added => Tone::Good,
            Self::Note => Tone::Dim,
        }
    }
}

/// A line of a diff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) kind: Kind,
    /// The text, escaped for terminals. It has no newline, but may have tabs.
    pub(crate) text: String,
}

impl Line {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { kind, text }
    }
}

/// Returns a remark as a line.
pub(crate) fn note(text: &str) -> Line {
    Line::new(Kind::Note, text)
}

/// Compares two values. `None` stands for a missing key. Binary values are shown by their text and sizes.
pub(crate) fn lines(old: Option<&[u8]>, new: Option<&[u8]>) -> Vec<Line> {
    if old == new {
        return vec![Line::new(Kind::Note, "the value is the same")];
    }
    let (Some(old_text), Some(new_text)) = (as_text(old), as_text(new)) else {
        return match old
            .zip(new)
            .filter(|_| as_text(old).or(as_text(new)).is_none())
        {
            Some((old, new)) => compare_binary(old, new),
            None => [whole(Kind::Removed, old), whole(Kind::Added, new)].concat(),
        };
    };
    if old_text.is_empty() || new_text.is_empty() {
        return [whole(Kind::Removed, old), whole(Kind::Added, new)].concat();
    }
    let mut lines = compare(old_text, new_text);
    match (old_text.ends_with('\n'), new_text.ends_with('\n')) {
        (true, false) => lines.push(Line::new(Kind::Note, "the final newline was removed")),
        (false, true) => lines.push(Line::new(Kind::Note, "a final newline was added")),
        _ => {}
    }
    lines
}

/// Compares the two sides of a difference, as far as their values are kept.
pub(crate) fn entries(old: Option<&DiffEntry>, new: Option<&DiffEntry>) -> Vec<Line> {
    if !old.iter().chain(&new).any(|it| it.lacks_value) {
        return match (old.map(|it| &it.value[..]), new.map(|it| &it.value[..])) {
            (Some(old), Some(new)) if old == new => {
                vec![Line::new(Kind::Note, "only the type of the value differs")]
            }
            (old, new) => lines(old, new),
        };
    }
    let side = |kind, entry: Option<&DiffEntry>| match entry {
        Some(entry) if entry.lacks_value => vec![Line::new(
            kind,
            "(a collection, a sketch, or a value that was purged or has moved out of your reach)",
        )],
        entry => whole(kind, entry.map(|it| &it.value[..])),
    };
    [side(Kind::Removed, old), side(Kind::Added, new)].concat()
}

/// Returns the lines with their signs, as in a unified diff.
pub(crate) fn unified(lines: &[Line], color: bool) -> String {
    let line = |Line { kind, text }: &Line| {
        let space = if *kind == Kind::Note { " " } else { "" };
        let line = format!("{}{space}{text}", kind.sign());
        kind.tone().paint(&line, color) + "\n"
    };
    lines.iter().map(line).collect()
}

/// Returns a value as text, unless it is binary. That of a missing key is empty.
fn as_text(value: Option<&[u8]>) -> Option<&str> {
    let text = str::from_utf8(value.unwrap_or_default()).ok()?;
    (!text.contains('\0')).then_some(text)
}

/// Returns all lines of a value.
fn whole(kind: Kind, value: Option<&[u8]>) -> Vec<Line> {
    let Some(bytes) = value else {
        return Vec::new();
    };
    match as_text(value) {
        Some("") => vec![Line::new(kind, "(empty value)")],
        Some(text) => {
            let lines = text.split_terminator('\n').map(escape_for_terminal);
            lines.map(|text| Line::new(kind, text)).collect()
        }
        None => {
            let lines = readable(bytes).map(|text| Line::new(kind, escape_for_terminal(text)));
            iter::once(binary(kind, bytes)).chain(lines).collect()
        }
    }
}

/// Returns the line that stands for a binary value.
fn binary(kind: Kind, value: &[u8]) -> Line {
    Line::new(
        kind,
        format!("(binary value, {})", size(value.len() as u64)),
    )
}

/// Returns the pieces of text in a binary value, as `strings` does. Formats such as Protobuf store text as it is.
fn readable(value: &[u8]) -> impl Iterator<Item = &str> {
    let pieces = value
        .utf8_chunks()
        .flat_map(|chunk| chunk.valid().split(char::is_control));
    pieces.filter(|piece| piece.chars().count() >= MIN_READABLE)
}

/// Returns the sizes of two binary values, and the changed pieces of their text.
fn compare_binary(old: &[u8], new: &[u8]) -> Vec<Line> {
    let mut lines = vec![binary(Kind::Removed, old), binary(Kind::Added, new)];
    let [old, new] = [old, new].map(|value| Vec::from_iter(readable(value)).join("\n"));
    lines.extend(compare(&old, &new));
    lines
}

/// Returns the changed lines with their context.
fn compare(old: &str, new: &str) -> Vec<Line> {
    // `str::lines` would hide a change of a carriage return.
    let old: Vec<&str> = old.split_terminator('\n').collect();
    let new: Vec<&str> = new.split_terminator('\n').collect();
    let mut config = TextDiff::configure();
    let diff = config.timeout(SEARCH_TIME).diff_slices(&old, &new);
    let gap = |count: usize| {
        (count > 0).then(|| Line::new(Kind::Note, counted(count as u64, "unchanged line")))
    };
    let (mut lines, mut passed) = (Vec::new(), 0);
    for operation in diff.grouped_ops(CONTEXT).iter().flatten() {
        for change in diff.iter_changes(operation) {
            if let Some(index) = change.old_index() {
                lines.extend(gap(index.saturating_sub(passed)));
                passed = index + 1;
            }
            let kind = match change.tag() {
                ChangeTag::Equal => Kind::Unchanged,
                ChangeTag::Delete => Kind::Removed,
                ChangeTag::Insert => Kind::Added,
            };
            lines.push(Line::new(kind, escape_for_terminal(change.value())));
        }
    }
    lines.extend(gap(old.len().saturating_sub(passed)));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(old: Option<&str>, new: Option<&str>) -> String {
        let lines = lines(old.map(str::as_bytes), new.map(str::as_bytes));
        let lines = lines.iter().map(|line| (line.kind.sign(), &line.text));
        let lines: Vec<String> = lines.map(|(sign, text)| format!("{sign}{text}")).collect();
        lines.join("|")
    }

    #[test]
    fn a_change_has_context_and_the_rest_is_counted() {
        let old = "1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n";
        assert_eq!(
            shown(Some(old), Some(&old.replace('6', "six"))),
            r"\2 unchanged lines| 3| 4| 5|-6|+six| 7| 8| 9|\1 unchanged line"
        );
    }

    #[test]
    fn every_difference_is_visible() {
        let table = [
            (None, Some("a\nb"), "+a|+b"),
            (Some("a"), None, "-a"),
            (Some("a"), Some(""), "-a|+(empty value)"),
            (Some("a"), Some("a"), r"\the value is the same"),
            (Some("a\r\n"), Some("a\n"), r"-a\r|+a"),
            (Some("a"), Some("\x1b[2J"), r"-a|+\x1b[2J"),
            (Some("a"), Some("\0\0"), "-a|+(binary value, 2 B)"),
            (
                Some("a"),
                Some("a\n"),
                r"\1 unchanged line|\a final newline was added",
            ),
        ];
        for (old, new, expected) in table {
            assert_eq!(shown(old, new), expected);
        }
    }
}
