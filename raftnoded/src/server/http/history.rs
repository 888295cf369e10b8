//! `/v1/history`: the recent changes of a namespace.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::{
    Error, json,
    types::{self, Revision},
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    openapi::IdempotencyKey,
    request::{
        CommonOptions, Namespace, NoBody, PageToken, Read, ReadOptions, Timeout, Write, selection,
        target, with_age,
    },
};
use crate::service::budget::size::JSON_GROWTH;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ListOptions {
    /// List only the changes of keys with this prefix.
    #[param(value_type = Option<String>)]
    prefix: Option<Bytes>,
    /// List only the changes of this key.
    #[param(value_type = Option<String>)]
    key: Option<Bytes>,
    /// List only the changes of keys that match this pattern, such as `app/*/db`. `*` also matches `/`.
    #[param(value_type = Option<String>)]
    glob: Option<Bytes>,
    /// List only the changes of this user.
    user: Option<String>,
    /// List only the changes of this revision.
    #[param(value_type = Option<json::Id>)]
    revision: Option<Revision>,
    /// List only deletes and expiries of keys that do not exist now.
    #[serde(default)]
    deleted: bool,
    /// Include the new and the previous values.
    #[serde(default)]
    values: bool,
    /// Return at most this many changes. A page has about 1 MiB at most.
    #[serde(default)]
    #[param(value_type = Option<u64>)]
    limit: u64,
    /// Continue a list: `next` of the previous page.
    #[param(value_type = Option<String>)]
    page: Option<PageToken>,
}

/// A page of changes, newest first.
#[derive(Serialize, ToSchema)]
pub(super) struct HistoryPage<'a> {
    /// The changes.
    changes: Vec<json::PastChange<'a>>,
    /// Where the next page starts; absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The oldest revision that can be read. All later changes are kept.
    oldest: json::Id,
    /// The oldest date that can be read, as in RFC 3339.
    since: String,
    /// The revision of the state that was read.
    revision: json::Id,
}

/// List past changes
#[utoipa::path(
    get,
    path = "/v1/history/{namespace}",
    tag = "history",
    params(Namespace, ListOptions, ReadOptions),
    responses((status = 200, description = "The changes, newest first", body = HistoryPage))
)]
pub(super) async fn list(
    Namespace(namespace): Namespace,
    read: Read<ListOptions>,
) -> Result<Response, Problem> {
    let options = &read.options;
    let space = read.client.namespace(&namespace);
    let keys = target(&options.prefix, &options.key)?;
    let request = space.history_of(selection(keys, &options.glob, &options.user)?);
    let limit = u32::try_from(options.limit).unwrap_or(u32::MAX);
    let mut request = request.limit(limit).consistency(read.consistency);
    if let Some(revision) = options.revision {
        request = request.revision(revision);
    }
    if options.deleted {
        request = request.only_deleted();
    }
    if options.values {
        request = request.with_values();
    }
    if let Some(page) = &options.page {
        request = request.page(page.0.clone());
    }

    let found = read.fetch(JSON_GROWTH, || request.clone().into_future());

    let with_values = options.values;
    let encode = move |reply: types::HistoryPage| {
        let change = |change| json::PastChange::new(&namespace, change, with_values);
        let page = HistoryPage {
            changes: reply.changes.iter().map(change).collect(),
            next: reply.next.as_deref().map(PageToken::encode),
            oldest: reply.oldest.into(),
            since: json::time::date(reply.since_ms),
            revision: reply.revision.into(),
        };
        Ok(with_age(Json(page).into_response(), reply.staleness))
    };

    read.encode(found.await?, encode).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PurgeOptions {
    /// Erase the past values of this key.
    #[param(value_type = Option<String>)]
    key: Option<Bytes>,
    /// Erase the whole history.
    #[serde(default)]
    all: bool,
    /// Wait at most this long until all erased values have left the files of every member.
    #[param(value_type = Option<Timeout>)]
    wait: Option<Timeout>,
}

/// A purged history.
#[derive(Serialize, ToSchema)]
pub(super) struct Purged {
    /// The revision of the purge.
    revision: json::Id,
}

/// Erase past values
///
/// It takes either `key` or `all`, and cannot be undone. Current values stay.
///
/// With only `wait`, it erases nothing more, and the namespace need not exist. Send that after the error `not_erased`,
/// after turning a history off, or after deleting a namespace.
#[utoipa::path(
    delete,
    path = "/v1/history/{namespace}",
    tag = "history",
    params(Namespace, PurgeOptions, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "The values were erased", body = Purged))
)]
pub(super) async fn purge(
    Namespace(namespace): Namespace,
    Write { options, steps }: Write<PurgeOptions>,
    _: NoBody,
) -> Result<Json<Purged>, Problem> {
    let space = steps.main().namespace(namespace);
    let erase = async |Timeout(wait)| {
        let mut left = Vec::new();
        let erasing = space.scrub(|members| left = members.to_vec());
        let result = tokio::time::timeout(wait, erasing).await;
        result.unwrap_or_else(|_| Err(Error::not_erased(&left)))
    };
    let (revision, wait) = match (options.key, options.all, options.wait) {
        (Some(key), false, wait) => (space.purge_key_history(key).await?, wait),
        (None, true, wait) => (space.purge_history().await?, wait),
        (None, false, Some(wait)) => (erase(wait).await?, None),
        (Some(_), true, _) | (None, false, None) => {
            return Err(Problem::invalid(
                "give either key, to erase the past values of a key, or all, to erase the whole history",
            ));
        }
    };
    if let Some(wait) = wait {
        erase(wait).await?;
    }
    Ok(Json(Purged {
        revision: revision.into(),
    }))
}
