//! `raftctl members`: lists and changes the members of the cluster.
//!
//! The leader makes every change, and completes it even if this command ends. A change has three steps here:
//!
//! 1. [`run`] asks all members for their status.
//! 2. [`changes`] shows the effect on the quorum, asks before a working voter is lost, and sends the request.
//! 3. [`outcome`] waits until the membership shows the result, and prints it.

mod changes;
mod outcome;

use std::time::Duration;

use common::{
    transport::{Credentials, parse_address},
    types::Member,
};

use super::{Invocation, compare, idempotent::IfExists, invite};
use crate::{
    args::parse_duration,
    cluster::{CatchUp, MemberReport, Survey, label},
    output::{Failure, Record, Tone, Value, text::escape},
};
use changes::NewNode;

/// The subcommands of `raftctl members`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// List members
    ///
    /// `raftctl status` shows more about each member.
    ///
    /// Plain output: NAME, ID, KIND (voter, learner, spare or joining), ADDRESS, PEER_ADDRESS, ROLE, LAG,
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
        /// Make the node a spare: a learner that takes the vote of a voter that stays away
        #[arg(long, conflicts_with = "learner")]
        spare: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Print the command that starts a new member
    ///
    /// Run it on the machine of the new member, which then joins by itself. You can add options, such as
    /// --spare, or another --name or --data-dir. In a secured cluster, it has a token that is valid for 1 h, and for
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
    /// Make a learner or a spare a voter once it has caught up
    Promote {
        /// The member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Make a member a learner or a spare
    ///
    /// Demoting a working voter needs confirmation. A leader transfers its leadership first.
    /// Without --spare, a spare becomes a plain learner.
    Demote {
        /// The member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Make it a spare: a learner that takes the vote of a voter that stays away
        #[arg(long)]
        spare: bool,
        /// Demote the member even if the cluster loses its quorum
        #[arg(long)]
        force: bool,
    },
    /// Replace a member, usually a dead one, with a learner, a spare or a new node
    ///
    /// Once NEW has caught up, it becomes a voter and the old member is removed, in one step.
    ///
    /// Start a new node with `raftnoded --wait`. It can also replace a learner or a spare, and then
    /// gets that role. In a secured cluster, the node also needs the RAFTNODED_TOKEN that `raftctl members invite` prints.
    Replace {
        /// The old member: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: String,
        /// A learner or a spare: its name, id or address. Or HOST:PORT of a new node, for clients or for members
        #[arg(value_name = "NEW")]
        new: String,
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
            spare,
            wait,
        } => {
            let node = NewNode {
                name: name.as_deref(),
                address,
                learner: *learner || *spare,
                spare: *spare,
            };
            changes.add(node, None, wait.time()).await
        }
        Command::Replace { member, new, wait } => {
            let old = cluster.find_replaced(member)?;
            changes.replace(old, new, wait.time()).await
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
        Command::Demote {
            member,
            spare,
            force,
        } => changes.demote(cluster.find(member)?, *spare, *force).await,
        Command::Update {
            member,
            addr,
            peer_addr,
        } => changes.update(cluster.find(member)?, addr, peer_addr).await,
    }
}

/// Changes the membership.
struct Changes<'a> {
    /// The cluster before the change.
    cluster: &'a Survey,
    invocation: &'a Invocation,
}

impl Changes<'_> {
    /// Returns whether the command runs with `--local` on this member.
    fn has_local_token_of(&self, member: &Member) -> bool {
        let credentials = self.invocation.credentials.as_ref();
        credentials.and_then(Credentials::only) == Some(&member.client_address)
    }
}

/// Returns the row of a member in `members ls`.
fn member(seen: &MemberReport, cluster: &Survey) -> Record {
    let member = &seen.member;
    let status = seen.status();
    let percent = seen.catch_up.and_then(CatchUp::percent);
    let mut kind = seen.kind().as_str().to_owned();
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
        .field("kind", seen.kind().as_str())
        .shown(kind)
        .field("client_address", &member.client_address)
        .title("address")
        .field("peer_address", &member.peer_address)
        .rank(3)
        .field("role", seen.role())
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
