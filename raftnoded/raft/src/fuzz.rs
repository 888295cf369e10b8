//! Mutated messages between members, memberships and votes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use common::transport::Wire;
use fuzzing::Target;
use openraft::raft::AppendEntriesRequest;
use raftnoded_base::process::disk::Level;

use super::{
    peer::protocol::{
        AddressUpdate, Channel, ControlReply, ControlRequest, Hello, JoinGrant, JoinRequest,
        NodeInfo, NodeState, Reply, Request, SnapshotFrame, SnapshotReply,
    },
    types::{
        AppliedMembers, Entry, MemberId, MemberInfo, Membership, Payload, Proposal,
        StoredMembership, Vote,
        codec::{self, Append, AppendReply, AppendResult},
        log_id,
    },
};

fn target(name: &'static str) -> Target {
    Target::new(name, env!("CARGO_MANIFEST_DIR"))
}

fn bytes_of(message: &impl Wire) -> Vec<u8> {
    let mut buffer = BytesMut::new();
    message.write(&mut buffer).expect("it can be encoded");
    buffer.to_vec()
}

/// Decodes a message, encodes it and decodes it again.
fn message<M: Wire>(bytes: &[u8]) -> Result<M, String> {
    let read = M::read(bytes).map_err(|error| error.to_string())?;
    let written = bytes_of(&read);
    let again = M::read(&written).expect("what was encoded can be decoded");
    assert_eq!(bytes_of(&again), written);
    Ok(read)
}

/// Names the variant of a message by its first bytes.
fn variant(bytes: &[u8]) -> String {
    let letters = bytes.iter().take(3);
    letters.map(|byte| char::from(b'A' + byte % 58)).collect()
}

fn info(id: u64) -> MemberInfo {
    MemberInfo {
        name: format!("n{id}"),
        incarnation: id * 7,
        client_address: format!("127.0.0.1:742{id}"),
        peer_address: format!("127.0.0.1:743{id}"),
        ..MemberInfo::default()
    }
}

fn member(node: u64) -> MemberId {
    MemberId {
        cluster: 0xdead_beef,
        node,
        incarnation: node * 7,
    }
}

fn membership() -> Membership {
    let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([1, 2, 3])];
    let nodes: BTreeMap<_, _> = (1..5).map(|id| (id, info(id))).collect();
    Membership::new(configs, nodes).expect("all voters are nodes")
}

#[test]
fn hello() {
    let open = |channel| Request::Open {
        from: member(1),
        to: 2,
        channel,
    };
    let requests = [
        open(Channel::Append),
        open(Channel::Snapshot),
        Request::Identify,
        Request::Admit(JoinGrant {
            member: member(4),
            peers: vec!["127.0.0.1:7431".to_owned()],
            keys: Vec::new(),
            authority: None,
        }),
        Request::Join(JoinRequest {
            name: "n4".to_owned(),
            incarnation: 28,
            peer_address: "127.0.0.1:7434".to_owned(),
            rejoin: false,
            token: None,
        }),
        Request::UpdateAddresses(AddressUpdate {
            member: member(2),
            client_address: "127.0.0.1:7422".to_owned(),
            peer_address: "127.0.0.1:7432".to_owned(),
        }),
        Request::Dismiss(member(2)),
    ];
    let hellos = requests.map(|request| bytes_of(&Hello::new(request)));
    target("greeting").samples(hellos).run(|bytes| {
        let hello = Hello::read(bytes).map_err(|error| error.to_string())?;
        // A hello with another version cannot be encoded.
        match hello.fault(&node()) {
            Some(fault) => Err(fault),
            None => message::<Hello>(bytes).map(|_| variant(&bytes[bytes.len().min(6)..])),
        }
    });
}

fn node() -> NodeInfo {
    NodeInfo {
        name: "n1".to_owned(),
        incarnation: 7,
        boot: 9,
        client_address: "127.0.0.1:7421".to_owned(),
        peer_address: "127.0.0.1:7431".to_owned(),
        learner: false,
        replaces: Some(0xbeef),
        key: None,
        token: None,
        state: NodeState::Member {
            cluster_id: 0xdead_beef,
            id: 1,
            members: vec![(1, info(1))],
            highest_id: 3,
        },
    }
}

#[test]
fn reply() {
    let replies = [
        Reply::Welcome {
            incarnation: 7,
            boot: 9,
        },
        Reply::Refused {
            message: "no".to_owned(),
        },
        Reply::Node(Box::new(node())),
        Reply::Node(Box::new(NodeInfo {
            state: NodeState::Founding {
                list: vec![("n1".to_owned(), "127.0.0.1:7431".to_owned())],
            },
            ..node()
        })),
    ];
    let samples = replies.iter().map(bytes_of);
    target("answer")
        .samples(samples)
        .run(|bytes| message::<Reply>(bytes).map(|_| variant(bytes)));
}

