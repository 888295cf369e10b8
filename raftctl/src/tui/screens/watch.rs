//! Screen 6: changes as they happen, the newest at the top.

use std::collections::VecDeque;

use bytes::Bytes;
use common::types::{Cursor, Event, EventKind};
use ratatui::{buffer::Buffer, layout::Rect};

use super::View;
use crate::tui::{
    Shared,
    bindings::{Binding, Run, keys},
    requests::{Task, WatchReport},
    text::{self, counted, escape, parse_prefix, size},
    theme, trouble,
    widgets::{
        Panel, message,
        table::{Cell, Column, Row, Table},
        value,
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter"  "open key"  ""            "open the key in the browser"   Run::View(|it| it.open_change());
    "Y"      ""          "copy value"  "copy the value"                Run::View(|it| it.copy_value());
};

const COLUMNS: &[Column] = &[
    Column::text("time UTC", 8),
    Column::text("change", 9),
    Column::number("revision", 10).spare(2),
    Column::number("version", 7).spare(4),
    Column::number("size", 8).spare(3),
    Column::name("key", 16).grows(),
    Column::text("value", 18).grows().spare(1),
];

/// The number of changes that are kept.
const KEPT: usize = 1000;

#[derive(Default)]
pub(crate) struct Watch {
    pub(crate) namespace: Option<String>,
    pub(crate) prefix: Bytes,
    table: Table,
    /// The newest first.
    changes: VecDeque<Event>,
    /// The number of changes since the screen was opened.
    count: u64,
    watch: Option<Task>,
    pub(crate) state: Option<Result<(), String>>,
    /// Where the watch continues.
    next: Option<Cursor>,
}

impl Watch {
    /// Watches the keys of a namespace from now on. The prefix is written with escapes.
    pub(crate) fn open(&mut self, namespace: String, prefix: &str) {
        *self = Self {
            namespace: Some(namespace),
            prefix: parse_prefix(prefix),
            ..Self::default()
        };
        self.table.follows = true;
    }

    pub(crate) fn on_report(&mut self, id: u64, report: WatchReport, shared: &mut Shared) {
        if self.watch.as_ref().is_none_or(|watch| watch.id != id) {
            return;
        }
        match report {
            WatchReport::Live(next) => {
                self.next = self.next.or(next);
                self.state = Some(Ok(()));
            }
            WatchReport::Down(reason) => self.state = Some(Err(reason)),
            WatchReport::Changes(events, next) => {
                self.next = next.or(self.next);
                self.count += events.len() as u64;
                events
                    .into_iter()
                    .for_each(|event| self.changes.push_front(event));
                self.changes.truncate(KEPT);
            }
            WatchReport::Lost => {
                (self.watch, self.next) = (None, None);
                shared.show_error("some changes were compacted; the watch continues from now");
            }
        }
    }

    /// Returns the key of the selected change.
    pub(crate) fn key(&mut self, shared: &Shared) -> Option<Bytes> {
        let item = self.selected(shared)?.item;
        Some(self.changes[item].key.clone())
    }
}

impl View for Watch {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn leave(&mut self) {
        (self.watch, self.state) = (None, None);
    }

    fn update(&mut self, shared: &mut Shared) {
        if let (Some(namespace), None) = (&self.namespace, &self.watch) {
            self.watch = Some(
                shared
                    .requests
                    .watch(namespace, &self.prefix, self.next, false),
            );
        }
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        self.table
            .arrange(self.changes.iter().enumerate().map(|(item, event)| {
                Row {
                    item,
                    // A transaction changes several keys in one revision.
                    id: [&event.revision.to_be_bytes()[..], &event.key]
                        .concat()
                        .into(),
                    name: escape(&event.key),
                    ..Row::default()
                }
            }))
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let mut panel = Panel::new("Watch").about(self.namespace.clone().unwrap_or_default());
        if !self.prefix.is_empty() {
            panel = panel.about(format!("prefix \"{}\"", text::key(&self.prefix, 40)));
        }
        panel = panel.about(self.table.filter_text());
        let live = format!("live, {}", counted(self.count, "change"));
        let (state, style) = match &self.state {
            _ if shared.frozen.is_some() => ("frozen", theme::WARNING),
            Some(Ok(())) => trouble::liveness(shared, &live),
            Some(Err(reason)) => (&**reason, theme::WARNING),
            None => ("", theme::PLAIN),
        };
        let panel = panel.right(text::cut(state, usize::from(area.width / 2)), style);
        let inner = panel.draw(buffer, area);
        let rows = self.rows(shared);
        if rows.is_empty() {
            let (text, details) = match &self.namespace {
                _ if !self.changes.is_empty() => ("No change matches.", "Esc removes the filter."),
                Some(_) => ("No changes yet.", "New changes appear here."),
                None => (
                    "Nothing is watched.",
                    "Press w on a namespace or in the browser, or type :watch NAMESPACE PREFIX.",
                ),
            };
            return message(buffer, inner, text, details);
        }
        let cells = |row: &Row| cells(&self.changes[row.item]);
        self.table.draw(buffer, inner, COLUMNS, &rows, true, cells);
    }
}

/// Returns the kind of a change, with a sign.
pub(super) fn kind(event: &Event) -> Cell {
    let (kind, style) = match event.kind {
        EventKind::Put if event.version == 1 => ("+ put", theme::GOOD),
        EventKind::Put => ("~ put", theme::PLAIN),
        EventKind::Change if event.version == 1 => ("+ change", theme::GOOD),
        EventKind::Change => ("~ change", theme::PLAIN),
        EventKind::Delete => ("- delete", theme::WARNING),
        EventKind::Expire => ("- expire", theme::DIM),
        EventKind::NamespaceDeleted => ("✗ deleted", theme::BAD),
    };
    (kind.to_owned(), style)
}

fn cells(event: &Event) -> Vec<Cell> {
    let put = |text: String| match event.kind {
        EventKind::Put | EventKind::Change => (text, theme::PLAIN),
        _ => ("-".to_owned(), theme::DIM),
    };
    let key = match event.kind {
        EventKind::NamespaceDeleted => "(the whole namespace)".to_owned(),
        _ => escape(&event.key),
    };
    vec![
        (text::clock(event.at_ms, event.at_ms), theme::DIM),
        kind(event),
        (event.revision.to_string(), theme::PLAIN),
        put(event.version.to_string()),
        put(size(event.size)),
        (key, theme::PLAIN),
        match event.kind {
            EventKind::Put => (
                value::summary(&event.value, event.size, None).1,
                theme::PLAIN,
            ),
            _ => Cell::default(),
        },
    ]
}
