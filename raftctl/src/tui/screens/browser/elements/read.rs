//! Reads a page of a collection. The page of a search has the next elements that match.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Client, Error,
    protocol::{GroupRow, Rows},
    types::{Collection, Consistency, Element, ElementPage, ReadElements, Revision},
};
use regex::bytes::Regex;

use super::listed::{self, Listed};
use crate::tui::requests::read_anywhere;

/// The number of elements in a page.
const PAGE: u32 = 100;

/// The number of elements in a request of a search.
const SEARCHED: u32 = 1000;

/// A search ends its page when the matches have this size.
const FOUND_BYTES: u64 = 1 << 20;

/// The longest pause after a request of a search. The pause lets other clients stay fast.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of consumer groups that are shown. `raftctl groups` lists all.
const GROUPS: u32 = 20;

/// The number of pending items that are shown for each.
const PENDING: u32 = 3;

/// The start of a page.
#[derive(Clone, Default)]
pub(crate) struct Start {
    token: Option<Bytes>,
    /// The number of elements before it, when the previous page was read.
    before: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Page {
    pub(crate) rows: Vec<Listed>,
    pub(crate) next: Option<Start>,
    /// None if the key is gone.
    pub(crate) collection: Option<Collection>,
    /// The revision of the key at the first request for the page.
    pub(crate) revision: Option<Revision>,
}

/// Reads the page at `start`. Without a pattern, that takes one read. A search reads on until it has enough matches.
pub(super) async fn page(
    client: Client,
    mut read: ReadElements,
    mut start: Start,
    pattern: Option<Regex>,
) -> Result<Page, Error> {
    read.limit = if pattern.is_some() { SEARCHED } else { PAGE };
    let (mut found, mut bytes) = (Vec::new(), 0);
    let mut revision = None;

    loop {
        read.page = start.token.take();
        let (asked, with_groups) = (Instant::now(), pattern.is_none());
        let request = |client, consistency| request(client, read.clone(), with_groups, consistency);
        let reply = read_anywhere(client.clone(), request).await?;
        revision = revision.or(reply.entry.as_ref().map(|entry| entry.revision));

        // Keep the matches, each with its position among all elements.
        for element in reply.elements {
            if pattern
                .as_ref()
                .is_none_or(|it| listed::matches(&element, it))
            {
                bytes += element.size();
                found.push((start.before, element));
            }
            start.before += 1;
        }
        start.token = reply.next;

        let is_full = pattern.is_none() || found.len() >= PAGE as usize || bytes >= FOUND_BYTES;
        if is_full || start.token.is_none() {
            return Ok(Page {
                rows: listed::list(found, pattern.as_ref()),
                next: start.token.is_some().then_some(start),
                collection: reply.entry.and_then(|it| it.collection()),
                revision,
            });
        }

        tokio::time::sleep(PAUSE.min(2 * asked.elapsed())).await;
    }
}

/// Reads elements. The first ones of a stream may follow its groups, and their oldest pending items.
async fn request(
    client: Client,
    read: ReadElements,
    with_groups: bool,
    consistency: Consistency,
) -> Result<ElementPage, Error> {
    // The dashboard follows the changes of a collection, so its pages are not pinned to one state.
    let mut page = *client.read(read.clone(), consistency).await?;
    if !with_groups || page.last_id.is_none() || read.page.is_some() {
        return Ok(page);
    }
    let rows = |rows, limit| {
        let mut read = read.clone();
        read.limit = limit;
        client.groups((read, rows), None, consistency)
    };
    let mut shown: Vec<Element> = Vec::new();
    for group in rows(Rows::Groups, GROUPS).await?.elements {
        match group.of_group() {
            Some(GroupRow::Group(it)) if it.pending > 0 => {
                let pending = rows(Rows::Pending(it.name.clone()), 1 + PENDING);
                shown.extend(pending.await?.elements);
            }
            _ => shown.push(group),
        }
    }
    page.elements.splice(..0, shown);
    Ok(page)
}
