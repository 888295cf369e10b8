//! Messages between members, and the membership in snapshots.

use std::cell::Cell;

use bytes::BytesMut;
use common::{token::KeyHash, transport::Wire};
use fuzzing::released::{self, PREVIOUS, RELEASES, check_message, hex};
use openraft::raft::AppendEntriesRequest;
use serde::{Serialize, de::DeserializeOwned};

use super::{entries, membership};
use crate::{
    peer::protocol::{ControlReply, ControlRequest, Hello, Reply, SnapshotFrame, SnapshotReply},
    types::{
        AppliedMembers, StoredMembership, Vote,
        codec::{self, Append, AppendReply},
        log_id,
    },
};

fn variants<T: DeserializeOwned>() -> Vec<T> {
    released::variants(&serde_json::json!({
        "KeyHash": [KeyHash::of(b"key")],
        "Token": [format!("rnj_{}", "a".repeat(84))],
    }))
}

fn encode(message: impl Wire) -> Vec<u8> {
    let mut buffer = BytesMut::new();
    message.write(&mut buffer).unwrap();
    buffer.into()
}

fn check<M: Wire + Serialize + DeserializeOwned>(name: &str) {
    check_message(name, variants, encode, M::read);
}

#[test]
fn handshakes_keep_their_bytes() {
    // The version in a hello depends on the release that has sent it, so encode the hello that was read.
    let read = Cell::new(None);
    check_message(
        "peer-hello",
        variants,
        |request| encode(read.take().unwrap_or_else(|| Hello::new(request))),
        |bytes| {
            let hello = Hello::read(bytes)?;
            read.set(Some(hello.clone()));
            std::io::Result::Ok(hello.request)
        },
    );
    check::<Reply>("peer-reply");
}

#[test]
fn channels_keep_their_bytes() {
    check::<AppendReply>("peer-append-reply");
    check::<ControlRequest>("peer-control-request");
    check::<ControlReply>("peer-control-reply");
    check::<SnapshotFrame>("peer-snapshot-frame");
    check::<SnapshotReply>("peer-snapshot-reply");
}

#[test]
fn append_requests_keep_their_bytes() {
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(3.into(), 1),
        prev_log_id: Some(log_id(2, 11)),
        entries: entries(),
        leader_commit: Some(log_id(2, 10)),
    };
    let bytes = encode(Append {
        request: request.clone(),
    });

    // The request has no JSON form, so the fixture has only its bytes.
    let name = "messages/peer-append.txt";
    released::record(name, || hex(&bytes) + "\n");
    assert_eq!(hex(&bytes), released::read(PREVIOUS, name).trim());

    let read = Append::read(&bytes).unwrap().request;
    let [read, request] =
        [read, request].map(|it| (it.vote, it.prev_log_id, it.entries, it.leader_commit));
    assert_eq!(read, request);
}

#[test]
fn the_applied_membership_keeps_its_bytes() {
    let members = AppliedMembers {
        membership: StoredMembership::new(Some(log_id(3, 14)), membership()),
        highest_id: 9,
        ..AppliedMembers::default()
    };
    let bytes = codec::encode_applied_members(&members);
    let recorded = released::read(RELEASES[0], "bytes/applied-members.txt");
    assert_eq!(hex(&bytes), recorded.trim());
    assert_eq!(codec::decode_applied_members(&bytes).unwrap(), members);
}
