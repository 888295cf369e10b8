//! `/v1/diff`: the differences between two states of a namespace.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::{json, types};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    request::{Namespace, PageToken, Past, Read, ReadOptions, selection, target, with_age},
};
use crate::service::budget::size::JSON_GROWTH;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Options {
    /// The earlier state, as a revision, a date or a duration before now: `1200`, `2026-11-24T17:32:08Z` or `10m`.
    #[param(value_type = String, example = "10m")]
    from: Past,
    /// The later state; by default, the current one.
    #[param(value_type = Option<String>)]
    to: Option<Past>,
    /// Compare only the keys with this prefix.
    #[param(value_type = Option<String>)]
    prefix: Option<Bytes>,
    /// Compare only this key.
    #[param(value_type = Option<String>)]
    key: Option<Bytes>,
    /// Compare only the keys that match this pattern, such as `app/*/db`. `*` also matches `/`.
    #[param(value_type = Option<String>)]
    glob: Option<Bytes>,
    /// Compare only the keys that this user has changed.
    user: Option<String>,
    /// Include the values of both states.
    #[serde(default)]
    values: bool,
    /// Return at most this many differences. A page has about 1 MiB at most.
    #[serde(default)]
    #[param(value_type = Option<u64>)]
    limit: u64,
    /// Continue a list: `next` of the previous page. All pages compare the states of the first one.
    #[param(value_type = Option<String>)]
    page: Option<PageToken>,
}

/// A page of differences, ordered by key.
#[derive(Serialize, ToSchema)]
pub(super) struct DiffPage<'a> {
    /// The differences. There may be none, although more pages follow.
    differences: Vec<json::Difference<'a>>,
    /// Where the next page starts; absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The revision of the earlier state.
    from: json::Id,
    /// The revision of the later state.
    to: json::Id,
}

/// Compare two states
#[utoipa::path(
    get,
    path = "/v1/diff/{namespace}",
    tag = "history",
    params(Namespace, Options, ReadOptions),
    responses((status = 200, description = "The keys that differ", body = DiffPage))
)]
pub(super) async fn diff(
    Namespace(namespace): Namespace,
    read: Read<Options>,
) -> Result<Response, Problem> {
    let options = &read.options;
    let space = read.client.namespace(&namespace);
    let keys = target(&options.prefix, &options.key)?;
    let request = space.diff_of(
        selection(keys, &options.glob, &options.user)?,
        options.from.0,
    );
    let limit = u32::try_from(options.limit).unwrap_or(u32::MAX);
    let mut request = request.limit(limit).consistency(read.consistency);
    if let Some(Past(moment)) = options.to {
        request = request.to(moment);
    }
    if options.values {
        request = request.with_values();
    }
    if let Some(page) = &options.page {
        request = request.page(page.0.clone());
    }
    let found = read.fetch(JSON_GROWTH, || request.clone().into_future());
    let with_values = options.values;
    let encode = move |reply: types::DiffPage| {
        let difference = |it| json::Difference::new(&namespace, it, with_values);
        let page = DiffPage {
            differences: reply.differences.iter().map(difference).collect(),
            next: reply.next.as_deref().map(PageToken::encode),
            from: reply.from.into(),
            to: reply.to.into(),
        };
        Ok(with_age(Json(page).into_response(), reply.staleness))
    };
    read.encode(found.await?, encode).await
}
