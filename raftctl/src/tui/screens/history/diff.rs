//! The values before and after a change, and their differences.

use std::time::Instant;

use bytes::Bytes;
use common::{
    protocol::Browse,
    types::{EventKind, PastChange},
};
use ratatui::text::Line;

use crate::{
    operations::types::past::{Types, values},
    output::diff,
    tui::widgets::{
        diff::{compare, layout, note, shorten},
        value::Form,
    },
};

pub(super) const NOT_READ: &str = "the value has not been read yet";

/// The values of a change.
pub(super) struct Diff {
    /// The change as the list has it: without values.
    pub(super) change: PastChange,
    pub(super) read_at: Instant,
    /// The change with its values. `None` if it has left the history.
    result: Result<Option<PastChange>, String>,
    /// `None` until they are requested.
    types: Option<Types>,
    /// The differences in the current form.
    lines: Vec<diff::Line>,
}

impl Diff {
    pub(super) fn new(
        change: PastChange,
        result: Result<Option<PastChange>, String>,
        form: Form,
        read_at: Instant,
    ) -> Self {
        let mut diff = Self {
            change,
            read_at,
            result,
            types: None,
            lines: Vec::new(),
        };
        diff.compare(form);
        diff
    }

    pub(super) fn has_failed(&self) -> bool {
        self.result.is_err()
    }

    /// Returns the change with its values once, so that its types are read.
    pub(super) fn request_types(&mut self) -> Option<PastChange> {
        let change = self.result.as_ref().ok()?.as_ref();
        let change = change.filter(|_| self.types.is_none())?;
        self.types = Some(Types::default());
        Some(change.clone())
    }

    pub(super) fn on_types(&mut self, types: Types, form: Form) {
        self.types = Some(types);
        self.compare(form);
    }

    /// Returns the value that the change wrote or deleted.
    pub(super) fn value(&self) -> Result<Bytes, &'static str> {
        let change = self.result.as_ref().map_err(|_| NOT_READ)?.as_ref();
        let value = change.and_then(|change| match (change.event.kind, values(change)) {
            (EventKind::Put | EventKind::Change, (_, new)) => new,
            (_, (old, _)) => old,
        });
        let is_collection =
            self.types.is_some_and(Types::had_parts) && value.is_some_and(Bytes::is_empty);
        let value = value.filter(|_| !is_collection);
        value.cloned().ok_or("the value is not kept")
    }

    /// Returns the form in which the values are compared. Values that are not JSON fall back to text.
    pub(super) fn form(&self, chosen: Form) -> Form {
        let is_json =
            |value: Bytes| Form::of(&Browse::head(&value), value.len() as u64) == Form::Json;
        match chosen {
            Form::Json if !self.value().is_ok_and(is_json) => Form::Text,
            form => form,
        }
    }

    /// Compares the values in a form.
    pub(super) fn compare(&mut self, form: Form) {
        self.lines = match &self.result {
            Ok(Some(change)) => shorten(
                self.types.unwrap_or_default().lines(
                    change,
                    |old, new| compare(old, new, form),
                    sentence,
                ),
                "`raftctl history NS KEY --diff` shows the rest.",
            ),
            Ok(None) => vec![note("The change has left the history.")],
            Err(reason) => vec![note(format!("The values could not be read: {reason}"))],
        };
    }

    /// Returns the differences in rows of this width.
    pub(super) fn rows(&self, width: usize) -> Vec<Line<'static>> {
        layout(&self.lines, width)
    }
}

/// Returns a remark as a sentence.
fn sentence(text: &str) -> diff::Line {
    let mut characters = text.chars();
    let first = characters.next().unwrap_or(' ').to_ascii_uppercase();
    note(format!("{first}{}.", characters.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::{
        tests::history::{change, with_values},
        widgets::diff::{MAX_LINES, PREVIEW},
    };

    fn diff(change: PastChange, form: Form) -> Diff {
        Diff::new(change.clone(), Ok(Some(change)), form, Instant::now())
    }

    fn shown(diff: &Diff) -> String {
        let rows: Vec<String> = diff.rows(80).iter().map(Line::to_string).collect();
        rows.join("|")
    }

    #[test]
    fn values_are_compared_in_their_form() {
        for (form, old, new, expected) in [
            (Form::Text, "[1]", "[2]", "- [1]|+ [2]"),
            (Form::Json, "[1]", "[2]", "  [|-   1|+   2|  ]"),
            (Form::Json, "[1]", "[ 1]", "- [1]|+ [ 1]"),
            (Form::Json, "[1]", "[1", "- [1]|+ [1"),
            (Form::Text, "a\tb", "\x1b", r"- a   b|+ \x1b"),
        ] {
            let change = with_values(change(9), old, new);
            assert_eq!(shown(&diff(change, form)), expected);
        }
        let binary = diff(with_values(change(9), "\0", "\x01"), Form::Hex);
        assert!(shown(&binary).contains("|+ 00000000  01"));
    }

    #[test]
    fn a_value_that_is_not_kept_does_not_look_empty() {
        let mut purged = with_values(change(9), "", "new");
        purged.lacks_previous = true;
        let expected = "The previous value is not kept: it was purged, is a sketch, or has moved out of|your reach.";
        let put = diff(purged.clone(), Form::Json);
        assert_eq!(shown(&put), format!("{expected}|+ new"));
        assert_eq!(put.value(), Ok("new".into()));
        purged.event.kind = EventKind::Delete;
        let delete = diff(purged, Form::Json);
        assert_eq!(shown(&delete), expected);
        assert_eq!(delete.value(), Err("the value is not kept"));
    }

    #[test]
    fn a_long_diff_is_cut() {
        for new in ["日".repeat(PREVIEW), "\n".repeat(PREVIEW)] {
            let long = diff(with_values(change(9), "", &new), Form::Text);
            assert!(long.rows(80).len() <= MAX_LINES + 2);
            assert!(shown(&long).ends_with("shows the rest."));
        }
    }
}
