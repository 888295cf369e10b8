//! The differences between two values, in colour.

use ratatui::text::Line;

use super::{
    value::{Form, expand_tabs},
    wrapped,
};
use crate::{
    output::diff::{self, Kind},
    tui::{text::rows, theme},
};

/// The part of a diff that is shown, in bytes.
pub(crate) const PREVIEW: usize = 64 * 1024;

/// The maximum number of lines that are shown.
pub(crate) const MAX_LINES: usize = 2000;

/// Compares two values in a form. `None` stands for a missing key.
pub(crate) fn compare(old: Option<&[u8]>, new: Option<&[u8]>, form: Form) -> Vec<diff::Line> {
    let format = |value: Option<&[u8]>| match value {
        Some(value) => form.format(value).map(Some),
        None => Some(None),
    };
    match format(old).zip(format(new)) {
        _ if old.is_none() && new.is_none() => Vec::new(),
        // Indenting must not hide a change of white space.
        Some((old, new)) if old != new => diff::lines(old.as_deref(), new.as_deref()),
        _ => diff::lines(old, new),
    }
}

/// Keeps the start of a long diff, because each frame breaks all of its lines. The note `rest` ends it.
pub(crate) fn shorten(lines: Vec<diff::Line>, rest: &str) -> Vec<diff::Line> {
    let (mut kept, mut room) = (Vec::new(), PREVIEW);
    for mut line in lines {
        let is_last = line.text.len() > room || kept.len() == MAX_LINES;
        let fits = (0..=room.min(line.text.len())).rfind(|at| line.text.is_char_boundary(*at));
        line.text.truncate(fits.unwrap_or(0));
        room -= line.text.len();
        line.text = expand_tabs(&line.text);
        kept.push(line);
        if is_last {
            kept.push(note(rest));
            break;
        }
    }
    kept
}

pub(crate) fn note(text: impl Into<String>) -> diff::Line {
    diff::Line::new(Kind::Note, text)
}

/// Returns a diff in rows of this width. Signs mark them, so they need no colour.
pub(crate) fn layout(lines: &[diff::Line], width: usize) -> Vec<Line<'static>> {
    let mut all = Vec::new();
    for line in lines {
        let style = match line.kind {
            Kind::Unchanged => theme::PLAIN,
            Kind::Removed => theme::BAD,
            Kind::Added => theme::GOOD,
            Kind::Note => {
                all.extend(wrapped(&line.text, width, theme::DIM));
                continue;
            }
        };
        let sign = line.kind.sign();
        let text = rows(&line.text, width.saturating_sub(2)).into_iter();
        all.extend(text.map(|row| Line::styled(format!("{sign} {row}"), style)));
    }
    all
}
