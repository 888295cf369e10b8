//! Commands about whole databases.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use common::{
    Error,
    protocol::{Feature, Payload, Query, SetNotifications, Step, TypedList, TypedPage},
    types::{Consistency, Count, Delete, Entry, List, ListNamespaces},
};
use raftnoded_base::limits::MAX_COMMAND_BYTES;
use raftnoded_state::state_machine::page_after;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Outcome, TIMEOUT,
    commands::{self, Sections},
    connection::Connection,
    existing,
};
use crate::{
    redis::{
        commands::{Pattern, Scan, add_bookmark, cursor_of, find_bookmark, type_of},
        reply::Reply,
    },
    server::MAX_TIMEOUT,
    service::budget::Use,
};

/// The most memory that a page of a listing needs.
const PAGE_BYTES: usize = 2 << 20;

/// How long a scan waits for the cursor of another member.
const BOOKMARK_DELAY: Duration = Duration::from_millis(250);

/// A page up to this size is filtered without another thread.
const SMALL_PAGE: usize = 4096;

fn size(entries: &[Entry]) -> usize {
    let sizes = entries.iter();
    let sizes = sizes.map(|entry| size_of::<Entry>() + entry.key.len() + entry.value.len());
    sizes.sum()
}

/// Returns the number of the keys that match, and their part of a reply.
fn filter(
    page: &TypedPage,
    pattern: &mut Pattern,
    kind: Option<&str>,
) -> Result<(usize, Bytes), Reply> {
    let (mut count, mut encoded) = (0, BytesMut::new());
    for (entry, value_type) in page.entries() {
        let has_kind = |kind| type_of(entry, value_type).eq_ignore_ascii_case(kind);
        if pattern.matches(&entry.key)? && kind.is_none_or(has_kind) {
            count += 1;
            Reply::write_bytes(&mut encoded, &entry.key);
        }
    }
    // Without the spare capacity.
    Ok((count, Bytes::copy_from_slice(&encoded)))
}

/// Returns the error for a namespace that was not emptied, after the others in `emptied` were.
fn partly_flushed(error: &Error, emptied: &[&str]) -> Reply {
    match Reply::from(error) {
        Reply::Error(text) if !emptied.is_empty() => Reply::Error(format!(
            "{}; these namespaces were already emptied: {}",
            text.replace("; nothing was changed", ""),
            emptied.join(", ")
        )),
        reply => reply,
    }
}

