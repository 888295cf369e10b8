//! Screen 5: the keys of a namespace, and the value of the selected one.
//!
//! The filter of the table is the prefix of the keys. An open folder is only such a prefix.
//!
//! - [`pages`] holds the rows around the cursor, and [`counts`] the sizes of large folders.
//! - A [`search`] replaces these rows by its results. A sort is a search, too, because it reads all keys.
//! - [`detail`] shows the selected row, and [`list`] draws the table.
//! - [`elements`] lists the elements of the selected collection.
//! - [`selection`] moves between folders, and marks rows.

mod counts;
mod detail;
pub(crate) mod elements;
mod list;
mod pages;
mod pattern;
pub(crate) mod search;
mod selection;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    protocol::{Browse, BrowseItem, BrowsePage, Window},
    types::{Count, Entry},
};
use ratatui::{buffer::Buffer, layout::Rect};
use regex::bytes::Regex;

use super::{View, history::Scope};
use crate::tui::{
    Shared,
    bindings::{Binding, Run, keys},
    dialogs,
    requests::{Edit, Task, WatchReport},
    text::{escape, parse_prefix},
    widgets::{
        Pane,
        table::{Row, Table},
    },
};
use counts::Counts;
use detail::{Content, Detail, Key};
use elements::Elements;
use pages::Pages;
use search::{Criteria, Report, Search};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter"  "open"     ""            "open the row"                            Run::View(|it| it.open_row());
    "/"      "prefix"   "prefix"      "list a prefix, or else search"           Run::View(|it| it.prompt(Prompt::Prefix));
    "f"      "find"     "find keys"   "find text, a*b, ~regex in keys"          Run::View(|it| it.prompt(Prompt::Keys));
    "F"      ""         "find values" "find the same in values"                 Run::View(|it| it.prompt(Prompt::Values));
    "m"      "mark"     "mark"        "mark or unmark the row"                  Run::View(|it| it.browser.mark(false, &mut it.shared));
    "M"      ""         "mark all"    "mark or unmark all rows"                 Run::View(|it| it.browser.mark(true, &mut it.shared));
    "e"      "edit"     "edit"        "edit the value in $EDITOR"               Run::Write(|it| it.edit());
    "a"      "put"      "put"         "put a key"                               Run::Write(dialogs::put);
    "Ctrl-d" "delete"   "delete key"  "delete the row, or the marked"           Run::Write(dialogs::delete::key);
    "t"      "ttl"      "ttl"         "set or remove the TTL"                   Run::Write(dialogs::ttl::set);
    "x"      "export"   "export"      "export the rows to a file"               Run::Read(dialogs::export::keys);
    "h"      "history"  "history"     "show the history of the key"             Run::View(|it| it.open_key_history());
    "D"      "deleted"  "deleted keys" "list the deleted keys"                  Run::View(|it| it.open_history(Scope::Deleted));
    "H"      ""         "changes"     "list the changes of all keys"            Run::View(|it| it.open_history(Scope::Changes));
    "u"      "undo"     "undo"        "undo your last change"                   Run::Write(dialogs::undo::last);
    "U"      ""         "undo revision" "undo the last revision here"           Run::Write(dialogs::undo::revision);
    "d"      ""         "diff"        "compare with a moment"                   Run::View(dialogs::moment::diff);
    "b"      ""         "go back"     "undo back to a moment"                   Run::Write(dialogs::moment::go_back);
    "w"      "watch"    "watch keys"  "watch the keys with the prefix"          Run::View(|it| it.watch_selected());
    "v"      "form"     "form"        "show as text, JSON or hex"               Run::View(|it| it.browser.detail.next_form());
    "Y"      ""         "copy value"  "copy the value"                          Run::View(|it| it.copy_value());
    "T"      ""         "tree"        "show folders, or all keys"               Run::View(|it| it.browser.is_flat ^= true);
    "Right"  ""         ""            "open the row"                            Run::View(|it| it.open_row());
    "Left"   ""         ""            "go to the parent folder"                 Run::View(|it| it.browser.go_to_parent());
    "g Home" ""         ""            "first key"                               Run::View(|it| it.jump(Window::First));
    "G End"  ""         ""            "last key"                                Run::View(|it| it.jump(Window::Last));
    "]"      ""         ""            "next page of a collection"               Run::View(|it| it.browser.turn(true));
    "["      ""         ""            "previous page of a collection"           Run::View(|it| it.browser.turn(false));
};

/// The text that is being typed.
#[derive(Clone, Copy, Default)]
pub(crate) enum Prompt {
    #[default]
    Prefix,
    Keys,
    Values,
}

