//! Looks for news about the membership that the log does not bring.
//!
//! A member that was removed, or whose peers have moved, only notices silence. So it [asks the other
//! nodes](crate::peer::discovery) while it hears no leader. A member whose own addresses have changed tells the
//! others until the membership has them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use common::types::Member;
use futures::future::join_all;
use parking_lot::Mutex;
use raftnoded_base::tls::Keys;
use tokio::time::Instant;

use super::requests::Requests;
use crate::{
    core::{consensus::Consensus, contact::Contact, keyring::Keyring},
    peer::{
        discovery::{stop_reason, survey},
        protocol::{self, AddressUpdate, Expected, NodeState, Reply, Request},
    },
    timing::Timeouts,
    types::{MemberInfo, TargetRole, errors::StopReason},
};

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// After this long without a leader, a member asks the others.
const SILENCE: Duration = Duration::from_secs(3);

/// How long nodes are asked that have never answered, as long as there is a leader.
const ASK_FOR: Duration = Duration::from_secs(60);

/// After this long without a majority, a member gives way to a recovered cluster. Until then, the others may just be
/// restarting.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(30);

/// The pause after the leader rejected new addresses.
const REJECTED_PAUSE: Duration = Duration::from_secs(5);

/// Asks other nodes about this member and its cluster.
pub(crate) struct Lookout {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    contact: Arc<Contact>,
    requests: Arc<Requests>,
    /// The members that another one has last named.
    named: Mutex<Vec<(u64, MemberInfo)>>,
}

