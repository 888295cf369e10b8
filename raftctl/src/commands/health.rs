//! `raftctl health`, and the verdict that `raftctl status` shows, too.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use common::{Error, types::Severity};
use serde_json::json;

use super::Invocation;
use crate::{
    args::parse_duration,
    cluster::{Finding, Survey, label, tolerance},
    output::{
        Exit, Failure, Output, Record, Tone, Value,
        text::{escape, exact},
        warning,
    },
};

/// The pause between two checks of `--wait`.
const PAUSE: Duration = Duration::from_millis(100);

/// The arguments of `raftctl health`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Wait until the cluster is healthy, and each new member votes. After this long, exit with the code of the last
    /// check, or with 1 if a member is still joining
    /// [default: 30s]
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "30s", value_parser = parse_duration)]
    wait: Option<Duration>,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let Some(limit) = args.wait else {
        return report(&invocation.survey().await?, output)?.result();
    };

    // `wait` returns its last check, also if the time ran out. So any result other than a healthy cluster or a
    // permanent error is a timeout.
    let timed_out = |exit, reason: String| {
        let message = format!(
            "the cluster is not healthy after {}: {reason}",
            exact(limit)
        );
        Failure::new(exit, "not_healthy", message)
    };
    match wait(limit, invocation).await {
        Ok(cluster) => {
            for remark in &cluster.remarks {
                output.note(remark);
            }

            // A script may wait while it creates a new cluster at the same addresses, so this is no error.
            if cluster.is_replaced() {
                warning(&format!(
                    "this is another cluster than at the start of the wait; no member of cluster {} responds",
                    cluster.first_cluster()
                ));
            }

            match report(&cluster, output)? {
                Exit::OK => match still_joining(&cluster) {
                    Some(reason) => Err(timed_out(Exit::ERROR, reason)),
                    None => Ok(()),
                },
                exit => Err(timed_out(exit, cluster.reasons().join("; "))),
            }
        }
        Err(error) if error.is_retryable() => {
            let last = Failure::from(error);
            let failure = timed_out(last.exit(), last.to_string());
            // Keep the hint of the last error, if it has one.
            Err(last.hint().into_iter().fold(failure, Failure::with_hint))
        }
        Err(error) => Err(error.into()),
    }
}

/// Checks the cluster until it is healthy or `limit` has passed, and returns the last result. An
/// error that a retry cannot fix, such as a wrong token, ends the wait.
async fn wait(limit: Duration, invocation: &Invocation) -> Result<Survey, Error> {
    let began = Instant::now();
    let output = &invocation.output;
    let bar = output.progress(None, "{spinner} {elapsed}  waiting: {wide_msg}");
    let mut previous = None;
    let last = loop {
        let checked = invocation.look_after(previous.as_ref(), &[]).await;
        let reason = match &checked {
            Ok(cluster) if cluster.worst() > Severity::Notice => cluster.reasons().join("; "),
            Ok(cluster) => match still_joining(cluster) {
                Some(reason) => reason,
                None => break checked,
            },
            Err(error) if error.is_retryable() => error.to_string(),
            Err(_) => break checked,
        };
        let left = limit.saturating_sub(began.elapsed());
        if left.is_zero() {
            break checked;
        }
        bar.suspend(|| output.verbose(&format!("waiting: {reason}")));
        bar.set_message(escape(reason));
        previous = checked.ok().or(previous);
        tokio::time::sleep(PAUSE.min(left)).await;
    };
    bar.finish_and_clear();
    last
}

