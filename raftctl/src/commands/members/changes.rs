//! The changes of `raftctl members`. Each one shows its effect, asks if needed, and sends a request to the leader.

use std::{cell::OnceCell, time::Duration};

use common::{
    Client, Error,
    transport::{Credentials, parse_address},
    types::{AddMemberRequest, Member, RemoveMemberRequest, SetMemberRequest},
};
use futures::future::join_all;

use super::{Changes, outcome::Action};
use crate::{
    cluster::{
        Health, Kind, MEMBER_TIMEOUT, MemberReport, Survey,
        effect::{Change, Effect},
        label,
    },
    output::{self, Exit, Failure, Hint, command, hint, shell::word},
};

/// A node that is to be added.
#[derive(Clone, Copy)]
pub(super) struct NewNode<'a> {
    /// The name that the user expects.
    pub(super) name: Option<&'a str>,
    pub(super) address: &'a str,
    pub(super) learner: bool,
    /// Whether the learner becomes a spare.
    pub(super) spare: bool,
}

impl NewNode<'_> {
    /// Says that the node has another name than expected.
    fn other_name(&self, actual: &str) -> Option<String> {
        let expected = self.name.filter(|expected| *expected != actual)?;
        let address = self.address;
        Some(format!(
            "the node at {address} is named {actual:?}, not {expected:?}"
        ))
    }
}

