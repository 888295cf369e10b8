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
use common::{
    Error,
    protocol::{Step, StepResult},
    types::{Get, Revision},
};
use raftnoded_base::limits::MAX_WATCHED;

use super::{
    context::Context,
    limits::CHECK_EVERY,
    outcome::Outcome,
    watched::{Watched, comparison_size},
};
use crate::{
    redis::{commands::Steps, reply::Reply},
    service::Service,
};

/// The number of keys to look up at once. They fit in a request of the pipeline.
const LOOKUPS: usize = 60;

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

    let revisions = revisions_of(context, &namespace, &keys).await?;
    let watched = &mut context.session.watched;
    for ((guard, key), revision) in guarded.into_iter().zip(revisions) {
        watched.insert(&namespace, key, revision, guard);
    }

    context.hold_session();
    Ok(Reply::OK)
}

/// Returns the revision of each key, or 0 if it is missing. It keeps no value.
async fn revisions_of(
    context: &mut Context<'_>,
    namespace: &str,
    keys: &[Bytes],
) -> Outcome<Vec<Revision>> {
    let backend = context.backend().clone();
    let mut revisions = Vec::with_capacity(keys.len());
    while revisions.len() < keys.len() {
        let next = keys[revisions.len()..].iter().take(LOOKUPS);
        let mut steps = Steps::default();
        steps.add(namespace, &context.session.bounds, |steps| {
            steps.extend(next.map(|key| Step::Get(Get::new(namespace, key.clone()))));
            Ok(())
        })?;

        context.link.room().await?;
        let (bytes, limited_by) = (steps.size(0..steps.len()), context.link.usage.limited_by());
        let results = backend.pipeline.run(steps.into_vec(), bytes, limited_by);
        let results = context.attend(results).await??;

        revisions.extend(results.into_iter().map(|result| match result {
            StepResult::Entry(Some(entry)) => entry.revision,
            _ => 0,
        }));
    }
    Ok(revisions)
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
