//! The table views, which `:NAME` opens. One screen shows them all.
//!
//! A view is a file with a [`Kind`]: its columns, its keys, and a function that loads its rows. A row in the
//! table `VIEWS` of [`bindings`](crate::tui::bindings) gives it a name.

pub(crate) mod backup_files;
pub(crate) mod backups;
pub(crate) mod clients;
pub(crate) mod contexts;
mod item;
pub(crate) mod leases;
pub(crate) mod locks;
mod paragraphs;
pub(crate) mod problems;
pub(crate) mod slow;
mod source;
pub(crate) mod tokens;
pub(crate) mod users;

use std::time::{Duration, Instant};

use common::types::Grant;
use futures::future::BoxFuture;
use ratatui::{buffer::Buffer, layout::Rect};

use super::View;
use crate::{
    output::Failure,
    tui::{
        Dashboard, Screen, Shared,
        bindings::Binding,
        requests::reason,
        text::{cut, escape, grouped},
        theme,
        widgets::{
            Panel, message,
            table::{Column, Row, Table},
        },
    },
};
pub(crate) use item::{Field, Item, Listing};
pub(crate) use source::Source;

/// The usual time between two loads.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a load is at least this many times as long as the load, up to [`MAX_PAUSE`].
const REST: u32 = 10;

const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The definition of a view.
pub(crate) struct Kind {
    pub(crate) title: &'static str,
    pub(crate) need: Need,
    /// Each item has a field for each column. A view without columns shows its items as [`paragraphs`].
    pub(crate) columns: &'static [Column],
    /// The first key opens the selected row, and changes nothing in the cluster.
    pub(crate) keys: &'static [Binding],
    /// The text in place of an empty table, and a hint.
    pub(crate) empty: (&'static str, &'static str),
    /// The time between two loads.
    pub(crate) interval: Duration,
    pub(crate) load: fn(Source) -> BoxFuture<'static, Result<Listing, Failure>>,
}

/// The right that a view needs.
#[derive(PartialEq)]
pub(crate) enum Need {
    /// The view sends no request.
    Nothing,
    /// Each user gets its own rows.
    Token,
    Grant(Grant),
}

/// The open view.
pub(crate) struct Tables {
    pub(crate) kind: &'static Kind,
    /// The row of the parent that this view belongs to, or empty.
    argument: String,
    /// The view to which Esc returns.
    parent: Option<Box<Self>>,
    table: Table,
    /// None before the first reply.
    listing: Option<Listing>,
    error: Option<String>,
    /// The load that is awaited, and its start.
    request: Option<(u64, Instant)>,
    /// The time of the next load. None: at once.
    due: Option<Instant>,
}

impl Tables {
    pub(crate) fn new(kind: &'static Kind) -> Self {
        Self {
            kind,
            argument: String::new(),
            parent: None,
            table: Table::default(),
            listing: None,
            error: None,
            request: None,
            due: None,
        }
    }

    /// Returns to the view from which this one was opened. Returns whether there is one.
    pub(crate) fn ascend(&mut self) -> bool {
        self.parent.take().map(|parent| *self = *parent).is_some()
    }

    /// Loads the rows again, and ignores a load that began earlier.
    pub(crate) fn reload(&mut self) {
        (self.request, self.due) = (None, None);
    }

    pub(crate) fn on_load(&mut self, id: u64, result: Result<Listing, Failure>, now: Instant) {
        let Some((_, began)) = self.request.take_if(|request| request.0 == id) else {
            return;
        };
        let rest = (now.saturating_duration_since(began) * REST).min(MAX_PAUSE);
        let pause = match result.is_ok() {
            true => self.kind.interval.max(rest),
            false => self.kind.interval,
        };
        self.due = Some(now + pause);
        match result {
            Ok(listing) => (self.listing, self.error) = (Some(listing), None),
            Err(Failure::Api(error)) => self.error = Some(reason(&error)),
            Err(failure) => self.error = Some(failure.in_full()),
        }
    }

    fn items(&self) -> &[Item] {
        self.listing.as_ref().map_or(&[], |listing| &listing.items)
    }

