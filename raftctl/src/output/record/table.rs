//! Lays out records as a table that fits the terminal.

use dialoguer::console::{measure_text_width, truncate_str};

use super::{Field, GAP, Record, Visibility};
use crate::output::{Style, Tone};

/// How much of a text that may be cut is worth more than the columns with a rank.
const CUT_WIDTH: usize = 24;

/// A table that is printed in parts. Columns keep their width from one part to the next and only
/// grow. The heading is printed again when a column is added.
#[derive(Debug, Default)]
pub(crate) struct Table {
    columns: Vec<Column>,
    /// The columns before some were omitted for lack of space, as indexes of fields.
    wanted: Vec<usize>,
    /// For records that come one at a time: shows all columns, at least this wide.
    widths: Option<&'static [usize]>,
}

#[derive(Debug)]
struct Column {
    index: usize,
    title: String,
    is_number: bool,
    width: usize,
    rank: u8,
    may_cut: bool,
}

impl Table {
    /// Creates a table for records that come one at a time.
    pub(crate) fn streaming(widths: &'static [usize]) -> Self {
        Self {
            widths: Some(widths),
            ..Self::default()
        }
    }

    /// Formats further records. All records of a table have the same fields.
    pub(crate) fn part(&mut self, records: &[Record], style: Style) -> String {
        let Some(first) = records.first() else {
            return String::new();
        };

        // Choose the columns, as indexes of fields. A column appears when a record has text for it, and then stays. A
        // streaming table has all columns from the start.
        let any = |index: usize, test: fn(&Field) -> bool| {
            let mut fields = records.iter().filter_map(|record| record.fields.get(index));
            fields.any(test)
        };
        let mut wanted: Vec<usize> = (0..first.fields.len())
            .filter(|index| {
                let visibility = first.fields[*index].visibility;
                matches!(visibility, Visibility::Everywhere | Visibility::Table)
                    && (self.widths.is_some()
                        || self.wanted.contains(index)
                        || any(*index, Field::has_text))
            })
            .collect();
        wanted.sort_by_key(|index| first.fields[*index].last);

        // Start a new layout if the choice has changed. `least` returns the minimum width of a streaming column.
        let is_new = wanted != self.wanted;
        if is_new {
            let least = |position: usize| self.widths.and_then(|widths| widths.get(position));
            let column = |(position, index): (usize, &usize)| {
                let field = &first.fields[*index];
                let title = field.title().to_uppercase();
                Column {
                    index: *index,
                    width: measure_text_width(&title).max(least(position).copied().unwrap_or(0)),
                    title,
                    is_number: self.widths.is_none()
                        && any(*index, |field| field.value.is_number()),
                    rank: field.rank,
                    may_cut: field.may_cut,
                }
            };
            self.columns = wanted.iter().enumerate().map(column).collect();
            self.wanted = wanted;
        }

        // Widen the columns for these records, and then omit columns if the table is too wide.
        for column in &mut self.columns {
            let fields = records
                .iter()
                .filter_map(|record| record.fields.get(column.index));
            let widths = fields.map(|field| measure_text_width(&field.text()));
            column.width = column.width.max(widths.max().unwrap_or(0));
        }
        self.fit(style.width.unwrap_or(usize::MAX));

        // Only a new layout needs a heading.
        let mut lines = String::new();
        if is_new {
            let titles = self.columns.iter().map(|column| column.title.clone());
            self.line(
                &mut lines,
                titles.map(|title| (title, Tone::Heading)),
                style,
            );
        }

        for record in records {
            let fields = self
                .columns
                .iter()
                .map(|column| &record.fields[column.index]);
            let cells = fields.map(|field| match field.text() {
                text if text == "-" => (text, Tone::Dim),
                text => (text, field.tone),
            });
            self.line(&mut lines, cells, style);
        }

        lines
    }

    /// Omits columns until a line fits into the terminal.
    fn fit(&mut self, width: usize) {
        let needed = |column: &Column| match column.may_cut {
            true => column.width.min(CUT_WIDTH) + GAP,
            false => column.width + GAP,
        };
        let total = |columns: &[Column]| columns.iter().map(needed).sum::<usize>();
        while total(&self.columns) > width.saturating_add(GAP) {
            let ranked = self.columns.iter().filter(|column| column.rank > 0);
            let Some(least) = ranked.map(|column| column.rank).min() else {
                return;
            };
            self.columns.retain(|column| column.rank != least);
        }
    }

    /// Appends a line, cut at the edge of the terminal.
    fn line(&self, lines: &mut String, cells: impl Iterator<Item = (String, Tone)>, style: Style) {
        let mut left = style.width.unwrap_or(usize::MAX);
        // Spaces are written before the next text, so that no line ends with one.
        let mut spaces = 0;
        for (column, (text, tone)) in self.columns.iter().zip(cells) {
            let padding = column.width.saturating_sub(measure_text_width(&text));
            let (before, after) = if column.is_number {
                (padding, 0)
            } else {
                (0, padding)
            };
            spaces += before;
            if !text.is_empty() {
                if spaces >= left {
                    break;
                }
                let text = truncate_str(&text, left - spaces, "\u{2026}");
                left -= spaces + measure_text_width(&text);
                lines.push_str(&" ".repeat(spaces));
                lines.push_str(&tone.paint(&text, style.color));
                spaces = 0;
            }
            spaces += after + GAP;
        }
        lines.push('\n');
    }
}
