//! Answers other members.
//!
//! The peer port is open from the start, also while the node has no cluster yet: founders and
//! joining nodes are asked who they are ([`formation`](crate::raft::member::formation)).
//!
//! In a closed cluster, a member speaks only for itself: its key must be the one in the membership.
//! Strangers can only ask to join, with a token.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use common::transport::{self, Connection, MAX_HANDSHAKE_BYTES, Peer, framed};
use futures::{FutureExt, SinkExt, StreamExt, future::ready};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use parking_lot::RwLock;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
};

use crate::{
    process::{
        connections::{Capacity, Connections, PendingLogin},
        failure::Failure,
        open_files::Files,
    },
    raft::{
        Consensus,
        membership::upgrade::{self, RequiredLevel},
        peer::{
            discovery::StopReason,
            leadership::LeaderTerm,
            protocol::{
                self, Channel, ControlReply, ControlRequest, Hello, JoinGrant, NodeInfo, NodeState,
                Reply, Request,
            },
        },
        timing::stretch,
        types::{
            AppliedMembers, Entry, LogId, MemberId, StoredMembership, TypeConfig, Vote,
            codec::{Append, AppendReply, AppendResult},
            position,
        },
    },
    tls::{Handshakes, Keys},
};

/// How long a caller may take to send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of this node.
#[derive(Clone)]
pub(crate) enum Phase {
    Starting,
    /// Has a damaged state, and waits for that of another member.
    Damaged,
    /// Waits for the other founders in the list.
    Founding(Vec<(String, String)>),
    /// Waits to be added to a cluster.
    Waiting(watch::Sender<Option<JoinGrant>>),
    Member(Arc<Consensus>),
}

/// The peer port.
#[derive(Clone)]
pub struct PeerServer {
    /// This node, with the state that it had when it started.
    node: Arc<NodeInfo>,
    phase: Arc<RwLock<Phase>>,
    /// For a node that is not open.
    keys: Option<Arc<Keys>>,
    handshakes: Option<Arc<Handshakes>>,
    pub required: Arc<dyn RequiredLevel>,
    connections: Connections,
    /// Keeps the connections of [`Channel::Standby`] from using up the limit of the port.
    standby_slots: Arc<Semaphore>,
}

impl PeerServer {
    /// Starts to accept connections. A node that is not open gives its `keys`.
    pub fn start(
        listener: TcpListener,
        node: NodeInfo,
        keys: Option<Arc<Keys>>,
        required: Arc<dyn RequiredLevel>,
    ) -> Result<Self, Failure> {
        let limit = Files::of_process().peers;
        let server = Self {
            node: Arc::new(node),
            phase: Arc::new(RwLock::new(Phase::Starting)),
            handshakes: Handshakes::new(keys.as_deref(), None)?.map(Arc::new),
            keys,
            required,
            connections: Connections::default(),
            standby_slots: Arc::new(Semaphore::new(limit / 4)),
        };
        let serving = server.clone();
        server.connections.accept(
            listener,
            limit,
            limit / 2,
            move |socket, capacity, pending_login| {
                let server = serving.clone();
                async move {
                    if capacity == Capacity::Available
                        && let Err(error) = server.serve(socket, pending_login).await
                    {
                        tracing::debug!(%error, "connection from a member ended");
                    }
                }
            },
        );
        Ok(server)
    }

    /// Returns this node, with the state that it had when it started.
    pub fn node(&self) -> &NodeInfo {
        &self.node
    }

    /// Returns the keys of a node that is not open.
    pub fn keys(&self) -> Option<&Keys> {
        self.keys.as_deref()
    }

    pub(crate) fn set_phase(&self, phase: Phase) {
        *self.phase.write() = phase;
    }

    /// Says whether a member that is starting waits for the state of another one.
    pub fn set_damaged(&self, is_damaged: bool) {
        self.set_phase(match is_damaged {
            true => Phase::Damaged,
            false => Phase::Starting,
        });
    }

    fn phase(&self) -> Phase {
        self.phase.read().clone()
    }

    /// Closes all connections and waits for their tasks.
    pub async fn shutdown(&self) {
        self.connections.close().await;
        self.set_phase(Phase::Starting);
    }