impl Connection<'_> {
    /// Runs a query that may pass over millions of expired or deleted keys, or wait for other scans. A Redis client
    /// cannot ask for more time, so the query gets it unless the cluster is stalled.
    async fn read_long<Q: Payload<Query> + Clone>(
        &mut self,
        query: Q,
    ) -> Outcome<Option<Q::Reply>> {
        let client = self.backend.client.clone();
        let first = client.ask(query.clone(), Consistency::Linearizable);
        let result = match self.attend(first).await? {
            Err(Error::DeadlineExceeded { .. }) if !self.server.gateway.service.is_stalled() => {
                let client = client.with_timeout(MAX_TIMEOUT);
                // Boxed to keep the connection's future small.
                Box::pin(self.attend(client.ask(query, Consistency::Linearizable))).await?
            }
            result => result,
        };
        Ok(existing(result)?)
    }

    pub(super) async fn count(&mut self) -> Outcome<Reply> {
        let count = Count {
            namespace: self.session.settings.namespace.clone(),
            prefix: Bytes::new(),
        };
        let count = self.read_long(count).await?.map_or(0, |it| it.count);
        Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
    }

    pub(super) async fn flush(&mut self, namespaces: Vec<String>) -> Outcome<Reply> {
        // A user who may not empty all of them empties none. The empty key stands for all keys.
        let all = |name: &String| Step::Delete(Delete::new(name, vec![Bytes::new()]));
        let steps: Vec<_> = namespaces.iter().map(all).collect();
        let service = &self.server.gateway.service;
        service.check_steps(self.sender, &steps).await?;
        let mut emptied = Vec::new();
        for name in &namespaces {
            let space = self.backend.client.namespace(name);
            let deleted = existing(self.attend(space.delete_prefix("").into_future()).await?);
            let deleted = deleted.map_err(|error| partly_flushed(&error, &emptied))?;
            emptied.extend(deleted.map(|_| name.as_str()));
        }
        Ok(Reply::OK)
    }

    pub(super) async fn info(&mut self, sections: Sections) -> Outcome<Reply> {
        let mut namespaces = Vec::new();
        // A Sentinel must answer without a leader.
        if sections.has("Keyspace") && !self.session.role.is_sentinel() {
            let _reserved = self.expect(PAGE_BYTES).await?;
            namespaces = self.read_long(ListNamespaces).await?.unwrap_or_default();
        } else if sections.has("Replication") && self.session.role.uses_data() {
            // StackExchange.Redis goes on writing to a former master for as long as that confirms its role.
            self.await_leader().await?;
        }
        if sections.has("Replication") {
            self.update_role().await;
        }
        let blocked = self.server.lines.blocked();
        let text = commands::info(&self.session, &sections, &namespaces, blocked)?;
        Ok(Reply::text(text))
    }

    pub(super) async fn scan(&mut self, scan: Scan) -> Outcome<Reply> {
        let list = List {
            page: self.page_of(&scan).await?,
            limit: scan.count,
            keys_only: scan.kind.is_none(),
            ..self.listing(&scan.pattern)
        };
        let (mut pattern, mut keys) = (scan.pattern, Keys::default());
        let next = self.add_page(list, &mut pattern, scan.kind, &mut keys);
        let cursor = next.await?.map_or(0, |next| self.bookmark(next));
        let cursor = Reply::text(cursor.to_string());
        Ok(Reply::Array(vec![cursor, keys.into_reply()]))
    }

    /// Returns the position of a cursor. That of another member may still be on its way through the log.
    async fn page_of(&mut self, scan: &Scan) -> Outcome<Option<Bytes>> {
        let (service, began) = (&self.server.gateway.service, Instant::now());
        loop {
            let page = find_bookmark(
                service.hub().ok(),
                &self.session.settings.namespace,
                scan.cursor,
            )?;
            if page.is_some() || scan.cursor == 0 {
                return Ok(page);
            }
            if began.elapsed() > BOOKMARK_DELAY || !service.has(Feature::Bookmarks) {
                // Boxed to keep the connection's future small.
                return Box::pin(self.search_cursor(scan)).await;
            }
            self.attend(service.current_hub()).await??;
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Lists the keys up to that of a forgotten cursor, and returns its position.
    async fn search_cursor(&mut self, scan: &Scan) -> Outcome<Option<Bytes>> {
        let (mut list, cursor) = (self.listing(&scan.pattern), scan.cursor);
        loop {
            let _reserved = self.expect(PAGE_BYTES).await?;
            let Some(page) = self.read_long(list.clone()).await? else {
                return Ok(None);
            };
            let namespace = list.namespace.clone();
            let mut positions = page
                .entries
                .into_iter()
                .map(|it| page_after(&it.key, false));
            let found = self
                .offload(move || positions.find(|it| cursor_of(&namespace, it) == cursor))
                .await?;
            if found.is_some() || page.next.is_none() {
                return Ok(found);
            }
            list.page = page.next;
        }
    }

    /// Returns the cursor for a position. The other members learn it in the background, so a scan waits for no disk.
    fn bookmark(&self, page: Bytes) -> u64 {
        let service = &self.server.gateway.service;
        let bookmark = add_bookmark(service.hub().ok(), &self.session.settings.namespace, page);
        let (cursor, bytes) = (bookmark.cursor, bookmark.page.len());
        if service.has(Feature::Bookmarks)
            && service.welcome().members.len() > 1
            && let Ok(place) = Arc::clone(&self.server.bookmarks).try_acquire_owned()
        {
            let backend = Arc::clone(&self.server.backends.cluster);
            tokio::spawn(async move {
                let told = backend
                    .pipeline
                    .run(vec![Step::Bookmark(bookmark)], bytes, None);
                // Without it, a scan that moves must search its position.
                let _ = timeout(TIMEOUT, told).await;
                drop(place);
            });
        }
        cursor
    }

    pub(super) async fn set_notifications(&mut self, set: SetNotifications) -> Outcome<Reply> {
        let backend = self.backend.clone();
        self.attend(backend.client.request(set)).await??;
        // CONFIG GET reads the state of this member.
        let _ = self
            .attend(self.server.gateway.service.current_hub())
            .await?;
        Ok(Reply::OK)
    }

    pub(super) async fn keys(&mut self, mut pattern: Pattern) -> Outcome<Reply> {
        let (mut keys, mut page) = (Keys::default(), None);
        loop {
            let list = List {
                page,
                ..self.listing(&pattern)
            };
            page = self.add_page(list, &mut pattern, None, &mut keys).await?;
            if keys.bytes > MAX_COMMAND_BYTES {
                return Err(Reply::error("too many keys match; use SCAN").into());
            }
            if page.is_none() {
                return Ok(keys.into_reply());
            }
        }
    }

    fn listing(&self, pattern: &Pattern) -> List {
        List {
            namespace: self.session.settings.namespace.clone(),
            prefix: pattern.prefix(),
            keys_only: true,
            ..List::default()
        }
    }

    /// Reads a page, and adds its keys that match. Returns the position of the next page.
    async fn add_page(
        &mut self,
        list: List,
        pattern: &mut Pattern,
        kind: Option<String>,
        keys: &mut Keys,
    ) -> Outcome<Option<Bytes>> {
        let reserved = self.expect(PAGE_BYTES).await?;
        let typed = match kind.is_some() && self.server.gateway.service.has(Feature::ValueTypes) {
            true => self.read_long(TypedList(list)).await?,
            false => self.read_long(list).await?.map(TypedPage::from),
        };
        let Some(mut typed) = typed else {
            return Ok(None);
        };
        let (bytes, next) = (size(&typed.page.entries), typed.page.next.take());
        self.link.usage.hold(Use::Results, keys.bytes + bytes);
        drop(reserved);
        let mut moved = pattern.clone();
        let work = move || (filter(&typed, &mut moved, kind.as_deref()), moved);
        let found;
        (found, *pattern) = match bytes <= SMALL_PAGE {
            true => work(),
            false => self.offload(work).await?,
        };
        let (count, encoded) = found?;
        keys.count += count;
        keys.bytes += encoded.len();
        keys.parts.push(encoded);
        Ok(next)
    }
}

/// The keys of a reply. They are encoded, because that takes the least memory.
#[derive(Default)]
struct Keys {
    count: usize,
    bytes: usize,
    parts: Vec<Bytes>,
}

impl Keys {
    fn into_reply(self) -> Reply {
        Reply::EncodedArray(self.count, self.parts)
    }
}
