//! `/v1/undo`: reverts a change.

use axum::{
    Extension, Json,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::{
    json,
    types::{MAX_KEY_BYTES, MAX_UNDO_KEYS, Revision, WatchTarget},
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    error::Problem,
    openapi::IdempotencyKey,
    request::{CommonOptions, Namespace, NoBody, Write, reserve, target},
    response::{self, attach},
};
use crate::service::budget::{Account, Purpose, size};

/// The maximum size of the changed and the skipped keys in a reply.
const MAX_REPLY: usize = 2 * MAX_UNDO_KEYS * MAX_KEY_BYTES;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Options {
    /// Revert only the changes of keys with this prefix.
    #[param(value_type = Option<String>)]
    prefix: Option<Bytes>,
    /// Revert only the change of this key.
    #[param(value_type = Option<String>)]
    key: Option<Bytes>,
    /// Revert this revision, instead of the latest one that changed the key or a key with the prefix.
    #[param(value_type = Option<json::Id>)]
    revision: Option<Revision>,
    /// Change nothing, and return what the undo would do.
    #[serde(default)]
    dry_run: bool,
}

/// Undo a change
///
/// Writes the previous entries back atomically, as a new revision. It fails if one of the keys has a
/// later change. Unless it is a dry run, it needs a key, a revision, or a prefix that is not empty.
#[utoipa::path(
    post,
    path = "/v1/undo/{namespace}",
    tag = "history",
    params(Namespace, Options, CommonOptions, IdempotencyKey),
    responses((status = 200, description = "What the undo did, or would do", body = json::Undone))
)]
pub(super) async fn undo(
    Namespace(namespace): Namespace,
    Write { options, steps }: Write<Options>,
    Extension(account): Extension<Account>,
    _: NoBody,
) -> Result<Response, Problem> {
    let (space, dry_run) = (steps.main().namespace(&namespace), options.dry_run);
    let mut request = match target(&options.prefix, &options.key)? {
        // A script with an empty variable must not revert the write of another client.
        WatchTarget::Prefix(all) if all.is_empty() && options.revision.is_none() && !dry_run => {
            return Err(Problem::invalid(
                "give a key, a revision, or a prefix that is not empty; dry_run shows the latest revision",
            ));
        }
        target => space.undo_of(target),
    };
    if let Some(revision) = options.revision {
        request = request.revision(revision);
    }
    if dry_run {
        request = request.dry_run();
    }
    let _result = reserve(&account, Purpose::Results, MAX_REPLY).await?;
    let reply = request.await?;
    let size = size::encoded(&reply);
    let encode = move || Json(json::Undone::new(&namespace, &reply, dry_run)).into_response();
    let (response, reserved) = response::encode(&account, size, encode).await?;
    Ok(attach(reserved, response))
}
