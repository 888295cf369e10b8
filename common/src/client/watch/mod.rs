//! Watches: streams of changes that survive the failure of members.
//!
//! A [`Watch`] sends its requests to one member, over its own connection. If that member fails, is cut
//! off, or no longer has the changes, the watch continues at another member. A position means the same
//! on all members, so no change is missed or repeated.
//!
//! # Current keys first
//!
//! [`Start::Initial`] lists the keys page by page, and reads the changes after each page. Each page has
//! its own revision. A change is delivered only if the page that covers its key was read at a lower
//! revision; otherwise the page shows the change. So there are no gaps and no duplicates, and no member
//! keeps anything for the watch.
//!
//! For example, the first page has the keys up to `f` at revision 10, and the second has the rest at revision 20:
//!
//! | change | delivered as an event? |
//! | --- | --- |
//! | `c` at revision 15 | yes: its page is older |
//! | `m` at revision 15 | no: its page already shows it |
//! | `m` at revision 21 | yes |

mod members;
mod pages;

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream, stream::BoxStream};

use super::{Client, Namespace};
use crate::{
    error::Error,
    types::{
        Cursor, Entry, Event, EventKind, List, ListReply, MAX_KEY_BYTES, Rejection, WatchReply,
        WatchRequest, WatchTarget,
    },
};
use members::Members;
use pages::Pages;

/// How long a member waits for a change in one request. A failed member is noticed only after that.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The options of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchOptions {
    /// The namespace. It need not exist yet.
    pub namespace: String,
    /// The keys.
    pub target: WatchTarget,
    /// Where to start.
    pub start: Start,
    /// Include the value before each change.
    pub previous: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// If changes were lost, continue with [`WatchItem::Resync`] and the current keys, instead of
    /// ending with [`Error::Compacted`].
    pub resync: bool,
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// After everything that was acknowledged before.
    Now,
    /// At this position.
    At(Cursor),
    /// With the current keys, followed by all later changes.
    Initial,
}

/// An item of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchItem {
    /// A current key.
    Entry(Entry),
    /// All current keys were delivered. Changes follow.
    Ready,
    /// A change.
    Event(Event),
    /// Changes were lost, or the namespace was replaced. Forget all earlier items; the current keys
    /// follow.
    Resync,
}

/// A watch. It ends when it is dropped.
pub struct Watch {
    members: Members,
    options: WatchOptions,
    phase: Phase,
    /// Whether a member has replied.
    begun: bool,
    /// The items that were received, and not delivered yet.
    ready: VecDeque<Pending>,
}

/// An item that was not delivered yet.
struct Pending {
    /// The position at which another watch continues with this item. See [`Watch::cursor`].
    at: Option<Cursor>,
    item: WatchItem,
}

impl From<WatchItem> for Pending {
    fn from(item: WatchItem) -> Self {
        Self { at: None, item }
    }
}

/// What a watch does next.
enum Phase {
    /// It has no position yet.
    Begin(Start),
    /// It reads the current keys, and the changes between their pages.
    Listing {
        /// The pages that were read.
        pages: Pages,
        /// The token of the next page.
        page: Option<Bytes>,
        /// The position of the next change.
        cursor: Cursor,
    },
    /// It reads only changes.
    Following {
        /// The pages that were read, until the cursor has passed them all.
        pages: Pages,
        /// The position of the next change.
        cursor: Cursor,
    },
}

impl Client {
    /// Watches keys. The first request is sent by [`Watch::next`].
    pub fn watch(&self, options: WatchOptions) -> Watch {
        Watch {
            members: Members::new(self.clone()),
            phase: Phase::Begin(options.start),
            options,
            begun: false,
            ready: VecDeque::new(),
        }
    }
}

impl Watch {
    /// Returns the position after all delivered items, where another watch with the same target can
    /// continue. Returns `None` until all current keys were delivered.
    pub fn cursor(&self) -> Option<Cursor> {
        match (self.ready.front(), &self.phase) {
            (Some(pending), _) => pending.at,
            // The cursor must have passed all pages. Otherwise another watch would repeat the changes that they show.
            (None, Phase::Following { cursor, pages }) if !pages.reach(cursor.revision) => {
                Some(*cursor)
            }
            (None, _) => None,
        }
    }

    /// Whether a member has ever replied.
    pub fn has_begun(&self) -> bool {
        self.begun
    }

    /// Returns the next item, if it was already received.
    pub fn next_ready(&mut self) -> Option<WatchItem> {
        self.ready.pop_front().map(|pending| pending.item)
    }