impl Changes<'_> {
    /// Adds a node, or replaces the member `old` with it. Without `wait`, it returns once the leader has accepted the
    /// change.
    pub(super) async fn add(
        &self,
        node: NewNode<'_>,
        old: Option<&MemberReport>,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        if node.spare {
            self.cluster.check_spares()?;
        }
        let address = self.peer_address_of(node).await?;

        let learner = node.learner;
        let action = match old {
            Some(old) => self.confirm_replacement(old).await?,
            None => {
                self.show_effect(Change::Add { learner });
                Action::begin("added")
            }
        };

        let request = AddMemberRequest {
            address,
            learner,
            replaces: old.map(|old| old.member.id),
        };
        let name = OnceCell::new();
        let added = self.send(async |client| {
            let member = client.add_member(request.clone()).await?;
            name.get_or_init(|| member.name.clone());
            Ok(member)
        });
        let id = added.await?;

        // If only the leader reaches the node, its name is not known earlier.
        if let Some(message) = name.get().and_then(|name| node.other_name(name)) {
            let hint = format!("it has joined; `raftctl members remove id:{id}` removes it");
            return Err(Failure::new(Exit::ERROR, "other_member", message).with_hint(hint));
        }

        if node.spare {
            self.continue_as_spare(id).await?;
        }

        let is_done = |cluster: &Survey| {
            let has_role = !node.spare || cluster.member(id).is_some_and(|seen| seen.is_spare);
            has_role && has_arrived(id, &action, cluster)
        };
        self.finish(&action, id, wait, is_done).await?;
        self.advise_endpoints().await
    }

    /// Replaces `old` with the member or the new node that the user calls `new`.
    pub(super) async fn replace(
        &self,
        old: &MemberReport,
        new: &str,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        // A name or an id of a member is never looked up as a host.
        let is_id = new.starts_with("id:") || new.parse::<u64>().is_ok();
        if is_id
            || self
                .cluster
                .membership()
                .any(|seen| seen.member.name == new)
        {
            return self
                .replace_with_member(old, self.cluster.find(new)?, wait)
                .await;
        }

        let address = parse_address(new).map_err(|reason| {
            Failure::usage(
                format!("NEW is no member and no address: {reason}"),
                hint![command("members ls"), " shows the members"],
            )
        })?;
        if let Some(member) = self.member_at(&address).await {
            return self.replace_with_member(old, member, wait).await;
        }

        let node = NewNode {
            name: None,
            address: &address,
            learner: false,
            spare: false,
        };
        self.add(node, Some(old), wait).await
    }

    /// Returns the member that runs at an address. A new node may have the address of a member that is down.
    async fn member_at(&self, address: &str) -> Option<&MemberReport> {
        let mut running = self.cluster.membership().filter(|seen| seen.is_up());
        let listed = running.find(|seen| {
            seen.member.client_address == address || seen.member.peer_address == address
        });
        if listed.is_some() {
            return listed;
        }

        // The address may be a tunnel or another name of a member, so only its reply tells where it leads.
        let client = self.invocation.client();
        let status = client.status_of(address, MEMBER_TIMEOUT).await.ok()?;
        self.cluster
            .member(status.id)
            .filter(|_| status.cluster_id == self.cluster.cluster_id)
    }

    /// Gives the vote of `old` to a member without one, and removes `old`.
    async fn replace_with_member(
        &self,
        old: &MemberReport,
        new: &MemberReport,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        let (old_name, new_name) = (label(&old.member), label(&new.member));
        let obstacle = if new.member.voter {
            Some(format!("{new_name} is a voter already"))
        } else if !old.member.voter {
            Some(format!("{old_name} has no vote that {new_name} could take"))
        } else if !new.is_up() {
            Some(format!("{new_name} is {}", new.health.words()))
        } else {
            None
        };
        if let Some(obstacle) = obstacle {
            let message = format!("{obstacle}; nothing was changed");
            let hint = "replace a voter with a learner or a spare that runs, or any member with HOST:PORT of a new node";
            return Err(Failure::new(Exit::PRECONDITION, "cannot_replace", message).with_hint(hint));
        }

        let action = self.confirm_replacement(old).await?;
        let (old, new) = (old.member.id, new.member.id);
        self.send(async |client| client.replace_member(old, new).await)
            .await?;

        let is_done = |cluster: &Survey| has_arrived(new, &action, cluster);
        self.finish(&action, new, wait, is_done).await
    }

    /// Shows the effect of a replacement, and asks for confirmation if the old member works.
    async fn confirm_replacement<'a>(&self, old: &'a MemberReport) -> Result<Action<'a>, Failure> {
        self.show_effect(Change::Replace(old));
        if old.is_up() {
            let clause = format!("this replaces {}, which is up", described(old));
            self.invocation.prompt.confirm(clause).await?;
        }

        Ok(Action {
            replaced: Some(&old.member),
            ..Action::begin("replaced")
        })
    }

    /// Asks a new node for the address at which members reach it. Fails if the node has another name than expected.
    async fn peer_address_of(&self, node: NewNode<'_>) -> Result<String, Failure> {
        let client = self.invocation.client();
        let Ok(status) = client.status_of(node.address, MEMBER_TIMEOUT).await else {
            // The leader may reach a node that this machine cannot, so let it try the same address.
            return Ok(node.address.to_owned());
        };

        if let Some(message) = node.other_name(&status.name) {
            let message = format!("{message}; nothing was changed");
            let hint = "check the address, or start the node with that --name";
            return Err(Failure::new(Exit::PRECONDITION, "other_member", message).with_hint(hint));
        }
        Ok(status.peer_address)
    }

    /// Tells a person whose `raftctl` depends on one member how to name all. A context follows the members by itself,
    /// and a closed cluster needs one.
    async fn advise_endpoints(&self) -> Result<(), Failure> {
        let (invocation, output) = (self.invocation, &self.invocation.output);
        if let [only] = &invocation.endpoints[..]
            && invocation.context.is_none()
            && !self.cluster.is_closed
            && output.style().width.is_some()
            && let Ok(after) = invocation.look().await
        {
            let all = word(after.addresses().join(","));
            output.flush()?;
            output.note(format!(
                "raftctl knows only {only}; to work while that member is down: export RAFTCTL_ENDPOINTS={all}"
            ));
        }
        Ok(())
    }

    pub(super) async fn remove(&self, seen: &MemberReport, force: bool) -> Result<(), Failure> {
        self.confirm_loss("removes", seen, force).await?;
        let id = seen.member.id;
        let is_only_way = self.knows_only(id).await;

        let action = Action::begin("removed");
        let request = RemoveMemberRequest { id, force };
        self.send(async |client| client.remove_member(request).await)
            .await?;
        if is_only_way {
            self.name_other_members(&seen.member);
        }

        if self.has_local_token_of(&seen.member) {
            // The result cannot be observed: the removed member stops, and no other one accepts its local token. So
            // report the expected result.
            let effect = Effect::of(Change::Remove(seen), self.cluster);
            return self.report(&action, seen, effect.after);
        }

        // A node without a cluster lists no members at all, so its reply does not confirm the removal.
        let is_done = |cluster: &Survey| cluster.voters > 0 && cluster.member(id).is_none();
        let wait = Some(self.invocation.timeout);
        self.finish(&action, id, wait, is_done).await
    }

    /// Returns whether no endpoint leads to another member than this one. A context follows the members by itself.
    async fn knows_only(&self, id: u64) -> bool {
        if self.invocation.context.is_some() {
            return false;
        }

        // An endpoint may be a tunnel or another name of a member, so only its reply tells where it leads.
        let client = self.invocation.client();
        let endpoints = self.invocation.endpoints.iter();
        let asking = endpoints.map(|endpoint| client.status_of(endpoint, MEMBER_TIMEOUT));
        let mut replies = join_all(asking).await.into_iter().flatten();
        replies.all(|status| status.id == id)
    }

    /// Tells the user how to reach the cluster without a removed member.
    fn name_other_members(&self, removed: &Member) {
        let mut addresses = self.cluster.addresses();
        addresses.retain(|address| *address != removed.client_address);
        let addresses = word(addresses.join(","));

        let credentials = self.invocation.credentials.as_ref();
        let way = match credentials.and_then(Credentials::only) {
            Some(_) => format!("use --local on another member, or log in at {addresses}"),
            // A name or a load balancer may also lead to the others.
            None => format!(
                "if your endpoint leads to no other member, use: export RAFTCTL_ENDPOINTS={addresses}"
            ),
        };
        let name = label(removed);
        output::warning(&format!(
            "raftctl reached the cluster only through {name}; {way}"
        ));
    }

    pub(super) async fn promote(
        &self,
        seen: &MemberReport,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        self.show_effect(Change::Promote(seen));

        let action = Action {
            changed: !seen.member.voter,
            ..Action::begin("promoted")
        };
        let request = SetMemberRequest {
            voter: Some(true),
            ..unchanged(seen)
        };
        let id = self.set(request).await?;

        let is_voter = |cluster: &Survey| cluster.member(id).is_some_and(|seen| seen.member.voter);
        self.finish(&action, id, wait, is_voter).await
    }

    /// Makes a member a plain learner, or a spare.
    pub(super) async fn demote(
        &self,
        seen: &MemberReport,
        spare: bool,
        force: bool,
    ) -> Result<(), Failure> {
        if spare {
            self.cluster.check_spares()?;
        }
        if seen.member.voter {
            self.confirm_loss("takes the vote from", seen, force)
                .await?;
        }

        let id = seen.member.id;
        let kind = if spare { Kind::Spare } else { Kind::Learner };
        let action = Action {
            changed: seen.kind() != kind,
            ..Action::begin("demoted")
        };

        let request = SetMemberRequest {
            voter: Some(false),
            force,
            ..unchanged(seen)
        };
        match (spare, seen.member.voter) {
            (false, _) => self.set(request).await?,
            (true, false) => self.set_spare(id).await?,
            // Only a member without a vote can become a spare.
            (true, true) => self.continue_as_spare(self.set(request).await?).await?,
        };

        let is_done = |cluster: &Survey| cluster.member(id).is_some_and(|seen| seen.kind() == kind);
        let wait = Some(self.invocation.timeout);
        self.finish(&action, id, wait, is_done).await
    }

    pub(super) async fn update(
        &self,
        seen: &MemberReport,
        client_address: &Option<String>,
        peer_address: &Option<String>,
    ) -> Result<(), Failure> {
        let (id, name) = (seen.member.id, label(&seen.member));
        if let Some(address) = client_address {
            self.check_client_address(&seen.member, address).await?;
        }

        let action = Action::begin("updated");
        let request = SetMemberRequest {
            client_address: client_address.clone(),
            peer_address: peer_address.clone(),
            ..unchanged(seen)
        };
        self.set(request).await.map_err(|failure| match failure {
            Failure::Api(Error::NodeUnavailable { address, reason }) => Failure::new(
                Exit::UNREACHABLE,
                "node_unavailable",
                format!("{name} cannot be reached at {address}: {reason}; nothing was changed"),
            )
            .with_hint(format!("start {name} with its new addresses first")),
            other => other,
        })?;

        let is_set = |shown: &String, wanted: &Option<String>| {
            wanted.as_ref().is_none_or(|wanted| wanted == shown)
        };
        let is_done = |cluster: &Survey| {
            cluster.member(id).is_some_and(|seen| {
                is_set(&seen.member.client_address, client_address)
                    && is_set(&seen.member.peer_address, peer_address)
            })
        };
        let wait = Some(self.invocation.timeout);
        self.finish(&action, id, wait, is_done).await
    }

    /// Fails if another member responds at the new client address of a member. The leader checks only the peer address.
    async fn check_client_address(&self, member: &Member, address: &str) -> Result<(), Failure> {
        let name = label(member);
        let client = self.invocation.client();

        match client.status_of(address, MEMBER_TIMEOUT).await {
            Ok(status) if status.id != member.id => {
                let message = format!("{address} is the address of {}, not of {name}", status.name);
                return Err(Failure::new(Exit::PRECONDITION, "other_member", message));
            }
            Ok(_) => {}
            Err(_) => output::warning(&format!("{name} does not respond at {address} yet")),
        }
        Ok(())
    }

    /// Shows the effect of a change on the quorum.
    fn show_effect(&self, change: Change<'_>) {
        let effect = Effect::of(change, self.cluster);
        self.invocation
            .output
            .note(Hint::of_member(&effect.to_string()));
    }

    /// Asks for confirmation before a member is removed or loses its vote.
    async fn confirm_loss(
        &self,
        verb: &str,
        seen: &MemberReport,
        force: bool,
    ) -> Result<(), Failure> {
        let name = label(&seen.member);
        let effect = Effect::of(Change::Remove(seen), self.cluster);
        if effect.after.voters == 0 {
            let message = format!("{name} is the only voter; nothing was changed");
            let hint = hint!["add another member first: ", command("members invite")];
            return Err(Failure::new(Exit::PRECONDITION, "only_voter", message).with_hint(hint));
        }

        self.show_effect(Change::Remove(seen));

        // A forced change needs the name of the member. Otherwise ask only if a working voter is lost.
        let clause = format!("this {verb} {}", described(seen));
        if force {
            let clause = format!("{clause}, even if the cluster loses its quorum");
            return self.invocation.prompt.confirm_by_name(clause, name).await;
        }
        match seen.member.voter && seen.is_up() {
            true => self.invocation.prompt.confirm(clause).await,
            false => Ok(()),
        }
    }

    async fn set_spare(&self, id: u64) -> Result<u64, Failure> {
        self.send(async |client| client.set_spare(id, true).await)
            .await
    }

    /// Makes a member a spare, after this command has made it a learner.
    async fn continue_as_spare(&self, id: u64) -> Result<u64, Failure> {
        self.set_spare(id).await.map_err(|failure| {
            let next = format!("`raftctl members demote id:{id} --spare` makes it a spare");
            failure.after("the member is a learner now", next)
        })
    }

    async fn set(&self, request: SetMemberRequest) -> Result<u64, Failure> {
        self.send(async |client| client.set_member(request.clone()).await)
            .await
    }

    /// Sends a change to the leader, and returns the id of the member.
    async fn send(
        &self,
        request: impl AsyncFn(&Client) -> Result<Member, Error>,
    ) -> Result<u64, Failure> {
        // Refuse if an endpoint leads to a second cluster. A change names its member by id, and that id may be another
        // member there.
        let mut endpoints = self.invocation.endpoints.iter();
        if let Some(rival) = endpoints.find(|endpoint| self.cluster.rivals.contains(endpoint)) {
            let message =
                format!("a second cluster with the same id runs at {rival}; nothing was changed");
            let hint = "name only members of one cluster in --endpoints";
            return Err(Failure::new(Exit::PRECONDITION, "second_cluster", message).with_hint(hint));
        }

        let client = self.invocation.connect().await?;
        let mut reply = request(&client).await;

        // After a lost reply, send the change once more. That is safe, and its reply tells what became of the first.
        if let Err(Error::OutcomeUnknown { .. }) = reply {
            match request(&client).await {
                // The first attempt has added or removed the member.
                Err(Error::MemberExists { id, .. } | Error::MemberNotFound { id }) => {
                    return Ok(id);
                }
                // The first attempt may still succeed, so its outcome stays unknown.
                Err(Error::ChangeInProgress { .. }) => {}
                Err(error) if error.is_retryable() => {}
                again => reply = again,
            }
        }
        Ok(reply?.id)
    }
}

/// Returns whether a member has its final role, and the one that it replaces is gone.
fn has_arrived(id: u64, action: &Action<'_>, cluster: &Survey) -> bool {
    let is_gone = action
        .replaced
        .is_none_or(|old| cluster.member(old.id).is_none());

    // Only the membership knows that role. A node also stays a learner if it was started as one, or replaces one.
    let is_ready = |new: &MemberReport| match new.member.stays_learner {
        true => new.health == Health::Ok,
        false => new.member.voter,
    };
    is_gone && cluster.member(id).is_some_and(is_ready)
}

/// Returns a request that changes nothing about a member.
fn unchanged(seen: &MemberReport) -> SetMemberRequest {
    SetMemberRequest {
        id: seen.member.id,
        voter: None,
        client_address: None,
        peer_address: None,
        force: false,
    }
}

/// Describes a member in a question: "the voter n3".
fn described(seen: &MemberReport) -> String {
    let kind = match seen.kind() {
        Kind::Joining => "new member",
        other => other.as_str(),
    };
    format!("the {kind} {}", label(&seen.member))
}
