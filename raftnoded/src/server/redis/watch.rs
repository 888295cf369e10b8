//! WATCH: makes the next transaction depend on keys.
//!
//! Two checks protect a watched key. The log entry compares its revision. Just before the entry is sent, a
//! [`Guard`](raftnoded_state::hub::Guard) tells about the changes that leave the same revision: a new expiry, and a key
//! that was created and deleted again.
//!
//! # Caveats
//!
//! A change of that kind is missed if it is committed while the entry is on its way to the log.

use bytes::Bytes;
use common::Error;
use raftnoded_base::limits::MAX_WATCHED;

use super::{
    context::Context,
    limits::CHECK_EVERY,
    metadata::look_up,
    outcome::Outcome,
    watched::{Watched, comparison_size},
};
use crate::{
    redis::reply::Reply,
    service::{Service, budget::Use},
};

/// Runs WATCH for distinct keys.
pub(super) async fn watch(context: &mut Context<'_>, mut keys: Vec<Bytes>) -> Outcome<Reply> {
    let namespace = context.session.settings.namespace.clone();
    let watched = &context.session.watched;
    keys.retain(|key| !watched.contains(&namespace, key));

    let sizes = keys.iter().map(|key| comparison_size(&namespace, key));
    let bytes = watched.bytes() + sizes.sum::<usize>();
    let limit = context.session.bounds.max_request_bytes();
    if watched.len() + keys.len() > MAX_WATCHED || bytes > limit {
        return Err(Reply::error(format!(
            "a connection watches at most {MAX_WATCHED} keys with {limit} bytes; use UNWATCH or \
             EXEC first"
        ))
        .into());
    }

    // Catch up before guarding the keys. A member that lags would take earlier changes for new ones.
    let service = context.service();
    let hub = context.attend(service.current_hub()).await??;
    let mut guarded = Vec::with_capacity(keys.len());
    for key in &keys {
        // Copy the key, because a slice of the request would keep its whole buffer.
        let key = Bytes::copy_from_slice(key);
        guarded.push((hub.guard(&namespace, key.clone()), key));
        context.link.usage.pace().await;
    }

    let backend = context.backend().clone();
    let found = look_up(context, &backend, &namespace, &keys).await?;
    let watched = &mut context.session.watched;
    for ((guard, key), found) in guarded.into_iter().zip(found) {
        let revision = found.map_or(0, |found| found.revision);
        watched.insert(&namespace, key, revision, guard);
    }

    context
        .link
        .usage
        .hold(Use::Session, context.session.memory());
    Ok(Reply::OK)
}

/// Returns whether a guard has noticed an acknowledged change.
pub(super) async fn has_changed(context: &mut Context<'_>, watched: &mut Watched) -> Outcome<bool> {
    if watched.is_empty() {
        return Ok(false);
    }

    context.attend(catch_up(context.service())).await??;
    Ok(watched.has_changed())
}

/// Waits until the guards on this member know all acknowledged changes. Like a write, it outlasts an outage.
async fn catch_up(service: &Service) -> Result<(), Error> {
    loop {
        match service.current_hub().await {
            Err(error) if error.is_retryable() && error != Error::ShuttingDown => {
                tokio::time::sleep(CHECK_EVERY).await;
            }
            result => return result.map(drop),
        }
    }
}