    /// Describes this node as it is now.
    pub(crate) fn node_info(&self) -> NodeInfo {
        let mut node = NodeInfo::clone(&self.node);
        match self.phase() {
            Phase::Starting | Phase::Damaged => {}
            Phase::Founding(list) => node.state = NodeState::Founding { list },
            Phase::Waiting(_) => {
                node.state = NodeState::Waiting;
                node.token = self.keys().and_then(Keys::join_token).cloned();
            }
            Phase::Member(consensus) => node.state = consensus.node_state(),
        }
        node
    }

    /// Reads the hello of a caller.
    async fn greet(
        &self,
        socket: TcpStream,
    ) -> io::Result<Option<(Connection<Hello, Reply>, Hello)>> {
        let handshakes = self.handshakes.as_deref();
        let Some(socket) = Handshakes::open(handshakes, socket).await? else {
            return Ok(None);
        };
        let mut connection = framed(socket, MAX_HANDSHAKE_BYTES);
        let hello = connection.next().await.transpose()?;
        Ok(hello.map(|hello| (connection, hello)))
    }

    async fn serve(&self, socket: TcpStream, pending_login: PendingLogin) -> io::Result<()> {
        transport::tune(&socket)?;
        let greeted = tokio::time::timeout(HELLO_TIMEOUT, self.greet(socket)).await;
        let Some((connection, hello)) = greeted?? else {
            return Ok(());
        };
        self.answer(connection, hello, Some(pending_login)).await
    }

    async fn answer(
        &self,
        mut connection: Connection<Hello, Reply>,
        hello: Hello,
        pending_login: Option<PendingLogin>,
    ) -> io::Result<()> {
        let fault = hello.fault(&self.node);
        if let Some(message) = fault.or_else(|| self.refusal(&connection, &hello.request)) {
            let reply = match hello.request {
                // A refusal would mean that this release is too old.
                Request::Level(_) | Request::Compare { .. } => Reply::Later { message },
                _ => Reply::Refused { message },
            };
            return connection.send(reply).await;
        }
        drop(pending_login);
        let reply = match (hello.request, self.phase()) {
            (Request::Identify, _) => Reply::Node(Box::new(self.node_info())),
            (Request::Level(request), _) => upgrade::answer(self, request).await,
            (Request::Admit(grant), phase) => self.admit(grant, &phase),
            (
                Request::Open {
                    channel: Channel::State { .. },
                    ..
                },
                Phase::Damaged,
            ) => Reply::Refused {
                message: "its state is damaged, too".to_owned(),
            },
            (Request::Open { from, to, channel }, Phase::Member(consensus)) => {
                let peer = connection.get_ref().peer();
                let rejection = consensus.rejection(from, peer.as_ref(), to, &self.node.name);
                match rejection.or_else(|| consensus.lacks_state(channel)) {
                    Some(rejection) => rejection,
                    None if channel == Channel::Standby
                        && self.standby_slots.available_permits() == 0 =>
                    {
                        Reply::NotReady
                    }
                    None => {
                        let welcome = Reply::Welcome {
                            incarnation: self.node.incarnation,
                            boot: self.node.boot,
                        };
                        connection.send(welcome).await?;
                        let serving =
                            self.serve_channel(&consensus, from.node, channel, connection);
                        let Some(peer) = peer else {
                            return serving.await;
                        };
                        return tokio::select! {
                            served = serving => served,
                            () = consensus.key_revoked(peer.key()) => Ok(()),
                        };
                    }
                }
            }
            (
                request @ (Request::Check { cluster, to } | Request::Measure { cluster, to }),
                Phase::Member(consensus),
            ) if (cluster, to) == (consensus.id.cluster, consensus.id.node) => {
                consensus.answer_check(&request)
            }
            (Request::Compare { to, question }, Phase::Member(consensus)) if to == consensus.id => {
                Reply::Compared(consensus.answer_question(question).await)
            }
            (Request::Differs(member), Phase::Member(consensus)) => {
                consensus.note_difference(member);
                Reply::Done
            }
            (Request::Join(request), Phase::Member(consensus)) => consensus.join(&request).await,
            (Request::UpdateAddresses(update), Phase::Member(consensus)) => {
                consensus.update_addresses(&update).await
            }
            (Request::Dismiss(member), Phase::Member(consensus)) => {
                if member == consensus.id {
                    consensus
                        .stop
                        .send_replace(Some(StopReason::Removed { by: None }));
                }
                Reply::Done
            }
            (
                Request::LogLost {
                    member,
                    leader,
                    term,
                    acknowledged,
                },
                Phase::Member(consensus),
            ) => {
                if member == consensus.id {
                    consensus.check_lost_log(leader, term, acknowledged.into());
                }
                Reply::Done
            }
            // `fault` has rejected unknown requests.
            _ => Reply::NotReady,
        };
        connection.send(reply).await
    }

