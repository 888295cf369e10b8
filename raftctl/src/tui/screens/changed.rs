//! The keys that have changed last, in all namespaces: a panel of the overview, and a screen that selects them.
//!
//! It shows no values, because the first screen is often shared or left open.

use std::{cmp::Reverse, collections::BTreeSet};

use common::{
    Error,
    types::{Event, EventKind, LogLine, NamespaceInfo},
};
use ratatui::{buffer::Buffer, layout::Rect};

use super::{View, watch};
use crate::tui::{
    Shared,
    bindings::{Binding, Run, keys},
    changes::{
        read,
        rounds::{ROUND, Rounds},
    },
    text::{self, escape, size},
    theme,
    widgets::{
        Panel, message,
        table::{Cell, Column, Row, Table},
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter" "open key" "" "open the key in the browser" Run::View(|it| it.open_changed_key());
    "Esc"   "back"     "" "go back, or end a filter"    Run::View(|it| it.back());
};

/// The number of keys that are kept. A round reads as many namespaces, so it leaves out only older changes.
const KEPT: usize = ROUND;

/// Returns the columns. A time is longer if it has a date.
const fn columns(time: u16) -> [Column; 6] {
    [
        Column::text("time UTC", time),
        Column::text("change", 8),
        Column::name("namespace", 9).grows(),
        Column::name("key", 20).grows(),
        Column::number("size", 8).spare(1),
        Column::number("revision", 16).spare(2),
    ]
}

/// The last change of a key.
struct Change {
    namespace: String,
    /// The id of the namespace.
    id: u32,
    event: Event,
}

#[derive(Default)]
pub(crate) struct ChangedKeys {
    table: Table,
    rounds: Rounds,
    /// The newest first.
    changes: Vec<Change>,
    has_keys: bool,
}

impl ChangedKeys {
    /// Starts the next read, if one is due. `listed` is ordered by name.
    pub(crate) fn read(&mut self, shared: &mut Shared, listed: &[NamespaceInfo], log: &[LogLine]) {
        self.table.follows = true;
        // A user with a prefix does not learn the size of its namespace.
        self.has_keys = listed.iter().any(|it| it.keys > 0 || it.id == 0);
        self.changes.retain(|change| {
            let found = listed.binary_search_by(|it| it.name.cmp(&change.namespace));
            found.is_ok_and(|at| listed[at].id == change.id)
                && !shared
                    .rights
                    .cannot_read(&change.namespace, &change.event.key)
        });
        if let Some(source) = self.rounds.next(shared, listed, log) {
            let latest = read::latest(shared.requests.client.clone(), source.clone());
            let id = shared.requests.run_with_id(latest, |it, id, result| {
                it.overview.changed.on_read(id, result, &mut it.shared);
            });
            self.rounds.begin(id, source);
        }
    }

    /// Adds the latest changes of a namespace, the newest first.
    pub(crate) fn on_read(
        &mut self,
        id: u64,
        result: Result<Vec<Event>, Error>,
        shared: &mut Shared,
    ) {
        let Some((info, events)) = self.rounds.finish(id, result, shared) else {
            return;
        };
        let events = events.into_iter();
        let of_keys = events.filter(|it| it.kind != EventKind::NamespaceDeleted);
        self.changes.extend(of_keys.map(|event| Change {
            namespace: info.name.clone(),
            id: info.id,
            event,
        }));
        // The sort is stable, so the last change of a key in a transaction stays first.
        self.changes.sort_by_key(|it| Reverse(it.event.revision));
        let mut seen = BTreeSet::new();
        self.changes.retain(|it| {
            seen.len() < KEPT && seen.insert((it.namespace.clone(), it.event.key.clone()))
        });
    }

    /// Returns the selected namespace and key. The key has escapes.
    pub(crate) fn key(&mut self, shared: &Shared) -> Option<(String, String)> {
        let row = self.selected(shared)?;
        Some((self.changes[row.item].namespace.clone(), row.name))
    }

    /// Draws the panel of the overview.
    pub(super) fn draw_panel(&self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let mut panel = Panel::new("Changed keys").about("UTC");
        if !self.changes.is_empty() {
            panel = panel.bottom("", "c selects");
        }
        let inner = panel.draw(buffer, area);
        self.draw_rows(&mut Table::passive(), buffer, inner, shared);
    }

    fn rows_in(&self, table: &Table) -> Vec<Row> {
        table.arrange(self.changes.iter().enumerate().map(|(item, it)| {
            Row {
                item,
                id: [it.namespace.as_bytes(), b"/", &it.event.key]
                    .concat()
                    .into(),
                name: escape(&it.event.key),
                about: it.namespace.clone(),
                ..Row::default()
            }
        }))
    }

    fn draw_rows(&self, table: &mut Table, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let rows = self.rows_in(table);
        if rows.is_empty() {
            let (text, details) = self.absence(shared);
            return message(buffer, area, text, details);
        }
        let now = shared.shown().clock();
        let has_date = |it: &Change| time(&it.event, now).len() > "00:00:00".len();
        let columns = match self.changes.iter().any(has_date) {
            true => &const { columns(14) },
            false => &const { columns(8) },
        };
        let cells = |row: &Row| cells(&self.changes[row.item], row, now);
        table.draw(buffer, area, columns, &rows, true, cells);
    }

    /// Returns why there are no rows, and what to do.
    fn absence(&self, shared: &Shared) -> (&str, &str) {
        let may_write = !shared.settings.read_only && !shared.rights.writes_nothing(None);
        match &self.rounds.error {
            _ if !self.changes.is_empty() => ("No key matches.", "Esc removes the filter."),
            Some(error) => ("The changes could not be read.", error),
            None if !self.rounds.has_read => ("Reading the changes…", ""),
            None if self.has_keys => ("No key has changed recently.", "4 lists the namespaces."),
            None if may_write => (
                "There are no keys yet.",
                "`raftctl put NS KEY VALUE` writes one.",
            ),
            None => ("There are no keys yet.", "New keys appear here."),
        }
    }
}

impl View for ChangedKeys {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        self.rows_in(&self.table)
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let panel = Panel::new("Changed keys").about(self.table.filter_text());
        let inner = panel.draw(buffer, area);
        let mut table = std::mem::take(&mut self.table);
        self.draw_rows(&mut table, buffer, inner, shared);
        self.table = table;
    }
}

fn time(event: &Event, now: u64) -> String {
    match event.at_ms {
        0 => "earlier".to_owned(),
        at_ms => text::clock(at_ms, now),
    }
}

fn cells(change: &Change, row: &Row, now: u64) -> Vec<Cell> {
    let event = &change.event;
    let size = match event.kind {
        EventKind::Put | EventKind::Change => size(event.size),
        _ => "-".to_owned(),
    };
    vec![
        (time(event, now), theme::DIM),
        watch::kind(event),
        (escape(&change.namespace), theme::DIM),
        (row.name.clone(), theme::PLAIN),
        (size, theme::DIM),
        (event.revision.to_string(), theme::DIM),
    ]
}
