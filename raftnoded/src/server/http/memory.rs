//! Limits the memory of large bodies, however many clients send or receive them.
//!
//! A request reserves memory before it reads or encodes a large body, and waits for its turn. Small bodies
//! need no reservation, so they never wait. If others wait, a client that is slow to send or to receive
//! loses its connection.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::FromRequestParts,
    http::request::Parts,
    response::Response,
};
use bytes::Bytes;
use common::Error;
use hyper::body::{Frame, SizeHint};
use serde::Serialize;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::error::Problem;
use crate::service::budget::Budget;

/// A body of at most this size needs no reservation.
pub(super) const SMALL: usize = 16 * 1024;

/// The most that a connection buffers in each direction, and that is parsed or encoded without a pause.
pub(super) const BUFFER: usize = 64 * 1024;

/// How much larger a value can be in JSON: a control character becomes `\u0000`.
pub(super) const JSON_GROWTH: usize = 6;

/// How long a request waits for memory, if it can still be refused.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// How long a client may take for a body while others wait for its memory.
const MAX_TRANSFER: Duration = Duration::from_secs(10);

/// How often to check whether others wait.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The purpose of memory. Each has its own limit, and a request reserves them in this order, so there is no
/// deadlock.
#[derive(Clone, Copy)]
pub(super) enum Pool {
    /// Bodies of requests.
    Uploads,
    /// Values that transactions may return, and the keys of undos. Most reserve far more than they use.
    Results,
    /// Bodies of responses.
    Replies,
}

impl Pool {
    fn size(self) -> u32 {
        match self {
            Self::Uploads => 32 << 20,
            Self::Results => 128 << 20,
            Self::Replies => 64 << 20,
        }
    }

    /// A larger body takes the whole pool.
    fn permits(self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.size())
    }
}

/// The memory and the threads of all connections.
pub(super) struct Memory {
    pools: [Arc<Semaphore>; 3],
    budget: Arc<Budget>,
}

impl Memory {
    pub(super) fn new(budget: &Arc<Budget>) -> Arc<Self> {
        let pools = [Pool::Uploads, Pool::Results, Pool::Replies];
        Arc::new(Self {
            // With one byte to spare, a pool is empty only if a request waits.
            pools: pools.map(|pool| Arc::new(Semaphore::new(pool.size() as usize + 1))),
            budget: Arc::clone(budget),
        })
    }
}

/// The access of one connection to the [`Memory`].
#[derive(Clone)]
pub(super) struct Account {
    memory: Arc<Memory>,
    evicted: Arc<CancellationToken>,
}

impl<S: Sync> FromRequestParts<S> for Account {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let account = parts.extensions.get().cloned();
        account.ok_or_else(|| Problem::internal("the request has no connection"))
    }
}

impl Account {
    pub(super) fn new(memory: &Arc<Memory>) -> Self {
        Self {
            memory: Arc::clone(memory),
            evicted: Arc::default(),
        }
    }

    /// Waits until the connection must be closed, because its client is too slow.
    pub(super) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    fn free(&self, pool: Pool) -> Arc<Semaphore> {
        Arc::clone(&self.memory.pools[pool as usize])
    }

    fn reservation(&self, permit: OwnedSemaphorePermit) -> Reservation {
        Reservation {
            held: Some((permit, Arc::clone(&self.evicted))),
            timer: None,
        }
    }

    async fn wait(&self, pool: Pool, bytes: usize) -> Reservation {
        let permit = self.free(pool).acquire_many_owned(pool.permits(bytes));
        // Nothing closes the semaphore.
        (permit.await).map_or_else(|_| Reservation::default(), |it| self.reservation(it))
    }

    /// Reserves memory for a request that has not changed anything yet.
    pub(super) async fn reserve(&self, pool: Pool, bytes: usize) -> Result<Reservation, Problem> {
        let reserved = timeout(MAX_WAIT, self.wait(pool, bytes)).await;
        reserved.map_err(|_| Problem::overloaded("too many large requests are waiting"))
    }

    /// Reads, and reserves `growth` times the size of the result. If it has to wait, it drops the result and
    /// reads again later.
    pub(super) async fn read<T, F>(
        &self,
        growth: usize,
        read: impl Fn() -> F,
    ) -> Result<(T, Reservation), Problem>
    where
        T: Serialize,
        F: Future<Output = Result<T, Error>>,
    {
        let (pool, found) = (Pool::Replies, read().await?);
        let bytes = match size_of(&found) {
            ..=SMALL => return Ok((found, Reservation::default())),
            size => size * growth,
        };
        if let Ok(permit) = self.free(pool).try_acquire_many_owned(pool.permits(bytes)) {
            return Ok((found, self.reservation(permit)));
        }
        drop(found);
        let reservation = self.reserve(pool, bytes).await?;
        Ok((read().await?, reservation))
    }

