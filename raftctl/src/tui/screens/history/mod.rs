//! A part of the browser: past changes, the newest at the top, and the diff of the selected one.
//!
//! Each read searches the history, so reads are rare. The list has no values, and grows by a page when the cursor
//! comes near its end. It is read again only while the cursor is on its first row, so other rows keep their
//! place. The filter of the table is the prefix of the keys.

mod diff;
mod draw;
pub(crate) mod since;

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Error,
    types::{Consistency, HistoryPage, Moment, PastChange, WatchTarget},
};
use ratatui::{buffer::Buffer, layout::Rect};

use super::View;
use crate::{
    operations::types::past::Reader,
    tui::{
        Shared,
        bindings::{Binding, Run, keys},
        dialogs::{moment, purge, undo},
        text::{escape, parse_prefix},
        widgets::{
            Pane,
            table::{Row, Table},
            value::Form,
        },
    },
};
use diff::Diff;

pub(super) const KEYS: &[Binding] = keys! {
    "Enter" "diff"          ""              "scroll the diff"                     Run::View(|it| it.next_pane(1));
    "/"     "prefix"        "prefix"        "list the changes with a prefix"      Run::View(|it| it.filter_history());
    "u"     "undo"          "undo"          "undo the change"                     Run::Write(undo::key);
    "U"     "undo revision" "undo revision" "undo its revision for the prefix"    Run::Write(undo::revision);
    "b"     "undo to"       "go back"       "undo all changes since a moment"     Run::Write(moment::go_back);
    "d"     ""              "diff"          "list the differences since a moment" Run::View(moment::diff);
    "p"     ""              "purge key"     "erase the past values of the key"    Run::Manage(purge::key);
    "P"     ""              "purge history" "erase the history of the namespace"  Run::Manage(purge::all);
    "h"     "history"       "history"       "show the history of the key"         Run::View(|it| it.open_key_history());
    "H"     ""              "changes"       "list the changes of all keys"        Run::View(|it| it.open_history(Scope::Changes));
    "D"     ""              "deleted keys"  "list the deleted keys"               Run::View(|it| it.open_history(Scope::Deleted));
    "v"     ""              "form"          "compare as text, JSON or hex"        Run::View(|it| it.history.next_form());
    "Y"     ""              "copy value"    "copy the written or deleted value"   Run::View(|it| it.copy_past_value());
    "Esc"   "back"          ""              "leave the pane, go back"             Run::View(|it| it.leave_history());
};

/// The next page is read when the cursor is this near to the end of the list.
const MARGIN: usize = 50;

/// The time before the list is read again, or a failed read is repeated.
const REFRESH: Duration = Duration::from_secs(5);

/// The time before a read while the user types a prefix or holds a key.
const PAUSE: Duration = Duration::from_millis(300);

/// Which changes are listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those of all keys with the prefix.
    #[default]
    Changes,
    /// The deletes and expiries of the keys with the prefix that do not exist now.
    Deleted,
    /// Those of one key.
    Key(Bytes),
    /// For each key with the prefix, its difference from a past state.
    Since(Moment),
}

/// A read that was sent.
#[derive(Clone, Copy)]
struct PageRead {
    id: u64,
    /// Whether the page follows the list. Otherwise, it replaces it.
    appends: bool,
}

#[derive(Default)]
pub(crate) struct History {
    pub(crate) namespace: String,
    pub(crate) scope: Scope,
    table: Table,
    /// The filter that the list belongs to.
    filter: String,
    /// The pages that were read, as one. `None` before the first reply.
    listed: Option<HistoryPage>,
    error: Option<Error>,
    reading: Option<PageRead>,
    /// The time of the last reply, or of the last change of the prefix.
    read_at: Option<Instant>,
    /// Whether the list must be read again, wherever the cursor is.
    stale: bool,
    pane: Pane,
    form: Form,
    diff: Option<Diff>,
    /// The request for the values of a change.
    requested: Option<(u64, PastChange)>,
    /// The list in which this key was selected.
    parent: Option<Box<Self>>,
}

