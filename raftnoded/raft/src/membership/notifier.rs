//! Tells nodes that they were added or removed.
//!
//! The log cannot tell them: a new node takes no entries before it knows its id, and a removed one gets no more. The
//! leader changes the membership first, and calls the node afterwards. A call may be lost, so it is repeated.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{Error, protocol::Since};
use raftnoded_base::tls::Keys;

use super::{
    plan::ClusterView,
    upgrade::nodes::{self, Obstacle, RequiredLevel},
};
use crate::{
    core::consensus::Consensus,
    peer::protocol::{self, Expected, JoinGrant, NodeState, Reply, Request, identify},
    timing::Timeouts,
    types::{MemberId, MemberInfo},
};

/// How often the leader asks whether a member that does not reply waits to be admitted.
const ADMIT_EVERY: Duration = Duration::from_millis(1500);

/// How long the leader tries to notify a removed member.
const DISMISS_FOR: Duration = Duration::from_secs(10);

/// The pause between two such attempts.
const DISMISS_EVERY: Duration = Duration::from_millis(500);

/// Admits and dismisses nodes.
pub(crate) struct Notifier {
    consensus: Arc<Consensus>,
    /// The feature level that this member has promised. During an upgrade, it is ahead of that of the state.
    required: Arc<dyn RequiredLevel>,
}

impl Notifier {
    pub(crate) fn new(consensus: &Arc<Consensus>, required: &Arc<dyn RequiredLevel>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            required: Arc::clone(required),
        })
    }

    /// Looks at the addresses of members that do not reply: a node may have missed that it was
    /// added. `asked` remembers between calls when each member was last asked.
    pub(super) fn admit_missing(
        self: &Arc<Self>,
        situation: &ClusterView,
        asked: &mut BTreeMap<u64, Instant>,
    ) {
        asked.retain(|id, _| situation.members.contains_key(id));

        for (id, info) in &situation.members {
            let is_due = asked.get(id).is_none_or(|at| at.elapsed() >= ADMIT_EVERY);
            if situation.alive.contains(id) || !is_due {
                continue;
            }

            asked.insert(*id, Instant::now());
            let notifier = Arc::clone(self);
            let id = *id;
            let info = info.clone();
            common::task::spawn(async move { notifier.admit(id, &info).await });
        }
    }

    /// Returns whether the addition of a node is committed. Until then, another node may get its id.
    fn is_committed(&self, id: u64, info: &MemberInfo) -> bool {
        let applied = self.consensus.applied_members().membership;
        let added = applied.get_node(&id);
        added.is_some_and(|added| added.incarnation == info.incarnation)
    }

    /// Tells a waiting node that it is a member, once that is committed.
    pub(super) async fn admit(&self, id: u64, info: &MemberInfo) {
        if !self.is_committed(id, info) {
            return;
        }

        // Go on only if the node at that address waits, and has the data directory that was added.
        let address = &info.peer_address;
        let keys = self.consensus.keys();
        let expected = Expected::member(info);
        let found = identify(keys, address, expected, Timeouts::CALL);
        let found = found.await.node();
        if !found.is_ok_and(|node| {
            matches!(node.state, NodeState::Waiting | NodeState::WaitingAsSpare)
                && node.incarnation == info.incarnation
        }) {
            return;
        }

        // Check its feature level again, because it may have restarted with another release since it was added.
        if let Err(error) = self.check_new_member(info).await {
            return tracing::warn!(id, name = info.name, %error, "node not admitted");
        }

        let request = Request::Admit(self.join_grant(id, info.incarnation));
        match protocol::ask(keys, address, expected, request, Timeouts::CALL).await {
            Ok(Reply::Done) => tracing::info!(id, name = info.name, "node admitted"),
            Ok(reply) => tracing::warn!(id, name = info.name, ?reply, "node not admitted"),
            Err(error) => tracing::warn!(id, name = info.name, %error, "node not admitted"),
        }
    }

    /// Returns what a new member needs: its id, and the keys and addresses of the others.
    fn join_grant(&self, node: u64, incarnation: u64) -> JoinGrant {
        let mut others = self.consensus.effective_members();
        others.remove(&node);

        JoinGrant {
            member: MemberId {
                cluster: self.consensus.id().cluster,
                node,
                incarnation,
            },
            keys: others
                .iter()
                .filter_map(|(id, info)| Some((*id, info.key?)))
                .collect(),
            peers: others.into_values().map(|info| info.peer_address).collect(),
            authority: self.consensus.keys().and_then(Keys::authority),
        }
    }

    /// Tells members that they were removed. One that misses it asks when it hears no leader.
    pub(super) fn dismiss(&self, before: &ClusterView, gone: impl IntoIterator<Item = u64>) {
        for id in gone {
            // A member may win an election during its own removal, and complete it.
            if id == self.consensus.node_id() {
                continue;
            }
            let info = &before.members[&id];
            tracing::info!(id, name = info.name, "member removed");

            // Call it in the background, because a removed member is often down.
            let address = info.peer_address.clone();
            let expected = Expected::member(info);
            let keys = self.consensus.settings().keys.clone();
            let request = Request::Dismiss(self.join_grant(id, info.incarnation).member);
            common::task::spawn(async move {
                let until = Instant::now() + DISMISS_FOR;
                while Instant::now() < until {
                    let keys = keys.as_deref();
                    let request = request.clone();
                    let asked = protocol::ask(keys, &address, expected, request, Timeouts::CALL);
                    if asked.await.is_ok() {
                        return;
                    }
                    tokio::time::sleep(DISMISS_EVERY).await;
                }
            });
        }
    }

    /// Fails unless every member can read a membership that has a spare.
    pub(super) fn check_roles_allowed(&self) -> Result<(), Error> {
        let needed = Since::RELEASE_7.level;
        if self.consensus.has_level(needed) {
            return Ok(());
        }

        // A new cluster reaches the level by itself, a moment after its first election.
        if self.required.get() >= needed {
            let what = "the feature level is being raised".to_owned();
            return Err(Error::ChangeInProgress { what });
        }
        let reason = format!("spares and replacements by a learner need feature level {needed}");
        Err(Error::UpgradeRequired { reason })
    }

    /// Makes a node that joins promise the feature level of the cluster, as the members did for the
    /// [upgrade](super::upgrade). Fails if its release lacks that level.
    pub(super) async fn check_new_member(&self, node: &MemberInfo) -> Result<(), Error> {
        let level = self.required.get().max(self.consensus.level());
        let required =
            nodes::require(self.consensus.keys(), std::slice::from_ref(node), level).await;
        required.map_err(|obstacle| match obstacle {
            Obstacle::Outdated { .. } => obstacle.into(),
            Obstacle::Unavailable { reason, .. } => {
                let address = node.peer_address.clone();
                Error::NodeUnavailable { address, reason }
            }
        })
    }
}
