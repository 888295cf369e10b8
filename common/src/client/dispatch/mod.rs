//! Sends the requests of a connection, and hands out their replies.
//!
//! It speaks the messages of tarpc, but replaces its client, which gives each request two channels, a timer and a span.
//! Here, requests share one table and one timer. The task of the connection sends all waiting ones with one write.
//!
//! A request leaves the table when its caller stops waiting. So the deadline also applies to a request that a slow
//! member has kept from being sent, and such requests do not pile up.
//!
//! ```text
//! caller                     table         task of the connection
//! polls `Calling`     --->   Unsent
//!                            Sent    <---  writes the request
//!                            Done    <---  reads the reply, and wakes the caller
//! polls `Calling`     --->   removed
//! ```

mod gets;

use std::{
    collections::{HashMap, hash_map::Entry},
    future::poll_fn,
    io, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};

use foldhash::fast::FixedState;
use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use tarpc::{ChannelError, ClientMessage, Request, Response, client::RpcError};
use tokio::time::{Sleep, sleep_until, timeout};

use crate::{
    protocol::{DataRequest, DataResponse},
    transport::{self, context_until},
};

/// How long a connection without callers may take to close.
const LINGER: Duration = Duration::from_secs(5);

type Connection = transport::Connection<Response<DataResponse>, ClientMessage<DataRequest>>;

type Reply = Result<DataResponse, RpcError>;

type Failure = ChannelError<dyn std::error::Error + Send + Sync>;

/// How far a request has come.
enum Stage {
    /// It waits for the task of the connection.
    Unsent(DataRequest),
    /// It waits for its reply.
    Sent,
    /// It was sent with other [`gets`], so its caller cannot cancel it. At the given time, it is retried alone.
    Grouped(DataRequest, Instant),
    /// It waits for its caller to take the reply.
    Done(Reply),
}

/// A request whose caller waits.
struct Call {
    stage: Stage,
    deadline: Instant,
    caller: Waker,
}

impl Call {
    /// Stores the reply, and wakes the caller. Only the first reply counts.
    fn finish(&mut self, reply: Reply) {
        if !matches!(self.stage, Stage::Done(_)) {
            self.stage = Stage::Done(reply);
            self.caller.wake_by_ref();
        }
    }
}

/// The requests of a connection. The callers and the task share it.
#[derive(Default)]
struct Table {
    /// The client chooses the ids, so a fixed seed is safe. Calls then fail in the same order in each simulation.
    calls: HashMap<u64, Call, FixedState>,
    next_id: u64,
    /// No request before this id is unsent.
    first_unsent: u64,
    /// No request before this id joins a group.
    alone_until: u64,
    /// The requests that were sent, and whose callers have left.
    cancelled: Vec<u64>,
    /// When the timer must be due. No deadline, and no retry of a group, is earlier.
    earliest: Option<Instant>,
    /// Wakes the task. The task stores it in each poll, and the first wake-up takes it.
    task: Option<Waker>,
    is_closed: bool,
}

impl Table {
    fn wake_task(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }

    /// Makes the timer due no later than `at`.
    fn wake_by(&mut self, at: Instant) {
        self.earliest = Some(self.earliest.map_or(at, |earliest| earliest.min(at)));
    }

    /// Takes the next message to send: the requests in their order, and then the cancellations.
    fn next_message(&mut self) -> Option<ClientMessage<DataRequest>> {
        debug_assert!(
            self.first_unsent <= self.next_id,
            "a request is sent only after it has an id"
        );

        while self.first_unsent < self.next_id {
            if let Some(group) = self.next_group() {
                return Some(ClientMessage::Request(group));
            }

            // Skip a request whose caller has left, or that is no longer unsent.
            let id = self.first_unsent;
            self.first_unsent += 1;
            if let Some(call) = self.calls.get_mut(&id)
                && matches!(call.stage, Stage::Unsent(_))
                && let Stage::Unsent(message) = mem::replace(&mut call.stage, Stage::Sent)
            {
                return Some(ClientMessage::Request(Request {
                    context: context_until(call.deadline),
                    id,
                    message,
                }));
            }
        }

        Some(ClientMessage::Cancel {
            trace_context: tarpc::trace::Context::default(),
            request_id: self.cancelled.pop()?,
        })
    }

    /// Hands a reply to its caller, or to the callers of a group. A reply that nobody waits for is dropped.
    fn finish(&mut self, id: u64, reply: Reply) {
        if let Some(ids) = gets::group(id) {
            self.finish_group(ids, reply);
        } else if let Some(call) = self.calls.get_mut(&id) {
            call.finish(reply);
        }
    }

    /// Fails the requests whose deadline has passed. The member drops them by itself.
    fn expire(&mut self, now: Instant) {
        let deadlines = self.calls.values().map(|call| call.deadline);
        self.earliest = deadlines.filter(|deadline| *deadline > now).min();

        for call in self.calls.values_mut().filter(|call| call.deadline <= now) {
            call.finish(Err(RpcError::DeadlineExceeded));
        }
        self.split_overdue(now);

        // Free the memory that a burst of requests has left.
        self.calls.shrink_to(2 * self.calls.len());
    }
}

/// Takes the requests for a connection. Dropping it closes the connection.
pub(super) struct Dispatch(Arc<Mutex<Table>>);

