//! The first frame of a connection between members, and its reply.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::RangeInclusive,
    time::Duration,
};

use bytes::BytesMut;
use common::{
    protocol::Lineage,
    token::{KeyHash, Token},
    transport::{Wire, read_postcard, write_postcard},
    types::FeatureLevel,
};
use raftnoded_base::tls::{Endorsement, ca::AuthorityFile};
use raftnoded_state::state_machine::Position;
use serde::{Deserialize, Serialize};

use super::{Answer, Question, previous::Ancestry};
use crate::{
    space::capacity::Capacity,
    storage::log::damaged::Hole,
    types::{MemberId, MemberInfo, codec::WireLogId, majority::quorum},
};

/// The version of this protocol. Members of 0.5 and earlier refuse a hello that has it. So they never vote for this
/// member, and never acknowledge its entries.
pub const PEER_PROTOCOL: u32 = 10;

/// The versions that this program accepts. A hello of 0.6 has the first version that knew its request.
const VERSIONS: RangeInclusive<u32> = 5..=PEER_PROTOCOL;

/// "RNP1".
pub(super) const MAGIC: u32 = 0x524e_5031;

/// The purpose of a connection between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Channel {
    /// Log entries or heartbeats.
    Append,
    /// Votes and leadership transfers.
    Control,
    /// One snapshot.
    Snapshot,
    /// Nothing. The connection breaks when the process ends.
    Watch,
    /// Unused. It keeps the positions of the later variants.
    Standby,
    /// One snapshot for the caller, which [repairs](crate::integrity::repair) its state. It must have the entry
    /// `index`.
    State { index: u64 },
    /// One batch of the entries that the damaged log of the caller has lost.
    Entries(Hole),
}

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    magic: u32,
    protocol: u32,
    pub request: Request,
}

impl Hello {
    pub fn new(request: Request) -> Self {
        // Every release must tell who it is. Otherwise a recovery would overlook a majority that runs an old one.
        let protocol = match request {
            Request::Identify => *VERSIONS.start(),
            _ => PEER_PROTOCOL,
        };
        Self {
            magic: MAGIC,
            protocol,
            request,
        }
    }

    /// Returns whether the sender may run 0.5 or earlier. The hellos of 0.6 look the same.
    pub(crate) fn may_be_outdated(&self) -> bool {
        self.protocol < PEER_PROTOCOL
    }

