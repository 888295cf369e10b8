//! `raftctl members`: lists and changes the members of the cluster.
//!
//! The leader makes every change, and completes it even if this command ends. A change has four steps here:
//!
//! 1. [`run`] asks all members for their status.
//! 2. A method of [`Changes`] shows the effect on the quorum, and asks before a working voter is lost.
//! 3. [`Changes::send`] sends the request to the leader.
//! 4. [`Changes::finish`] waits until the membership shows the result, and prints it.

use std::{
    cell::OnceCell,
    time::{Duration, Instant},
};

use common::{
    Client, Error,
    transport::{Credentials, parse_address},
    types::{AddMemberRequest, Member, RemoveMemberRequest, SetMemberRequest},
};
use futures::future::join_all;
use serde_json::json;

use super::{Invocation, compare, idempotent::IfExists, invite};
use crate::{
    args::parse_duration,
    cluster::{
        CatchUp, Health, Kind, MEMBER_TIMEOUT, MemberReport, Survey,
        effect::{Change, Counts, Effect},
        label,
    },
    output::{
        self, Exit, Failure, Hint, PROGRESS, Record, Tone, Value, command, hint,
        shell::word,
        text::{escape, exact},
    },
};

/// The subcommands of `raftctl members`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// List members
    ///
    /// `raftctl status` shows more about each member.
    ///
    /// Plain output: NAME, ID, KIND (voter, learner or joining), ADDRESS, PEER_ADDRESS, ROLE, LAG,
    /// VERSION, HEALTH, CAUGHT_UP_PERCENT, REPLACES.
    #[command(visible_alias = "list")]
    Ls,
    /// Check that all members hold the same data
    ///
    /// Members also compare themselves at each start, and regularly. One that differs from a majority
    /// stops, and keeps its files. The exit code is 1 if a member differs or was not compared. The
    /// comparison continues if you interrupt the command.
    ///
    /// Plain output: MEMBERS, RECORDS, BYTES.
    Compare(compare::Args),
    /// Add a node that was started with `raftnoded --wait`
    ///
    /// Start the node first. `raftctl members invite` is shorter: it prints a command for a node that
    /// joins by itself, and needs no `add`.
    ///
    /// The node joins as a learner and becomes a voter once it has caught up. The command first
    /// shows the effect on the quorum, then waits. If the wait times out, the exit code is 7, and
    /// the cluster still completes the change.
    ///
    /// In a secured cluster, the node also needs the RAFTNODED_TOKEN that `raftctl members invite` prints.
    ///
    /// Plain output of all membership changes: NAME, ID, KIND, ADDRESS, PEER_ADDRESS, VOTERS,
    /// QUORUM, TOLERATES.
    #[command(allow_missing_positional = true)]
    Add {
        /// Name that the node must have. It gets its name from --name of raftnoded
        #[arg(value_name = "NAME")]
        name: Option<String>,
        /// Address of the node, for clients or for members
        #[arg(value_name = "HOST:PORT", value_parser = parse_address)]
        address: String,
        /// Keep the node a learner: it replicates the log but does not vote
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Print the command that starts a new member
    ///
    /// Run it on the machine of the new member, which then joins by itself. You can add options, such as
    /// another --name or --data-dir. In a secured cluster, it has a token that is valid for 1 h, and for
    /// several nodes.
    ///
    /// Plain output: COMMAND.
    Invite(invite::Args),
    /// Remove a member
    ///
    /// Removing a working voter needs confirmation. A leader transfers its leadership first. A
    /// change that breaks the quorum also needs --force. The removed node exits with code 6.
    #[command(visible_alias = "rm")]
    Remove {
        /// The member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Remove the member even if the cluster loses its quorum
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        missing: IfExists,
    },
    /// Make a learner a voter once it has caught up
    Promote {
        /// The member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Make a voter a learner
    ///
    /// This needs confirmation. A leader transfers its leadership first.
    Demote {
        /// The member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Demote the member even if the cluster loses its quorum
        #[arg(long)]
        force: bool,
    },
    /// Replace a member, usually a dead one, with a new node
    ///
    /// Start the new node with `raftnoded --wait`. Once it has caught up, it becomes a voter and the
    /// old member is removed, in one step. The replacement of a learner stays a learner.
    ///
    /// In a secured cluster, the node also needs the RAFTNODED_TOKEN that `raftctl members invite` prints.
    Replace {
        /// The old member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Address of the new node, for clients or for members
        #[arg(value_name = "HOST:PORT", value_parser = parse_address)]
        address: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the addresses of a member
    #[command(group = clap::ArgGroup::new("addresses").required(true).multiple(true))]
    Update {
        /// The member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        /// New address for clients
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_address, group = "addresses")]
        addr: Option<String>,
        /// New address for members; the member must respond there
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_address, group = "addresses")]
        peer_addr: Option<String>,
    },
}

