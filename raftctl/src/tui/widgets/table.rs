//! A table with a selected row, a filter and an order.
//!
//! The caller lists the rows for every frame. The table remembers which row is selected by its identity, so
//! the selection stays on its row when others come, go or change places.

use std::collections::BTreeSet;

use bytes::Bytes;
use ratatui::{
    buffer::Buffer,
    layout::{Position, Rect},
    style::Style,
    text::Span,
};
use regex::bytes::Regex;

use super::{below, highlight, put};
use crate::tui::{
    text::{distinct, widest, width},
    theme,
};

/// The minimum space between two columns. It may double.
const GAP: u16 = 2;

/// The width of the largest number.
const MAX_NUMBER: u16 = 20;

/// A column of a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Column {
    pub(crate) title: &'static str,
    width: u16,
    right: bool,
    grows: bool,
    sorts: bool,
    /// Whether a sort begins with the largest value.
    descends: bool,
    is_name: bool,
    /// The width of the widest name on the screen.
    wanted: u16,
    /// Columns with a higher number are left out first. 0 stays.
    spare: u8,
}

impl Column {
    /// Returns a column of text.
    pub(crate) const fn text(title: &'static str, width: u16) -> Self {
        Self {
            title,
            width,
            right: false,
            grows: false,
            sorts: false,
            descends: false,
            is_name: false,
            wanted: 0,
            spare: 0,
        }
    }

    /// Returns a column of names. A long name keeps the part that differs from the others on the screen.
    pub(crate) const fn name(title: &'static str, width: u16) -> Self {
        let mut column = Self::text(title, width);
        column.is_name = true;
        column
    }

    /// Returns a column of numbers.
    pub(crate) const fn number(title: &'static str, width: u16) -> Self {
        let mut column = Self::text(title, width);
        column.right = true;
        column
    }

    /// Allows omitting the column on a narrow terminal.
    pub(crate) const fn spare(mut self, spare: u8) -> Self {
        self.spare = spare;
        self
    }

    /// Gives the column the remaining width. Of two such columns, the first takes what its names need.
    pub(crate) const fn grows(mut self) -> Self {
        self.grows = true;
        self
    }

    /// Lets the rows be sorted by this column.
    pub(crate) const fn sorts(mut self) -> Self {
        self.sorts = true;
        self
    }

    /// Lets the rows be sorted by this column, the largest value first.
    pub(crate) const fn sorts_down(mut self) -> Self {
        self.descends = true;
        self.sorts()
    }
}

/// A text and its style.
pub(crate) type Cell = (String, Style);

/// A row, before it is drawn.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    /// The index of the item in the caller's collection.
    pub(crate) item: usize,
    /// The identity of the row.
    pub(crate) id: Bytes,
    /// The name to copy. Filters search in it.
    pub(crate) name: String,
    /// More text that filters search in.
    pub(crate) about: String,
    /// The sort key for the current column: a number, then a text.
    pub(crate) order: (u64, String),
}

impl Row {
    fn contains(&self, text: &str) -> bool {
        let text = text.to_lowercase();
        text.is_empty()
            || self.name.to_lowercase().contains(&text)
            || self.about.to_lowercase().contains(&text)
    }
}

/// The state of a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// Only rows that contain this text are listed.
    pub(crate) filter: String,
    /// The last filter: `n` and `N` look for it.
    searched: String,
    /// The column that rows are sorted by. The first one keeps the caller's order.
    pub(crate) column: usize,
    pub(crate) descending: bool,
    /// The identities of the marked rows.
    pub(crate) marked: BTreeSet<Bytes>,
    /// Whether the selection stays at the top while it is there, as in a log that grows at the top.
    pub(crate) follows: bool,
    /// Whether it shows only its first rows, without titles and without a selection.
    is_passive: bool,
    selected: Option<Bytes>,
    at: usize,
    /// The first row on the screen.
    offset: usize,
    area: Rect,
    columns: &'static [Column],
    /// The index, position and width of the columns on the screen.
    places: Vec<(usize, u16, u16)>,
}

impl Table {
    /// Returns a table that takes no input, for a small panel.
    pub(crate) fn passive() -> Self {
        Self {
            is_passive: true,
            ..Self::default()
        }
    }

    /// Returns the rows that pass the filter, in order.
    pub(crate) fn arrange(&self, rows: impl Iterator<Item = Row>) -> Vec<Row> {
        let mut rows: Vec<Row> = rows.filter(|row| row.contains(&self.filter)).collect();
        if self.column > 0 {
            rows.sort_by(|one, other| one.order.cmp(&other.order));
        }
        if self.descending {
            rows.reverse();
        }
        rows
    }

    /// Sets the filter.
    pub(crate) fn set_filter(&mut self, text: &str) {
        text.clone_into(&mut self.filter);
        if !text.is_empty() {
            text.clone_into(&mut self.searched);
        }
    }

