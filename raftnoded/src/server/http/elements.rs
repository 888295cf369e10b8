//! `/v1/elements`: the elements of a collection.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use common::{
    ErrorCode, json,
    types::{ElementPage, ReadElements, Revision},
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    request::{KeyPath, PageToken, Read, ReadOptions, Time},
};
use crate::service::budget::size::JSON_GROWTH;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ListOptions {
    /// Return at most this many elements. A page has about 1 MiB at most.
    #[serde(default)]
    #[param(value_type = Option<u64>)]
    limit: u64,
    /// Continue a list: `next` of the previous page. All pages show one state.
    #[param(value_type = Option<String>)]
    page: Option<PageToken>,
    /// Read the state after this revision. The collection must not have changed since.
    #[param(value_type = Option<json::Id>)]
    revision: Option<Revision>,
    /// Read the state at this date, or this long ago: `2026-11-24T17:32:08Z` or `10m`.
    #[param(value_type = Option<String>)]
    at: Option<Time>,
}

/// A page of a collection.
#[derive(Serialize, ToSchema)]
pub(super) struct Elements<'a> {
    /// The type and length.
    collection: json::Collection,
    /// The elements. Those of a set or hash have no meaningful order.
    elements: Vec<json::Element<'a>>,
    /// Where the next page starts; absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The highest id that a stream ever had.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_id: Option<String>,
    /// The revision of the last change of the collection.
    revision: json::Id,
}

/// List the elements of a collection
///
/// Clients of the Redis protocol create lists, sets, sorted sets, streams and large hashes.
#[utoipa::path(
    get,
    path = "/v1/elements/{namespace}/{key}",
    tag = "collections",
    params(KeyPath, ListOptions, ReadOptions),
    responses((status = 200, description = "A page of the elements", body = Elements))
)]
pub(super) async fn list(place: KeyPath, read: Read<ListOptions>) -> Result<Response, Problem> {
    let options = &read.options;
    let moment = read.moment(options.revision, options.at)?;
    let mut query = ReadElements::new(&place.namespace, place.key.clone());
    query.limit = u32::try_from(options.limit).unwrap_or(u32::MAX);
    query.page = options.page.as_ref().map(|page| page.0.clone());
    let found = read.fetch(JSON_GROWTH, || {
        read.client
            .peek_page(query.clone(), moment, read.consistency)
    });
    let encode = move |page: Box<ElementPage>| {
        let Some(entry) = &page.entry else {
            return Err(Problem::key_not_found(&place.namespace, &place.key));
        };
        let Some(collection) = entry.collection() else {
            return Err(wrong_type(
                "the key is not a collection; GET /v1/kv/NS/KEY reads it",
            ));
        };
        let elements = Elements {
            collection: collection.into(),
            elements: page.elements.iter().map(Into::into).collect(),
            next: page.next.as_deref().map(PageToken::encode),
            last_id: page.last_id.map(|id| id.to_string()),
            revision: entry.revision.into(),
        };
        Ok(Json(elements).into_response())
    };
    read.encode(found.await?, encode).await
}

pub(super) fn wrong_type(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::CONFLICT, ErrorCode::WrongType.as_str(), detail)
}