impl History {
    /// Lists other changes. The prefix is written with escapes.
    pub(crate) fn open(&mut self, namespace: String, scope: Scope, prefix: &str) {
        *self = Self {
            namespace,
            scope,
            filter: prefix.to_owned(),
            form: self.form,
            ..Self::default()
        };
        self.table.follows = true;
        self.table.set_filter(prefix);
    }

    /// Lists the changes of a key of this list. [`History::close_key`] returns to the list.
    pub(crate) fn open_key(&mut self, key: Bytes) {
        self.leave();
        let parent = std::mem::take(self);
        self.form = parent.form;
        self.open(parent.namespace.clone(), Scope::Key(key), parent.prefix());
        self.parent = Some(Box::new(parent));
    }

    /// Returns to the list in which the key was selected. Returns whether there is one.
    pub(crate) fn close_key(&mut self) -> bool {
        self.parent.take().map(|parent| *self = *parent).is_some()
    }

    /// Returns the prefix, with escapes.
    pub(crate) fn prefix(&self) -> &str {
        &self.table.filter
    }

    /// Returns the selected change.
    pub(crate) fn change(&mut self) -> Option<&PastChange> {
        let rows = self.list();
        let item = self.table.selected(&rows)?.item;
        self.changes().get(item)
    }

    /// Returns whether the list has no later change of the selected key.
    pub(crate) fn is_latest(&mut self) -> bool {
        let rows = self.list();
        let item = self.table.selected(&rows).map_or(0, |row| row.item);
        let mut keys = self.changes().iter().take(item + 1).map(|it| &it.event.key);
        let selected = keys.next_back();
        keys.all(|key| Some(key) != selected)
    }

