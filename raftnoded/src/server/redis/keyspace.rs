//! Commands about whole databases, other than the [listings](super::listing) of their keys.

use bytes::Bytes;
use common::{
    Error,
    protocol::{Payload, Query, SetNotifications, Step},
    types::{Consistency, Count, Delete, ListNamespaces},
};

use super::{
    commands::{self, Sections},
    context::Context,
    lines::Lines,
    outcome::{Outcome, existing},
};
use crate::{redis::reply::Reply, server::MAX_TIMEOUT};

/// The most memory that a page of a listing needs.
pub(super) const PAGE_BYTES: usize = 2 << 20;

/// Runs a query that may pass over millions of expired or deleted keys, or wait for other scans. A Redis client
/// cannot ask for more time, so the query gets it unless the cluster is stalled.
pub(super) async fn read_long<Q: Payload<Query> + Clone>(
    context: &mut Context<'_>,
    query: Q,
) -> Outcome<Option<Q::Reply>> {
    let client = context.backend().client.clone();
    let first = client.read(query.clone(), Consistency::Linearizable);
    let result = match context.attend(first).await? {
        Err(Error::DeadlineExceeded { .. }) if !context.service().is_stalled() => {
            let client = client.with_timeout(MAX_TIMEOUT);
            // Boxed to keep the connection's future small.
            Box::pin(context.attend(client.read(query, Consistency::Linearizable))).await?
        }
        result => result,
    };
    Ok(existing(result)?)
}

/// Runs DBSIZE.
pub(super) async fn count(context: &mut Context<'_>) -> Outcome<Reply> {
    let count = Count {
        namespace: context.session.settings.namespace.clone(),
        prefix: Bytes::new(),
    };
    let count = read_long(context, count)
        .await?
        .map_or(0, |counted| counted.count);
    Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// Runs FLUSHDB or FLUSHALL.
pub(super) async fn flush(context: &mut Context<'_>, namespaces: Vec<String>) -> Outcome<Reply> {
    // A user who may not empty all of them empties none. The empty key stands for all keys.
    let all = |name: &String| Step::Delete(Delete::new(name, vec![Bytes::new()]));
    let steps: Vec<_> = namespaces.iter().map(all).collect();
    let service = context.service();
    service.check_steps(context.sender(), &steps).await?;

    let mut emptied = Vec::new();
    for name in &namespaces {
        let space = context.backend().client.namespace(name);
        let deleted = context
            .attend(space.delete_prefix("").into_future())
            .await?;
        let deleted = existing(deleted).map_err(|error| partly_flushed(&error, &emptied))?;
        emptied.extend(deleted.map(|_| name.as_str()));
    }
    Ok(Reply::OK)
}

/// Runs INFO.
pub(super) async fn info(
    context: &mut Context<'_>,
    lines: &Lines,
    sections: Sections,
) -> Outcome<Reply> {
    let mut namespaces = Vec::new();
    // A Sentinel must answer without a leader.
    if sections.has("Keyspace") && !context.session.role.is_sentinel() {
        let _reserved = context.reserve(PAGE_BYTES).await?;
        namespaces = read_long(context, ListNamespaces)
            .await?
            .unwrap_or_default();
    } else if sections.has("Replication") && context.session.role.uses_data() {
        // StackExchange.Redis goes on writing to a former master for as long as that confirms its role.
        context.await_leader().await?;
    }
    if sections.has("Replication") {
        context.session.asker().update_role().await;
    }

    let blocked = lines.blocked();
    let text = commands::info(&context.session, &sections, &namespaces, blocked)?;
    Ok(Reply::text(text))
}

/// Runs CONFIG SET for keyspace notifications.
pub(super) async fn set_notifications(
    context: &mut Context<'_>,
    set: SetNotifications,
) -> Outcome<Reply> {
    let backend = context.backend().clone();
    context.attend(backend.client.write(set)).await??;

    // CONFIG GET reads the state of this member, so wait until that has the change.
    let _ = context.attend(context.service().current_hub()).await?;
    Ok(Reply::OK)
}

/// Returns the error for a namespace that was not emptied, after the others in `emptied` were.
fn partly_flushed(error: &Error, emptied: &[&str]) -> Reply {
    if emptied.is_empty() {
        return error.into();
    }
    let done = format!(
        "these namespaces were already emptied: {}",
        emptied.join(", ")
    );
    Reply::after(error, &done)
}