    /// Returns whether a filter or a search needs the texts of the rows.
    pub(crate) fn is_searched(&self) -> bool {
        !self.searched.is_empty()
    }

    /// Returns the filter for the title of the panel.
    pub(crate) fn filter_text(&self) -> String {
        match self.filter.is_empty() {
            true => String::new(),
            false => format!("/{}", self.filter),
        }
    }

    /// Sorts by the next column.
    pub(crate) fn sort(&mut self) {
        let next = (self.column + 1..self.columns.len()).find(|at| self.columns[*at].sorts);
        self.column = next.unwrap_or(0);
        self.descending = next.is_some_and(|at| self.columns[at].descends);
    }

    /// Reverses the order, unless the rows have only one.
    pub(crate) fn reverse(&mut self) {
        let sorts = self.columns.iter().any(|column| column.sorts);
        self.descending = sorts && !self.descending;
    }

    /// Returns the index of the selected row. Rows that came or went above it do not move it on the
    /// screen.
    pub(crate) fn position(&mut self, rows: &[Row]) -> usize {
        let selected = self.selected.as_ref();
        let found = selected.and_then(|id| rows.iter().position(|row| row.id == *id));
        let at = found.unwrap_or(self.at).min(rows.len().saturating_sub(1));
        // At the top, new rows are shown above the selected one.
        if self.offset > 0 || at >= usize::from(self.area.height) {
            self.offset = (self.offset + at).saturating_sub(self.at);
        }
        self.at = at;
        at
    }

    /// Returns the selected row.
    pub(crate) fn selected<'a>(&mut self, rows: &'a [Row]) -> Option<&'a Row> {
        rows.get(self.position(rows))
    }

    /// Selects a row.
    pub(crate) fn select(&mut self, rows: &[Row], at: usize) {
        self.position(rows);
        self.at = at.min(rows.len().saturating_sub(1));
        let follows = self.follows && self.at == 0;
        self.selected = rows.get(self.at).map(|row| row.id.clone());
        self.selected.take_if(|_| follows);
    }

    /// Selects a row by its identity, whether or not it is listed yet.
    pub(crate) fn select_id(&mut self, id: Bytes) {
        self.selected = Some(id);
    }

    /// Moves the selection by this many rows.
    pub(crate) fn step(&mut self, rows: &[Row], by: isize) {
        let at = self.position(rows).saturating_add_signed(by);
        self.select(rows, at);
    }

    /// Returns the rows that were on the screen in the last frame.
    pub(crate) fn visible<'a, T>(&self, rows: &'a [T]) -> &'a [T] {
        let rest = rows.get(self.offset..).unwrap_or_default();
        &rest[..rest.len().min(self.area.height.into())]
    }

    /// Returns the number of rows that a page scrolls.
    pub(crate) fn page(&self) -> isize {
        super::page(self.area)
    }

    /// Selects the next row that contains the last filter, or the previous one.
    pub(crate) fn search(&mut self, rows: &[Row], forward: bool) {
        if self.searched.is_empty() {
            return;
        }
        let (at, count) = (self.position(rows), rows.len());
        let next = (1..count)
            .map(|step| if forward { at + step } else { at + count - step } % count)
            .find(|at| rows[*at].contains(&self.searched));
        if let Some(next) = next {
            self.select(rows, next);
        }
    }

    /// Returns the row at a position of the terminal, whether or not there is one.
    pub(crate) fn row_at(&self, position: Position) -> Option<usize> {
        let inside = self.area.contains(position);
        inside.then(|| self.offset + usize::from(position.y - self.area.y))
    }

    /// Draws the column titles and the rows that fit. `cells` is called for these rows only.
    pub(crate) fn draw(
        &mut self,
        buffer: &mut Buffer,
        area: Rect,
        columns: &'static [Column],
        rows: &[Row],
        focused: bool,
        cells: impl Fn(&Row) -> Vec<Cell>,
    ) {
        self.columns = columns;
        self.area = below(area, (!self.is_passive).into());
        let height = usize::from(self.area.height);

        // Remember the selected row by its identity, unless the selection follows the top.
        let at = self.position(rows);
        if self.selected.is_none() && !self.follows {
            self.selected = rows.get(at).map(|row| row.id.clone());
        }

        // Scroll just enough to show the selected row, and not beyond the last row.
        self.offset = self
            .offset
            .clamp((at + 1).saturating_sub(height).min(at), at);
        self.offset = self.offset.min(rows.len().saturating_sub(height));

        // Fit the columns to the visible rows. The column that the rows are sorted by is never left out.
        let visible = self.visible(rows);
        let mut shown: Vec<_> = visible.iter().map(cells).collect();
        let mut fitted = widened(columns, &shown, area.width);
        if let Some(sorted) = fitted.get_mut(self.column).filter(|it| it.sorts) {
            sorted.spare = 0;
        }
        let places = places(&fitted, area.width.saturating_sub(2));
        for (at, _, wide) in places.iter().filter(|place| columns[place.0].is_name) {
            shorten(&mut shown, *at, usize::from(*wide));
        }

        // Writes one row. The first cell of the line stays free for a mark.
        let mut write = |y: u16, cells: &[Cell]| {
            for (at, x, wide) in &places {
                let (text, style) = &cells[*at];
                let free = wide.saturating_sub(u16::try_from(width(text)).unwrap_or(*wide));
                let indent = if columns[*at].right { free } else { 0 };
                let place = Rect::new(area.x + 1 + x + indent, y, wide - indent, 1);
                let text = Span::styled(text, *style);
                put(buffer, place.intersection(area), 0, text);
            }
        };

        let head: Vec<Cell> = (0..columns.len())
            .map(|at| self.title(columns, at))
            .collect();
        if !self.is_passive {
            write(area.y, &head);
        }
        for (line, cells) in self.area.rows().zip(&shown) {
            write(line.y, cells);
        }

        // Highlight the selected row, and then the marked ones.
        let line = self.area.rows().nth(at - self.offset);
        if let Some(line) = line.filter(|_| !rows.is_empty() && !self.is_passive) {
            put(buffer, line, 0, Span::styled("▌", theme::LEADER));
            buffer.set_style(line, [theme::BOLD, theme::SELECTED][usize::from(focused)]);
        }
        for (line, row) in self.area.rows().zip(visible) {
            if self.marked.contains(&row.id) {
                put(buffer, line, 0, "✓");
                buffer.set_style(line, theme::WARNING);
            }
        }

        self.places = places;
    }

    /// Highlights the matches in a column that was drawn.
    pub(crate) fn highlight(&self, buffer: &mut Buffer, column: usize, pattern: &Regex) {
        if let Some(&(_, x, width)) = self.places.iter().find(|place| place.0 == column) {
            let cells = Rect {
                x: self.area.x + 1 + x,
                width,
                ..self.area
            };
            highlight(buffer, cells.intersection(self.area), pattern);
        }
    }

    /// Returns a column's title, marked if the rows are sorted by it.
    fn title(&self, columns: &[Column], at: usize) -> Cell {
        let column = columns[at];
        if at != self.column || (at == 0 && !self.descending) {
            return (column.title.to_owned(), theme::DIM);
        }
        let mark = if self.descending { "▼" } else { "▲" };
        let title = if column.right {
            format!("{mark} {}", column.title)
        } else {
            format!("{} {mark}", column.title)
        };
        (title, theme::BOLD)
    }
}