    /// Returns the selected item.
    pub(crate) fn item(&mut self, shared: &Shared) -> Option<&Item> {
        let at = self.selected(shared)?.item;
        self.items().get(at)
    }
}

impl Dashboard {
    pub(crate) fn open_view(&mut self, kind: &'static Kind) {
        self.show_screen(Screen::Table);
        self.tables = Tables::new(kind);
    }

    /// Opens a view of something in the selected row. Its loader gets `argument`.
    fn descend(&mut self, kind: &'static Kind, argument: String) {
        self.show_screen(Screen::Table);
        self.tables.reload();
        let parent = std::mem::replace(&mut self.tables, Tables::new(kind));
        (self.tables.parent, self.tables.argument) = (Some(Box::new(parent)), argument);
    }

    /// Returns the subject of the selected item, or shows that there is none.
    fn subject<T: Clone + 'static>(&mut self) -> Option<T> {
        let item = self.tables.item(&self.shared);
        let subject = item.and_then(|item| item.subject.downcast_ref::<T>().cloned());
        if subject.is_none() {
            self.shared.show_error("nothing is selected");
        }
        subject
    }
}

impl View for Tables {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn leave(&mut self) {
        self.reload();
    }

    fn update(&mut self, shared: &mut Shared) {
        let now = shared.monitor.now;
        if self.request.is_some() || self.due.is_some_and(|due| now < due) {
            return;
        }
        let load = (self.kind.load)(Source::new(shared, self.argument.clone()));
        let id = shared.requests.run_with_id(load, |it, id, result| {
            if let Err(Failure::Api(error)) = &result {
                it.shared.rights.on_error(error);
            }
            it.tables.on_load(id, result, it.shared.monitor.now);
        });
        self.request = Some((id, now));
    }

    fn rows(&self, _: &Shared) -> Vec<Row> {
        let row = |(at, item): (usize, &Item)| {
            let texts = item.fields.iter().map(|field| &*field.text);
            let sorted = item.fields.get(self.table.column);
            Row {
                item: at,
                id: item.name.clone().into(),
                name: item.name.clone(),
                about: match self.table.is_searched() {
                    true => texts.collect::<Vec<_>>().join(" "),
                    false => String::new(),
                },
                order: sorted.map_or_else(Default::default, |it| (it.order, it.text.clone())),
            }
        };
        self.table.arrange(self.items().iter().enumerate().map(row))
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let rows = self.rows(shared);

        let mut panel = Panel::new(self.kind.title).about(escape(&self.argument));
        if let Some(listing) = &self.listing {
            panel = panel.about(grouped(listing.items.len() as u64));
        }
        panel = panel.about(self.table.filter_text());

        // If there is a listing, an error goes into the border, so that the rows stay visible. It hides the listing's
        // note.
        let note = self.listing.as_ref().and_then(|it| {
            let note = self.error.as_ref().or(it.note.as_ref());
            note.map(|note| cut(note, usize::from(area.width / 2)))
        });
        if let Some(note) = note {
            panel = panel.right(note, theme::WARNING);
        }

        if self.parent.is_some() {
            panel = panel.bottom("Esc back", "");
        }
        let inner = panel.draw(buffer, area);

        // Draw the items and return, or choose the message that takes their place.
        let (text, details) = match (&self.listing, &self.error) {
            (None, Some(error)) => ("The list could not be read.", &**error),
            (None, None) => ("Reading…", ""),
            (Some(listing), _) if listing.items.is_empty() => self.kind.empty,
            (Some(_), _) if rows.is_empty() => ("No row matches.", "Esc removes the filter."),
            (Some(listing), _) if self.kind.columns.is_empty() => {
                let items = rows.iter().map(|row| &listing.items[row.item]);
                return paragraphs::draw(buffer, inner, items, self.table.position(&rows));
            }
            (Some(listing), _) => {
                let cells = |row: &Row| {
                    let fields = listing.items[row.item].fields.iter();
                    fields.map(|it| (it.text.clone(), it.style)).collect()
                };
                let columns = self.kind.columns;
                return self.table.draw(buffer, inner, columns, &rows, true, cells);
            }
        };

        message(buffer, inner, text, details);
    }
}