    /// Returns why this node, `me`, cannot talk to the sender.
    pub fn fault(&self, me: &NodeInfo) -> Option<String> {
        if self.magic != MAGIC {
            Some(format!(
                "{} is the peer port of {}, for other members only; clients use {}",
                me.peer_address, me.name, me.client_address
            ))
        } else if !VERSIONS.contains(&self.protocol) {
            Some(format!(
                "protocol {} between members, this one speaks {} to {PEER_PROTOCOL}: upgrade \
                 the older member",
                self.protocol,
                VERSIONS.start()
            ))
        } else {
            None
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Opens a channel from one member to another.
    Open {
        from: MemberId,
        to: u64,
        channel: Channel,
    },
    /// Asks for a [`NodeInfo`].
    Identify,
    /// Asks to become a member.
    Join(JoinRequest),
    /// Tells a waiting node that it is a member.
    Admit(JoinGrant),
    /// Tells other members that the sender has new addresses.
    UpdateAddresses(AddressUpdate),
    /// Tells a member that it was removed.
    Dismiss(MemberId),
    /// Tells a member that it lacks an entry that it has acknowledged to the leader of `term`.
    LogLost {
        member: MemberId,
        leader: u64,
        term: u64,
        acknowledged: WireLogId,
    },
    /// Asks whether a node supports a feature level. Only a node that does not replies [`Reply::Refused`].
    Level(LevelRequest),
    /// Unused. It keeps the positions of the later variants.
    Check { cluster: u128, to: u64 },
    /// Asks a member about its log or its state.
    Compare { to: MemberId, question: Question },
    /// Tells any member that the data of this one differs from that of a majority.
    Differs(MemberId),
    /// Checks the link to a member of a cluster, and asks for its space.
    Measure { cluster: u128, to: u64 },
    /// Asks a member for its [`Standing`].
    Describe,
    /// Tells a leader that an operator has chosen it for a term.
    Chosen { cluster: u128, term: u64 },
    /// Asks a member of a closed cluster to endorse the key of the sender.
    Endorse(MemberId),
    /// Tells a member with an older membership that the sender has joined since, and where it listens. In a closed
    /// cluster, the endorsements prove that.
    Introduce {
        from: MemberId,
        peer_address: String,
        endorsements: Vec<Endorsement>,
    },
    /// Only 0.6 sends it, and gets no answer.
    Succeeds(Ancestry),
    /// Like `Open`, unless the histories of the two members have forked. It needs feature level 6.
    Greet {
        from: MemberId,
        to: u64,
        channel: Channel,
        side: Side,
    },
    /// Stands for any request of another protocol version.
    #[serde(skip)]
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LevelRequest {
    /// The data directory that the sender expects.
    pub incarnation: u64,
    pub level: FeatureLevel,
    /// Whether the directory must require the level from now on.
    pub require: bool,
}

/// The reply to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Opens the channel.
    Welcome {
        incarnation: u64,
        boot: u64,
    },
    /// Rejects the request. It has the encoding of [`HelloReply::Refused`], so that a client can
    /// read it, too.
    ///
    /// [`HelloReply::Refused`]: common::transport::HelloReply::Refused
    Refused {
        message: String,
    },
    Node(Box<NodeInfo>),
    Done,
    /// The node does not take part in a cluster yet.
    NotReady,
    /// Another member leads.
    LeaderAt {
        peer_address: String,
    },
    /// A member has the same name and another data directory.
    NameTaken {
        cluster_id: u128,
        id: u64,
    },
    /// The request may succeed later.
    Later {
        message: String,
    },
    /// The sender was removed from the cluster.
    Removed {
        by: String,
    },
    /// The hello came to the port for clients.
    ClientPort {
        name: String,
        peer_address: String,
    },
    /// Unused. It keeps the positions of the later variants.
    Checked {
        date: Duration,
        unreachable: Vec<u64>,
    },
    Compared(Answer),
    /// The link works.
    Measured {
        /// The wall clock of the member, since 1970.
        date: Duration,
        /// The voters to which it cannot connect.
        unreachable: Vec<u64>,
        capacity: Capacity,
    },
    Described(Standing),
    /// The endorsement of the caller, after those that lead to its signer.
    Endorsed(Vec<Endorsement>),
    /// Unused. It keeps the positions of the later variants.
    Succeeded {
        term: u64,
    },
    /// The history of the member has forked from that of the caller.
    Forked {
        incarnation: u64,
        side: Side,
    },
}

/// The status of a member, used to choose a leader or a survivor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Its last log entry.
    pub last: Option<Position>,
    /// Its round trips to the other voters.
    pub round_trips: BTreeMap<u64, Duration>,
    /// The cluster that it was recovered from.
    pub predecessor: Option<u128>,
    /// The last log entry of the survivor, if `raftnoded recover` has created this member and noted that.
    pub recovered_at: Option<Position>,
    /// Whether that recovery has no write and no second member yet.
    pub is_unused: bool,
}

/// The history that a member has applied, with all that decides which side of a [fork](crate::peer::forks) stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    pub lineage: Lineage,
    /// The index of the last membership.
    pub membership: u64,
    /// One set of voters, or two during a change. Two sides may give an id to different nodes.
    pub voters: Vec<BTreeSet<MemberId>>,
    /// The voters and the learners.
    pub members: BTreeSet<MemberId>,
}

impl Side {
    /// Returns whether a majority of the voters meets a condition.
    pub(crate) fn has_majority(&self, condition: impl Fn(&MemberId) -> bool) -> bool {
        let is_enough = |voters: &BTreeSet<MemberId>| {
            voters.iter().filter(|voter| condition(voter)).count() >= quorum(voters.len())
        };
        !self.voters.is_empty() && self.voters.iter().all(is_enough)
    }
}

/// Makes a node a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGrant {
    pub member: MemberId,
    /// The peer addresses of the other members.
    pub peers: Vec<String>,
    /// In a closed cluster, the keys of the other members.
    pub keys: Vec<(u64, KeyHash)>,
    /// The CA of a closed cluster.
    pub authority: Option<AuthorityFile>,
}

/// A node that asks to become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub name: String,
    pub incarnation: u64,
    pub peer_address: String,
    /// Whether to replace the member that has the same name.
    pub rejoin: bool,
    /// Permits the node to join a closed cluster.
    pub token: Option<Token>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressUpdate {
    pub member: MemberId,
    pub client_address: String,
    pub peer_address: String,
}

