//! WATCH: makes the next transaction depend on keys.
//!
//! Three checks protect a watched key:
//!
//! 1. A [`Guard`](raftnoded_state::hub::Guard) notices each change from WATCH until the transaction is sent.
//! 2. The leader looks for the changes since then, up to the log entry of the transaction. See [`WatchedRun`].
//! 3. The log entry compares the revision of the key. That shows a key which has expired, but is not removed yet.

use bytes::Bytes;
use common::{
    Error,
    protocol::{Run, RunReply, Since, Step, StepResult, WatchedRun},
    types::{Get, Revision},
};
use raftnoded_base::limits::MAX_WATCHED;
use raftnoded_state::hub::Hub;

use super::{
    context::Context,
    direct,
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

/// Sends a run that has the [comparisons](Watched::comparisons) of the watched keys, and waits for its reply. That has
/// no results if one of the keys has changed.
pub(super) async fn send_run(
    context: &mut Context<'_>,
    run: Run,
    watched: &mut Watched,
) -> Outcome<Result<RunReply, Error>> {
    if watched.is_empty() {
        return Ok(direct::send_run(context, run).await?);
    }

    // Take the revision before asking the guards, so that no change falls between the two checks.
    let service = context.service();
    let since = context.attend(catch_up(service)).await??;
    if watched.has_changed() {
        return Ok(Ok(RunReply {
            results: None,
            revision: since,
        }));
    }

    // Until an upgrade from 0.6 is finished, the leader may lack the second check.
    if !service.has_level(Since::RELEASE_7.level) {
        return Ok(direct::send_run(context, run).await?);
    }
    let backend = context.backend().clone();
    let sent = backend.client.write(WatchedRun { run, since });
    Ok(context.attend(sent).await?)
}

/// Like [`send_run`], but returns the results, or `None` if a comparison does not hold.
pub(super) async fn submit(
    context: &mut Context<'_>,
    run: Run,
    watched: &mut Watched,
) -> Outcome<Option<Vec<StepResult>>> {
    let count = run.steps.len();
    let sent = send_run(context, run, watched).await?;
    direct::results_of(context, count, sent)
}

/// Waits until the guards on this member know all acknowledged changes, and returns the last revision that they know.
/// Like a write, it outlasts an outage.
async fn catch_up(service: &Service) -> Result<Revision, Error> {
    loop {
        match service.current_hub().await {
            Err(error) if error.is_retryable() && error != Error::ShuttingDown => {
                tokio::time::sleep(CHECK_EVERY).await;
            }
            result => return result.map(Hub::published),
        }
    }
}
