//! `/v1/leases`: leases, which expire many keys together.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use common::{
    json,
    types::{DescribeLease, LeaseId, ListLeases},
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    keys::Deleted,
    openapi::IdempotencyKey,
    request::{
        CommonOptions, LeasePath, LeaseTtl, NoBody, NoOptions, Read, ReadOptions, Ttl, Write,
    },
};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct GrantOptions {
    /// How long the lease lasts without being kept alive: at least 1 s.
    #[param(value_type = LeaseTtl)]
    ttl: Ttl,
}

/// Grant a lease
#[utoipa::path(
    post,
    path = "/v1/leases",
    tag = "leases",
    params(GrantOptions, CommonOptions, IdempotencyKey),
    responses((status = 201, description = "The lease was granted", body = json::Lease))
)]
pub(super) async fn grant(
    Write { options, steps }: Write<GrantOptions>,
    _: NoBody,
) -> Result<Response, Problem> {
    let lease = json::Lease::from(steps.main().grant_lease(options.ttl.0).await?);
    Ok((StatusCode::CREATED, Json(lease)).into_response())
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ListOptions {
    /// Continue a list: `next` of the previous page.
    #[param(value_type = Option<json::Id>)]
    after: Option<LeaseId>,
}

/// A page of leases, ordered by id.
#[derive(Serialize, ToSchema)]
pub(super) struct Leases {
    /// The leases.
    leases: Vec<json::Lease>,
    /// Where the next page starts; absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<json::Id>,
}

/// List leases
#[utoipa::path(
    get,
    path = "/v1/leases",
    tag = "leases",
    params(ListOptions, ReadOptions),
    responses((status = 200, description = "The leases", body = Leases))
)]
pub(super) async fn list(read: Read<ListOptions>) -> Result<Response, Problem> {
    let after = read.options.after;
    read.respond(ListLeases { after }, |reply| {
        let leases = Leases {
            leases: reply.leases.into_iter().map(Into::into).collect(),
            next: reply.next.map(json::Id),
        };
        Ok(Json(leases).into_response())
    })
    .await
}

/// Describe a lease
#[utoipa::path(
    get,
    path = "/v1/leases/{id}",
    tag = "leases",
    params(LeasePath, ReadOptions),
    responses((status = 200, description = "The lease and its keys", body = json::LeaseWithKeys))
)]
pub(super) async fn describe(
    LeasePath(id): LeasePath,
    read: Read<NoOptions>,
) -> Result<Response, Problem> {
    read.respond(DescribeLease { id }, |reply| {
        Ok(Json(json::LeaseWithKeys::from(&reply)).into_response())
    })
    .await
}

/// Keep a lease alive
///
/// The lease lasts for its full TTL again, from now.
#[utoipa::path(
    post,
    path = "/v1/leases/{id}",
    tag = "leases",
    params(LeasePath, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "The lease was kept alive", body = json::Lease))
)]
pub(super) async fn keep_alive(
    LeasePath(id): LeasePath,
    Write { steps, .. }: Write<NoOptions>,
    _: NoBody,
) -> Result<Json<json::Lease>, Problem> {
    Ok(Json(steps.client.keep_alive_lease(id).await?.into()))
}

/// Revoke a lease and delete its keys
#[utoipa::path(
    delete,
    path = "/v1/leases/{id}",
    tag = "leases",
    params(LeasePath, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "The lease was revoked", body = Deleted))
)]
pub(super) async fn revoke(
    LeasePath(id): LeasePath,
    Write { steps, .. }: Write<NoOptions>,
    _: NoBody,
) -> Result<Json<Deleted<'static>>, Problem> {
    Ok(Json(steps.main().revoke_lease(id).await?.into()))
}