impl Dispatch {
    /// Returns a dispatch, and the task that serves it until the connection ends.
    pub(super) fn new(connection: Connection) -> (Self, impl Future<Output = Result<(), Failure>>) {
        let table = Arc::<Mutex<Table>>::default();
        let mut task = Task {
            connection,
            table: Arc::clone(&table),
            timer: Box::pin(sleep_until(Instant::now().into())),
        };

        let serving = async move {
            let ended = poll_fn(|context| task.poll(context)).await;
            let is_unused = task.table.lock().is_closed;
            task.close(ended.as_ref().err());

            // Close gracefully only if the dispatch was dropped. After a failure, the link must learn of it at once.
            if is_unused {
                let _ = timeout(LINGER, task.connection.close()).await;
            }
            ended
        };
        (Self(table), serving)
    }

    /// Returns the reply to a request. It is queued when the future is first polled.
    pub(super) fn call(&self, deadline: Instant, request: DataRequest) -> Calling<'_> {
        Calling {
            table: &self.0,
            deadline,
            request: Some(request),
            id: None,
        }
    }
}

impl Drop for Dispatch {
    fn drop(&mut self) {
        let mut table = self.0.lock();
        table.is_closed = true;
        table.wake_task();
    }
}

/// See [`Dispatch::call`]. Dropping it cancels the request.
pub(super) struct Calling<'a> {
    table: &'a Mutex<Table>,
    deadline: Instant,
    request: Option<DataRequest>,
    /// Present while it is in the table.
    id: Option<u64>,
}

impl Future for Calling<'_> {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Reply> {
        let table = &mut *self.table.lock();

        // The first poll puts the request into the table, and wakes the task to send it.
        let Some(id) = self.id else {
            let Some(request) = self.request.take().filter(|_| !table.is_closed) else {
                return Poll::Ready(Err(RpcError::Shutdown));
            };
            let (id, deadline) = (table.next_id, self.deadline);
            let call = Call {
                stage: Stage::Unsent(request),
                deadline,
                caller: context.waker().clone(),
            };

            self.id = Some(id);
            table.calls.insert(id, call);
            table.next_id += 1;

            table.wake_by(deadline);
            table.wake_task();
            return Poll::Pending;
        };

        // Later polls look for the reply.
        let Entry::Occupied(mut call) = table.calls.entry(id) else {
            return Poll::Ready(Err(RpcError::Shutdown));
        };
        if !matches!(call.get().stage, Stage::Done(_)) {
            call.get_mut().caller.clone_from(context.waker());
            return Poll::Pending;
        }

        // The request leaves the table with its reply, so the drop has nothing to cancel.
        self.id = None;
        Poll::Ready(match call.remove().stage {
            Stage::Done(reply) => reply,
            Stage::Unsent(_) | Stage::Sent | Stage::Grouped(..) => Err(RpcError::Shutdown),
        })
    }
}

impl Drop for Calling<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };

        // If the member works on this request alone, tell it to stop.
        let mut table = self.table.lock();
        if let Some(Stage::Sent) = table.calls.remove(&id).map(|call| call.stage) {
            table.cancelled.push(id);
            table.wake_task();
        }
    }
}

/// The owner of the connection.
struct Task {
    connection: Connection,
    table: Arc<Mutex<Table>>,
    timer: Pin<Box<Sleep>>,
}

impl Task {
    /// Transfers messages until either side closes the connection.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        // Store the waker first, so that a request that arrives during this poll causes another one.
        {
            let mut table = self.table.lock();
            if table.is_closed {
                return Poll::Ready(Ok(()));
            }
            table.task.get_or_insert_with(|| context.waker().clone());
        }

        // Read before writing. A failed write ends the task, and would fail requests whose replies have already
        // arrived.
        let broken = |error| Failure::Read(Arc::new(error));
        while let Poll::Ready(received) = self.connection.poll_next_unpin(context) {
            let Some(response) = received.transpose().map_err(broken)? else {
                return Poll::Ready(Ok(()));
            };
            let reply = response.message.map_err(RpcError::Server);
            self.table.lock().finish(response.request_id, reply);
        }

        if let Poll::Ready(Err(error)) = self.poll_send(context) {
            return Poll::Ready(Err(Failure::Write(Arc::new(error))));
        }

        // Set the timer to the earliest deadline, and fail the requests that are overdue.
        let mut table = self.table.lock();
        while let Some(earliest) = table.earliest {
            if earliest != self.timer.deadline().into_std() {
                self.timer.as_mut().reset(earliest.into());
            }
            ready!(self.timer.as_mut().poll(context));
            table.expire(earliest.max(Instant::now()));
        }
        Poll::Pending
    }

    /// Encodes all waiting messages, and then flushes them together.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.connection.poll_ready_unpin(context))?;
            let Some(message) = self.table.lock().next_message() else {
                return self.connection.poll_flush_unpin(context);
            };

            let id = match &message {
                ClientMessage::Request(request) => Some(request.id),
                _ => None,
            };
            // A request that cannot be encoded, such as an oversized one, fails alone. The connection stays usable.
            if let (Err(error), Some(id)) = (self.connection.start_send_unpin(message), id) {
                let reply = Err(RpcError::Send(Box::new(error)));
                self.table.lock().finish(id, reply);
            }
        }
    }

    /// Fails all requests, and all later ones.
    fn close(&self, failure: Option<&Failure>) {
        let mut table = self.table.lock();
        table.is_closed = true;
        for call in table.calls.values_mut() {
            let error = failure.cloned().map(RpcError::Channel);
            call.finish(Err(error.unwrap_or(RpcError::Shutdown)));
        }
    }
}

/// The runtime may drop the task while callers wait, so fail their requests.
impl Drop for Task {
    fn drop(&mut self) {
        self.close(None);
    }
}

#[cfg(test)]
mod tests;
