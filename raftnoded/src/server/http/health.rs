//! The state of this member: `/v1/status`, `/livez` and `/readyz` for probes, and `/metrics`.

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::State,
    http::{Method, Request, Uri, header},
    response::{IntoResponse, Response},
};
use common::{json, types::MemberDetails};
use raftnoded_base::process::metrics::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway,
    error::Problem,
    request::{fetch, query},
    response::attach,
};
use crate::service::{Identity, budget::Account};

/// Turns a health check with `OPTIONS` into the `GET` that answers it. Returns whether it is one.
///
/// By default, `option httpchk` of HAProxy asks for `OPTIONS /`.
pub(super) fn translate_probe<B>(request: &mut Request<B>) -> bool {
    let is_preflight = || (request.headers()).contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    if request.method() != Method::OPTIONS || is_preflight() {
        return false;
    }
    match request.uri().path() {
        "/" => *request.uri_mut() = Uri::from_static("/readyz"),
        "*" => *request.uri_mut() = Uri::from_static("/livez"),
        "/livez" | "/readyz" => {}
        _ => return false,
    }
    *request.method_mut() = Method::GET;
    true
}

/// A member, its state and its feature levels.
#[derive(Serialize, ToSchema)]
#[schema(as = Member)]
struct Status<'a> {
    #[schema(inline)]
    #[serde(flatten)]
    member: json::Member<'a>,
    #[serde(flatten)]
    details: MemberDetails,
}

/// Show the state of this member
#[utoipa::path(
    get,
    path = "/v1/status",
    tag = "members",
    responses((status = 200, description = "Its state", body = Status))
)]
pub(super) async fn status(
    State(gateway): State<Arc<Gateway>>,
    Extension(sender): Extension<Identity>,
) -> Result<Response, Problem> {
    let (status, details) = gateway.service.show_status(sender).await?;
    let member = (&status).into();
    Ok(Json(Status { member, details }).into_response())
}

/// Check whether the process works
///
/// If this fails, a restart helps.
#[utoipa::path(
    get,
    path = "/livez",
    tag = "members",
    responses((status = 200, description = "It works", body = str))
)]
pub(super) async fn live(State(gateway): State<Arc<Gateway>>) -> Result<&'static str, Problem> {
    match gateway.service.check_live() {
        Ok(()) => Ok("ok\n"),
        Err(reason) => Err(Problem::unavailable("not_live", reason)),
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadyOptions {
    /// Also succeed without a leader, for a member that serves stale reads.
    #[serde(default)]
    stale: bool,
}

/// Check whether the member can serve requests
#[utoipa::path(
    get,
    path = "/readyz",
    tag = "members",
    params(ReadyOptions),
    responses((status = 200, description = "It can", body = str))
)]
pub(super) async fn ready(
    State(gateway): State<Arc<Gateway>>,
    uri: Uri,
) -> Result<&'static str, Problem> {
    let options: ReadyOptions = query::parse(uri.query())?;
    match gateway.service.check_ready(options.stale) {
        Ok(()) => Ok("ok\n"),
        Err(reason) => Err(Problem::unavailable("not_ready", reason)),
    }
}

/// Show the metrics of this member, for Prometheus
#[utoipa::path(
    get,
    path = "/metrics",
    tag = "members",
    responses((status = 200, description = "Its metrics", body = str))
)]
pub(super) async fn metrics(
    State(gateway): State<Arc<Gateway>>,
    Extension(sender): Extension<Identity>,
) -> Result<Response, Problem> {
    let metrics = gateway.service.show_metrics(sender).await?;
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], metrics).into_response())
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct NamespaceOptions {
    /// Only namespaces whose names start with this prefix.
    #[serde(default)]
    prefix: String,
}

/// Show the metrics of up to 1,000 namespaces, for Prometheus
#[utoipa::path(
    get,
    path = "/metrics/namespaces",
    tag = "members",
    params(NamespaceOptions),
    responses((status = 200, description = "Their metrics", body = str))
)]
pub(super) async fn namespace_metrics(
    State(gateway): State<Arc<Gateway>>,
    Extension(sender): Extension<Identity>,
    Extension(account): Extension<Account>,
    uri: Uri,
) -> Result<Response, Problem> {
    let NamespaceOptions { prefix } = query::parse(uri.query())?;
    let read = || gateway.service.show_namespace_metrics(sender, &prefix);
    let (metrics, reserved) = fetch(&account, 1, read).await?;
    let response = ([(header::CONTENT_TYPE, CONTENT_TYPE)], metrics).into_response();
    Ok(attach(reserved, response))
}
