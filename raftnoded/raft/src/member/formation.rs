//! How a node becomes a member: it forms a new cluster with others, joins one, or waits to be
//! added.
//!
//! # Forming a cluster
//!
//! All founders get the same `--peers` list and ask each other who they are. Once all have
//! answered, each computes the same membership: node ids in the order of names, the incarnation of
//! each data directory, and a cluster id that is a hash of these. All write the same first entry,
//! which openraft allows, and hold an election.
//!
//! All founders must have been up together once; a majority is not enough. So from the beginning,
//! every member knows which data directory belongs to an id, and a directory that is emptied later
//! cannot vote again. Founders that disagree about an incarnation get different cluster ids and
//! reject each other.
//!
//! A founder that was killed before it noted the new cluster learns about it from any other one.
//!
//! Founders of a closed cluster have the same CA (`--ca`), by which they recognize each other. Their keys
//! become part of the cluster id, too.

use std::{collections::BTreeMap, io, time::Duration};

use common::{token::KeyHash, transport::names};
use raftnoded_base::{
    process::{
        connections::LogLimit,
        failure::{DATA, Failure, REJECTED},
    },
    tls::Keys,
};
use tokio::sync::watch;

use super::server::{PeerServer, Phase};
use crate::{
    membership::upgrade,
    peer::protocol::{
        self, Expected, Found, JoinGrant, JoinRequest, NodeInfo, NodeState, Reply, Request,
        identify, no_peer_port,
    },
    timing::Timeouts,
    types::{MemberInfo, TargetRole},
};

/// The pause between two rounds of questions.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// A new cluster, and this member's id in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formed {
    pub cluster_id: u128,
    pub node_id: u64,
    /// The members with the ids 1, 2, ... They write the first entry. Empty if they have done so.
    pub founders: Vec<MemberInfo>,
    /// The keys of the members, in a closed cluster. Without them, this member would reject the leader.
    pub keys: Vec<(u64, KeyHash)>,
}

/// Why a node cannot become a member.
#[derive(Debug)]
pub enum FormationError {
    /// The cluster knows the node with another data directory.
    Wiped {
        cluster_id: u128,
        name: String,
        id: u64,
    },
    /// The others have a cluster without it. It can only join.
    Outsider(Failure),
    Other(Failure),
}

impl From<FormationError> for Failure {
    fn from(error: FormationError) -> Self {
        match error {
            FormationError::Wiped {
                cluster_id,
                name,
                id,
            } => Self::new(
                DATA,
                format!(
                    "the cluster {cluster_id:032x} knows {name} as member {id}, with a different data \
                     directory than this empty one; an emptied member must not come back under its old \
                     id, because it has forgotten its votes. Start it with the old directory if it still \
                     exists; if it is lost, start it with --rejoin to come back as a new member in its \
                     place, or start an empty node with --wait and run: raftctl members replace {name} \
                     HOST:PORT. In a secured cluster, the new node also needs a token: `raftctl members \
                     invite --replace {name}` prints its command"
                ),
            ),
            FormationError::Outsider(failure) | FormationError::Other(failure) => failure,
        }
    }
}

fn rejected(message: String) -> FormationError {
    FormationError::Other(Failure::new(REJECTED, message))
}

