//! A dialog: an effect, fields to fill in, and two buttons.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::{
    buffer::Buffer,
    layout::{Position, Rect},
    style::{Modifier, Style},
    text::{Line, Span},
};

use super::{Panel, centered, diff, input::Input, inset, put, wrapped};
use crate::tui::{
    text::{pad, widest},
    theme,
};

/// The minimum and maximum width.
const WIDTH: (usize, usize) = (60, 78);

/// A field to fill in.
#[derive(Clone, Debug, Default)]
pub(crate) struct Field {
    pub(crate) label: String,
    pub(crate) hint: &'static str,
    pub(crate) input: Input,
    /// The text that must be typed to confirm.
    pub(crate) expected: Option<String>,
}

/// The user's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Cancel,
    Confirm,
}

/// The state of a dialog.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialog {
    pub(crate) title: String,
    pub(crate) fields: Vec<Field>,
    /// The label of the button that confirms. Empty if there is none.
    pub(crate) confirm: &'static str,
    /// The message after a cancellation.
    pub(crate) cancelled: &'static str,
    /// Whether the dialog waits for the result.
    pub(crate) working: bool,
    /// Why the last attempt failed.
    pub(crate) error: Option<String>,
    /// The change of a value, below the effect.
    pub(crate) diff: Vec<crate::output::diff::Line>,
    /// The page of a long diff that is shown.
    page: usize,
    /// The fields come first, then Cancel and Confirm.
    focus: usize,
    buttons: [Rect; 2],
}

impl Dialog {
    /// Returns a dialog. The focus is on the first field to fill in, else on Cancel.
    pub(crate) fn new(title: String, confirm: &'static str, fields: Vec<Field>) -> Self {
        let form = fields.iter().any(|field| field.expected.is_none());
        Self {
            title,
            confirm,
            focus: if form { 0 } else { fields.len() },
            fields,
            ..Self::default()
        }
    }

    /// Returns a dialog that can only be closed.
    pub(crate) fn informing(title: String) -> Self {
        Self::new(title, "", Vec::new())
    }

    /// Returns whether the dialog can only be closed.
    pub(crate) fn only_informs(&self) -> bool {
        self.confirm.is_empty()
    }

    /// Returns whether there is nothing to confirm or cancel now. A request that was sent continues without the dialog.
    pub(crate) fn can_only_close(&self) -> bool {
        self.working || self.only_informs()
    }

    /// Returns the text of a field.
    pub(crate) fn text(&self, field: usize) -> &str {
        self.fields
            .get(field)
            .map_or("", |field| field.input.text())
    }

    /// Returns whether `y` and `n` decide, because no field would get them.
    pub(crate) fn takes_letters(&self) -> bool {
        self.focus >= self.fields.len() && self.fields.iter().all(|it| it.expected.is_none())
    }

    /// Moves the focus to Cancel, so that another Enter does not confirm.
    pub(crate) fn focus_cancel(&mut self) {
        self.focus = self.fields.len();
    }

    /// Applies a key.
    pub(crate) fn key(&mut self, key: &KeyEvent) -> Option<Decision> {
        // The focus has `count` positions: the fields, then Cancel at `fields`, and Confirm at `fields + 1`.
        let (fields, count) = (self.fields.len(), self.fields.len() + 2);
        let decides = self.takes_letters() && key.modifiers == KeyModifiers::NONE;

        match key.code {
            KeyCode::Char('n') if decides => return Some(Decision::Cancel),
            KeyCode::Esc => return Some(Decision::Cancel),
            KeyCode::Enter if self.only_informs() => return Some(Decision::Cancel),
            _ if self.can_only_close() => {}
            KeyCode::Char('y') if decides => return self.confirm(),

            KeyCode::PageDown => self.page += 1,
            KeyCode::PageUp => self.page = self.page.saturating_sub(1),
            KeyCode::Tab | KeyCode::Down => self.focus = (self.focus + 1) % count,
            KeyCode::BackTab | KeyCode::Up => self.focus = (self.focus + count - 1) % count,
            KeyCode::Left | KeyCode::Right if self.focus >= fields => {
                // Switch to the other button.
                self.focus = 2 * fields + 1 - self.focus;
            }

            KeyCode::Enter if self.focus == fields => return Some(Decision::Cancel),
            KeyCode::Enter if self.focus > fields => return self.confirm(),
            // Enter in the last field skips Cancel, and moves to the button that confirms.
            KeyCode::Enter if self.focus + 1 == fields => self.focus += 2,
            KeyCode::Enter => self.focus += 1,

            _ => {
                // If the only field is a name that must be typed, move the focus there, so that the user needs no Tab.
                if self.focus >= fields && fields == 1 && self.fields[0].expected.is_some() {
                    self.focus = 0;
                }

                if let Some(field) = self.fields.get_mut(self.focus) {
                    field.input.key(key);
                }
            }
        }

        None
    }

