//! The command palette: `:` and the name of a command, with completion.
//!
//! The commands are those of the keys, and two that take a name: `ns NAME PREFIX` and `watch NAME PREFIX`.
//! The name of a namespace alone also finds it.

use crossterm::event::{KeyCode, KeyEvent};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
    widgets::{Clear, Widget},
};

use super::{
    Dashboard, bindings,
    text::{distinct, pad, widest},
    theme,
    widgets::{Panel, input::Input, put},
};

/// The maximum number of suggestions that are visible.
const LINES: u16 = 30;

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

        // Place the panel directly above the prompt. Its border takes two rows.
        let wanted = u16::try_from(suggestions.len()).unwrap_or(LINES);
        let height = (wanted.clamp(1, LINES) + 2).min(area.height.saturating_sub(3));
        let place = Rect {
            y: area.bottom().saturating_sub(height + 1),
            width: area.width.min(90),
            height,
            ..area
        };
        Clear.render(place, buffer);

        let keys = "Enter run   Tab complete   Esc close";
        let position = match suggestions.len() {
            0 => "no match".to_owned(),
            count => format!("{} of {count}", self.selected + 1),
        };
        let inner = Panel::new("Commands")
            .bottom(keys, position)
            .draw(buffer, place);

        // Scroll so that the selection is visible. `hidden` is the number of suggestions above the panel, and `cells`
        // is the width of the names.
        let lines = usize::from(inner.height);
        let hidden = (self.selected + 1).saturating_sub(lines);
        let shown = suggestions.iter().skip(hidden).take(lines);
        let names: Vec<&str> = shown.clone().map(|(name, _)| &**name).collect();
        let cells = widest(names.iter().copied())
            .max(20)
            .min(usize::from(inner.width) * 3 / 5);

        for (line, (name, about)) in shown.enumerate() {
            let at = hidden + line;
            let name = Span::styled(pad(&distinct(name, &names, cells), cells), theme::BOLD);
            let about = Span::styled(format!("  {about}"), theme::DIM);
            let text = Line::from(vec![Span::raw(" "), name, about]);
            put(buffer, inner, line, text);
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
        // After `ns ` or `watch `, complete the name of a namespace.
        if let Some((verb @ ("ns" | "watch"), rest)) = typed.trim_start().split_once(' ') {
            let about = match verb {
                "ns" => "open the namespace in the browser",
                _ => "watch the namespace, or a prefix in it",
            };
            let rest = rest.trim();
            let listed = self.namespaces.listed.iter().flatten();
            let names = listed.map(|namespace| (namespace.name.clone(), about));
            let mut names = ranked(names, rest);

            // Also offer the typed name, because a namespace may exist although it is not listed yet.
            if !rest.is_empty() && names.iter().all(|(name, _)| name != rest) {
                names.push((rest.to_owned(), about));
            }

            let line = |(name, about)| (format!("{verb} {name}"), about);
            return names.into_iter().map(line).collect();
        }

        let typed = typed.trim();
        let keys = bindings::all(self).filter(|key| !key.command.is_empty());
        let (offered, withheld): (Vec<_>, Vec<_>) = keys.partition(|key| key.is_offered(self));
        let (places, actions): (Vec<_>, Vec<_>) =
            offered.into_iter().partition(|key| key.is_place());
        let command = |key: &bindings::Binding| (key.command.to_owned(), key.about);
        let listed = self.namespaces.listed.iter().flatten();
        let readable = listed.filter(|it| !self.shared.rights.reads_nothing(Some(&it.name)));
        let more = [
            ("ns ", "open a namespace in the browser"),
            ("watch ", "watch a namespace"),
        ];

        // Suggestions of equal rank keep this order: screens and views, namespaces, actions.
        let mut all: Vec<Suggestion> = places.into_iter().map(command).collect();
        all.extend(readable.map(|it| (format!("ns {}", it.name), "open the namespace")));
        all.extend(actions.into_iter().map(command));
        all.extend(more.map(|(name, about)| (name.to_owned(), about)));

        // The full name of a withheld command must not run a similar one. So keep only a namespace with that name.
        if withheld.iter().any(|key| key.command == typed) {
            all.retain(|(line, _)| line.strip_prefix("ns ") == Some(typed));
        }

        ranked(all.into_iter(), typed)
    }

    /// Runs a command.
    pub(crate) fn run_command(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        match (words.next(), words.next(), words.next()) {
            (Some("ns"), Some(name), prefix) => {
                self.browse(name.to_owned(), prefix.unwrap_or_default())
            }
            (Some("watch"), Some(name), prefix) => {
                self.watch_keys(name.to_owned(), prefix.unwrap_or_default());
            }
            _ => {
                let mut keys = bindings::all(self);
                match keys.find(|key| !line.is_empty() && key.command == line.trim()) {
                    Some(key) => key.run(self),
                    None => self
                        .shared
                        .show_error(format!("no command or namespace {line:?}; : lists them")),
                }
            }
        }
    }
}

/// Returns the names that contain the text, or its letters in order. Earlier and shorter matches are better.
///
/// A namespace follows a command that matches as early, unless its name is complete. So `:q` quits beside `qa`.
fn ranked(names: impl Iterator<Item = Suggestion>, text: &str) -> Vec<Suggestion> {
    let text = text.to_lowercase();
    let rank = |name: &str| {
        let namespace = name.strip_prefix("ns ").filter(|name| !name.is_empty());
        let name = namespace.unwrap_or(name).to_lowercase();
        let mut letters = name.chars();
        let in_order = text.chars().all(|letter| letters.any(|it| it == letter));
        let order = (!text.is_empty()).then_some((name != text, namespace.is_some(), name.len()));
        name.find(&text)
            .or(in_order.then_some(usize::MAX))
            .map(|at| (at, order))
    };
    let ranks = names.filter_map(|suggestion| Some((rank(&suggestion.0)?, suggestion)));
    let mut ranked: Vec<_> = ranks.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
        .into_iter()
        .map(|(_, suggestion)| suggestion)
        .collect()
}
