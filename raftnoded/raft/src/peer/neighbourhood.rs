//! Finds out which other clusters run at some addresses, and how they are related to this one.
//!
//! Clients must not find two clusters. There are several ways to get a second one:
//!
//! | cause | the other nodes are |
//! | --- | --- |
//! | A recovery was needless, because the majority was only out of reach. | the old majority |
//! | Two survivors were recovered, or a backup was restored beside a recovery. | successors of the old cluster |
//! | A backup was restored on each machine, or emptied founders have formed a new cluster. | strangers |
//!
//! `raftnoded recover`, the first start of a cluster of one, and running members all ask in the same way.

use std::{fmt, io, time::Duration};

use common::protocol::Descent;
use futures::future::join_all;
use raftnoded_base::tls::Keys;
use raftnoded_state::state_machine::Position;

use super::{
    discovery::{running_majority, survey},
    protocol::{self, Expected, Found, NodeInfo, NodeState, Reply, Request, Standing, identify},
};

/// The nodes of other clusters.
#[derive(Clone, Debug, Default)]
pub struct Neighbourhood {
    /// The names of the survivors, if they are a majority of the old cluster.
    pub old_majority: Option<String>,
    /// The running members of the old cluster.
    pub survivors: Vec<Relative>,
    /// The members of other clusters that continue the old one.
    pub successors: Vec<Relative>,
    /// The members of unrelated clusters. Their replies are not authenticated, so they must not stop a cluster that
    /// runs.
    pub strangers: Vec<Stranger>,
}

/// A member of the old cluster, or of a successor. In a closed cluster, it has a certificate of the same CA.
#[derive(Clone, Debug)]
pub struct Relative {
    /// Escaped for a message.
    pub name: String,
    pub address: String,
    pub cluster: u128,
    /// It is empty if the member has not told it.
    pub(crate) standing: Standing,
}

impl Relative {
    /// Returns its last log entry, if it has told that.
    pub fn last(&self) -> Option<Position> {
        self.standing.last
    }
}

/// A node that belongs to another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stranger {
    pub address: String,
    /// Its name and its cluster. A closed cluster with another CA does not tell them.
    known: Option<(String, u128)>,
}

impl Stranger {
    /// Returns whether its cluster was recovered or restored from another one.
    pub(crate) fn succeeds(&self, cluster: u128) -> bool {
        let known = self.known.as_ref();
        known.is_some_and(|(_, own)| descends_from(*own, cluster))
    }
}

/// The id of a cluster shows its ancestry, unless an early release has created it.
fn descends_from(cluster: u128, ancestor: u128) -> bool {
    let lineage = |id: u128| Descent::of(&format!("{id:x}"));
    lineage(cluster).succeeds(lineage(ancestor))
}

impl fmt::Display for Stranger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        match &self.known {
            Some((name, cluster_id)) => {
                let name = name.escape_debug();
                write!(
                    f,
                    "{name} at {address} belongs to cluster {cluster_id:032x}"
                )
            }
            None => write!(f, "the node at {address} belongs to another cluster"),
        }
    }
}

/// The asker.
#[derive(Clone, Copy)]
pub struct Viewpoint<'a> {
    pub keys: Option<&'a Keys>,
    /// Its cluster, unless a recovery has yet to create it.
    pub own: Option<u128>,
    /// The cluster that the recovery gives up.
    pub old: Option<u128>,
}

impl Viewpoint<'_> {
    /// Asks the nodes at some addresses, and the members of the old cluster that they name.
    pub async fn look(self, addresses: &[String], timeout: Duration) -> Neighbourhood {
        let strangers = addresses
            .iter()
            .map(|address| self.find_stranger(address, timeout));
        let (mut found, strangers) = tokio::join!(
            self.find_relatives(addresses, timeout),
            join_all(Vec::from_iter(strangers))
        );

        let is_successor = |stranger: &Stranger| {
            let cluster = stranger.known.as_ref().map(|(_, cluster)| *cluster);
            found
                .successors
                .iter()
                .any(|successor| Some(successor.cluster) == cluster)
        };
        let strangers = strangers.into_iter().flatten();
        found.strangers = strangers
            .filter(|stranger| !is_successor(stranger))
            .collect();
        found
    }

    async fn find_relatives(self, addresses: &[String], timeout: Duration) -> Neighbourhood {
        let Some(old) = self.old else {
            return Neighbourhood::default();
        };

        // A valid certificate is enough, because the old cluster may have members that this one never knew.
        let nodes = survey(self.keys, |_| true, old, addresses.to_vec(), timeout).await;
        let asking = nodes
            .iter()
            .map(|(address, node)| self.as_relative(old, address, node, timeout));
        let relatives = join_all(Vec::from_iter(asking)).await.into_iter().flatten();

        let (survivors, successors) = relatives.partition(|relative| relative.cluster == old);
        Neighbourhood {
            old_majority: running_majority(old, None, &nodes),
            survivors,
            successors,
            strangers: Vec::new(),
        }
    }

    async fn as_relative(
        self,
        old: u128,
        address: &str,
        node: &NodeInfo,
        timeout: Duration,
    ) -> Option<Relative> {
        let NodeState::Member {
            cluster_id: cluster,
            ..
        } = node.state
        else {
            return None;
        };

        let succeeds = node.replaces == Some(old) || descends_from(cluster, old);
        if Some(cluster) == self.own || !(cluster == old || succeeds) {
            return None;
        }

        let standing = protocol::describe(self.keys, address, Expected::Certified, timeout);
        Some(Relative {
            name: node.name.escape_debug().to_string(),
            address: address.to_owned(),
            cluster,
            standing: standing.await.unwrap_or_default(),
        })
    }

    /// Returns the node at an address if it belongs neither to this cluster nor to the old one, whatever its key is.
    async fn find_stranger(self, address: &str, timeout: Duration) -> Option<Stranger> {
        let expected = Expected::Anyone;
        let asked = protocol::ask(self.keys, address, expected, Request::Identify, timeout);
        let node = match asked.await {
            Ok(Reply::Node(node)) => Some(*node),
            Ok(Reply::Refused { .. }) => None,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return None,
            // It may be a client port, or a node without TLS.
            _ => match identify(None, address, expected, timeout).await {
                Found::Node(node) => Some(*node),
                Found::ClientPort { peer_address, .. } => {
                    let found = identify(None, &peer_address, expected, timeout).await;
                    Some(found.node().ok()?)
                }
                Found::Refused(_) | Found::Nothing(_) => return None,
            },
        };

        let is_other = |cluster| ![self.own, self.old].contains(&Some(cluster));
        let known = match node.map(|node| (node.name, node.state)) {
            Some((name, NodeState::Member { cluster_id, .. })) if is_other(cluster_id) => {
                Some((name, cluster_id))
            }
            Some(_) => return None,
            None => None,
        };
        let address = address.to_owned();
        Some(Stranger { address, known })
    }
}
