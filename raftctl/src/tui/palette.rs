//! The command palette: `:` and the name of a command, with completion.
//!
//! The commands are those of the keys, and two that take a name: `ns NAME` and `watch NAME PREFIX`.

use crossterm::event::{KeyCode, KeyEvent};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
    widgets::{Clear, Widget},
};

use super::{
    Dashboard, bindings,
    text::pad,
    theme,
    widgets::{Panel, input::Input, put},
};

/// The number of suggestions that are visible.
const LINES: u16 = 8;

/// The effect of a key.
pub(crate) enum Outcome {
    Open,
    Close,
    Run(String),
}

#[derive(Default)]
pub(crate) struct Palette {
    pub(crate) input: Input,
    selected: usize,
}

impl Palette {
    pub(crate) fn key(&mut self, event: &KeyEvent, suggestions: &[Suggestion]) -> Outcome {
        let count = suggestions.len().max(1);
        let selected = suggestions.get(self.selected).map(|(line, _)| line.clone());
        match event.code {
            KeyCode::Esc => return Outcome::Close,
            KeyCode::Backspace if self.input.text().is_empty() => return Outcome::Close,
            KeyCode::Down => self.selected = (self.selected + 1) % count,
            KeyCode::Up => self.selected = (self.selected + count - 1) % count,
            KeyCode::Enter => match selected {
                // The command needs a name.
                Some(line) if line.ends_with(' ') => self.set(line),
                Some(line) => return Outcome::Run(line),
                None => return Outcome::Run(self.input.text().to_owned()),
            },
            KeyCode::Tab => self.set(selected.unwrap_or_default()),
            _ => {
                self.input.key(event);
                self.selected = 0;
            }
        }
        Outcome::Open
    }

    fn set(&mut self, line: String) {
        self.input = Input::new(line);
        self.selected = 0;
    }

    /// Draws the command in the last row and the suggestions above it.
    pub(crate) fn draw(&self, buffer: &mut Buffer, area: Rect, suggestions: &[Suggestion]) {
        self.input.draw_prompt(buffer, area, " :");
        let height = (LINES + 2).min(area.height.saturating_sub(3));
        let place = Rect {
            y: area.bottom().saturating_sub(height + 1),
            width: area.width.min(90),
            height,
            ..area
        };
        Clear.render(place, buffer);
        let keys = "Enter run   Tab complete   Esc close";
        let inner = Panel::new("Commands").bottom(keys, "").draw(buffer, place);
        let lines = usize::from(inner.height);
        let hidden = (self.selected + 1).saturating_sub(lines);
        for (line, (at, (name, about))) in suggestions
            .iter()
            .enumerate()
            .skip(hidden)
            .take(lines)
            .enumerate()
        {
            let name = Span::styled(pad(name, usize::from(inner.width) * 2 / 5), theme::BOLD);
            let about = Span::styled(format!("  {about}"), theme::DIM);
            put(
                buffer,
                inner,
                line,
                Line::from(vec![Span::raw(" "), name, about]),
            );
            if let Some(row) = inner.rows().nth(line).filter(|_| at == self.selected) {
                buffer.set_style(row, theme::SELECTED);
            }
        }
    }
}

/// A command and its description.
pub(crate) type Suggestion = (String, &'static str);

impl Dashboard {
    /// Returns the commands that match the typed text, the best first.
    pub(crate) fn suggestions(&self, typed: &str) -> Vec<Suggestion> {
        if let Some((verb @ ("ns" | "watch"), rest)) = typed.trim_start().split_once(' ') {
            let about = match verb {
                "ns" => "open the namespace in the browser",
                _ => "watch the namespace, or a prefix in it",
            };
            let rest = rest.trim();
            let listed = self.namespaces.listed.iter().flatten();
            let names = listed.map(|namespace| (namespace.name.clone(), about));
            let mut names = ranked(names, rest);
            // A namespace may exist although it is not listed yet.
            if !rest.is_empty() && names.iter().all(|(name, _)| name != rest) {
                names.push((rest.to_owned(), about));
            }
            let line = |(name, about)| (format!("{verb} {name}"), about);
            return names.into_iter().map(line).collect();
        }
        let keys = bindings::all(self);
        let commands = keys.filter(|key| !key.command.is_empty());
        let commands = commands.map(|key| (key.command, key.about));
        let more = [
            ("ns ", "open a namespace in the browser"),
            ("watch ", "watch a namespace"),
        ];
        let commands = commands
            .chain(more)
            .map(|(name, about)| (name.to_owned(), about));
        ranked(commands, typed.trim())
    }

    /// Runs a command.
    pub(crate) fn run_command(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        match (words.next(), words.next(), words.next()) {
            (Some("ns"), Some(name), None) => self.browse(name.to_owned(), ""),
            (Some("watch"), Some(name), prefix) => {
                self.watch_keys(name.to_owned(), prefix.unwrap_or_default());
            }
            _ => {
                let mut keys = bindings::all(self);
                match keys.find(|key| !line.is_empty() && key.command == line) {
                    Some(key) => key.run(self),
                    None => self
                        .shared
                        .show_error(format!("unknown command {line:?}; press ? for help")),
                }
            }
        }
    }
}

/// Returns the names that contain the text, or its letters in order. Earlier and shorter matches are better.
fn ranked(names: impl Iterator<Item = Suggestion>, text: &str) -> Vec<Suggestion> {
    let text = text.to_lowercase();
    let rank = |name: &str| {
        let name = name.to_lowercase();
        let mut letters = name.chars();
        let in_order = text.chars().all(|letter| letters.any(|it| it == letter));
        let length = if text.is_empty() { 0 } else { name.len() };
        name.find(&text)
            .or(in_order.then_some(usize::MAX))
            .map(|at| (at, length))
    };
    let ranks = names.filter_map(|suggestion| Some((rank(&suggestion.0)?, suggestion)));
    let mut ranked: Vec<_> = ranks.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
        .into_iter()
        .map(|(_, suggestion)| suggestion)
        .collect()
}