    /// Encodes data of this size that cannot be read again. Returns the result and its memory.
    pub(super) async fn encode<T: Send + 'static>(
        &self,
        size: usize,
        encode: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, Reservation), Problem> {
        let reservation = match size {
            ..=SMALL => Reservation::default(),
            _ => self.wait(Pool::Replies, size * JSON_GROWTH).await,
        };
        Ok((self.compute(size, encode).await?, reservation))
    }

    /// Processes `size` bytes: on another thread if that could delay heartbeats.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        size: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        if size <= BUFFER {
            return Ok(work());
        }
        Ok(self.memory.budget.offload(work).await?)
    }
}

/// Returns about how many bytes the keys and values in a reply have.
pub(super) fn size_of(reply: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(reply, postcard::ser_flavors::Size::default()).unwrap_or(0)
}

/// Memory that is free again when this is dropped. The default is none.
#[derive(Default)]
pub(super) struct Reservation {
    /// With the token that closes the connection.
    held: Option<(OwnedSemaphorePermit, Arc<CancellationToken>)>,
    timer: Option<AbortOnDropHandle<()>>,
}

impl Reservation {
    /// Frees all but `bytes`.
    pub(super) fn shrink(&mut self, bytes: usize) {
        if let Some((permit, _)) = &mut self.held {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }

    /// Notes that it depends on the client when the memory is free again.
    pub(super) fn start_transfer(&mut self) {
        let Some((permit, evicted)) = &self.held else {
            return;
        };
        let (free, evicted) = (Arc::clone(permit.semaphore()), Arc::clone(evicted));
        self.timer = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            sleep(MAX_TRANSFER).await;
            // A request that waits takes all that is free.
            while free.available_permits() > 0 {
                sleep(CHECK_EVERY).await;
            }
            evicted.cancel();
        })));
    }

    /// Notes that the client has done its part.
    pub(super) fn end_transfer(&mut self) {
        self.timer = None;
    }

    /// Keeps the memory until the response is sent.
    pub(super) fn attach(mut self, response: Response) -> Response {
        if let Some(size) = response.body().size_hint().exact() {
            match usize::try_from(size).unwrap_or(usize::MAX) {
                ..=SMALL => return response,
                size => self.shrink(size),
            }
        }
        self.start_transfer();
        response.map(|body| {
            Body::new(Sliced {
                body,
                rest: Bytes::new(),
                _reservation: self,
            })
        })
    }
}

/// A body in slices. hyper copies each frame to a buffer that never shrinks.
struct Sliced {
    body: Body,
    rest: Bytes,
    _reservation: Reservation,
}

impl HttpBody for Sliced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) if frame.is_data() => {
                    self.rest = frame.into_data().unwrap_or_default();
                }
                other => return Poll::Ready(other),
            }
        }
        // An empty slice would keep the whole frame in memory.
        let slice = match self.rest.len() {
            ..=BUFFER => std::mem::take(&mut self.rest),
            _ => self.rest.split_to(BUFFER),
        };
        Poll::Ready(Some(Ok(Frame::data(slice))))
    }

    fn size_hint(&self) -> SizeHint {
        let size = self.body.size_hint().exact();
        size.map_or_else(SizeHint::new, |size| {
            SizeHint::with_exact(size + self.rest.len() as u64)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::response::IntoResponse;
    use http_body_util::BodyExt;

    use super::*;

    const LARGE: usize = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_is_evicted_only_if_others_wait() {
        let memory = Memory::new(&Arc::new(Budget::new(crate::process::memory::Pools::SMALL)));
        let (slow, other) = (Account::new(&memory), Account::new(&memory));
        let mut reservation = slow.reserve(Pool::Uploads, usize::MAX).await.unwrap();
        reservation.start_transfer();
        assert!(timeout(10 * MAX_TRANSFER, slow.evicted()).await.is_err());
        let (all, ()) = tokio::join!(other.reserve(Pool::Uploads, usize::MAX), async {
            slow.evicted().await;
            drop(reservation);
        });
        assert!(all.is_ok());
        assert!(slow.reserve(Pool::Uploads, LARGE).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_large_read_waits_and_then_reads_again() {
        let account = Account::new(&Memory::new(&Arc::new(Budget::new(
            crate::process::memory::Pools::SMALL,
        ))));
        let all = account.reserve(Pool::Replies, usize::MAX).await.unwrap();
        let reads = AtomicUsize::new(0);
        let read = |size| {
            reads.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok(Bytes::from(vec![7; size])))
        };
        account.read(1, || read(100)).await.unwrap();
        let (found, ()) = tokio::join!(account.read(1, || read(LARGE)), async {
            sleep(CHECK_EVERY).await;
            drop(all);
        });
        assert_eq!(reads.load(Ordering::Relaxed), 3);

        let (value, reservation) = found.unwrap();
        let body = reservation
            .attach(value.clone().into_response())
            .into_body();
        let free = || account.free(Pool::Replies).available_permits();
        assert_eq!(body.size_hint().exact(), Some(LARGE as u64));
        let while_sending = free();
        assert!(body.collect().await.unwrap().to_bytes() == value);
        assert_eq!(free(), while_sending + LARGE);
    }
}
