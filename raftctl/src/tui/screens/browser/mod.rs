//! Screen 5: the keys of a namespace, and the value of the selected one.
//!
//! The filter of the table is the prefix of the keys. An open folder is only such a prefix.
//!
//! - [`pages`] holds the rows around the cursor, and [`counts`] the sizes of large folders.
//! - A [`search`] replaces these rows by its results. A sort is a search, too, because it reads all keys.
//! - [`detail`] shows the selected row, and [`list`] draws the table.
//! - [`elements`] lists the elements of the selected collection.
//! - [`selection`] moves between folders, and marks rows.
//!
//! # From a key press to new rows
//!
//! Input only changes fields, such as the filter. [`Browser::wanted`] derives a [`Listing`] from them, and
//! [`Browser::relist`] starts over if that differs from the current one. After each event, `update` sends the requests
//! that are due. Their replies arrive in the methods that start with `on_`. So a new way to choose rows must be a part
//! of [`Listing`], or changing it has no effect.
//!
//! Each listing has one watch, which says when the rows are stale. The requests for pages, counts and values carry the
//! `id` of that watch. A reply with another id belongs to an earlier listing, and is ignored.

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
    "Enter"  "open"     ""            "open the row"                            Run::View(|dashboard| dashboard.open_row());
    "/"      "prefix"   "prefix"      "list a prefix, or else search"           Run::View(|dashboard| dashboard.prompt(Prompt::Prefix));
    "f"      "find"     "find keys"   "find text, a*b, ~regex in keys"          Run::View(|dashboard| dashboard.prompt(Prompt::Keys));
    "F"      ""         "find values" "find the same in values"                 Run::View(|dashboard| dashboard.prompt(Prompt::Values));
    "m"      "mark"     "mark"        "mark or unmark the row"                  Run::View(|dashboard| dashboard.browser.mark(false, &mut dashboard.shared));
    "M"      ""         "mark all"    "mark or unmark all rows"                 Run::View(|dashboard| dashboard.browser.mark(true, &mut dashboard.shared));
    "e"      "edit"     "edit"        "edit the value in $EDITOR"               Run::Write(|dashboard| dashboard.edit());
    "a"      "put"      "put"         "put a key"                               Run::Write(dialogs::put);
    "Ctrl-d" "delete"   "delete key"  "delete the row, or the marked"           Run::Write(dialogs::delete::key);
    "t"      "ttl"      "ttl"         "set or remove the TTL"                   Run::Write(dialogs::ttl::set);
    "x"      "export"   "export"      "export the rows to a file"               Run::Read(dialogs::export::keys);
    "h"      "history"  "history"     "show the history of the key"             Run::View(|dashboard| dashboard.open_key_history());
    "D"      "deleted"  "deleted keys" "list the deleted keys"                  Run::View(|dashboard| dashboard.open_history(Scope::Deleted));
    "H"      ""         "changes"     "list the changes of all keys"            Run::View(|dashboard| dashboard.open_history(Scope::Changes));
    "u"      "undo"     "undo"        "undo your last change"                   Run::Write(dialogs::undo::last);
    "U"      ""         "undo revision" "undo the last revision here"           Run::Write(dialogs::undo::revision);
    "d"      ""         "diff"        "compare with a moment"                   Run::View(dialogs::moment::diff);
    "b"      ""         "go back"     "undo back to a moment"                   Run::Write(dialogs::moment::go_back);
    "w"      "watch"    "watch keys"  "watch the keys with the prefix"          Run::View(|dashboard| dashboard.watch_selected());
    "v"      "form"     "form"        "show as text, JSON or hex"               Run::View(|dashboard| dashboard.browser.detail.next_form());
    "Y"      ""         "copy value"  "copy the value"                          Run::View(|dashboard| dashboard.copy_value());
    "T"      ""         "tree"        "show folders, or all keys"               Run::View(|dashboard| dashboard.browser.is_flat ^= true);
    "Right"  ""         ""            "open the row"                            Run::View(|dashboard| dashboard.open_row());
    "Left"   ""         ""            "go to the parent folder"                 Run::View(|dashboard| dashboard.browser.go_to_parent());
    "g Home" ""         ""            "first key"                               Run::View(|dashboard| dashboard.jump(Window::First));
    "G End"  ""         ""            "last key"                                Run::View(|dashboard| dashboard.jump(Window::Last));
    "]"      ""         ""            "next page of a collection"               Run::View(|dashboard| dashboard.browser.turn(true));
    "["      ""         ""            "previous page of a collection"           Run::View(|dashboard| dashboard.browser.turn(false));
};

