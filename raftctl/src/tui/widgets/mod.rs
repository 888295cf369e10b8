//! Widgets. They know nothing about raftnode.

pub(crate) mod chart;
pub(crate) mod dialog;
pub(crate) mod diff;
pub(crate) mod input;
pub(crate) mod table;
pub(crate) mod value;

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Margin, Position, Rect},
    style::Style,
    text::{Line, Span},
    widgets::{Block, Clear, Widget},
};
use regex::bytes::Regex;

use super::{text, theme};

/// Writes a line into a row of an area. An ellipsis marks a line that is too long.
pub(crate) fn put<'a>(buffer: &mut Buffer, area: Rect, row: usize, line: impl Into<Line<'a>>) {
    let Some(row) = area.rows().nth(row).filter(|row| row.width > 0) else {
        return;
    };
    let line = line.into();
    buffer.set_line(row.x, row.y, &line, row.width);
    if line.width() > usize::from(row.width) {
        buffer[(row.right() - 1, row.y)].set_symbol("…");
    }
}

/// Highlights the matches in each row of an area that was drawn.
fn highlight(buffer: &mut Buffer, area: Rect, pattern: &Regex) {
    for row in area.intersection(buffer.area).rows() {
        let (mut line, mut starts, mut x) = (String::new(), Vec::new(), row.x);
        while x < row.right() {
            let symbol = buffer[(x, row.y)].symbol();
            starts.push((line.len(), x));
            line.push_str(symbol);
            // A wide character hides the next cell.
            x = x.saturating_add(if text::width(symbol) > 1 { 2 } else { 1 });
        }
        for found in pattern.find_iter(line.trim_end().as_bytes()) {
            for (_, x) in starts.iter().filter(|it| found.range().contains(&it.0)) {
                buffer[(*x, row.y)].set_style(theme::MATCH);
            }
        }
    }
}

/// Breaks a text between words into lines of one style.
pub(crate) fn wrapped(text: &str, cells: usize, style: Style) -> Vec<Line<'static>> {
    let lines = text::wrap(text, cells).into_iter();
    lines.map(|line| Line::styled(line, style)).collect()
}

/// Writes a centred text and details, to explain why an area is empty.
pub(crate) fn message(buffer: &mut Buffer, area: Rect, text: &str, details: &str) {
    let cells = usize::from(area.width).saturating_sub(4).min(72);
    let mut lines = wrapped(text, cells, theme::PLAIN);
    lines.extend(wrapped(details, cells, theme::DIM));
    let top = usize::from(area.height).saturating_sub(lines.len()) * 2 / 5;
    for (row, line) in area.rows().skip(top).zip(lines) {
        line.centered().render(row, buffer);
    }
}

/// Returns the number of rows that a page scrolls.
fn page(area: Rect) -> isize {
    area.height.saturating_sub(1).max(1).cast_signed().into()
}

/// Returns an area without some columns at the left and right.
pub(crate) fn inset(area: Rect, columns: u16) -> Rect {
    area.inner(Margin::new(columns.min(area.width / 2), 0))
}

/// Returns the area without its first rows.
pub(crate) fn below(mut area: Rect, rows: u16) -> Rect {
    let rows = rows.min(area.height);
    (area.y, area.height) = (area.y + rows, area.height - rows);
    area
}

/// Returns an area of this size in the middle of another one, and empties it.
pub(crate) fn centered(buffer: &mut Buffer, area: Rect, width: usize, height: usize) -> Rect {
    let fit = |size: usize, most: u16| u16::try_from(size).unwrap_or(most).min(most);
    let (width, height) = (fit(width, area.width), fit(height, area.height));
    let place = Rect {
        x: area.x + (area.width - width) / 2,
        y: area.y + (area.height - height) * 2 / 5,
        width,
        height,
    };
    Clear.render(place, buffer);
    place
}

/// A box with a title.
#[derive(Default)]
pub(crate) struct Panel {
    title: Vec<Span<'static>>,
    right: Span<'static>,
    bottom: (String, String),
    focused: bool,
}

impl Panel {
    pub(crate) fn new(title: impl Into<String>) -> Self {
        Self {
            title: vec![Span::styled(title.into(), theme::BOLD)],
            ..Self::default()
        }
    }

    /// Adds details to the title.
    pub(crate) fn about(mut self, text: impl Into<String>) -> Self {
        let text = text.into();
        if !text.is_empty() {
            self.title
                .push(Span::styled(format!(" ─ {text}"), theme::DIM));
        }
        self
    }

    /// Sets a text at the right of the title.
    pub(crate) fn right(mut self, text: impl Into<String>, style: Style) -> Self {
        self.right = Span::styled(text.into(), style);
        self
    }

    /// Sets the texts in the lower border.
    pub(crate) fn bottom(mut self, left: impl Into<String>, right: impl Into<String>) -> Self {
        self.bottom = (left.into(), right.into());
        self
    }

    /// Marks the panel that the keys scroll.
    pub(crate) fn focused(mut self, focused: bool) -> Self {
        self.focused = focused;
        self
    }

    /// Draws the box and returns the area inside.
    pub(crate) fn draw(self, buffer: &mut Buffer, area: Rect) -> Rect {
        let (border, mark) = match self.focused {
            true => (theme::BOLD, "▌ "),
            false => (theme::DIM, ""),
        };
        let block = Block::bordered().border_style(border);
        let inner = block.inner(area);
        block.render(area, buffer);
        if area.height > 1 {
            let top = [vec![Span::styled(mark, theme::BOLD)], self.title].concat();
            edge(buffer, area, area.y, top, self.right);
            let [left, right] =
                [self.bottom.0, self.bottom.1].map(|text| Span::styled(text, theme::DIM));
            edge(buffer, area, area.bottom() - 1, vec![left], right);
        }
        inner
    }
}