/// Describes a running process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub name: String,
    /// See [`MemberId::incarnation`].
    pub incarnation: u64,
    /// A random number drawn when the process started. It differs between processes that use copies
    /// of one data directory.
    pub boot: u64,
    pub client_address: String,
    pub peer_address: String,
    /// Whether the node wants to stay a learner.
    pub learner: bool,
    /// The cluster that `raftnoded recover` replaced by the node's cluster.
    pub replaces: Option<u128>,
    /// The key of a node that is not open.
    pub key: Option<KeyHash>,
    /// Permits a waiting node to join a closed cluster.
    pub token: Option<Token>,
    pub state: NodeState,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    #[default]
    Starting,
    /// Waits for the other founding members: names and peer addresses, ordered by name.
    Founding { list: Vec<(String, String)> },
    /// Waits to be added to a cluster.
    Waiting,
    Member {
        cluster_id: u128,
        id: u64,
        /// The members that this one knows; empty before it has opened its log.
        members: Vec<(u64, MemberInfo)>,
        /// The highest id ever used.
        highest_id: u64,
    },
    /// Waits to be added as a spare.
    WaitingAsSpare,
}

impl Wire for Hello {
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        write_postcard(self, buffer)
    }

    /// Reads magic and version first, so that any other version gets a message.
    fn read(bytes: &[u8]) -> io::Result<Self> {
        match postcard::take_from_bytes::<(u32, u32)>(bytes) {
            Ok(((magic, protocol), _)) if magic != MAGIC || !VERSIONS.contains(&protocol) => {
                Ok(Self {
                    magic,
                    protocol,
                    request: Request::Unknown,
                })
            }
            _ => read_postcard(bytes),
        }
    }
}

common::wire_as_postcard!(Reply);

#[cfg(test)]
mod tests {
    use common::transport::{Hello as ClientHello, HelloReply, Service};

    use super::*;

    fn node() -> NodeInfo {
        NodeInfo {
            name: "n1".to_owned(),
            incarnation: 1,
            boot: 1,
            client_address: "h:7420".to_owned(),
            peer_address: "h:7421".to_owned(),
            learner: false,
            replaces: None,
            key: None,
            token: None,
            state: NodeState::Starting,
        }
    }

    #[test]
    fn a_client_on_the_peer_port_learns_the_client_port() {
        let mut bytes = BytesMut::new();
        ClientHello::new(Service::Data, true)
            .write(&mut bytes)
            .unwrap();
        let message = Hello::read(&bytes).unwrap().fault(&node()).unwrap();
        assert!(message.ends_with("clients use h:7420"), "{message}");
        let mut bytes = BytesMut::new();
        let refused = message.clone();
        Reply::Refused { message: refused }
            .write(&mut bytes)
            .unwrap();
        let heard = HelloReply::read(&bytes).unwrap();
        assert_eq!(heard, HelloReply::Refused { message });
    }

    #[test]
    fn another_protocol_version_is_refused_with_both_versions() {
        // Nothing after magic and version is interpreted.
        for rest in [&b""[..], &[9, 9, 9], &[0xff; 100]] {
            let mut bytes = BytesMut::new();
            write_postcard(&(MAGIC, PEER_PROTOCOL + 1), &mut bytes).unwrap();
            bytes.extend_from_slice(rest);
            let fault = Hello::read(&bytes).unwrap().fault(&node()).unwrap();
            let newer = format!("protocol {} between members", PEER_PROTOCOL + 1);
            for part in [newer, format!("speaks 5 to {PEER_PROTOCOL}")] {
                assert!(fault.contains(&part), "{fault}");
            }
        }
        let mut bytes = BytesMut::new();
        let own = Hello::new(Request::Identify);
        own.write(&mut bytes).unwrap();
        assert_eq!(Hello::read(&bytes).unwrap(), own);
        assert_eq!(own.fault(&node()), None);
        bytes.extend_from_slice(&[0]);
        assert!(Hello::read(&bytes).is_err());
    }

    #[test]
    fn an_old_release_is_asked_who_it_is_and_nothing_else() {
        assert_eq!(Hello::new(Request::Identify).protocol, 5);

        let from = MemberId {
            cluster: 1,
            node: 1,
            incarnation: 1,
        };
        let (to, channel) = (2, Channel::Append);
        assert!(!Hello::new(Request::Open { from, to, channel }).may_be_outdated());
    }
}
