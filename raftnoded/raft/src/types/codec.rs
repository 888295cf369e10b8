//! The encoding of votes, log ids, memberships and entries, on disk and between members.
//!
//! It does not use openraft's serde derives: they may change with any release. Small values are
//! postcard of a struct defined here. Entries are many, and have a fixed layout:
//!
//! ```text
//! entry = kind: u8, term: u64, index: u64, length: u32, payload     (integers little-endian)
//! ```

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use common::{
    protocol::Terms,
    transport::{Wire, read_postcard, write_postcard},
};
use openraft::{
    EntryPayload,
    raft::{self, AppendEntriesRequest, AppendError},
};
use raftnoded_base::process::disk::Level;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    AppliedMembers, Entry, LogId, MemberInfo, Membership, Payload, Proposal, StoredMembership,
    TypeConfig, Vote, log_id,
};

/// The kinds of entries.
pub(crate) mod kind {
    pub(crate) const BLANK: u8 = 1;
    pub(crate) const COMMAND: u8 = 2;
    pub(crate) const MEMBERSHIP: u8 = 3;
}

/// Bytes of an entry before its payload.
pub(crate) const ENTRY_HEAD: usize = 1 + 8 + 8 + 4;

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// [`LogId`] in postcard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireLogId {
    term: u64,
    index: u64,
}

impl From<LogId> for WireLogId {
    fn from(id: LogId) -> Self {
        Self {
            term: id.committed_leader_id().term.0,
            index: id.index(),
        }
    }
}

impl From<WireLogId> for LogId {
    fn from(wire: WireLogId) -> Self {
        log_id(wire.term, wire.index)
    }
}

/// [`Vote`] in postcard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireVote {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<Vote> for WireVote {
    fn from(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term.0,
            node: vote.leader_id.voted_for,
            committed: vote.committed,
        }
    }
}

impl From<WireVote> for Vote {
    fn from(wire: WireVote) -> Self {
        let mut vote = Self::new(wire.term.into(), wire.node);
        vote.committed = wire.committed;
        vote
    }
}

/// Encodes a value that always can be encoded: integers, strings and maps of them.
pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut buffer = BytesMut::new();
    match write_postcard(value, &mut buffer) {
        Ok(()) => buffer.freeze(),
        Err(error) => unreachable!("postcard into memory: {error}"),
    }
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    read_postcard(bytes)
}

pub(crate) fn encode_vote(vote: Vote) -> Bytes {
    encode(&WireVote::from(vote))
}

pub(crate) fn decode_vote(bytes: &[u8]) -> io::Result<Vote> {
    decode::<WireVote>(bytes).map(Vote::from)
}

#[derive(Serialize, Deserialize)]
struct WireMembership {
    /// One set of voters, or two during a change.
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, MemberInfo>,
}

impl From<&Membership> for WireMembership {
    fn from(membership: &Membership) -> Self {
        let nodes = membership.nodes();
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: nodes.map(|(id, info)| (*id, info.clone())).collect(),
        }
    }
}

impl TryFrom<WireMembership> for Membership {
    type Error = io::Error;

    fn try_from(wire: WireMembership) -> io::Result<Self> {
        if wire.configs.iter().any(BTreeSet::is_empty) {
            return Err(invalid("not a membership: a set of voters is empty"));
        }
        Self::new(wire.configs, wire.nodes)
            .map_err(|error| invalid(format!("not a membership: {error}")))
    }
}

pub(crate) fn encode_membership(membership: &Membership) -> Bytes {
    encode(&WireMembership::from(membership))
}

pub(crate) fn decode_membership(bytes: &[u8]) -> io::Result<Membership> {
    decode::<WireMembership>(bytes)?.try_into()
}

/// The terms follow the other fields only if one of them is unique, so 0.6 reads all that is stored at its level.
pub(crate) fn encode_applied_members(members: &AppliedMembers) -> Bytes {
    let stored = &members.membership;
    let fields = (
        stored.log_id().map(WireLogId::from),
        members.highest_id,
        WireMembership::from(stored.membership()),
    );
    match *members.terms == Terms::default() {
        true => encode(&fields),
        false => encode(&(fields, &*members.terms)),
    }
}

pub(crate) fn decode_applied_members(bytes: &[u8]) -> io::Result<AppliedMembers> {
    let (fields, rest) =
        postcard::take_from_bytes(bytes).map_err(|error| invalid(error.to_string()))?;
    let (log_id, highest_id, membership): (Option<WireLogId>, u64, WireMembership) = fields;
    let terms = if rest.is_empty() {
        Terms::default()
    } else {
        decode(rest)?
    };

    Ok(AppliedMembers {
        membership: StoredMembership::new(log_id.map(Into::into), membership.try_into()?),
        highest_id,
        terms: terms.into(),
    })
}