    /// Applies a click.
    pub(crate) fn click(&mut self, position: Position) -> Option<Decision> {
        let [cancel, confirm] = self.buttons.map(|button| button.contains(position));
        match (cancel, confirm) {
            (true, _) => Some(Decision::Cancel),
            (_, true) if !self.working => self.confirm(),
            _ => None,
        }
    }

    /// Inserts pasted text into the field with the focus.
    pub(crate) fn paste(&mut self, text: &str) {
        if let Some(field) = self.fields.get_mut(self.focus).filter(|_| !self.working) {
            field.input.insert(text);
        }
    }

    /// Confirms, if everything that must be typed was typed.
    fn confirm(&mut self) -> Option<Decision> {
        let wrong = |field: &Field| {
            field
                .expected
                .as_ref()
                .is_some_and(|it| it != field.input.text())
        };
        if let Some(at) = self.fields.iter().position(wrong) {
            let expected = self.fields[at].expected.as_deref().unwrap_or_default();
            self.error = Some(format!("type {expected} to confirm"));
            self.focus = at;
            return None;
        }
        Some(Decision::Confirm)
    }

    /// Draws the dialog above everything else.
    pub(crate) fn draw(&mut self, buffer: &mut Buffer, area: Rect, effect: &str, warning: &str) {
        let is_wide = !self.fields.is_empty() || !self.diff.is_empty();
        let least = if is_wide { WIDTH.1 } else { WIDTH.0 };
        let wide = (widest(effect.lines()) + 4).clamp(least, WIDTH.1);
        let cells = wide.min(area.width.into()).saturating_sub(4);
        let lines = |text: &str, style: Style| {
            let lines = text.lines().flat_map(|line| wrapped(line, cells, style));
            lines.map(Some).collect::<Vec<_>>()
        };
        // Each part ends with an empty line.
        let mut body: Vec<Option<Line>> = Vec::new();
        let mut part = |lines: Vec<Option<Line<'static>>>| {
            if !lines.is_empty() {
                body.extend(lines);
                body.push(Some(Line::default()));
            }
            body.len()
        };
        let after_effect = part(lines(effect, theme::PLAIN));
        let mut first = part(lines(warning, theme::WARNING));
        // The fields are drawn into these lines below.
        part(vec![None; self.fields.len()]);
        let error = self.error.iter().map(|error| format!("✗ {error}"));
        part(lines(&error.collect::<String>(), theme::BAD));