/// Decides which rows are listed.
#[derive(Clone, Default, PartialEq, Eq)]
struct Listing {
    prefix: Bytes,
    is_flat: bool,
    criteria: Criteria,
}

#[derive(Default)]
pub(crate) struct Browser {
    pub(crate) namespace: Option<String>,
    pub(crate) table: Table,
    pub(crate) prompt: Prompt,
    /// The text to find in keys.
    in_keys: String,
    /// The text to find in values.
    in_values: String,
    /// A typed prefix that no key has. Its text is searched instead.
    missing: Option<String>,
    /// Whether no reply has arrived since the prefix was typed.
    is_just_typed: bool,
    is_flat: bool,
    /// The prefix with which another screen has opened the browser.
    pub(crate) visited: Option<String>,
    /// The shortest prefix that the user may read.
    root: String,
    /// The prefixes of the opened folders, with escapes. The innermost one is last.
    trail: Vec<String>,
    /// The marked rows that are folders. A key may end with a separator, too.
    marked_folders: BTreeSet<Bytes>,
    listing: Listing,
    pages: Pages,
    counts: Counts,
    search: Option<Search>,
    /// The expressions of the search in keys, and of that in values.
    patterns: [Option<Regex>; 2],
    /// Replies have the id of this watch, unless they belong to an earlier listing.
    watch: Option<Task>,
    /// Whether the watch follows, and why not.
    live: Option<Result<(), String>>,
    detail: Detail,
    pub(crate) elements: Elements,
    /// A text that was edited and not written: the next edit of the key continues with it. With the id
    /// of the request that may still write it.
    pub(crate) draft: Option<(Edit, Option<u64>)>,
}

impl Browser {
    /// Opens a namespace. The prefix is written with escapes.
    pub(crate) fn open(&mut self, namespace: String, prefix: &str) {
        *self = Self {
            namespace: Some(namespace),
            is_flat: self.is_flat,
            draft: self.draft.take(),
            trail: vec![prefix.to_owned()],
            ..Self::default()
        };
        self.table.set_filter(prefix);
    }

    /// Returns a key's entry if it is on the page, and whether its absence means that it does not exist.
    pub(crate) fn find(&self, key: &Bytes) -> (Option<&Entry>, bool) {
        let item = self.pages.items().iter().find(|item| item.contains(key));
        let is_listed = self.search.is_none()
            && key.starts_with(&self.listing.prefix)
            && self.pages.covers(key)
            && !matches!(item, Some(BrowseItem::Folder { .. }));
        let is_current = self.live == Some(Ok(())) && self.pages.is_current();
        (item.and_then(BrowseItem::entry), is_listed && is_current)
    }

    /// Returns the value of a key, if the page has all of it.
    pub(crate) fn short_value(&self, key: &Bytes) -> Option<&Bytes> {
        match self.pages.items().iter().find(|item| item.contains(key))? {
            BrowseItem::Key { entry, head, .. } if head.len() as u64 == entry.size => Some(head),
            _ => None,
        }
    }

    /// Returns whether a reply belongs to the current listing.
    fn is_current(&self, id: u64) -> bool {
        self.watch.as_ref().is_some_and(|watch| watch.id == id)
    }

    pub(crate) fn on_page(&mut self, id: u64, result: Result<BrowsePage, String>, now: Instant) {
        if !self.is_current(id) {
            return;
        }
        if let (Ok(page), None) = (&result, &self.search) {
            self.on_listed(page.items.is_empty());
        }
        if let Some(at) = self.pages.on_page(result, now) {
            self.table.select(&self.list(), at);
        }
        self.unmark_unlisted();
    }

    pub(crate) fn on_found(&mut self, id: u64, report: Report, now: Instant) {
        let Some(search) = self.search.as_mut().filter(|it| it.awaits(id)) else {
            return;
        };
        let is_empty = report.is_complete && report.scanned == 0;
        // The cursor follows the best row only until the first pass ends. Then it stays on its key.
        let follows = search.is_first();
        if let Some(items) = search.on_report(report, now) {
            let is_at_top = self.table.position(&self.list()) == 0;
            self.pages.replace(items);
            if follows && is_at_top {
                self.table.select(&self.list(), 0);
            }
            self.unmark_unlisted();
        }
        self.on_listed(is_empty);
    }

