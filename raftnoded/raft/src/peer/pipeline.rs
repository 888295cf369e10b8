//! Sends the append requests of one stream to a follower, and reads its replies.

use std::{collections::VecDeque, io, pin::Pin, time::Duration};

use futures::{FutureExt, SinkExt, Stream, StreamExt, future::OptionFuture, stream::Fuse};
use openraft::{base::BoxFuture, raft::AppendEntriesRequest};
use tokio::time::{Instant, Sleep};

use super::{
    network::{Appended, Link, RpcError, broken},
    pace::Pace,
    patience::Patience,
    protocol::{AppendConnection, Channel},
};
use crate::types::{
    TypeConfig,
    codec::{Append, AppendResult, size_of},
};

fn bytes_of(request: &AppendEntriesRequest<TypeConfig>) -> usize {
    request.entries.iter().map(size_of).sum()
}

/// No further small batch starts while this many bytes are in progress. The link is then the limit.
pub(crate) const OVERLAP_BYTES: usize = 256 << 10;

/// The append requests for a follower.
struct Requests<S> {
    input: Fuse<S>,
    /// A request without entries. A later request replaces it, because the reply to that counts for both.
    commit: Option<AppendEntriesRequest<TypeConfig>>,
    delay: Pin<Box<Sleep>>,
    pace: Pace,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Requests<S> {
    fn are_done(&self) -> bool {
        self.input.is_done() && self.commit.is_none()
    }

    /// Returns the next request to send.
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        loop {
            let is_due = self.commit.is_some() && self.pace.is_awaited(Instant::now());
            tokio::select! {
                biased;
                request = self.input.next() => match request {
                    Some(request) if request.entries.is_empty() => {
                        if self.commit.replace(request).is_none() {
                            self.delay.as_mut().reset(Instant::now() + self.pace.delay());
                        }
                    }
                    Some(request) => {
                        self.commit = None;
                        self.pace.sent(bytes_of(&request), Instant::now());
                        return Some(request);
                    }
                    None => return self.commit.take(),
                },
                // A timer would take until the next millisecond.
                () = async {}, if is_due => return self.commit.take(),
                () = &mut self.delay, if self.commit.is_some() => {
                    self.pace.expired();
                    return self.commit.take();
                }
            }
        }
    }
}

/// Sends append requests on one connection, some of them before earlier ones are answered.
pub(super) struct Pipeline<'s, S> {
    /// `None` after an error.
    connection: Option<AppendConnection>,
    /// Stores the connection for the next stream.
    home: &'s mut Option<AppendConnection>,
    link: &'s Link,
    requests: Requests<S>,
    /// The size of each request without a reply, and when it was sent.
    unanswered: VecDeque<(usize, std::time::Instant)>,
    /// The term of the requests. All are from one leader.
    term: u64,
    patience: &'s mut Patience,
    timeout: Pin<Box<Sleep>>,
    /// Opens another connection while a reply is overdue. If the link has only become slow, the reply arrives first.
    replacement: Option<BoxFuture<'s, io::Result<AppendConnection>>>,
}

impl<'s, S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<'s, S> {
    pub(super) fn new(
        input: S,
        connection: AppendConnection,
        home: &'s mut Option<AppendConnection>,
        link: &'s Link,
        patience: &'s mut Patience,
    ) -> Self {
        Self {
            connection: Some(connection),
            home,
            link,
            requests: Requests {
                input: input.fuse(),
                commit: None,
                delay: Box::pin(tokio::time::sleep(Duration::ZERO)),
                pace: Pace::default(),
            },
            unanswered: VecDeque::new(),
            term: 0,
            replacement: None,
            patience,
            timeout: Box::pin(tokio::time::sleep(Duration::ZERO)),
        }
    }

