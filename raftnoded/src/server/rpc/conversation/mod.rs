//! The requests and replies of a connection.
//!
//! A conversation reads no more requests while [`Limits::requests`] of them have no reply, or while the client does not
//! read its replies. So the client waits, and no request is rejected because of the limit. tarpc's own server
//! reads all requests at once, and buffers replies without limit.
//!
//! A request counts until its reply is written to the socket, its deadline passes, or the client
//! cancels it. A client that closes its connection cancels all its requests, so a write that still waits for a
//! leader is withdrawn. At the limit, the socket is not read, so neither a cancellation nor a close is noticed.
//!
//! A request starts as soon as it is read, so one without memory is rejected before the next one is decoded. All
//! requests from one read of the socket join the same batch, and their replies share one write.
//!
//! Large frames and replies take memory from the [`Account`] of the connection.

use std::{future::poll_fn, io, pin::pin, task::Poll};

use bytes::BytesMut;
use common::transport::{Connection, Socket, Wire};
use futures::{FutureExt, SinkExt, StreamExt, future::BoxFuture};
use tarpc::{ClientMessage, Response, ServerError, context::Context};
use tokio_util::{codec::Framed, sync::CancellationToken};

use super::{
    frames::{Frames, Received},
    running::Running,
};
use crate::service::budget::{Account, Purpose, Reserved, Transfer};

/// How many bytes of requests to read before other tasks run.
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
    /// The frame is announced. Nothing more is read until its memory is free.
    Waiting(BoxFuture<'a, Reserved>),
    /// The client sends the frame.
    Receiving {
        memory: Reserved,
        _transfer: Option<Transfer>,
    },
}

impl Incoming<'_> {
    /// Takes the memory for a frame, if it is free.
    fn advance(&mut self, context: &mut std::task::Context<'_>) {
        if let Self::Waiting(reserving) = self
            && let Poll::Ready(memory) = reserving.poll_unpin(context)
        {
            *self = Self::Receiving {
                _transfer: memory.transfer(),
                memory,
            };
        }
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

    poll_fn(|context| {
        // Take the memory for a large frame even now, because other connections wait behind this one for theirs.
        incoming.advance(context);

        let before = connection.write_buffer().len();
        let flushed = connection.poll_flush_unpin(context);
        account.count(before - connection.write_buffer().len());
        flushed
    })
    .await?;

    // Free a buffer that a large reply has grown.
    if is_large {
        *connection.write_buffer_mut() = BytesMut::new();
    }
    Ok(())
}

/// The next step of a conversation, besides starting small requests.
enum Next {
    /// Only writes the replies that are ready.
    Reply,
    /// Lets other tasks run.
    Pause,
    /// Reserves this much memory for a large frame.
    Reserve(usize),
    /// Decodes a large frame on another thread, and starts its request.
    Decode(BytesMut),
    /// Ends, because the client has closed the connection, or has all replies of a member that stops.
    End,
}

/// Answers the requests of a connection until it closes. After `stopping` is cancelled, reads no more
/// requests, and closes the connection when the client has all replies.
///
/// `answer` runs a request. It returns the result, which `to_message` converts, and the memory to keep until the reply
/// is written.
pub(super) async fn serve_requests<Req, Resp, T, F>(
    connection: Connection<ClientMessage<Req>, Response<Resp>>,
    limits: Limits<'_>,
    stopping: CancellationToken,
    answer: impl Fn(Context, Req) -> F,
    to_message: impl Fn(T) -> Result<Resp, ServerError>,
) -> io::Result<()>
where
    ClientMessage<Req>: Wire,
    Response<Resp>: Wire,
    Req: Send + 'static,
    F: Future<Output = (T, Reserved)>,
{
    let account = limits.account;
    let mut connection =
        connection.map_codec(|codec| Frames::new(codec, limits.frame, account.clone()));
    let mut stopped = pin!(stopping.cancelled());
    let mut running = Running::new();

    let dispatch = |running: &mut Running<F>, message| match message {
        ClientMessage::Request(request) => {
            running.start(request.id, request.context.deadline, || {
                answer(request.context, request.message)
            });
        }
        ClientMessage::Cancel { request_id, .. } => running.cancel(request_id),
        _ => {}
    };

    let mut is_reading = true;
    // The number of bytes that had been received at the last pause.
    let mut paused_at = 0;
    // The memory of the replies in the write buffer.
    let mut buffered: Vec<Reserved> = Vec::new();
    let mut incoming = Incoming::None;

    loop {
        debug_assert!(
            running.len() <= limits.requests,
            "a request was read beyond the limit"
        );

        // Run requests and read new ones, until the conversation has something else to do.
        let next = poll_fn(|context| {
            running.poll(context);
            incoming.advance(context);

            while is_reading
                && running.len() < limits.requests
                && !matches!(incoming, Incoming::Waiting(_))
                && let Poll::Ready(received) = connection.poll_next_unpin(context)
            {
                let next = match received {
                    Some(Ok(Received::Message(message))) => {
                        dispatch(&mut running, message);

                        let since_pause = connection.codec().codec.received() - paused_at;
                        if since_pause < YIELD_AFTER_BYTES {
                            continue;
                        }
                        Next::Pause
                    }
                    Some(Ok(Received::Start(bytes))) => Next::Reserve(bytes),
                    Some(Ok(Received::Frame(frame))) => Next::Decode(frame),
                    Some(Err(error)) => return Poll::Ready(Err(error)),
                    None => {
                        // The client has left, so drop all its requests.
                        running = Running::new();
                        Next::End
                    }
                };
                return Poll::Ready(Ok(next));
            }

            // A member that stops reads no more, not even the rest of a large frame.
            if is_reading && stopped.as_mut().poll(context).is_ready() {
                is_reading = false;
                incoming = Incoming::None;
            }

            if running.has_replies() {
                return Poll::Ready(Ok(Next::Reply));
            }
            match is_reading || running.len() > 0 {
                true => Poll::Pending,
                false => Poll::Ready(Ok(Next::End)),
            }
        });
        let next = next.await?;

        // Send all replies that are ready. They share one write to the socket, unless they fill the buffer.
        while let Some((request_id, (reply, reserved))) = running.take_reply() {
            let message = to_message(reply);
            connection.start_send_unpin(Response {
                request_id,
                message,
            })?;
            buffered.push(reserved);

            let is_full = connection.write_buffer().len() >= connection.backpressure_boundary();
            if is_full || !running.has_replies() {
                let flushing = flush(&mut connection, account, &mut incoming);
                running.during(flushing).await?;
                buffered.clear();
            }
        }
        debug_assert!(buffered.is_empty(), "a reply was left in the write buffer");

        match next {
            Next::Reply => {}
            Next::Pause => {
                paused_at = connection.codec().codec.received();
                tokio::task::yield_now().await;
            }
            Next::Reserve(bytes) => {
                incoming = Incoming::Waiting(account.reserve(Purpose::Uploads, bytes).boxed());
            }
            Next::Decode(frame) => {
                let memory = incoming.finish();
                let decoding = account.decode(move || ClientMessage::read(&frame));
                let decoded = running.during(decoding).await;
                drop(memory);

                dispatch(&mut running, decoded.map_err(io::Error::other)??);
            }
            Next::End => break,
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
