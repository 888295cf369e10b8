//! `/v1/ns`: namespaces.

mod settings;

use std::collections::HashMap;

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use common::{
    json,
    protocol::{CacheInfo, Description, EvictionPolicy, Losses, Recipient},
    types::{DeleteNamespace, HistoryInfo, ListNamespaces, NamespaceInfo},
};
use serde::{Deserialize, Serialize};
use tokio::try_join;
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    keys::Deleted,
    openapi::IdempotencyKey,
    request::{CommonOptions, Namespace, NoBody, NoOptions, Read, ReadOptions, Write},
};
use crate::service::budget::size::JSON_GROWTH;
use settings::Settings;

pub(super) use settings::{DefaultTtl, HistoryAge, HistoryBytes, Limit};

/// The size and settings of a namespace. Limits that are not set are omitted.
#[derive(Serialize, ToSchema)]
#[schema(as = Namespace)]
pub(super) struct Described<'a> {
    /// The name.
    name: &'a str,
    /// The id. It is never reused, not even for a new namespace with the same name.
    id: json::Id,
    /// The number of keys.
    keys: u64,
    /// The size of all keys and values.
    bytes: u64,
    /// The revision that created the namespace.
    create_revision: json::Id,
    /// The maximum number of keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_keys: Option<u64>,
    /// The maximum size of all keys and values.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
    /// The maximum size of a value.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_value_bytes: Option<u64>,
    /// The TTL of keys that are written without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    default_ttl_ms: Option<u64>,
    /// The history; absent if it is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<json::History>,
    /// Whether large hashes become collections; absent if not, and in lists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    large_hashes: bool,
    /// Whether it is a cache; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    evict: bool,
    /// The number of keys that the cache has evicted; absent if it is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    evicted_keys: Option<u64>,
    /// The policy of the cache: `allkeys-lru` or `volatile-lru`.
    #[serde(skip_serializing_if = "Option::is_none")]
    evict_policy: Option<&'static str>,
    /// The number of reads that have found their key in the cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    hits: Option<u64>,
    /// The number of reads that have not.
    #[serde(skip_serializing_if = "Option::is_none")]
    misses: Option<u64>,
    /// Whether this is the result of a dry run; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
    /// In a dry run: the number of keys that the change evicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    evicts_keys: Option<u64>,
    /// In a dry run: the size of those keys and their values.
    #[serde(skip_serializing_if = "Option::is_none")]
    evicts_bytes: Option<u64>,
    /// In a dry run: the size of the history that the change erases.
    #[serde(skip_serializing_if = "Option::is_none")]
    erases_history_bytes: Option<u64>,
    /// In a dry run: whether these numbers are extrapolated.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_estimate: Option<bool>,
}

impl<'a> Described<'a> {
    fn new(
        info: &'a NamespaceInfo,
        history: Option<&HistoryInfo>,
        cache: Option<CacheInfo>,
    ) -> Self {
        Self {
            name: &info.name,
            id: json::Id(info.id.into()),
            keys: info.keys,
            bytes: info.bytes,
            create_revision: info.create_revision.into(),
            max_keys: info.settings.max_keys,
            max_bytes: info.settings.max_bytes,
            max_value_bytes: info.settings.max_value_bytes,
            default_ttl_ms: info.settings.default_ttl.map(json::millis),
            history: history.map(Into::into),
            large_hashes: false,
            evict: cache.is_some(),
            evicted_keys: cache.map(|it| it.evicted),
            evict_policy: cache.and_then(|it| it.policy).map(EvictionPolicy::as_str),
            hits: cache.map(|it| it.hits),
            misses: cache.map(|it| it.misses),
            dry_run: false,
            evicts_keys: None,
            evicts_bytes: None,
            erases_history_bytes: None,
            is_estimate: None,
        }
    }
}