impl Lookout {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        keyring: &Arc<Keyring>,
        contact: &Arc<Contact>,
        requests: &Arc<Requests>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            contact: Arc::clone(contact),
            requests: Arc::clone(requests),
            named: Mutex::default(),
        })
    }

    /// Returns the members that another one has named, for a new member that has no membership yet. The list does not
    /// tell voters from members that are joining, except for this one.
    pub(crate) fn named_members(&self) -> Vec<Member> {
        let named = self.named.lock();
        let members = named.iter().map(|(id, info)| {
            let votes = info.target == TargetRole::Voter && *id != self.consensus.node_id();
            info.to_member(*id, votes)
        });
        members.collect()
    }

    /// Asks other nodes and keeps the addresses in the membership up to date, until this member
    /// must stop or consensus does.
    pub(crate) async fn watch_membership(self: Arc<Self>) {
        let started = Instant::now();
        let mut unanswered: BTreeSet<String> =
            self.consensus.settings().hints.iter().cloned().collect();
        let mut foreign = BTreeSet::new();
        let mut update_at = started;
        let mut worked_at = None;

        // A new member asks at once, so that its status names the others.
        let is_new = self.consensus.log().is_pristine();
        let mut pause = if is_new { Duration::ZERO } else { CHECK_EVERY };
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, CHECK_EVERY)).await;
            if !self.consensus.is_running() || self.consensus.is_stop_requested() {
                return;
            }
            let members = self.consensus.effective_members();
            let silent = if self.consensus.leads() {
                // A leader that finished its own removal leads nobody.
                !members.contains_key(&self.consensus.node_id())
                    || self
                        .contact
                        .since_quorum()
                        .unwrap_or(self.consensus.leadership().led_for())
                        >= SILENCE
            } else {
                let since = self.consensus.peers().since_leader();
                since.is_none_or(|since| since >= SILENCE)
            };
            if self.consensus.leader().is_some() {
                worked_at = Some(Instant::now());
            }
            let may_give_way = worked_at.is_none_or(|at| at.elapsed() > GIVE_WAY_AFTER);
            if started.elapsed() > ASK_FOR {
                unanswered.clear();
            }
            let mut addresses = unanswered.clone();
            if silent {
                addresses.extend(self.consensus.settings().hints.iter().cloned());
                addresses.extend(members.values().map(|info| info.peer_address.clone()));
            }
            if !addresses.is_empty() {
                let is_member = |key| self.keyring.is_member_key(key);
                let keys = self.consensus.keys();
                let cluster = self.consensus.id().cluster;
                let nodes = survey(keys, is_member, cluster, addresses, Timeouts::CALL).await;
                if let Some(reason) =
                    stop_reason(self.consensus.id(), self.consensus.settings().boot, &nodes)
                    && (may_give_way || !matches!(reason, StopReason::Replaced { .. }))
                {
                    self.consensus.request_stop(reason);
                    return;
                }
                for (address, node) in nodes {
                    let NodeState::Member {
                        cluster_id,
                        id,
                        members: ref theirs,
                        highest_id,
                    } = node.state
                    else {
                        continue;
                    };
                    if !theirs.is_empty() {
                        unanswered.remove(&address);
                    }
                    if cluster_id != self.consensus.id().cluster {
                        if foreign.insert(address.clone()) {
                            tracing::warn!(
                                name = node.name,
                                address,
                                cluster = format!("{cluster_id:032x}"),
                                own = format!("{:032x}", self.consensus.id().cluster),
                                "a member in --peers or --join belongs to another cluster: check \
                                 these settings and --data-dir"
                            );
                        }
                        continue;
                    }

                    self.keyring.learn_from(&node);
                    if theirs.iter().any(|(id, _)| *id <= highest_id) {
                        self.named.lock().clone_from(theirs);
                    }

                    let known = members.get(&id).filter(|_| id != self.consensus.node_id());
                    if silent && known.is_some_and(|info| info.incarnation == node.incarnation) {
                        self.consensus.peers().found(id, &address);
                    }
                }
            }
            if update_at <= Instant::now() && !self.update_own_addresses(silent).await {
                update_at = Instant::now() + REJECTED_PAUSE;
            }
        }
    }

    /// Tells the others this member's addresses, if the membership has different ones. Returns
    /// false if the leader rejects them.
    async fn update_own_addresses(&self, is_silent: bool) -> bool {
        // Without a leader, the own membership may be outdated. It may lack the leader, or even this member.
        let mut members = BTreeMap::new();
        if is_silent {
            members.extend(self.named.lock().iter().cloned());
        }
        members.extend(self.consensus.effective_members());

        let client = &self.consensus.settings().client_address;
        let peer = &self.consensus.settings().peer_address;
        let id = self.consensus.node_id();
        // A cluster of one that was secured later lacks the key of its member. Only a leader can add its own key, and
        // the effective members hide that it is missing.
        let stored = self.consensus.server_state().membership_config;
        let stored_key = stored.get_node(&id).and_then(|info| info.key);
        let lacks_key =
            self.consensus.leads() && stored_key != self.consensus.keys().map(Keys::key);
        let outdated = members.get(&id).is_some_and(|known| {
            known.incarnation == self.consensus.id().incarnation
                && ((&known.client_address, &known.peer_address) != (client, peer) || lacks_key)
        });
        if !outdated {
            return true;
        }
        let update = AddressUpdate {
            member: self.consensus.id(),
            client_address: client.clone(),
            peer_address: peer.clone(),
        };
        let replies = if self.consensus.leads() {
            vec![Ok(self.requests.update_addresses(&update).await)]
        } else {
            // A member of a closed cluster that has joined since can introduce itself only once it has the address.
            let hints = self.consensus.settings().hints.iter().filter(|_| is_silent);
            let mut others = BTreeMap::from_iter(hints.map(|hint| (hint, Expected::Certified)));
            for (_, info) in members.iter().filter(|(other, _)| **other != id) {
                others.insert(&info.peer_address, Expected::member(info));
            }
            others.remove(peer);

            join_all(others.into_iter().map(|(address, expected)| {
                let request = Request::UpdateAddresses(update.clone());
                protocol::ask(
                    self.consensus.keys(),
                    address,
                    expected,
                    request,
                    2 * Timeouts::CALL + self.consensus.timeouts().change(),
                )
            }))
            .await
        };
        let mut rejected = None;
        for reply in replies.into_iter().flatten() {
            match reply {
                Reply::Done => {
                    tracing::info!(client, peer, "the cluster has this member's new addresses");
                    return true;
                }
                Reply::Later { message } | Reply::Refused { message } => rejected = Some(message),
                // That member does not lead.
                _ => {}
            }
        }
        if let Some(message) = &rejected {
            tracing::warn!(
                client,
                peer,
                message,
                "the cluster rejected this member's new addresses"
            );
        }
        rejected.is_none()
    }
}
