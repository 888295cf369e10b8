//! Finds the other members, and finds out whether this one may take part.
//!
//! A member asks other nodes who they are: before it takes part, once after that, and while it
//! hears no leader. The replies say whether another process uses a copy of its data directory,
//! whether it was removed, whether its cluster was replaced, and where members are that have moved.
//! The handshake checks who answers, so a wrong address does no harm.
//!
//! In a closed cluster, only the replies of members count whose keys this one knows. They also name the
//! keys of members that joined while this one was down.
//!
//! # Caveats
//!
//! If all members move at once, at least one new address must be in the settings of the others
//! (`--peers` or `--join`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use common::token::KeyHash;
use futures::future::join_all;
use raftnoded_base::tls::Keys;

use super::protocol::{Expected, Found, NodeInfo, NodeState, identify};
use crate::types::{MemberId, TargetRole, errors::StopReason};

/// Asks the nodes at some addresses who they are, and then the members that they name. A member of a
/// closed cluster gives its `keys`, and which keys others have.
pub async fn survey(
    keys: Option<&Keys>,
    is_member: impl Fn(KeyHash) -> bool,
    cluster_id: u128,
    addresses: impl IntoIterator<Item = String>,
    timeout: Duration,
) -> Vec<(String, NodeInfo)> {
    let mut nodes = Vec::new();
    let mut asked = BTreeSet::new();
    let mut next: BTreeSet<String> = addresses.into_iter().collect();

    // The first round asks the given addresses, and the second one those that the replies have named.
    for _ in 0..2 {
        next.retain(|address| asked.insert(address.clone()));
        let asking = next
            .iter()
            .map(|address| identify(keys, address, Expected::Certified, timeout));
        let found = join_all(asking).await;

        let mut named = BTreeSet::new();
        for (address, found) in next.into_iter().zip(found) {
            match found {
                // In a closed cluster, ignore a node whose key is not that of a member.
                Found::Node(node) if keys.is_some() && !node.key.is_some_and(&is_member) => {}
                Found::Node(node) => {
                    if let NodeState::Member {
                        cluster_id: theirs,
                        members,
                        ..
                    } = &node.state
                        && *theirs == cluster_id
                    {
                        named.extend(members.iter().map(|(_, info)| info.peer_address.clone()));
                    }
                    nodes.push((address, *node));
                }
                // `--join` accepts client addresses, too. The next round asks the peer port that the reply names.
                Found::ClientPort { peer_address, .. } => {
                    named.insert(peer_address);
                }
                Found::Refused(_) | Found::Nothing(_) => {}
            }
        }
        next = named;
    }

    nodes
}

/// Returns the names of the running members of a cluster among the nodes of a survey, if they are a majority of the
/// voters that one of them knows. The `asker` counts for that majority, even while it starts.
pub fn running_majority(
    cluster: u128,
    asker: Option<u64>,
    nodes: &[(String, NodeInfo)],
) -> Option<String> {
    let running = BTreeMap::from_iter(nodes.iter().filter_map(|(_, node)| match &node.state {
        NodeState::Member {
            cluster_id,
            id,
            members,
            ..
        } if *cluster_id == cluster && !members.is_empty() => {
            Some((*id, (node.name.as_str(), members)))
        }
        _ => None,
    }));
    let is_majority = running.values().any(|(_, members)| {
        let voters = members
            .iter()
            .filter(|(_, info)| info.target == TargetRole::Voter);
        let present = voters
            .clone()
            .filter(|(id, _)| running.contains_key(id) || asker == Some(*id));
        let (present, voters) = (present.count(), voters.count());
        // The list does not tell a voter from a member that is still joining, so half of it may be a majority.
        present > voters / 2 || (present > 1 && present * 2 == voters)
    });
    let names = running
        .values()
        .map(|(name, _)| name.escape_debug().to_string());
    is_majority.then(|| Vec::from_iter(names).join(", "))
}

/// Returns why a member must stop, if the nodes of a survey say so. `boot` is that of its own
/// process.
pub fn stop_reason(own: MemberId, boot: u64, nodes: &[(String, NodeInfo)]) -> Option<StopReason> {
    nodes.iter().find_map(|(address, node)| {
        let NodeState::Member {
            cluster_id,
            id,
            members,
            highest_id,
        } = &node.state
        else {
            return None;
        };

        // Another cluster counts only if it says that it replaces this one, and no majority of this one is running.
        if *cluster_id != own.cluster {
            let is_replaced = node.replaces == Some(own.cluster)
                && running_majority(own.cluster, Some(own.node), nodes).is_none();
            return is_replaced.then(|| StopReason::Replaced {
                by: node.name.escape_debug().to_string(),
                address: address.clone(),
                cluster_id: *cluster_id,
            });
        }

        // A node with the same id and data directory is either this process, or one that runs on a copy.
        if *id == own.node && node.incarnation == own.incarnation {
            return (node.boot != boot).then(|| StopReason::Copied {
                client_address: node.client_address.clone(),
                peer_address: node.peer_address.clone(),
            });
        }

        // Ids are never reused. So an id that was assigned and is not in the membership has been removed.
        let is_member = members.iter().any(|(id, _)| *id == own.node);
        let removed = !members.is_empty() && !is_member && own.node <= *highest_id;
        removed.then(|| StopReason::Removed {
            by: Some(node.name.clone()),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::MemberInfo;

    #[test]
    fn replies_tell_a_member_to_stop() {
        let own = MemberId {
            cluster: 1,
            node: 2,
            incarnation: 3,
        };
        let reason = |cluster_id, id, incarnation, boot, members: &[u64]| {
            let node = NodeInfo {
                name: "n".to_owned(),
                incarnation,
                boot,
                client_address: "h:1".to_owned(),
                peer_address: "h:2".to_owned(),
                learner: false,
                replaces: (cluster_id == 7).then_some(1),
                key: None,
                token: None,
                state: NodeState::Member {
                    cluster_id,
                    id,
                    members: members
                        .iter()
                        .map(|id| (*id, MemberInfo::default()))
                        .collect(),
                    highest_id: 5,
                },
            };
            stop_reason(own, 4, &[("h:2".to_owned(), node)])
        };
        let copied = reason(1, 2, 3, 5, &[1, 2]);
        assert!(matches!(copied, Some(StopReason::Copied { .. })));
        let replaced = reason(7, 1, 9, 5, &[1]);
        assert!(matches!(replaced, Some(StopReason::Replaced { .. })));
        let removed = reason(1, 1, 9, 5, &[1, 3]);
        assert!(matches!(removed, Some(StopReason::Removed { .. })));
        for (cluster_id, id, incarnation, boot, members) in [
            (1, 2, 3, 4, &[1, 3][..]),
            (1, 9, 3, 5, &[1, 2]),
            (1, 1, 9, 5, &[]),
            (9, 2, 3, 5, &[1]),
        ] {
            assert_eq!(reason(cluster_id, id, incarnation, boot, members), None);
        }
    }
}
