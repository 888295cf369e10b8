//! Colours.
//!
//! Screens draw in the styles below. [`Colors::apply`] translates the finished frame for the colours that a terminal
//! has, so no other code depends on the terminal.

use std::ffi::OsString;

use ratatui::{
    buffer::{Buffer, Cell},
    style::{Color, Modifier, Style},
};

/// The terminal's default.
pub(crate) const PLAIN: Style = Style::new();
/// The leader: the accent colour.
pub(crate) const LEADER: Style = colored(Color::Cyan).add_modifier(Modifier::BOLD);
pub(crate) const GOOD: Style = colored(Color::Green);
pub(crate) const WARNING: Style = colored(Color::Yellow);
pub(crate) const BAD: Style = colored(Color::Red);
pub(crate) const CHART: Style = colored(Color::Blue);
pub(crate) const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);
/// Labels, borders, old data.
pub(crate) const DIM: Style = Style::new().add_modifier(Modifier::DIM);
/// The selected row.
pub(crate) const SELECTED: Style = Style::new().bg(Color::DarkGray);
/// The text that a search has found. The line also shows without colours.
pub(crate) const MATCH: Style = WARNING.add_modifier(Modifier::BOLD.union(Modifier::UNDERLINED));
/// The banner of an outage.
pub(crate) const BANNER: Style = BOLD.fg(Color::White).bg(Color::Red);
/// The cursor of a text input, the focused button.
pub(crate) const CURSOR: Style = Style::new().add_modifier(Modifier::REVERSED);

/// Returns the style of a value that may need attention.
pub(crate) fn warn_if(warning: bool) -> Style {
    if warning { WARNING } else { PLAIN }
}

/// Returns the style of a value that may be old.
pub(crate) fn dim_if(old: bool) -> Style {
    if old { DIM } else { PLAIN }
}

const fn colored(color: Color) -> Style {
    Style::new().fg(color)
}

/// The colours of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Colors {
    None,
    /// The terminal's palette.
    Sixteen,
    True,
}

impl Colors {
    /// Returns the colours of a terminal, as `COLORTERM` describes them.
    pub(crate) fn new(color: bool, colorterm: Option<OsString>) -> Self {
        let colorterm = colorterm.unwrap_or_default();
        match colorterm.to_str() {
            _ if !color => Colors::None,
            Some("truecolor" | "24bit") => Colors::True,
            _ => Colors::Sixteen,
        }
    }

    /// Translates a frame for the terminal.
    pub(crate) fn apply(self, buffer: &mut Buffer) {
        for cell in &mut buffer.content {
            match self {
                Colors::None => without_color(cell),
                Colors::Sixteen if Some(cell.bg) == BANNER.bg => {}
                Colors::True if Some(cell.bg) == BANNER.bg => {
                    (cell.fg, cell.bg) = (Color::Rgb(255, 255, 255), Color::Rgb(176, 42, 55));
                }
                Colors::Sixteen => reverse_selected(cell),
                Colors::True => true_color(cell),
            }
        }
    }
}

fn without_color(cell: &mut Cell) {
    if matches!(cell.fg, Color::Yellow | Color::Red) {
        cell.modifier |= Modifier::BOLD;
    }
    cell.fg = Color::Reset;
    reverse_selected(cell);
}

fn reverse_selected(cell: &mut Cell) {
    if cell.bg != Color::Reset {
        // Each colour would become another background.
        (cell.fg, cell.bg) = (Color::Reset, Color::Reset);
        cell.modifier -= Modifier::DIM;
        cell.modifier |= Modifier::REVERSED;
    }
}

fn true_color(cell: &mut Cell) {
    cell.fg = match cell.fg {
        Color::Cyan => Color::Rgb(86, 182, 194),
        Color::Green => Color::Rgb(126, 186, 98),
        Color::Yellow => Color::Rgb(222, 178, 86),
        Color::Red => Color::Rgb(224, 108, 117),
        Color::Blue => Color::Rgb(97, 143, 209),
        _ if cell.modifier.contains(Modifier::DIM) => Color::Rgb(118, 126, 138),
        other => other,
    };
    cell.modifier -= Modifier::DIM;
    if cell.bg != Color::Reset {
        cell.bg = Color::Rgb(48, 56, 70);
        cell.modifier |= Modifier::BOLD;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colors_follow_the_terminal() {
        let colors = |color, value: &str| Colors::new(color, Some(value.into()));
        assert_eq!(colors(false, "truecolor"), Colors::None);
        assert_eq!(colors(true, "truecolor"), Colors::True);
        assert_eq!(colors(true, "24bit"), Colors::True);
        assert_eq!(colors(true, ""), Colors::Sixteen);
    }
}
