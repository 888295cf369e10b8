//! Draws the keys and folders.

use std::time::{Duration, Instant};

use common::{
    protocol::{Browse, BrowseItem},
    types::Revision,
};
use ratatui::{buffer::Buffer, layout::Rect};

use super::{
    Browser,
    search::{Order, Search},
};
use crate::tui::{
    Shared,
    progress::WAITING,
    text::{self, counted, escape, grouped, rounded, size},
    theme, trouble,
    widgets::{
        Panel, message,
        table::{Cell, Column, Row},
        value,
    },
};

const COLUMNS: &[Column] = &[
    Column::name("key", 14).grows(),
    Column::text("type", 7).spare(2),
    Column::text("value", 18).grows(),
    Column::number("size", 8).spare(3).sorts_down(),
    Column::number("ttl", 7).spare(1).sorts(),
    Column::number("revision", 10).spare(5).sorts_down(),
];

/// Returns the order of one of the [`COLUMNS`].
pub(super) fn order(column: usize) -> Order {
    match column {
        3 => Order::Size,
        4 => Order::Ttl,
        5 => Order::Revision,
        _ => Order::Key,
    }
}

/// Returns the type of a row, and its content in one line.
pub(super) fn summary(item: &BrowseItem) -> (&'static str, String) {
    match item {
        BrowseItem::Folder { keys, .. } => ("folder", folder_size(*keys)),
        BrowseItem::Key {
            entry,
            head,
            value_type,
        } => match (entry.collection(), &entry.bloom) {
            (Some(it), _) => (it.kind.as_str(), counted(it.length, "element")),
            (_, Some(filter)) => ("bloom", counted(filter.items(), "item")),
            _ => value::summary(head, entry.size, *value_type),
        },
    }
}

fn folder_size(keys: Option<u64>) -> String {
    format!(
        "▸ {}",
        keys.map_or("…".to_owned(), |keys| counted(keys, "key"))
    )
}

impl Browser {
    pub(super) fn draw_list(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let Some(namespace) = self.namespace.clone() else {
            let inner = Panel::new("Browser").draw(buffer, area);
            let help = "Press 4 and open a namespace with Enter, or type : and its name.";
            return message(buffer, inner, "No namespace is open.", help);
        };

        let rows = self.list();
        let at = self.table.position(&rows);
        let is_locked = shared.progress.locks(&namespace, &self.listing.prefix);

        // The corner of the panel shows whether the list is current, or why it is not.
        let error = self
            .search
            .as_ref()
            .and_then(Search::error)
            .or(self.pages.error.as_ref());
        let (state, style) = match (error, &self.live) {
            _ if shared.frozen.is_some() => ("frozen", theme::WARNING),
            _ if is_locked => ("waiting", theme::DIM),
            (Some(reason), _) | (_, Some(Err(reason))) => (&**reason, theme::WARNING),
            (_, Some(Ok(()))) => trouble::liveness(shared, "live"),
            _ => ("…", theme::DIM),
        };
        let half = usize::from(area.width / 2);
        let panel = self
            .panel(&namespace, at, half)
            .right(text::cut(state, half), style);
        let inner = panel.draw(buffer, area);

        // Explain an empty list.
        if rows.is_empty() {
            let may_put = !shared.settings.read_only
                && !shared.rights.cannot_write(&namespace, &self.listing.prefix);
            let (text, details) = match (error, &self.search) {
                _ if is_locked => (WAITING, ""),
                (Some(reason), Some(_)) => ("The search cannot run.", &**reason),
                (Some(reason), None) => ("The keys could not be read.", &**reason),
                (_, Some(search)) if search.is_first() => ("Searching…", ""),
                (_, Some(search)) if search.is_partial() => {
                    ("No key has matched so far.", "Esc ends the search.")
                }
                (_, Some(_)) => (
                    "No key matches.",
                    "f searches keys, F values. Esc ends the search.",
                ),
                _ if self.pages.read_at().is_none() => ("Reading the keys…", ""),
                _ if self.listing.prefix.is_empty() => (
                    "The namespace is empty.",
                    if may_put { "Press a to put a key." } else { "" },
                ),
                _ => ("No key has this prefix.", "Esc removes the prefix."),
            };
            return message(buffer, inner, text, details);
        }

        let now = shared.shown().now;
        let since = self.pages.highlighted_after(now);

        // Take the table out while it is drawn, because the cells borrow all of the browser.
        let mut table = std::mem::take(&mut self.table);
        let cells = |row: &Row| self.cells(row, since, now);
        let focused = !self.detail.pane.focused;
        table.draw(buffer, inner, COLUMNS, &rows, focused, cells);

        // Highlight the matches. Column 0 has the keys, and column 2 has the values.
        for (column, pattern) in [0, 2].into_iter().zip(&self.patterns) {
            if let Some(pattern) = pattern {
                table.highlight(buffer, column, pattern);
            }
        }
        self.table = table;
    }