    /// Waits for the next item. It is safe to drop the future and call this again.
    ///
    /// # Errors
    /// - [`Error::Compacted`] if no member has the next changes. The watch is over. With
    ///   [`WatchOptions::resync`], it continues instead.
    /// - Another error if no member has replied for the client's timeout, such as
    ///   [`Error::Unreachable`] or [`Error::NoLeader`]. Call this again to continue.
    pub async fn next(&mut self) -> Result<WatchItem, Error> {
        loop {
            if let Some(item) = self.next_ready() {
                return Ok(item);
            }
            self.step(MAX_WAIT).await?;
        }
    }

    /// Waits until a member replies, even if there is no change. After an error, this tells when the
    /// watch continues. It is safe to drop the future and call this again.
    ///
    /// # Errors
    /// See [`Watch::next`].
    pub async fn reach(&mut self) -> Result<(), Error> {
        self.step(Duration::ZERO).await
    }

    /// Makes the next requests of the current phase, and queues the items that they bring.
    async fn step(&mut self, max_wait: Duration) -> Result<(), Error> {
        match &self.phase {
            Phase::Begin(Start::Now) => {
                let revision = self.members.client.revision().await?;
                self.begun = true;
                let cursor = Cursor::at(revision + 1);
                self.follow(cursor);
                self.poll(cursor, max_wait).await?;
            }
            Phase::Begin(Start::At(cursor)) => {
                let cursor = *cursor;
                self.follow(cursor);
                self.poll(cursor, max_wait).await?;
            }

            Phase::Begin(Start::Initial) => self.read_page(None).await?,

            // Read the changes before each further page, so that the watch does not fall behind during a long list.
            Phase::Listing { cursor, .. } => {
                let cursor = *cursor;
                self.poll(cursor, Duration::ZERO).await?;

                // The poll may have started the watch again, and then there is no next page.
                if let Phase::Listing { page, .. } = &self.phase {
                    let page = page.clone();
                    self.read_page(page).await?;
                }
            }

            Phase::Following { cursor, .. } => {
                let cursor = *cursor;
                self.poll(cursor, max_wait).await?;
            }
        }
        Ok(())
    }

    /// Follows the changes from a position on, without any pages.
    fn follow(&mut self, cursor: Cursor) {
        self.phase = Phase::Following {
            pages: Pages::default(),
            cursor,
        };
    }

    /// Starts again with the current keys.
    fn resync(&mut self) {
        self.ready.push_back(WatchItem::Resync.into());
        self.phase = Phase::Begin(Start::Initial);
    }

    /// Reads a page of the current keys.
    async fn read_page(&mut self, page: Option<Bytes>) -> Result<(), Error> {
        let reply = match page.clone() {
            None => self.first_page().await?,
            page => match self.members.list(self.listing(page)).await {
                // The namespace was deleted after the previous page, so the delivered keys are void.
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {
                    self.resync();
                    return Ok(());
                }
                reply => reply?,
            },
        };
        self.begun = true;

        // The first page decides where the changes begin.
        let (mut pages, cursor) = match &mut self.phase {
            Phase::Listing { pages, cursor, .. } => (std::mem::take(pages), *cursor),
            _ => (Pages::default(), Cursor::at(reply.revision + 1)),
        };

        // Note which keys this page covers: all that are left, those up to its last key, or none.
        match (&reply.next, reply.entries.last()) {
            (None, _) => pages.add(None, reply.revision),
            (Some(_), Some(last)) => pages.add(Some(last.key.clone()), reply.revision),
            (Some(_), None) => {}
        }

        let entries = reply.entries.into_iter().map(WatchItem::Entry);
        self.ready.extend(entries.map(Pending::from));

        self.phase = if reply.next.is_none() {
            self.ready.push_back(WatchItem::Ready.into());
            Phase::Following { pages, cursor }
        } else {
            Phase::Listing {
                pages,
                page: reply.next,
                cursor,
            }
        };
        Ok(())
    }

    /// Returns the first page, which is empty if the namespace does not exist.
    async fn first_page(&self) -> Result<ListReply, Error> {
        let request = self.listing(None);
        match self.members.list(request.clone()).await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {}
            reply => return reply,
        }

