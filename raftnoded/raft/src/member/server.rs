//! Answers other members.
//!
//! The peer port is open from the start, also while the node has no cluster yet: founders and
//! joining nodes are asked who they are ([`formation`](crate::member::formation)).
//!
//! In a closed cluster, a member speaks only for itself: its key must be the one in the membership.
//! Other callers can only ask to join, with a token, or prove that they have joined. In an open cluster, the
//! [`OwnerCheck`] decides who may call.

use std::{io, sync::Arc, time::Duration};

use common::{
    token::KeyHash,
    transport::{self, Connection, MAX_HANDSHAKE_BYTES, framed},
};
use futures::{SinkExt, StreamExt};
use parking_lot::RwLock;
use raftnoded_base::{
    process::{
        connections::{Capacity, Connections, PendingLogin},
        failure::Failure,
        open_files::Files,
        owners::OwnerCheck,
    },
    tls::{Handshakes, Keys},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
};

use super::RaftMember;
use crate::{
    integrity::repair::OwnLog,
    membership::upgrade::{self, nodes::RequiredLevel},
    peer::protocol::{self, Channel, Hello, JoinGrant, NodeInfo, NodeState, Reply, Request},
    types::{MemberId, errors::StopReason},
};

/// How long a caller may take to send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of this node.
#[derive(Clone)]
pub(crate) enum Phase {
    Starting,
    /// Waits for the data of another member.
    Damaged(Arc<Repairing>),
    /// Waits for the other founders in the list.
    Founding(Vec<(String, String)>),
    /// Waits to be added to a cluster, and tells the leader this state.
    Waiting(watch::Sender<Option<JoinGrant>>, NodeState),
    Member(Arc<RaftMember>),
}

/// A member during a repair. It sends nothing but log entries, to the members in its identity file.
pub struct Repairing {
    pub id: MemberId,
    pub member_keys: Vec<(u64, KeyHash)>,
    pub log: OwnLog,
}

impl Repairing {
    fn admits(&self, from: MemberId, key: Option<KeyHash>, to: u64) -> bool {
        (from.cluster, to) == (self.id.cluster, self.id.node)
            && key.is_none_or(|key| self.member_keys.contains(&(from.node, key)))
    }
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
    owners: OwnerCheck,
    pub required: Arc<dyn RequiredLevel>,
    connections: Connections,
}

