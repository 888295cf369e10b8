//! Finds out before a delete what no undo could restore.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error,
    types::{DeletePreview, Irreversible},
};
use tokio::time::timeout;

use super::Invocation;
use crate::output::text::{counted, grouped, quote};

/// The maximum number of keys that a warning names.
const NAMED_KEYS: usize = 3;

/// How long a write waits for its warning. The write itself reports an outage.
const OVERWRITE_CHECK: Duration = Duration::from_millis(500);

/// The keys of a delete.
#[derive(Clone, Copy)]
pub(crate) enum Deleted<'a> {
    Keys(&'a [Bytes]),
    Prefix(&'a Bytes),
}

/// Returns what a delete would remove.
pub(crate) async fn preview(
    namespace: &str,
    deleted: Deleted<'_>,
    client: &Client,
    invocation: &Invocation,
) -> Result<DeletePreview, Error> {
    let prefix = match deleted {
        Deleted::Keys(keys) => {
            return client
                .namespace(namespace)
                .preview_delete(keys.to_vec())
                .await;
        }
        Deleted::Prefix(prefix) => prefix,
    };
    let count = async |client: Client| {
        let space = client.namespace(namespace);
        space.preview_delete_prefix(prefix.clone()).await
    };
    invocation.scan(client, "counting the keys", count).await
}

/// Warns if a delete cannot be undone. Returns the preview, unless it has failed or `--quiet` needs none.
///
/// # Errors
/// Only those that the delete would have after a second timeout. A failed preview must not prevent a delete.
pub(crate) async fn warn(
    namespace: &str,
    deleted: Deleted<'_>,
    client: &Client,
    invocation: &Invocation,
) -> Result<Option<DeletePreview>, Error> {
    if invocation.output.is_quiet() {
        return Ok(None);
    }
    let preview = match preview(namespace, deleted, client, invocation).await {
        Ok(preview) => preview,
        Err(
            error @ (Error::NoLeader { .. } | Error::Unreachable { .. } | Error::Locked { .. }),
        ) => return Err(error),
        Err(_) => return Ok(None),
    };
    if let Some(reason) = reason(&preview) {
        let keys = counted(preview.keys, "key");
        let extent = if is_total(&preview) {
            ""
        } else {
            " completely"
        };
        invocation.output.caution(format!(
            "deleting {keys} in namespace {namespace:?} cannot be undone{extent}: {reason}"
        ));
    }
    Ok(Some(preview))
}

/// Warns if a write would replace a collection or a Bloom filter for good. The user may not know what the key has.
///
/// The check is another request, so only a terminal gets it. A script would send twice as many.
pub(crate) async fn warn_of_overwrite(
    namespace: &str,
    key: &Bytes,
    client: &Client,
    invocation: &Invocation,
) {
    if invocation.output.is_quiet() || !io::stderr().is_terminal() {
        return;
    }

    // A put loses the same data as a delete of the key, so the preview of a delete answers the question.
    let space = client.namespace(namespace);
    let preview = timeout(OVERWRITE_CHECK, space.preview_delete(vec![key.clone()]));
    if let Ok(Ok(preview)) = preview.await
        && preview.not_kept > 0
    {
        invocation.output.caution(format!(
            "key {} has a collection or a Bloom filter, and no undo can bring it back once it is replaced",
            quote(key)
        ));
    }
}

/// Whether an undo could restore none of the keys.
pub(crate) fn is_total(preview: &DeletePreview) -> bool {
    preview.keys > 0 && (preview.irreversible.is_some() || preview.not_kept == preview.keys)
}

/// Returns why an undo could not restore all keys. The clause follows the name of the namespace.
pub(crate) fn reason(preview: &DeletePreview) -> Option<String> {
    match preview.irreversible {
        _ if preview.keys == 0 => None,
        Some(Irreversible::NoHistory) => Some("it keeps no history".to_owned()),
        Some(_) => Some("memory or disk space is too low to keep the values, so the history also loses its earlier changes".to_owned()),
        None if preview.not_kept == 0 => None,
        None => {
            let named: Vec<_> = preview
                .not_kept_keys
                .iter()
                .take(NAMED_KEYS)
                .map(quote)
                .collect();
            let more = match preview.not_kept.saturating_sub(named.len() as u64) {
                0 => String::new(),
                more => format!(" and {} more", grouped(more)),
            };
            Some(format!(
                "the history cannot keep its collections or Bloom filters now, such as {}{more}",
                named.join(", ")
            ))
        }
    }
}