/// How long to wait for a new voter.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct WaitArgs {
    /// How long to wait until the node has caught up
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration, conflicts_with = "no_wait")]
    wait_for: Duration,
    /// Return as soon as the leader accepts the change
    #[arg(long)]
    no_wait: bool,
}

impl WaitArgs {
    fn time(self) -> Option<Duration> {
        (!self.no_wait).then_some(self.wait_for)
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let cluster = &invocation.survey().await?;

    // Only the list works without a leader. All other commands fail now, before they ask the user anything.
    if !matches!(command, Command::Ls) {
        cluster.leader()?;
    }

    let changes = Changes {
        cluster,
        invocation,
    };
    match command {
        Command::Ls => {
            let members = cluster.membership().map(|seen| member(seen, cluster));
            invocation.output.table(members)
        }
        Command::Add {
            name,
            address,
            learner,
            wait,
        } => {
            let node = NewNode {
                name: name.as_deref(),
                address,
                learner: *learner,
            };
            changes.add(node, None, wait.time()).await
        }
        Command::Replace {
            member,
            address,
            wait,
        } => {
            let old = cluster.find_replaced(member)?;
            let node = NewNode {
                name: None,
                address,
                learner: false,
            };
            changes.add(node, Some(old), wait.time()).await
        }
        Command::Compare(args) => compare::run(args, cluster, invocation).await,
        Command::Invite(args) => invite::run(args, cluster, invocation).await,
        Command::Remove {
            member,
            force,
            missing,
        } => {
            let remove = async { changes.remove(cluster.find(member)?, *force).await };
            missing.apply(remove.await, &invocation.output)
        }
        Command::Promote { member, wait } => {
            changes.promote(cluster.find(member)?, wait.time()).await
        }
        Command::Demote { member, force } => changes.demote(cluster.find(member)?, *force).await,
        Command::Update {
            member,
            addr,
            peer_addr,
        } => changes.update(cluster.find(member)?, addr, peer_addr).await,
    }
}

/// A confirmed change, for its report.
struct Action<'a> {
    /// A verb in the past tense.
    verb: &'static str,
    /// Whether the member did not already have the requested role.
    changed: bool,
    replaced: Option<&'a Member>,
    began: Instant,
}

impl Action<'_> {
    fn begin(verb: &'static str) -> Self {
        Self {
            verb,
            changed: true,
            replaced: None,
            began: Instant::now(),
        }
    }
}

/// A node that is to be added.
#[derive(Clone, Copy)]
struct NewNode<'a> {
    /// The name that the user expects.
    name: Option<&'a str>,
    address: &'a str,
    learner: bool,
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

/// Changes the membership.
struct Changes<'a> {
    /// The cluster before the change.
    cluster: &'a Survey,
    invocation: &'a Invocation,
}

