//! The pane beside the keys: the value of the selected key, or the first rows of the selected folder.
//!
//! It also shows the selected element of a collection.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    protocol::{Browse, BrowseItem, BrowsePage, Window},
    types::{Entry, Get, Revision},
};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use regex::bytes::Regex;

use super::{elements::Elements, list::summary, pages::RETRY};
use crate::tui::{
    Shared,
    progress::WAITING,
    text::{self, escape, grouped, percent, rounded, size},
    theme,
    widgets::{Pane, Panel, value::Form, wrapped},
};

/// The part of a value that is shown.
const PREVIEW: usize = 64 * 1024;

pub(super) enum Content {
    /// The start of a value, and the size of all of it.
    Value(Bytes, u64),
    Folder(BrowsePage),
    Missing,
}

impl Content {
    pub(super) fn of_entry(entry: Option<Entry>) -> Self {
        entry.map_or(Self::Missing, |it| Self::of_value(&it.value))
    }

    fn of_value(value: &[u8]) -> Self {
        // A slice of a large value would keep all of it.
        let head = Bytes::copy_from_slice(&value[..value.len().min(PREVIEW)]);
        Self::Value(head, value.len() as u64)
    }
}

/// A row of the browser, and its state.
pub(super) struct Key<'a> {
    pub(super) item: &'a BrowseItem,
    pub(super) ttl: Option<Duration>,
    /// Whether a large change delays reads.
    pub(super) is_locked: bool,
}

struct Loaded {
    /// The name of the row, and its revision when the content was requested.
    row: (Bytes, Revision),
    at: Instant,
    result: Result<Content, String>,
    /// The form that suits the value.
    form: Form,
    /// A width, and the lines for it.
    lines: Option<(usize, Vec<Line<'static>>)>,
}

#[derive(Default)]
pub(super) struct Detail {
    pub(super) pane: Pane,
    /// The form that the user has chosen for this key.
    chosen: Option<Form>,
    loaded: Option<Loaded>,
    /// The row whose content is being read.
    requested: Option<(Bytes, Revision)>,
}

impl Detail {
    /// Shows the value in the next form that it has.
    pub(super) fn next_form(&mut self) {
        if let Some(loaded) = &mut self.loaded {
            self.chosen = Some(match self.chosen.unwrap_or(loaded.form).next() {
                Form::Json if loaded.form != Form::Json => Form::Hex,
                next => next,
            });
            loaded.lines = None;
            self.pane.rewind();
        }
    }

    /// Forgets the requests, whose replies will be ignored.
    pub(super) fn leave(&mut self) {
        self.requested = None;
    }

    /// Reads the content of a row, unless it is known. `listed` is the revision of its page.
    pub(super) fn update(
        &mut self,
        id: u64,
        namespace: &str,
        item: &BrowseItem,
        listed: Revision,
        shared: &Shared,
    ) {
        // A folder has no revision, so `row` uses that of its page. Only one read runs at a time, and a failed one is
        // repeated after a pause.
        let (now, name) = (shared.monitor.now, item.name().clone());
        let row = (name.clone(), item.entry().map_or(listed, |it| it.revision));
        let is_loaded = |it: &Loaded| it.row == row && (it.result.is_ok() || now < it.at + RETRY);
        if self.requested.is_some() || self.loaded.as_ref().is_some_and(is_loaded) {
            return;
        }

        // A small value needs no request, because the list has all of it.
        if let BrowseItem::Key { entry, head, .. } = item
            && head.len() as u64 == entry.size
        {
            return self.show(row, head, now);
        }

        // Read the value of a key, or the first rows of a folder.
        match item.entry() {
            // A Bloom filter has no value to read, and its entry in the list describes it.
            Some(entry) if entry.bloom.is_some() => return,
            Some(_) => shared
                .requests
                .read(Get::new(namespace, name.clone()), move |it, reply| {
                    let entry = reply.map(|reply| reply.entry);
                    it.browser.on_value(id, name, entry, it.shared.monitor.now);
                }),
            None => {
                let query = Browse {
                    namespace: namespace.to_owned(),
                    prefix: name.clone(),
                    window: Window::First,
                    folds: true,
                };
                shared.requests.page(query, move |it, page| {
                    let (content, now) = (page.map(Content::Folder), it.shared.monitor.now);
                    it.browser.on_content(id, &name, content, now);
                });
            }
        }
        self.requested = Some(row);
    }

