//! SCAN and KEYS.
//!
//! The cursor of a scan is a number, but a listing continues at a key. A *bookmark* maps one to the other. If a member
//! has no bookmark for a cursor, it lists the keys from the start until it finds that cursor.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use common::{
    Error,
    protocol::{Step, TypedList, TypedPage},
    types::{CloseView, Consistency, Entry, List, OpenView, Revision, ViewId},
};
use raftnoded_base::limits::MAX_COMMAND_BYTES;
use raftnoded_state::state_machine::page_after;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{
    context::Context,
    keyspace::{PAGE_BYTES, read_long},
    limits::{MAX_STEPS, TIMEOUT},
    outcome::Outcome,
};
use crate::{
    redis::{
        commands::{Pattern, Scan, add_bookmark, cursor_of, find_bookmark, type_of},
        reply::Reply,
    },
    service::budget::Use,
};

/// How long a scan waits for the cursor of another member.
const BOOKMARK_DELAY: Duration = Duration::from_millis(250);

/// A page up to this size is filtered without another thread.
const SMALL_PAGE: usize = 4096;

/// Runs SCAN.
pub(super) async fn scan(
    context: &mut Context<'_>,
    bookmarks: &Bookmarks,
    scan: Scan,
) -> Outcome<Reply> {
    let list = List {
        page: page_of(context, &scan).await?,
        limit: scan.count,
        keys_only: scan.kind.is_none(),
        ..listing(context, &scan.pattern)
    };

    let (mut pattern, mut keys) = (scan.pattern, Keys::default());
    let next = keys.add_page(context, list, &mut pattern, scan.kind);
    let cursor = next.await?.map_or(0, |next| bookmarks.add(context, next));
    let cursor = Reply::text(cursor.to_string());
    Ok(Reply::Array(vec![cursor, keys.into_reply()]))
}

/// Runs KEYS, on one state.
pub(super) async fn keys(context: &mut Context<'_>, pattern: Pattern) -> Outcome<Reply> {
    // A view costs two more requests, so open one only if writes come between the pages.
    if let Some(keys) = list_all(context, pattern.clone(), None).await? {
        return Ok(keys.into_reply());
    }

    let client = context.backend().client.clone();
    let opening = client.read(OpenView, Consistency::Linearizable);
    let view = context.attend(opening).await??.view;

    // Boxed to keep the connection's future small.
    let listed = Box::pin(list_all(context, pattern, Some(view))).await;
    common::task::spawn(async move {
        // Without this, the view closes when it is idle.
        let _ = client
            .read(CloseView { view }, Consistency::Linearizable)
            .await;
    });
    Ok(listed?.ok_or(Error::ViewNotFound)?.into_reply())
}

/// Returns all keys that match, or `None` if their pages show different states.
async fn list_all(
    context: &mut Context<'_>,
    mut pattern: Pattern,
    view: Option<ViewId>,
) -> Outcome<Option<Keys>> {
    let (mut keys, mut page) = (Keys::default(), None);
    let mut first_revision = None;
    loop {
        let list = List {
            page,
            view,
            ..listing(context, &pattern)
        };
        page = keys.add_page(context, list, &mut pattern, None).await?;

        if *first_revision.get_or_insert(keys.revision) != keys.revision {
            return Ok(None);
        }
        if keys.bytes > MAX_COMMAND_BYTES {
            return Err(Reply::error("too many keys match; use SCAN").into());
        }
        if page.is_none() {
            return Ok(Some(keys));
        }
    }
}

fn listing(context: &Context<'_>, pattern: &Pattern) -> List {
    List {
        namespace: context.session.settings.namespace.clone(),
        prefix: pattern.prefix(),
        keys_only: true,
        ..List::default()
    }
}

/// Returns the position of a cursor. That of another member may still be on its way through the log.
async fn page_of(context: &mut Context<'_>, scan: &Scan) -> Outcome<Option<Bytes>> {
    let (service, began) = (context.service(), Instant::now());
    loop {
        let page = find_bookmark(
            service.hub().ok(),
            &context.session.settings.namespace,
            scan.cursor,
        )?;
        if page.is_some() || scan.cursor == 0 {
            return Ok(page);
        }
        if began.elapsed() > BOOKMARK_DELAY {
            // Boxed to keep the connection's future small.
            return Box::pin(search_cursor(context, scan)).await;
        }
        context.attend(service.current_hub()).await??;
        sleep(Duration::from_millis(1)).await;
    }
}