/// Which text the user is typing: the prefix, or the text to find in keys or in values.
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
    /// Whether all keys are listed, instead of folders.
    is_flat: bool,
    /// What to find, and how to sort. Anything but the default needs a search.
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
    /// The filter, if the user has typed it and no key starts with it. The typed part is then searched in the keys of
    /// the open folder.
    missing: Option<String>,
    /// Whether no reply has arrived since the prefix was typed.
    is_just_typed: bool,
    /// Whether the user wants all keys, instead of folders.
    is_flat: bool,
    /// The prefix with which another screen has opened the browser.
    pub(crate) visited: Option<String>,
    /// The shortest prefix that the user may read.
    root: String,
    /// The prefixes of the opened folders, with escapes. The innermost one is last.
    trail: Vec<String>,
    /// The marked rows that are folders. A name cannot tell that, because a key may end with a separator, too.
    marked_folders: BTreeSet<Bytes>,
    /// The listing that the rows belong to.
    listing: Listing,
    pages: Pages,
    counts: Counts,
    search: Option<Search>,
    /// The expressions whose matches are highlighted: first in keys, then in values.
    patterns: [Option<Regex>; 2],
    /// The watch on the prefix of the listing. Its id tells current replies from outdated ones.
    watch: Option<Task>,
    /// `Ok` while the watch reports changes, or the reason why it is down. It is `None` until the first report.
    live: Option<Result<(), String>>,
    detail: Detail,
    pub(crate) elements: Elements,
    /// A text that was edited and not written, and the id of the request that may still write it. The next edit of the
    /// key continues with this text.
    pub(crate) draft: Option<(Edit, Option<u64>)>,
}

impl Browser {
    /// Opens a namespace, and resets all but the choice of folders and the draft. The prefix is written with escapes.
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

