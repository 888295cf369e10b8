//! `raftctl leader`: shows and transfers leadership.

use std::time::{Duration, Instant};

use common::types::TransferLeaderRequest;
use serde_json::json;

use super::Invocation;
use crate::{
    cluster::label,
    output::{
        Failure, Format, Record, Value,
        text::{escape, milliseconds},
    },
};

/// The subcommands of `raftctl leader`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Show the leader
    ///
    /// Without a leader, the exit code is 6. Plain output: NAME, ID, ADDRESS, TERM.
    Show,
    /// Transfer leadership to a member, by default the most up-to-date one
    ///
    /// This needs confirmation: writes wait for some milliseconds.
    ///
    /// Plain output: FROM, FROM_ID, TO, TO_ID, TOOK_MS.
    Transfer {
        /// The next leader: its name, or its id as id:2
        #[arg(value_name = "MEMBER")]
        member: Option<String>,
    },
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let cluster = invocation.survey().await?;
    let leader = cluster.leader()?;
    let Command::Transfer { member } = command else {
        let record = Record::new()
            .field("name", &leader.name)
            .title("leader")
            .field("id", Value::Id(leader.id))
            .field("address", &leader.client_address)
            .field("term", Value::Id(cluster.term));
        return output.print(&record);
    };
    let to = member.as_ref().map(|name| cluster.find(name)).transpose()?;
    let from = escape(label(leader));
    let record = |to: &str, id: u64, term: Option<u64>, took| {
        Record::new()
            .field("from", &leader.name)
            .field("from_id", Value::Id(leader.id))
            .field("to", to)
            .field("to_id", Value::Id(id))
            .field("took_ms", Value::Millis(took))
            .json("changed", json!(id != leader.id))
            .json("term", term.map(Value::Id))
    };
    if to.is_some_and(|to| to.member.id == leader.id) {
        // The leader then stays, even if another member is nearer to a majority. Scripts expect success even from a
        // user who may not transfer.
        let request = TransferLeaderRequest {
            to: Some(leader.id),
        };
        if let Ok(client) = invocation.connect().await {
            let _ = client.transfer_leader(request).await;
        }

        let record = record(&leader.name, leader.id, Some(cluster.term), Duration::ZERO);
        return output.done_as(&record, format!("{from} already leads"));
    }
    cluster.can_lead(to)?;
    let name = to.map_or("the most up-to-date voter", |to| label(&to.member));
    let clause = format!("this transfers leadership from {from} to {name}");
    invocation.prompt.confirm(clause).await?;
    let client = invocation.connect().await?;
    let request = TransferLeaderRequest {
        to: to.map(|to| to.member.id),
    };
    let began = Instant::now();
    let new = client.transfer_leader(request).await?;
    let took = began.elapsed();
    let text = format!(
        "leader {from} -> {}  took {}",
        escape(&new.name),
        milliseconds(took)
    );
    // Only JSON has the term. The transfer is done, even if no member responds now.
    let after = match output.format() {
        Format::Json => invocation.look_after(Some(&cluster), &[]).await.ok(),
        Format::Table | Format::Plain => None,
    };
    let term = after.map(|after| after.term);
    output.done_as(&record(&new.name, new.id, term, took), text)
}