    /// Searches a text that was just typed, if no key starts with it. The name of a folder stays a prefix.
    fn on_listed(&mut self, is_empty: bool) {
        let filter = &self.table.filter;
        let is_folder = filter.ends_with(Browse::SEPARATORS.map(char::from));
        if std::mem::take(&mut self.is_just_typed) && is_empty && !is_folder {
            self.missing = Some(filter.clone());
        }
    }

    pub(crate) fn on_count(
        &mut self,
        id: u64,
        result: Result<u64, String>,
        took: Duration,
        now: Instant,
    ) {
        if self.is_current(id) {
            self.counts.on_count(result.ok(), took, now);
        }
    }

    pub(crate) fn on_value(
        &mut self,
        id: u64,
        key: Bytes,
        result: Result<Option<Entry>, String>,
        now: Instant,
    ) {
        self.on_content(id, &key, result.map(Content::of_entry), now);
    }

    fn on_content(&mut self, id: u64, name: &Bytes, result: Result<Content, String>, now: Instant) {
        if self.is_current(id) {
            self.detail.on_content(name, result, now);
        }
    }

    pub(crate) fn on_report(&mut self, id: u64, report: &WatchReport) {
        if !self.is_current(id) {
            return;
        }
        match report {
            WatchReport::Live(_) => {
                self.live = Some(Ok(()));
                // Changes may have come between the reads and the watch.
                self.on_change(None);
            }
            WatchReport::Changes(events, _) => {
                for event in events {
                    self.on_change(Some(&event.key).filter(|key| !key.is_empty()));
                }
            }
            WatchReport::Down(reason) => self.live = Some(Err(reason.clone())),
            WatchReport::Lost => self.leave(),
        }
    }

    /// Notes that a key has changed, or that all may have.
    fn on_change(&mut self, key: Option<&Bytes>) {
        self.pages.is_stale |= key.is_none_or(|key| self.pages.covers(key));
        self.counts.on_change(key);
        self.missing
            .take_if(|it| key.is_some_and(|key| key.starts_with(&parse_prefix(it))));
        if let Some(search) = &mut self.search {
            search.is_stale = true;
        }
    }

    fn list(&self) -> Vec<Row> {
        let row = |(item, it): (usize, &BrowseItem)| Row {
            item,
            id: it.name().clone(),
            name: escape(it.name()),
            ..Row::default()
        };
        self.pages.items().iter().enumerate().map(row).collect()
    }

    /// Returns the listing that the user asks for.
    fn wanted(&self) -> Listing {
        let (filter, folder) = (&*self.table.filter, self.folder());
        let is_missing = self.missing.is_some();
        let (prefix, in_keys) = match filter.strip_prefix(folder) {
            Some(typed) if is_missing && self.in_keys.is_empty() => (folder, typed),
            _ => (filter, &*self.in_keys),
        };
        Listing {
            prefix: parse_prefix(prefix),
            is_flat: self.is_flat,
            criteria: Criteria {
                in_keys: in_keys.to_owned(),
                in_values: self.in_values.clone(),
                order: list::order(self.table.column),
                descending: self.table.descending,
            },
        }
    }

    /// Starts another listing if the user has asked for one.
    fn relist(&mut self) {
        let filter = self.table.filter.clone();
        let is_typed = filter != self.folder();
        self.missing.take_if(|it| !is_typed || *it != filter);
        let wanted = self.wanted();
        if wanted == self.listing {
            return;
        }
        let searches = wanted.criteria != Criteria::default();
        let selected = self.table.selected(&self.list()).map(|row| row.id.clone());
        // Until the page for a longer prefix arrives, the matching rows stay.
        let keeps =
            !searches && self.search.is_none() && wanted.prefix.starts_with(&self.listing.prefix);
        let matches = |name: &Bytes| name.starts_with(&wanted.prefix) && *name != wanted.prefix;
        self.pages.restart(|item| keeps && matches(item.name()));
        self.pages.goal = selected.filter(matches).map(Window::Around);
        self.search = searches.then(Search::default);
        self.patterns =
            [&wanted.criteria.in_keys, &wanted.criteria.in_values].map(|it| pattern::visible(it));
        self.listing = wanted;
        // An action must not reach rows that are hidden.
        self.unmark();
        self.leave();
    }

    fn read_page(&mut self, id: u64, namespace: &str, shared: &Shared) {
        let now = shared.monitor.now;
        let at = self.table.position(&self.list());
        let window = match self.search {
            Some(_) => self.pages.refresh_around(at, now),
            None => self.pages.next_window(at, now),
        };
        if let Some(window) = window {
            let query = Browse {
                namespace: namespace.to_owned(),
                prefix: self.listing.prefix.clone(),
                window,
                folds: !self.is_flat && self.search.is_none(),
            };
            shared.requests.page(query, move |it, page| {
                it.browser.on_page(id, page, it.shared.monitor.now);
            });
        }
    }