/// Shortens the names in a column.
fn shorten(rows: &mut [Vec<Cell>], column: usize, cells: usize) {
    let names: Vec<&str> = rows.iter().map(|row| &*row[column].0).collect();
    let short = Vec::from_iter(names.iter().map(|name| distinct(name, &names, cells)));
    for (row, name) in rows.iter_mut().zip(short) {
        row[column].0 = name;
    }
}

/// Widens the columns whose names or numbers do not fit. After a restore, revisions and leases have up to 16 digits.
fn widened(columns: &[Column], rows: &[Vec<Cell>], room: u16) -> Vec<Column> {
    let mut columns = columns.to_vec();
    for (at, column) in columns.iter_mut().enumerate().filter(|it| it.1.is_name) {
        let widest = widest(rows.iter().map(|row| &*row[at].0));
        column.wanted = u16::try_from(widest).unwrap_or(u16::MAX);
        // A name matters more than the columns that can be left out.
        if column.grows {
            column.width = column.width.max(column.wanted.min(room / 3));
        }
    }
    for cells in rows {
        for (column, (text, _)) in columns.iter_mut().zip(cells) {
            if !column.grows
                && text.bytes().all(|it| it.is_ascii_digit())
                && let Ok(digits @ ..=MAX_NUMBER) = u16::try_from(text.len())
            {
                column.width = column.width.max(digits);
            }
        }
    }
    columns
}