impl Changes<'_> {
    /// Adds a node, or replaces the member `old` with it. Without `wait`, it returns once the leader has accepted the
    /// change.
    async fn add(
        &self,
        node: NewNode<'_>,
        old: Option<&MemberReport>,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        let address = self.peer_address_of(node).await?;

        let learner = node.learner;
        let replaces = old.map(|old| old.member.id);
        self.show_effect(match old {
            Some(old) => Change::Replace(old),
            None => Change::Add { learner },
        });
        if let Some(old) = old.filter(|old| old.is_up()) {
            let clause = format!("this replaces {}, which is up", described(old));
            self.invocation.prompt.confirm(clause).await?;
        }

        let action = Action {
            replaced: old.map(|old| &old.member),
            ..Action::begin(if old.is_some() { "replaced" } else { "added" })
        };
        let request = AddMemberRequest {
            address,
            learner,
            replaces,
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

        // The change is complete when the old member is gone, and the new one has its final role.
        let is_done = |cluster: &Survey| {
            let is_gone = replaces.is_none_or(|old| cluster.member(old).is_none());
            // Do not rely on `learner` here. A node also stays a learner if it was started as one, or replaces one.
            let is_ready = |new: &MemberReport| match new.member.stays_learner {
                true => new.health == Health::Ok,
                false => new.member.voter,
            };
            is_gone && cluster.member(id).is_some_and(is_ready)
        };
        self.finish(&action, id, wait, is_done).await?;
        self.advise_endpoints().await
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

    async fn remove(&self, seen: &MemberReport, force: bool) -> Result<(), Failure> {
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
            return self.report(&action, &seen.member, effect.after);
        }

        // A node without a cluster lists no members at all, so its reply does not confirm the removal.
        let is_done = |cluster: &Survey| cluster.voters > 0 && cluster.member(id).is_none();
        let wait = Some(self.invocation.timeout);
        self.finish(&action, id, wait, is_done).await
    }

    /// Returns whether the command runs with `--local` on this member.
    fn has_local_token_of(&self, member: &Member) -> bool {
        let credentials = self.invocation.credentials.as_ref();
        credentials.and_then(Credentials::only) == Some(&member.client_address)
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

    async fn promote(&self, seen: &MemberReport, wait: Option<Duration>) -> Result<(), Failure> {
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

    async fn demote(&self, seen: &MemberReport, force: bool) -> Result<(), Failure> {
        self.confirm_loss("takes the vote from", seen, force)
            .await?;

        let is_learner = |seen: &MemberReport| Kind::of(&seen.member) == Kind::Learner;
        let action = Action {
            changed: !is_learner(seen),
            ..Action::begin("demoted")
        };
        let request = SetMemberRequest {
            voter: Some(false),
            force,
            ..unchanged(seen)
        };
        let id = self.set(request).await?;

        let is_done = |cluster: &Survey| cluster.member(id).is_some_and(is_learner);
        let wait = Some(self.invocation.timeout);
        self.finish(&action, id, wait, is_done).await
    }

    async fn update(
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

    /// Waits until the membership shows a change, and prints the member. Without `wait`, any survey ends the wait.
    async fn finish(
        &self,
        action: &Action<'_>,
        id: u64,
        wait: Option<Duration>,
        is_done: impl Fn(&Survey) -> bool,
    ) -> Result<(), Failure> {
        let after = self.await_change(action, id, wait, &is_done).await?;
        if !is_done(&after) {
            let note = hint![
                "the change is not complete yet; ",
                command("members ls"),
                " shows the progress"
            ];
            self.invocation.output.note(note);
        }

        // A removed member is only in the survey from before the change.
        match after.member(id).or_else(|| self.cluster.member(id)) {
            Some(seen) => self.report(action, &seen.member, after.counts()),
            None => Ok(()),
        }
    }

    /// Surveys the cluster until a change is done, and returns the last survey. It shows the progress while it waits.
    async fn await_change(
        &self,
        action: &Action<'_>,
        id: u64,
        wait: Option<Duration>,
        is_done: impl Fn(&Survey) -> bool,
    ) -> Result<Survey, Failure> {
        let output = &self.invocation.output;
        let bar = output.progress(None, "{spinner} {msg}  {elapsed}");
        let deadline = Instant::now() + wait.unwrap_or(self.invocation.timeout);
        let mut known = self.cluster.addresses();
        let mut last_seen = self.cluster.member(id).map(|seen| seen.member.clone());

        let outcome = loop {
            let progress = match self.invocation.look_after(Some(self.cluster), &known).await {
                // The members of another cluster say nothing about this change.
                Ok(cluster) if cluster.is_replaced() => "only another cluster responds".to_owned(),
                Ok(cluster) if wait.is_none() || is_done(&cluster) => break Ok(cluster),
                Ok(cluster) => {
                    // Remember new addresses, because the new member may soon be the only one.
                    let mut new = cluster.addresses();
                    new.retain(|address| !known.contains(address));
                    known.extend(new);

                    // Stop if another change has removed the member. Only the list of the leader can show that, because
                    // a follower may not know a new member yet.
                    let is_current = cluster.leader_status().is_some() && cluster.has_quorum();
                    match (cluster.member(id), &last_seen) {
                        (Some(seen), _) => last_seen = Some(seen.member.clone()),
                        (None, Some(gone)) if is_current => break Err(superseded(gone)),
                        (None, _) => {}
                    }
                    progress_of(id, &cluster)
                }
                Err(error) => match action.replaced.filter(|old| self.has_local_token_of(old)) {
                    Some(old) => break Err(out_of_sight(old)),
                    None => error.to_string(),
                },
            };

            if Instant::now() >= deadline {
                break Err(incomplete(wait.unwrap_or_default(), &progress));
            }
            bar.set_message(progress);
            bar.tick();
            tokio::time::sleep(PROGRESS).await;
        };

        bar.finish_and_clear();
        outcome
    }

    /// Prints a changed member and the new quorum.
    fn report(&self, action: &Action<'_>, member: &Member, counts: Counts) -> Result<(), Failure> {
        let id = member.id;
        let (voters, quorum, tolerates) = (counts.voters, counts.quorum, counts.tolerates);
        let record = Record::new()
            .field("name", &member.name)
            .field("id", Value::Id(id))
            .field("kind", Kind::of(member).as_str())
            .field("client_address", &member.client_address)
            .field("peer_address", &member.peer_address)
            .field("voters", Value::Count(voters as u64))
            .field("quorum", Value::Count(quorum as u64))
            .field("tolerates", Value::Count(tolerates as u64))
            .json("action", action.verb)
            .json("changed", json!(action.changed))
            .json("replaced", action.replaced.map(|old| Value::Id(old.id)))
            .json("took_ms", Value::Millis(action.began.elapsed()));

        let verb = match action.replaced {
            Some(old) => format!("replaced {} with", escape(label(old))),
            None => action.verb.to_owned(),
        };
        let name = escape(label(member));
        let text = format!(
            "{verb} {name} (id {id})  voters {voters}  quorum {quorum}  tolerates {tolerates}"
        );
        self.invocation.output.done_as(&record, text)
    }
}

/// Says what the change of a member waits for.
fn progress_of(id: u64, cluster: &Survey) -> String {
    let mut findings = cluster.findings().into_iter();
    if let Some(finding) = findings.find(|finding| finding.member == Some(id)) {
        return finding.problem.message;
    }

    let seen = cluster.member(id);
    let name = seen.map_or("the member", |seen| label(&seen.member));
    format!("{name} is catching up")
}

fn incomplete(waited: Duration, progress: &str) -> Failure {
    let time = exact(waited);
    let message = format!("the change was accepted, but is not complete after {time}: {progress}");
    Failure::new(Exit::TIMEOUT, "incomplete", message).with_hint(hint![
        "the cluster completes it while a majority of its members runs; ",
        command("members ls"),
        " shows the progress"
    ])
}

/// The failure of a change whose member was removed by another change.
fn superseded(member: &Member) -> Failure {
    let (name, id) = (label(member), member.id);
    let message =
        format!("another change has removed {name} (id {id}) before this one was complete");
    Failure::new(Exit::TIMEOUT, "incomplete", message)
        .with_hint(hint![command("members ls"), " shows the members"])
}

/// The failure of a replacement that runs with the local token of the `old` member, which stops in the end.
fn out_of_sight(old: &Member) -> Failure {
    let name = label(old);
    let message = format!(
        "the change was accepted, but raftctl cannot see its end: only {name} takes this token, and no longer responds"
    );
    Failure::new(Exit::TIMEOUT, "incomplete", message).with_hint(
        "a member stops once it is replaced; run `raftctl --local members ls` on another one",
    )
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
    let kind = match Kind::of(&seen.member) {
        Kind::Voter => "voter",
        Kind::Learner => "learner",
        Kind::Joining => "new member",
    };
    format!("the {kind} {}", label(&seen.member))
}

/// Returns the row of a member in `members ls`.
fn member(seen: &MemberReport, cluster: &Survey) -> Record {
    let member = &seen.member;
    let status = seen.status();
    let percent = seen.catch_up.and_then(CatchUp::percent);
    let mut kind = Kind::of(member).as_str().to_owned();
    if let Some(percent) = percent.filter(|_| !member.voter) {
        kind.push_str(&format!(" {percent} %"));
    }
    if let Some(old) = member.replaces.and_then(|id| cluster.member(id)) {
        kind.push_str(&format!(", replaces {}", escape(label(&old.member))));
    }

    Record::new()
        .field("name", &member.name)
        .tone(Tone::Accent)
        .field("id", Value::Id(member.id))
        .field("kind", Kind::of(member).as_str())
        .shown(kind)
        .field("client_address", &member.client_address)
        .title("address")
        .field("peer_address", &member.peer_address)
        .rank(3)
        .field("role", status.map(|status| status.role.as_str()))
        .rank(4)
        .field("entries_behind", seen.entries_behind.map(Value::Count))
        .title("lag")
        .shown(seen.lag_text())
        .rank(2)
        .field("version", status.map(|status| &status.version))
        .rank(1)
        .field("health", seen.health.as_str())
        .shown(seen.health.words().to_owned())
        .tone(seen.health.tone())
        .detail("caught_up_percent", percent)
        .detail("replaces", member.replaces.map(Value::Id))
}
