//! `/v1/locks`: locks, which are leases in a queue.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use common::{
    Client,
    Error,
    ErrorCode,
    Rejection,
    client::Contender,
    // utoipa takes a type with the name `Value` for any JSON.
    json::{self, Value as EntryValue},
    types::{Condition, Consistency, Delete, LeaseId, Revision},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout_at;
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway,
    error::Problem,
    openapi::IdempotencyKey,
    request::{
        CommonOptions, KeyPath, LeaseTtl, NoOptions, Read, Steps, Timeout, Ttl, Value, Write,
    },
};
use crate::service::{Stay, budget::size::JSON_GROWTH};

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

/// The state of a lock or an election.
#[derive(Serialize, ToSchema)]
struct LockState<'a> {
    /// Whether it has a holder.
    held: bool,
    /// That holder.
    #[serde(flatten)]
    holder: Option<Holder<'a>>,
}

/// The holder of a lock, or the leader of an election.
#[derive(Serialize, ToSchema)]
struct Holder<'a> {
    /// Its fencing token.
    token: json::Id,
    /// The value that it has published.
    #[serde(flatten)]
    value: EntryValue<'a>,
}

/// Show the holder of a lock, or the leader of an election
#[utoipa::path(
    get,
    path = "/v1/locks/{namespace}/{key}",
    tag = "locks",
    params(KeyPath, CommonOptions),
    responses((status = 200, description = "The holder, if there is one", body = LockState))
)]
pub(super) async fn holder(
    KeyPath { namespace, key }: KeyPath,
    read: Read<NoOptions>,
) -> Result<Response, Problem> {
    if read.consistency != Consistency::Linearizable {
        return Err(Problem::invalid(
            "a stale read could name a former holder; omit consistency and max_age",
        ));
    }
    let space = read.client.namespace(namespace);
    let found = read.fetch(JSON_GROWTH, || space.holder(&key)).await?;
    read.encode(found, |entry| {
        let holder = entry.as_ref().map(|entry| Holder {
            token: entry.create_revision.into(),
            value: EntryValue::new(&entry.value),
        });
        let held = holder.is_some();
        Ok(Json(LockState { held, holder }).into_response())
    })
    .await
}

/// Acquire a lock
///
/// The body is a value that others can read, such as the name of the holder. With an
/// `Idempotency-Key`, a retry continues in the same place of the queue, or gets the first response.
/// Without one, it may wait for the lock of the first attempt to expire.
#[utoipa::path(
    post,
    path = "/v1/locks/{namespace}/{key}",
    tag = "locks",
    params(KeyPath, LockOptions, CommonOptions, IdempotencyKey),
    request_body(content_type = "application/octet-stream"),
    responses((status = 200, description = "You hold the lock", body = Lock))
)]
pub(super) async fn acquire(
    State(gateway): State<Arc<Gateway>>,
    path: KeyPath,
    write: Write<LockOptions>,
    value: Value,
) -> Result<Json<Lock>, Problem> {
    let contending = Box::pin(contend(path, write, value));
    let waited = gateway
        .service
        .fitness()
        .wait(Stay::until(None), contending)
        .await;
    waited.map_err(Error::from)?
}

async fn contend(
    KeyPath { namespace, key }: KeyPath,
    Write { options, steps }: Write<LockOptions>,
    Value(value, reservation): Value,
) -> Result<Json<Lock>, Problem> {
    let wait = options.wait.map_or(Duration::ZERO, |wait| wait.0);
    let lock = steps.client.namespace(&namespace).lock(key.clone());
    let lock = lock.value(value).ttl(options.ttl.0);
    let contender = match steps.has_key() {
        true => {
            lock.enqueue_once(steps.other("lease", 0), steps.main())
                .await?
        }
        false => lock.enqueue().await?,
    };
    drop(reservation);
    let abandoned = (!steps.has_key()).then(|| steps.client.clone());
    let mut release = ReleaseOnDrop(abandoned, contender.lease());
    let outcome = match try_to_hold(&steps, &contender, Instant::now() + wait).await {
        Ok(true) => Outcome::Held,
        Ok(false) => Outcome::Busy,
        Err(error) if error.code() == ErrorCode::LeaseNotFound => Outcome::Lost,
        Err(error) => return Err(error.into()),
    };
    let outcome = outcome.settle(&steps, &namespace, &contender).await?;
    release.0 = (outcome != Outcome::Held).then_some(steps.client);
    let id = contender.lease();
    match outcome {
        Outcome::Held => Ok(Json(Lock {
            lease: id.into(),
            token: contender.token().into(),
        })),
        Outcome::Busy => Err(Problem::locked(&namespace, &key)),
        Outcome::Lost => Err(Error::from(Rejection::LeaseNotFound { id }).into()),
    }
}

/// Waits until a contender is the first in the queue; false if it is not before `deadline`.
async fn try_to_hold(
    steps: &Steps,
    contender: &Contender,
    deadline: Instant,
) -> Result<bool, Error> {
    let keep_alive = || steps.client.keep_alive_lease(contender.lease());
    loop {
        let attempt = async {
            if contender.is_held().await? {
                return Ok(true);
            }
            if steps.has_key() && Instant::now() < deadline {
                // The lease may be from an earlier attempt.
                keep_alive().await?;
            }
            let held = timeout_at(deadline.into(), contender.held()).await;
            held.map_or(Ok(false), |held| held.map(|()| true))
        };
        match attempt.await {
            // From now on, the caller keeps the lease alive: it gets the full TTL.
            Ok(true) => return keep_alive().await.map(|_| true),
            Err(error) if error.is_retryable() && Instant::now() < deadline => {}
            result => return result,
        }
    }
}

/// How a request for a lock ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Held = 0,
    Busy = 1,
    /// The lease ended first.
    Lost = 2,
}

impl Outcome {
    /// Returns the outcome of the attempt that finished first, among those with this `Idempotency-Key`.
    ///
    /// Each outcome has a command whose condition never holds, and all have the same tag. The cluster accepts only the
    /// command that used the tag first.
    async fn settle(
        self,
        steps: &Steps,
        namespace: &str,
        contender: &Contender,
    ) -> Result<Self, Error> {
        if !steps.has_key() {
            return Ok(self);
        }
        let client = steps.other("outcome", contender.lease());
        let others = [Self::Held, Self::Busy, Self::Lost].into_iter();
        for outcome in [self].into_iter().chain(others.filter(|it| *it != self)) {
            let record = Delete {
                condition: Some(Condition::Revision(Revision::MAX - outcome as u64)),
                ..Delete::new(namespace, vec![contender.key().clone()])
            };
            match client.write(record).await {
                Err(Error::Rejected(Rejection::TagReused)) => {}
                Ok(_)
                | Err(Error::Rejected(
                    Rejection::ConditionFailed { .. } | Rejection::NamespaceNotFound { .. },
                )) => return Ok(outcome),
                Err(error) => return Err(error),
            }
        }
        Err(Rejection::TagReused.into())
    }
}

/// Gives up a place in the queue if the request fails or its client hangs up. Without a client, the place
/// stays: for its holder, or for a retry.
struct ReleaseOnDrop(Option<Client>, LeaseId);

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        if let Some(client) = self.0.take() {
            let revoke = client.revoke_lease(self.1);
            common::task::spawn(async move {
                if let Err(error) = revoke.await {
                    tracing::debug!(%error, "a lock that nobody waits for expires with its lease");
                }
            });
        }
    }
}
