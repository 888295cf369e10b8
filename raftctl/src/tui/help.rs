//! The list of keys that `?` opens.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};

use super::{
    bindings::Binding,
    text, theme,
    widgets::{Pane, Panel, centered},
};

/// The lines that show all keys of any screen, on a terminal of 80 columns.
pub(super) const LINES: u16 = 18;

/// The width of a column. Two fit a terminal of 80 columns.
const COLUMN: usize = 37;

/// The space between two columns.
const GAP: usize = 2;

/// The width of a panel with three columns.
const MAX_WIDTH: usize = 3 * COLUMN + 2 * GAP + FRAME;

/// The minimum width of the name of a key, with the space after it.
const NAME: usize = 7;

/// The borders and margins of the panel.
const FRAME: usize = 4;

/// Draws the sections from top to bottom. Each has several columns, so the first one needs no scrolling.
pub(super) fn draw(
    buffer: &mut Buffer,
    area: Rect,
    pane: &mut Pane,
    sections: Vec<(&str, Vec<&Binding>)>,
) {
    let width = match usize::from(area.width) {
        // A narrow margin would show only the borders of the screen below.
        all if all < MAX_WIDTH + 8 => all,
        _ => MAX_WIDTH,
    };
    let cells = width.saturating_sub(FRAME);
    let sections = sections.into_iter().filter(|(_, keys)| !keys.is_empty());
    let sections = Vec::from_iter(sections.map(|(title, keys)| section(title, &keys, cells)));
    let lines = sections.join(&Line::default());
    let place = centered(buffer, area, width, lines.len() + 2);
    let panel = Panel::new("Keys").bottom("Esc close", "");
    pane.draw(buffer, place, panel, &lines);
}

/// Returns a title, and keys in as many columns as fit without a cut.
fn section(title: &str, keys: &[&Binding], cells: usize) -> Vec<Line<'static>> {
    let name = |key: &&Binding| match key.keys {
        "" => format!(":{}", key.command),
        keys => keys.to_owned(),
    };
    let names: Vec<String> = keys.iter().map(name).collect();
    let name = NAME.max(text::widest(names.iter().map(String::as_str)) + 1);
    let column = COLUMN.max(name + text::widest(keys.iter().map(|key| key.about)));
    let rows = keys.len().div_ceil(((cells + GAP) / (column + GAP)).max(1));
    let mut lines = vec![Line::default(); rows];
    for (at, key) in keys.iter().enumerate() {
        let line = &mut lines[at % rows];
        let indent = (at / rows * (column + GAP)).saturating_sub(line.width());
        line.extend([
            Span::raw(" ".repeat(indent)),
            Span::styled(text::pad(&names[at], name), theme::LEADER),
            Span::raw(key.about),
        ]);
    }
    lines.insert(0, Line::styled(title.to_owned(), theme::BOLD));
    lines
}
