//! Lays out a frame: header, banner, alarms, screen, footer and overlay.

use ratatui::{Frame, buffer::Buffer, layout::Rect, style::Style, text::Span};

use super::{Dashboard, Overlay};
use crate::tui::{
    Screen, alarms, bindings, header, help,
    screens::View,
    theme, trouble,
    widgets::{inset, message, put},
};

impl Dashboard {
    /// Draws everything.
    pub(crate) fn draw(&mut self, frame: &mut Frame) {
        let area = frame.area();
        let buffer = frame.buffer_mut();

        // `top` and `bottom` are the rows of the header and the footer. A small terminal loses the names of the screens
        // first, and then the footer.
        let top = area.height.min(if area.height < 8 { 1 } else { 2 });
        let bottom = u16::from(area.height >= 4);
        let mut rows = area.rows();
        if let Some(row) = rows.next() {
            header::cluster(buffer, row, &self.shared);
        }
        self.tabs = match rows.next().filter(|_| top > 1) {
            Some(row) => header::tabs(buffer, row, self.screen.tab()),
            None => Vec::new(),
        };

        let body = Rect {
            y: area.y + top,
            height: area.height - top - bottom,
            ..area
        };
        if self.screen == Screen::Overview {
            self.overview.rank(&self.namespaces, self.shared.shown());
        }

        // Each notice takes its rows from the body, and returns the rest.
        let body = trouble::draw_banner(buffer, body, &self.shared);
        let body = alarms::draw(buffer, body, &self.shared.monitor);
        let body = self.shared.progress.draw(buffer, body);

        // Draw the screen, or why it cannot be shown. In three rows or less, the overview replaces any screen.
        if let Some((text, details)) = self.obstacle() {
            message(buffer, body, &text, &details);
        } else if body.height > 3 {
            let (view, shared) = self.view();
            view.draw(buffer, body, shared);
        } else if body.height > 0 {
            self.overview.draw(buffer, body, &self.shared);
        }

        if let Some(row) = area.rows().next_back().filter(|_| bottom > 0) {
            self.draw_footer(buffer, row);
        }
        self.draw_overlay(buffer, area, body);
        self.shared.settings.colors.apply(buffer);
    }

    fn draw_footer(&mut self, buffer: &mut Buffer, row: Rect) {
        if let Some((text, style, _)) = &self.shared.message {
            return put(buffer, inset(row, 1), 0, Span::styled(text.clone(), *style));
        }
        let focused = self.view().0.focused_pane().is_some();
        let hints = match &self.overlay {
            Some(Overlay::Help(_)) => vec![("j/k", "scroll"), ("Esc", "close")],
            Some(Overlay::Question(it)) if it.dialog.can_only_close() => vec![("Esc", "close")],
            Some(Overlay::Question(it)) if it.dialog.takes_letters() => {
                vec![
                    ("y", "confirm"),
                    ("n", "cancel"),
                    ("Tab", "next"),
                    ("Enter", "choose"),
                ]
            }
            Some(Overlay::Question(_)) => {
                vec![("Tab", "next"), ("Enter", "choose"), ("Esc", "cancel")]
            }
            _ if focused => vec![("j/k", "scroll"), ("Esc", "back"), ("Tab", "next pane")],
            _ => bindings::footer(self, row.width),
        };
        header::footer(buffer, row, &hints, self.overlay.is_none());
    }

    fn draw_overlay(&mut self, buffer: &mut Buffer, area: Rect, body: Rect) {
        if matches!(self.overlay, Some(Overlay::Help(_) | Overlay::Question(_))) {
            buffer.set_style(body, Style::reset().patch(theme::DIM));
        }
        let Some(mut overlay) = self.overlay.take() else {
            return;
        };
        match &mut overlay {
            Overlay::Help(pane) => {
                // Banners and alarms must not push the keys of the screen out of sight.
                let area = if body.height < help::LINES {
                    area
                } else {
                    body
                };
                help::draw(buffer, area, pane, bindings::help(self));
            }
            Overlay::Palette(palette) => {
                let suggestions = self.suggestions(palette.input.text());
                palette.draw(buffer, area, &suggestions);
            }
            Overlay::Filter(input, _) => input.draw_prompt(buffer, area, self.view().0.filter().0),
            // A dialog that does not fit covers the header.
            Overlay::Question(question) => {
                let area = if body.height < 12 { area } else { body };
                question.draw(buffer, area, self);
            }
        }
        self.overlay = Some(overlay);
    }
}
