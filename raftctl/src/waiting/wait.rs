//! Waits until a key exists.
//!
//! The watch starts with the current key, so no write can fall between a read and the start of the watch.

use std::time::Duration;

use common::{
    Client, Error, Rejection,
    client::{Start, WatchItem},
    types::{Consistency, Get, GetReply, WatchTarget},
};
use tokio::time::timeout;

use super::follow::{Follow, trigger};
use crate::output::{
    Failure, Output,
    text::{exact, quote},
};

/// Returns a key as soon as it exists, or `None` after `limit`. Its namespace may be created later, too.
///
/// # Errors
/// If the watch cannot start, or the key cannot be read. An outage in between only delays the result.
pub(crate) async fn for_key(
    get: &Get,
    limit: Duration,
    client: &Client,
    output: &Output,
) -> Result<Option<GetReply>, Failure> {
    let target = WatchTarget::Key(get.key.clone());
    let watch = trigger(client, &get.namespace, target, Start::Initial);
    let mut follow = Follow::new(watch, output);

    // The watch only says when to look. It has no values, so each report is followed by a read.
    let found = async {
        loop {
            match follow.next().await? {
                WatchItem::Ready => output.note(format!(
                    "waiting up to {} for key {} in namespace {:?}",
                    exact(limit),
                    quote(&get.key),
                    get.namespace
                )),
                WatchItem::Resync => {}
                WatchItem::Entry(_) | WatchItem::Event(_) => {
                    if let Some(reply) = existing(get, client).await? {
                        return Ok(reply);
                    }
                }
            }
        }
    };

    timeout(limit, found).await.ok().transpose()
}

/// Reads a key that has changed. It may be gone again.
async fn existing(get: &Get, client: &Client) -> Result<Option<GetReply>, Error> {
    let read = client.get_or_describe(get, None, Consistency::Linearizable);
    match read.await {
        Ok(reply) => Ok(reply.entry.is_some().then_some(reply)),
        Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(None),
        Err(error) => Err(error),
    }
}