/// Lists the keys up to that of a forgotten cursor, and returns its position.
async fn search_cursor(context: &mut Context<'_>, scan: &Scan) -> Outcome<Option<Bytes>> {
    let (mut list, cursor) = (listing(context, &scan.pattern), scan.cursor);
    loop {
        let _reserved = context.reserve(PAGE_BYTES).await?;
        let Some(page) = read_long(context, list.clone()).await? else {
            return Ok(None);
        };
        let namespace = list.namespace.clone();
        let mut positions = page
            .entries
            .into_iter()
            .map(|entry| page_after(&entry.key, false));
        let found = context
            .offload(move || positions.find(|position| cursor_of(&namespace, position) == cursor))
            .await?;
        if found.is_some() || page.next.is_none() {
            return Ok(found);
        }
        list.page = page.next;
    }
}

/// Creates the cursors of scans, and tells the other members about them.
pub(super) struct Bookmarks {
    /// Limits the bookmarks that are on their way to the log.
    in_flight: Arc<Semaphore>,
}

impl Bookmarks {
    pub(super) fn new() -> Self {
        Self {
            in_flight: Arc::new(Semaphore::new(MAX_STEPS)),
        }
    }

    /// Returns the cursor for a position. The other members learn it in the background, so a scan waits for no disk.
    fn add(&self, context: &Context<'_>, page: Bytes) -> u64 {
        let service = context.service();
        let bookmark = add_bookmark(
            service.hub().ok(),
            &context.session.settings.namespace,
            page,
        );
        let (cursor, bytes) = (bookmark.cursor, bookmark.page.len());

        if service.welcome().members.len() > 1
            && let Ok(permit) = Arc::clone(&self.in_flight).try_acquire_owned()
        {
            let backend = Arc::clone(context.cluster_backend());
            common::task::spawn(async move {
                let told = backend
                    .pipeline
                    .run(vec![Step::Bookmark(bookmark)], bytes, None);
                // Without it, a scan that moves must search its position.
                let _ = timeout(TIMEOUT, told).await;
                drop(permit);
            });
        }
        cursor
    }
}

/// The keys of a reply. They are encoded, because that takes the least memory.
#[derive(Default)]
struct Keys {
    count: usize,
    bytes: usize,
    parts: Vec<Bytes>,
    /// The revision of the last page, unless the namespace was missing.
    revision: Option<Revision>,
}

impl Keys {
    /// Reads a page, and adds its keys that match. Returns the position of the next page.
    async fn add_page(
        &mut self,
        context: &mut Context<'_>,
        list: List,
        pattern: &mut Pattern,
        kind: Option<String>,
    ) -> Outcome<Option<Bytes>> {
        let reserved = context.reserve(PAGE_BYTES).await?;
        let typed = match kind {
            Some(_) => read_long(context, TypedList(list)).await?,
            None => read_long(context, list).await?.map(TypedPage::from),
        };
        self.revision = typed.as_ref().map(|typed| typed.page.revision);
        let Some(mut typed) = typed else {
            return Ok(None);
        };

        let (bytes, next) = (size(&typed.page.entries), typed.page.next.take());
        context.link.usage.hold(Use::Results, self.bytes + bytes);
        drop(reserved);

        let mut moved = pattern.clone();
        let work = move || (filter(&typed, &mut moved, kind.as_deref()), moved);
        let found;
        (found, *pattern) = match bytes <= SMALL_PAGE {
            true => work(),
            false => context.offload(work).await?,
        };

        let (count, encoded) = found?;
        self.count += count;
        self.bytes += encoded.len();
        self.parts.push(encoded);
        Ok(next)
    }

    fn into_reply(self) -> Reply {
        Reply::EncodedArray(self.count, self.parts)
    }
}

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
