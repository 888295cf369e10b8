//! The methods for histories: past changes, limits and purges.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, future::BoxFuture};

use super::{Client, Namespace, request::all_pages};
use crate::{
    error::Error,
    protocol::{Description, ListChanges, PurgeHistory, SetHistory},
    types::{
        Change, ChangeSelection, Consistency, HistoryInfo, HistoryPage, Moment, PastChange,
        ReadQuery, Revision, WatchTarget,
    },
};

impl Namespace {
    /// Lists the changes of the keys with a prefix, newest first. Await it for one page, or call
    /// [`changes`](HistoryRequest::changes) for a stream over all pages.
    pub fn history(&self, prefix: impl Into<Bytes>) -> HistoryRequest {
        self.history_of(WatchTarget::Prefix(prefix.into()))
    }

    /// Lists the selected changes. See [`history`](Self::history).
    pub fn history_of(&self, target: impl Into<ChangeSelection>) -> HistoryRequest {
        HistoryRequest {
            client: self.client.clone(),
            query: ListChanges {
                namespace: self.name.clone(),
                target: target.into(),
                revision: None,
                only_deleted: false,
                with_values: false,
                limit: 0,
                page: None,
            },
            consistency: Consistency::Linearizable,
        }
    }

    /// Lists the changes of one key. See [`history`](Self::history).
    pub fn key_history(&self, key: impl Into<Bytes>) -> HistoryRequest {
        self.history_of(WatchTarget::Key(key.into()))
    }

    /// Describes the history. Returns `None` if it is off.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn describe_history(&self) -> Result<Option<HistoryInfo>, Error> {
        let (name, consistency) = (Some(self.name.clone()), Consistency::Linearizable);
        Ok(self
            .client
            .describe_histories(name, consistency)
            .await?
            .pop())
    }

    /// Changes the limits of the history, and turns it on. Returns it, unless it is off then.
    ///
    /// [`Change::Clear`] turns the history off for `max_age`, and restores the default for `max_bytes`.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn set_history(
        &self,
        max_age: Change<Duration>,
        max_bytes: Change<u64>,
    ) -> Result<Option<HistoryInfo>, Error> {
        let set = SetHistory {
            namespace: self.name.clone(),
            max_age,
            max_bytes,
        };
        self.client.write(set).await
    }

    /// Erases the whole history. Returns the revision of the purge. Current values stay.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn purge_history(&self) -> Result<Revision, Error> {
        self.purge(None).await
    }

    /// Erases the past values of a key. Returns the revision of the purge. Its current value stays.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn purge_key_history(&self, key: impl Into<Bytes>) -> Result<Revision, Error> {
        self.purge(Some(key.into())).await
    }

    async fn purge(&self, key: Option<Bytes>) -> Result<Revision, Error> {
        let namespace = self.name.clone();
        self.client.write(PurgeHistory { namespace, key }).await
    }
}

impl Client {
    /// Runs a [`Get`](crate::types::Get), [`List`](crate::types::List), [`Count`](crate::types::Count) or
    /// [`ReadBlocks`](crate::types::ReadBlocks) on a past state. The reply has the revision of that state.
    ///
    /// # Errors
    /// [`Error::RevisionUnavailable`], [`Error::NoHistory`], [`Error::ValueNotKept`], and others; see [`Error`].
    pub async fn read_at<Q: ReadQuery>(
        &self,
        query: Q,
        moment: impl Into<Moment>,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        let past = (moment.into(), query.into_request());
        Q::reply(self.ask_history(past, consistency).await?)
    }

    /// Like [`describe_settings`](Self::describe_settings), but the history also has its reach. Only `raftnoded` and
    /// `raftctl` may use it.
    #[doc(hidden)]
    pub async fn describe_with_reach(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Description, Error> {
        let mut description = self.describe_settings(name, consistency).await?;

        if description.history.is_some() {
            let mut histories = self
                .describe_histories(Some(name.to_owned()), consistency)
                .await?;
            description.history = histories.pop();
        }
        Ok(description)
    }

    /// Describes the history of one namespace, or of all, ordered by name. Those that are off are omitted.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn describe_histories(
        &self,
        namespace: Option<String>,
        consistency: Consistency,
    ) -> Result<Vec<HistoryInfo>, Error> {
        self.ask_history(namespace, consistency).await
    }
}

/// A read of a history that is sent when it is awaited.
#[must_use = "a read is sent when it is awaited"]
#[derive(Clone)]
pub struct HistoryRequest {
    client: Client,
    query: ListChanges,
    consistency: Consistency,
}

impl HistoryRequest {
    /// Includes the new and the previous values.
    pub fn with_values(mut self) -> Self {
        self.query.with_values = true;
        self
    }

    /// Lists only the changes of this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.query.revision = Some(revision);
        self
    }

    /// Lists only deletes and expiries of keys that do not exist now.
    pub fn only_deleted(mut self) -> Self {
        self.query.only_deleted = true;
        self
    }

    /// Limits the number of changes in a page.
    pub fn limit(mut self, limit: u32) -> Self {
        self.query.limit = limit;
        self
    }

    /// Continues after the page with this [`next`](HistoryPage::next).
    pub fn page(mut self, next: impl Into<Bytes>) -> Self {
        self.query.page = Some(next.into());
        self
    }

    /// Sets which state the read may show.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Returns the changes of all pages.
    pub fn changes(self) -> impl Stream<Item = Result<PastChange, Error>> + Send {
        all_pages(self, |request| async {
            let page = request.clone().await?;
            Ok((page.changes, page.next.map(|next| request.page(next))))
        })
    }
}

impl IntoFuture for HistoryRequest {
    type Output = Result<HistoryPage, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.ask_history(self.query, self.consistency).await })
    }
}
