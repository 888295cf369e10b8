//! The part of the browser that shows the elements of a collection, a page at a time.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Client, Error,
    protocol::{GroupRow, Rows},
    types::{Collection, Consistency, Element, ElementPage, Entry, ReadElements, Revision},
};
use ratatui::text::Line;

use crate::{
    commands::elements::{fields, summary},
    tui::{
        text::{self, escape, grouped, rounded},
        theme,
    },
};

/// The number of elements in a page.
const PAGE: u32 = 100;

/// The minimum time before a failed read is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// The part of a name or value that is shown.
const PREVIEW: usize = 512;

/// The number of consumer groups that are shown. `raftctl groups` lists all.
const GROUPS: u32 = 20;

/// The number of pending items that are shown for each.
const PENDING: u32 = 3;

/// Reads a page. The first one of a stream starts with its groups, and their oldest pending items.
pub(crate) async fn read_page(
    client: Client,
    read: ReadElements,
    consistency: Consistency,
) -> Result<ElementPage, Error> {
    let mut page = client.elements(read.clone(), None, consistency).await?;
    if page.last_id.is_none() || read.page.is_some() {
        return Ok(page);
    }
    let rows = |rows, limit| {
        let mut read = read.clone();
        read.limit = limit;
        client.groups((read, rows), None, consistency)
    };
    let mut shown = Vec::new();
    for group in rows(Rows::Groups, GROUPS).await?.elements {
        match group.of_group() {
            Some(GroupRow::Group(it)) if it.pending > 0 => {
                shown.extend(
                    rows(Rows::Pending(it.name.clone()), 1 + PENDING)
                        .await?
                        .elements,
                );
            }
            _ => shown.push(group),
        }
    }
    page.elements.splice(..0, shown);
    Ok(page)
}

/// Identifies a page.
#[derive(Clone, PartialEq, Eq)]
struct Place {
    key: Bytes,
    revision: Revision,
    /// The tokens of the pages after the first, up to this one.
    tokens: Vec<Bytes>,
}

/// A page that was read.
struct Loaded {
    place: Place,
    at: Instant,
    lines: Result<Vec<String>, String>,
    next: Option<Bytes>,
}

#[derive(Default)]
pub(crate) struct Elements {
    wanted: Option<Place>,
    requested: Option<Place>,
    loaded: Option<Loaded>,
}

impl Elements {
    /// Returns the read that the selected collection needs, if any.
    pub(super) fn request(
        &mut self,
        namespace: &str,
        entry: &Entry,
        now: Instant,
    ) -> Option<ReadElements> {
        let earlier = self.wanted.take().filter(|it| it.key == entry.key);
        let wanted = self.wanted.insert(Place {
            key: entry.key.clone(),
            revision: entry.revision,
            tokens: earlier.map(|it| it.tokens).unwrap_or_default(),
        });
        let is_shown = self.loaded.as_ref().is_some_and(|it| match it.lines {
            Ok(_) => it.place == *wanted,
            Err(_) => it.place.key == wanted.key && now.saturating_duration_since(it.at) < RETRY,
        });
        if is_shown || self.requested.is_some() {
            return None;
        }
        self.requested = Some(wanted.clone());
        let mut read = ReadElements::new(namespace, entry.key.clone());
        (read.limit, read.page) = (PAGE, wanted.tokens.last().cloned());
        Some(read)
    }

    /// Returns whether this key is the collection that was selected last.
    pub(super) fn is_about(&self, key: &Bytes) -> bool {
        self.wanted.as_ref().is_some_and(|it| it.key == *key)
    }

    /// Forgets the request, because its reply will be ignored.
    pub(super) fn leave(&mut self) {
        self.requested = None;
    }

    pub(super) fn on_page(&mut self, result: Result<ElementPage, String>, now: Instant) {
        let Some(place) = self.requested.take() else {
            return;
        };
        // The token may belong to a collection that was replaced.
        if let (Err(_), Some(wanted)) = (&result, &mut self.wanted) {
            wanted.tokens.clear();
        }
        self.loaded = Some(Loaded {
            place,
            at: now,
            next: result.as_ref().ok().and_then(|page| page.next.clone()),
            lines: result.map(|page| page.elements.iter().map(line).collect()),
        });
    }

    /// Goes to the next or the previous page of a key. Returns whether there is one.
    pub(super) fn turn(&mut self, key: &Bytes, forward: bool) -> bool {
        let Some(wanted) = self.wanted.as_mut().filter(|it| it.key == *key) else {
            return false;
        };
        if !forward {
            return wanted.tokens.pop().is_some();
        }
        let is_current = |it: &&Loaded| it.place.key == *key && it.place.tokens == wanted.tokens;
        let loaded = self.loaded.as_ref().filter(is_current);
        let Some(next) = loaded.and_then(|it| it.next.clone()) else {
            return false;
        };
        wanted.tokens.push(next);
        true
    }

    /// Returns the heading and the elements, each cut to `width`.
    pub(super) fn lines(
        &self,
        key: &Bytes,
        collection: Collection,
        width: usize,
    ) -> Vec<Line<'static>> {
        let mut lines = vec![Line::styled(summary(collection), theme::BOLD)];
        let Some(loaded) = self.loaded.as_ref().filter(|it| it.place.key == *key) else {
            lines.push(Line::styled("…", theme::DIM));
            return lines;
        };
        let before = loaded.place.tokens.len() as u64;
        if before > 0 || loaded.next.is_some() {
            let previous = if before > 0 { "   [ previous" } else { "" };
            let next = if loaded.next.is_some() {
                "   ] next"
            } else {
                ""
            };
            let text = format!("page {}{previous}{next}", grouped(before + 1));
            lines.push(Line::styled(text, theme::DIM));
        }
        match &loaded.lines {
            Ok(elements) => lines.extend(elements.iter().map(|it| Line::raw(text::cut(it, width)))),
            Err(reason) => {
                let text = format!("The elements could not be read: {reason}");
                let text = text::wrap(&text, width).into_iter();
                lines.extend(text.map(|line| Line::styled(line, theme::BAD)));
            }
        }
        lines
    }
}

/// Returns the start of an element, with escapes.
fn line(element: &Element) -> String {
    let head = |bytes: &Bytes| bytes.slice(..bytes.len().min(PREVIEW));
    match element {
        Element::Scored(member, score) => format!("{score}  {}", escape(head(member))),
        Element::Field(name, value) => fields(&[(head(name), head(value))]),
        Element::Item(id, pairs) => {
            let pairs = pairs.iter().take(PREVIEW / 2);
            let pairs: Vec<_> = pairs.map(|it| (head(&it.0), head(&it.1))).collect();
            format!("{id}  {}", fields(&pairs))
        }
        Element::OfGroup(row) => match &**row {
            GroupRow::Group(it) => format!(
                "group {}  lag {}  pending {}  consumers {}",
                escape(head(&it.name)),
                it.lag.map_or("?".to_owned(), grouped),
                grouped(it.pending),
                grouped(it.consumers),
            ),
            GroupRow::Pending(it) => format!(
                "  pending {}  {}  idle {}  deliveries {}",
                it.id,
                escape(head(&it.consumer)),
                rounded(Duration::from_millis(it.idle)),
                grouped(it.deliveries),
            ),
            GroupRow::Consumer(it) => format!("  consumer {}", escape(head(&it.name))),
        },
        _ => escape(head(element.name())),
    }
}
