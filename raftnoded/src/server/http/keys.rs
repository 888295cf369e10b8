//! `/v1/kv`: keys and their values.

use std::sync::Arc;

use axum::{
    Extension, Json,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{self, MethodRouter},
};
use bytes::Bytes;
use common::{
    json,
    types::{
        self, DeleteReply, Entry, GetReply, LeaseId, Lifetime, List, ListReply, Moment, Revision,
    },
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway,
    conditions::etag,
    elements::wrong_type,
    error::Problem,
    openapi::{ConditionParameters, IdempotencyKey, ReadConditions},
    operations,
    request::{
        CommonOptions, ConditionalWrite, KeyPath, Namespace, NoBody, NoOptions, PageToken, Read,
        ReadOptions, Time, Ttl, Value, Write, fetch, with_age,
    },
    response::attach,
};
use crate::service::budget::{Account, size::JSON_GROWTH};

/// The methods of a key.
pub(super) fn methods() -> MethodRouter<Arc<Gateway>> {
    routing::get(get)
        .put(put)
        .delete(delete)
        .patch(touch)
        .post(operations::run)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct GetOptions {
    /// Return the entry as JSON, with revision, version and TTL.
    #[serde(default)]
    meta: bool,
    /// Read the state after this revision.
    #[param(value_type = Option<json::Id>)]
    revision: Option<Revision>,
    /// Read the state at this date, or this long ago: `2026-11-24T17:32:08Z` or `10m`.
    #[param(value_type = Option<String>)]
    at: Option<Time>,
}

/// Read a key
///
/// The ETag is the revision of the value.
#[utoipa::path(
    get,
    path = "/v1/kv/{namespace}/{key}",
    tag = "keys",
    params(KeyPath, GetOptions, ReadOptions, ReadConditions),
    responses(
        (status = 200, description = "The value, or the entry with `meta`", content(
            (Vec<u8> = "application/octet-stream"),
            (json::Entry = "application/json"),
        )),
        (status = 304, description = "The value has an ETag of If-None-Match"),
    )
)]
pub(super) async fn get(place: KeyPath, read: Read<GetOptions>) -> Result<Response, Problem> {
    let get = types::Get::new(&place.namespace, place.key.clone());
    let moment = read.moment(read.options.revision, read.options.at)?;
    let find = || read.client.get_or_describe(&get, moment, read.consistency);
    if !read.options.meta {
        let (reply, reserved) = read.fetch(1, find).await?;
        let entry = existing(&place, reply.entry)?;
        if let Some(collection) = entry.collection() {
            let (kind, length) = (collection.kind.as_str(), collection.length);
            return Err(wrong_type(format!(
                "the key is a {kind} of length {length}; GET /v1/elements/NS/KEY lists its elements"
            )));
        }
        let response = (etag(entry.revision), entry.value).into_response();
        return Ok(attach(reserved, with_age(response, reply.staleness)));
    }
    let encode = move |reply: GetReply| {
        let entry = existing(&place, reply.entry)?;
        let mut object = json::Entry::new(&place.namespace, &entry);
        object.staleness = reply.staleness.map(Into::into);
        // The TTL changes while the ETag stays.
        let uncached = [(header::CACHE_CONTROL, "no-store")];
        let response = (etag(entry.revision), uncached, Json(object)).into_response();
        Ok(with_age(response, reply.staleness))
    };
    read.encode(read.fetch(JSON_GROWTH, find).await?, encode)
        .await
}

