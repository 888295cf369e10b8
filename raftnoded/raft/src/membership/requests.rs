//! Requests to change the membership: by an operator, or by a node itself.
//!
//! | sender | request | method |
//! | --- | --- | --- |
//! | an operator | add a node, perhaps in the place of a member | [`Requests::add_member`] |
//! | an operator | promote or demote a member, or change its addresses | [`Requests::set_member`] |
//! | an operator | make a learner a spare or a replacement | [`Requests::assign_role`] |
//! | an operator | remove a member | [`Requests::remove_member`] |
//! | a new node | join | [`Requests::join`] |
//! | a member that has moved | note its addresses | [`Requests::update_addresses`] |
//!
//! A request first checks that the right node answers at each new address. Then it takes its turn, and commits one
//! change. No request gives a vote: it only sets the target role, and the [`plan`](super::plan) promotes the member later.
//!
//! A node is recognized by its *incarnation*, which identifies its data directory. Names and addresses can be reused.

use std::{collections::BTreeSet, sync::Arc};

use common::{
    Client, ClientConfig, Error,
    token::{Token, TokenKind},
    types::{AddMemberRequest, AssignRoleRequest, ComingTakeover, Member, SetMemberRequest},
};
use futures::future::join_all;
use openraft::ChangeMembers;
use raftnoded_base::tls::Keys;

use super::{
    admission::{Admission, admit, assign},
    changes::{Changes, removal, set, set_target},
    invalid,
    notifier::Notifier,
    unavailable, unknown,
};
use crate::{
    core::{consensus::Consensus, keyring::Keyring},
    peer::protocol::{
        AddressUpdate, Expected, Found, JoinRequest, NodeInfo, NodeState, Reply, identify,
    },
    timing::Timeouts,
    types::{MemberInfo, TargetRole},
};

/// Checks each request, and turns it into [`Changes`].
pub struct Requests {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    notifier: Arc<Notifier>,
    changes: Arc<Changes>,
}

