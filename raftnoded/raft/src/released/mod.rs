//! The bytes that releases send to members and store in their logs. See [`fuzzing::released`].

mod log;
mod messages;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::token::KeyHash;

use super::types::{Entry, MemberInfo, Membership, Payload, Proposal, TargetRole, log_id};

/// Returns a membership during a change, with each target role.
fn membership() -> Membership {
    let targets = [
        TargetRole::Voter,
        TargetRole::Replacement { of: 1 },
        TargetRole::Learner,
    ];
    let nodes = (1..).zip(targets).map(|(id, target)| {
        let info = MemberInfo {
            name: format!("n{id}"),
            incarnation: id << 40,
            client_address: format!("client{id}"),
            peer_address: format!("peer{id}"),
            target,
            key: (id == 2).then(|| KeyHash::of(b"key")),
        };
        (id, info)
    });
    let voters = vec![BTreeSet::from([1]), BTreeSet::from([1, 2])];
    Membership::new(voters, BTreeMap::from_iter(nodes)).unwrap()
}

/// Returns an entry of each kind, with the indexes 12 to 14.
fn entries() -> Vec<Entry> {
    let entry = |index, payload| Entry {
        log_id: log_id(3, index),
        payload,
    };
    vec![
        entry(12, Payload::Blank),
        entry(13, Payload::Normal(Proposal(Bytes::from("command")))),
        entry(14, Payload::Membership(membership())),
    ]
}