    /// Returns a key's entry if it is on the page, and whether the page is conclusive for this key.
    ///
    /// So `(None, true)` means that the key does not exist, and `(None, false)` that the browser cannot tell.
    pub(crate) fn find(&self, key: &Bytes) -> (Option<&Entry>, bool) {
        let item = self.pages.items().iter().find(|item| item.contains(key));

        // The key would have a row if it existed, unless a search, the prefix, the end of the page or a folder
        // hides it.
        let would_have_row = self.search.is_none()
            && key.starts_with(&self.listing.prefix)
            && self.pages.covers(key)
            && !matches!(item, Some(BrowseItem::Folder { .. }));
        let is_up_to_date = self.live == Some(Ok(())) && self.pages.is_current();

        let entry = item.and_then(BrowseItem::entry);
        (entry, would_have_row && is_up_to_date)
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

    /// Takes a page of rows, and moves the cursor if it was waiting for that page.
    pub(crate) fn on_page(&mut self, id: u64, result: Result<BrowsePage, String>, now: Instant) {
        if !self.is_current(id) {
            return;
        }

        // During a search, a page only refreshes the results. So it does not show whether any key has the prefix.
        if let (Ok(page), None) = (&result, &self.search) {
            self.on_listed(page.items.is_empty());
        }

        if let Some(at) = self.pages.on_page(result, now) {
            self.table.select(&self.list(), at);
        }
        self.unmark_unlisted();
    }

    /// Takes a report of the search. This `id` is that of a pass over the keys, not that of the watch.
    pub(crate) fn on_found(&mut self, id: u64, report: Report, now: Instant) {
        let Some(search) = self.search.as_mut().filter(|search| search.awaits(id)) else {
            return;
        };
        let prefix_has_no_keys = report.is_complete && report.scanned == 0;

        // A cursor in the top row stays there while the first pass finds better rows. Later, it stays on its key.
        // Ask before the report is applied, because the report may end the first pass.
        let is_first_pass = search.is_first();
        if let Some(items) = search.on_report(report, now) {
            let is_at_top = self.table.position(&self.list()) == 0;
            self.pages.replace(items);
            if is_first_pass && is_at_top {
                self.table.select(&self.list(), 0);
            }
            self.unmark_unlisted();
        }

        self.on_listed(prefix_has_no_keys);
    }

    /// Notes whether any key has the prefix. A prefix without keys becomes a search if it was just typed, unless it
    /// names a folder.
    fn on_listed(&mut self, prefix_has_no_keys: bool) {
        // Only the first reply counts, so a prefix whose keys are deleted later stays a prefix.
        let was_just_typed = std::mem::take(&mut self.is_just_typed);

        let filter = &self.table.filter;
        let is_folder = filter.ends_with(Browse::SEPARATORS.map(char::from));
        if was_just_typed && prefix_has_no_keys && !is_folder {
            self.missing = Some(filter.clone());
        }
    }

    /// Takes the number of keys that [`Browser::count`] has asked for.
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

    /// Takes the entry of a key, for the detail pane.
    pub(crate) fn on_value(
        &mut self,
        id: u64,
        key: Bytes,
        result: Result<Option<Entry>, String>,
        now: Instant,
    ) {
        self.on_content(id, &key, result.map(Content::of_entry), now);
    }

    /// Takes what the detail pane shows for the row `name`.
    fn on_content(&mut self, id: u64, name: &Bytes, result: Result<Content, String>, now: Instant) {
        if self.is_current(id) {
            self.detail.on_content(name, result, now);
        }
    }

    /// Takes a report of the watch.
    pub(crate) fn on_report(&mut self, id: u64, report: &WatchReport) {
        if !self.is_current(id) {
            return;
        }

        match report {
            WatchReport::Live(_) => {
                self.live = Some(Ok(()));
                // Read everything again, because keys may have changed between the reads and the start of the watch.
                self.on_change(None);
            }
            WatchReport::Changes(events, _) => {
                for event in events {
                    // An event without a key may concern any key.
                    let key = Some(&event.key).filter(|key| !key.is_empty());
                    self.on_change(key);
                }
            }
            WatchReport::Down(reason) => self.live = Some(Err(reason.clone())),
            // Drop the watch, so that the next update starts a new one.
            WatchReport::Lost => self.leave(),
        }
    }

    /// Marks what is stale after a change of `key`. `None` means that any key may have changed.
    fn on_change(&mut self, key: Option<&Bytes>) {
        self.pages.is_stale |= key.is_none_or(|key| self.pages.covers(key));
        self.counts.on_change(key);

        // If a key with the missing prefix has changed, it may exist now. So list the prefix again.
        if let Some(key) = key {
            self.missing
                .take_if(|missing| key.starts_with(&parse_prefix(missing)));
        }

        if let Some(search) = &mut self.search {
            search.is_stale = true;
        }
    }

    /// Returns a row of the table for each item of the page.
    fn list(&self) -> Vec<Row> {
        let row = |(index, item): (usize, &BrowseItem)| Row {
            item: index,
            id: item.name().clone(),
            name: escape(item.name()),
            ..Row::default()
        };
        self.pages.items().iter().enumerate().map(row).collect()
    }

    /// Returns the listing that the user asks for.
    fn wanted(&self) -> Listing {
        let (filter, folder) = (&*self.table.filter, self.folder());

        // A missing prefix becomes a search, unless the user searches in keys already. In the folder `users/`, the
        // filter `users/ann` then lists `users/`, and finds `ann`.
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
        // Forget a missing prefix once the filter has changed, or has become the open folder.
        let filter = self.table.filter.clone();
        let is_open_folder = filter == self.folder();
        self.missing
            .take_if(|missing| is_open_folder || *missing != filter);

        let wanted = self.wanted();
        if wanted == self.listing {
            return;
        }
        let needs_search = wanted.criteria != Criteria::default();
        let selected = self.table.selected(&self.list()).map(|row| row.id.clone());

        // If the prefix only grows, the rows below it stay until the new page arrives. Otherwise all rows go.
        let keeps_rows = !needs_search
            && self.search.is_none()
            && wanted.prefix.starts_with(&self.listing.prefix);
        let is_below_prefix =
            |name: &Bytes| name.starts_with(&wanted.prefix) && *name != wanted.prefix;
        self.pages
            .restart(|item| keeps_rows && is_below_prefix(item.name()));

        // The cursor stays on its row, if that is below the new prefix.
        self.pages.goal = selected.filter(is_below_prefix).map(Window::Around);

        self.search = needs_search.then(Search::default);
        self.patterns = [
            pattern::visible(&wanted.criteria.in_keys),
            pattern::visible(&wanted.criteria.in_values),
        ];
        self.listing = wanted;

        // Remove the marks, because an action must not reach rows that are now hidden.
        self.unmark();

        // Drop the watch, and with it the replies for the old listing. The next update starts a new one.
        self.leave();
    }

    /// Requests the rows around the cursor, if a read is due. During a search, it only refreshes the results there.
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
            shared.requests.page(query, move |dashboard, page| {
                let now = dashboard.shared.monitor.now;
                dashboard.browser.on_page(id, page, now);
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
        // The rows of a search are not all keys, so their sum does not count.
        let listed = self.pages.keys().filter(|_| self.search.is_none());
        listed.or_else(|| self.counts.get(&self.listing.prefix))
    }

    /// Requests the next count that is due: of the keys with the prefix, or of those in a folder on the screen.
    fn count(&mut self, id: u64, namespace: &str, shared: &Shared) {
        // The total needs no request if the page adds up to it. That is only known once a page has arrived.
        let page_lacks_total = self.pages.read_at().is_some() && self.pages.keys().is_none();
        let needs_total = self.search.is_some() || page_lacks_total;
        let total = needs_total.then_some(&self.listing.prefix);

        let visible = self.table.visible(self.pages.items()).iter();
        let uncounted_folders =
            visible.filter(|item| matches!(item, BrowseItem::Folder { keys: None, .. }));
        let prefixes = total
            .into_iter()
            .chain(uncounted_folders.map(BrowseItem::name));

        if let Some(prefix) = self.counts.next(prefixes, shared.monitor.now) {
            let namespace = namespace.to_owned();
            let query = Count { namespace, prefix };
            let began = Instant::now();
            shared.requests.count(query, move |dashboard, count| {
                let now = dashboard.shared.monitor.now;
                dashboard.browser.on_count(id, count, began.elapsed(), now);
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
                self.missing = None;
                self.is_just_typed = true;
            }
            Prompt::Keys => text.clone_into(&mut self.in_keys),
            Prompt::Values => text.clone_into(&mut self.in_values),
        }
        self.relist();
    }

    /// Drops the watch, and forgets the running requests. The rows stay, and the next update starts again.
    fn leave(&mut self) {
        self.watch = None;
        self.live = None;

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

        // Start the watch first, because the other requests carry its id.
        let Listing {
            prefix, criteria, ..
        } = &self.listing;
        let keys_only = true;
        let start_watch = || shared.requests.watch(&namespace, prefix, None, keys_only);
        let id = self.watch.get_or_insert_with(start_watch).id;

        // Read the rows.
        if let Some(search) = &mut self.search {
            search.update(&namespace, prefix, criteria, shared);
        }
        self.read_page(id, &namespace, shared);

        // Read the contents of the selected row.
        let is_collection = self.select_collection();
        match self.selected_item() {
            Some(item) if is_collection => {
                let revision = item.entry().map(|entry| entry.revision);
                self.elements.read(revision, shared);
            }
            Some(item) => self
                .detail
                .update(id, &namespace, &item, self.pages.revision(), shared),
            None => {}
        }

        self.count(id, &namespace, shared);
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let (list_area, detail_area) = match self.namespace {
            Some(_) => self.detail.pane.split(area),
            None => (Some(area), None),
        };

        if let Some(area) = list_area {
            self.draw_list(buffer, area, shared);
        }

        if let Some(area) = detail_area {
            let item = self.selected_item();
            let ttl = item
                .as_ref()
                .and_then(|item| self.pages.ttl(item.entry()?, shared.shown().now));
            let namespace = self.namespace.as_deref().unwrap_or_default();
            let is_locked = item
                .as_ref()
                .is_some_and(|item| shared.progress.locks(namespace, item.name()));
            let key = item.as_ref().map(|item| Key {
                item,
                ttl,
                is_locked,
            });

            let [_, in_values] = &self.patterns;
            let pattern = in_values.as_ref();
            self.detail.draw(buffer, area, key, &self.elements, pattern);
        }
    }
}