/// Returns whether a stored membership is that of a closed cluster.
pub fn is_closed(membership: &[u8]) -> bool {
    let members = decode_applied_members(membership).unwrap_or_default();
    members
        .membership
        .nodes()
        .any(|(_, info)| info.key.is_some())
}

/// Returns the name and the client address of each member in a stored membership.
pub fn stored_members(membership: &[u8]) -> Vec<(String, String)> {
    let members = decode_applied_members(membership).unwrap_or_default();
    let nodes = members.membership.nodes();
    nodes
        .map(|(_, info)| (info.name.clone(), info.client_address.clone()))
        .collect()
}

/// Returns an entry's kind and payload.
pub(crate) fn payload_of(entry: &Entry) -> (u8, Cow<'_, Bytes>) {
    match &entry.payload {
        EntryPayload::Blank => (kind::BLANK, Cow::default()),
        EntryPayload::Normal(proposal) => (kind::COMMAND, Cow::Borrowed(&proposal.0)),
        EntryPayload::Membership(membership) => {
            (kind::MEMBERSHIP, Cow::Owned(encode_membership(membership)))
        }
    }
}

pub(crate) fn entry_from(kind: u8, term: u64, index: u64, payload: Bytes) -> io::Result<Entry> {
    let payload: Payload = match kind {
        kind::BLANK => EntryPayload::Blank,
        kind::COMMAND => EntryPayload::Normal(Proposal(payload)),
        kind::MEMBERSHIP => EntryPayload::Membership(decode_membership(&payload)?),
        other => return Err(invalid(format!("a log entry of unknown kind {other}"))),
    };
    Ok(Entry {
        log_id: log_id(term, index),
        payload,
    })
}

#[derive(Serialize, Deserialize)]
struct AppendHead {
    vote: WireVote,
    prev: Option<WireLogId>,
    commit: Option<WireLogId>,
    entries: u32,
}

/// An [`AppendEntriesRequest`] between members.
///
/// ```text
/// request   head   entry ...
/// entry     kind: 1   term: 8   index: 8   length: 4   payload
/// ```
///
/// The head is an [`AppendHead`] in postcard. The other sizes are in bytes, and those numbers are little-endian.
pub(crate) struct Append {
    pub(crate) request: AppendEntriesRequest<TypeConfig>,
}

impl Wire for Append {
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        let request = &self.request;
        let head = AppendHead {
            vote: request.vote.into(),
            prev: request.prev_log_id.map(Into::into),
            commit: request.leader_commit.map(Into::into),
            entries: u32::try_from(request.entries.len()).map_err(io::Error::other)?,
        };
        write_postcard(&head, buffer)?;

        buffer.reserve(request.entries.iter().map(size_of).sum());
        for entry in &request.entries {
            let (kind, payload) = payload_of(entry);
            let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
            buffer.put_u8(kind);
            buffer.put_u64_le(entry.log_id.committed_leader_id().term.0);
            buffer.put_u64_le(entry.log_id.index());
            buffer.put_u32_le(length);
            buffer.put_slice(&payload);
        }
        Ok(())
    }

    fn read(bytes: &[u8]) -> io::Result<Self> {
        let (head, rest): (AppendHead, _) =
            postcard::take_from_bytes(bytes).map_err(|error| invalid(error.to_string()))?;

        // Copy all payloads at once. The entries share that copy.
        let mut rest = Bytes::copy_from_slice(rest);

        // The count comes from the wire, so allocate for no more entries than the bytes can hold.
        let capacity = (head.entries as usize).min(rest.len() / ENTRY_HEAD);
        let mut entries = Vec::with_capacity(capacity);
        for _ in 0..head.entries {
            if rest.len() < ENTRY_HEAD {
                return Err(invalid("a truncated append request"));
            }
            let kind = rest.get_u8();
            let term = rest.get_u64_le();
            let index = rest.get_u64_le();
            let length = rest.get_u32_le() as usize;

            if rest.len() < length {
                return Err(invalid("a truncated append request"));
            }
            entries.push(entry_from(kind, term, index, rest.split_to(length))?);
        }

        // A leader of 0.6 may add a hash of the term.
        if !matches!(rest.len(), 0 | 8) {
            return Err(invalid("an append request with trailing bytes"));
        }

        let request = AppendEntriesRequest {
            vote: head.vote.into(),
            prev_log_id: head.prev.map(Into::into),
            entries,
            leader_commit: head.commit.map(Into::into),
        };
        Ok(Self { request })
    }
}