/// Returns a namespace with all its settings. The response to a dry run has `losses`.
fn in_full(space: &Description, losses: Option<Losses>) -> Response {
    let described = Described {
        large_hashes: space.large_hashes,
        dry_run: losses.is_some(),
        evicts_keys: losses.map(|losses| losses.evicts_keys),
        evicts_bytes: losses.map(|losses| losses.evicts_bytes),
        erases_history_bytes: losses.map(|losses| losses.erases_history_bytes),
        is_estimate: losses.map(|losses| losses.is_estimate),
        ..Described::new(&space.info, space.history.as_ref(), space.cache)
    };
    Json(described).into_response()
}

/// All namespaces.
#[derive(Serialize, ToSchema)]
pub(super) struct Namespaces<'a> {
    /// The namespaces, ordered by name.
    namespaces: Vec<Described<'a>>,
}

/// List namespaces
#[utoipa::path(
    get,
    path = "/v1/ns",
    tag = "namespaces",
    params(ReadOptions),
    responses((status = 200, description = "All namespaces", body = Namespaces))
)]
pub(super) async fn list(read: Read<NoOptions>) -> Result<Response, Problem> {
    let (client, consistency) = (&read.client, read.consistency);
    let found = read.fetch(JSON_GROWTH, || async move {
        try_join!(
            client.read(ListNamespaces, consistency),
            client.describe_histories(None, consistency),
            client.describe_caches(consistency)
        )
    });
    read.encode(found.await?, |(spaces, histories, caches)| {
        let histories: HashMap<_, _> = histories.iter().map(|it| (&it.namespace, it)).collect();
        let namespaces = spaces.iter().map(|info| {
            let name = &info.name;
            Described::new(
                info,
                histories.get(name).copied(),
                caches.get(name).copied(),
            )
        });
        let namespaces = namespaces.collect();
        Ok(Json(Namespaces { namespaces }).into_response())
    })
    .await
}

/// Describe a namespace
#[utoipa::path(
    get,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, ReadOptions),
    responses((status = 200, description = "Its size and settings", body = Described))
)]
pub(super) async fn describe(
    Namespace(name): Namespace,
    read: Read<NoOptions>,
) -> Result<Response, Problem> {
    let space = read
        .client
        .describe_with_reach(&name, read.consistency)
        .await?;
    Ok(in_full(&space, None))
}

/// Create a namespace
#[utoipa::path(
    put,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, Settings, CommonOptions, IdempotencyKey),
    responses(
        (status = 200, description = "The result of a dry run", body = Described),
        (status = 201, description = "The namespace was created", body = Described),
    )
)]
pub(super) async fn create(
    Namespace(name): Namespace,
    write: Write<Settings>,
    _: NoBody,
) -> Result<Response, Problem> {
    configure(name, Recipient::New, write).await
}

/// Change the settings of a namespace
///
/// All named settings change together, and the others stay as they are.
#[utoipa::path(
    patch,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, Settings, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "Its size and settings", body = Described))
)]
pub(super) async fn change(
    Namespace(name): Namespace,
    write: Write<Settings>,
    _: NoBody,
) -> Result<Response, Problem> {
    configure(name, Recipient::Existing, write).await
}

async fn configure(
    name: String,
    recipient: Recipient,
    Write { options, steps }: Write<Settings>,
) -> Result<Response, Problem> {
    let change = &options.command(name, recipient);
    if options.dry_run {
        let preview = steps.client.preview_settings(change).await?;
        return Ok(in_full(&preview.after, Some(preview.losses)));
    }
    let configured = steps.main().configure(change).await?;
    let status = if change.creates() {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, in_full(&configured, None)).into_response())
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteOptions {
    /// Delete the namespace only if it has no keys.
    #[serde(default)]
    if_empty: bool,
}

/// Delete a namespace and all its keys
#[utoipa::path(
    delete,
    path = "/v1/ns/{namespace}",
    tag = "namespaces",
    params(Namespace, DeleteOptions, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "The namespace was deleted", body = Deleted))
)]
pub(super) async fn delete(
    Namespace(name): Namespace,
    Write { options, steps }: Write<DeleteOptions>,
    _: NoBody,
) -> Result<Json<Deleted<'static>>, Problem> {
    let only_if_empty = options.if_empty;
    let delete = DeleteNamespace {
        name,
        only_if_empty,
    };
    Ok(Json(steps.main().write(delete).await?.into()))
}