/// Writes texts into a border. The right one is left out if there is no room.
fn edge(buffer: &mut Buffer, area: Rect, y: u16, left: Vec<Span>, right: Span) {
    let room = area.width.saturating_sub(2);
    let mut write = |line: Line, at_right: bool| {
        let cells = u16::try_from(line.width() + 2).unwrap_or(room).min(room);
        let x = if at_right {
            area.right().saturating_sub(cells + 1)
        } else {
            area.x + 1
        };
        let place = Rect::new(x, y, cells, 1);
        Clear.render(place, buffer);
        put(buffer, inset(place, 1), 0, line);
        cells
    };
    let left = Line::from(left);
    let mut taken = 0;
    if left.width() > 0 {
        taken = write(left, false);
    }
    if right.width() > 0 && usize::from(taken) + right.width() + 3 <= usize::from(room) {
        write(Line::from(right), true);
    }
}

/// Arranges blocks of lines in two columns.
pub(crate) fn side_by_side(blocks: Vec<Vec<Line<'static>>>, cells: usize) -> Vec<Line<'static>> {
    let total: usize = blocks.iter().map(Vec::len).sum();
    let (mut left, mut right) = (Vec::new(), Vec::new());
    for block in blocks {
        let to_left =
            right.is_empty() && left.len() + block.len() / 2 < total / 2 || left.is_empty();
        // The style of a line would also apply to its neighbour.
        let styled = |Line { style, spans, .. }: Line<'static>| {
            Line::from_iter(
                spans
                    .into_iter()
                    .map(|it| Span::styled(it.content, style.patch(it.style))),
            )
        };
        if to_left { &mut left } else { &mut right }.extend(block.into_iter().map(styled));
    }
    left.resize(left.len().max(right.len()), Line::default());
    let mut right = right.into_iter();
    for line in &mut left {
        let missing = (cells + 3).saturating_sub(line.width());
        line.push_span(Span::raw(" ".repeat(missing)));
        line.extend(right.next().unwrap_or_default());
    }
    left
}

/// Lines that scroll.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pane {
    /// Whether the keys scroll it.
    pub(crate) focused: bool,
    /// Whether it hides the table while it has the focus.
    zoomed: bool,
    scroll: usize,
    lines: usize,
    area: Rect,
}

impl Pane {
    /// Scrolls by this many lines. The last page stays full.
    pub(crate) fn step(&mut self, by: isize) {
        let last = self.lines.saturating_sub(usize::from(self.area.height));
        self.scroll = self.scroll.saturating_add_signed(by).min(last);
    }

    /// Takes all of the area and the focus, or returns both.
    pub(crate) fn zoom(&mut self) {
        self.zoomed = !self.is_zoomed();
        self.focused = self.zoomed;
    }

    pub(crate) fn is_zoomed(&self) -> bool {
        self.zoomed && self.focused
    }

    /// Scrolls to the first line.
    pub(crate) fn rewind(&mut self) {
        self.scroll = 0;
    }

    /// Returns the number of lines that a page scrolls.
    pub(crate) fn page(&self) -> isize {
        page(self.area)
    }

    /// Returns whether this position of the terminal is inside.
    pub(crate) fn contains(&self, position: Position) -> bool {
        self.area.contains(position)
    }

    /// Divides an area between a table and the pane. A small area shows only the one with the focus.
    pub(crate) fn split(&mut self, area: Rect) -> (Option<Rect>, Option<Rect>) {
        self.zoomed &= self.focused;
        let layout = match (area.width, area.height) {
            _ if self.zoomed => return (None, Some(area)),
            (150.., _) => Layout::horizontal([64, 36].map(Constraint::Fill)),
            (100.., _) => Layout::horizontal([57, 43].map(Constraint::Fill)),
            (_, 16..) if self.focused => {
                Layout::vertical([Constraint::Length(8), Constraint::Fill(1)])
            }
            (_, 16..) => Layout::vertical([55, 45].map(Constraint::Fill)),
            _ if self.focused => return (None, Some(area)),
            _ => return (Some(area), None),
        };
        let [table, pane] = layout.areas(area);
        (Some(table), Some(pane))
    }

    /// Highlights the matches in the lines that were drawn, from the line `first` on.
    pub(crate) fn highlight(&self, buffer: &mut Buffer, first: usize, pattern: &Regex) {
        for row in self.area.rows().skip(first.saturating_sub(self.scroll)) {
            highlight(buffer, row, pattern);
        }
    }

    /// Draws the lines in a panel.
    pub(crate) fn draw(&mut self, buffer: &mut Buffer, area: Rect, panel: Panel, lines: &[Line]) {
        let height = usize::from(area.height.saturating_sub(2));
        self.lines = lines.len();
        self.scroll = self.scroll.min(lines.len().saturating_sub(height));
        let last = self.scroll + height;
        let mut panel = panel.focused(self.focused);
        if height > 0 && lines.len() > height {
            panel.bottom.1 = format!("{}-{last} of {}", self.scroll + 1, lines.len());
        }
        self.area = inset(panel.draw(buffer, area), 1);
        for (row, line) in lines.iter().skip(self.scroll).take(height).enumerate() {
            put(buffer, self.area, row, line.clone());
        }
    }
}