        // The error has no revision, so ask for one. Then look again: the namespace may have been created before it.
        let revision = self.members.client.revision().await?;
        match self.members.list(request).await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(ListReply {
                entries: Vec::new(),
                next: None,
                revision,
                staleness: None,
            }),
            reply => reply,
        }
    }

    /// Returns the request for a page of the watched keys.
    fn listing(&self, page: Option<Bytes>) -> List {
        let mut request = List {
            namespace: self.options.namespace.clone(),
            page,
            ..List::default()
        };

        match &self.options.target {
            WatchTarget::Prefix(prefix) => request.prefix = prefix.clone(),
            WatchTarget::Key(key) => {
                // End the list right after the key. A key of the maximum length is the only one with that prefix.
                request.prefix = key.clone();
                if key.len() < MAX_KEY_BYTES {
                    request.end = Some([key, &b"\0"[..]].concat().into());
                }
            }
        }
        request
    }

    /// Requests the changes from a position on.
    async fn poll(&mut self, from: Cursor, max_wait: Duration) -> Result<(), Error> {
        let request = WatchRequest {
            namespace: self.options.namespace.clone(),
            target: self.options.target.clone(),
            from,
            previous: self.options.previous,
            keys_only: self.options.keys_only,
            max_wait,
        };

        let reply = match self.members.poll(&request).await {
            Ok(reply) => reply,
            Err(Error::Compacted { .. }) if self.options.resync => {
                self.resync();
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        self.begun = true;
        self.queue_changes(reply);
        Ok(())
    }

    /// Queues the changes of a reply that no page shows, and moves the cursor behind the reply.
    fn queue_changes(&mut self, reply: WatchReply) {
        let (pages, cursor, listing) = match &mut self.phase {
            Phase::Listing { pages, cursor, .. } => (pages, cursor, true),
            Phase::Following { pages, cursor } => (pages, cursor, false),
            Phase::Begin(_) => return,
        };

        // `position` starts at the old cursor, and passes the events one by one.
        let mut position = std::mem::replace(cursor, reply.next);
        // Events need a check only while a page, read or still to come, may show them.
        let filtered = listing || !pages.is_empty();

        for event in reply.events {
            // Find the position of this event. Another watch can continue there only if no page reaches that far.
            if event.revision > position.revision {
                position = Cursor::at(event.revision);
            }
            let can_resume = !listing && !pages.reach(position.revision);
            let at = can_resume.then_some(position);
            position.seen += 1;

            // If the namespace was deleted between two pages, they show different namespaces. So list the keys again.
            if event.kind == EventKind::NamespaceDeleted
                && (listing || pages.are_cut_by(event.revision))
            {
                self.resync();
                return;
            }

            if !filtered || pages.is_unlisted(&event) {
                let item = WatchItem::Event(event);
                self.ready.push_back(Pending { at, item });
            }
        }

        // Once the cursor has passed all pages, they can no longer show any change.
        if !listing {
            pages.forget_before(reply.next.revision);
        }
    }
}

/// Changes as a [`Stream`] that reconnects; see [`Namespace::watch`].
///
/// An error does not end the stream: the next item continues after it. If changes were lost, the
/// stream starts again with [`WatchItem::Resync`] and the current keys.
#[must_use = "a watch starts when it is polled"]
pub struct Changes {
    client: Client,
    options: WatchOptions,
    stream: Option<BoxStream<'static, Result<WatchItem, Error>>>,
}

impl Changes {
    pub(super) fn new(namespace: &Namespace, target: WatchTarget) -> Self {
        Self {
            client: namespace.client.clone(),
            options: WatchOptions {
                namespace: namespace.name.clone(),
                target,
                start: Start::Now,
                previous: false,
                keys_only: false,
                resync: true,
            },
            stream: None,
        }
    }

    /// Starts with the current keys, followed by [`WatchItem::Ready`].
    pub fn initial(mut self) -> Self {
        self.options.start = Start::Initial;
        self
    }

    /// Starts with the changes at a position, such as the revision of a write.
    pub fn from(mut self, position: Cursor) -> Self {
        self.options.start = Start::At(position);
        self
    }

    /// Includes the value before each change.
    pub fn previous(mut self) -> Self {
        self.options.previous = true;
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> Self {
        self.options.keys_only = true;
        self
    }
}

impl Stream for Changes {
    type Item = Result<WatchItem, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let changes = this.stream.get_or_insert_with(|| {
            let watch = this.client.watch(this.options.clone());
            let changes =
                stream::unfold(watch, async |mut watch| Some((watch.next().await, watch)));
            changes.boxed()
        });
        changes.poll_next_unpin(context)
    }
}

#[cfg(test)]
mod tests;