    /// Returns the value that the selected change wrote or deleted.
    pub(crate) fn value(&mut self) -> Result<Bytes, &'static str> {
        let change = self.change().cloned().ok_or("no change is selected")?;
        let diff = self.diff.as_ref().filter(|diff| diff.change == change);
        diff.ok_or(diff::NOT_READ)?.value()
    }

    /// Compares the values in the next form.
    fn next_form(&mut self) {
        let next = self.form.next();
        let is_possible = self.diff.as_ref().is_none_or(|it| it.form(next) == next);
        self.form = if is_possible { next } else { next.next() };
        self.pane.rewind();
        if let Some(diff) = &mut self.diff {
            diff.compare(self.form);
        }
    }

    /// Reads the list again, because the dashboard has made a change.
    pub(crate) fn reload(&mut self) {
        (self.stale, self.reading, self.read_at) = (true, None, None);
        // A purge may have erased the values.
        (self.diff, self.requested) = (None, None);
        // The change is at the top, unless it has only removed rows.
        if matches!(self.scope, Scope::Changes | Scope::Key(_)) {
            self.table.select(&[], 0);
        }
        if let Some(parent) = &mut self.parent {
            parent.reload();
        }
    }

    pub(crate) fn on_page(&mut self, id: u64, result: Result<HistoryPage, Error>, now: Instant) {
        let Some(read) = self.reading.take_if(|read| read.id == id) else {
            return;
        };
        self.read_at = Some(now);
        match result {
            Ok(mut page) => {
                // A duration would name a later state in each read.
                if let Scope::Since(moment) = &mut self.scope {
                    *moment = page.oldest.into();
                }
                if let Some(mut listed) = self.listed.take().filter(|_| read.appends) {
                    listed.changes.append(&mut page.changes);
                    page.changes = listed.changes;
                }
                (self.listed, self.error, self.stale) = (Some(page), None, false);
            }
            Err(error) => {
                // The rows stay during an outage, but not after the history was erased or became forbidden.
                self.listed
                    .take_if(|_| !read.appends && !error.is_retryable());
                self.error = Some(error);
            }
        }
    }

    pub(crate) fn on_values(
        &mut self,
        id: u64,
        result: Result<Option<PastChange>, String>,
        now: Instant,
    ) {
        if let Some((_, change)) = self.requested.take_if(|request| request.0 == id) {
            self.pane.rewind();
            self.diff = Some(Diff::new(change, result, self.form, now));
        }
    }

    fn changes(&self) -> &[PastChange] {
        self.listed.as_ref().map_or(&[], |listed| &listed.changes)
    }

    /// Returns where the next page starts, if there is one.
    fn next(&self) -> Option<&Bytes> {
        self.listed.as_ref()?.next.as_ref()
    }

    fn list(&self) -> Vec<Row> {
        let row = |(item, change): (usize, &PastChange)| Row {
            item,
            id: Bytes::copy_from_slice(&item.to_be_bytes()),
            name: escape(&change.event.key),
            ..Row::default()
        };
        self.changes().iter().enumerate().map(row).collect()
    }

    /// Returns whether new changes may move the rows.
    fn follows(&mut self) -> bool {
        let rows = self.list();
        self.table.position(&rows) == 0 && (!self.pane.focused || rows.is_empty())
    }

    /// Returns the start of the page to read now, if one is needed. The first page has none.
    fn next_page(&mut self, now: Instant) -> Option<Option<Bytes>> {
        let waited = self.read_at.map(|at| now.saturating_duration_since(at));
        let waited = waited.unwrap_or(Duration::MAX);
        let pause = if self.error.is_some() { REFRESH } else { PAUSE };
        if self.reading.is_some() || waited < pause {
            return None;
        }
        if self.stale || self.listed.is_none() || waited >= REFRESH && self.follows() {
            return Some(None);
        }
        let rows = self.list();
        let is_near_end = self.table.position(&rows) + MARGIN >= rows.len();
        self.next().filter(|_| is_near_end).cloned().map(Some)
    }

    fn read_list(&mut self, shared: &mut Shared) {
        let now = shared.monitor.now;
        if self.filter != self.table.filter {
            self.filter.clone_from(&self.table.filter);
            self.table.select(&[], 0);
            (self.listed, self.error) = (None, None);
            (self.reading, self.read_at) = (None, Some(now));
        }
        // The user has moved on, and the reply would replace the selected row.
        if self.reading.is_some_and(|read| !read.appends) && !self.stale && !self.follows() {
            self.reading = None;
        }
        let Some(start) = self.next_page(now) else {
            return;
        };
        let target = match &self.scope {
            Scope::Key(key) => WatchTarget::Key(key.clone()),
            _ => WatchTarget::Prefix(parse_prefix(&self.filter)),
        };
        let (appends, only_deleted) = (start.is_some(), self.scope == Scope::Deleted);
        let requests = &mut shared.requests;
        let id = match self.scope {
            Scope::Since(from) => requests.differences(&self.namespace, target, from, start),
            _ => requests.history(&self.namespace, target, only_deleted, start),
        };
        self.reading = Some(PageRead { id, appends });
    }

    /// Counts the later changes that have the revision, key, kind and version of the selected one.
    fn later_repeats(&mut self) -> usize {
        let rows = self.list();
        let item = self.table.selected(&rows).map_or(0, |row| row.item);
        let mut listed = self.changes().iter().take(item + 1).rev().map(|it| {
            let event = &it.event;
            (event.revision, &event.key, event.kind, event.version)
        });
        let selected = listed.next();
        listed.filter(|other| Some(*other) == selected).count()
    }

    fn read_values(&mut self, shared: &mut Shared) {
        let Some(change) = self.change().cloned().filter(|_| self.requested.is_none()) else {
            return;
        };
        let is_due = |diff: &Diff| match shared.monitor.since(diff.read_at) {
            waited if diff.change != change => waited >= PAUSE,
            waited => diff.has_failed() && waited >= REFRESH,
        };
        if self.diff.as_ref().is_none_or(is_due) {
            let later = self.later_repeats();
            let requests = &mut shared.requests;
            let id = match self.scope {
                Scope::Since(from) => {
                    requests.compared_values(&self.namespace, &change.event, from)
                }
                _ => requests.past_values(&self.namespace, &change.event, later),
            };
            self.requested = Some((id, change));
        }
    }

    fn read_types(&mut self, shared: &Shared) {
        let Some(diff) = &mut self.diff else {
            return;
        };
        let Some(change) = diff.request_types() else {
            return;
        };
        let since = match self.scope {
            Scope::Since(from) => Some(from),
            _ => None,
        };
        let client = &shared.requests.client;
        let mut reader = Reader::new(client, &self.namespace, Consistency::STALE);
        let read = async move { reader.change(&change, since).await };
        let listed = diff.change.clone();
        shared.requests.run(read, move |it, types| {
            let history = &mut it.history;
            if let Some(diff) = history.diff.as_mut().filter(|it| it.change == listed) {
                diff.on_types(types, history.form);
            }
        });
    }
}

