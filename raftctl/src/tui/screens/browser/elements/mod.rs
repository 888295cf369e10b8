//! A part of the browser: the elements of a collection, a page at a time.
//!
//! The pane beside the keys previews the page. When the collection is opened, the page becomes a table like that of
//! the keys, with the same pane and the same search. The filter of the table is the text of that search.

mod draw;
pub(crate) mod listed;
pub(crate) mod read;

use std::time::Instant;

use bytes::Bytes;
use common::types::{Collection, ReadElements, Revision};
use ratatui::{buffer::Buffer, layout::Rect};
use regex::bytes::Regex;

use super::{detail::Detail, pages::RETRY, pattern, search::PASS_REST};
use crate::tui::{
    Screen, Shared,
    bindings::{Binding, Run, keys},
    dialogs,
    requests::{Reply, Task, reason},
    screens::View,
    widgets::{
        Pane,
        table::{Row, Table},
    },
};
pub(crate) use listed::Listed;
use read::{Page, Start};

pub(crate) const KEYS: &[Binding] = keys! {
    "Enter Right" "open" ""         "scroll the element"                   Run::View(|it| it.next_pane(1));
    "/"      ""       "filter"      "find text, a*b or ~regex"             Run::View(|it| it.filter());
    "f F"    "find"   "find"        "find text, a*b or ~regex"             Run::View(|it| it.filter());
    "Y"      "copy"   "copy value"  "copy the value"                       Run::View(|it| it.copy_element(Listed::value));
    "y"      ""       "copy"        "copy the member, field or id"         Run::View(|it| it.copy_element(Listed::name));
    "Ctrl-d" "delete" "delete element" "delete the element"                Run::Write(dialogs::element::delete);
    "u"      ""       "undo"        "undo your last change"                Run::Write(dialogs::undo::last);
    "v"      "form"   "form"        "show as text, JSON or hex"            Run::View(|it| it.browser.elements.detail.next_form());
    "]"      ""       ""            "next page"                            Run::View(|it| _ = it.browser.elements.turn(true));
    "["      ""       ""            "previous page"                        Run::View(|it| _ = it.browser.elements.turn(false));
    "Left"   ""       ""            "return to the keys"                   Run::View(|it| it.show_screen(Screen::Browser));
    "Esc"    "back"   ""            "end the search, go back"              Run::View(|it| it.back());
};

/// The last reply.
struct Loaded {
    /// The id of its request.
    id: u64,
    page: Result<Page, String>,
    /// The earliest time of the next read.
    due: Instant,
}

#[derive(Default)]
pub(crate) struct Elements {
    pub(crate) namespace: String,
    pub(crate) key: Bytes,
    /// None until a collection is selected.
    pub(crate) collection: Option<Collection>,
    table: Table,
    detail: Detail,
    /// The search that the pages belong to, and its expression.
    search: (String, Option<Regex>),
    /// The starts of the pages after the first, up to this one.
    starts: Vec<Start>,
    /// The running read, and its start.
    reading: Option<(Task, Instant)>,
    /// The revision of the key when the last read began, if the browser knew it.
    revision: Option<Revision>,
    loaded: Option<Loaded>,
    /// Whether the cursor goes to the last row of the page when that arrives.
    lands_at_end: bool,
}

impl Elements {
    /// Selects a collection. The same one keeps its page and its cursor.
    pub(super) fn open(&mut self, namespace: &str, key: &Bytes, collection: Collection) {
        if !self.is_about(key) {
            *self = Self {
                namespace: namespace.to_owned(),
                key: key.clone(),
                ..Self::default()
            };
        }
        self.collection = Some(collection);
    }

    /// Returns whether this key is the collection that was selected last.
    pub(super) fn is_about(&self, key: &Bytes) -> bool {
        self.collection.is_some() && self.key == *key
    }

    /// Reads the page if it is missing or outdated. Without the `revision` of the key, it always counts as outdated.
    pub(super) fn read(&mut self, revision: Option<Revision>, shared: &mut Shared) {
        let now = shared.monitor.now;

        // A new search starts at the first page.
        if self.search.0 != self.table.filter {
            self.search = (
                self.table.filter.clone(),
                pattern::visible(&self.table.filter),
            );
            self.starts.clear();
            self.restart();
        }

        // Read if there is no page, or if its pause is over and it is outdated or has failed. `is_wrong` means that the
        // search does not compile.
        let is_outdated = revision.is_none() || revision != self.revision;
        let is_due = |it: &Loaded| it.due <= now && (is_outdated || it.page.is_err());
        let is_wrong = self.search.1.is_none() && !self.search.0.is_empty();
        if self.collection.is_none()
            || self.reading.is_some()
            || is_wrong
            || !self.loaded.as_ref().is_none_or(is_due)
        {
            return;
        }

        let page = read::page(
            shared.requests.client.clone(),
            ReadElements::new(&self.namespace, self.key.clone()),
            self.starts.last().cloned().unwrap_or_default(),
            self.search.1.clone(),
        );

        // Use a task that ends when it is dropped, so that the next letter of a search cancels this read.
        let task = shared.requests.task(|id, replies| async move {
            let page = page.await;
            let reply: Reply = Box::new(move |it| {
                let page = page.inspect_err(|error| it.shared.rights.on_error(error));
                let (page, now) = (page.map_err(|error| reason(&error)), it.shared.monitor.now);
                it.browser.elements.on_page(id, page, now);
            });
            // An error means that the dashboard has ended.
            replies.send(reply).await.ok();
        });
        (self.reading, self.revision) = (Some((task, now)), revision);
    }

