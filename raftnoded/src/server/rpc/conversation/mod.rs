//! The requests and replies of a connection.
//!
//! A conversation reads no more requests while `limit` of them have no reply, or while the client does not
//! read its replies. So the client waits, and no request is rejected because of the limit. tarpc's own server
//! reads all requests at once, and buffers replies without limit.
//!
//! A request counts until its reply is written to the socket, its deadline passes, or the client
//! cancels it. A client that closes its connection cancels all its requests, so a write that still waits for a
//! leader is withdrawn. At the limit, neither is noticed.
//!
//! The task of a write checks whether there is memory for it. So the conversation lets these tasks run
//! after each [`YIELD_AFTER_BYTES`]. Otherwise it would hold many requests that are then rejected.
//!
//! Large frames and replies take memory from the [`Account`] of the connection.

use std::{collections::HashMap, future::poll_fn, io};

use bytes::BytesMut;
use common::transport::{Connection, Socket, Wire};
use futures::{FutureExt, SinkExt, StreamExt, future::BoxFuture};
use tarpc::{ClientMessage, Response, ServerError, context::Context};
use tokio::sync::mpsc;
use tokio_util::{codec::Framed, sync::CancellationToken, task::AbortOnDropHandle};

use super::frames::{Frames, Received};
use crate::service::budget::{Account, Purpose, Reserved, Transfer};

/// How many bytes of requests to read before their tasks run.
const YIELD_AFTER_BYTES: u64 = 64 << 10;

/// The limits of a conversation.
pub(super) struct Limits<'a> {
    /// The maximum number of requests without a reply.
    pub(super) requests: usize,
    /// The maximum size of a frame.
    pub(super) frame: usize,
    pub(super) account: &'a Account,
}

/// The memory for a large frame.
enum Incoming<'a> {
    None,
    Waiting(BoxFuture<'a, Reserved>),
    Receiving {
        memory: Reserved,
        _transfer: Option<Transfer>,
    },
}

impl Incoming<'_> {
    /// Waits until a frame gets its memory. It is safe to cancel.
    async fn advance(&mut self) {
        let Self::Waiting(reserving) = self else {
            return std::future::pending().await;
        };
        let memory = reserving.await;
        *self = Self::Receiving {
            _transfer: memory.transfer(),
            memory,
        };
    }

    /// Notes that the client has sent the frame. Returns its memory.
    fn finish(&mut self) -> Option<Reserved> {
        match std::mem::replace(self, Self::None) {
            Self::Receiving { memory, .. } => Some(memory),
            Self::None | Self::Waiting(_) => None,
        }
    }
}

/// Writes the buffered replies to the socket.
async fn flush<In, Out: Wire>(
    connection: &mut Framed<Socket, Frames<In, Out>>,
    account: &Account,
    incoming: &mut Incoming<'_>,
) -> io::Result<()> {
    let is_large = connection.write_buffer().len() > 2 * connection.backpressure_boundary();
    let _transfer = account.transfer();
    loop {
        let flushing = poll_fn(|context| {
            let before = connection.write_buffer().len();
            let flushed = connection.poll_flush_unpin(context);
            account.count(before - connection.write_buffer().len());
            flushed
        });
        tokio::select! {
            biased;
            flushed = flushing => break flushed?,
            // Other connections wait behind this one.
            () = incoming.advance() => {}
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
    let account = limits.account;
    let mut connection =
        connection.map_codec(|codec| Frames::new(codec, limits.frame, account.clone()));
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
                        flush(&mut connection, account, &mut incoming).await?;
                        buffered.clear();
                    }
                }
                continue;
            }
            () = incoming.advance() => continue,
            received = connection.next(), if may_read => received.transpose()?,
            () = &mut stopped, if reads => {
                (reads, incoming) = (false, Incoming::None);
                continue;
            }
        };
        let message = match received {
            Some(Received::Message(message)) => message,
            Some(Received::Start(bytes)) => {
                incoming = Incoming::Waiting(account.reserve(Purpose::Uploads, bytes).boxed());
                continue;
            }
            Some(Received::Frame(frame)) => {
                let _memory = incoming.finish();
                let decoded = account.decode(move || ClientMessage::read(&frame)).await;
                decoded.map_err(io::Error::other)??
            }
            None => {
                running.clear();
                break;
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
