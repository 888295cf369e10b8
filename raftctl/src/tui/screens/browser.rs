//! Screen 5: the keys of a namespace, and the value of the selected one.
//!
//! The browser holds one page: the keys around the cursor. It reads another page when the cursor comes near the
//! end of this one, and reads it again when a watch reports a change in it. Several changes cause one
//! read. The filter of the table is the prefix of the keys.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::types::{Count, ElementPage, Entry, Event, Get, Revision};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};

use super::{View, elements::Elements, history::Scope};
use crate::tui::{
    Shared,
    bindings::{Binding, Run, keys},
    dialogs,
    progress::WAITING,
    requests::{Edit, Page, PageStart, Task, WatchReport},
    text::{self, counted, escape, grouped, parse_prefix, percent, rounded, rows, size},
    theme,
    widgets::{
        Pane, Panel, message,
        table::{Cell, Column, Row, Table},
        value::Form,
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter"  "value"    ""            "scroll the value"                        Run::View(|it| it.next_pane(1));
    "/"      "prefix"   "prefix"      "list the keys with a prefix"             Run::View(|it| it.filter());
    "e"      "edit"     "edit"        "edit in $EDITOR with compare-and-swap"   Run::Write(|it| it.edit());
    "a"      "put"      "put"         "put a key"                               Run::Write(dialogs::put);
    "Ctrl-d" "delete"   "delete key"  "delete the key"                          Run::Write(dialogs::delete::key);
    "h"      "history"  "history"     "show the history of the key"             Run::View(|it| it.open_key_history());
    "D"      "deleted"  "deleted keys" "list the deleted keys"                  Run::View(|it| it.open_history(Scope::Deleted));
    "H"      ""         "changes"     "list the changes of all keys"            Run::View(|it| it.open_history(Scope::Changes));
    "u"      ""         "undo"        "undo the last change of the key"         Run::Write(dialogs::undo::key);
    "U"      ""         "undo revision" "undo the last revision of the prefix"  Run::Write(dialogs::undo::revision);
    "d"      ""         "diff"        "list the differences since a moment"     Run::View(dialogs::moment::diff);
    "b"      ""         "go back"     "undo all changes since a moment"         Run::Write(dialogs::moment::go_back);
    "w"      "watch"    "watch keys"  "watch the keys with the prefix"          Run::View(|it| it.watch_selected());
    "v"      "form"     "form"        "show the value as text, JSON or hex"     Run::View(|it| it.browser.next_form());
    "Y"      ""         "copy value"  "copy the value"                          Run::View(|it| it.copy_value());
    "g Home" ""         ""            "first key"                               Run::View(|it| it.jump(PageStart::First));
    "G End"  ""         ""            "last key"                                Run::View(|it| it.jump(PageStart::Last));
    "]"      ""         ""            "next page of a collection"               Run::View(|it| it.browser.turn(true));
    "["      ""         ""            "previous page of a collection"           Run::View(|it| it.browser.turn(false));
};

const COLUMNS: &[Column] = &[
    Column::text("key", 16).grows(),
    Column::number("size", 8).spare(1),
    Column::number("version", 9).spare(3),
    Column::number("revision", 12).spare(2),
    Column::number("ttl", 9),
];

/// The next page is read when the cursor is this near to the end of the page.
const MARGIN: usize = 100;

/// The minimum time between two reads of a page because of changes.
const PAUSE: Duration = Duration::from_millis(200);

/// The minimum time before a failed read is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// The page is read again after this time, as no watch reports changes of a TTL.
const REFRESH: Duration = Duration::from_secs(5);

/// How long a changed row is marked.
const MARK: Duration = Duration::from_millis(1500);

/// The part of a value that is shown.
const PREVIEW: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Browser {
    pub(crate) namespace: Option<String>,
    pub(crate) table: Table,
    /// The filter that `prefix` was parsed from.
    filter: String,
    prefix: Bytes,
    page: Page,
    /// The times and revisions of the last reads.
    reads: Vec<(Instant, Revision)>,
    /// The number of keys with the prefix.
    total: Option<u64>,
    count_at: Option<Instant>,
    error: Option<String>,
    watch: Option<Task>,
    /// Whether the watch follows, and why not.
    live: Option<Result<(), String>>,
    /// The last request for a page, and its time.
    around: Option<(PageStart, Instant)>,
    reading: bool,
    /// Whether the page has changed since it was read.
    stale: bool,
    /// Where to go next.
    goal: Option<PageStart>,
    pub(crate) pane: Pane,
    form: Form,
    value: Option<LoadedValue>,
    elements: Elements,
    /// The key and the revision whose value is being read.
    requested: Option<(Bytes, Revision)>,
    /// A text that was edited and not written: the next edit of the key continues with it. With the id
    /// of the request that may still write it.
    pub(crate) draft: Option<(Edit, Option<u64>)>,
}

/// A value that was read.
struct LoadedValue {
    key: Bytes,
    /// The revision in the list when the value was requested.
    revision: Revision,
    at: Instant,
    /// The beginning of the value. None if the key no longer exists.
    result: Result<Option<Bytes>, String>,
    /// The value in the current form.
    lines: Vec<String>,
}

impl Browser {
    /// Opens a namespace. The prefix is written with escapes.
    pub(crate) fn open(&mut self, namespace: String, prefix: &str) {
        let (form, draft) = (self.form, self.draft.take());
        *self = Self {
            namespace: Some(namespace),
            form,
            draft,
            ..Self::default()
        };
        self.table.set_filter(prefix);
    }

    /// Returns the selected entry.
    fn entry(&mut self) -> Option<&Entry> {
        let rows = self.list();
        let item = self.table.selected(&rows)?.item;
        self.page.entries.get(item)
    }

    /// Returns the selected key.
    pub(crate) fn selected_key(&mut self) -> Option<Bytes> {
        self.entry().map(|entry| entry.key.clone())
    }

    /// Returns a key's entry if it is on the page, and whether its absence means that it does not exist.
    pub(crate) fn find(&self, key: &Bytes) -> (Option<&Entry>, bool) {
        let entry = self.page.entries.iter().find(|entry| entry.key == *key);
        (
            entry,
            self.live == Some(Ok(())) && !self.stale && self.covers(key),
        )
    }

    /// Returns whether the key is on the page, or would be if it existed.
    fn covers(&self, key: &Bytes) -> bool {
        let (before, after) = self.page.more;
        let entries = &self.page.entries;
        let first = entries.first().is_some_and(|first| *key >= first.key);
        let last = entries.last().is_some_and(|last| *key <= last.key);
        key.starts_with(&self.prefix) && (first || !before) && (last || !after)
    }

    /// Selects the first or the last key.
    pub(crate) fn jump(&mut self, goal: PageStart) {
        self.goal = Some(goal);
    }

    /// Shows the value in the next form.
    pub(crate) fn next_form(&mut self) {
        self.form = self.form.next();
        self.pane.rewind();
        if let Some(LoadedValue {
            result: Ok(Some(bytes)),
            lines,
            ..
        }) = &mut self.value
        {
            *lines = self.form.lines(bytes);
        }
    }

    /// Shows the next or the previous page of the selected collection.
    fn turn(&mut self, forward: bool) {
        if let Some(key) = self.selected_key()
            && self.elements.turn(&key, forward)
        {
            self.pane.rewind();
        }
    }

    pub(crate) fn on_elements(&mut self, id: u64, page: Result<ElementPage, String>, now: Instant) {
        if self.is_current(id) {
            self.elements.on_page(page, now);
        }
    }

    /// Returns whether a reply belongs to the current namespace and prefix.
    fn is_current(&self, id: u64) -> bool {
        self.watch.as_ref().is_some_and(|watch| watch.id == id)
    }

    pub(crate) fn on_page(&mut self, id: u64, result: Result<Page, String>, now: Instant) {
        if !self.is_current(id) {
            return;
        }
        self.reading = false;
        match result {
            Ok(page) => {
                self.error = None;
                self.reads.push((now, page.revision));
                self.page = page;
                let rows = self.list();
                match &self.around {
                    Some((PageStart::First, _)) => self.table.select(&rows, 0),
                    Some((PageStart::Last, _)) => self.table.select(&rows, rows.len()),
                    _ => {}
                }
            }
            Err(reason) => {
                self.error = Some(reason);
                self.stale = true;
            }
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
            self.total = result.ok().or(self.total);
            // Counting the keys with a prefix reads them all: it may take 2 % of the time.
            self.count_at = Some(now + REFRESH + 50 * took);
        }
    }

    pub(crate) fn on_report(&mut self, id: u64, report: &WatchReport) {
        if !self.is_current(id) {
            return;
        }
        match report {
            // Changes may have come between the read and the watch.
            WatchReport::Live(_) => (self.live, self.stale) = (Some(Ok(())), true),
            WatchReport::Changes(events, _) => {
                let concerns = |event: &Event| event.key.is_empty() || self.covers(&event.key);
                self.stale |= events.iter().any(concerns);
            }
            WatchReport::Down(reason) => self.live = Some(Err(reason.clone())),
            WatchReport::Lost => self.leave(),
        }
    }

    pub(crate) fn on_value(
        &mut self,
        id: u64,
        key: Bytes,
        result: Result<Option<Entry>, String>,
        now: Instant,
    ) {
        if !self.is_current(id) {
            return;
        }
        let requested = self.requested.take();
        let Some((_, revision)) = requested.filter(|it| it.0 == key) else {
            return;
        };
        if self.value.as_ref().is_none_or(|value| value.key != key) {
            self.pane.rewind();
        }
        // A part of a large value would keep all of it.
        let head =
            |entry: Entry| Bytes::copy_from_slice(&entry.value[..entry.value.len().min(PREVIEW)]);
        let result = result.map(|entry| entry.map(head));
        let lines = match &result {
            Ok(Some(bytes)) => self.form.lines(bytes),
            _ => Vec::new(),
        };
        self.value = Some(LoadedValue {
            key,
            revision,
            at: now,
            result,
            lines,
        });
    }

    fn list(&self) -> Vec<Row> {
        let entries = self.page.entries.iter().enumerate();
        // Until the page for a new prefix arrives, matching keys of the old one are shown.
        let entries = entries.filter(|(_, entry)| entry.key.starts_with(&self.prefix));
        let row = |(item, entry): (usize, &Entry)| Row {
            item,
            id: entry.key.clone(),
            name: escape(&entry.key),
            ..Row::default()
        };
        entries.map(row).collect()
    }

    /// Returns the place of the next page, if one is needed.
    fn next_page(&mut self, now: Instant) -> Option<PageStart> {
        if self.reading {
            return None;
        }
        let rows = self.list();
        let at = self.table.position(&rows);
        let here = rows
            .get(at)
            .map_or(PageStart::First, |row| PageStart::Key(row.id.clone()));
        let Some((last, read_at)) = &self.around else {
            return Some(self.goal.take().unwrap_or(here));
        };
        if self.goal.is_some() {
            return self.goal.take();
        }
        let waited = now.saturating_duration_since(*read_at);
        let pause = if self.error.is_some() { RETRY } else { PAUSE };
        let (before, after) = self.page.more;
        let leaves = before && at < MARGIN || after && at + MARGIN >= rows.len();
        let needed = leaves && here != *last && self.error.is_none()
            || self.stale && waited >= pause
            || waited >= REFRESH;
        needed.then_some(here)
    }

    /// Returns the revision after which a change is marked.
    fn marked_after(&mut self, now: Instant) -> Revision {
        let old = |read: &(Instant, Revision)| now.saturating_duration_since(read.0) >= MARK;
        let last = self.reads.iter().rposition(old).unwrap_or(0);
        self.reads.drain(..last);
        self.reads.first().map_or(Revision::MAX, |read| read.1)
    }
}

impl View for Browser {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn pane(&mut self) -> Option<&mut Pane> {
        self.namespace.is_some().then_some(&mut self.pane)
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        self.list()
    }

    fn leave(&mut self) {
        self.watch = None;
        self.live = None;
        self.around = None;
        self.requested = None;
        self.count_at = None;
        self.elements.leave();
    }

    fn update(&mut self, shared: &mut Shared) {
        let Some(namespace) = self.namespace.clone() else {
            return;
        };
        let now = shared.monitor.now;
        if self.filter != self.table.filter {
            self.filter.clone_from(&self.table.filter);
            self.prefix = parse_prefix(&self.filter);
            self.leave();
            self.total = None;
        }
        let id = match &self.watch {
            Some(watch) => watch.id,
            None => {
                let watch = shared.requests.watch(&namespace, &self.prefix, None);
                self.reading = false;
                self.reads.clear();
                self.watch.insert(watch).id
            }
        };
        if let Some(around) = self.next_page(now) {
            self.around = Some((around.clone(), now));
            (self.reading, self.stale) = (true, false);
            shared.requests.page(id, &namespace, &self.prefix, around);
        }
        if self.count_at.is_none_or(|at| at <= now) {
            // The reply sets the next time.
            self.count_at = Some(now + 2 * REFRESH);
            let count = Count {
                namespace: namespace.clone(),
                prefix: self.prefix.clone(),
            };
            let began = Instant::now();
            shared.requests.read(count, move |it, reply| {
                let (now, took) = (it.shared.monitor.now, began.elapsed());
                let count = reply.map(|reply| reply.count);
                it.browser.on_count(id, count, took, now);
            });
        }
        if let Some(entry) = self.entry().filter(|it| it.collection().is_some()).cloned() {
            if !self.elements.is_about(&entry.key) {
                self.pane.rewind();
            }
            if let Some(read) = self.elements.request(&namespace, &entry, now) {
                shared.requests.elements(id, read);
            }
            return;
        }
        // A Bloom filter has no value, and the list describes it.
        let selected = self.entry().filter(|entry| entry.bloom.is_none());
        let selected = selected.map(|entry| (entry.key.clone(), entry.revision));
        let Some(selected) = selected.filter(|_| self.requested.is_none()) else {
            return;
        };
        let is_shown = |value: &LoadedValue| {
            let rests = value.result.is_ok() || now.saturating_duration_since(value.at) < RETRY;
            value.key == selected.0 && value.revision == selected.1 && rests
        };
        if !self.value.as_ref().is_some_and(is_shown) {
            let key = selected.0.clone();
            let get = Get::new(namespace, key.clone());
            shared.requests.read(get, move |it, reply| {
                let now = it.shared.monitor.now;
                let entry = reply.map(|reply| reply.entry);
                it.browser.on_value(id, key, entry, now);
            });
            self.requested = Some(selected);
        }
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let (keys, value) = match self.namespace {
            Some(_) => self.pane.split(area),
            None => (Some(area), None),
        };
        if let Some(area) = keys {
            self.draw_keys(buffer, area, shared);
        }
        if let Some(area) = value {
            self.draw_value(buffer, area, shared);
        }
    }
}

impl Browser {
    fn draw_keys(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let Some(namespace) = &self.namespace else {
            let inner = Panel::new("Browser").draw(buffer, area);
            let help = "Press 4 and open a namespace with Enter, or type :ns NAME.";
            return message(buffer, inner, "No namespace is open.", help);
        };
        let rows = self.list();
        let mut panel = Panel::new(namespace);
        if let Some(total) = self.total {
            panel = panel.about(counted(total, "key"));
        }
        if !self.table.filter.is_empty() {
            panel = panel.about(format!("prefix \"{}\"", self.table.filter));
        }
        let is_locked = shared.progress.locks(namespace, &self.prefix);
        let (state, style) = match (&self.error, &self.live) {
            _ if shared.frozen.is_some() => ("frozen", theme::WARNING),
            _ if is_locked => ("waiting", theme::DIM),
            (Some(reason), _) | (_, Some(Err(reason))) => (&**reason, theme::WARNING),
            (_, Some(Ok(()))) => ("live", theme::GOOD),
            _ => ("…", theme::DIM),
        };
        panel = panel.right(text::cut(state, usize::from(area.width / 2)), style);
        let selected = self.table.selected(&rows).map_or(0, |row| row.item);
        let place = if self.page.more.0 {
            None
        } else {
            Some(selected as u64 + 1)
        };
        let below = if self.page.more.1 { "↓ more" } else { "" };
        if let (Some(place), Some(total)) = (place.filter(|_| !rows.is_empty()), self.total) {
            panel = panel.bottom(
                format!("{} of {}", grouped(place), grouped(total.max(place))),
                below,
            );
        }
        let inner = panel.draw(buffer, area);
        if rows.is_empty() {
            let (text, details) = match &self.error {
                _ if is_locked => (WAITING, ""),
                Some(reason) => ("The keys could not be read.", &**reason),
                None if self.reads.is_empty() => ("Reading the keys…", ""),
                None if self.filter.is_empty() => ("The namespace is empty.", ""),
                None => ("No key has this prefix.", "Esc removes the prefix."),
            };
            return message(buffer, inner, text, details);
        }
        let now = shared.shown().now;
        let marked = self.marked_after(now);
        let read_at = self.reads.last().map_or(now, |read| read.0);
        let (entries, width) = (&self.page.entries, usize::from(inner.width));
        let cells = |row: &Row| -> Vec<Cell> {
            let entry = &entries[row.item];
            let last = match entry.version {
                1 if entry.revision > marked => ("+ new".to_owned(), theme::GOOD),
                _ if entry.revision > marked => ("~ changed".to_owned(), theme::WARNING),
                _ => match ttl(entry, now, read_at).map(|ttl| ttl.as_secs()) {
                    // Seconds matter only near the end.
                    Some(left) => {
                        let unit = if left < 300 { 1 } else { 60 };
                        let left = Duration::from_secs(left / unit * unit);
                        (rounded(left), theme::PLAIN)
                    }
                    None => ("-".to_owned(), theme::DIM),
                },
            };
            vec![
                (text::key(&entry.key, width), theme::PLAIN),
                (size(entry.size), theme::PLAIN),
                (entry.version.to_string(), theme::PLAIN),
                (entry.revision.to_string(), theme::PLAIN),
                last,
            ]
        };
        self.table
            .draw(buffer, inner, COLUMNS, &rows, !self.pane.focused, cells);
    }

    fn draw_value(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let form = self.form;
        let now = shared.shown().now;
        let read_at = self.reads.last().map_or(now, |read| read.0);
        let Some(entry) = self.entry().cloned() else {
            Panel::new("Value").draw(buffer, area);
            return;
        };
        let width = usize::from(area.width.saturating_sub(4));
        let mut forms = vec![Span::raw(format!("{:<12}", size(entry.size)))];
        forms.extend(form.tabs());
        let lease = entry
            .lease
            .map_or(String::new(), |lease| format!("   lease {lease}"));
        let mut lines = vec![
            Line::raw(format!(
                "revision {:<10}   version {}",
                entry.revision, entry.version
            )),
            Line::raw(format!(
                "created  {:<10}   ttl {}{lease}",
                entry.create_revision,
                ttl(&entry, now, read_at).map_or_else(|| "-".to_owned(), rounded)
            )),
            Line::from(forms),
            Line::default(),
        ];
        let mut panel = Panel::new(text::key(&entry.key, width));
        if let Some(collection) = entry.collection() {
            lines.truncate(2);
            lines.push(Line::default());
            lines.extend(self.elements.lines(&entry.key, collection, width));
            return self.pane.draw(buffer, area, panel, &lines);
        }
        if let Some(filter) = &entry.bloom {
            let (items, capacity) = (grouped(filter.items()), grouped(filter.capacity()));
            let grows = match filter.expansion {
                0 => "does not grow".to_owned(),
                factor => format!("then grows by a factor of {factor}"),
            };
            lines.truncate(2);
            lines.extend([
                Line::default(),
                Line::styled("Bloom filter", theme::BOLD),
                Line::raw(format!("items       {items}")),
                Line::raw(format!("capacity    {capacity}, {grows}")),
                Line::raw(format!("error rate  {}", percent(filter.error_rate()))),
                Line::raw(format!("size        {}", size(filter.size()))),
            ]);
            return self.pane.draw(buffer, area, panel, &lines);
        }
        let namespace = self.namespace.as_deref().unwrap_or_default();
        let is_locked = shared.progress.locks(namespace, &entry.key);
        match self.value.as_ref().filter(|value| value.key == entry.key) {
            None | Some(LoadedValue { result: Err(_), .. }) if is_locked => {
                lines.push(Line::styled(WAITING, theme::DIM))
            }
            None => lines.push(Line::styled("…", theme::DIM)),
            Some(value) => match &value.result {
                Ok(None) => lines.push(Line::styled("The key no longer exists.", theme::DIM)),
                Err(reason) => {
                    let text = format!("The value could not be read: {reason}");
                    let text = text::wrap(&text, width).into_iter();
                    lines.extend(text.map(|line| Line::styled(line, theme::BAD)));
                }
                Ok(Some(bytes)) => {
                    if (bytes.len() as u64) < entry.size && bytes.len() == PREVIEW {
                        panel = panel.bottom(format!("first {}", size(PREVIEW as u64)), "");
                    }
                    let text = value.lines.iter().flat_map(|line| rows(line, width));
                    lines.extend(text.map(Line::raw));
                }
            },
        }
        self.pane.draw(buffer, area, panel, &lines);
    }
}

/// Returns the time until a key expires.
fn ttl(entry: &Entry, now: Instant, read_at: Instant) -> Option<Duration> {
    let passed = now.saturating_duration_since(read_at);
    Some(entry.ttl?.saturating_sub(passed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: u64, revision: Revision) -> Entry {
        Entry {
            key: format!("user:{number:04}").into(),
            value: Bytes::new(),
            size: 212,
            create_revision: 1,
            revision,
            version: 1,
            ttl: None,
            lease: None,
            bloom: None,
        }
    }

    /// A page in the middle of a namespace, with the cursor in its middle.
    fn browser(now: Instant) -> Browser {
        let mut browser = Browser {
            page: Page {
                entries: (1000..1400).map(|number| entry(number, 7)).collect(),
                more: (true, true),
                revision: 9,
            },
            reads: vec![(now, 9)],
            ..Browser::default()
        };
        let rows = browser.list();
        browser.table.select(&rows, 200);
        browser.around = Some((PageStart::Key("user:1200".into()), now));
        browser
    }

    #[test]
    fn another_page_is_read_near_the_end_of_this_one() {
        let now = Instant::now();
        let mut browser = browser(now);
        let rows = browser.list();
        assert_eq!(browser.next_page(now), None);
        browser.table.step(&rows, 90);
        assert_eq!(browser.next_page(now), None);
        browser.table.step(&rows, 20);
        let here = Some(PageStart::Key("user:1310".into()));
        assert_eq!(browser.next_page(now), here);
        browser.reading = true;
        assert_eq!(browser.next_page(now), None, "one read at a time");
        // At the end of the namespace there is no other page.
        browser.reading = false;
        browser.page.more.1 = false;
        assert_eq!(browser.next_page(now), None);
        browser.jump(PageStart::Last);
        assert_eq!(browser.next_page(now), Some(PageStart::Last));
    }

    #[test]
    fn changes_on_the_page_cause_one_read() {
        let now = Instant::now();
        let mut browser = browser(now);
        assert!(browser.covers(&"user:1200.5".into()));
        assert!(!browser.covers(&"user:0999".into()) && !browser.covers(&"user:2000".into()));
        browser.page.more.0 = false;
        assert!(browser.covers(&"user:0999".into()));
        browser.stale = true;
        assert_eq!(browser.next_page(now), None, "several changes in a row");
        let here = Some(PageStart::Key("user:1200".into()));
        assert_eq!(browser.next_page(now + PAUSE), here);
        // A TTL may change without an event.
        browser.stale = false;
        assert_eq!(browser.next_page(now + PAUSE), None);
        assert_eq!(browser.next_page(now + REFRESH), here);
    }

    #[test]
    fn rows_are_marked_for_a_moment() {
        let now = Instant::now();
        let mut browser = browser(now);
        assert_eq!(
            browser.marked_after(now),
            9,
            "nothing is new on the first page"
        );
        let later = now + REFRESH;
        browser.reads.push((later, 12));
        assert_eq!(browser.marked_after(later), 9);
        assert_eq!(browser.marked_after(later + MARK), 12);
    }
}