    pub(crate) fn on_page(&mut self, id: u64, page: Result<Page, String>, now: Instant) {
        let Some((_, began)) = self.reading.take_if(|it| it.0.id == id) else {
            return;
        };
        let rest = match &page {
            Ok(page) => {
                self.collection = page.collection.or(self.collection);
                RETRY.max(PASS_REST * now.saturating_duration_since(began))
            }
            // The start may belong to a collection that was replaced.
            Err(_) => {
                self.starts.clear();
                RETRY
            }
        };
        let due = now + rest;
        self.loaded = Some(Loaded { id, page, due });
        if std::mem::take(&mut self.lands_at_end) {
            self.table.select(&self.list(), usize::MAX);
        }
    }

    /// Reads the page again at once, because the dashboard has changed it.
    pub(crate) fn reload(&mut self, now: Instant) {
        self.leave();
        if let Some(loaded) = &mut self.loaded {
            loaded.due = now;
        }
    }

    /// Forgets the page, because another one is wanted.
    fn restart(&mut self) {
        (self.reading, self.loaded, self.lands_at_end) = (None, None, false);
        self.table.select(&[], 0);
    }

    /// Goes to the next or the previous page. Returns whether there is one.
    pub(super) fn turn(&mut self, forward: bool) -> bool {
        let next = self.page().and_then(|page| page.next.clone());
        match (forward, next) {
            (true, Some(next)) => self.starts.push(next),
            (false, _) if self.starts.pop().is_some() => {}
            _ => return false,
        }
        self.restart();
        true
    }

    /// Returns the revision of the collection that the page shows.
    pub(crate) fn shown_revision(&self) -> Option<Revision> {
        self.page()?.revision
    }

    fn page(&self) -> Option<&Page> {
        self.loaded.as_ref()?.page.as_ref().ok()
    }

    fn listed(&self) -> &[Listed] {
        self.page().map_or(&[], |page| &page.rows)
    }

    fn list(&self) -> Vec<Row> {
        let row = |(item, it): (usize, &Listed)| Row {
            item,
            id: it.id.clone(),
            name: it.label.clone(),
            about: it.line.clone(),
            ..Row::default()
        };
        self.listed().iter().enumerate().map(row).collect()
    }

    /// Returns the selected element.
    pub(crate) fn current(&mut self) -> Option<&Listed> {
        let at = self.table.position(&self.list());
        self.listed().get(at)
    }

    /// Returns whether an earlier row of the page is equal to the selected one. Only a list has such rows.
    pub(crate) fn is_repeat(&mut self) -> bool {
        let at = self.table.position(&self.list());
        let rows = self.listed().get(..=at).and_then(<[Listed]>::split_last);
        rows.is_some_and(|(last, earlier)| earlier.iter().any(|it| it.element == last.element))
    }
}

impl View for Elements {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn pane(&mut self) -> Option<&mut Pane> {
        Some(&mut self.detail.pane)
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        self.list()
    }

    fn filter(&mut self) -> (&'static str, &str) {
        (" find in elements: ", &self.table.filter)
    }

    /// A step beyond the page turns it.
    fn step(&mut self, by: isize, _shared: &Shared) {
        let rows = self.list();
        let at = self.table.position(&rows);
        let is_at_edge = if by > 0 {
            at + 1 >= rows.len()
        } else {
            at == 0
        };
        if by == isize::MIN && !self.starts.is_empty() {
            self.starts.clear();
            self.restart();
        } else if self.loaded.is_some() && is_at_edge && self.turn(by > 0) {
            self.lands_at_end = by < 0 || by == isize::MAX;
        } else {
            self.table.step(&rows, by);
        }
    }

    fn leave(&mut self) {
        (self.reading, self.revision) = (None, None);
    }

    fn update(&mut self, shared: &mut Shared) {
        self.read(None, shared);
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        // Without an element, the explanation gets all the room.
        let (list, value) = match (&self.loaded, self.listed().is_empty()) {
            (Some(_), true) => (Some(area), None),
            _ => self.detail.pane.split(area),
        };
        if let Some(area) = list {
            self.draw_list(buffer, area, shared);
        }
        if let Some(area) = value {
            self.draw_value(buffer, area, shared);
        }
    }
}