/// Asks the other founders until the cluster is formed. `list` has names and peer addresses,
/// ordered by name.
pub async fn form(
    server: &PeerServer,
    list: &[(String, String)],
) -> Result<Formed, FormationError> {
    let list = list.to_vec();
    server.set_phase(Phase::Founding(list.clone()));
    let own = server.node_info();
    let mut founders = BTreeMap::from([(own.name.clone(), own.clone())]);
    let mut log = LogLimit::default();

    loop {
        // Ask each founder that is not known yet. `missing` collects the reasons to keep waiting.
        let mut missing = Vec::new();
        for (name, address) in &list {
            if founders.contains_key(name) {
                continue;
            }

            let found = identify(server.keys(), address, Expected::Certified, Timeouts::CALL);
            let reason = match found.await.node() {
                Err(reason) => format!("{address}: {reason}"),
                Ok(node) => match &node.state {
                    NodeState::Member {
                        cluster_id,
                        members,
                        ..
                    } if !members.is_empty() => return adopt(&own, *cluster_id, members, name),
                    NodeState::Founding { list: theirs } if *theirs != list => format!(
                        "it was started with --peers {}, and {} with --peers {}: give all of them \
                         the same list",
                        show(theirs),
                        own.name,
                        show(&list)
                    ),
                    NodeState::Founding { .. } if node.name == *name => {
                        tracing::info!(peer = name, address, "founder found");
                        founders.insert(name.clone(), node);
                        continue;
                    }
                    _ if node.name != *name => format!("{address} belongs to {}", node.name),
                    _ => "not ready yet".to_owned(),
                },
            };
            missing.push(format!("{name} ({reason})"));
        }

        // All founders have answered. They must agree on a feature level before the cluster is formed.
        if founders.len() == list.len() {
            let formed = found(&own, &list, &founders);
            match upgrade::nodes::prepare_founders(
                server.node(),
                server.keys(),
                &server.required,
                &formed.founders,
            )
            .await
            {
                Ok(()) => return Ok(formed),
                Err(reason) => missing.push(reason),
            }

            // Forget the other founders, so that the next round asks them again.
            founders.retain(|name, _| *name == own.name);
        }

        if log.is_due() {
            let missing = missing.join(", ");
            tracing::info!(missing, "waiting for the other founders");
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

fn show(list: &[(String, String)]) -> String {
    let items = list
        .iter()
        .map(|(name, address)| format!("{name}={address}"));
    items.collect::<Vec<_>>().join(",")
}

/// Takes over a cluster that was formed without this founder.
fn adopt(
    own: &NodeInfo,
    cluster_id: u128,
    members: &[(u64, MemberInfo)],
    from: &str,
) -> Result<Formed, FormationError> {
    let name = own.name.clone();
    match members.iter().find(|(_, info)| info.name == name) {
        None => Err(FormationError::Outsider(Failure::new(
            REJECTED,
            format!(
                "{name} is not among the members of the cluster {cluster_id:032x} that {from} belongs to; \
             correct --peers, or add --rejoin to make it a new member (in a secured cluster, with \
             the RAFTNODED_TOKEN that `raftctl members invite` prints)"
            ),
        ))),
        Some((id, info)) if info.incarnation != own.incarnation => Err(FormationError::Wiped {
            cluster_id,
            name,
            id: *id,
        }),
        Some((id, _)) => Ok(Formed {
            cluster_id,
            node_id: *id,
            founders: Vec::new(),
            keys: members
                .iter()
                .filter_map(|(id, info)| Some((*id, info.key?)))
                .collect(),
        }),
    }
}

/// Computes the cluster from its founders, in the same way on each of them.
fn found(own: &NodeInfo, list: &[(String, String)], nodes: &BTreeMap<String, NodeInfo>) -> Formed {
    // Both are ordered by name.
    let founders = nodes.values().zip(list);
    let founders: Vec<MemberInfo> = founders
        .map(|(node, (_, peer_address))| MemberInfo {
            name: node.name.clone(),
            incarnation: node.incarnation,
            client_address: node.client_address.clone(),
            peer_address: peer_address.clone(),
            target: TargetRole::Voter,
            key: node.key,
        })
        .collect();
    let before = founders.iter().take_while(|info| info.name != own.name);
    Formed {
        cluster_id: cluster_id(&founders),
        node_id: before.count() as u64 + 1,
        keys: (1..)
            .zip(&founders)
            .filter_map(|(id, info)| Some((id, info.key?)))
            .collect(),
        founders,
    }
}

/// Returns the 128-bit FNV-1a hash of names, incarnations and keys. Incarnations are random, so the id
/// is, too.
fn cluster_id(founders: &[MemberInfo]) -> u128 {
    const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let bytes = founders.iter().flat_map(|info| {
        let incarnation = info.incarnation.to_le_bytes();
        let key = info.key.map_or_else(String::new, |key| key.to_string());
        let name = info.name.bytes().chain([0]).chain(incarnation);
        name.chain(key.into_bytes())
    });
    bytes.fold(OFFSET_BASIS, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    })
}

/// Waits until a leader adds this node.
pub async fn wait(server: &PeerServer, as_spare: bool) -> JoinGrant {
    tracing::info!("waiting to be added to a cluster");
    let (sender, mut grants) = watch::channel(None);
    let state = match as_spare {
        true => NodeState::WaitingAsSpare,
        false => NodeState::Waiting,
    };
    server.set_phase(Phase::Waiting(sender, state));

    let grant = grants.wait_for(Option::is_some).await;
    match grant.ok().and_then(|grant| grant.clone()) {
        Some(grant) => grant,
        // The server is closed.
        None => std::future::pending().await,
    }
}

/// Asks members of a cluster to add this node, until one adds or rejects it. `members` may have the
/// addresses of peer ports or client ports.
pub async fn join(
    server: &PeerServer,
    request: JoinRequest,
    members: &[String],
    as_spare: bool,
) -> Result<JoinGrant, FormationError> {
    tokio::select! {
        // It sets the phase in which the leader can admit this node.
        biased;
        grant = wait(server, as_spare) => Ok(grant),
        error = ask_to_join(server.keys(), request, members) => Err(error),
    }
}

/// Asks until a member rejects this node.
async fn ask_to_join(
    keys: Option<&Keys>,
    request: JoinRequest,
    members: &[String],
) -> FormationError {
    let mut log = LogLimit::default();
    loop {
        let mut reasons = Vec::new();
        for member in members {
            for address in addresses_of(member).await {
                match ask_member(keys, &request, &address).await {
                    Ok(reason) => reasons.push(reason),
                    Err(error) => return error,
                }
            }
        }
        if log.is_due() {
            let reasons = reasons.join("; ");
            tracing::info!(reasons, "waiting to join the cluster");
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Returns each address of a name that has several. It may stand for all members, and the first one may be this node.
async fn addresses_of(name: &str) -> Vec<String> {
    match tokio::time::timeout(Timeouts::CONNECT, names::resolve(name)).await {
        Ok(Ok(addresses)) if addresses.len() > 1 => {
            addresses.iter().map(ToString::to_string).collect()
        }
        _ => vec![name.to_owned()],
    }
}

/// Asks a member, and follows it to the leader. Returns why to ask again later.
async fn ask_member(
    keys: Option<&Keys>,
    request: &JoinRequest,
    member: &str,
) -> Result<String, FormationError> {
    let mut address = member.to_owned();

    // Four calls lead from a client port to the peer port, and then to the leader, which may change once.
    for _ in 0..4 {
        // The request has the token, which a stranger must not get. So the node must be certified by the CA.
        let (expected, join) = (Expected::Certified, Request::Join(request.clone()));
        // The leader first calls this node, and then waits for a majority. So the timeout is doubled.
        let asked = protocol::ask(keys, &address, expected, join, 2 * Timeouts::SYNCED_CALL);

        let reason = match asked.await {
            Ok(Reply::Done) => "the leader admits this node".to_owned(),
            Ok(Reply::LeaderAt { peer_address } | Reply::ClientPort { peer_address, .. }) => {
                address = peer_address;
                continue;
            }
            Ok(Reply::Later { message }) => message,
            Ok(Reply::NotReady) => "not part of a cluster yet".to_owned(),
            Ok(Reply::Refused { message }) => {
                return Err(rejected(format!(
                    "the member at {address} rejects this node: {message}"
                )));
            }
            Ok(Reply::NameTaken { cluster_id, id }) => {
                return Err(FormationError::Wiped {
                    cluster_id,
                    name: request.name.clone(),
                    id,
                });
            }
            other => {
                // There is no valid reply. The address may be a client port that names its peer port.
                let error = other.err();
                let error = error.unwrap_or_else(|| io::ErrorKind::InvalidData.into());
                match no_peer_port(keys, &address, error).await {
                    Found::ClientPort { peer_address, .. } => {
                        address = peer_address;
                        continue;
                    }
                    Found::Nothing(error) => error.to_string(),
                    Found::Refused(message) => message,
                    Found::Node(_) => "no valid reply".to_owned(),
                }
            }
        };
        return Ok(format!("{address}: {reason}"));
    }

    Ok(format!("{member}: the leader keeps changing"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, incarnation: u64) -> NodeInfo {
        NodeInfo {
            name: name.to_owned(),
            incarnation,
            boot: 1,
            client_address: format!("{name}:7420"),
            peer_address: format!("{name}:7421"),
            learner: false,
            replaces: None,
            key: Some(KeyHash::of(name.as_bytes())),
            token: None,
            state: NodeState::Starting,
        }
    }

    fn formed(own: usize, incarnations: [u64; 3]) -> Formed {
        let nodes = ["n1", "n2", "n3"].into_iter().zip(incarnations);
        let nodes: Vec<NodeInfo> = nodes.map(|(name, number)| node(name, number)).collect();
        let list: Vec<_> = nodes
            .iter()
            .map(|node| (node.name.clone(), node.peer_address.clone()))
            .collect();
        let by_name = nodes.iter().map(|node| (node.name.clone(), node.clone()));
        found(&nodes[own], &list, &by_name.collect())
    }

    #[test]
    fn every_founder_computes_the_same_cluster() {
        let all = [0, 1, 2].map(|own| formed(own, [11, 22, 33]));
        assert_eq!(all.clone().map(|formed| formed.node_id), [1, 2, 3]);
        for other in &all {
            assert_eq!(other.cluster_id, all[0].cluster_id);
            assert_eq!(other.founders, all[0].founders);
        }
        let wiped = formed(0, [11, 22, 34]);
        assert_ne!(wiped.cluster_id, all[0].cluster_id);
    }

    #[test]
    fn a_late_founder_needs_the_data_directory_that_the_others_know() {
        let formed = formed(0, [11, 22, 33]);
        let late = |name, incarnation| {
            let own = node(name, incarnation);
            let members: Vec<_> = (1..).zip(formed.founders.clone()).collect();
            adopt(&own, formed.cluster_id, &members, "n1")
        };
        let adopted = late("n3", 33).unwrap();
        assert_eq!((adopted.node_id, adopted.founders.len()), (3, 0));
        // It must know the key of the leader, and of each later one.
        assert_eq!(adopted.keys, formed.keys);
        assert_eq!(formed.keys.len(), 3);
        let wiped = late("n3", 34);
        assert!(matches!(wiped, Err(FormationError::Wiped { id: 3, .. })));
        let stranger = late("n4", 1);
        assert!(matches!(stranger, Err(FormationError::Outsider(_))));
    }
}
