//! The differences between two states of a namespace.

use bytes::Bytes;
use futures::{Stream, future::BoxFuture};

use super::{Client, Namespace, request::all_pages};
use crate::{
    error::Error,
    protocol::Diff,
    types::{ChangeSelection, Consistency, DiffPage, Difference, Moment, WatchTarget},
};

impl Namespace {
    /// Lists the keys with a prefix that have changed since a moment. Await it for one page, or call
    /// [`differences`](DiffRequest::differences) for a stream over all pages.
    pub fn diff(&self, prefix: impl Into<Bytes>, from: impl Into<Moment>) -> DiffRequest {
        self.diff_of(WatchTarget::Prefix(prefix.into()), from)
    }

    /// Lists what the selected changes since a moment have done. See [`diff`](Self::diff).
    pub fn diff_of(
        &self,
        target: impl Into<ChangeSelection>,
        from: impl Into<Moment>,
    ) -> DiffRequest {
        DiffRequest {
            client: self.client.clone(),
            query: Diff {
                namespace: self.name.clone(),
                target: target.into(),
                from: from.into(),
                to: None,
                with_values: false,
                limit: 0,
                page: None,
            },
            consistency: Consistency::Linearizable,
        }
    }
}

/// A comparison of two states that is sent when it is awaited.
#[must_use = "a read is sent when it is awaited"]
#[derive(Clone)]
pub struct DiffRequest {
    client: Client,
    query: Diff,
    consistency: Consistency,
}

impl DiffRequest {
    /// Compares with this state instead of the current one. It must not be the earlier of the two.
    pub fn to(mut self, moment: impl Into<Moment>) -> Self {
        self.query.to = Some(moment.into());
        self
    }

    /// Includes the values of both states.
    pub fn with_values(mut self) -> Self {
        self.query.with_values = true;
        self
    }

    /// Limits the number of differences in a page.
    pub fn limit(mut self, limit: u32) -> Self {
        self.query.limit = limit;
        self
    }

    /// Continues after the page with this [`next`](DiffPage::next), and compares the same two states.
    pub fn page(mut self, next: impl Into<Bytes>) -> Self {
        self.query.page = Some(next.into());
        self
    }

    /// Sets which state the read may show.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Returns the differences of all pages.
    pub fn differences(self) -> impl Stream<Item = Result<Difference, Error>> + Send {
        all_pages(self, |request| async {
            let page = request.clone().await?;
            Ok((page.differences, page.next.map(|next| request.page(next))))
        })
    }
}

impl IntoFuture for DiffRequest {
    type Output = Result<DiffPage, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.ask_history(self.query, self.consistency).await })
    }
}
