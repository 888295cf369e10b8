//! Requests that are sent when they are awaited.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future::BoxFuture, stream};

use super::Client;
use crate::{
    error::Error,
    protocol::{Payload, Query},
    types::{
        Comparison, Condition, Consistency, Count, CreateNamespace, Delete, DeleteNamespace, Entry,
        Get, Increment, LeaseId, Lifetime, List, Moment, NamespaceSettings, Operation, Put,
        ReadQuery, Revision, SetNamespace, Touch, Txn, WriteCommand,
    },
};

/// Returns the items of all pages. `read` returns one page, and the request for the next one.
pub(super) fn all_pages<R, T, F>(first: R, read: fn(R) -> F) -> impl Stream<Item = Result<T, Error>>
where
    F: Future<Output = Result<(Vec<T>, Option<R>), Error>>,
{
    let pages = stream::try_unfold(Some(first), move |request| async move {
        match request {
            Some(request) => read(request).await.map(Some),
            None => Ok(None),
        }
    });
    pages
        .map_ok(|items| stream::iter(items).map(Ok))
        .try_flatten()
}

/// A write that is sent when it is awaited.
#[must_use = "a write is sent when it is awaited"]
#[derive(Clone)]
pub struct WriteRequest<C> {
    client: Client,
    command: C,
}

impl<C: WriteCommand> IntoFuture for WriteRequest<C> {
    type Output = Result<C::Reply, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.write(self.command).await })
    }
}

impl<C> WriteRequest<C> {
    pub(super) fn new(client: &Client, command: C) -> Self {
        Self {
            client: client.clone(),
            command,
        }
    }

    fn with(mut self, change: impl FnOnce(&mut C)) -> Self {
        change(&mut self.command);
        self
    }
}

/// Commands that set when a key expires.
pub trait Expiring {
    /// Returns the field.
    fn lifetime(&mut self) -> &mut Lifetime;
}

/// Commands with a condition that can return previous entries.
pub trait Conditional {
    /// Returns the fields.
    fn condition(&mut self) -> (&mut Option<Condition>, &mut bool);
}

impl Expiring for Put {
    fn lifetime(&mut self) -> &mut Lifetime {
        &mut self.lifetime
    }
}

impl Expiring for Touch {
    fn lifetime(&mut self) -> &mut Lifetime {
        &mut self.lifetime
    }
}

impl Expiring for Increment {
    fn lifetime(&mut self) -> &mut Lifetime {
        &mut self.lifetime
    }
}

impl Conditional for Put {
    fn condition(&mut self) -> (&mut Option<Condition>, &mut bool) {
        (&mut self.condition, &mut self.previous)
    }
}

impl Conditional for Delete {
    fn condition(&mut self) -> (&mut Option<Condition>, &mut bool) {
        (&mut self.condition, &mut self.previous)
    }
}

impl<C: Expiring> WriteRequest<C> {
    /// Sets when the key expires.
    pub fn lifetime(self, lifetime: Lifetime) -> Self {
        self.with(|command| *command.lifetime() = lifetime)
    }

    /// Expires the key after this duration.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.lifetime(Lifetime::Ttl(ttl))
    }

    /// Expires the key together with a lease.
    pub fn lease(self, lease: LeaseId) -> Self {
        self.lifetime(Lifetime::Lease(lease))
    }

    /// Keeps the expiry of an existing key.
    pub fn keep_ttl(self) -> Self {
        self.lifetime(Lifetime::Keep)
    }

    /// Never expires the key, even if the namespace has a default TTL.
    pub fn no_ttl(self) -> Self {
        self.lifetime(Lifetime::Forever)
    }
}

impl<C: Conditional> WriteRequest<C> {
    /// Rejects the write unless the key meets the condition.
    pub fn condition(self, condition: Condition) -> Self {
        self.with(|command| *command.condition().0 = Some(condition))
    }

    /// Rejects the write if the key exists.
    pub fn if_absent(self) -> Self {
        self.condition(Condition::Absent)
    }

    /// Rejects the write if the key does not exist.
    pub fn if_present(self) -> Self {
        self.condition(Condition::Present)
    }

    /// Rejects the write if the key was written since this revision.
    pub fn if_revision(self, revision: Revision) -> Self {
        self.condition(Condition::Revision(revision))
    }

    /// Returns the previous entry with the reply.
    pub fn previous(self) -> Self {
        self.with(|command| *command.condition().1 = true)
    }
}

impl WriteRequest<Txn> {
    /// Adds a comparison.
    pub fn compare(self, comparison: Comparison) -> Self {
        self.with(|txn| txn.compare.push(comparison))
    }

    /// Adds an operation that runs if all comparisons hold.
    pub fn then(self, operation: Operation) -> Self {
        self.with(|txn| txn.then.push(operation))
    }

    /// Adds an operation that runs if a comparison does not hold.
    pub fn otherwise(self, operation: Operation) -> Self {
        self.with(|txn| txn.otherwise.push(operation))
    }
}

