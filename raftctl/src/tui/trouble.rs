//! The problems of the cluster, and the banner that says what fails.
//!
//! The problems are those of `raftctl health`, unless no member reports its status.

use std::time::Duration;

use common::types::{Grant, Problem, ProblemCode, Severity};
use ratatui::{buffer::Buffer, layout::Rect, style::Style};

use super::{
    Shared,
    canary::Symptom,
    monitor::Monitor,
    text, theme,
    widgets::{below, inset, put},
};
use crate::cluster::Finding;

/// A shorter election gets no banner, because clients wait for it.
const ELECTION: Duration = Duration::from_secs(2);

const NO_MEMBER: &str = "no member replies";

const NO_LEADER: &str = "no leader replies";

const OTHER_CLUSTER: &str = "another cluster has replaced the first one";

/// The requests that fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failing {
    All,
    /// Those of this dashboard, which belongs to a cluster that is gone.
    Own,
    /// Those that need a leader.
    Ordered,
    Writes,
    /// The writes that a full leader rejects.
    Growing,
}

impl Failing {
    fn words(self) -> &'static str {
        match self {
            Self::All => "All requests",
            Self::Own => "Requests of this dashboard",
            Self::Ordered => "Writes and consistent reads",
            Self::Writes => "Writes",
            Self::Growing => "Writes that add data",
        }
    }
}

/// Returns everything that the user should know, outages first.
pub(crate) fn findings(shared: &Shared) -> Vec<Finding> {
    let mut findings = findings_of_cluster(shared);
    if shared.is_replaced() {
        let problem = Problem::new(ProblemCode::SecondCluster, OTHER_CLUSTER).with_remedy(
            "check that this is the cluster that you want, then start the dashboard again",
        );
        let outages = findings.partition_point(|found| found.problem.severity == Severity::Outage);
        findings.insert(outages, problem.into());
    }
    findings
}

/// Returns the problems of the cluster that replies, or why they are unknown.
fn findings_of_cluster(shared: &Shared) -> Vec<Finding> {
    let monitor = &shared.monitor;
    if let Some(reason) = shared.rights.rejection() {
        let what = format!("the token is not accepted ({reason})");
        return vec![Problem::new(ProblemCode::TokenRejected, what).into()];
    }
    if shared.rights.lacks(&Grant::Monitor) {
        let help = "tell an operator: `raftctl health` shows the cause";
        let outage = shared.canary.symptom.iter().map(|symptom| match symptom {
            Symptom::NoLeader => Problem::new(ProblemCode::NoLeader, NO_LEADER),
            Symptom::Silence(reason) => Problem::new(
                ProblemCode::NoMemberResponds,
                format!("{NO_MEMBER} ({reason})"),
            ),
        });
        let outage = outage.map(|problem| problem.with_remedy(help));
        let limit = Problem::new(ProblemCode::StatusUnknown, "this token sees only outages")
            .with_remedy("other problems need the grant monitor");
        return outage.chain([limit]).map(Finding::from).collect();
    }
    match (silence(monitor), &monitor.survey) {
        (Some(silence), _) => vec![silence],
        (None, Some(survey)) => survey.findings(),
        (None, None) => {
            let problem = Problem::new(ProblemCode::StatusUnknown, "no member has replied yet");
            vec![problem.without_remedy().into()]
        }
    }
}

/// Returns why no member reports its status, if none does.
pub(crate) fn silence(monitor: &Monitor) -> Option<Finding> {
    let reason = monitor.silent.as_ref()?;
    let help = match monitor.survey {
        // Without its usual options, `raftnoded` might start an empty cluster at the same address.
        Some(_) => {
            "start the members again, for example with `systemctl start raftnoded`, or restore the network"
        }
        None => {
            "`systemctl start raftnoded` starts an installed member, and `raftnoded` a cluster of one on this \
             machine; `raftctl -e HOST:PORT tui` connects to another address"
        }
    };
    let what = format!("{NO_MEMBER} ({reason})");
    Some(
        Problem::new(ProblemCode::NoMemberResponds, what)
            .with_remedy(help)
            .into(),
    )
}

/// Returns the style of a finding.
pub(crate) fn style(severity: Severity) -> Style {
    match severity {
        Severity::Outage => theme::BAD,
        Severity::Problem => theme::WARNING,
        Severity::Notice => theme::PLAIN,
    }
}

/// Returns the requests that fail, and the cause.
fn outage(shared: &Shared) -> Option<(Failing, String)> {
    let monitor = &shared.monitor;
    match (&shared.canary.symptom, &monitor.silent) {
        _ if shared.rights.rejection().is_some() => return None,
        (Some(Symptom::NoLeader), _) => return Some((Failing::Ordered, NO_LEADER.to_owned())),
        (Some(Symptom::Silence(_)), _) | (_, Some(_)) => {
            return Some((Failing::All, NO_MEMBER.to_owned()));
        }
        (None, None) if shared.is_replaced() => {
            return Some((Failing::Own, OTHER_CLUSTER.to_owned()));
        }
        (None, None) => {}
    }
    let survey = monitor.survey.as_ref()?;
    let Some(since) = monitor.failing else {
        let reason = survey.leader_status()?.read_only.clone()?;
        return Some((Failing::Growing, reason));
    };
    if monitor.electing.is_some() && monitor.since(since) < ELECTION {
        return None;
    }
    let may_read = survey.leader.is_some() && survey.voters_up >= survey.quorum();
    let cause = survey.findings().into_iter().next()?.problem.message;
    Some((
        if may_read {
            Failing::Writes
        } else {
            Failing::Ordered
        },
        cause,
    ))
}

/// Returns whether no write at all can succeed. The keys on the screen may then be old, so nothing is "live".
pub(crate) fn is_outage(shared: &Shared) -> bool {
    outage(shared).is_some_and(|(requests, _)| requests != Failing::Growing)
}

/// Returns the state of a list that follows its keys. `live` is the text for a healthy cluster.
pub(crate) fn liveness<'a>(shared: &Shared, live: &'a str) -> (&'a str, Style) {
    match is_outage(shared) {
        true => ("may be old", theme::WARNING),
        false => (live, theme::GOOD),
    }
}

/// Draws a banner during an outage, and returns the rest of the area.
pub(super) fn draw_banner(buffer: &mut Buffer, area: Rect, shared: &Shared) -> Rect {
    const HINT: &str = "! remedies";
    let Some(((requests, cause), row)) = outage(shared).zip(area.rows().next()) else {
        return area;
    };
    let inner = inset(row, 1);
    let mut line = format!("{} fail: {}", requests.words(), text::escape(cause));
    if inner.width >= 60 {
        let cells = usize::from(inner.width) - HINT.len() - 2;
        line = format!("{}  {HINT}", text::pad(&line, cells));
    }
    put(buffer, inner, 0, line);
    buffer.set_style(row, theme::BANNER);
    below(area, 1)
}