/// Names the members that do not vote yet. The cluster tolerates fewer failures than its operator may expect.
fn still_joining(cluster: &Survey) -> Option<String> {
    let reasons = cluster
        .joining()
        .map(|seen| format!("{} does not vote yet", label(&seen.member)));
    let reasons = Vec::from_iter(reasons);
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

/// Prints the health of the cluster, and returns its exit code.
fn report(cluster: &Survey, output: &Output) -> Result<Exit, Failure> {
    let (health, _, exit) = verdict(cluster);
    let reasons = cluster.reasons().join("; ");
    let record = Record::new()
        .field("health", health)
        .field(
            "reasons",
            Some(reasons).filter(|reasons| !reasons.is_empty()),
        )
        .extend(summary(cluster))
        .json("problems", Vec::from_iter(cluster.problems().map(finding)));
    let color = output.style().color;
    output.print_as(&record, || {
        output.with_remedies(&health_text(cluster, color))
    })?;
    Ok(exit)
}

fn finding(finding: Finding) -> Record {
    Record::new()
        .json("code", finding.problem.code.as_str())
        .json("severity", finding.problem.severity.as_str())
        .json("member", finding.member.map(Value::Id))
        .json("message", finding.problem.message)
        .json("hint", finding.problem.remedy)
        .json("causes", json!(finding.causes))
}

/// Returns the health of the cluster: its name, its color, and the exit code.
pub(super) fn verdict(cluster: &Survey) -> (&'static str, Tone, Exit) {
    match cluster.worst() {
        Severity::Notice => ("healthy", Tone::Good, Exit::OK),
        Severity::Problem => ("degraded", Tone::Warning, Exit::ERROR),
        Severity::Outage => ("no_quorum", Tone::Bad, Exit::NO_QUORUM),
    }
}

/// Returns the health of the cluster for people.
pub(super) fn verdict_text(cluster: &Survey, color: bool) -> String {
    let (name, tone, _) = verdict(cluster);
    tone.paint(&name.replace('_', " "), color)
}

fn health_text(cluster: &Survey, color: bool) -> String {
    let leader = cluster.leader.as_ref().map_or("none", label);
    let leader = format!("leader {}, term {}", escape(leader), cluster.term);

    let summary = match cluster.worst() {
        Severity::Notice => {
            // A member that does not vote yet is no help in a failure, so it does not count as up.
            let joining = cluster.joining().count();
            let members = cluster.membership().count() - joining;
            let summary = format!("{leader}, {members} of {members} members up");
            match joining {
                0 => summary,
                _ => format!(
                    "{summary}, {joining} joining, {}",
                    tolerance(cluster.counts().tolerates)
                ),
            }
        }
        Severity::Problem => {
            let (up, voters) = (cluster.voters_up, cluster.voters);
            format!(
                "{leader}, {up} of {voters} voters up, {}",
                tolerance(cluster.counts().tolerates)
            )
        }
        Severity::Outage if cluster.outdated_majority().is_some() => {
            "only the members of an old release may accept writes".to_owned()
        }
        Severity::Outage => "writes fail".to_owned(),
    };

    // Below the verdict, list the problems, the progress of joining members, and the members' notices.
    let mut text = format!("{}: {summary}\n", verdict_text(cluster, color));
    text.extend(
        cluster
            .problems()
            .chain(cluster.joins())
            .chain(cluster.reported())
            .map(|it| finding_text(&it, color)),
    );
    text
}

pub(super) fn finding_text(finding: &Finding, color: bool) -> String {
    let word = match finding.problem.severity {
        Severity::Notice => Tone::Accent.paint("note:", color),
        Severity::Problem => Tone::Warning.paint("problem:", color),
        Severity::Outage => Tone::Bad.paint("outage:", color),
    };
    format!("{word} {}\n", escape(finding.problem.to_string()))
}

/// Returns what JSON says about the cluster as a whole.
pub(super) fn summary(cluster: &Survey) -> Record {
    let leader = cluster.leader.as_ref().map(|leader| {
        let (id, name, address) = (leader.id.to_string(), &leader.name, &leader.client_address);
        json!({ "id": id, "name": name, "address": address })
    });
    let quorum = json!({
        "voters": cluster.voters,
        "up": cluster.voters_up,
        "acknowledging": cluster.counts().acknowledging,
        "needed": cluster.quorum(),
        "ok": cluster.has_quorum(),
        "tolerates": cluster.counts().tolerates,
    });

    let findings = cluster.findings();
    let codes = BTreeSet::from_iter(findings.iter().flat_map(Finding::codes));
    let findings: Vec<Record> = findings.into_iter().map(finding).collect();

    Record::new()
        .json("cluster_id", &cluster.cluster_id)
        .json("leader", leader)
        .json("term", Value::Id(cluster.term))
        .json("commit", Value::Id(cluster.commit))
        .json("quorum", quorum)
        .json("upgrade", json!(cluster.upgrade().record()))
        .json("findings", findings)
        .json("codes", json!(codes))
}

#[cfg(test)]
mod tests {
    use common::types::Role;

    use super::*;
    use crate::cluster::tests::{status, survey};

    #[test]
    fn a_member_without_a_vote_is_not_up() {
        let mut statuses = vec![status(1, Role::Leader, Some(1))];
        statuses.extend([2, 3].map(|id| status(id, Role::Learner, Some(1))));
        for member in statuses.iter_mut().flat_map(|status| &mut status.members) {
            member.voter = member.id == 1;
        }

        let growing = survey(statuses, &[]);
        let text = health_text(&growing, false);
        let begins = "healthy: leader n1, term 7, 1 of 1 members up, 2 joining, tolerates 0 failures\nnote: n2 ";
        assert!(text.starts_with(begins), "{text}");
        let reason = still_joining(&growing).unwrap();
        assert_eq!(reason, "n2 does not vote yet; n3 does not vote yet");
    }

    #[test]
    fn health_has_an_exit_code_and_names_the_problems() {
        let leader = || status(2, Role::Leader, Some(2));
        let follower = |id| status(id, Role::Follower, Some(2));
        let show = |cluster: &Survey| (verdict(cluster).2.0, health_text(cluster, false));
        let healthy = survey(vec![leader(), follower(1), follower(3)], &[]);
        let text = "healthy: leader n2, term 7, 3 of 3 members up\n";
        assert_eq!(show(&healthy), (0, text.to_owned()));
        let degraded = survey(vec![leader(), follower(1)], &[3]);
        let (code, text) = show(&degraded);
        let begins =
            "degraded: leader n2, term 7, 2 of 3 voters up, tolerates 0 failures\nproblem: n3 ";
        assert!(code == 1 && text.starts_with(begins), "{text}");
        let lost = survey(vec![status(1, Role::Candidate, None)], &[2, 3]);
        let (code, text) = show(&lost);
        let begins = "no quorum: writes fail\noutage: 1 of 3 voters up, 2 needed; start ";
        assert!(code == 6 && text.starts_with(begins), "{text}");
    }
}