fn existing(place: &KeyPath, entry: Option<Entry>) -> Result<Entry, Problem> {
    entry.ok_or_else(|| Problem::key_not_found(&place.namespace, &place.key))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LifetimeOptions {
    /// Expire the key after this duration.
    #[param(value_type = Option<Ttl>)]
    ttl: Option<Ttl>,
    /// Expire the key together with this lease.
    #[param(value_type = Option<json::Id>)]
    lease: Option<LeaseId>,
    /// Keep the current TTL or lease of the key.
    #[serde(default)]
    keep_ttl: bool,
    /// Never expire the key, even if the namespace has a default TTL.
    #[serde(default)]
    no_ttl: bool,
}

impl LifetimeOptions {
    fn lifetime(&self) -> Result<Option<Lifetime>, Problem> {
        let given = [
            self.ttl.map(|ttl| Lifetime::Ttl(ttl.0)),
            self.lease.map(Lifetime::Lease),
            self.keep_ttl.then_some(Lifetime::Keep),
            self.no_ttl.then_some(Lifetime::Forever),
        ];
        let mut given = given.into_iter().flatten();
        let lifetime = given.next();
        match given.next() {
            None => Ok(lifetime),
            Some(_) => Err(Problem::invalid(
                "use one of ttl, lease, keep_ttl and no_ttl",
            )),
        }
    }
}

/// A stored value.
#[derive(Serialize, ToSchema)]
pub(super) struct Stored {
    /// The revision of the write, which is also the ETag.
    revision: json::Id,
    /// The number of writes since the key was created.
    version: u64,
}

/// Store a value
///
/// The body is the value, byte for byte.
#[utoipa::path(
    put,
    path = "/v1/kv/{namespace}/{key}",
    tag = "keys",
    params(KeyPath, LifetimeOptions, CommonOptions, ConditionParameters, IdempotencyKey),
    request_body(content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "The key has a new value", body = Stored),
        (status = 201, description = "The key was created", body = Stored),
    )
)]
pub(super) async fn put(
    place: KeyPath,
    write: ConditionalWrite<LifetimeOptions>,
    Value(value, _reservation): Value,
) -> Result<Response, Problem> {
    let lifetime = write.options.lifetime()?.unwrap_or_default();
    let put = |condition| types::Put {
        condition,
        lifetime,
        ..types::Put::new(&place.namespace, place.key.clone(), value.clone())
    };
    let reply = write.conditions.write(&write.steps, put).await?;
    let stored = Stored {
        revision: reply.revision.into(),
        version: reply.version,
    };
    let status = match reply.version {
        1 => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    Ok((status, etag(reply.revision), Json(stored)).into_response())
}

/// Deleted keys.
#[derive(Serialize, ToSchema)]
pub(super) struct Deleted<'a> {
    /// The number of deleted keys.
    deleted: u64,
    /// The revision of the deletion. For a dry run, that of the state that was read.
    revision: json::Id,
    /// Only in the dry run of a delete by prefix: whether the delete could be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    preview: Option<json::DeletePreview<'a>>,
}

impl From<DeleteReply> for Deleted<'_> {
    fn from(reply: DeleteReply) -> Self {
        Self {
            deleted: reply.deleted,
            revision: reply.revision.into(),
            preview: None,
        }
    }
}

/// Delete a key
#[utoipa::path(
    delete,
    path = "/v1/kv/{namespace}/{key}",
    tag = "keys",
    params(KeyPath, CommonOptions, ConditionParameters, IdempotencyKey),
    responses((status = 200, description = "The key does not exist any more", body = Deleted))
)]
pub(super) async fn delete(
    place: KeyPath,
    write: ConditionalWrite<NoOptions>,
    _: NoBody,
) -> Result<Json<Deleted<'static>>, Problem> {
    let delete = |condition| types::Delete {
        condition,
        ..types::Delete::new(&place.namespace, vec![place.key.clone()])
    };
    let reply = write.conditions.write(&write.steps, delete).await?;
    Ok(Json(reply.into()))
}

/// A key with a new expiry.
#[derive(Serialize, ToSchema)]
pub(super) struct Touched {
    /// The revision of the request. The key keeps its own.
    revision: json::Id,
}

