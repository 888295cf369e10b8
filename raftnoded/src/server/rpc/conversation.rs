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

use std::{collections::HashMap, io};

use common::transport::{Connection, Wire};
use futures::{FutureExt, SinkExt, StreamExt};
use tarpc::{ClientMessage, Response, ServerError, context::Context};
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// How many bytes of requests to read before their tasks run.
const YIELD_AFTER_BYTES: u64 = 64 << 10;

/// Answers the requests of a connection until it closes. After `stopping` is cancelled, reads no more
/// requests, and closes the connection when the client has all replies.
pub(super) async fn serve_requests<Req, Resp, F>(
    mut connection: Connection<ClientMessage<Req>, Response<Resp>>,
    limit: usize,
    stopping: CancellationToken,
    answer: impl Fn(Context, Req) -> F,
) -> io::Result<()>
where
    ClientMessage<Req>: Wire,
    Response<Resp>: Wire,
    Resp: Send + 'static,
    F: Future<Output = Result<Resp, ServerError>> + Send + 'static,
{
    let mut stopped = Box::pin(stopping.cancelled_owned());
    let mut running = HashMap::new();
    let (done, mut finished) = mpsc::unbounded_channel();
    let mut reads = true;
    let mut paused_at = 0;
    while reads || !running.is_empty() {
        tokio::select! {
            biased;
            mut next = finished.recv() => {
                // One write to the socket for all replies that are ready.
                while let Some((request_id, reply)) = next {
                    // A cancelled request is not running, and one whose deadline has passed has no reply.
                    if let (Some(_), Some(message)) = (running.remove(&request_id), reply) {
                        connection.feed(Response { request_id, message }).await?;
                    }
                    next = finished.try_recv().ok();
                }
                connection.flush().await?;
            }
            message = connection.next(), if reads && running.len() < limit => match message.transpose()? {
                Some(ClientMessage::Request(request)) if !running.contains_key(&request.id) => {
                    let (id, until, done) = (request.id, request.context.deadline, done.clone());
                    let reply = answer(request.context, request.message);
                    // Not an async block, which would store the future twice.
                    let task = tokio::time::timeout_at(until.into(), reply)
                        .map(move |reply| drop(done.send((id, reply.ok()))));
                    running.insert(id, AbortOnDropHandle::new(tokio::spawn(task)));
                    let received = connection.codec().received();
                    if received - paused_at >= YIELD_AFTER_BYTES {
                        paused_at = received;
                        tokio::task::yield_now().await;
                    }
                }
                Some(ClientMessage::Cancel { request_id, .. }) => drop(running.remove(&request_id)),
                Some(_) => {}
                None => reads = false,
            },
            () = &mut stopped, if reads => reads = false,
        }
    }
    // Closing a socket with unread bytes would discard replies, so read them first.
    if connection.close().await.is_ok() {
        while let Some(Ok(_)) = connection.next().await {}
    }
    Ok(())
}

#[cfg(test)]
mod tests;