    /// Returns the frame of the list. Each name in its title has at most this many cells.
    fn panel(&self, namespace: &str, at: usize, cells: usize) -> Panel {
        let (total, criteria) = (self.total(), &self.listing.criteria);
        let mut panel = Panel::new(text::distinct(namespace, &[], cells));
        panel = panel.about(total.map(|it| counted(it, "key")).unwrap_or_default());
        for (label, text) in [
            ("prefix", &escape(&self.listing.prefix)),
            ("key has", &criteria.in_keys),
            ("value has", &criteria.in_values),
        ] {
            if !text.is_empty() {
                panel = panel.about(format!("{label} \"{}\"", text::distinct(text, &[], cells)));
            }
        }

        // `above` and `below` tell whether there are rows beyond the loaded ones. If there are more below, the number
        // of keys stands for the number of rows, but only if no loaded row is a folder.
        let (items, (above, below)) = (self.pages.items(), self.pages.more());
        let (row, listed) = (at as u64 + 1, items.len() as u64);
        let only_keys = items.iter().all(|it| it.entry().is_some());
        let rows = if below {
            total.filter(|_| only_keys)
        } else {
            Some(listed)
        };

        // The left corner shows the marks, the matches or the position. The position is known only if the first row is
        // loaded.
        let left = match (self.table.marked.len(), &self.search, rows) {
            (marked @ 1.., ..) => format!("{} marked", grouped(marked as u64)),
            (_, Some(search), _) => search.summary(listed),
            (.., Some(rows)) if !above && listed > 0 => {
                format!("{} of {}", grouped(row), grouped(rows.max(row)))
            }
            _ => String::new(),
        };

        // The right corner shows the progress of a search, or a hint.
        let right = match &self.search {
            Some(search) => search.progress(total).filter(|_| search.error().is_none()),
            None if below => Some("↓ more".to_owned()),
            None => (self.table.filter != self.folder())
                .then(|| "f finds text anywhere in a key".to_owned()),
        };
        panel.bottom(left, right.unwrap_or_default())
    }

    /// Returns a name without the folder that it is in, because the title has that.
    fn short_name(&self, name: &[u8]) -> String {
        let prefix = &self.listing.prefix;
        let end = prefix
            .iter()
            .rposition(|it| Browse::SEPARATORS.contains(it));
        let rest = end.and_then(|end| name.strip_prefix(&prefix[..=end]));
        escape(rest.filter(|it| !it.is_empty()).unwrap_or(name))
    }

    /// Returns a row. A change after the revision `since` is highlighted.
    fn cells(&self, row: &Row, since: Revision, now: Instant) -> Vec<Cell> {
        let item = &self.pages.items()[row.item];
        let (name, (kind, value)) = (self.short_name(item.name()), summary(item));
        let kind = (kind.to_owned(), theme::DIM);

        // A folder has only a name, a type and a number of keys.
        let Some(entry) = item.entry() else {
            let name = (name, theme::CHART.patch(theme::BOLD));
            let mut cells = vec![name, kind, (folder_size(self.keys_in(item)), theme::DIM)];
            cells.resize(COLUMNS.len(), Cell::default());
            return cells;
        };

        // Mark a recent change: `+` for a new key, and `~` for a new value.
        let (sign, style) = match entry.version {
            _ if entry.revision <= since => ("", theme::PLAIN),
            1 => ("+ ", theme::GOOD),
            _ => ("~ ", theme::WARNING),
        };

        // Seconds matter only near the end, so round a TTL of five minutes or more down to minutes.
        let ttl = match self.pages.ttl(entry, now).map(|ttl| ttl.as_secs()) {
            Some(left) => {
                let unit = if left < 300 { 1 } else { 60 };
                (
                    rounded(Duration::from_secs(left / unit * unit)),
                    theme::PLAIN,
                )
            }
            None => ("-".to_owned(), theme::DIM),
        };

        vec![
            (name, style),
            kind,
            (format!("{sign}{value}"), style),
            (size(entry.size), theme::PLAIN),
            ttl,
            (entry.revision.to_string(), theme::PLAIN),
        ]
    }
}
