//! Calls to other members, in the form that openraft needs.
//!
//! Entries and heartbeats each have a connection per member that stays open. Votes and leadership
//! transfers share another one, and a snapshot opens its own. Append requests are pipelined: some
//! may be sent before the first is answered.

use std::{collections::VecDeque, future::Future, io, pin::Pin, sync::Arc, time::Duration};

use common::transport::{Connection, Wire, exchange};
use futures::{FutureExt, SinkExt, Stream, StreamExt, future::OptionFuture, stream, stream::Fuse};
use openraft::{
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{
        self, AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{
    sync::Semaphore,
    time::{Instant, Sleep},
};

use super::{
    hedge::hedged,
    pace::Pace,
    patience::Patience,
    protocol::{
        self, AppendConnection, Channel, ControlReply, ControlRequest, Expected, Reply, Request,
    },
    standby::Standby,
    table::Peers,
};
use crate::{
    engine::Engine,
    raft::{
        StopReason, StopSender,
        batching::OVERLAP_BYTES,
        codec::{Append, AppendReply, AppendResult},
        election::leader::{LeaderTerm, Leadership},
        log::size_of,
        machine::{Progress, SnapshotData},
        timing::{Timeouts, Timing},
        types::{LogId, MemberId, MemberInfo, TypeConfig, Vote},
    },
    tls::Keys,
};

pub(super) type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;
type Appended = raft::AppendResult<TypeConfig>;
type RpcError = RPCError<TypeConfig>;

/// The shared state of all clients.
pub struct Context {
    pub id: MemberId,
    pub keys: Option<Arc<Keys>>,
    /// How many large append requests may be unanswered on one connection.
    pub(crate) in_flight: usize,
    pub(crate) timing: Arc<Timing>,
    pub peers: Peers,
    pub(crate) standby: Standby,
    pub leadership: Arc<Leadership>,
    pub progress: Arc<Progress>,
    pub(crate) engine: Arc<dyn Engine>,
    pub stop: StopSender,
    /// Lets one snapshot be sent at a time.
    pub(crate) snapshot_slot: Semaphore,
}

/// Creates the clients of openraft.
pub(crate) struct Factory {
    context: Arc<Context>,
}

impl Factory {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context }
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, info: &MemberInfo) -> Network {
        Network {
            link: Link::new(&self.context, target, info),
            connection: None,
            patience: Patience::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, info: &MemberInfo) -> Network {
        let mut network = self.new_client(target, info).await;
        network.patience.is_for_heartbeats = true;
        network
    }
}

/// The way to one member.
pub(super) struct Link {
    pub(super) context: Arc<Context>,
    pub(super) id: u64,
    pub(super) info: MemberInfo,
}

impl Link {
    pub(super) fn new(context: &Arc<Context>, id: u64, info: &MemberInfo) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            id,
            info: info.clone(),
        })
    }

    /// Looks the address up at every call: openraft keeps a client when the member has moved.
    pub(super) fn address(&self) -> String {
        let known = self.context.peers.address(self.id);
        known.unwrap_or_else(|| self.info.peer_address.clone())
    }

    fn timeouts(&self) -> Timeouts {
        self.context.timing.timeouts()
    }

    /// Opens a channel on a new connection.
    pub(super) async fn open<In: Wire, Out: Wire>(
        &self,
        channel: Channel,
    ) -> io::Result<Connection<In, Out>> {
        hedged(self.timeouts().reply(), || self.open_once(channel)).await
    }

    pub(super) async fn open_once<In: Wire, Out: Wire>(
        &self,
        channel: Channel,
    ) -> io::Result<Connection<In, Out>> {
        let request = Request::Open {
            from: self.context.id,
            to: self.id,
            channel,
        };
        let (address, name) = (self.address(), &self.info.name);
        let (keys, expected) = (self.context.keys.as_deref(), Expected::member(&self.info));
        let called = protocol::call(keys, &address, expected, request, Timeouts::CALL).await;
        let peers = &self.context.peers;
        peers.log_reachable(self.id, name, called.as_ref().err());
        let (connection, reply) = called?;
        let rejection = match reply {
            Reply::Welcome { incarnation, boot } if incarnation == self.info.incarnation => {
                peers.catch_up(self.id, |it| it.answers(boot));
                return Ok(protocol::open(connection));
            }
            Reply::Welcome { .. } => format!(
                "{name} answers at {address} with a different data directory than the one that joined; if \
                 that directory is lost, replace the member"
            ),
            Reply::Refused { message } => message,
            Reply::Removed { by } => return Err(self.removed(by)),
            _ => {
                return Err(io::Error::new(
                    io::ErrorKind::ConnectionRefused,
                    "it has not joined the cluster yet",
                ));
            }
        };
        peers.log_rejection(self.id, name, &rejection);
        Err(io::Error::new(io::ErrorKind::PermissionDenied, rejection))
    }

    fn removed(&self, by: String) -> io::Error {
        let reason = StopReason::Removed { by: Some(by) };
        self.context.stop.send_replace(Some(reason));
        io::Error::new(
            io::ErrorKind::PermissionDenied,
            "this member was removed from the cluster",
        )
    }

    /// Takes a follower's reply to the leader of a term.
    #[expect(
        clippy::result_large_err,
        reason = "openraft's error has room for a member"
    )]
    fn replied(
        &self,
        term: u64,
        had_entries: bool,
        reply: AppendReply,
    ) -> Result<Appended, RpcError> {
        let peers = &self.context.peers;
        peers.replied(self.id, reply.disk);
        Ok(match reply.result {
            AppendResult::Matching(matching) => {
                let matching: Option<LogId> = matching.map(Into::into);
                let is_cut = matching.is_some_and(|last| peers.acknowledged(self.id, term, last));
                if is_cut && had_entries {
                    // openraft purges no entry that a stream still needs.
                    return Err(unreachable(&io::Error::other("it is too far behind")));
                }
                Ok(matching)
            }
            AppendResult::Conflict(entry) => {
                let entry: LogId = entry.into();
                if let Some(lost) = peers.lacks(self.id, term, entry) {
                    if lost.new {
                        tracing::error!(
                            peer = self.id,
                            name = self.info.name,
                            acknowledged = lost.acknowledged.index(),
                            lacks = entry.index(),
                            "a member has lost acknowledged log entries: replace it"
                        );
                    }
                    self.report_lost_log(term, lost.acknowledged);
                    // openraft must not know: it would send the entries again.
                    return Err(unreachable(&io::Error::other(
                        "it has lost acknowledged log entries",
                    )));
                }
                Err(AppendError::Conflict {
                    log_id: entry,
                    hint: None,
                })
            }
            AppendResult::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
            // openraft waits before it tries an unreachable member again.
            AppendResult::DiskFull => {
                return Err(unreachable(&io::Error::new(
                    io::ErrorKind::StorageFull,
                    "its disk or memory is full",
                )));
            }
        })
    }

    /// Tells a member that its log was truncated, so that it stops.
    fn report_lost_log(&self, term: u64, acknowledged: LogId) {
        let own = self.context.id;
        let request = Request::LogLost {
            member: MemberId {
                cluster: own.cluster,
                node: self.id,
                incarnation: self.info.incarnation,
            },
            leader: own.node,
            term,
            acknowledged: acknowledged.into(),
        };
        let (address, keys) = (self.address(), self.context.keys.clone());
        let expected = Expected::member(&self.info);
        tokio::spawn(async move {
            protocol::ask(keys.as_deref(), &address, expected, request, Timeouts::CALL).await
        });
    }

    async fn control_once(&self, request: ControlRequest) -> io::Result<ControlReply> {
        if let Some(mut connection) = self.take_standby(Channel::Control)
            && let Ok(reply) = exchange(&mut connection, request).await
        {
            self.keep_standby(Channel::Control, connection);
            return Ok(reply);
        }
        // The member may have restarted.
        let mut connection = self.open_once(Channel::Control).await?;
        let reply = exchange(&mut connection, request).await?;
        self.keep_standby(Channel::Control, connection);
        Ok(reply)
    }

    /// Sends a control request. All of them can be repeated.
    ///
    /// It waits longer than openraft asks for, because a late vote counts while its election runs.
    async fn control(&self, request: ControlRequest) -> Result<ControlReply, RpcError> {
        let attempts = hedged(self.timeouts().reply(), || self.control_once(request));
        let reply = tokio::time::timeout(Timeouts::SYNCED_CALL, attempts).await;
        match reply.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(ControlReply::Removed { by }) => Err(unreachable(&self.removed(by))),
            Ok(reply) => Ok(reply),
            Err(error) => Err(unreachable(&error)),
        }
    }

    async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let peers = &self.context.peers;
        // A pre-vote for the next term could end an election whose votes are on their way.
        if pre_vote && peers.owes_vote(self.id) {
            return Err(broken(&io::Error::other(
                "the previous request has no answer yet",
            )));
        }
        let _unanswered = peers.start_vote_request(self.id, request.last_log_id);
        let request = ControlRequest::Vote {
            vote: request.vote.into(),
            last: request.last_log_id.map(Into::into),
            transfer: request.leadership_transfer_from.is_some(),
            pre_vote,
        };
        match self.control(request).await? {
            ControlReply::Vote {
                vote,
                last,
                granted,
            } => {
                let vote: Vote = vote.into();
                Ok(VoteResponse::new(vote, last.map(Into::into), granted))
            }
            _ => Err(broken(&io::ErrorKind::InvalidData.into())),
        }
    }
}