    async fn serve_channel(
        &self,
        consensus: &Consensus,
        from: u64,
        channel: Channel,
        mut connection: Connection<Hello, Reply>,
    ) -> io::Result<()> {
        match channel {
            Channel::Append => {
                consensus
                    .serve_append(from, protocol::open(connection))
                    .await
            }
            Channel::Control | Channel::Watch => {
                let (name, connection) = (&self.node.name, protocol::open(connection));
                consensus.serve_control(from, name, connection).await
            }
            Channel::State { .. } => {
                consensus
                    .serve_state(from, protocol::open(connection))
                    .await
            }
            Channel::Standby => {
                let Ok(slot) = self.standby_slots.try_acquire() else {
                    return Ok(());
                };
                let hello = connection.next().await.transpose()?;
                drop(slot);
                // A second standby hello would nest without limit.
                match hello.filter(|hello| {
                    !matches!(
                        hello.request,
                        Request::Open {
                            channel: Channel::Standby,
                            ..
                        }
                    )
                }) {
                    Some(hello) => Box::pin(self.answer(connection, hello, None)).await,
                    None => Ok(()),
                }
            }
            Channel::Snapshot => {
                consensus
                    .serve_snapshot(from, protocol::open(connection))
                    .await
            }
        }
    }

    /// Returns why a closed cluster rejects a request of this caller.
    fn refusal(&self, connection: &Connection<Hello, Reply>, request: &Request) -> Option<String> {
        let keys = self.keys()?;
        let name = &self.node.name;
        let Some(peer) = connection.get_ref().peer() else {
            return Some(format!(
                "{name} belongs to a secured cluster, and the caller does not use TLS; to join it, give \
                 --token with the token that `raftctl members invite` prints"
            ));
        };
        let is_member = |id| match self.phase() {
            Phase::Member(consensus) => consensus.has_key_of(&peer, id),
            _ => true,
        };
        let is_allowed = match request {
            // The reply to `Open` says if the caller was removed.
            Request::Open { from, .. } => is_member(from.node) || peer.is_certified_by(keys.ca()),
            Request::Identify | Request::Check { .. } | Request::Measure { .. } => {
                keys.credentials().belongs(&peer)
            }
            Request::Admit(_) => peer.is_certified_by(keys.ca()),
            Request::UpdateAddresses(update) => is_member(update.member.node),
            Request::Dismiss(_)
            | Request::LogLost { .. }
            | Request::Compare { .. }
            | Request::Differs(_) => match self.phase() {
                Phase::Member(consensus) => consensus.is_member_key(peer.key()),
                _ => false,
            },
            Request::Level(_) => match self.phase() {
                Phase::Member(consensus) => consensus.is_member_key(peer.key()),
                // A member that is starting cannot tell who was removed.
                _ => self.node.state == NodeState::Starting && peer.is_certified_by(keys.ca()),
            },
            Request::Join(_) | Request::Unknown => true,
        };
        (!is_allowed).then(|| format!("{name} does not know the key of the caller"))
    }

    /// Answers a leader that has added this node.
    fn admit(&self, grant: JoinGrant, phase: &Phase) -> Reply {
        match phase {
            Phase::Waiting(admitted) if grant.member.incarnation == self.node.incarnation => {
                let MemberId { cluster, node, .. } = grant.member;
                let cluster = format!("{cluster:032x}");
                // The leader repeats the request until this node has joined.
                if admitted.send_replace(Some(grant)).is_none() {
                    tracing::info!(cluster, node, "admitted to the cluster");
                }
                Reply::Done
            }
            Phase::Member(consensus) if consensus.id == grant.member => Reply::Done,
            Phase::Starting | Phase::Damaged => Reply::NotReady,
            _ => Reply::Refused {
                message: format!("{} is not waiting for this admission", self.node.name),
            },
        }
    }
}

impl Consensus {
    /// Describes this member, with the members that it knows and where it reaches them.
    fn node_state(&self) -> NodeState {
        let AppliedMembers {
            mut membership,
            highest_id,
        } = self.applied_members();
        if membership.nodes().next().is_none() {
            // The first entry cannot be committed before another founder joins.
            membership = StoredMembership::clone(&self.server_state().membership_config);
        }
        NodeState::Member {
            cluster_id: self.id.cluster,
            id: self.id.node,
            members: self.reachable_members(&membership).into_iter().collect(),
            highest_id,
        }
    }

