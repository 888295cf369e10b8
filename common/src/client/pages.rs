//! Reads all pages of a listing from one state.
//!
//! Most listings have one page, so the first page is an ordinary read. If more pages follow, the client opens a view. Each
//! token then names that view and the revision of the first page, so any client can continue with the token alone.
//!
//! A view ends when it is idle, or when its member stops. The history or the current state may still have the same
//! revision. If neither has, the listing fails.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Client;
use crate::{
    error::Error,
    protocol::ReadGroups,
    types::{
        CloseView, Consistency, List, Moment, OpenView, ReadElements, ReadQuery, Rejection,
        Revision, ViewId,
    },
};

/// A query whose reply has pages.
pub trait Paged: ReadQuery + Clone {
    /// Whether [`revision`](Self::revision) is that of the whole state, and not that of one key.
    const NAMES_STATE: bool;

    /// Returns the fields that say where the page starts, and which view has it.
    fn place(&mut self) -> (&mut Option<Bytes>, &mut Option<ViewId>);

    /// Returns the field that says where the next page starts.
    fn next(page: &mut Self::Reply) -> &mut Option<Bytes>;

    /// Returns a revision that two pages share only if the listed data is the same.
    fn revision(page: &Self::Reply) -> Option<Revision>;
}

impl Paged for List {
    const NAMES_STATE: bool = true;

    fn place(&mut self) -> (&mut Option<Bytes>, &mut Option<ViewId>) {
        (&mut self.page, &mut self.view)
    }

    fn next(page: &mut Self::Reply) -> &mut Option<Bytes> {
        &mut page.next
    }

    fn revision(page: &Self::Reply) -> Option<Revision> {
        Some(page.revision)
    }
}

impl Paged for ReadElements {
    const NAMES_STATE: bool = false;

    fn place(&mut self) -> (&mut Option<Bytes>, &mut Option<ViewId>) {
        (&mut self.page, &mut self.view)
    }

    fn next(page: &mut Self::Reply) -> &mut Option<Bytes> {
        &mut page.next
    }

    fn revision(page: &Self::Reply) -> Option<Revision> {
        page.entry.as_ref().map(|entry| entry.revision)
    }
}

impl Paged for ReadGroups {
    const NAMES_STATE: bool = false;

    fn place(&mut self) -> (&mut Option<Bytes>, &mut Option<ViewId>) {
        self.read.place()
    }

    fn next(page: &mut Self::Reply) -> &mut Option<Bytes> {
        &mut page.next
    }

    /// A group has no revision, so only a view can continue its listing.
    fn revision(_: &Self::Reply) -> Option<Revision> {
        None
    }
}

/// The token of the next page, as the caller gets it.
#[derive(Serialize, Deserialize)]
struct Token {
    revision: Option<Revision>,
    view: Option<ViewId>,
    /// The token of the member, which is only a position.
    position: Bytes,
}

impl Token {
    /// Returns the token that a query has, if it continues a listing.
    fn of(query: &mut impl Paged) -> Result<Option<Self>, Error> {
        let token = query.place().0.as_deref().map(postcard::from_bytes::<Self>);
        token.transpose().map_err(|_| Rejection::InvalidPage.into())
    }

    /// Replaces the position of the next page by its token.
    fn insert<Q: Paged>(mut page: Q::Reply, view: Option<ViewId>) -> Q::Reply {
        let revision = Q::revision(&page);
        if let Some(next) = Q::next(&mut page) {
            let token = Self {
                revision,
                view,
                position: next.clone(),
            };
            let encoded = postcard::to_stdvec(&token).expect("a token has only numbers and bytes");
            *next = encoded.into();
        }
        page
    }
}

impl Client {
    /// Reads a page of the state that the first page has shown. The last page closes the view. Only `raftnoded` and
    /// `raftctl` may use it.
    #[doc(hidden)]
    pub async fn read_page<Q: Paged>(
        &self,
        mut query: Q,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        let view = Token::of(&mut query)?.and_then(|token| token.view);
        let mut page = self.peek_page(query, moment, consistency).await?;

        if let (Some(view), None) = (view, Q::next(&mut page)) {
            // If this fails, the view closes when it is idle.
            let _ = self.read(CloseView { view }, consistency).await;
        }
        Ok(page)
    }

    /// Like [`read_page`](Self::read_page), but even the last page can be read again. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn peek_page<Q: Paged>(
        &self,
        mut query: Q,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        match Token::of(&mut query)? {
            None => self.first_page(query, moment, consistency).await,
            Some(token) => self.later_page(query, token, moment, consistency).await,
        }
    }

    async fn first_page<Q: Paged>(
        &self,
        mut query: Q,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        // A single page needs no view, and neither does a past state.
        let mut page = self.ask_at(query.clone(), moment, consistency).await?;
        if Q::next(&mut page).is_none() || moment.is_some() {
            return Ok(Token::insert::<Q>(page, None));
        }

        // The page is right even if no view is available, and the later pages have other sources.
        let Ok(opened) = self.read(OpenView, consistency).await else {
            return Ok(Token::insert::<Q>(page, None));
        };
        let view = Some(opened.view);
        if Q::revision(&page) == Some(opened.revision) {
            return Ok(Token::insert::<Q>(page, view));
        }

        // A write may have come between the page and the view.
        *query.place().1 = view;
        match self.read(query, consistency).await {
            Err(Error::ViewNotFound) => Ok(Token::insert::<Q>(page, None)),
            pinned => Ok(Token::insert::<Q>(pinned?, view)),
        }
    }

    async fn later_page<Q: Paged>(
        &self,
        mut query: Q,
        token: Token,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        if let (Some(first), Some(Moment::Revision(other))) = (token.revision, moment)
            && Q::NAMES_STATE
            && first != other
        {
            let message = format!("the page belongs to a listing at revision {first}");
            return Err(Error::Invalid { message });
        }
        *query.place().0 = Some(token.position);

        // Try the view.
        if token.view.is_some() {
            let mut pinned = query.clone();
            *pinned.place().1 = token.view;
            match self.read(pinned, consistency).await {
                Err(Error::ViewNotFound) => {}
                page => return Ok(Token::insert::<Q>(page?, token.view)),
            }
        }

        // Try the history.
        let revision = token.revision.ok_or(Error::ViewNotFound)?;
        let unavailable = match self.read_at(query.clone(), revision, consistency).await {
            Err(
                error @ (Error::NoHistory { .. }
                | Error::RevisionUnavailable { .. }
                | Error::ValueNotKept { .. }),
            ) => error,
            page => return Ok(Token::insert::<Q>(page?, None)),
        };

        // The state that the caller names will do if the data has not changed.
        let page = self.ask_at(query, moment, consistency).await?;
        if Q::revision(&page) == Some(revision) {
            return Ok(Token::insert::<Q>(page, None));
        }
        Err(moment.map_or(Error::ViewNotFound, |_| unavailable))
    }
}
