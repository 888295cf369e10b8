//! A line of text that is being typed.
//!
//! `tui-input` keeps the text, and moves, deletes and scrolls by graphemes. This module chooses the keys,
//! keeps control characters out, and draws.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::Span,
    widgets::{Clear, Widget},
};
use tui_input::InputRequest;
use unicode_segmentation::UnicodeSegmentation;

use super::put;
use crate::tui::{text::width, theme};

/// The text and the cursor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Input(tui_input::Input);

impl Input {
    /// Creates an input with the cursor at the end of the text.
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(tui_input::Input::new(text.into()))
    }

    pub(crate) fn text(&self) -> &str {
        self.0.value()
    }

    /// Applies a key, as shells do.
    pub(crate) fn key(&mut self, key: &KeyEvent) {
        let control = key.modifiers == KeyModifiers::CONTROL;
        let request = match key.code {
            KeyCode::Char('a') if control => InputRequest::GoToStart,
            KeyCode::Char('e') if control => InputRequest::GoToEnd,
            KeyCode::Char('u') if control => InputRequest::DeleteFromStart,
            KeyCode::Char('k') if control => InputRequest::DeleteTillEnd,
            KeyCode::Char('h') if control => InputRequest::DeletePrevChar,
            KeyCode::Char('w') if control => return self.delete_word(),
            KeyCode::Char(character) if KeyModifiers::SHIFT.contains(key.modifiers) => {
                return self.insert(character.encode_utf8(&mut [0; 4]));
            }
            KeyCode::Left => InputRequest::GoToPrevChar,
            KeyCode::Right => InputRequest::GoToNextChar,
            KeyCode::Home => InputRequest::GoToStart,
            KeyCode::End => InputRequest::GoToEnd,
            KeyCode::Backspace => InputRequest::DeletePrevChar,
            KeyCode::Delete => InputRequest::DeleteNextChar,
            _ => return,
        };
        self.0.handle(request);
    }

    /// Inserts text as one line: control characters become spaces.
    pub(crate) fn insert(&mut self, text: &str) {
        let text = text.trim_end_matches(['\r', '\n']);
        let (before, after) = self.halves();
        // `InsertChar` scans the whole line, which is too slow for each character of a large paste.
        *self = Self::joined(
            before.to_owned() + &text.replace(char::is_control, " "),
            after,
        );
    }

    /// Deletes back to a space. `DeletePrevWord` would stop at the punctuation in a key.
    fn delete_word(&mut self) {
        let (before, after) = self.halves();
        let kept = before
            .trim_end()
            .trim_end_matches(|it: char| !it.is_whitespace());
        *self = Self::joined(kept.to_owned(), after);
    }

    /// Returns the text before and after the cursor.
    fn halves(&self) -> (&str, &str) {
        let before = self.text().chars().take(self.0.cursor());
        self.text().split_at(before.map(char::len_utf8).sum())
    }

    /// Joins two texts, with the cursor between them. If a grapheme spans both, the cursor follows it.
    fn joined(before: String, after: &str) -> Self {
        let seam = before.len();
        let text = before + after;
        let graphemes = text.grapheme_indices(true).take_while(|(at, _)| *at < seam);
        let cursor = graphemes.map(|(_, it)| it.chars().count()).sum();
        Self(tui_input::Input::new(text).with_cursor(cursor))
    }

    /// Draws a mark and the text in the last row of an area.
    pub(crate) fn draw_prompt(&self, buffer: &mut Buffer, area: Rect, mark: &str) {
        let Some(row) = area.rows().next_back() else {
            return;
        };
        Clear.render(row, buffer);
        put(buffer, row, 0, Span::styled(mark, theme::BOLD));
        let width = row
            .width
            .saturating_sub(u16::try_from(width(mark)).unwrap_or(u16::MAX));
        let place = Rect::new(row.right() - width, row.y, width, 1);
        self.draw(buffer, place, true, theme::PLAIN);
    }

    /// Draws the part around the cursor that fits. The terminal's own cursor stays hidden.
    pub(crate) fn draw(&self, buffer: &mut Buffer, area: Rect, focused: bool, style: Style) {
        buffer.set_style(area, style);
        let cells = usize::from(area.width);
        let (mut before, after) = self.halves();
        // The cursor needs the last cell.
        let mut hidden = self.0.visual_scroll(cells.saturating_sub(1));
        while let Some(first) = before.graphemes(true).next().filter(|_| hidden > 0) {
            hidden = hidden.saturating_sub(width(first));
            before = &before[first.len()..];
        }
        let (x, _) = buffer.set_stringn(area.x, area.y, before, cells, style);
        buffer.set_stringn(x, area.y, after, usize::from(area.right() - x), style);
        if focused && x < area.right() {
            buffer.set_style(Rect::new(x, area.y, 1, 1), theme::CURSOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(input: &mut Input, code: KeyCode) {
        input.key(&KeyEvent::new(code, KeyModifiers::NONE));
    }

    fn control(input: &mut Input, character: char) {
        let key = KeyEvent::new(KeyCode::Char(character), KeyModifiers::CONTROL);
        input.key(&key);
    }

    #[test]
    fn the_cursor_moves_by_characters() {
        // A letter with a combining accent, a wide character, and a family of three.
        let family = "\u{1f468}\u{200d}\u{1f469}\u{200d}\u{1f467}";
        let mut input = Input::new(format!("e\u{301}日{family}"));
        press(&mut input, KeyCode::Left);
        press(&mut input, KeyCode::Backspace);
        assert_eq!(input.text(), format!("e\u{301}{family}"));
        press(&mut input, KeyCode::Delete);
        assert_eq!(input.halves(), ("e\u{301}", ""));
        let mut joined = Input::new("ex");
        press(&mut joined, KeyCode::Left);
        press(&mut joined, KeyCode::Char('\u{301}'));
        assert_eq!(joined.halves(), ("e\u{301}", "x"));
        let mut accent = Input::new("\u{301}x");
        press(&mut accent, KeyCode::Home);
        press(&mut accent, KeyCode::Char('e'));
        assert_eq!(accent.halves(), ("e\u{301}", "x"));
    }

    #[test]
    fn words_and_halves_are_cut_as_in_a_shell() {
        let mut input = Input::new("watch default  user/1");
        control(&mut input, 'w');
        control(&mut input, 'w');
        assert_eq!(input.text(), "watch ");
        input = Input::new("abcd");
        press(&mut input, KeyCode::Left);
        control(&mut input, 'k');
        press(&mut input, KeyCode::Left);
        control(&mut input, 'u');
        assert_eq!(input.text(), "c");
    }

    #[test]
    fn pasted_text_stays_one_line() {
        let mut input = Input::new("[]");
        press(&mut input, KeyCode::Left);
        input.insert("a\r\n2\x1b[0m\n");
        assert_eq!(input.text(), "[a  2 [0m]");
    }

    #[test]
    fn the_cursor_is_always_visible() {
        for (text, shown) in [("abc", "abc "), ("abcdef", "def "), ("日本語", "語 ")] {
            let area = Rect::new(0, 0, 4, 1);
            let mut buffer = Buffer::empty(area);
            Input::new(text).draw(&mut buffer, area, true, theme::PLAIN);
            let line: String = (0..4).map(|x| buffer[(x, 0)].symbol()).collect();
            assert!(line.starts_with(shown), "{line}");
            let cursor = (0..4).find(|x| !buffer[(*x, 0)].modifier.is_empty());
            assert_eq!(cursor, Some(if text == "日本語" { 2 } else { 3 }));
        }
    }
}
