//! Memberships in the log and in the state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;
use common::transport::read_postcard;
use raftnoded_raft::types::{MemberInfo, TargetRole};
use raftnoded_state::state_machine::Position;
use serde::{Deserialize, Serialize};

use super::Result;

/// The first byte of an old membership.
const VERSION: u8 = 2;

/// The flags of a membership in the state.
const HAS_LOG_ID: u8 = 1;
const HAS_HIGHEST_ID: u8 = 2;

#[derive(Serialize, Deserialize)]
struct Membership<M> {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, M>,
}

/// Converts an incarnation from 64 to 63 bits.
pub(super) fn incarnation(old: u64) -> u64 {
    old & (u64::MAX >> 1)
}

/// Converts the payload of a log entry.
pub(super) fn convert_entry(old: &[u8]) -> Result<Vec<u8>> {
    Ok(postcard::to_stdvec(&decode(old)?)?)
}

/// Converts the membership in a state.
pub(super) fn convert_applied(mut old: &[u8]) -> Result<Vec<u8>> {
    let flags = old.try_get_u8()?;
    let (term, index) = (old.try_get_u64_le()?, old.try_get_u64_le()?);
    let log_id = (flags & HAS_LOG_ID != 0).then_some(Position { term, index });
    let highest_id = match flags & HAS_HIGHEST_ID {
        0 => 0,
        _ => old.try_get_u64_le()?,
    };
    let membership = decode(old)?;
    let highest_id = membership.nodes.keys().copied().fold(highest_id, u64::max);
    Ok(postcard::to_stdvec(&(log_id, highest_id, membership))?)
}

fn decode(old: &[u8]) -> Result<Membership<MemberInfo>> {
    let [VERSION, body @ ..] = old else {
        return Err("a membership has an unknown version".into());
    };
    let old: Membership<(String, u64, String, String, TargetRole)> = read_postcard(body)?;
    let nodes = old.nodes.into_iter().map(|(id, member)| {
        let (name, number, client_address, peer_address, target) = member;
        let info = MemberInfo {
            name,
            incarnation: incarnation(number),
            client_address,
            peer_address,
            target,
            key: None,
        };
        (id, info)
    });
    Ok(Membership {
        configs: old.configs,
        nodes: nodes.collect(),
    })
}
