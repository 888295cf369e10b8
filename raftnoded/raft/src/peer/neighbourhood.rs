//! Finds the members of other clusters at some addresses.
//!
//! Clients must not find two clusters. There are several ways to get a second one:
//!
//! | cause | found by |
//! | --- | --- |
//! | A recovery was needless, because the majority was only out of reach. | [`find_family`] |
//! | Two survivors were recovered, or a backup was restored beside a recovery. | [`find_family`] |
//! | A backup was restored on each machine, or emptied founders have formed a new cluster. | [`find_foreign`] |
//!
//! `raftnoded recover`, the first start of a cluster of one, and running members all ask in the same way.

use std::{fmt, io, time::Duration};

use common::protocol::Descent;
use futures::future::join_all;
use raftnoded_base::tls::Keys;

use super::{
    discovery::{running_majority, survey},
    protocol::{self, Expected, Found, NodeInfo, NodeState, Reply, Request, Standing, identify},
};

/// A node of another cluster.
#[derive(Clone, Debug, Default)]
pub struct Neighbour {
    /// Escaped for a message.
    pub name: String,
    pub address: String,
    /// The id of its cluster, unless it refuses to tell.
    pub cluster: Option<u128>,
    /// The end of its log, and its recovery. A member that is starting or in a repair does not tell them.
    pub standing: Option<Standing>,
}

impl Neighbour {
    /// Returns `None` for a node without a cluster.
    fn new(address: &str, node: &NodeInfo) -> Option<Self> {
        let NodeState::Member { cluster_id, .. } = node.state else {
            return None;
        };
        Some(Self {
            name: node.name.escape_debug().to_string(),
            address: address.to_owned(),
            cluster: Some(cluster_id),
            standing: None,
        })
    }

    /// Returns whether its cluster is a later recovery or restore of the same data as `cluster`.
    pub(crate) fn supersedes(&self, cluster: u128) -> bool {
        let own = self.cluster.map(Descent::from);
        own.is_some_and(|own| own.succeeds(Descent::from(cluster)))
    }
}

impl fmt::Display for Neighbour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} belongs to ", self.name, self.address)?;
        match self.cluster {
            Some(cluster) => write!(f, "cluster {cluster:032x}"),
            None => write!(f, "another cluster"),
        }
    }
}

/// The running members of an old cluster and of its descendants. In a closed cluster, they have certificates of its CA.
#[derive(Clone, Debug, Default)]
pub struct Family {
    /// The members of the old cluster.
    pub survivors: Vec<Neighbour>,
    /// Their names, if they are a majority of it.
    pub majority: Option<String>,
    /// The members of the clusters that were recovered or restored from it.
    pub descendants: Vec<Neighbour>,
}

/// Looks for the family of the cluster `old` at some addresses, and at those that its members name.
pub async fn find_family(
    keys: Option<&Keys>,
    old: u128,
    addresses: Vec<String>,
    timeout: Duration,
) -> Family {
    // A valid certificate is enough, because the old cluster may have members that the asker never knew.
    let nodes = survey(keys, |_| true, old, addresses, timeout).await;

    // The id of a cluster shows its descent, unless an early release has created it.
    let members = nodes.iter().filter_map(|(address, node)| {
        let member = Neighbour::new(address, node)?;
        let is_descendant = member.supersedes(old) || node.replaces == Some(old);
        (member.cluster == Some(old) || is_descendant).then_some(member)
    });
    let asking = Vec::from_iter(members.map(|member| async move {
        let standing = protocol::describe(keys, &member.address, Expected::Certified, timeout);
        let standing = standing.await;
        Neighbour { standing, ..member }
    }));

    let members = join_all(asking).await.into_iter();
    let (survivors, descendants) = members.partition(|member| member.cluster == Some(old));
    Family {
        survivors,
        majority: running_majority(old, None, &nodes),
        descendants,
    }
}

/// Returns the nodes at some addresses that belong to none of the `known` clusters. Their replies are not
/// authenticated, so they must not stop a cluster that runs.
pub async fn find_foreign(
    keys: Option<&Keys>,
    known: &[u128],
    addresses: &[String],
    timeout: Duration,
) -> Vec<Neighbour> {
    let ask = |address| identify_anyone(keys, address, timeout);
    let asking = Vec::from_iter(addresses.iter().map(String::as_str).map(ask));
    let nodes = join_all(asking).await.into_iter().flatten();
    Vec::from_iter(nodes.filter(|node| node.cluster.is_none_or(|id| !known.contains(&id))))
}

/// Returns the member of any cluster at an address, whatever its key is.
async fn identify_anyone(
    keys: Option<&Keys>,
    address: &str,
    timeout: Duration,
) -> Option<Neighbour> {
    let expected = Expected::Anyone;
    let node = match protocol::ask(keys, address, expected, Request::Identify, timeout).await {
        Ok(Reply::Node(node)) => *node,

        // A closed cluster with another CA does not tell who it is.
        Ok(Reply::Refused { .. }) => {
            return Some(Neighbour {
                name: "the node".to_owned(),
                address: address.to_owned(),
                ..Neighbour::default()
            });
        }
        Err(error) if error.kind() == io::ErrorKind::TimedOut => return None,

        // It may be a client port, or a node without TLS.
        _ => match identify(None, address, expected, timeout).await {
            Found::ClientPort { peer_address, .. } => {
                let found = identify(None, &peer_address, expected, timeout).await;
                found.node().ok()?
            }
            found => found.node().ok()?,
        },
    };
    Neighbour::new(address, &node)
}
