//! Folders: where a prefix must end, and the hint for a folder that was given as a key.
//!
//! Some commands take a prefix after the namespace, and others a key, so people mix them up. The cluster checks the
//! lookups like any read, so a hint names only a key that the user may see.

use std::time::Duration;

use bytes::Bytes;
use common::Client;

use crate::output::{Failure, Hint, command, error::argument, hint, shell::option, text::quote};

/// A hint must not hold back a command for longer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a command can do with a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Takes {
    /// Nothing: it needs a key.
    Key,
    /// It has `--prefix`, and also finds keys that are deleted.
    PastPrefix,
}

/// Whether a byte ends the name of a folder.
pub(crate) fn is_separator(byte: &u8) -> bool {
    matches!(byte, b'/' | b':')
}

/// Whether a key ends like a folder.
pub(crate) fn is_named_like(key: &[u8]) -> bool {
    key.last().is_some_and(is_separator)
}

/// Whether a prefix is empty or ends between two words. Any other prefix also matches its neighbours, as `app` does `apple`.
pub(crate) fn ends_with_separator(prefix: &[u8]) -> bool {
    prefix.last().is_none_or(u8::is_ascii_punctuation)
}

/// Refuses a prefix that ends within a word.
pub(crate) fn check_prefix(prefix: &[u8]) -> Result<(), Failure> {
    if ends_with_separator(prefix) {
        return Ok(());
    }
    let separator = prefix.iter().copied().rfind(is_separator).unwrap_or(b'/');
    Err(Failure::usage(
        "the prefix must end with a separator, or it would also match its neighbours",
        format!("use{}", option("prefix", [prefix, &[separator]].concat())),
    ))
}

/// Returns a name with its separator, if that is a folder with keys.
pub(crate) async fn named_by(namespace: &str, name: &[u8], client: &Client) -> Option<Bytes> {
    for separator in [b"/", b":"] {
        let folder = Bytes::from([name, separator].concat());
        let found = first(namespace, &folder, Takes::Key, client).await;
        if found.is_some() {
            return Some(folder);
        }
    }
    None
}

/// Returns the folder with keys that a missing key names, with or without its separator.
pub(crate) async fn instead_of(namespace: &str, key: &Bytes, client: &Client) -> Option<Bytes> {
    let find = async {
        let first = first(namespace, key, Takes::Key, client).await?;
        if first == key {
            None
        } else if is_named_like(key) {
            Some(key.clone())
        } else {
            named_by(namespace, key, client).await
        }
    };
    tokio::time::timeout(TIMEOUT, find).await.ok()?
}

/// Returns a hint if a key is missing, and other keys begin with it.
pub(crate) async fn hint(
    namespace: &str,
    key: &Bytes,
    takes: Takes,
    client: &Client,
) -> Option<Hint> {
    let first = tokio::time::timeout(TIMEOUT, first(namespace, key, takes, client));
    let first = first.await.ok()??;
    let next = first.get(key.len())?;
    // The prefix `app` would also select `apple`.
    let prefix = first.get(..key.len() + usize::from(is_separator(next)))?;
    let (name, shown) = (argument(namespace, "NS"), argument(prefix, "PREFIX"));
    let advice = match takes {
        Takes::Key => hint![command(format!("ls {name} {shown}")), " lists them"],
        Takes::PastPrefix => format!("use{} instead of the key", option("prefix", prefix)).into(),
    };
    let (key, first) = (quote(key), quote(&first));
    let finding = format!("{key} is only the prefix of other keys, such as {first}; ");
    Some(hint![finding, advice])
}

/// Returns a key with a prefix. That is the prefix itself, if it exists as a key.
async fn first(namespace: &str, prefix: &Bytes, takes: Takes, client: &Client) -> Option<Bytes> {
    if prefix.is_empty() {
        return None;
    }
    let space = client.namespace(namespace);
    let list = space
        .list(prefix.clone())
        .keys_only()
        .limit(1)
        .unpinned()
        .stale();
    let entries = list.await.ok()?.entries;
    match entries.into_iter().next() {
        None if takes == Takes::PastPrefix => {
            let history = space.history(prefix.clone());
            let change = history.limit(1).await.ok()?.changes.pop()?;
            Some(change.event.key)
        }
        entry => entry.map(|entry| entry.key),
    }
}

/// Creates the failure for a missing key.
pub(crate) async fn not_found(namespace: &str, key: &Bytes, client: &Client) -> Failure {
    let hint = hint(namespace, key, Takes::Key, client).await;
    Failure::key_not_found(namespace, key).with_hint(hint.unwrap_or_default())
}
