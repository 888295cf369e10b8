//! Calls to other members, in the form that openraft needs. `member::channels` is the receiving side.
//!
//! openraft asks the [`Factory`] for clients. Each is a [`Network`], which reaches its member through a [`Link`]. Each kind
//! of traffic has a separate connection, so that large entries delay no heartbeat and no vote:
//!
//! | traffic | connection |
//! | --- | --- |
//! | entries | stays open, and is [pipelined](super::pipeline) |
//! | heartbeats | stays open |
//! | votes and handovers | is taken from the [standby](super::standby), or opened |
//! | a [snapshot](super::snapshot) | is opened for the transfer |
//!
//! A *stream* is a series of append requests and their replies on one connection. An error ends it, and openraft then
//! starts another. A *standby* connection is an idle one that was opened in advance, so that an election need not wait.
//!
//! The kind of an error decides what openraft does next. After [`unreachable()`] it pauses. After [`broken`] it tries
//! again at once, unless many such errors follow each other.

use std::{future::Future, io, sync::Arc, time::Duration};

use common::transport::{Connection, Wire, exchange};
use futures::{Stream, StreamExt, stream};
use openraft::{
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{
        self, AppendEntriesRequest, AppendError, ConflictHint, SnapshotResponse,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use raftnoded_base::{engine::Engine, tls::Keys};
use tokio::{sync::Semaphore, time::Instant};

use super::{
    forks::Forks,
    hedge::hedged,
    leadership::{LeaderTerm, Leadership},
    patience::Patience,
    pipeline::Pipeline,
    protocol::{
        self, AppendConnection, Channel, ControlReply, ControlRequest, Expected, Reply, Request,
    },
    standby::Standby,
    table::Peers,
};
use crate::{
    storage::{
        log::LogStore,
        machine::{Progress, SnapshotData},
    },
    timing::{Timeouts, Timing},
    types::{
        LogId, MemberId, MemberInfo, NOBODY, TypeConfig, Vote,
        codec::{AppendReply, AppendResult},
        errors::{StopReason, StopSender},
        term,
    },
};

pub(super) type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;
pub(super) type Appended = raft::AppendResult<TypeConfig>;
pub(super) type RpcError = RPCError<TypeConfig>;

/// The shared state of all clients.
pub struct Context {
    /// This member.
    pub id: MemberId,
    /// The keys of this member, if the cluster is secured.
    pub keys: Option<Arc<Keys>>,
    /// How many large append requests may be unanswered on one connection.
    pub(crate) in_flight: usize,
    pub(crate) timing: Arc<Timing>,
    /// What this member knows about each peer, such as its address and what it has acknowledged.
    pub peers: Peers,
    /// The idle connections to the other voters.
    pub(crate) standby: Standby,
    pub leadership: Arc<Leadership>,
    pub progress: Arc<Progress>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) log: LogStore,
    pub(crate) forks: Arc<Forks>,
    /// Takes the reason if another member says that this one must stop.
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

/// Opens connections to one other member, and interprets its replies.
pub(super) struct Link {
    pub(super) context: Arc<Context>,
    /// The other member. The id of this one is in `context`.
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

    /// Returns the current address. It is looked up for each call, because openraft keeps a client when its member moves.
    pub(super) fn address(&self) -> String {
        let known = self.context.peers.address(self.id);
        known.unwrap_or_else(|| self.info.peer_address.clone())
    }

    fn member(&self) -> MemberId {
        MemberId {
            cluster: self.context.id.cluster,
            node: self.id,
            incarnation: self.info.incarnation,
        }
    }

    pub(super) fn timeouts(&self) -> Timeouts {
        self.context.timing.timeouts()
    }

    /// Opens a channel on a new connection. If that is slow, further attempts run beside the first.
    pub(super) async fn open<In: Wire, Out: Wire>(
        &self,
        channel: Channel,
    ) -> io::Result<Connection<In, Out>> {
        hedged(self.timeouts().reply(), || self.open_once(channel)).await
    }

    /// Connects to the member, and checks that it answers with the data directory that has joined.
    pub(super) async fn open_once<In: Wire, Out: Wire>(
        &self,
        channel: Channel,
    ) -> io::Result<Connection<In, Out>> {
        let (from, to) = (self.context.id, self.id);
        let request = match term::has_lineages(&*self.context.engine) {
            true => Request::Greet {
                from,
                to,
                channel,
                side: self.context.forks.own_side(),
            },
            false => Request::Open { from, to, channel },
        };
        let address = self.address();
        let name = &self.info.name;
        let keys = self.context.keys.as_deref();
        let expected = Expected::member(&self.info);

        let called = protocol::call(keys, &address, expected, request, Timeouts::CALL).await;
        let peers = &self.context.peers;
        peers.log_reachable(self.id, name, called.as_ref().err());
        let (connection, reply) = called?;

        // A member that refuses the call may lack the entry that has added this one.
        if matches!(reply, Reply::Refused { .. } | Reply::Forked { .. }) {
            peers.request_introduction(self.id);
        }

        // An incarnation identifies a data directory. A member with another one has lost its votes and entries.
        let rejection = match reply {
            Reply::Welcome { incarnation, boot } if incarnation == self.info.incarnation => {
                // `boot` identifies the process. After a restart, the member may accept a snapshot that it has refused.
                peers.catch_up(self.id, |catch_up| catch_up.answers(boot));
                return Ok(protocol::open(connection));
            }
            Reply::Welcome { .. } => format!(
                "{name} answers at {address} with a different data directory than the one that joined; if \
                 that directory is lost, replace the member"
            ),
            Reply::Forked { incarnation, side } => {
                let is_proven = true;
                self.context.forks.compare(
                    MemberId {
                        incarnation,
                        ..self.member()
                    },
                    side,
                    is_proven,
                );
                "its history has forked from that of this member".to_owned()
            }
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

    /// Stops this member, because the member named `by` says that it was removed. Returns the error for the call.
    fn removed(&self, by: String) -> io::Error {
        let reason = StopReason::Removed { by: Some(by) };
        self.context.stop.send_replace(Some(reason));
        io::Error::new(
            io::ErrorKind::PermissionDenied,
            "this member was removed from the cluster",
        )
    }

    /// Notes a follower's reply to the leader of a `term`, and translates it for openraft.
    ///
    /// `had_entries` tells whether the request had entries, which a heartbeat has not.
    ///
    /// The outer error is a failed call. The inner one is a rejection by the rules of Raft, which openraft acts on.
    #[expect(
        clippy::result_large_err,
        reason = "openraft's error has room for a member"
    )]
    pub(super) fn replied(
        &self,
        term: u64,
        had_entries: bool,
        reply: AppendReply,
    ) -> Result<Appended, RpcError> {
        let peers = &self.context.peers;
        peers.replied(self.id, reply.disk);

        match reply.result {
            // `Awaited` is the same success as `Matching`. It only adds that clients of the follower wait for changes.
            AppendResult::Matching(matching) | AppendResult::Awaited(matching) => {
                let matching: Option<LogId> = matching.map(Into::into);

                // Note the acknowledgement. The table of peers answers whether the leader wants to purge entries that this
                // follower still needs. `CatchUp::cut` sets that limit.
                let blocks_purge =
                    matching.is_some_and(|last| peers.acknowledged(self.id, term, last));

                // openraft purges nothing that a stream of entries needs, so end that stream. The follower needs a
                // snapshot after the purge. Heartbeats still succeed, so the follower keeps hearing its leader.
                if blocks_purge && had_entries {
                    return Err(unreachable(&io::Error::other("it is too far behind")));
                }
                Ok(Ok(matching))
            }
            AppendResult::Conflict(entry) => {
                let conflict = self.conflict(term, entry.into(), None)?;
                Ok(Err(conflict))
            }
            AppendResult::HintedConflict(entry, ends) => {
                let hint = ConflictHint::new(ends.into_iter().map(Into::into).collect());
                let conflict = self.conflict(term, entry.into(), Some(hint))?;
                Ok(Err(conflict))
            }
            AppendResult::HigherVote(vote) => {
                let vote = deposing(vote.into(), term, self.context.id.node);
                Ok(Err(AppendError::HigherVote(vote)))
            }
            // Report the follower as unreachable, so that openraft pauses. The reply does not say why.
            AppendResult::RetryLater => Err(unreachable(&io::Error::other(
                "it has refused the request: its disk or memory is full, or the request does not fit its log",
            ))),
        }
    }

    /// Translates a follower's reply that it lacks an entry. Fails if it has acknowledged that entry before, because its
    /// log has then lost data.
    #[expect(
        clippy::result_large_err,
        reason = "openraft's error has room for a member"
    )]
    fn conflict(
        &self,
        term: u64,
        entry: LogId,
        hint: Option<ConflictHint<TypeConfig>>,
    ) -> Result<AppendError<TypeConfig>, RpcError> {
        let Some(lost) = self.context.peers.lacks(self.id, term, entry) else {
            return Ok(AppendError::Conflict {
                log_id: entry,
                hint,
            });
        };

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

        // Hide the conflict from openraft, which would send the entries again as if nothing had happened.
        Err(unreachable(&io::Error::other(
            "it has lost acknowledged log entries",
        )))
    }

    /// Tells the member in the background that its log has lost the entry `acknowledged`, so that it stops.
    fn report_lost_log(&self, term: u64, acknowledged: LogId) {
        let own = self.context.id;
        let request = Request::LogLost {
            member: self.member(),
            leader: own.node,
            term,
            acknowledged: acknowledged.into(),
        };

        let address = self.address();
        let keys = self.context.keys.clone();
        let expected = Expected::member(&self.info);
        common::task::spawn(async move {
            protocol::ask(keys.as_deref(), &address, expected, request, Timeouts::CALL).await
        });
    }

    /// Sends a control request on the standby connection, or else on a new one.
    async fn control_once(&self, request: ControlRequest) -> io::Result<ControlReply> {
        if let Some(mut connection) = self.take_standby(Channel::Control)
            && let Ok(reply) = exchange(&mut connection, request).await
        {
            self.keep_standby(Channel::Control, connection);
            return Ok(reply);
        }

        // There was no standby connection, or it has broken, for example because the member has restarted.
        let mut connection = self.open_once(Channel::Control).await?;
        let reply = exchange(&mut connection, request).await?;
        self.keep_standby(Channel::Control, connection);
        Ok(reply)
    }

    /// Sends a control request. A slow one is sent again, so each kind of request must be safe to repeat.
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

    /// Asks the member for its vote. A `pre_vote` only asks whether it would vote, and changes no term.
    async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let peers = &self.context.peers;

        // A pre-vote for the next term could end an election whose votes are on their way. So wait for the answer to
        // the previous request.
        if pre_vote && peers.owes_vote(self.id) {
            return Err(broken(&io::Error::other(
                "the previous request has no answer yet",
            )));
        }

        // The member owes a vote until this guard is dropped.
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

/// Returns the vote that a follower has replied to the leader of a `term`, in a form that makes that leader step down.
///
/// If disks were rolled back, the follower may know a later term of this very leader. openraft would take that vote for
/// its own, and go on leading the earlier term.
pub(super) fn deposing(vote: Vote, term: u64, own_id: u64) -> Vote {
    let is_forgotten = vote.leader_id.term.0 > term && vote.leader_id.voted_for == own_id;
    match is_forgotten {
        true => Vote::new(vote.leader_id.term.0.into(), NOBODY),
        false => vote,
    }
}

/// Returns an error after which openraft pauses before its next attempt.
fn unreachable(error: &io::Error) -> RpcError {
    RPCError::Unreachable(Unreachable::new(error))
}

/// Returns an error after which openraft tries again at once. Only a series of them causes a pause.
pub(super) fn broken(error: &io::Error) -> RpcError {
    RPCError::Network(NetworkError::new(error))
}

/// A client for one member, with its own append connection.
pub(crate) struct Network {
    link: Arc<Link>,
    /// The append connection between two streams. During a stream, the [`Pipeline`] has it.
    connection: Option<AppendConnection>,
    /// Decides how long a request may stay unanswered before the connection is replaced.
    patience: Patience,
}

impl Network {
    /// Returns an append connection for the next stream: the standby one, or else a new one.
    async fn reconnect(&mut self) -> io::Result<AppendConnection> {
        // A firewall may have dropped a standby connection while it was idle, so its first reply gets a short time limit.
        let standby = self.link.take_standby(Channel::Append);
        self.patience.was_idle = standby.is_some();
        if let Some(connection) = standby {
            return Ok(connection);
        }

        // Connecting should take no longer than the reply to a request without entries.
        let no_requests = std::iter::empty();
        let deadline = Instant::now() + self.patience.with(self.link.timeouts(), no_requests);
        let connection = self.link.open(Channel::Append).await;

        // After a timeout, requests get extra time in case the link is slow. If the member cannot be reached at all,
        // the link was not the cause, so take that time back.
        self.patience.is_link_slow &= connection.is_ok();

        // A leader without a majority pauses its heartbeats, so that the others can elect a new one. A heartbeat that has
        // waited long for its connection could arrive during that pause, and prevent the election. So fail this stream,
        // and keep the connection for the next one.
        let is_late = Instant::now() > deadline;
        if is_late && self.link.context.leadership.has_lost_quorum() {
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

    /// Sends a stream of append requests, and returns the stream of their replies.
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

            // The pipeline puts a sound connection back when it ends.
            let pipeline = Pipeline::new(
                input,
                connection,
                &mut self.connection,
                &self.link,
                &mut self.patience,
            );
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
        // Keep the pauses short, so that a member that returns is noticed soon. A refused connection costs little.
        let pauses = [20, 50, 100].into_iter().chain(std::iter::repeat(200));
        Some(Backoff::new(pauses.map(Duration::from_millis)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_term_of_the_leader_itself_deposes_it() {
        let forgotten = Vote::new_committed(4.into(), 1);
        assert_eq!(deposing(forgotten, 3, 1), Vote::new(4.into(), NOBODY));

        for vote in [
            Vote::new_committed(3.into(), 1),
            Vote::new_committed(4.into(), 2),
        ] {
            assert_eq!(deposing(vote, 3, 1), vote);
        }
    }
}
