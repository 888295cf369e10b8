//! The cluster that a member belongs to, and whether it may still take part.
//!
//! A data directory that belongs to a cluster says so. A node with an empty one forms a cluster
//! (`--peers`), asks to join one (`--join`), or waits to be added (`--wait`). Without these
//! settings it creates a cluster of one, but only if no other machine can reach it: clients must
//! not take a second cluster for the one whose data was lost.
//!
//! A member that has lost part of its log has forgotten votes and must not return under its old id.
//! The identity file, which is outside the log, says what the log must contain: its owner, and an
//! entry. That is the last committed one when the member stopped in order, or one that a leader
//! missed.

use std::{convert::Infallible, time::Duration};

use raftnoded_base::process::{
    disk,
    failure::{DATA, Failure, REMOVED},
};
use raftnoded_raft::{
    JoinGrant, JoinRequest, RaftMember, RequiredLevel, StopReason, Timeouts, announce_difference,
    formation::{self, FormationError},
    log::LogStore,
    peer::{discovery, neighbourhood::find_foreign},
    types::{MemberInfo, TargetRole},
};
use raftnoded_state::state_machine::{Position, SUPPORTED_LEVEL};

use super::{Node, systemd};
use crate::{
    config::{Addresses, Fsync, Peers, remembered::SHARING_LEVEL},
    data_dir::identity::Membership,
    service::Stage,
};

/// Follows the advice to replace a member that has lost data. The same accident may have hit most disks.
const WITHOUT_LEADER: &str = "If the other members cannot elect a leader, nobody can replace it: run `raftnoded recover` \
                              on the member whose data you want to keep";

impl Node {
    /// Returns the cluster that this member belongs to, or finds one.
    pub(super) async fn find_cluster(&mut self) -> Result<Membership, Failure> {
        // The data directory already belongs to a cluster. Check that this member may still take part.
        if let Some(membership) = self.identity.membership.clone() {
            self.service.lifecycle().set_stage(Stage::Loading);

            if membership.removed {
                return Err(self.stopped_by(StopReason::Removed { by: None }));
            }
            if membership.differs {
                // Announce the difference again, because the other members forget it if all of them restart.
                let own = membership.member_id(self.identity.incarnation);
                announce_difference(self.keys.as_deref(), own, &self.hints(&membership)).await;
                return Err(self.stopped_by(StopReason::Differs));
            }

            self.check_membership(&membership).await?;
            return Ok(membership);
        }

        // A new node has no data to load, so it is ready at once.
        self.service.lifecycle().set_ready();

        // The settings decide how the node gets a cluster.
        let mut has_joined = true;
        let mut membership = if let Some(Addresses(members)) = &self.config.join {
            self.join(members).await?
        } else if self.config.wait {
            systemd::status("waits to be added to a cluster");
            self.service.lifecycle().set_joining();
            self.admitted(formation::wait(&self.peers, self.config.spare).await)?
        } else if let Some(Peers(list)) = &self.config.peers
            && list.iter().all(|(name, _)| *name != self.identity.name)
        {
            // `--peers` does not list this node, so it is no founder and can only join.
            self.join(&self.other_members()).await?
        } else if let Some(Peers(list)) = &self.config.peers {
            systemd::status("waits for the other members of --peers");
            match formation::form(&self.peers, list).await {
                Ok(formed) => {
                    has_joined = false;
                    Membership {
                        keys: formed.keys,
                        founders: formed.founders,
                        peers: list.iter().map(|(_, address)| address.clone()).collect(),
                        ..Membership::new(formed.cluster_id, formed.node_id)
                    }
                }
                // The cluster knows this name with another data directory.
                Err(FormationError::Wiped { name, id, .. }) if self.config.rejoin => {
                    tracing::info!(name, id, "joining as a new member in place of the old one");
                    self.join(&self.other_members()).await?
                }
                // The other nodes already have a cluster without this one.
                Err(FormationError::Outsider(_))
                    if self.config.rejoin || self.config.join_token.is_some() =>
                {
                    self.join(&self.other_members()).await?
                }
                Err(error) => return Err(error.into()),
            }
        } else {
            // No setting names other members, so create a cluster of one at the latest feature level.
            self.directory.raise(SUPPORTED_LEVEL)?;
            has_joined = false;
            Membership::alone(rand::random())
        };

        // A node that joins requires the level of its cluster by now.
        if has_joined && self.directory.get() >= SHARING_LEVEL {
            self.service.settings().drop_flags();
            self.config.lasting.forget_shared();
            self.config.lasting.write(&self.config.data_dir)?;
        }

        // Store the membership, so that the next start returns to the same cluster.
        membership.closed = self.keys.is_some();
        self.identity.membership = Some(membership.clone());
        self.store_identity().await?;

        let cluster = format!("{:032x}", membership.cluster_id);
        tracing::info!(cluster, node = membership.node_id, "part of a cluster");
        Ok(membership)
    }