fn entries() -> Vec<Entry> {
    let payloads = [
        Payload::Blank,
        Payload::Normal(Proposal(Bytes::from_static(b"a command"))),
        Payload::Membership(membership()),
    ];
    let entries = payloads.into_iter().zip(12..);
    entries
        .map(|(payload, index)| Entry {
            log_id: log_id(3, index),
            payload,
        })
        .collect()
}

#[test]
fn append() {
    let append = |entries: Vec<Entry>| Append {
        request: AppendEntriesRequest {
            vote: Vote::new(3.into(), 1),
            prev_log_id: Some(log_id(2, 11)),
            entries,
            leader_commit: Some(log_id(2, 10)),
        },
    };
    let [full, empty] = [entries(), Vec::new()].map(|entries| bytes_of(&append(entries)));
    let of_0_6 = [&full[..], &7u64.to_le_bytes()].concat();
    let samples = [full, empty, of_0_6];
    target("append").samples(samples).run(|bytes| {
        let Append { request, .. } = message(bytes)?;
        Ok(format!("{} entries", request.entries.len()))
    });
}

/// The messages of the other channels. The first byte of the input selects the type.
#[test]
fn channel() {
    let chunk = SnapshotFrame::Chunk(Bytes::from_static(b"a piece"));
    let begin = SnapshotFrame::Begin {
        vote: vote(),
        bytes: 4096,
    };
    let failed = SnapshotReply::Failed {
        message: "no room".to_owned(),
    };
    let granted = ControlReply::Vote {
        vote: vote(),
        last: Some(log_id(2, 11).into()),
        granted: true,
    };
    let removed = ControlReply::Removed {
        by: "n2".to_owned(),
    };
    let append_reply = |disk, result| AppendReply { disk, result };
    let matching = AppendResult::Matching(Some(log_id(2, 11).into()));
    let ask = ControlRequest::Vote {
        vote: vote(),
        last: Some(log_id(2, 11).into()),
        transfer: false,
        pre_vote: true,
    };
    let samples = [
        (0, bytes_of(&begin)),
        (0, bytes_of(&chunk)),
        (0, bytes_of(&SnapshotFrame::End)),
        (1, bytes_of(&SnapshotReply::Installed(vote()))),
        (1, bytes_of(&failed)),
        (2, bytes_of(&granted)),
        (2, bytes_of(&removed)),
        (
            3,
            bytes_of(&append_reply(Level::Exhausted, AppendResult::RetryLater)),
        ),
        (3, bytes_of(&append_reply(Level::Ok, matching))),
        (4, bytes_of(&ask)),
    ];
    let samples = samples.map(|(channel, bytes)| [&[channel][..], &bytes].concat());
    target("channel").samples(samples).run(|bytes| {
        let Some((channel, bytes)) = bytes.split_first() else {
            return Err("nothing".to_owned());
        };
        let channel = channel % 5;
        match channel {
            0 => message::<SnapshotFrame>(bytes).map(drop),
            1 => message::<SnapshotReply>(bytes).map(drop),
            2 => message::<ControlReply>(bytes).map(drop),
            3 => message::<AppendReply>(bytes).map(drop),
            _ => message::<ControlRequest>(bytes).map(drop),
        }
        .map(|()| format!("{channel} {}", variant(bytes)))
    });
}

fn vote() -> codec::WireVote {
    Vote::new(3.into(), 1).into()
}

/// Memberships and votes, as they are stored.
#[test]
fn kept() {
    let members = AppliedMembers {
        membership: StoredMembership::new(Some(log_id(2, 11)), membership()),
        highest_id: 9,
        ..AppliedMembers::default()
    };
    let samples = [
        (0, codec::encode_applied_members(&members)),
        (1, codec::encode_membership(&membership())),
        (2, codec::encode_vote(Vote::new(3.into(), 1))),
    ];
    let samples = samples.map(|(kind, bytes)| [&[kind][..], &bytes].concat());
    target("kept").samples(samples).run(|bytes| {
        let Some((kind, bytes)) = bytes.split_first() else {
            return Err("nothing".to_owned());
        };
        let refusal = |error: std::io::Error| error.to_string();
        Ok(match kind % 3 {
            0 => {
                let members = codec::decode_applied_members(bytes).map_err(refusal)?;
                let again = codec::encode_applied_members(&members);
                let again = codec::decode_applied_members(&again).map_err(refusal)?;
                assert_eq!(again, members);
                format!("{} members", members.membership.nodes().count())
            }
            1 => {
                let membership = codec::decode_membership(bytes).map_err(refusal)?;
                let again = codec::encode_membership(&membership);
                assert_eq!(
                    codec::decode_membership(&again).map_err(refusal)?,
                    membership
                );
                format!("{} sets of voters", membership.get_joint_config().len())
            }
            _ => {
                let vote = codec::decode_vote(bytes).map_err(refusal)?;
                let again = codec::encode_vote(vote);
                assert_eq!(codec::decode_vote(&again).map_err(refusal)?, vote);
                format!("vote, committed: {}", vote.committed)
            }
        })
    });
}