    /// Shows a value that needs no request. `row` has its name, and a number that changes with it.
    pub(super) fn show(&mut self, row: (Bytes, Revision), value: &[u8], now: Instant) {
        if self
            .loaded
            .as_ref()
            .is_none_or(|it| it.row != row || it.result.is_err())
        {
            let name = self.requested.insert(row).0.clone();
            self.on_content(&name, Ok(Content::of_value(value)), now);
        }
    }

    pub(super) fn on_content(
        &mut self,
        name: &Bytes,
        result: Result<Content, String>,
        at: Instant,
    ) {
        let Some(row) = self.requested.take().filter(|row| row.0 == name) else {
            return;
        };
        let form = match &result {
            Ok(Content::Value(head, size)) => Form::of(head, *size),
            _ => Form::Text,
        };
        if self
            .loaded
            .as_ref()
            .is_none_or(|it| it.row.0 != name || it.form != form)
        {
            self.chosen = None;
            self.pane.rewind();
        }
        self.loaded = Some(Loaded {
            row,
            at,
            result,
            form,
            lines: None,
        });
    }

    pub(super) fn draw(
        &mut self,
        buffer: &mut Buffer,
        area: Rect,
        key: Option<Key>,
        elements: &Elements,
        pattern: Option<&Regex>,
    ) {
        let Some(key) = key else {
            Panel::new("Value").draw(buffer, area);
            return;
        };

        let item = key.item;
        let name = escape(item.name());
        let width = usize::from(area.width.saturating_sub(4));
        let title = text::distinct(&name, &[], width.saturating_sub(24).max(width / 2));

        // `top` has the lines above the content. If the title is shortened, a focused pane starts with the whole name.
        let mut top = Vec::new();
        if title != name && self.pane.focused {
            top.extend(
                text::rows(&name, width)
                    .into_iter()
                    .map(|it| Line::styled(it.to_owned(), theme::BOLD)),
            );
        }
        let panel = self.panel(title);

        // A collection or a Bloom filter has no value, so its description is all that the pane shows.
        if let Some(entry) = item.entry() {
            top.extend(facts(entry, key.ttl, width));
            let elements = entry
                .collection()
                .map(|it| elements.preview(&entry.key, it, width));
            if let Some(lines) = elements.or_else(|| bloom(entry)) {
                top.extend(lines);
                return self.pane.draw(buffer, area, panel, &top);
            }
        }

        // Show a placeholder until the content of this row has arrived. It also hides an error while the key is locked.
        let is_shown =
            |it: &Loaded| it.row.0 == item.name() && (it.result.is_ok() || !key.is_locked);
        if !self.loaded.as_ref().is_some_and(is_shown) {
            let text = if key.is_locked { WAITING } else { "…" };
            top.push(Line::styled(text, theme::DIM));
            return self.pane.draw(buffer, area, panel, &top);
        }

        self.draw_content(buffer, area, panel, top, pattern);
    }

    /// Returns the frame of the pane.
    pub(super) fn panel(&self, title: String) -> Panel {
        let zoom = if self.pane.is_zoomed() {
            "z shrink"
        } else {
            "z enlarge"
        };
        Panel::new(title).bottom(zoom, "")
    }

