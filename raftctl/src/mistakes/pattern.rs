//! Refuses a pattern such as `user:*`, and a folder in the place of a key.
//!
//! Commands take names literally, so such a name would match nothing, and the command would still succeed. But a key may
//! have a `*` or end in `/`, so the stored keys decide what a name means.

use std::{future::ready, pin::pin};

use bytes::Bytes;
use common::{
    Client, Error, Rejection, glob,
    types::{Consistency, Moment, WatchTarget},
};
use futures::TryStreamExt;

use super::folder;
use crate::output::{
    Failure, command, hint,
    shell::{option, subcommand},
    text::quote,
};

/// The state that a command reads.
pub(crate) type State = (Option<Moment>, Consistency);

/// The state that a write changes.
pub(crate) const CURRENT: State = (None, Consistency::Linearizable);

/// The number of keys in one read. Most searches end at the first key.
const PAGE: u32 = 1000;

/// Fails if a name matches no key literally, but does match keys as a pattern or a folder. An ordinary name costs no read.
pub(crate) async fn check(
    namespace: &str,
    target: WatchTarget,
    (moment, consistency): State,
    client: &Client,
) -> Result<(), Failure> {
    let (name, is_key) = (target.prefix(), matches!(target, WatchTarget::Key(_)));

    // The other meaning: keys that begin with `stem`, and whose rest matches `pattern`.
    let is_folder = is_key && folder::is_named_like(name);
    let (length, mistake) = match name.iter().position(|byte| *byte == b'*') {
        Some(star) => (star, "* is not a wildcard"),
        None if is_folder => (name.len(), "a folder is no key"),
        None => return Ok(()),
    };
    let (stem, mut pattern) = (name.slice(..length), name[length..].to_vec());
    if is_folder || !is_key {
        pattern.push(b'*');
    }

    let first = async |prefix: &Bytes, pattern: &[u8]| {
        let mut list = client.namespace(namespace).list(prefix.clone());
        if let Some(moment) = moment {
            list = list.at(moment);
        }
        let list = list.consistency(consistency).keys_only().unpinned();
        let mut steps = usize::MAX;
        let mut matching = pin!(list.limit(PAGE).entries().try_filter(|entry| {
            ready(glob::matches(pattern, &entry.key[prefix.len()..], &mut steps) == Some(true))
        }));
        match matching.try_next().await {
            // The command itself decides what these mean.
            Err(Error::Forbidden { .. } | Error::Rejected(Rejection::NamespaceNotFound { .. })) => {
                Ok(None)
            }
            found => found.map(|entry| entry.map(|entry| entry.key)),
        }
    };

    // A key sorts before all others that begin with it.
    let literal = first(name, b"*").await?;
    if literal.is_some_and(|key| target.includes(&key)) {
        return Ok(());
    }
    let Some(meant) = first(&stem, &pattern).await? else {
        return Ok(());
    };

    let (name, meant) = (quote(name), quote(meant));
    let message = format!("{mistake}, so {name} does not match {meant}");
    let list = subcommand("ls", &[namespace.as_bytes()], &option("prefix", stem));
    let hint = hint![command(list), " lists keys by their prefix"];
    Err(Failure::usage(message, hint).unchanged())
}