        let room = usize::from(area.height.saturating_sub(3));
        let diff = self.diff_page(cells, room.saturating_sub(body.len()));
        first += diff.len();
        body.splice(after_effect..after_effect, diff.into_iter().map(Some));
        let place = centered(buffer, area, wide, body.len().min(room) + 3);
        let inner = inset(Panel::new(&*self.title).draw(buffer, place), 1);
        // If there is not enough room, the fields and the error matter more than the effect.
        let shown = if self.focus < self.fields.len() {
            first + self.focus
        } else {
            usize::MAX
        };
        let hidden = body.len().saturating_sub(room).min(shown);
        let label = widest(self.fields.iter().map(|field| &*field.label));
        let rows = inner
            .rows()
            .take(usize::from(inner.height.saturating_sub(1)));
        for (at, row) in (hidden..body.len()).zip(rows) {
            match &body[at] {
                Some(line) => put(buffer, row, 0, line.clone()),
                None => self.field(buffer, row, at - first, label),
            }
        }
        if let Some(row) = inner.rows().next_back() {
            self.draw_buttons(buffer, row);
        }
    }

    /// Returns the rows of the diff that fit, and a last row that numbers the page or is empty.
    fn diff_page(&mut self, cells: usize, room: usize) -> Vec<Line<'static>> {
        let rows = diff::layout(&self.diff, cells);
        let mut pages = rows.chunks(room.saturating_sub(1).max(2));
        let count = pages.len();
        self.page = self.page.min(count.saturating_sub(1));
        let Some(page) = pages.nth(self.page) else {
            return Vec::new();
        };
        let last = match count {
            1 => String::new(),
            _ => format!(
                "page {} of {count}   PgDn next   PgUp previous",
                self.page + 1
            ),
        };
        [page, &[Line::styled(last, theme::DIM)]].concat()
    }

    fn field(&self, buffer: &mut Buffer, row: Rect, at: usize, label: usize) {
        let field = &self.fields[at];
        let focused = self.focus == at;
        let (mark, style) = if focused {
            ("▌ ", theme::BOLD)
        } else {
            ("  ", theme::PLAIN)
        };
        let name = format!("{mark}{}", pad(&field.label, label));
        put(buffer, row, 0, Span::styled(name, style));
        let taken = u16::try_from(label + 4).unwrap_or(u16::MAX).min(row.width);
        let mut place = Rect {
            x: row.x + taken,
            width: row.width - taken,
            ..row
        };
        let hints = widest(self.fields.iter().map(|field| field.hint));
        let hints = u16::try_from(hints + 2).unwrap_or(u16::MAX);
        if hints > 2 && place.width >= hints + 20 {
            place.width -= hints;
            let hint = Rect {
                x: place.right() + 2,
                width: hints - 2,
                ..row
            };
            put(buffer, hint, 0, Span::styled(field.hint, theme::DIM));
        }
        let underlined = Style::new().add_modifier(Modifier::UNDERLINED);
        field.input.draw(buffer, place, focused, underlined);
    }

    fn draw_buttons(&mut self, buffer: &mut Buffer, row: Rect) {
        if self.working {
            put(buffer, row, 0, Span::styled("working…", theme::DIM));
        }
        let mut right = row.right();
        let cancel = if self.can_only_close() {
            "Close"
        } else {
            "Cancel"
        };
        let labels = [self.confirm, cancel].into_iter().enumerate();
        for (at, label) in labels.filter(|(_, label)| !label.is_empty()) {
            let focused = self.focus == self.fields.len() + 1 - at && !self.working;
            let (text, style) = match focused {
                true => (format!("[ {label} ]"), theme::CURSOR.patch(theme::BOLD)),
                false => (format!("  {label}  "), theme::PLAIN),
            };
            let wide = u16::try_from(text.len()).unwrap_or(0).min(right - row.x);
            right -= wide;
            let button = Rect {
                x: right,
                width: wide,
                ..row
            };
            put(buffer, button, 0, Span::styled(text, style));
            self.buttons[1 - at] = button;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(dialog: &mut Dialog, codes: &[KeyCode]) -> Option<Decision> {
        let keys = codes
            .iter()
            .map(|code| KeyEvent::new(*code, KeyModifiers::NONE));
        keys.map(|key| dialog.key(&key)).last().flatten()
    }

    #[test]
    fn a_question_begins_on_cancel() {
        let mut dialog = Dialog::new("Delete k".to_owned(), "Delete", Vec::new());
        assert_eq!(
            press(&mut dialog, &[KeyCode::Enter]),
            Some(Decision::Cancel)
        );
        let confirmed = press(&mut dialog, &[KeyCode::Right, KeyCode::Enter]);
        assert_eq!(confirmed, Some(Decision::Confirm));
    }

    #[test]
    fn enter_leads_from_field_to_field_to_the_button() {
        let fields = vec![Field::default(), Field::default()];
        let mut dialog = Dialog::new("Put".to_owned(), "Put", fields);
        let keys = [
            KeyCode::Char('k'),
            KeyCode::Enter,
            KeyCode::Char('v'),
            KeyCode::Enter,
        ];
        assert_eq!(press(&mut dialog, &keys), None);
        assert_eq!((dialog.text(0), dialog.text(1)), ("k", "v"));
        assert_eq!(
            press(&mut dialog, &[KeyCode::Enter]),
            Some(Decision::Confirm)
        );
        assert_eq!(
            press(&mut dialog, &[KeyCode::Up, KeyCode::Enter]),
            Some(Decision::Cancel)
        );
    }

    #[test]
    fn y_and_n_decide_unless_they_are_text() {
        let [yes, no] = ['y', 'n'].map(KeyCode::Char);
        let mut dialog = Dialog::new("Put".to_owned(), "Put", vec![Field::default()]);
        assert_eq!(press(&mut dialog, &[yes, no]), None);
        assert_eq!(dialog.text(0), "yn");
        assert_eq!(
            press(&mut dialog, &[KeyCode::Tab, yes]),
            Some(Decision::Confirm)
        );
        assert_eq!(press(&mut dialog, &[no]), Some(Decision::Cancel));
    }

    #[test]
    fn a_name_must_be_typed_exactly() {
        let field = Field {
            expected: Some("n3".to_owned()),
            ..Field::default()
        };
        let mut dialog = Dialog::new("Remove n3".to_owned(), "Remove", vec![field]);
        let keys = [KeyCode::Char('n'), KeyCode::Enter, KeyCode::Enter];
        assert_eq!(press(&mut dialog, &keys), None);
        assert_eq!(dialog.error.as_deref(), Some("type n3 to confirm"));
        let keys = [KeyCode::Char('3'), KeyCode::Enter, KeyCode::Enter];
        assert_eq!(press(&mut dialog, &keys), Some(Decision::Confirm));
    }
}