    async fn join(&self, members: &[String]) -> Result<Membership, Failure> {
        systemd::status("asks to become a member");
        self.service.lifecycle().set_joining();
        let request = JoinRequest {
            name: self.identity.name.clone(),
            incarnation: self.identity.incarnation,
            peer_address: self.info().peer_address.clone(),
            rejoin: self.config.rejoin,
            token: self.config.join_token.clone(),
        };
        match formation::join(&self.peers, request, members, self.config.spare).await {
            Ok(grant) => self.admitted(grant),
            // The cluster cannot tell a member that has lost its data from another node with the same name.
            Err(error @ FormationError::Wiped { .. }) => {
                let (name, lost) = (&self.identity.name, Failure::from(error));
                let message = format!(
                    "the cluster already has a member {name}; to add this node beside it, give another --name. \
                     Otherwise: {lost}"
                );
                Err(Failure::new(lost.exit_code, message))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn admitted(&self, grant: JoinGrant) -> Result<Membership, Failure> {
        if let (Some(keys), Some(authority)) = (&self.keys, grant.authority) {
            keys.adopt(authority)?;
        }
        Ok(Membership {
            peers: grant.peers,
            keys: grant.keys,
            ..Membership::new(grant.member.cluster, grant.member.node)
        })
    }

    /// Returns the nodes that answer, with their addresses, unless they say that this member must stop.
    pub(super) async fn find_nodes(
        &self,
        membership: &Membership,
        timeout: Duration,
    ) -> Result<Vec<(String, raftnoded_raft::NodeInfo)>, StopReason> {
        let cluster_id = membership.cluster_id;
        let is_member = |key| membership.keys.iter().any(|(_, known)| *known == key);
        let (keys, hints) = (self.keys.as_deref(), self.hints(membership));
        let nodes = discovery::survey(keys, is_member, cluster_id, hints, timeout).await;
        let own = membership.member_id(self.identity.incarnation);
        match discovery::stop_reason(own, self.info().boot, &nodes) {
            Some(reason) => Err(reason),
            None => Ok(nodes),
        }
    }

    /// Asks other nodes whether this member may take part.
    async fn check_membership(&mut self, membership: &Membership) -> Result<(), Failure> {
        let cluster_id = membership.cluster_id;
        let timeout = Timeouts::first_call(self.config.election_timeout.0);
        let mut found = self.find_nodes(membership, timeout).await;
        if let Ok(nodes) = &found
            && nodes.iter().all(|(_, node)| node.boot == self.info().boot)
        {
            found = self.find_nodes(membership, Timeouts::CALL).await;
        }
        found.map_err(|reason| self.stopped_by(reason))?;

        // A cluster that has run may serve clients, so only an explicit request to join another one stops it. A
        // recovered member expects the old cluster at these addresses, and judges its neighbours when it has started.
        let should_join = self.config.join.is_some() && self.ignores_cluster_settings();
        let is_recovered = membership.replaces != 0;
        if !membership.alone || is_recovered || (membership.log_begun && !should_join) {
            return Ok(());
        }

        let (keys, addresses) = (self.keys.as_deref(), self.other_members());
        let foreign = find_foreign(keys, &[cluster_id], &addresses, Timeouts::CALL).await;
        let Some(other) = foreign.first() else {
            return Ok(());
        };
        let message = format!(
            "this data directory holds its own cluster {cluster_id:032x}, but {other}, and clients \
             must not find two clusters. If this directory has the data that you want, stop all nodes of that \
             cluster, and start again. If that cluster has it and works, keep this directory, and add this node: start it with a new \
             --data-dir and --join {}{}. To start its own cluster anyway, omit --peers and --join",
            other.address,
            self.token_advice()
        );
        Err(Failure::new(DATA, message))
    }

    /// Returns whether the settings ask for other members, although this node has run as a single-member cluster.
    pub(crate) fn ignores_cluster_settings(&self) -> bool {
        let has_run_alone = |it: &Membership| it.is_solitary() && it.log_begun && it.replaces == 0;
        self.identity.membership.as_ref().is_some_and(has_run_alone)
            && (self.config.wait || !self.other_members().is_empty())
    }

    /// Returns whether this node will wait until an operator adds it.
    pub(crate) fn waits_to_be_added(&self) -> bool {
        self.config.wait && self.identity.membership.is_none()
    }

    pub(super) fn member_info(&self) -> MemberInfo {
        let node = self.info();
        MemberInfo {
            name: node.name.clone(),
            incarnation: node.incarnation,
            client_address: node.client_address.clone(),
            peer_address: node.peer_address.clone(),
            target: TargetRole::Voter,
            key: node.key,
        }
    }

    /// Returns the addresses of other members in the settings.
    fn other_members(&self) -> Vec<String> {
        self.config.other_members(&self.identity.name)
    }

    /// Returns all addresses where other members may be.
    pub(super) fn hints(&self, membership: &Membership) -> Vec<String> {
        let known = membership.peers.iter().cloned();
        self.other_members().into_iter().chain(known).collect()
    }

    /// Checks that the log belongs to this member and is complete. A new log gets its owner before
    /// this member talks to any other.
    pub(super) async fn check_log(
        &mut self,
        membership: &Membership,
        log: &LogStore,
    ) -> Result<(), Failure> {
        let own = membership.member_id(self.identity.incarnation);
        let path = self.directory.path().join("wal");
        let path = path.display();

        match log.owner() {
            Some(found) if found != own => {
                let message = format!(
                    "the log in {path} belongs to member {} of cluster {:032x}, and this directory to \
                     another member; put the right log back",
                    found.node, found.cluster
                );
                return Err(Failure::new(DATA, message));
            }
            Some(_) => {}
            None if membership.log_begun => {
                let message = format!(
                    "member {} has taken part in its cluster, but its log in {path} is gone; it must \
                     not come back under its old id, because it has forgotten its votes: put the log \
                     back, or",
                    own.node
                );
                return Err(Failure::replace_member(message));
            }
            None => log.set_owner(own).await.map_err(Failure::log)?,
        }

        // The identity file may name an entry that the log must contain. Without that entry, the log is incomplete.
        if let Some(entry) = membership.must_hold.filter(|entry| !log.holds(*entry)) {
            return Err(self.lacks_entry(entry, None));
        }

        // Record that the log exists. From now on, a log without an owner counts as lost.
        if self.update_membership(|membership| membership.log_begun = true) {
            self.store_identity().await?;
        }
        Ok(())
    }

    /// Writes the identity file, and waits while the disk has no space for it.
    async fn store_identity(&mut self) -> Result<(), Failure> {
        let mut pause = disk::RETRY_EVERY;
        while let Err(failure) = self.directory.write(&self.identity) {
            self.await_space(failure, &mut pause).await?;
        }
        Ok(())
    }

    /// Changes the membership in memory. Returns whether it differs now.
    fn update_membership(&mut self, update: impl FnOnce(&mut Membership)) -> bool {
        let before = self.identity.membership.clone();
        self.identity.membership.as_mut().map(update);
        self.identity.membership != before
    }

    /// Notes what the log must contain at the next start.
    pub(super) fn note_end(&mut self, log: &LogStore) {
        // Without syncs, the file system may still lose the end of the log.
        if self.config.fsync == Fsync::Always
            && let Some(committed) = log.committed()
        {
            self.note(|membership| membership.must_hold = Some(committed));
        }
    }

    fn note(&mut self, update: impl FnOnce(&mut Membership)) {
        if self.update_membership(update)
            && let Err(error) = self.directory.write(&self.identity)
        {
            tracing::warn!(%error, "cannot update the identity file");
            self.has_unsaved |= error.lacks_space();
        }
    }

    /// Keeps the addresses and keys in the identity file up to date, so that a restart finds the others.
    pub(super) async fn note_members(&mut self, raft: &RaftMember) -> Infallible {
        let consensus = raft.consensus();
        loop {
            let members = consensus.members().into_iter();
            let addresses: Vec<String> = members.map(|member| member.peer_address).collect();
            if !addresses.is_empty() {
                let keys = raft.keyring().member_keys();
                if let Some(own) = &self.keys {
                    own.credentials().set_members(keys.iter().map(|it| it.1));
                }
                self.note(|membership| (membership.peers, membership.keys) = (addresses, keys));
            }
            if self.has_unsaved {
                tokio::time::sleep(disk::RETRY_EVERY).await;
                let saved = self.directory.write(&self.identity);
                let saved = saved.and_then(|()| self.config.lasting.write(&self.config.data_dir));
                self.has_unsaved = saved.is_err_and(|it| it.lacks_space());
            } else {
                consensus.membership_changed().await;
            }
        }
    }

    /// Returns the failure that tells the operator why this member must not take part. A removal, a lost entry, and
    /// differing data are also noted in the identity file, so that no later start forgets them.
    pub(super) fn stopped_by(&mut self, reason: StopReason) -> Failure {
        let path = self.directory.path().display().to_string();
        let membership = self.identity.membership.clone().unwrap_or_default();
        let (id, cluster_id) = (membership.node_id, membership.cluster_id);
        let token = self.token_advice();

        match reason {
            StopReason::Removed { by } => {
                self.note(|membership| membership.removed = true);
                let message = format!(
                    "member {id} was removed from the cluster {cluster_id:032x}{}; it can no longer \
                     take part. To make this node a new member, start it with a new --data-dir and \
                     --join{token}",
                    says(by.as_deref())
                );
                Failure::new(REMOVED, message)
            }

            StopReason::LogLost { by, acknowledged } => {
                self.note(|membership| membership.must_hold = Some(acknowledged));
                self.lacks_entry(acknowledged, Some(&by))
            }

            StopReason::Differs => {
                self.note(|membership| membership.differs = true);
                let message = format!(
                    "member {id} holds other data than its cluster, for example because disks were put back to an earlier \
                     time. {path} may have the only copy of some writes: `raftnoded extract` prints them. The member must \
                     not come back under its old id, so"
                );
                let going_back = "If you want the whole cluster to have its data, stop all members, and run it here";
                Failure::replace_member(message)
                    .followed_by(WITHOUT_LEADER)
                    .followed_by(going_back)
            }

            // The remaining reasons are not stored, so they do not bar a later start by themselves.
            StopReason::Copied {
                client_address,
                peer_address,
            } => Failure::new(
                DATA,
                format!(
                    "the data directory {path} is a copy of one in use: member {id} is already running, with \
                     clients on {client_address} and members on {peer_address}. Two processes must not \
                     be the same member: stop one of them permanently, or start this one with a new \
                     --data-dir and --join to make it a new member{token}"
                ),
            ),

            StopReason::Replaced {
                by,
                cluster_id: other,
                ..
            } if other == membership.replaces => Failure::new(
                DATA,
                format!(
                    "`raftnoded recover` has made this member a new cluster, but {by} are still a majority of the old one. \
                     The new cluster has no writes. Put back the directory that the recovery has kept, and start again. Or start \
                     this node with a new --data-dir, --join and --rejoin{token}"
                ),
            ),

            StopReason::Replaced {
                by,
                address,
                cluster_id: other,
            } => Failure::new(
                DATA,
                format!(
                    "this member belongs to cluster {cluster_id:032x}, which was replaced: {by} at \
                     {address} continues its data as cluster {other:032x}. To add this node to that \
                     cluster, start it with a new --data-dir and --join {address}{token}. Keep {path}, which may \
                     have later writes. If that recovery was a mistake, stop {by} and all other members of its cluster, \
                     and start this member again"
                ),
            ),
        }
    }

    /// Returns the end of a sentence that recommends `--join`.
    fn token_advice(&self) -> &'static str {
        match self.config.closed {
            true => ", with the RAFTNODED_TOKEN that `raftctl members invite` prints",
            false => "",
        }
    }

    fn lacks_entry(&self, entry: Position, by: Option<&str>) -> Failure {
        let path = self.directory.path().join("wal");
        let membership = self.identity.membership.as_ref();
        let message = format!(
            "the log of member {} in {} lacks entry {} of term {}, which was in it{}: it was truncated, \
             an older copy was put in its place, or the disk lost what it had synced. The member must \
             not come back under its old id, because it has forgotten its votes: put the log back, or",
            membership.map_or(0, |membership| membership.node_id),
            path.display(),
            entry.index,
            common::protocol::term_number(entry.term),
            says(by)
        );
        Failure::replace_member(message).followed_by(WITHOUT_LEADER)
    }
}

fn says(who: Option<&str>) -> String {
    who.map_or_else(String::new, |who| format!(" (says {who})"))
}