/// The reply to an [`Append`]. Replies have the order of the requests.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendReply {
    /// How full the follower's disk is.
    pub(crate) disk: Level,
    pub(crate) result: AppendResult,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResult {
    /// Everything up to here is on disk.
    Matching(Option<WireLogId>),
    /// The log lacks this entry, which precedes those sent.
    Conflict(WireLogId),
    HigherVote(WireVote),
    /// The follower has not taken the request, and the leader should pause before it tries again.
    ///
    /// Usually the follower's disk or memory is full. But the request may also contradict its log, or have a gap. All
    /// causes share one reply, because every release knows this one, and a pause suits them all.
    // Only the position of a variant is sent. The fixtures of released bytes know this one by its first name.
    #[serde(rename = "DiskFull")]
    RetryLater,
    /// Like `Matching`, and clients of the follower wait for changes.
    Awaited(Option<WireLogId>),
    /// Like `Conflict`, with the last entries of the latest terms in the log. They save the leader a search for the last
    /// common entry.
    HintedConflict(WireLogId, Vec<WireLogId>),
}

impl From<raft::AppendResult<TypeConfig>> for AppendResult {
    fn from(result: raft::AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(matching) => Self::Matching(matching.map(Into::into)),
            Err(AppendError::Conflict { log_id, hint: None }) => Self::Conflict(log_id.into()),
            Err(AppendError::Conflict {
                log_id,
                hint: Some(hint),
            }) => {
                let ends = hint.log_ids.into_iter().map(Into::into).collect();
                Self::HintedConflict(log_id.into(), ends)
            }
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

/// Returns the bytes that an entry takes in memory, approximately.
pub(crate) fn size_of(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => ENTRY_HEAD + proposal.0.len(),
        _ => ENTRY_HEAD,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entries() -> impl Strategy<Value = Vec<Entry>> {
        let payload = prop_oneof![
            Just(EntryPayload::Blank),
            proptest::collection::vec(any::<u8>(), 0..64)
                .prop_map(|bytes| EntryPayload::Normal(Proposal(bytes.into()))),
            (1..9u64, ".{0,12}").prop_map(|(id, name)| {
                let info = MemberInfo {
                    name,
                    incarnation: id * 7,
                    ..MemberInfo::default()
                };
                EntryPayload::Membership(
                    Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, info)]))
                        .unwrap(),
                )
            }),
        ];
        proptest::collection::vec(
            (any::<u64>(), any::<u64>(), payload).prop_map(|(term, index, payload)| Entry {
                log_id: log_id(term, index),
                payload,
            }),
            0..5,
        )
    }

    proptest! {
        #[test]
        fn an_append_request_is_read_back(entries in entries(), term: u64, node: u64, committed: bool) {
            let mut vote = Vote::new(term.into(), node);
            vote.committed = committed;
            let request = AppendEntriesRequest::<TypeConfig> {
                vote,
                prev_log_id: entries.first().map(|entry| entry.log_id),
                entries: entries.clone(),
                leader_commit: None,
            };
            let mut bytes = BytesMut::new();
            Append { request }.write(&mut bytes).unwrap();
            let back = Append::read(&bytes).unwrap().request;
            prop_assert_eq!(back.vote, vote);
            prop_assert_eq!(back.prev_log_id, entries.first().map(|entry| entry.log_id));
            prop_assert_eq!(format!("{:?}", back.entries), format!("{:?}", &entries));
            for cut in 0..bytes.len() {
                prop_assert!(Append::read(&bytes[..cut]).is_err());
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Append::read(&bytes);
            let _ = decode_vote(&bytes);
            let _ = decode_membership(&bytes);
            let _ = decode_applied_members(&bytes);
        }
    }

    #[test]
    fn a_membership_needs_voters() {
        let nodes = BTreeMap::from([(1, MemberInfo::default())]);
        let configs = vec![BTreeSet::from([1]), BTreeSet::new()];
        let error = decode_membership(&encode(&WireMembership { configs, nodes })).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn applied_members_are_read_back() {
        let voters = vec![BTreeSet::from([1])];
        let nodes = BTreeMap::from([(1, MemberInfo::default())]);
        let membership = Membership::new(voters, nodes).unwrap();
        let mut members = AppliedMembers {
            membership: StoredMembership::new(Some(log_id(2, 9)), membership),
            highest_id: 5,
            ..AppliedMembers::default()
        };
        let bytes = encode_applied_members(&members);
        assert_eq!(decode_applied_members(&bytes).unwrap(), members);
        for cut in 0..bytes.len() {
            assert!(decode_applied_members(&bytes[..cut]).is_err());
        }

        assert!(std::sync::Arc::make_mut(&mut members.terms).note(3 << 32, 10));
        let bytes = encode_applied_members(&members);
        assert_eq!(decode_applied_members(&bytes).unwrap(), members);
    }
}