    /// Returns the number of keys in a row, if it is known.
    fn keys_in(&self, item: &BrowseItem) -> Option<u64> {
        match item {
            BrowseItem::Key { .. } => Some(1),
            BrowseItem::Folder { prefix, keys } => keys.or_else(|| self.counts.get(prefix)),
        }
    }

    /// Returns the number of keys with the prefix, if it is known.
    fn total(&self) -> Option<u64> {
        let listed = self.pages.keys().filter(|_| self.search.is_none());
        listed.or_else(|| self.counts.get(&self.listing.prefix))
    }

    /// Counts the keys with the prefix, and then those in the folders on the screen.
    fn count(&mut self, id: u64, namespace: &str, shared: &Shared) {
        let needs_total =
            self.search.is_some() || self.pages.read_at().is_some() && self.pages.keys().is_none();
        let visible = self.table.visible(self.pages.items()).iter();
        let folders = visible.filter(|it| matches!(it, BrowseItem::Folder { keys: None, .. }));
        let total = needs_total.then_some(&self.listing.prefix);
        let wanted = total.into_iter().chain(folders.map(BrowseItem::name));
        if let Some(prefix) = self.counts.next(wanted, shared.monitor.now) {
            let (namespace, began) = (namespace.to_owned(), Instant::now());
            shared
                .requests
                .count(Count { namespace, prefix }, move |it, count| {
                    it.browser
                        .on_count(id, count, began.elapsed(), it.shared.monitor.now);
                });
        }
    }
}

impl View for Browser {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn pane(&mut self) -> Option<&mut Pane> {
        self.namespace.is_some().then_some(&mut self.detail.pane)
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        self.list()
    }

    fn filter(&mut self) -> (&'static str, &str) {
        match self.prompt {
            Prompt::Prefix => (" /", &self.table.filter),
            Prompt::Keys => (" find in keys: ", &self.in_keys),
            Prompt::Values => (" find in values: ", &self.in_values),
        }
    }

    fn set_filter(&mut self, text: &str) {
        match self.prompt {
            Prompt::Prefix => {
                self.table.set_filter(text);
                (self.missing, self.is_just_typed) = (None, true);
            }
            Prompt::Keys => text.clone_into(&mut self.in_keys),
            Prompt::Values => text.clone_into(&mut self.in_values),
        }
        self.relist();
    }

    fn leave(&mut self) {
        (self.watch, self.live) = (None, None);
        self.pages.leave();
        self.counts.leave();
        self.detail.leave();
        self.elements.leave();
        if let Some(search) = &mut self.search {
            search.leave();
        }
    }

    fn update(&mut self, shared: &mut Shared) {
        let Some(namespace) = self.namespace.clone() else {
            return;
        };
        self.root = escape(shared.rights.prefix(&namespace));
        self.relist();
        let Listing {
            prefix, criteria, ..
        } = &self.listing;
        let watch = || shared.requests.watch(&namespace, prefix, None, true);
        let id = self.watch.get_or_insert_with(watch).id;
        if let Some(search) = &mut self.search {
            search.update(&namespace, prefix, criteria, shared);
        }
        self.read_page(id, &namespace, shared);
        let is_collection = self.select_collection();
        match self.selected_item() {
            Some(item) if is_collection => self
                .elements
                .read(item.entry().map(|it| it.revision), shared),
            Some(item) => self
                .detail
                .update(id, &namespace, &item, self.pages.revision(), shared),
            None => {}
        }
        self.count(id, &namespace, shared);
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let (keys, detail) = match self.namespace {
            Some(_) => self.detail.pane.split(area),
            None => (Some(area), None),
        };
        if let Some(area) = keys {
            self.draw_list(buffer, area, shared);
        }
        if let Some(area) = detail {
            let item = self.selected_item();
            let ttl = item
                .as_ref()
                .and_then(|it| self.pages.ttl(it.entry()?, shared.shown().now));
            let namespace = self.namespace.as_deref().unwrap_or_default();
            let is_locked = item
                .as_ref()
                .is_some_and(|it| shared.progress.locks(namespace, it.name()));
            let key = item.as_ref().map(|item| Key {
                item,
                ttl,
                is_locked,
            });
            let pattern = self.patterns[1].as_ref();
            self.detail.draw(buffer, area, key, &self.elements, pattern);
        }
    }
}