impl View for History {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn pane(&mut self) -> Option<&mut Pane> {
        Some(&mut self.pane)
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        self.list()
    }

    fn leave(&mut self) {
        (self.reading, self.requested) = (None, None);
    }

    fn update(&mut self, shared: &mut Shared) {
        self.read_list(shared);
        self.read_values(shared);
        self.read_types(shared);
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        // Without a change, the explanation gets all the room.
        let (list, diff) = match self.changes() {
            [] => (Some(area), None),
            _ => self.pane.split(area),
        };
        if let Some(area) = list {
            self.draw_list(buffer, area, shared);
        }
        if let Some(area) = diff {
            self.draw_diff(buffer, area);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::tests::history::{change, page};

    /// Replies to a read.
    fn reply(it: &mut History, appends: bool, result: Result<HistoryPage, Error>, now: Instant) {
        it.reading = Some(PageRead { id: 1, appends });
        it.on_page(1, result, now);
    }

    /// Returns a list with the first page of a long history.
    fn history(now: Instant) -> History {
        let mut it = History::default();
        it.open("config".to_owned(), Scope::Changes, "");
        assert_eq!(it.next_page(now), Some(None));
        let mut first = page((800..1000).rev().map(change).collect());
        first.next = Some("older".into());
        reply(&mut it, false, Ok(first), now);
        it
    }

    #[test]
    fn the_list_grows_when_the_cursor_comes_near_its_end() {
        let now = Instant::now();
        let mut it = history(now);
        let rows = it.list();
        it.table.select(&rows, 149);
        assert_eq!(it.next_page(now + PAUSE), None);
        it.table.step(&rows, 1);
        assert_eq!(it.next_page(now), None, "the user holds a key");
        assert_eq!(it.next_page(now + PAUSE), Some(Some("older".into())));
        reply(&mut it, true, Ok(page(vec![change(7)])), now);
        assert_eq!(it.changes().len(), 201);
        assert_eq!(it.change().unwrap().event.revision, 849);
        assert_eq!(it.next_page(now + REFRESH), None, "the last page");
    }

    #[test]
    fn the_list_is_read_again_rarely_and_only_at_its_top() {
        let now = Instant::now();
        let mut it = history(now);
        assert_eq!(it.next_page(now + REFRESH - PAUSE), None);
        assert_eq!(it.next_page(now + REFRESH), Some(None));
        it.pane.focused = true;
        assert_eq!(it.next_page(now + REFRESH), None);
        it.pane.focused = false;
        let rows = it.list();
        it.table.step(&rows, 1);
        assert_eq!(it.next_page(now + REFRESH), None);
        it.reload();
        assert_eq!(it.next_page(now), Some(None));
        assert!(it.follows());
    }

    #[test]
    fn rows_outlast_an_outage_but_not_their_history() {
        let now = Instant::now();
        let mut it = history(now);
        reply(&mut it, false, Err(Error::ShuttingDown), now);
        assert_eq!(it.changes().len(), 200);
        let namespace = "config".to_owned();
        reply(&mut it, false, Err(Error::NoHistory { namespace }), now);
        assert!(it.changes().is_empty());
        assert_eq!(it.next_page(now + REFRESH - PAUSE), None);
        assert_eq!(it.next_page(now + REFRESH), Some(None));
    }
}