    /// Returns the next reply, in the order of the requests.
    pub(super) async fn next(&mut self) -> Option<Result<Appended, RpcError>> {
        // The follower closes the connection after a rejection, so it is kept only after a success.
        let mut connection = self.connection.take()?;
        loop {
            let is_done = self.requests.are_done();
            if self.unanswered.is_empty() && is_done {
                *self.home = Some(connection);
                return None;
            }
            let may_send = self.has_room() && !is_done && self.replacement.is_none();
            let may_time_out = !self.unanswered.is_empty() && self.replacement.is_none();
            tokio::select! {
                biased;
                reply = connection.next(), if !self.unanswered.is_empty() => {
                    let reply = reply.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
                    let (bytes, sent) = self.unanswered.pop_front()?;
                    let result = match reply {
                        Ok(reply) => {
                            self.answered(sent);
                            if let AppendResult::Awaited(_) = reply.result {
                                self.requests.pace.note_awaited(Instant::now());
                            }
                            self.link.replied(self.term, bytes > 0, reply)
                        }
                        Err(error) => Err(broken(&error)),
                    };
                    self.restart_timeout();
                    if matches!(result, Ok(Ok(_))) {
                        self.connection = Some(connection);
                    }
                    return Some(result);
                }
                request = self.requests.next(), if may_send => {
                    let sizes = self.sizes().chain(request.iter().map(bytes_of));
                    let patience = self.patience.with(self.link.timeouts(), sizes);
                    let sending = self.send(&mut connection, request);
                    match tokio::time::timeout(patience, sending).await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => return Some(Err(broken(&error))),
                        Err(_) => return Some(Err(self.timed_out())),
                    }
                }
                () = &mut self.timeout, if may_time_out => {
                    self.replacement = Some(Box::pin(self.link.open(Channel::Append)));
                }
                Some(opened) = OptionFuture::from(self.replacement.as_mut()) => {
                    let error = self.timed_out();
                    self.patience.is_link_slow &= opened.is_ok();
                    *self.home = opened.ok();
                    return Some(Err(error));
                }
            }
        }
    }

    fn answered(&mut self, sent: std::time::Instant) {
        let Link { context, id, .. } = self.link;
        context.peers.answered(*id, sent);
        if self.patience.is_for_heartbeats {
            context.timing.replied(*id, sent, 1);
        }
        self.patience.was_idle = false;
        self.replacement = None;
    }

    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.unanswered.iter().map(|(bytes, _)| *bytes)
    }

    /// Whether another request may be sent. Each batch in progress needs one, and its commit may need another.
    fn has_room(&self) -> bool {
        let (count, context) = (self.unanswered.len(), &self.link.context);
        count < context.in_flight
            || count + 1 < 2 * context.leadership.overlap()
                && self.sizes().sum::<usize>() < OVERLAP_BYTES
    }

    fn restart_timeout(&mut self) {
        let patience = self.patience.with(self.link.timeouts(), self.sizes());
        self.timeout.as_mut().reset(Instant::now() + patience);
    }

    fn timed_out(&mut self) -> RpcError {
        self.patience.is_link_slow |= !self.patience.was_idle;
        self.patience.was_idle = false;
        broken(&io::ErrorKind::TimedOut.into())
    }

    /// Sends a request, and those that follow it immediately.
    async fn send(
        &mut self,
        connection: &mut AppendConnection,
        mut next: Option<AppendEntriesRequest<TypeConfig>>,
    ) -> io::Result<()> {
        while let Some(mut request) = next {
            self.unanswered
                .push_back((bytes_of(&request), std::time::Instant::now()));
            if self.unanswered.len() == 1 {
                self.restart_timeout();
            }
            self.term = request.vote.leader_id.term;
            // Another leader may have committed more, so the follower must not count as fresh.
            if request.entries.is_empty() && self.link.context.leadership.has_lost_quorum() {
                request.leader_commit = None;
            }
            self.link.context.progress.announce(request.leader_commit);
            let origin = self.link.context.origin_of(request.prev_log_id);
            connection.feed(Append { request, origin }).await?;
            // On a slow link, the caller has allowed time for only one request.
            next = if self.has_room() && !self.patience.is_link_slow {
                self.requests.next().now_or_never().flatten()
            } else {
                None
            };
        }
        connection.flush().await
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;

    use super::*;
    use crate::types::Vote;

    #[tokio::test(start_paused = true)]
    async fn a_commit_waits_for_entries_unless_clients_of_the_follower_wait() {
        let (input, received) = mpsc::unbounded();
        let mut requests = Requests {
            input: received.fuse(),
            commit: None,
            delay: Box::pin(tokio::time::sleep(Duration::ZERO)),
            pace: Pace::default(),
        };
        let delay = async |requests: &mut Requests<_>| {
            let commit = AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            };
            let began = Instant::now();
            input.unbounded_send(commit).unwrap();
            requests.next().await.unwrap();
            began.elapsed()
        };
        assert!(delay(&mut requests).await > Duration::ZERO);
        requests.pace.note_awaited(Instant::now());
        assert_eq!(delay(&mut requests).await, Duration::ZERO);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(delay(&mut requests).await > Duration::ZERO);
    }
}