    /// Draws the content below the lines `top`.
    pub(super) fn draw_content(
        &mut self,
        buffer: &mut Buffer,
        area: Rect,
        mut panel: Panel,
        top: Vec<Line<'static>>,
        pattern: Option<&Regex>,
    ) {
        let Some(loaded) = &mut self.loaded else {
            return;
        };
        let width = usize::from(area.width.saturating_sub(4));
        let form = self.chosen.unwrap_or(loaded.form);
        if let Ok(Content::Value(head, whole)) = &loaded.result {
            panel = panel.right(Line::from(form.tabs()).to_string().trim(), theme::PLAIN);
            if (head.len() as u64) < *whole {
                panel = panel.bottom(format!("first {}", size(PREVIEW as u64)), "");
            }
        }
        loaded.lines.take_if(|lines| lines.0 != width);
        let (_, lines) = loaded.lines.get_or_insert_with(|| {
            let name = escape(&loaded.row.0);
            (width, lines(&loaded.result, &name, form, width))
        });
        // A value has thousands of lines, which no frame should copy.
        let added = top.len();
        lines.splice(..0, top);
        self.pane.draw(buffer, area, panel, lines);
        lines.drain(..added);
        if let Some(pattern) = pattern {
            self.pane.highlight(buffer, added, pattern);
        }
    }
}

/// Describes an entry in as few lines as possible.
fn facts(entry: &Entry, ttl: Option<Duration>, width: usize) -> Vec<Line<'static>> {
    let always = [
        size(entry.size),
        format!("revision {}", entry.revision),
        format!("version {}", entry.version),
        format!("created {}", entry.create_revision),
    ];
    let ttl = ttl.map(|ttl| format!("ttl {}", rounded(ttl)));
    let mut lines: Vec<Line> = Vec::new();
    for fact in always
        .into_iter()
        .chain(ttl)
        .chain(entry.lease.map(|id| format!("lease {id}")))
    {
        match lines
            .last_mut()
            .filter(|line| line.width() + 3 + fact.len() <= width)
        {
            Some(line) => line.push_span(format!("   {fact}")),
            None => lines.push(Line::styled(fact, theme::DIM)),
        }
    }
    lines
}

fn bloom(entry: &Entry) -> Option<Vec<Line<'static>>> {
    let filter = entry.bloom.as_ref()?;
    let (items, capacity) = (grouped(filter.items()), grouped(filter.capacity()));
    let grows = match filter.expansion {
        0 => "does not grow".to_owned(),
        factor => format!("then grows by a factor of {factor}"),
    };
    Some(vec![
        Line::styled("Bloom filter", theme::BOLD),
        Line::raw(format!("items       {items}")),
        Line::raw(format!("capacity    {capacity}, {grows}")),
        Line::raw(format!("error rate  {}", percent(filter.error_rate()))),
        Line::raw(format!("size        {}", size(filter.size()))),
    ])
}

fn lines(
    result: &Result<Content, String>,
    name: &str,
    form: Form,
    width: usize,
) -> Vec<Line<'static>> {
    match result {
        Ok(Content::Value(head, _)) => form.lines(head, width),
        Ok(Content::Folder(page)) => folder(page, name, width),
        Ok(Content::Missing) => vec![Line::styled("The key no longer exists.", theme::DIM)],
        Err(reason) => {
            let text = format!("The value could not be read: {reason}");
            wrapped(&text, width, theme::BAD)
        }
    }
}

/// Lists the first rows of a folder, without its name.
fn folder(page: &BrowsePage, name: &str, width: usize) -> Vec<Line<'static>> {
    let whole = Vec::from_iter(page.items.iter().map(|it| escape(it.name())));
    let names = Vec::from_iter(whole.iter().map(|it| it.strip_prefix(name).unwrap_or(it)));
    let cells = text::widest(names.iter().copied()).min(width / 2);
    let line = |(at, item): (usize, &BrowseItem)| {
        // The most similar names are neighbours.
        let others = &names[at.saturating_sub(1)..names.len().min(at + 2)];
        let name = text::pad(&text::distinct(names[at], others, cells), cells + 2);
        Line::from(vec![
            Span::styled(name, theme::CHART),
            Span::raw(summary(item).1),
        ])
    };
    let more = page
        .more
        .1
        .then(|| Line::styled("Enter lists the others.", theme::DIM));
    page.items
        .iter()
        .enumerate()
        .map(line)
        .chain(more)
        .collect()
}
