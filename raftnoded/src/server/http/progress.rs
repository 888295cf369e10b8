//! `/v1/progress`: how far a large delete or undo has come.

use axum::{
    Json,
    http::Uri,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::json;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    request::{Namespace, Sender, Timeout, query},
};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Options {
    /// Report only a change of keys with this prefix.
    #[serde(default)]
    #[param(value_type = Option<String>)]
    prefix: Bytes,
    /// How long the request may take: `5s` by default, at most `60s`.
    #[serde(default)]
    #[param(value_type = Option<Timeout>)]
    timeout: Timeout,
}

/// The progress of a large delete or undo.
#[derive(Serialize, ToSchema)]
pub(super) struct Progress<'a> {
    /// Whether one is running.
    running: bool,
    /// That change.
    #[serde(flatten)]
    change: Option<json::LargeChange<'a>>,
}

/// Follow a large delete or undo
#[utoipa::path(
    get,
    path = "/v1/progress/{namespace}",
    tag = "history",
    params(Namespace, Options),
    responses((status = 200, description = "The large change, if there is one", body = Progress))
)]
pub(super) async fn progress(
    Namespace(namespace): Namespace,
    Sender(client): Sender,
    uri: Uri,
) -> Result<Response, Problem> {
    let Options { prefix, timeout } = query::parse(uri.query())?;
    let space = client.with_timeout(timeout.0).namespace(namespace);
    let change = space.large_change(prefix).await?;
    let progress = Progress {
        running: change.is_some(),
        change: change.as_ref().map(Into::into),
    };
    Ok(Json(progress).into_response())
}
