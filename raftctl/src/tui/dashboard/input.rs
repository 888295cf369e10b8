//! Passes input to the overlay if one is open, and to the screen otherwise.

use crossterm::event::{Event, KeyCode, KeyEvent, MouseButton, MouseEvent, MouseEventKind};
use ratatui::layout::Position;

use super::{Dashboard, Overlay};
use crate::tui::{TerminalAction, bindings, palette};

/// The rows that the mouse wheel scrolls.
const WHEEL: isize = 3;

impl Dashboard {
    /// Applies input.
    pub(crate) fn event(&mut self, event: Event) {
        match event {
            Event::Key(key) => self.key(&key),
            Event::Mouse(mouse) => self.on_mouse(mouse),
            Event::Resize(..) => self.shared.actions.push(TerminalAction::Redraw),
            Event::Paste(text) => match &mut self.overlay {
                Some(Overlay::Question(question)) => question.dialog.paste(&text),
                Some(Overlay::Palette(palette)) => palette.input.insert(&text),
                Some(Overlay::Filter(input, _)) => {
                    input.insert(&text);
                    let filter = input.text().to_owned();
                    self.view().0.set_filter(&filter);
                }
                // Elsewhere each character would be a command.
                _ => {}
            },
            Event::FocusGained | Event::FocusLost => {}
        }
    }

    fn key(&mut self, event: &KeyEvent) {
        let Some(name) = bindings::name(event) else {
            return;
        };
        let always = matches!(&*name, "Ctrl-c" | "Ctrl-l" | "Ctrl-z");
        match self.overlay.take_if(|_| !always) {
            Some(overlay) => self.overlay_key(overlay, event, &name),
            None => {
                if let Some(key) = bindings::find(self, &name) {
                    key.run(self);
                }
            }
        }
    }

    /// Applies a key to the overlay. The caller has taken it out of `self`, so an early return closes it.
    fn overlay_key(&mut self, mut overlay: Overlay, event: &KeyEvent, name: &str) {
        match &mut overlay {
            Overlay::Help(pane) => match name {
                "j" | "Down" => pane.step(1),
                "k" | "Up" => pane.step(-1),
                "PgDn" | "Space" => pane.step(pane.page()),
                "PgUp" => pane.step(-pane.page()),
                "Esc" | "Enter" | "q" | "?" => return,
                _ => {}
            },

            Overlay::Palette(palette) => {
                let suggestions = self.suggestions(palette.input.text());
                match palette.key(event, &suggestions) {
                    palette::Outcome::Open => {}
                    palette::Outcome::Close => return,
                    palette::Outcome::Run(line) => return self.run_command(&line),
                }
            }

            Overlay::Filter(input, before) => match event.code {
                KeyCode::Enter => return,
                KeyCode::Esc => return self.view().0.set_filter(before),
                KeyCode::Up => self.step(-1),
                KeyCode::Down => self.step(1),
                _ => {
                    input.key(event);
                    self.view().0.set_filter(input.text());
                }
            },

            Overlay::Question(question) => {
                if let Some(decision) = question.dialog.key(event) {
                    return self.decide(overlay, decision);
                }
            }
        }

        self.overlay = Some(overlay);
    }

    fn on_mouse(&mut self, event: MouseEvent) {
        // `wheel` is the number of rows to scroll, or 0 for a click.
        let position = Position::new(event.column, event.row);
        let wheel = match event.kind {
            MouseEventKind::ScrollDown => WHEEL,
            MouseEventKind::ScrollUp => -WHEEL,
            MouseEventKind::Down(MouseButton::Left) => 0,
            _ => return,
        };

        // An open overlay takes all mouse input.
        if let Some(mut overlay) = self.overlay.take() {
            match &mut overlay {
                Overlay::Help(pane) => pane.step(wheel),
                Overlay::Question(question) if wheel == 0 => {
                    if let Some(decision) = question.dialog.click(position) {
                        return self.decide(overlay, decision);
                    }
                }
                _ => {}
            }
            self.overlay = Some(overlay);
            return;
        }

        let tab = self.tabs.iter().find(|(area, _)| area.contains(position));
        if let Some((_, screen)) = tab.filter(|_| wheel == 0) {
            return self.show_screen(*screen);
        }

        // A click in the pane gives it the focus, and a click elsewhere takes the focus away.
        let (view, shared) = self.view();
        let rows = view.rows(shared);
        if let Some(pane) = view.pane().filter(|pane| pane.contains(position)) {
            pane.focused |= wheel == 0;
            return pane.step(wheel);
        }
        if let Some(pane) = view.pane().filter(|_| wheel == 0) {
            pane.focused = false;
        }

        let table = view.table();
        match table.row_at(position).filter(|row| *row < rows.len()) {
            Some(_) if wheel != 0 => table.step(&rows, wheel),
            // A click on the selected row opens it. The first key of each screen has that action.
            Some(row) if table.position(&rows) == row => {
                self.screen.keys(self.tables.kind).1[0].run(self)
            }
            Some(row) => table.select(&rows, row),
            None => {}
        }
    }
}
