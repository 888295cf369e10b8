//! The types openraft is configured with, and short names for them.
//!
//! [`MemberId`], [`MemberInfo`] and [`TargetRole`] are sent between members as postcard, and the last two are also
//! stored with each membership. Postcard encodes the positions of fields and variants. So adding, removing or moving a
//! field makes existing logs and the messages of other releases unreadable. [`codec`] has the formats.

pub(crate) mod blocking;
pub(crate) mod caller;
pub(crate) mod codec;
pub(crate) mod errors;
pub(crate) mod majority;
mod runtime;
pub(crate) mod server_metrics;
pub(crate) mod step;
pub(crate) mod term;
pub(crate) mod watch_channel;

use std::{fmt, sync::Arc};

use bytes::Bytes;
use common::{
    protocol::Terms,
    token::KeyHash,
    types::{Leader, Member, Takeover},
};
use raftnoded_state::state_machine::{self, Position};
use serde::{Deserialize, Serialize};

use runtime::Runtime;

/// An encoded [`Command`](common::protocol::Command), as it is stored in the log.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Values must not appear in logs.
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry; `None` for entries without a command.
pub type Reply = Option<state_machine::Reply>;

/// No member has this id, because ids begin at 1. A vote for it raises a term, and helps no candidate.
pub(crate) const NOBODY: u64 = 0;

/// Identifies a member by its cluster, its id and its data directory. Every handshake between
/// members compares it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberId {
    pub cluster: u128,
    /// The id in the cluster. Ids are never reused.
    pub node: u64,
    /// A random number drawn when the data directory was created.
    pub incarnation: u64,
}

/// A member, as the membership describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The name by which users know the member.
    pub name: String,
    /// See [`MemberId::incarnation`].
    pub incarnation: u64,
    /// Where clients connect.
    pub client_address: String,
    /// Where other members connect.
    pub peer_address: String,
    /// The role that the member is to have. It may not have that role yet.
    pub target: TargetRole,
    /// The hash of the member's key, in a closed cluster. Only a node with that key is accepted as this member.
    pub key: Option<KeyHash>,
}

impl MemberInfo {
    /// Describes the member to clients. `voter` says whether it votes now.
    pub(super) fn to_member(&self, id: u64, voter: bool) -> Member {
        Member {
            id,
            name: self.name.clone(),
            voter,
            stays_learner: !self.target.is_to_vote(),
            replaces: match self.target {
                TargetRole::Replacement { of } => Some(of),
                TargetRole::Voter | TargetRole::Learner | TargetRole::Spare(_) => None,
            },
            client_address: self.client_address.clone(),
            peer_address: self.peer_address.clone(),
        }
    }

    /// Describes the member to clients that look for the leader.
    pub(super) fn to_leader(&self, id: u64) -> Leader {
        Leader {
            id,
            name: self.name.clone(),
            address: self.client_address.clone(),
        }
    }
}

/// The role that a member is to have. It is part of the membership, so that every leader works
/// towards the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetRole {
    /// Votes once it has caught up.
    #[default]
    Voter,
    /// Votes once it has caught up. Then member `of` is removed.
    Replacement { of: u64 },
    /// Receives the log and does not vote.
    Learner,
    /// A learner that takes the vote of a voter that stays away. That member becomes a spare, and notes the takeover
    /// here. It needs feature level 6.
    Spare(Option<Takeover>),
}

impl TargetRole {
    /// Returns whether the member votes once it has caught up.
    pub fn is_to_vote(self) -> bool {
        matches!(self, Self::Voter | Self::Replacement { .. })
    }

    pub fn is_spare(self) -> bool {
        matches!(self, Self::Spare(_))
    }
}

openraft::declare_raft_types!(
    /// There is one leader per term, so a log id is (term, index).
    pub TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = u64,
        Node = MemberInfo,
        Term = term::Term,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        MembershipEdit = step::Step,
        Responder<T> = caller::Responder<T>,
        AsyncRuntime = Runtime,
);

pub(super) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(super) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(super) type Payload = openraft::alias::PayloadOf<TypeConfig>;
pub(super) type Membership = openraft::Membership<u64, MemberInfo>;
pub(super) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// The committed membership and the terms of the history, as of the last applied entry.
///
/// openraft's metrics cannot replace this: after a restart, what they call committed may be older than the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedMembers {
    pub(super) membership: StoredMembership,
    /// The highest node id ever used.
    pub(super) highest_id: u64,
    /// The terms of the [lineage](common::protocol::Lineage).
    pub(super) terms: Arc<Terms>,
}

impl AppliedMembers {
    /// Returns whether an id was given out, and belongs to no member now. That is final, because ids are never reused.
    ///
    /// [`NOBODY`] also counts as removed.
    pub(super) fn removed(&self, id: u64) -> bool {
        id <= self.highest_id && self.membership.get_node(&id).is_none()
    }
}

/// Converts a log id for the state machine.
pub(super) fn position(id: LogId) -> Position {
    Position {
        term: id.committed_leader_id().term.0,
        index: id.index(),
    }
}

/// Returns openraft's id for the entry at `index`, which the leader of `term` has written.
pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term.into(), index)
}
