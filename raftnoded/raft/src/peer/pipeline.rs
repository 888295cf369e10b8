//! Sends the append requests of one stream to a follower, and reads its replies.
//!
//! A [`Pipeline`] sends a request without waiting for the replies to earlier ones. The follower replies in order, so each
//! reply belongs to the oldest unanswered request.
//!
//! openraft announces each commit in a request without entries. [`Requests`] holds such a request back for a
//! [moment](super::pace), because the next entries carry the commit index anyway:
//!
//! ```text
//! from openraft   entry 8   commit 8   entry 9, commit 8   commit 9
//! on the wire     entry 8              entry 9, commit 8            (pause)   commit 9
//! ```
//!
//! The stream ends with the first error or rejection. openraft then starts another one.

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

/// No further small batch starts while this many bytes are in progress. The bandwidth is then the limit, and not the
/// round trip.
pub(crate) const OVERLAP_BYTES: usize = 256 << 10;

/// The append requests for a follower.
struct Requests<S> {
    input: Fuse<S>,
    /// A request without entries. A later request replaces it, because the reply to that counts for both.
    commit: Option<AppendEntriesRequest<TypeConfig>>,
    /// Ends the wait of `commit`.
    delay: Pin<Box<Sleep>>,
    pace: Pace,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Requests<S> {
    fn are_done(&self) -> bool {
        self.input.is_done() && self.commit.is_none()
    }

    /// Returns the next request to send. It must stay safe to cancel, because a reply interrupts it.
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        loop {
            let is_due = self.commit.is_some() && self.pace.is_awaited(Instant::now());
            tokio::select! {
                biased;
                request = self.input.next() => match request {
                    // Hold a commit back. Its wait begins with the first of the commits that replace each other.
                    Some(request) if request.entries.is_empty() => {
                        let is_first = self.commit.replace(request).is_none();
                        if is_first {
                            self.delay.as_mut().reset(Instant::now() + self.pace.delay());
                        }
                    }
                    // Entries go at once, and carry the commit index.
                    Some(request) => {
                        self.commit = None;
                        self.pace.sent(bytes_of(&request), Instant::now());
                        return Some(request);
                    }
                    None => return self.commit.take(),
                },
                // Clients of the follower wait for the commit. Use no timer, which would take until the next millisecond.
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
    /// The place where the pipeline leaves a sound connection for the next stream.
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

    /// Sends requests until the next reply arrives, and returns that reply. Returns `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Option<Result<Appended, RpcError>> {
        // The follower closes the connection after a rejection, so it is kept only after a success.
        let mut connection = self.connection.take()?;

        loop {
            debug_assert!(
                self.replacement.is_none() || !self.unanswered.is_empty(),
                "only a connection with an overdue reply may be replaced"
            );

            let is_done = self.requests.are_done();
            if self.unanswered.is_empty() && is_done {
                *self.home = Some(connection);
                return None;
            }

            let awaits_reply = !self.unanswered.is_empty();
            let is_overdue = self.replacement.is_some();
            let may_send = self.has_room() && !is_done && !is_overdue;
            tokio::select! {
                biased;

                // A reply answers the oldest request.
                reply = connection.next(), if awaits_reply => {
                    let reply = reply.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
                    let (bytes, sent) = self.unanswered.pop_front()?;
                    let result = match reply {
                        Ok(reply) => {
                            self.answered(sent);
                            if let AppendResult::Awaited(_) = reply.result {
                                self.requests.pace.note_awaited(Instant::now());
                            }
                            let had_entries = bytes > 0;
                            self.link.replied(self.term, had_entries, reply)
                        }
                        Err(error) => Err(broken(&error)),
                    };

                    self.restart_timeout();
                    let is_accepted = matches!(result, Ok(Ok(_)));
                    if is_accepted {
                        self.connection = Some(connection);
                    }
                    return Some(result);
                }

                // Sending has a timeout, too, because it blocks if the follower does not read.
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

                // The reply is overdue. Keep waiting for it, but open another connection.
                () = &mut self.timeout, if awaits_reply && !is_overdue => {
                    self.replacement = Some(Box::pin(self.link.open(Channel::Append)));
                }

                // The attempt to connect has ended before the reply. Give up, and leave the new connection to the next
                // stream.
                Some(opened) = OptionFuture::from(self.replacement.as_mut()) => {
                    let error = self.timed_out();
                    self.patience.is_link_slow &= opened.is_ok();
                    *self.home = opened.ok();
                    return Some(Err(error));
                }
            }
        }
    }

    /// Notes the round trip of a request, and that the connection works.
    fn answered(&mut self, sent: std::time::Instant) {
        let Link { context, id, .. } = self.link;
        context.peers.answered(*id, sent);

        // Only a heartbeat measures the network alone. The reply to entries also waits for a sync.
        if self.patience.is_for_heartbeats {
            let round_trips = 1;
            context.timing.replied(*id, sent, round_trips);
        }

        self.patience.was_idle = false;
        self.replacement = None;
    }

    /// Returns the sizes of the unanswered requests.
    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.unanswered.iter().map(|(bytes, _)| *bytes)
    }

    /// Returns whether another request may be sent.
    fn has_room(&self) -> bool {
        let context = &self.link.context;
        let unanswered = self.unanswered.len();
        if unanswered < context.in_flight {
            return true;
        }

        // Small batches that overlap may exceed that limit. Each needs one request, and its commit may need another.
        unanswered + 1 < 2 * context.leadership.overlap()
            && self.sizes().sum::<usize>() < OVERLAP_BYTES
    }

    fn restart_timeout(&mut self) {
        let patience = self.patience.with(self.link.timeouts(), self.sizes());
        self.timeout.as_mut().reset(Instant::now() + patience);
    }

    /// Returns the error for a timeout, and gives later requests the time of a slow link.
    ///
    /// A connection that was idle says nothing about the link, because a firewall may have dropped it.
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
            // The timeout belongs to the oldest unanswered request.
            self.unanswered
                .push_back((bytes_of(&request), std::time::Instant::now()));
            if self.unanswered.len() == 1 {
                self.restart_timeout();
            }
            self.term = request.vote.leader_id.term.0;

            // A commit index tells the follower that its state is fresh. A leader without a majority cannot know that,
            // because another leader may have committed more. So its heartbeats have none.
            let context = &self.link.context;
            if request.entries.is_empty() && context.leadership.has_lost_quorum() {
                request.leader_commit = None;
            }

            // The follower may show this commit to a client at once, so later reads on the leader must wait for it.
            context.progress.announce(request.leader_commit);

            connection.feed(Append { request }).await?;

            // Add the next request if it is ready. On a slow link, the caller has allowed time for only one.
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
                vote: Vote::new_committed(1.into(), 1),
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
