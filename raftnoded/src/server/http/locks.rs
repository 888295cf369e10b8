//! `/v1/locks`: locks, which are leases in a queue.

use std::time::{Duration, Instant};

use axum::{Json, http::Uri};
use common::{Error, client::Contender, json};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    error::Problem,
    request::{KeyPath, LeaseTtl, Sender, TIMEOUT, Timeout, Ttl, Value, query},
};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LockOptions {
    /// How long the lock lasts without being kept alive: at least 1 s.
    #[param(value_type = LeaseTtl)]
    ttl: Ttl,
    /// How long to wait for the lock: not at all by default, at most `60s`.
    #[param(value_type = Option<Timeout>)]
    wait: Option<Timeout>,
}

/// An acquired lock.
#[derive(Serialize, ToSchema)]
pub(super) struct Lock {
    /// The lease of the lock. Keep it alive while you use the lock, and revoke it to release the
    /// lock.
    lease: json::Id,
    /// The fencing token: each holder has a greater one than all holders before.
    token: json::Id,
}

/// Acquire a lock
///
/// The body is a value that others can read, such as the name of the holder. A retry may wait for
/// the lock of the first attempt to expire.
#[utoipa::path(
    post,
    path = "/v1/locks/{namespace}/{key}",
    tag = "locks",
    params(KeyPath, LockOptions),
    request_body(content_type = "application/octet-stream"),
    responses((status = 200, description = "You hold the lock", body = Lock))
)]
pub(super) async fn acquire(
    Sender(client): Sender,
    KeyPath { namespace, key }: KeyPath,
    uri: Uri,
    Value(value): Value,
) -> Result<Json<Lock>, Problem> {
    let options: LockOptions = query::parse(uri.query())?;
    let wait = options.wait.map_or(Duration::ZERO, |wait| wait.0);
    let locked = Problem::locked(&namespace, &key);
    let client = client.with_timeout(TIMEOUT);
    let lock = client.namespace(namespace).lock(key);
    let place = lock.value(value).ttl(options.ttl.0).enqueue().await?;
    let mut place = QueuePlace(Some(place));
    if !place.leads(Instant::now() + wait).await? {
        return Err(locked);
    }
    let Some(contender) = place.0.take() else {
        return Err(locked);
    };
    let lock = Lock {
        lease: contender.lease().into(),
        token: contender.token().into(),
    };
    // From now on, the caller keeps the lease alive: it gets the full TTL.
    drop(contender);
    client.keep_alive_lease(lock.lease.0).await?;
    Ok(Json(lock))
}

/// A place in the queue for a lock. It is released if the request fails or its client hangs up.
struct QueuePlace(Option<Contender>);

impl QueuePlace {
    /// Waits until the place is the first in the queue; false if it is not before `deadline`.
    async fn leads(&self, deadline: Instant) -> Result<bool, Error> {
        let Some(contender) = &self.0 else {
            return Ok(false);
        };
        loop {
            let result = match contender.holder().await {
                Ok(holder) if holder.key == *contender.key() => return Ok(true),
                Ok(_) => match tokio::time::timeout_at(deadline.into(), contender.held()).await {
                    Ok(result) => result,
                    Err(_) => return Ok(false),
                },
                Err(error) => Err(error),
            };
            match result {
                Ok(()) => return Ok(true),
                Err(error) if error.is_retryable() && Instant::now() < deadline => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        if let Some(contender) = self.0.take() {
            tokio::spawn(async move {
                if let Err(error) = contender.release().await {
                    tracing::debug!(%error, "a lock that nobody waits for expires with its lease");
                }
            });
        }
    }
}
