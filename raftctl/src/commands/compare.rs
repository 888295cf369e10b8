//! `raftctl members compare`: makes the leader compare the data of all members, and waits for it.

use common::protocol::{Compare, Comparison};

use super::Invocation;
use crate::{
    cluster::{Survey, label},
    output::{
        Exit, Failure, PROGRESS, Record, Value, command, hint,
        text::{counted, size},
    },
};

/// The arguments of `raftctl members compare`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Go as slowly as the regular comparison, which clients hardly notice
    #[arg(long)]
    slow: bool,
}

pub(crate) async fn run(
    args: &Args,
    cluster: &Survey,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let leader = cluster.leader()?;
    let (client, output) = (invocation.client(), &invocation.output);
    let ask = |request| client.compare_at(cluster.route_to(leader), request);

    let start = match args.slow {
        true => Compare::StartSlowly,
        false => Compare::Start,
    };
    let mut latest = Ok(ask(start).await?);

    // Poll until the comparison ends. An error also ends the loop, but is reported only after the survey below.
    let template = "{spinner} comparing {wide_bar} {percent} %  {elapsed}";
    let bar = output.progress(Some(100), template);
    while let Ok(comparison) = &latest
        && comparison.is_running
    {
        // The expected size is only an estimate, so stop the bar at 99 %.
        bar.set_position((comparison.bytes * 100 / comparison.expected_bytes.max(1)).min(99));
        tokio::time::sleep(PROGRESS).await;
        latest = ask(Compare::Progress).await;
    }
    bar.finish_and_clear();

    // Survey all members, to learn whose data differs. The leader alone cannot tell, because it exits if its own data
    // differs.
    let after = invocation.look_after(Some(cluster), &[]).await?;
    let odd = Vec::from_iter(after.membership().filter_map(|seen| {
        let id = seen.member.id;
        (after.differs(id) || after.is_in_dispute(id)).then(|| label(&seen.member))
    }));
    if !odd.is_empty() {
        let message = format!("the data of {} differs", odd.join(", "));
        let failure = Failure::new(Exit::ERROR, "data_differs", message);
        return Err(failure.with_hint(hint![command("health"), " names the remedy"]));
    }

    // Replace the error of a failed poll. It is only about the leader, although its text may speak of all members.
    let lost = |_| incomplete(&[format!("{} no longer answers", label(leader))]);
    let comparison = latest.map_err(lost)?;
    check_complete(&comparison, label(leader))?;

    let members = cluster.membership().count() as u64;
    let record = Record::new()
        .field("members", Value::Count(members))
        .field("records", Value::Count(comparison.records))
        .field("bytes", Value::Size(comparison.bytes));
    output.print_as(&record, || {
        let members = counted(members, "member");
        let records = counted(comparison.records, "record");
        let bytes = size(comparison.bytes);
        format!("no difference: {members}, {records}, {bytes}\n")
    })
}

/// Fails unless all members have compared all records.
fn check_complete(comparison: &Comparison, leader: &str) -> Result<(), Failure> {
    let absent = comparison.absent.iter();
    let mut reasons = Vec::from_iter(absent.map(|(name, reason)| format!("{name} {reason}")));
    let failure = comparison.failure.iter();
    reasons.extend(failure.map(|reason| format!("{leader} has ended it, because {reason}")));
    // Even an empty cluster has records. A leader that has restarted knows of none.
    if reasons.is_empty() && comparison.records == 0 {
        reasons.push(format!("{leader} has restarted"));
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(incomplete(&reasons))
}

fn incomplete(reasons: &[String]) -> Failure {
    let message = format!("the comparison is incomplete: {}", reasons.join("; "));
    let failure = Failure::new(Exit::ERROR, "incomplete", message);
    failure.with_hint(hint!["try again when ", command("health"), " succeeds"])
}