    /// Returns whether a caller has the key of a member.
    fn has_key_of(&self, peer: &Peer, id: u64) -> bool {
        self.key_of(id) == Some(peer.key())
    }

    /// Returns why a caller may not open a channel to member `to`.
    fn rejection(
        &self,
        from: MemberId,
        peer: Option<&Peer>,
        to: u64,
        own_name: &str,
    ) -> Option<Reply> {
        let own = self.id;
        let message = if from.cluster != own.cluster {
            format!(
                "the caller belongs to cluster {:032x}, this member to {:032x}: check the addresses in \
                 the settings of both",
                from.cluster, own.cluster
            )
        } else if self.applied_members().removed(from.node) {
            return Some(Reply::Removed {
                by: own_name.to_owned(),
            });
        } else if to != own.node {
            format!(
                "the caller expects member {to}, but this is member {}; correct the addresses",
                own.node
            )
        } else {
            match self.server_state().membership_config.get_node(&from.node) {
                Some(known) if known.incarnation != from.incarnation => format!(
                    "member {} ({}) joined with another data directory; one that was emptied or \
                     copied must not come back under the old id: replace the member",
                    from.node, known.name
                ),
                _ if peer.is_some_and(|peer| !self.has_key_of(peer, from.node)) => format!(
                    "this member does not know the key of member {}: it joined a moment ago, or it is \
                     another node",
                    from.node
                ),
                _ => return None,
            }
        };
        tracing::warn!(from = from.node, message, "refused a member");
        Some(Reply::Refused { message })
    }

    /// Checks the report of a leader that this member lacks an entry that it has acknowledged. A
    /// later leader may have truncated the log.
    fn check_lost_log(&self, leader: u64, term: u64, acknowledged: LogId) {
        let metrics = self.server_state();
        let acknowledged = position(acknowledged);
        if term < metrics.vote.leader_id.term || self.log.holds(acknowledged) {
            return;
        }
        let by = metrics.membership_config.get_node(&leader);
        let by = by.map_or_else(|| format!("member {leader}"), |info| info.name.clone());
        let reason = StopReason::LogLost { by, acknowledged };
        self.stop.send_replace(Some(reason));
    }

    async fn serve_append(
        &self,
        from: u64,
        connection: Connection<Append, AppendReply>,
    ) -> io::Result<()> {
        let (mut replies, requests) = connection.split();
        let disk_full = Arc::new(AtomicBool::new(false));
        let (space, log, full) = (self.space.clone(), self.log.clone(), disk_full.clone());
        let (freshness, progress) = (self.freshness.clone(), self.progress.clone());
        let consensus = self.clone();
        let requests = requests
            .take_while(|request| {
                if let Err(error) = request {
                    tracing::debug!(%error, "append connection broken");
                }
                ready(request.is_ok())
            })
            .filter_map(|request| ready(request.ok().map(|append| append.0)))
            .take_while(move |request| {
                // The leader pauses as for a full disk, while the comparison finds out who differs.
                if let Some(contradiction) = log.contradiction(request) {
                    consensus.note_contradiction(contradiction);
                    full.store(true, Ordering::Relaxed);
                    return ready(false);
                }
                let committed = request.leader_commit.map(|id| id.index());
                if let Some(index) = committed {
                    let (term, applied) = (request.vote.leader_id.term, *progress.applied.borrow());
                    freshness.heard(term, index, applied, std::time::Instant::now());
                }
                let reject = !space.can_store(new_entries(request, log.last_index()), committed);
                full.store(reject, Ordering::Relaxed);
                ready(!reject)
            });
        // openraft's stream panics when it is polled after its end.
        let mut results = Box::pin(self.raft.stream_append(requests).fuse());
        while let Some(result) = results.next().await {
            let mut next = Some(result);
            // One write to the socket for all replies that are ready.
            while let Some(result) = next {
                let result = result.map_err(io::Error::other)?;
                let rejected = result.is_err();
                if !rejected {
                    self.peers.heard_leader(from);
                }
                let reply = AppendReply {
                    disk: self.space.level(),
                    result: result.into(),
                };
                replies.feed(reply).await?;
                if rejected {
                    return replies.flush().await;
                }
                next = results.next().now_or_never().flatten();
            }
            replies.flush().await?;
        }
        if disk_full.load(Ordering::Relaxed) {
            let reply = AppendReply {
                disk: self.space.level(),
                result: AppendResult::DiskFull,
            };
            replies.send(reply).await?;
        }
        Ok(())
    }