impl WriteRequest<CreateNamespace> {
    /// Sets limits and the default TTL.
    pub fn settings(self, settings: NamespaceSettings) -> Self {
        self.with(|create| create.settings = settings)
    }
}

impl WriteRequest<SetNamespace> {
    /// Changes settings.
    pub fn change(self, change: impl FnOnce(&mut SetNamespace)) -> Self {
        self.with(change)
    }
}

impl WriteRequest<DeleteNamespace> {
    /// Rejects the command if the namespace has keys.
    pub fn if_empty(self) -> Self {
        self.with(|delete| delete.only_if_empty = true)
    }
}

/// A read that is sent when it is awaited. It is linearizable by default, and returns a `T`.
#[must_use = "a read is sent when it is awaited"]
#[derive(Clone)]
pub struct ReadRequest<Q: ReadQuery, T = <Q as Payload<Query>>::Reply> {
    client: Client,
    query: Q,
    consistency: Consistency,
    moment: Option<Moment>,
    send: Sender<Q>,
    select: fn(Q::Reply) -> T,
}

/// Sends a query, for a past state if there is a moment.
type Sender<Q> = fn(Client, Q, Option<Moment>, Consistency) -> Replying<Q>;

type Replying<Q> = BoxFuture<'static, Result<<Q as Payload<Query>>::Reply, Error>>;

/// Sends a query as it is.
fn send_once<Q: ReadQuery>(
    client: Client,
    query: Q,
    moment: Option<Moment>,
    consistency: Consistency,
) -> Replying<Q> {
    Box::pin(async move { client.ask_at(query, moment, consistency).await })
}

impl<Q: ReadQuery, T: 'static> IntoFuture for ReadRequest<Q, T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let select = self.select;
        Box::pin(async move { self.reply().await.map(select) })
    }
}

impl<Q: ReadQuery, T> ReadRequest<Q, T> {
    pub(super) fn new(client: &Client, query: Q, select: fn(Q::Reply) -> T) -> Self {
        Self {
            client: client.clone(),
            query,
            consistency: Consistency::Linearizable,
            moment: None,
            send: send_once,
            select,
        }
    }

    /// Sets which state the read may show.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Reads the state of any member, however old it is.
    pub fn stale(self) -> Self {
        self.consistency(Consistency::STALE)
    }

    /// Sends the read and returns the complete reply, with its revision and staleness.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn reply(self) -> Result<Q::Reply, Error> {
        (self.send)(self.client, self.query, self.moment, self.consistency).await
    }
}

/// Queries that can read a past state.
pub trait Historical: ReadQuery {}

impl Historical for Get {}
impl Historical for List {}
impl Historical for Count {}

impl<Q: Historical, T> ReadRequest<Q, T> {
    /// Reads the state after a revision, or at a [`SystemTime`](std::time::SystemTime). See [`Client::read_at`].
    pub fn at(mut self, moment: impl Into<Moment>) -> Self {
        self.moment = Some(moment.into());
        self
    }
}

impl<T> ReadRequest<List, T> {
    /// Reads all pages from the state of the first one.
    pub(super) fn pinned(mut self) -> Self {
        self.send = |client, list, moment, consistency| {
            Box::pin(async move { client.read_page(list, moment, consistency).await })
        };
        self
    }

    /// Reads each page from the state at that time. This needs no view, so a new leader can continue. Only `raftnoded`
    /// and `raftctl` may use it.
    #[doc(hidden)]
    pub fn unpinned(mut self) -> Self {
        self.send = send_once;
        self
    }

    fn with(mut self, change: impl FnOnce(&mut List)) -> Self {
        change(&mut self.query);
        self
    }

    /// Starts at this key.
    pub fn start(self, key: impl Into<Bytes>) -> Self {
        self.with(|list| list.start = Some(key.into()))
    }

    /// Stops before this key.
    pub fn end(self, key: impl Into<Bytes>) -> Self {
        self.with(|list| list.end = Some(key.into()))
    }

    /// Limits the number of entries in a page.
    pub fn limit(self, limit: u32) -> Self {
        self.with(|list| list.limit = limit)
    }

    /// Continues a listing after the page with this [`next`](crate::types::ListReply::next).
    pub fn page(self, next: impl Into<Bytes>) -> Self {
        self.with(|list| list.page = Some(next.into()))
    }

    /// Lists in descending order.
    pub fn reverse(self) -> Self {
        self.with(|list| list.reverse = true)
    }

    /// Omits the values.
    pub fn keys_only(self) -> Self {
        self.with(|list| list.keys_only = true)
    }

    /// Returns the entries of all pages, which show one revision.
    ///
    /// The stream ends with [`Error::ViewNotFound`] if the cluster no longer has that revision. List again then.
    pub fn entries(self) -> impl Stream<Item = Result<Entry, Error>> + Send {
        let first = ReadRequest {
            client: self.client,
            query: self.query,
            consistency: self.consistency,
            moment: self.moment,
            send: self.send,
            select: |reply| reply,
        };
        all_pages(first, |request| async {
            let reply = request.clone().reply().await?;
            Ok((reply.entries, reply.next.map(|next| request.page(next))))
        })
    }
}
