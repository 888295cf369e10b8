//! The requests and replies of a connection.
//!
//! A conversation reads no more requests while `limit` of them have no reply, or while the client does not
//! read its replies. So the client waits, and no request is rejected because of the limit. tarpc's own server
//! reads all requests at once, and buffers replies without limit.
//!
//! A request counts until its reply is written to the socket, its deadline passes, or the client
//! cancels it. At the limit, cancellations are not read either.
//!
//! The task of a write checks whether there is memory for it. So the conversation lets these tasks run
//! after each [`YIELD_AFTER_BYTES`]. Otherwise it would hold many requests that are then rejected.
//!
//! Large frames and replies take memory from the [`Budget`] of the member. A slow client cannot keep it from
//! others; see [`SLOW_FRAME`] and [`STALL`].

use std::{collections::HashMap, io, time::Duration};

use bytes::BytesMut;
use common::transport::{Connection, Socket, Wire};
use futures::{FutureExt, SinkExt, StreamExt, future::BoxFuture};
use tarpc::{ClientMessage, Response, ServerError, context::Context};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::{codec::Framed, sync::CancellationToken, task::AbortOnDropHandle};

use super::frames::{Frames, Received};
use crate::service::{Budget, Reserved, Share};

/// How many bytes of requests to read before their tasks run.
const YIELD_AFTER_BYTES: u64 = 64 << 10;

/// After this time, a frame that is still being received no longer counts in the budget.
const SLOW_FRAME: Duration = Duration::from_secs(1);

/// A client that reads nothing for this long is disconnected if others need the memory of its replies.
const STALL: Duration = Duration::from_secs(2);

/// The limits of a conversation.
pub(super) struct Limits<'a> {
    /// The maximum number of requests without a reply.
    pub(super) requests: usize,
    /// The maximum size of a frame.
    pub(super) frame: usize,
    pub(super) budget: &'a Budget,
    pub(super) share: Share,
}

/// The memory for a large frame.
enum Incoming<'a> {
    None,
    Waiting(BoxFuture<'a, Reserved>),
    Receiving { _memory: Reserved, until: Instant },
}

impl Incoming<'_> {
    /// Waits for the next state. It is safe to cancel.
    async fn advance(&mut self) {
        *self = match self {
            Self::None => std::future::pending().await,
            Self::Waiting(reserving) => Self::Receiving {
                _memory: reserving.await,
                until: Instant::now() + SLOW_FRAME,
            },
            Self::Receiving { until, .. } => {
                tokio::time::sleep_until(*until).await;
                Self::None
            }
        };
    }
}

/// Writes the buffered replies to the socket.
async fn flush<In, Out: Wire>(
    connection: &mut Framed<Socket, Frames<In, Out>>,
    limits: &Limits<'_>,
    incoming: &mut Incoming<'_>,
) -> io::Result<()> {
    let is_large = connection.write_buffer().len() > 2 * connection.backpressure_boundary();
    loop {
        let before = connection.write_buffer().len();
        let flushed = tokio::select! {
            biased;
            flushed = tokio::time::timeout(STALL, connection.flush()) => flushed,
            () = incoming.advance() => continue,
        };
        match flushed {
            Ok(flushed) => break flushed?,
            Err(_) if connection.write_buffer().len() < before => {}
            Err(_) if !limits.budget.is_blocked_by(&limits.share) => {}
            Err(_) => {
                let reason = "the client does not read its replies";
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
        }
    }
    if is_large {
        *connection.write_buffer_mut() = BytesMut::new();
    }
    Ok(())
}

/// Answers the requests of a connection until it closes. After `stopping` is cancelled, reads no more
/// requests, and closes the connection when the client has all replies.
pub(super) async fn serve_requests<Req, Resp, F>(
    connection: Connection<ClientMessage<Req>, Response<Resp>>,
    limits: Limits<'_>,
    stopping: CancellationToken,
    answer: impl Fn(Context, Req) -> F,
) -> io::Result<()>
where
    ClientMessage<Req>: Wire,
    Response<Resp>: Wire,
    Req: Send + 'static,
    Resp: Send + 'static,
    F: Future<Output = (Result<Resp, ServerError>, Reserved)> + Send + 'static,
{
    let mut connection = connection.map_codec(|codec| Frames::new(codec, limits.frame));
    let mut stopped = Box::pin(stopping.cancelled_owned());
    let mut running = HashMap::new();
    let (done, mut finished) = mpsc::unbounded_channel();
    let mut reads = true;
    let mut paused_at = 0;
    // The memory of the replies in the buffer.
    let mut buffered: Vec<Reserved> = Vec::new();
    let mut incoming = Incoming::None;
    while reads || !running.is_empty() {
        let may_read =
            reads && running.len() < limits.requests && !matches!(incoming, Incoming::Waiting(_));
        let received = tokio::select! {
            biased;
            mut next = finished.recv() => {
                // One write to the socket for all replies that are ready.
                while let Some((request_id, reply)) = next {
                    // A cancelled request is not running, and one whose deadline has passed has no reply.
                    if let (Some(_), Some((message, reserved))) = (running.remove(&request_id), reply) {
                        connection.feed(Response { request_id, message }).await?;
                        buffered.push(reserved);
                    }
                    next = finished.try_recv().ok();
                    if next.is_none() || connection.write_buffer().len() >= connection.backpressure_boundary() {
                        flush(&mut connection, &limits, &mut incoming).await?;
                        buffered.clear();
                    }
                }
                continue;
            }
            () = incoming.advance() => continue,
            received = connection.next(), if may_read => received.transpose()?,
            () = &mut stopped, if reads => None,
        };
        let message = match received {
            Some(Received::Message(message)) => message,
            Some(Received::Start(bytes)) => {
                incoming = Incoming::Waiting(limits.budget.reserve_frame(bytes).boxed());
                continue;
            }
            Some(Received::Frame(frame)) => {
                let decoder = &limits.budget.decoder;
                let decoded = decoder.run(|| move || ClientMessage::read(&frame)).await;
                incoming = Incoming::None;
                decoded.map_err(io::Error::other)??
            }
            None => {
                (reads, incoming) = (false, Incoming::None);
                continue;
            }
        };
        match message {
            ClientMessage::Request(request) if !running.contains_key(&request.id) => {
                let (id, until, done) = (request.id, request.context.deadline, done.clone());
                // Boxed, because each wrapper would copy it.
                let reply = Box::pin(answer(request.context, request.message));
                let task = tokio::time::timeout_at(until.into(), reply)
                    .map(move |reply| drop(done.send((id, reply.ok()))));
                running.insert(id, AbortOnDropHandle::new(tokio::spawn(task)));
                let received = connection.codec().codec.received();
                if received - paused_at >= YIELD_AFTER_BYTES {
                    paused_at = received;
                    tokio::task::yield_now().await;
                }
            }
            ClientMessage::Cancel { request_id, .. } => drop(running.remove(&request_id)),
            _ => {}
        }
    }
    // Closing a socket with unread bytes would discard replies, so read them first.
    if connection.close().await.is_ok() {
        let _ = tokio::io::copy(connection.get_mut(), &mut tokio::io::sink()).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