fn unreachable(error: &io::Error) -> RpcError {
    RPCError::Unreachable(Unreachable::new(error))
}

fn broken(error: &io::Error) -> RpcError {
    RPCError::Network(NetworkError::new(error))
}

/// A client for one member, with its own append connection.
pub(crate) struct Network {
    link: Arc<Link>,
    connection: Option<AppendConnection>,
    patience: Patience,
}

impl Network {
    /// Opens the append connection for a request that waits.
    ///
    /// A leader without a majority pauses its heartbeats, so that the others can elect a new one. A heartbeat that has
    /// waited long for its connection could arrive in each pause. So it fails, and the next one gets the connection.
    async fn reconnect(&mut self) -> io::Result<AppendConnection> {
        let standby = self.link.take_standby(Channel::Append);
        self.patience.was_idle = standby.is_some();
        if let Some(connection) = standby {
            return Ok(connection);
        }
        let deadline =
            Instant::now() + self.patience.with(self.link.timeouts(), std::iter::empty());
        let connection = self.link.open(Channel::Append).await;
        self.patience.is_link_slow &= connection.is_ok();
        if Instant::now() > deadline && self.link.context.leadership.has_lost_quorum() {
            self.connection = Some(connection?);
            return Err(io::ErrorKind::TimedOut.into());
        }
        connection
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    /// openraft itself uses only [`stream_append`](Self::stream_append).
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<Appended, RpcError> {
        let mut replies = self.stream_append(stream::iter([request]), option).await?;
        let Some(reply) = replies.next().await else {
            return Err(broken(&io::ErrorKind::UnexpectedEof.into()));
        };
        reply
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<Appended, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>>
            + openraft::OptionalSend
            + Unpin
            + 'static,
    {
        Box::pin(async move {
            let connection = match self.connection.take() {
                Some(connection) => connection,
                None => self
                    .reconnect()
                    .await
                    .map_err(|error| unreachable(&error))?,
            };
            let pipeline = Pipeline {
                connection: Some(connection),
                home: &mut self.connection,
                link: &self.link,
                requests: Requests {
                    input: input.fuse(),
                    commit: None,
                    delay: Box::pin(tokio::time::sleep(Duration::ZERO)),
                    pace: Pace::default(),
                },
                unanswered: VecDeque::new(),
                term: 0,
                replacement: None,
                patience: &mut self.patience,
                timeout: Box::pin(tokio::time::sleep(Duration::ZERO)),
            };
            let replies: BoxStream<'s, _> = Box::pin(stream::unfold(
                pipeline,
                async |mut pipeline: Pipeline<'s, _>| Some((pipeline.next().await?, pipeline)),
            ));
            Ok(replies)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.link.vote(request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.link.vote(request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            sent = self.link.send_snapshot(vote, snapshot) => match sent {
                Ok(answer) => Ok(SnapshotResponse::new(answer)),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let leader = LeaderTerm::from(request.from_leader());
        self.link.context.leadership.handed_over(leader);
        let request = ControlRequest::Transfer {
            from: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last: request.last_log_id().map(|id| (*id).into()),
        };
        match self.link.control(request).await? {
            ControlReply::Done => Ok(Ok(())),
            _ => Err(broken(&io::Error::other("it rejected the transfer"))),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        // A refused connection costs little, and a member that returns is noticed soon.
        let pauses = [20, 50, 100].into_iter().chain(std::iter::repeat(200));
        Some(Backoff::new(pauses.map(Duration::from_millis)))
    }
}

fn bytes_of(request: &AppendEntriesRequest<TypeConfig>) -> usize {
    request.entries.iter().map(size_of).sum()
}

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
                () = &mut self.delay, if self.commit.is_some() => {
                    self.pace.expired();
                    return self.commit.take();
                }
            }
        }
    }
}

/// Sends append requests on one connection, some of them before earlier ones are answered.
struct Pipeline<'s, S> {
    /// `None` after an error.
    connection: Option<AppendConnection>,
    /// Where the connection goes when all requests are answered.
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

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<'_, S> {
    /// Returns the next reply, in the order of the requests.
    async fn next(&mut self) -> Option<Result<Appended, RpcError>> {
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
            connection.feed(Append(request)).await?;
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
