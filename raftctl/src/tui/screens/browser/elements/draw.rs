//! Draws the elements: as a table with the value of one, or as a preview beside the keys.

use bytes::Bytes;
use common::types::{Collection, CollectionKind};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};

use super::{Elements, Listed};
use crate::{
    output::describe::summary,
    tui::{
        Shared,
        screens::browser::pattern,
        text::{self, counted_as, escape, grouped},
        theme, trouble,
        widgets::{
            Panel, message,
            table::{Column, Row},
            wrapped,
        },
    },
};

const UNREAD: &str = "The elements could not be read.";

/// Returns the columns for the label and the line.
fn columns(kind: Option<CollectionKind>) -> &'static [Column] {
    const VALUE: Column = Column::text("value", 18).grows();
    const NUMBERED: &[Column] = &[Column::number("#", 3), VALUE];
    const SCORED: &[Column] = &[Column::name("score", 5).grows(), VALUE];
    const FIELDS: &[Column] = &[Column::name("field", 5).grows(), VALUE];
    const ITEMS: &[Column] = &[Column::name("id", 15).grows(), VALUE];
    match kind {
        Some(CollectionKind::SortedSet) => SCORED,
        Some(CollectionKind::Hash | CollectionKind::Bitmap) => FIELDS,
        Some(CollectionKind::Stream) => ITEMS,
        _ => NUMBERED,
    }
}

impl Elements {
    fn columns(&self) -> &'static [Column] {
        columns(self.collection.map(|it| it.kind))
    }

    /// Returns whether the labels only count the elements.
    fn is_numbered(&self) -> bool {
        let kind = self.collection.map(|it| it.kind);
        matches!(kind, Some(CollectionKind::List | CollectionKind::Set))
    }

    fn error(&self) -> Option<&String> {
        self.loaded.as_ref()?.page.as_ref().err()
    }

    /// Numbers the page, if there are several.
    fn paging(&self) -> String {
        let has_next = self.page().is_some_and(|it| it.next.is_some());
        if !has_next && self.starts.is_empty() {
            return String::new();
        }
        let previous = if self.starts.is_empty() {
            ""
        } else {
            "   [ previous"
        };
        let next = if has_next { "   ] next" } else { "" };
        format!(
            "page {}{previous}{next}",
            grouped(self.starts.len() as u64 + 1)
        )
    }

    /// Returns a heading and the elements of a key, for the pane beside the keys.
    pub(in super::super) fn preview(
        &self,
        key: &Bytes,
        collection: Collection,
        width: usize,
    ) -> Vec<Line<'static>> {
        let mut lines = vec![Line::from(vec![
            Span::styled(summary(collection), theme::BOLD),
            Span::styled("   Enter opens it", theme::DIM),
        ])];
        if !self.is_about(key) || self.loaded.is_none() {
            lines.push(Line::styled("…", theme::DIM));
            return lines;
        }
        let search = Some(&self.search.0).filter(|it| !it.is_empty());
        let notes = search
            .map(|it| format!("only those with \"{it}\""))
            .into_iter()
            .chain([self.paging()]);
        lines.extend(
            notes
                .filter(|it| !it.is_empty())
                .map(|it| Line::styled(it, theme::DIM)),
        );
        if let Some(reason) = self.error() {
            lines.extend(wrapped(&format!("{UNREAD} {reason}"), width, theme::BAD));
        }
        let line = |it: &Listed| match self.is_numbered() {
            true => it.line.clone(),
            false => format!("{}  {}", it.label, it.line),
        };
        lines.extend(self.listed().iter().map(|it| Line::raw(line(it))));
        lines
    }

    pub(super) fn draw_list(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let (rows, half) = (self.list(), usize::from(area.width / 2));
        let (at, count) = (self.table.position(&rows) as u64, rows.len() as u64);
        let (search, pattern) = &self.search;

        let mut panel = Panel::new(text::distinct(&escape(&self.key), &[], half));
        panel = panel.about(
            self.page()
                .map_or(self.collection, |it| it.collection)
                .map(summary)
                .unwrap_or_default(),
        );
        if !search.is_empty() {
            panel = panel.about(format!("has \"{}\"", text::distinct(search, &[], half)));
        }

        let (state, style) = match self.page() {
            _ if shared.frozen.is_some() => ("frozen", theme::WARNING),
            Some(_) => trouble::liveness(shared, "live"),
            None => ("…", theme::DIM),
        };
        let place = match count {
            0 => String::new(),
            _ if search.is_empty() => format!("{} of {}", grouped(at + 1), grouped(count)),
            _ => counted_as(count, "match", "matches"),
        };
        let panel = panel.right(state, style).bottom(place, self.paging());
        let inner = panel.draw(buffer, area);

        // Explain an empty list. `wrong` is the reason why the search does not compile.
        if rows.is_empty() {
            const CANCEL: &str = "Esc ends the search.";
            let wrong = pattern
                .is_none()
                .then(|| pattern::compile(search).err())
                .flatten();
            let (text, details) = match (&wrong, self.error(), search.is_empty()) {
                (Some(reason), ..) => ("The search cannot run.", &**reason),
                (_, Some(reason), _) => (UNREAD, &**reason),
                (.., true) if self.loaded.is_none() => ("Reading the elements…", ""),
                (.., true) => ("There are no elements.", "Esc returns to the keys."),
                _ if self.loaded.is_none() => ("Searching…", CANCEL),
                _ => ("No element matches.", CANCEL),
            };
            return message(buffer, inner, text, details);
        }

        let (columns, is_numbered) = (self.columns(), self.is_numbered());
        let label = if is_numbered {
            theme::DIM
        } else {
            theme::PLAIN
        };
        let cells = |row: &Row| vec![(row.name.clone(), label), (row.about.clone(), theme::PLAIN)];
        let focused = !self.detail.pane.focused;
        self.table
            .draw(buffer, inner, columns, &rows, focused, cells);

        // Highlight the matches. A search does not look at the numbers of the rows, so skip their column.
        if let Some(pattern) = pattern {
            for column in usize::from(is_numbered)..columns.len() {
                self.table.highlight(buffer, column, pattern);
            }
        }
    }

    pub(super) fn draw_value(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let read = self.loaded.as_ref().map_or(0, |it| it.id);
        let Some(listed) = self.current().cloned() else {
            Panel::new("Value").draw(buffer, area);
            return;
        };
        let value = listed.value();
        let title = match listed.element.of_group() {
            Some(_) => listed.label.trim_start().to_owned(),
            None => format!("{} {}", self.columns()[0].title, listed.label),
        };
        let title = text::distinct(&title, &[], usize::from(area.width / 2));
        let panel = self
            .detail
            .panel(title)
            .about(text::size(value.len() as u64));
        self.detail
            .show((listed.id, read), &value, shared.monitor.now);
        self.detail
            .draw_content(buffer, area, panel, Vec::new(), self.search.1.as_ref());
    }
}