impl PeerServer {
    /// Starts to accept connections. A node that is not open gives its `keys`.
    pub fn start(
        listener: TcpListener,
        node: NodeInfo,
        keys: Option<Arc<Keys>>,
        owners: OwnerCheck,
        required: Arc<dyn RequiredLevel>,
    ) -> Result<Self, Failure> {
        let limit = Files::of_process().peers;
        let server = Self {
            node: Arc::new(node),
            phase: Arc::new(RwLock::new(Phase::Starting)),
            handshakes: Handshakes::new(keys.as_deref(), None)?.map(Arc::new),
            keys,
            owners,
            required,
            connections: Connections::default(),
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

    pub(super) fn set_phase(&self, phase: Phase) {
        *self.phase.write() = phase;
    }

    /// Says whether a member that is starting waits for the data of another one.
    pub fn set_repairing(&self, repairing: Option<Repairing>) {
        self.set_phase(repairing.map_or(Phase::Starting, |it| Phase::Damaged(Arc::new(it))));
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
    pub(super) fn node_info(&self) -> NodeInfo {
        let mut node = NodeInfo {
            replaces: None,
            ..NodeInfo::clone(&self.node)
        };
        match self.phase() {
            Phase::Starting | Phase::Damaged(_) => {}
            Phase::Founding(list) => node.state = NodeState::Founding { list },
            Phase::Waiting(_, state) => {
                node.state = state;
                node.token = self.keys().and_then(Keys::join_token).cloned();
            }
            Phase::Member(own) => {
                node.state = own.callers.node_state();
                node.replaces = own.neighbours.replaces();
            }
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
        self.answer(connection, hello, pending_login).await
    }

    async fn answer(
        &self,
        mut connection: Connection<Hello, Reply>,
        hello: Hello,
        pending_login: PendingLogin,
    ) -> io::Result<()> {
        let fault = hello.fault(&self.node);
        if let Some(message) = fault.or_else(|| self.refusal(&connection, &hello.request)) {
            let reply = match hello.request {
                // A refusal of a level means that this release lacks it, and a member of 0.6 reads the same into that of a
                // comparison. So ask the caller to try later.
                Request::Level(_) | Request::Compare { .. } => Reply::Later { message },
                _ => Reply::Refused { message },
            };
            return connection.send(reply).await;
        }

        // The caller is accepted, so its connection must no longer be closed as a pending login.
        drop(pending_login);

        let may_be_outdated = hello.may_be_outdated();
        let phase = self.phase();

        // A greeting opens a channel, unless it shows a fork.
        let request = match (hello.request, &phase) {
            (
                Request::Greet {
                    from,
                    to,
                    channel,
                    side,
                },
                Phase::Member(own),
            ) => {
                if let Some(reply) =
                    own.callers
                        .fork(from, connection.get_ref().peer().as_ref(), side)
                {
                    return connection.send(reply).await;
                }
                Request::Open { from, to, channel }
            }
            (request, _) => request,
        };

        let reply = match (request, phase) {
            // These requests are answered in every phase.
            (Request::Identify, _) => Reply::Node(Box::new(self.node_info())),
            (Request::Level(request), _) => {
                upgrade::nodes::answer(&self.node, &self.required, request).await
            }
            (Request::Admit(grant), phase) => self.admit(grant, &phase),

            // A damaged member cannot give its state, but it serves the log entries that it still has.
            (
                Request::Open {
                    channel: Channel::State { .. },
                    ..
                },
                Phase::Damaged(own),
            ) => Reply::Refused {
                message: match own.log {
                    OwnLog::Sound(_) => "its state is damaged, too".to_owned(),
                    OwnLog::Damaged(_) => "its log is damaged, too".to_owned(),
                },
            },
            (
                Request::Open {
                    from,
                    to,
                    channel: Channel::Entries(hole),
                },
                Phase::Damaged(own),
            ) if own.admits(from, connection.get_ref().peer().map(|it| it.key()), to) => {
                connection.send(self.welcome()).await?;
                return own
                    .log
                    .clone()
                    .serve(hole, protocol::open(connection))
                    .await;
            }

            // A member opens a channel, unless it rejects the caller or cannot serve the channel now.
            (Request::Open { from, to, channel }, Phase::Member(own)) => {
                let peer = connection.get_ref().peer();

                // A leader sends a snapshot only after it has tried entries, so that caller has been noted already.
                if !matches!(channel, Channel::Snapshot) {
                    own.callers.note(from, peer.as_ref(), None);
                }

                let name = &self.node.name;
                let mut rejection = own.callers.rejection(from, peer.as_ref(), to, name);
                if rejection.is_none() && may_be_outdated {
                    rejection = own.upgrade.reject_outdated(from.node, name).await;
                }

                match rejection.or_else(|| own.donor.lacks_state(channel)) {
                    Some(rejection) => rejection,
                    None => {
                        connection.send(self.welcome()).await?;

                        // Serve the channel. In a closed cluster, it ends when the key of the caller is revoked.
                        let serving = self.serve_channel(&own, from.node, channel, connection);
                        let Some(peer) = peer else {
                            return serving.await;
                        };
                        return tokio::select! {
                            served = serving => served,
                            () = own.keyring.key_revoked(peer.key()) => Ok(()),
                        };
                    }
                }
            }

            // The remaining requests need a running member, and get a single reply.
            (Request::Measure { cluster, to }, Phase::Member(own))
                if (cluster, to) == (own.consensus.id().cluster, own.consensus.id().node) =>
            {
                own.links.answer_check(own.voter_space.capacity())
            }
            (Request::Compare { to, question }, Phase::Member(own)) if to == own.consensus.id() => {
                Reply::Compared(own.answer_question(question).await)
            }
            (Request::Differs(member), Phase::Member(own)) => {
                own.verdicts.note_difference(member);
                Reply::Done
            }
            (Request::Describe, Phase::Member(own)) => Reply::Described(own.standing()),
            (Request::Chosen { cluster, term }, Phase::Member(own))
                if cluster == own.consensus.id().cluster =>
            {
                own.placement.note_choice(term);
                Reply::Done
            }
            (Request::Endorse(member), Phase::Member(own)) => {
                let peer = connection.get_ref().peer();
                own.introductions.endorse(member, peer.as_ref())
            }
            (
                Request::Introduce {
                    from,
                    peer_address,
                    endorsements,
                },
                Phase::Member(own),
            ) => {
                own.keyring.learn_endorsed(endorsements);
                let peer = connection.get_ref().peer();
                own.callers.note(from, peer.as_ref(), Some(peer_address));
                Reply::Done
            }
            (Request::Join(request), Phase::Member(own)) => own.requests.join(&request).await,
            (Request::UpdateAddresses(update), Phase::Member(own)) => {
                own.requests.update_addresses(&update).await
            }
            (Request::Dismiss(member), Phase::Member(own)) => {
                if member == own.consensus.id() {
                    own.consensus.request_stop(StopReason::Removed { by: None });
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
                Phase::Member(own),
            ) => {
                if member == own.consensus.id() {
                    own.callers
                        .check_lost_log(leader, term, acknowledged.into());
                }
                Reply::Done
            }

            // `fault` has rejected unknown requests. So this one does not fit the phase, or is not meant for this
            // member.
            _ => Reply::NotReady,
        };

        connection.send(reply).await
    }

    fn welcome(&self) -> Reply {
        Reply::Welcome {
            incarnation: self.node.incarnation,
            boot: self.node.boot,
        }
    }

    async fn serve_channel(
        &self,
        own: &RaftMember,
        from: u64,
        channel: Channel,
        connection: Connection<Hello, Reply>,
    ) -> io::Result<()> {
        match channel {
            Channel::Append => {
                own.channels
                    .serve_append(from, protocol::open(connection))
                    .await
            }
            Channel::Control | Channel::Watch => {
                let (name, connection) = (&self.node.name, protocol::open(connection));
                own.channels.serve_control(from, name, connection).await
            }
            Channel::State { .. } => {
                own.donor
                    .serve_state(from, protocol::open(connection))
                    .await
            }
            Channel::Entries(hole) => {
                let log = OwnLog::Sound(own.consensus.log().clone());
                log.serve(hole, protocol::open(connection)).await
            }
            Channel::Standby => Ok(()),
            Channel::Snapshot => {
                own.receiver
                    .serve_snapshot(from, protocol::open(connection))
                    .await
            }
        }
    }

    /// Returns why this node rejects a request of this caller.
    fn refusal(&self, connection: &Connection<Hello, Reply>, request: &Request) -> Option<String> {
        let Some(keys) = self.keys() else {
            let refusal = self.owners.refusal(connection.get_ref().tcp());
            return refusal.map(|refusal| refusal.to_string());
        };

        let name = &self.node.name;
        let Some(peer) = connection.get_ref().peer() else {
            return Some(format!(
                "{name} belongs to a secured cluster, and the caller does not use TLS; to join it, give \
                 the RAFTNODED_TOKEN that `raftctl members invite` prints"
            ));
        };

        // A node that is not a running member has no keyring to ask, so this check passes.
        let is_member = |id| match self.phase() {
            Phase::Member(own) => own.keyring.has_key_of(&peer, id),
            _ => true,
        };

        let is_allowed = match request {
            // A removed member still has a certificate of the CA. Let it pass, because the reply to `Open` says that it
            // was removed.
            Request::Open { from, .. } | Request::Greet { from, .. } => {
                is_member(from.node) || peer.is_certified_by(keys.ca())
            }
            Request::Identify
            | Request::Describe
            | Request::Succeeds(_)
            | Request::Check { .. }
            | Request::Measure { .. } => keys.credentials().belongs(&peer),
            Request::Admit(_) => peer.is_certified_by(keys.ca()),
            Request::Endorse(member) => is_member(member.node),
            Request::UpdateAddresses(update) => is_member(update.member.node),
            Request::Dismiss(_)
            | Request::LogLost { .. }
            | Request::Compare { .. }
            | Request::Chosen { .. }
            | Request::Differs(_) => match self.phase() {
                Phase::Member(own) => own.keyring.is_member_key(peer.key()),
                _ => false,
            },
            Request::Level(_) => match self.phase() {
                Phase::Member(own) => own.keyring.is_member_key(peer.key()),
                // A member that is starting cannot tell who was removed, so a certificate of the CA is enough.
                _ => self.node.state == NodeState::Starting && peer.is_certified_by(keys.ca()),
            },
            // A token and endorsements prove themselves, so any key may send them.
            Request::Join(_) | Request::Introduce { .. } | Request::Unknown => true,
        };

        (!is_allowed).then(|| format!("{name} does not know the key of the caller"))
    }

    /// Answers a leader that has added this node.
    fn admit(&self, grant: JoinGrant, phase: &Phase) -> Reply {
        match phase {
            Phase::Waiting(admitted, _) if grant.member.incarnation == self.node.incarnation => {
                let MemberId { cluster, node, .. } = grant.member;
                let cluster = format!("{cluster:032x}");
                // The leader repeats the request until this node has joined.
                if admitted.send_replace(Some(grant)).is_none() {
                    tracing::info!(cluster, node, "admitted to the cluster");
                }
                Reply::Done
            }
            Phase::Member(own) if own.consensus.id() == grant.member => Reply::Done,
            Phase::Starting | Phase::Damaged(_) => Reply::NotReady,
            _ => Reply::Refused {
                message: format!("{} is not waiting for this admission", self.node.name),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use raftnoded_base::{
        tls::ca::{hash_of, new_key},
        wal::Options,
    };

    use super::*;
    use crate::storage::log::LogStore;

    #[test]
    fn a_member_under_repair_serves_only_members_with_their_own_keys() {
        let directory = tempfile::tempdir().unwrap();
        let log = LogStore::open(
            directory.path().join("wal"),
            Options {
                segment_bytes: 16 << 10,
                fsync: false,
            },
            Box::new(|_| {}),
        );
        let id = |cluster, node| MemberId {
            cluster,
            node,
            incarnation: node,
        };
        let [second, third] = [(); 2].map(|()| hash_of(&new_key().unwrap()));
        let own = Repairing {
            id: id(7, 1),
            member_keys: vec![(2, second), (3, third)],
            log: OwnLog::Sound(log.unwrap()),
        };

        assert!(own.admits(id(7, 2), Some(second), 1));
        assert!(!own.admits(id(7, 2), Some(third), 1));
        assert!(!own.admits(id(8, 2), Some(second), 1));
        assert!(!own.admits(id(7, 2), Some(second), 3));
    }
}
