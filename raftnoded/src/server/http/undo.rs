//! `/v1/undo`: reverts a change, or all changes since a moment.

use axum::{
    Extension, Json,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::{
    json,
    types::{MAX_KEY_BYTES, MAX_UNDO_KEYS, Revision, UndoPreview, UndoReply},
};
use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

use super::{
    error::Problem,
    openapi::IdempotencyKey,
    request::{CommonOptions, Namespace, NoBody, Past, Write, reserve, selection, target},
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
    /// Revert only the changes of keys that match this pattern, such as `app/*/db`. `*` also matches `/`.
    #[param(value_type = Option<String>)]
    glob: Option<Bytes>,
    /// Revert only the actions of this user. With `to`, a later change of another user is a conflict.
    user: Option<String>,
    /// Revert this revision, instead of the latest one that changed the key or a key with the prefix.
    #[param(value_type = Option<json::Id>)]
    revision: Option<Revision>,
    /// Revert all changes after this revision, date or duration before now: `1200`, `2026-11-24T17:32:08Z` or `10m`.
    #[param(value_type = Option<String>, example = "10m")]
    to: Option<Past>,
    /// Fail if one of the keys was changed after this revision: `revision` of the dry run.
    #[param(value_type = Option<json::Id>)]
    unless_changed_since: Option<Revision>,
    /// Skip the keys that have changed again, instead of failing. With `to`, bring back only the keys that are missing.
    #[serde(default)]
    keep_newer: bool,
    /// Like `keep_newer`, but a collection that was created again also gets its old elements back.
    #[serde(default)]
    merge: bool,
    /// Change nothing, and return what the undo would do.
    #[serde(default)]
    dry_run: bool,
}

impl Options {
    fn check(&self) -> Result<(), Problem> {
        if self.revision.is_some() && self.to.is_some() {
            return Err(Problem::invalid("give revision or to, not both"));
        }
        // A script with an empty variable must not revert the writes of other clients.
        let names_keys = match &self.prefix {
            Some(prefix) => !prefix.is_empty(),
            None => {
                self.key.is_some()
                    || self.to.is_some()
                    || self.glob.is_some()
                    || self.user.is_some()
            }
        };
        let names_state = self.revision.or(self.unless_changed_since).is_some();
        match self.to {
            _ if names_keys || names_state || self.dry_run => Ok(()),
            Some(_) => Err(Problem::invalid(
                "the prefix is empty; omit it to revert all keys of the namespace",
            )),
            None => Err(Problem::invalid(
                "give a key, a revision, or a prefix that is not empty; dry_run shows the latest revision",
            )),
        }
    }
}

#[derive(Serialize)]
enum Reply {
    /// It has the number of keys that a cache evicted during the undo.
    Effects(UndoReply, Option<u64>),
    Preview(UndoPreview),
}

/// Undo a change, or go back to a moment
///
/// Writes the previous entries back atomically, as a new revision. It fails if one of the keys has a
/// later change, except with `keep_newer`, `merge`, or `to`, which discards later changes. Unless it is a dry run, it
/// needs `key`, `glob`, `user`, `revision`, `to`, `unless_changed_since`, or a `prefix` that is not empty. A large undo may outlast `timeout`.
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
    let keys = target(&options.prefix, &options.key)?;
    let mut request = space.undo_of(selection(keys, &options.glob, &options.user)?);
    options.check()?;

    if let Some(revision) = options.revision {
        request = request.revision(revision);
    }
    if let Some(Past(moment)) = options.to {
        request = request.to(moment);
    }
    if let Some(revision) = options.unless_changed_since {
        request = request.unless_changed_since(revision);
    }
    if options.keep_newer {
        request = request.keep_newer();
    }
    if options.merge {
        request = request.merge();
    }

    // The size of the reply is not known in advance, so reserve memory for the largest one.
    let _result = reserve(&account, Purpose::Results, MAX_REPLY).await?;
    let reply = match dry_run {
        false => {
            let evictions = steps.main().count_evictions(&namespace).await;
            Reply::Effects(request.await?, evictions.count().await)
        }
        true => Reply::Preview(request.preview().await?),
    };

    let size = size::encoded(&reply);
    let encode = move || {
        let undone = match &reply {
            Reply::Effects(effects, evicted) => {
                let mut undone = json::Undone::new(&namespace, effects, false);
                undone.evicted = *evicted;
                undone
            }
            Reply::Preview(preview) => json::Undone::of_preview(&namespace, preview),
        };
        Json(undone).into_response()
    };
    let (response, reserved) = response::encode(&account, size, encode).await?;
    Ok(attach(reserved, response))
}