/// Change when a key expires
#[utoipa::path(
    patch,
    path = "/v1/kv/{namespace}/{key}",
    tag = "keys",
    params(KeyPath, LifetimeOptions, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "The key has a new expiry", body = Touched))
)]
pub(super) async fn touch(
    KeyPath { namespace, key }: KeyPath,
    Write { options, steps }: Write<LifetimeOptions>,
    _: NoBody,
) -> Result<Json<Touched>, Problem> {
    let lifetime = options.lifetime()?;
    let lifetime = lifetime.ok_or_else(|| Problem::invalid("use one of ttl, lease and no_ttl"))?;
    let space = steps.main().namespace(&namespace);
    let reply = space.touch(key.clone(), lifetime).await?;
    if !reply.found {
        return Err(Problem::key_not_found(&namespace, &key));
    }
    Ok(Json(Touched {
        revision: reply.revision.into(),
    }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ListOptions {
    /// List only keys with this prefix.
    #[serde(default)]
    #[param(value_type = Option<String>)]
    prefix: Bytes,
    /// Start at this key.
    #[param(value_type = Option<String>)]
    start: Option<Bytes>,
    /// Stop before this key.
    #[param(value_type = Option<String>)]
    end: Option<Bytes>,
    /// Return at most this many keys. A page has about 1 MiB at most.
    #[serde(default)]
    #[param(value_type = Option<u64>)]
    limit: u64,
    /// Continue a list: `next` of the previous page. All pages show the revision of the first one.
    #[param(value_type = Option<String>)]
    page: Option<PageToken>,
    /// List in descending order.
    #[serde(default)]
    reverse: bool,
    /// Omit the values.
    #[serde(default)]
    keys_only: bool,
    /// Return only the number of keys with the prefix.
    #[serde(default)]
    count: bool,
    /// Read the state after this revision.
    #[param(value_type = Option<json::Id>)]
    revision: Option<Revision>,
    /// Read the state at this date, or this long ago: `2026-11-24T17:32:08Z` or `10m`.
    #[param(value_type = Option<String>)]
    at: Option<Time>,
}

/// A page of keys, in order.
#[derive(Serialize, ToSchema)]
pub(super) struct Page<'a> {
    /// The keys.
    entries: Vec<json::Entry<'a>>,
    /// Where the next page starts; absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The revision of the state that was read.
    revision: json::Id,
}

/// The number of keys.
#[derive(Serialize, ToSchema)]
pub(super) struct Count {
    /// The number.
    count: u64,
    /// The revision of the state that was read.
    revision: json::Id,
}

/// Keys, or their number.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(super) enum PageOrCount<'a> {
    /// Without `count`.
    Page(Page<'a>),
    /// With `count`.
    Count(Count),
}

/// List or count keys
#[utoipa::path(
    get,
    path = "/v1/kv/{namespace}",
    tag = "keys",
    params(Namespace, ListOptions, ReadOptions),
    responses(
        (status = 200, description = "The keys, or their number with `count`",
            body = PageOrCount),
    )
)]
pub(super) async fn list(
    Namespace(namespace): Namespace,
    read: Read<ListOptions>,
) -> Result<Response, Problem> {
    let options = &read.options;
    let page = options.page.as_ref();
    let moment = read.moment(options.revision, options.at)?;

    if options.count {
        if options.start.is_some() || options.end.is_some() || page.is_some() {
            return Err(Problem::invalid(
                "count takes no start, end or page; it counts all keys with the prefix",
            ));
        }
        return count(namespace, moment, &read).await;
    }

    let list = List {
        namespace: namespace.clone(),
        prefix: options.prefix.clone(),
        start: options.start.clone(),
        end: options.end.clone(),
        limit: u32::try_from(options.limit).unwrap_or(u32::MAX),
        page: page.map(|page| page.0.clone()),
        reverse: options.reverse,
        keys_only: options.keys_only,
        view: None,
    };

    let keys_only = options.keys_only;
    let encode = move |reply: ListReply| {
        let object = |entry| {
            let mut object = json::Entry::new(&namespace, entry);
            if keys_only {
                object.state.value = json::Value::default();
            }
            object
        };

        let page = Page {
            entries: reply.entries.iter().map(object).collect(),
            next: reply.next.as_deref().map(PageToken::encode),
            revision: reply.revision.into(),
        };
        let response = Json(PageOrCount::Page(page)).into_response();
        Ok(with_age(response, reply.staleness))
    };

    let find = || {
        read.client
            .peek_page(list.clone(), moment, read.consistency)
    };
    read.encode(read.fetch(JSON_GROWTH, find).await?, encode)
        .await
}

async fn count(
    namespace: String,
    moment: Option<Moment>,
    read: &Read<ListOptions>,
) -> Result<Response, Problem> {
    let prefix = read.options.prefix.clone();
    let count = types::Count { namespace, prefix };
    let (reply, _) = read.run_at(count, moment, 1).await?;
    let count = Count {
        count: reply.count,
        revision: reply.revision.into(),
    };
    let response = Json(PageOrCount::Count(count)).into_response();
    Ok(with_age(response, reply.staleness))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PrefixOptions {
    /// The prefix of the keys to delete. An empty prefix deletes all keys.
    #[param(value_type = String)]
    prefix: Bytes,
    /// Change nothing, count the keys, and return whether an undo could restore them.
    #[serde(default)]
    dry_run: bool,
}

/// Delete all keys with a prefix
///
/// A large delete may outlast `timeout`.
#[utoipa::path(
    delete,
    path = "/v1/kv/{namespace}",
    tag = "keys",
    params(Namespace, PrefixOptions, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "No key has the prefix any more, unless this was a dry run", body = Deleted))
)]
pub(super) async fn delete_prefix(
    Namespace(namespace): Namespace,
    Write { options, steps }: Write<PrefixOptions>,
    Extension(account): Extension<Account>,
    _: NoBody,
) -> Result<Response, Problem> {
    let space = steps.main().namespace(namespace);
    if !options.dry_run {
        let reply = space.delete_prefix(options.prefix).await?;
        return Ok(Json(Deleted::from(reply)).into_response());
    }
    let read = || space.preview_delete_prefix(options.prefix.clone());
    let (preview, reserved) = fetch(&account, JSON_GROWTH, read).await?;
    let deleted = Deleted {
        deleted: preview.keys,
        revision: preview.revision.into(),
        preview: Some((&preview).into()),
    };
    Ok(attach(reserved, Json(deleted).into_response()))
}