    /// Answers control requests until the caller closes the connection.
    async fn serve_control(
        &self,
        from: u64,
        own_name: &str,
        mut connection: Connection<ControlRequest, ControlReply>,
    ) -> io::Result<()> {
        while let Some(request) = connection.next().await {
            let reply = match request? {
                ControlRequest::Vote { .. } if self.applied_members().removed(from) => {
                    ControlReply::Removed {
                        by: own_name.to_owned(),
                    }
                }
                ControlRequest::Vote {
                    vote,
                    last,
                    transfer,
                    pre_vote,
                } => {
                    let last = last.map(Into::into);
                    let mut request: VoteRequest<TypeConfig> = VoteRequest::new(vote.into(), last);
                    bug!(
                        CarelessVote,
                        request.last_log_id =
                            Some(crate::raft::types::log_id(request.vote.leader_id.term, 0))
                    );
                    if transfer {
                        request.leadership_transfer_from =
                            handing_over(&request.vote, self.log.vote());
                    }
                    self.vote_requests.send_modify(|all| {
                        all.insert(from, last);
                    });
                    // Two members with equal logs that ask each other would split the votes. The lower id goes first.
                    let is_rival = pre_vote
                        && self.id.node < from
                        && self
                            .peers
                            .pre_vote_crosses(from, request.vote.leader_id.term, last);
                    let response = if pre_vote {
                        self.raft.pre_vote(request).await
                    } else {
                        self.raft.vote(request).await
                    };
                    response.map_or(ControlReply::Failed, |response| ControlReply::Vote {
                        vote: response.vote.into(),
                        last: response.last_log_id.map(Into::into),
                        granted: response.vote_granted && !is_rival,
                    })
                }
                ControlRequest::Term => match self.witness() {
                    Some(witness) => ControlReply::Term(witness.term),
                    None => ControlReply::Failed,
                },
                ControlRequest::Transfer { from, to, last } => {
                    let vote: Vote = from.into();
                    // Every member gets this request, and the named one runs for leader.
                    self.leadership.handed_over(LeaderTerm::from(&vote));
                    if self.log.vote() == Some(vote) {
                        self.timing.expect_election();
                    }
                    let request = TransferLeaderRequest::new(vote, to, last.map(Into::into));
                    // The successor waits for the sync of its log, for one election timeout.
                    let handling = self.raft.handle_transfer_leader(request);
                    match stretch::scope(Arc::clone(&self.timing), handling).await {
                        Ok(Ok(())) => ControlReply::Done,
                        _ => ControlReply::Failed,
                    }
                }
            };
            connection.send(reply).await?;
        }
        Ok(())
    }
}

/// Returns the vote of the leader that has handed over to a candidate, if that is this member's `own` vote.
///
/// openraft ignores the lease only for a candidate that names this vote, so a delayed handover cannot depose a later
/// leader. The request has just a flag. But the candidate runs in the term after that leader's, and a term has one leader.
fn handing_over(candidate: &Vote, own: Option<Vote>) -> Option<Vote> {
    let term = candidate.leader_id.term.checked_sub(1)?;
    own.filter(|own| own.committed && own.leader_id.term == term)
}

/// Returns the entries of a request after the end of the log. A new leader also sends entries that the
/// follower has, to find the place where the logs differ.
fn new_entries(request: &AppendEntriesRequest<TypeConfig>, last: u64) -> &[Entry] {
    let entries = &request.entries;
    &entries[entries.partition_point(|entry| entry.log_id.index() <= last)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_counts_only_for_the_leader_of_the_term_before() {
        let (leader, candidate) = (Vote::new_committed(4, 1), Vote::new(5, 2));
        assert_eq!(handing_over(&candidate, Some(leader)), Some(leader));
        let others = [3, 5, 6].map(|term| Vote::new_committed(term, 3));
        for own in others.into_iter().chain([Vote::new(4, 1)]) {
            assert_eq!(handing_over(&candidate, Some(own)), None, "{own}");
        }
        assert_eq!(handing_over(&candidate, None), None);
        assert_eq!(handing_over(&Vote::new(0, 2), Some(leader)), None);
    }
}