/// Chooses the columns that fit. Returns their index, position and width.
fn places(columns: &[Column], width: u16) -> Vec<(usize, u16, u16)> {
    // Each column is counted with the gap after it. The last one needs no gap, so add one to the width.
    let width = width + GAP;
    let mut kept: Vec<usize> = (0..columns.len()).collect();
    let needed = |kept: &[usize]| -> u16 { kept.iter().map(|at| columns[*at].width + GAP).sum() };

    // Leave out spare columns until the rest fits, those with the highest number first.
    while needed(&kept) > width {
        let last = kept.iter().copied().max_by_key(|at| columns[*at].spare);
        match last.filter(|at| columns[*at].spare > 0) {
            Some(last) => kept.retain(|at| *at != last),
            None => break,
        }
    }

    // Without a column that grows, the gaps take some of the unused width. `rest` is what remains for the columns.
    let left = width.saturating_sub(needed(&kept));
    let grows = kept.iter().any(|at| columns[*at].grows);
    let count = u16::try_from(kept.len()).unwrap_or(1).max(1);
    let gap = if grows {
        GAP
    } else {
        GAP + (left / count).min(GAP)
    };
    let mut rest = if grows {
        left
    } else {
        left - (gap - GAP) * (count - 1)
    };

    // `last` is the column that takes all remaining width: the last one that grows, or else the first column.
    let last = kept
        .iter()
        .copied()
        .rfind(|at| columns[*at].grows)
        .unwrap_or(0);

    // Place the columns from left to right. Each column but `last` widens only as far as its names need, and by at
    // most half of the rest if it does not grow.
    let mut x = 0;
    let place = |at: usize| {
        let column = columns[at];
        let extra = match column.grows {
            _ if at == last => rest,
            true => column.wanted.saturating_sub(column.width).min(rest),
            false => column.wanted.saturating_sub(column.width).min(rest / 2),
        };
        rest -= extra;
        let wide = column.width + extra;
        let place = (at, x, wide);
        x += wide + gap;
        place
    };
    kept.into_iter().map(place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(names: &[&str]) -> Vec<Row> {
        let row = |name: &&str| Row {
            id: Bytes::copy_from_slice(name.as_bytes()),
            name: (*name).to_owned(),
            ..Row::default()
        };
        names.iter().map(row).collect()
    }

    fn drawn(table: &mut Table, rows: &[Row]) -> Vec<String> {
        let area = Rect::new(0, 0, 12, 4);
        let mut buffer = Buffer::empty(area);
        const COLUMNS: &[Column] = &[Column::text("name", 6)];
        let cells = |row: &Row| vec![(row.name.clone(), theme::PLAIN)];
        table.draw(&mut buffer, area, COLUMNS, rows, true, cells);
        let lines = area.rows().skip(1);
        let line = |row: Rect| -> String {
            let text: String = row.positions().map(|at| buffer[at].symbol()).collect();
            text.trim_end().to_owned()
        };
        lines.map(line).collect()
    }

    #[test]
    fn columns_are_left_out_by_priority() {
        let columns = [
            Column::text("a", 4).grows(),
            Column::number("b", 6).spare(1),
            Column::number("c", 5).spare(2),
        ];
        assert_eq!(places(&columns, 19), [(0, 0, 4), (1, 6, 6), (2, 14, 5)]);
        assert_eq!(places(&columns, 18), [(0, 0, 10), (1, 12, 6)]);
        assert_eq!(places(&columns, 3), [(0, 0, 4)]);
    }

    #[test]
    fn the_selection_stays_on_its_row_and_in_its_line() {
        let mut table = Table::default();
        let all = rows(&["b", "c", "d", "e", "f"]);
        assert_eq!(drawn(&mut table, &all), ["▌b", " c", " d"]);
        table.step(&all, 3);
        assert_eq!(drawn(&mut table, &all), [" c", " d", "▌e"]);
        table.step(&all, -1);
        let more = rows(&["a", "b", "bb", "c", "d", "e", "f"]);
        assert_eq!(drawn(&mut table, &more), [" c", "▌d", " e"]);
        // Its row is gone: the next one takes its place.
        assert_eq!(
            drawn(&mut table, &rows(&["a", "b", "c", "e"])),
            [" b", " c", "▌e"]
        );
        // New rows above are seen at the top.
        let mut top = Table::default();
        drawn(&mut top, &all);
        assert_eq!(drawn(&mut top, &more), [" a", "▌b", " bb"]);
    }

    #[test]
    fn a_log_is_followed_until_another_row_is_selected() {
        let mut table = Table {
            follows: true,
            ..Table::default()
        };
        assert_eq!(drawn(&mut table, &rows(&["2", "1"])), ["▌2", " 1", ""]);
        let all = rows(&["3", "2", "1"]);
        assert_eq!(drawn(&mut table, &all), ["▌3", " 2", " 1"]);
        table.step(&all, 1);
        assert_eq!(
            drawn(&mut table, &rows(&["4", "3", "2", "1"])),
            [" 4", " 3", "▌2"]
        );
    }

    #[test]
    fn search_wraps_around() {
        let all = rows(&["user:1", "x", "User:2"]);
        let mut table = Table::default();
        table.set_filter("user");
        assert_eq!(table.arrange(all.clone().into_iter()).len(), 2);
        table.set_filter("");
        let mut next = |forward| {
            table.search(&all, forward);
            table.selected(&all).unwrap().name.clone()
        };
        assert_eq!(
            [next(true), next(true), next(false)],
            ["User:2", "user:1", "User:2"]
        );
    }
}