impl Requests {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        keyring: &Arc<Keyring>,
        notifier: &Arc<Notifier>,
        changes: &Arc<Changes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            notifier: Arc::clone(notifier),
            changes: Arc::clone(changes),
        })
    }

    /// Adds the node that waits at an address, as a learner. It becomes a voter when it has caught
    /// up, unless it is to stay a learner.
    pub async fn add_member(&self, request: &AddMemberRequest) -> Result<Member, Error> {
        if !self.consensus.leads() {
            return Err(self.consensus.not_leader());
        }
        if request.learner && request.replaces.is_some() {
            return Err(invalid(
                "a node that stays a learner is never promoted, so it cannot replace a member",
            ));
        }

        let (address, node) = self.waiting_node(&request.address).await?;
        let id = self
            .add_node(&address, node, request.learner, request.replaces)
            .await?;
        self.changed_member(id)
    }

    /// Promotes or demotes a member, or changes its addresses. A promotion waits until the member
    /// has caught up.
    pub async fn set_member(&self, request: &SetMemberRequest) -> Result<Member, Error> {
        self.edit(request).await?;
        self.changed_member(request.id)
    }

    /// Makes a member without a vote a plain learner, a spare or a replacement.
    pub async fn assign_role(&self, request: AssignRoleRequest) -> Result<Member, Error> {
        let AssignRoleRequest { id, role } = request;
        let what = format!("member {id} is being changed");
        let _turn = self.changes.turn(what).await?;

        // A new leader may not have applied the feature level yet.
        self.consensus.confirm_leadership().await?;
        self.notifier.check_roles_allowed()?;

        let situation = self.changes.situation();
        let target = assign(&situation, id, role)?;
        let changes = vec![set_target(&situation, id, target)];
        let (retain, force) = (true, false);
        self.changes
            .change(&situation, changes, retain, force)
            .await?;

        tracing::info!(id, role = ?target, "member changed");
        self.changes.reconcile_soon();
        self.changed_member(id)
    }

    /// Returns the spares that could take a vote now. Only the leader knows any.
    pub fn ready_spares(&self) -> Vec<u64> {
        self.changes.situation().ready_spares().collect()
    }

    /// Returns the takeovers that follow if nothing changes. Only the leader knows any.
    pub fn coming_takeovers(&self) -> Vec<ComingTakeover> {
        self.changes.coming_takeovers()
    }

    /// Removes a member, and returns it as it was.
    pub async fn remove_member(&self, id: u64, force: bool) -> Result<Member, Error> {
        let _turn = self
            .changes
            .turn(format!("member {id} is being removed"))
            .await?;
        let situation = self.changes.situation();
        let info = situation.member(id)?.clone();

        let changes = removal(&situation, id);
        let retain = false;
        self.changes
            .change(&situation, changes, retain, force)
            .await?;

        self.notifier.dismiss(&situation, [id]);
        Ok(info.to_member(id, false))
    }

    /// Returns a member after its change. Another request may have removed it since.
    fn changed_member(&self, id: u64) -> Result<Member, Error> {
        let member = self
            .consensus
            .members()
            .into_iter()
            .find(|member| member.id == id);
        member.ok_or_else(|| unknown(format!("member {id} is gone again")))
    }

    /// Changes the addresses or the target role of a member.
    async fn edit(&self, request: &SetMemberRequest) -> Result<(), Error> {
        let id = request.id;
        if !self.consensus.leads() {
            return Err(self.consensus.not_leader());
        }

        // Check the addresses before taking the turn, so that slow calls delay no other change.
        let known = self.changes.situation().member(id)?.clone();
        self.check_addresses(&known, request).await?;

        // The member may have changed in that time, so look it up again.
        let _turn = self
            .changes
            .turn(format!("member {id} is being changed"))
            .await?;
        let situation = self.changes.situation();
        let mut info = situation.member(id)?.clone();
        if id == self.consensus.node_id() {
            // Store the key that this member really has, because the membership may lack it.
            info.key = self.consensus.keys().map(Keys::key);
        }

        // The addresses need not be unique. Another member may be registered at one, but this member has answered there.
        if let Some(address) = &request.client_address {
            info.client_address.clone_from(address);
        }
        if let Some(address) = &request.peer_address {
            info.peer_address.clone_from(address);
        }

        // A promotion only sets the target role, because the member must catch up first. A demotion takes effect at once.
        let mut loses_vote = false;
        match request.voter {
            Some(true) if !info.target.is_to_vote() => info.target = TargetRole::Voter,
            Some(false) => {
                info.target = TargetRole::Learner;
                loses_vote = situation.voters().contains(&id);
            }
            Some(true) | None => {}
        }
        if situation.members.get(&id) == Some(&info) {
            return Ok(());
        }

        let mut changes = vec![set(id, info.clone())];
        if loses_vote {
            changes.push(ChangeMembers::RemoveVoters(BTreeSet::from([id])));
        }
        let retain = true;
        self.changes
            .change(&situation, changes, retain, request.force)
            .await?;

        tracing::info!(
            id,
            name = info.name,
            client = info.client_address,
            peer = info.peer_address,
            role = ?info.target,
            "member changed"
        );
        self.changes.reconcile_soon();
        Ok(())
    }

    /// Answers a member whose addresses differ from the membership. Every member notes them,
    /// because it may need the sender's vote. The leader changes the membership.
    pub(crate) async fn update_addresses(&self, update: &AddressUpdate) -> Reply {
        let id = update.member.node;
        let members = self.consensus.effective_members();
        let known = members.get(&id).filter(|info| {
            update.member.cluster == self.consensus.id().cluster
                && update.member.incarnation == info.incarnation
        });
        let Some(info) = known else {
            return Reply::Refused {
                message: format!("member {id} is not known with this data directory"),
            };
        };

        // Note the new address, if the member really answers there.
        let peer_address = &update.peer_address;
        if id != self.consensus.node_id() && info.peer_address != *peer_address {
            let found = self.identify_member(peer_address, info).await;
            if found.is_ok_and(|node| is_member(&node, id, info)) {
                self.consensus.peers().found(id, peer_address);
            }
        }

        // Change the membership. That fails on all members but the leader.
        let request = SetMemberRequest {
            id,
            voter: None,
            client_address: Some(update.client_address.clone()),
            peer_address: Some(peer_address.clone()),
            force: false,
        };
        match self.edit(&request).await {
            Ok(()) => Reply::Done,
            Err(Error::NotLeader { .. }) => Reply::NotReady,
            Err(error) => Reply::Later {
                message: error.to_string(),
            },
        }
    }

    /// Answers a node that asks to become a member. The reply to an error says whether another attempt can succeed.
    pub(crate) async fn join(&self, request: &JoinRequest) -> Reply {
        let later = |message| Reply::Later { message };
        match self.add_joining(request).await {
            Ok(reply) => reply,
            Err(Error::NotLeader { leader }) => {
                match leader.and_then(|leader| self.consensus.peers().address(leader.id)) {
                    Some(peer_address) => Reply::LeaderAt { peer_address },
                    None => later("the cluster has no leader".to_owned()),
                }
            }
            // Only the leader refuses a token for good. A follower may not have received a new one yet.
            Err(Error::Unauthenticated { message }) if self.consensus.leads() => {
                Reply::Refused { message }
            }
            Err(error @ (Error::MemberExists { .. } | Error::Invalid { .. })) => Reply::Refused {
                message: format!("{error}; give the node its own name and addresses"),
            },
            Err(Error::UpgradeBlocked { reason }) => Reply::Refused { message: reason },
            Err(error @ Error::UpgradeRequired { .. }) => Reply::Refused {
                message: error.to_string(),
            },
            Err(error) => later(error.to_string()),
        }
    }

    /// Adds a node at its own request. With `rejoin`, it replaces a dead member that has its name.
    async fn add_joining(&self, request: &JoinRequest) -> Result<Reply, Error> {
        // Check the token first, because a stranger must not make this member call others.
        self.check_token(request.token.as_ref()).await?;
        if !self.consensus.leads() {
            return Err(self.consensus.not_leader());
        }

        // After the confirmation, this member knows all members that were added before.
        self.consensus.confirm_leadership().await?;

        // Call the node back, to check that the members can reach it at its address.
        let (address, node) = self.waiting_node(&request.peer_address).await?;
        if node.incarnation != request.incarnation {
            let reason = format!(
                "{} answers there, not {}; correct --peer-advertise",
                node.name, request.name
            );
            return unavailable(&address, reason);
        }

        let replaced = self.dead_namesake(&node).await?;
        if let Some(id) = replaced.filter(|_| !request.rejoin) {
            let cluster_id = self.consensus.id().cluster;
            return Ok(Reply::NameTaken { cluster_id, id });
        }

        let stays_learner = false;
        self.add_node(&address, node, stays_learner, replaced)
            .await?;
        Ok(Reply::Done)
    }

    /// Returns the latest member that has the name of a new node. Fails if a member with that name answers, because a
    /// member whose process runs is never replaced.
    async fn dead_namesake(&self, node: &NodeInfo) -> Result<Option<u64>, Error> {
        // There may be two, because a member and its replacement have the same name.
        let mut namesakes = self.consensus.effective_members();
        namesakes.retain(|_, info| info.name == node.name);

        // A node that was added before, and asks again, replaces nobody.
        let was_added = namesakes
            .values()
            .any(|info| info.incarnation == node.incarnation);
        if was_added {
            namesakes.clear();
        }

        let asking = namesakes
            .values()
            .map(|info| self.identify_member(&info.peer_address, info));
        let answers = join_all(Vec::from_iter(asking)).await;
        for ((id, info), found) in namesakes.iter().zip(answers) {
            if found.is_ok_and(|found| found.incarnation == info.incarnation) {
                return Err(Error::MemberExists {
                    what: info.name.clone(),
                    name: info.name.clone(),
                    id: *id,
                });
            }
        }

        Ok(namesakes.into_keys().next_back())
    }

    /// Checks the token of a node that wants to join a closed cluster.
    async fn check_token(&self, token: Option<&Token>) -> Result<(), Error> {
        if self.consensus.keys().is_none() {
            return Ok(());
        }

        let is_valid = |token: &Token| self.keyring.has_token(token, TokenKind::Join);
        if token.is_some_and(is_valid) {
            return Ok(());
        }

        // A new leader may not have applied the token yet. Let it apply all that is committed, and look again.
        if self.consensus.leads() {
            self.consensus.confirm_leadership().await?;
            if token.is_some_and(is_valid) {
                return Ok(());
            }
        }

        Err(Error::Unauthenticated {
            message: "the token of the node has expired or does not belong to this cluster; run \
                      `raftctl members invite` on a member, with `--replace NAME` if the node takes the place of \
                      one, and start the node with the new token"
                .to_owned(),
        })
    }

    async fn identify_member(&self, address: &str, info: &MemberInfo) -> Result<NodeInfo, String> {
        let expected = Expected::member(info);
        identify(self.consensus.keys(), address, expected, Timeouts::CALL)
            .await
            .node()
    }

    /// Finds the node that waits at either of its addresses. Returns it with its address for members.
    async fn waiting_node(&self, given: &str) -> Result<(String, NodeInfo), Error> {
        let ask = async |at: &str| {
            identify(self.consensus.keys(), at, Expected::Anyone, Timeouts::CALL).await
        };

        // The port for clients answers with the address for members, so ask again there.
        let (address, found) = match ask(given).await {
            Found::ClientPort { peer_address, .. } => {
                let found = ask(&peer_address).await;
                (peer_address, found)
            }
            found => (given.to_owned(), found),
        };
        let address = address.as_str();
        let node = match found.node() {
            Ok(node) => node,
            Err(reason) => return unavailable(address, reason),
        };

        // Only a waiting node can be added. For all others, say what the operator can do.
        let name = &node.name;
        match &node.state {
            NodeState::Waiting | NodeState::WaitingAsSpare => Ok((address.to_owned(), node)),
            NodeState::Starting => {
                unavailable(address, format!("{name} has not started yet; try again"))
            }
            NodeState::Founding { .. } => unavailable(
                address,
                format!(
                    "{name} is waiting for the founders of its --peers; start it with --wait instead"
                ),
            ),
            NodeState::Member { cluster_id, id, .. }
                if *cluster_id == self.consensus.id().cluster =>
            {
                Err(Error::MemberExists {
                    what: address.to_owned(),
                    name: name.clone(),
                    id: *id,
                })
            }
            NodeState::Member { cluster_id, .. } => unavailable(
                address,
                format!(
                    "{name} belongs to another cluster, {cluster_id:032x}; start it with a new \
                     --data-dir and --wait"
                ),
            ),
        }
    }

    /// Adds a node as a learner, tells it, and returns its id. It may replace a member.
    async fn add_node(
        &self,
        address: &str,
        node: NodeInfo,
        stays_learner: bool,
        replaced: Option<u64>,
    ) -> Result<u64, Error> {
        let turn = self
            .changes
            .turn(format!("{} is being added", node.name))
            .await?;

        // Apply all that is committed, so that the new id is above all that were ever used.
        self.consensus.confirm_leadership().await?;

        // Report a bad token as a fault of the node. `Unauthenticated` would blame the token of the operator.
        match self.check_token(node.token.as_ref()).await {
            Err(Error::Unauthenticated { message }) => return unavailable(address, message),
            checked => checked?,
        }

        // The node may have been added before, and have missed the news. Then only tell it again.
        let situation = self.changes.situation();
        let mut members = situation.members.iter();
        if let Some((id, info)) = members.find(|(_, info)| info.incarnation == node.incarnation) {
            drop(turn);
            self.notifier.admit(*id, info).await;
            return Ok(*id);
        }

        // Decide its target role, and which members it supersedes.
        let wanted = if stays_learner || node.learner {
            TargetRole::Learner
        } else if node.state == NodeState::WaitingAsSpare {
            self.notifier.check_roles_allowed()?;
            TargetRole::Spare(None)
        } else {
            TargetRole::Voter
        };
        let mut info = MemberInfo {
            name: node.name,
            incarnation: node.incarnation,
            client_address: node.client_address,
            peer_address: node.peer_address,
            target: wanted,
            key: node.key,
        };
        let Admission { target, superseded } = admit(&situation, &info, replaced)?;
        assert!(
            superseded.is_disjoint(&situation.voters()),
            "adding a node must remove no voter"
        );
        info.target = target;

        // `admit` has checked the address that the node advertises. Store the one at which it has answered.
        info.peer_address = address.to_owned();
        self.notifier.check_new_member(&info).await?;

        // Add it and remove those members in one change.
        let id = self.consensus.highest_id() + 1;
        assert!(
            !situation.members.contains_key(&id),
            "an id is never reused"
        );
        let removals = superseded.iter().flat_map(|id| removal(&situation, *id));
        let changes = removals.chain([set(id, info.clone())]).collect();
        let (retain, force) = (true, false);
        self.changes
            .change(&situation, changes, retain, force)
            .await?;
        tracing::info!(id, name = info.name, role = ?info.target, "node added as a learner");

        // Tell the nodes. The call to the new one may be slow, so end the turn before it.
        self.notifier.dismiss(&situation, superseded);
        drop(turn);
        self.notifier.admit(id, &info).await;

        self.changes.reconcile_soon();
        Ok(id)
    }

    /// Checks that a member answers at its new addresses.
    async fn check_addresses(
        &self,
        known: &MemberInfo,
        request: &SetMemberRequest,
    ) -> Result<(), Error> {
        let id = request.id;
        let name = &known.name;
        let changed =
            |address: &Option<String>, old: &String| address.clone().filter(|new| new != old);

        // Ask at the address for members who is there.
        if let Some(address) = changed(&request.peer_address, &known.peer_address) {
            match self.identify_member(&address, known).await {
                Ok(node) if is_member(&node, id, known) => {}
                Ok(node) => {
                    let reason = format!("{} answers there, not {name}", node.name);
                    return unavailable(&address, reason);
                }
                Err(reason) => {
                    let reason = format!("{name} does not answer there: {reason}");
                    return unavailable(&address, reason);
                }
            }
        }

        // Ask at the address for clients as a client would.
        if let Some(address) = changed(&request.client_address, &known.client_address) {
            let mut config = ClientConfig::new([&address]);
            config.credentials = self.consensus.keys().map(|keys| keys.credentials().clone());
            let client = Client::new(config);
            let cluster = format!("{:032x}", self.consensus.id().cluster);

            match client.status_of(&address, Timeouts::CALL).await {
                Ok(status) if status.cluster_id != cluster => {
                    return unavailable(
                        &address,
                        "no member of this cluster answers there".to_owned(),
                    );
                }
                Ok(status) if status.id == id => {}
                Ok(status) => {
                    let reason = format!("{} answers there, not {name}", status.name);
                    return unavailable(&address, reason);
                }
                Err(error) => {
                    let reason = format!("{name} does not serve clients there ({error})");
                    return unavailable(&address, reason);
                }
            }
        }
        Ok(())
    }
}

/// Checks whether a node is this member, with the data directory that the cluster knows.
fn is_member(node: &NodeInfo, id: u64, known: &MemberInfo) -> bool {
    node.incarnation == known.incarnation
        && matches!(node.state, NodeState::Member { id: own, .. } if own == id)
}
