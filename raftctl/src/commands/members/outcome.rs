//! Waits until the membership shows a change, and prints the result.

use std::time::{Duration, Instant};

use common::types::Member;
use serde_json::json;

use super::Changes;
use crate::{
    cluster::{Kind, MemberReport, Survey, effect::Counts, label},
    output::{
        Exit, Failure, PROGRESS, Record, Value, command, hint,
        text::{escape, exact},
    },
};

/// A confirmed change, for its report.
pub(super) struct Action<'a> {
    /// A verb in the past tense.
    pub(super) verb: &'static str,
    /// Whether the member did not already have the requested role.
    pub(super) changed: bool,
    pub(super) replaced: Option<&'a Member>,
    pub(super) began: Instant,
}

impl Action<'_> {
    pub(super) fn begin(verb: &'static str) -> Self {
        Self {
            verb,
            changed: true,
            replaced: None,
            began: Instant::now(),
        }
    }
}

impl Changes<'_> {
    /// Waits until the membership shows a change, and prints the member. Without `wait`, any survey ends the wait.
    pub(super) async fn finish(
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
            Some(seen) => self.report(action, seen, after.counts()),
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
    pub(super) fn report(
        &self,
        action: &Action<'_>,
        seen: &MemberReport,
        counts: Counts,
    ) -> Result<(), Failure> {
        let member = &seen.member;
        let id = member.id;
        let (voters, quorum, tolerates) = (counts.voters, counts.quorum, counts.tolerates);
        let record = Record::new()
            .field("name", &member.name)
            .field("id", Value::Id(id))
            .field("kind", seen.kind().as_str())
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
        let role = if seen.kind() == Kind::Spare {
            ", a spare"
        } else {
            ""
        };
        let text = format!(
            "{verb} {name} (id {id}{role})  voters {voters}  quorum {quorum}  tolerates {tolerates}"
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
