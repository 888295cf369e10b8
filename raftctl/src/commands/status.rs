//! `raftctl status`.

use std::{
    fmt::Display,
    time::{Duration, Instant, SystemTime},
};

use common::types::Severity;
use dialoguer::console::measure_text_width;
use serde_json::json;
use tokio::time::MissedTickBehavior;

use super::{
    Invocation,
    health::{finding_text, summary, verdict, verdict_text},
};
use crate::{
    args::{INTERVALS, duration},
    cluster::{Survey, label},
    output::{
        Failure, Format, Output, Record, Style, Table, Tone,
        text::{escape, exact, rounded},
    },
    system::signals::Signals,
    waiting::follow::Outage,
};

/// The first digits of a cluster id tell clusters apart.
const SHORT_ID: usize = 8;

/// The arguments of `raftctl status`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Show everything about each member
    #[arg(long)]
    details: bool,
    /// Refresh until Ctrl-C
    #[arg(short, long)]
    watch: bool,
    /// Exit like `raftctl health`: with 1 if the cluster is degraded, with 6 without a quorum
    #[arg(long, conflicts_with = "watch")]
    exit_code: bool,
    /// Refresh interval, at least 100ms
    #[arg(long, requires = "watch", value_name = "DURATION", default_value = "1s", value_parser = duration(*INTERVALS.start()..=Duration::MAX))]
    interval: Duration,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    if args.watch {
        return watch(args, invocation).await;
    }
    let cluster = invocation.survey().await?;
    print(&cluster, args.details, output)?;
    match args.exit_code {
        true => verdict(&cluster).2.result(),
        false => Ok(()),
    }
}

fn print(cluster: &Survey, details: bool, output: &Output) -> Result<(), Failure> {
    let style = output.style();
    let members = cluster.members.iter().map(|seen| seen.record());
    let findings = cluster.findings().into_iter();
    let notices = findings.filter(|finding| finding.problem.severity == Severity::Notice);
    let notices: Vec<String> = notices.map(|notice| notice.problem.message).collect();
    let record = Record::new()
        .json("health", verdict(cluster).0)
        .extend(summary(cluster))
        .json("notices", json!(notices))
        .field("members", members.collect::<Vec<_>>());
    output.print_as(&record, || {
        output.with_remedies(&text(cluster, details, style))
    })
}

/// Returns the status for people: a line about the cluster, a table of members, and findings.
fn text(cluster: &Survey, details: bool, style: Style) -> String {
    let members = cluster.members.iter().map(|seen| seen.record());
    let members: Vec<Record> = members.collect();
    let table = Table::default().part(&members, style);
    let mut text = format!("{}\n\n{table}", heading(cluster, style));
    if details {
        let members = members
            .iter()
            .map(|member| format!("\n{}", member.lines(style)));
        text.extend(members);
    }
    let findings = cluster.findings();
    if !findings.is_empty() {
        text.push('\n');
    }
    let findings = findings.iter();
    text.extend(findings.map(|finding| finding_text(finding, style.color)));
    text
}

fn heading(cluster: &Survey, style: Style) -> String {
    let verdict = verdict_text(cluster, style.color);
    if cluster.voters == 0 {
        return format!("no cluster yet  {verdict}");
    }
    let leader = match &cluster.leader {
        // It still calls itself the leader, but requests fail with "no leader".
        Some(leader) if !cluster.has_quorum() => {
            let text = format!("none ({} has no majority)", escape(label(leader)));
            Tone::Bad.paint(&text, style.color)
        }
        Some(leader) => Tone::Accent.paint(&format!("★ {}", escape(label(leader))), style.color),
        None => Tone::Bad.paint("none", style.color),
    };
    let mut quorum = format!("{}/{}", cluster.voters_up, cluster.voters);
    if !cluster.has_quorum() {
        quorum = Tone::Bad.paint(&format!("{quorum} LOST"), style.color);
    }
    let id: String = escape(&cluster.cluster_id).chars().take(SHORT_ID).collect();
    let (term, commit) = (cluster.term, cluster.commit);
    format!(
        "cluster {id}  leader {leader}  term {term}  commit {commit}  quorum {quorum}  {verdict}"
    )
}

/// Prints the status again and again. On a terminal, it stays in place. If the cluster stops
/// responding, the last status stays, with its age.
async fn watch(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let mut signals = Signals::listen()?;
    let mut ticks = tokio::time::interval(args.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let gone = Output::reader_gone();
    tokio::pin!(gone);
    let in_place = output.style().width.is_some() && output.format() == Format::Table;
    let mut outage = Outage::new("the status", output);
    let mut last: Option<(Survey, Instant)> = None;
    let mut leader_change = String::new();
    loop {
        let previous = last.as_ref().map(|(cluster, _)| cluster);
        let asked = tokio::select! {
            asked = async {
                ticks.tick().await;
                invocation.look_after(previous, &[]).await
            } => asked,
            caught = signals.next() => return Err(caught.into()),
            () = &mut gone => return Ok(()),
        };
        let now = humantime::format_rfc3339_seconds(SystemTime::now());
        let mut stale = String::new();
        match asked {
            Ok(cluster) => {
                outage.over();

                let leader =
                    |cluster: &Survey| cluster.leader.as_ref().map(|it| label(it).to_owned());
                let before = last.as_ref().and_then(|(cluster, _)| leader(cluster));
                if let (Some(before), Some(leader)) = (before, leader(&cluster))
                    && before != leader
                {
                    leader_change = format!("  leader {before} -> {leader} at {now}");
                }
                if let Some((before, _)) = &last
                    && let Some(note) = replacement_note(before, &cluster, &now)
                {
                    leader_change = format!("  {note}");

                    // Only the table that stays in place has a header for this note.
                    if !in_place {
                        output.note(note);
                    }
                }

                if !in_place {
                    if last.is_some() && output.format() == Format::Table {
                        output.raw("\n")?;
                    }
                    print(&cluster, args.details, output)?;
                }
                last = Some((cluster, Instant::now()));
            }
            Err(error) if last.is_some() && error.is_retryable() => {
                if in_place {
                    stale = error.to_string();
                } else {
                    outage.note(&error);
                }
            }
            Err(error) => return Err(error.into()),
        }
        if let Some((cluster, at)) = last.as_ref().filter(|_| in_place) {
            let style = output.style();
            if !stale.is_empty() {
                let age = rounded(Duration::from_secs(at.elapsed().as_secs()));
                let line = format!("{}; this status is {age} old", escape(stale));
                stale = format!("{}\n", Tone::Bad.paint(&line, style.color));
            }
            let head = format!(
                "{now}  every {}, Ctrl-C exits{leader_change}",
                exact(args.interval)
            );
            let head = Tone::Dim.paint(&escape(head), style.color);
            let text = format!("{head}\n{stale}{}", text(cluster, args.details, style));
            output.raw(picture(&output.with_remedies(&text), style))?;
        }
        output.flush()?;
    }
}

/// Returns a note if two surveys show different clusters. A cluster that is still forming has no id to compare.
fn replacement_note(before: &Survey, after: &Survey, now: &impl Display) -> Option<String> {
    let (old, new) = (&before.cluster_id, &after.cluster_id);
    let is_replaced = old != new && !old.is_empty() && !new.is_empty();
    is_replaced.then(|| match before.knows(new) {
        true => format!("the former cluster replies again since {now}"),
        false => format!("the cluster was replaced at {now}"),
    })
}

/// Returns what draws a text from the upper left corner, cut to the height of the terminal.
fn picture(text: &str, style: Style) -> String {
    let width = style.width.unwrap_or(usize::MAX).max(1);
    // In the last line, the terminal would scroll.
    let mut left = style.height.unwrap_or(usize::MAX).saturating_sub(1);
    let mut picture = "\x1b[H".to_owned();
    for line in text.lines() {
        let rows = measure_text_width(line).div_ceil(width).max(1);
        if rows > left {
            break;
        }
        left -= rows;
        picture.push_str(&format!("{line}\x1b[K\n"));
    }
    picture + "\x1b[J"
}

#[cfg(test)]
mod tests {
    use common::types::{
        Disk, Lag, Member, MemberStatus, Role, SnapshotTransfer, TransferDirection,
    };

    use super::*;
    use crate::cluster::tests::{member, status, stray_node, survey, survey_after};

    /// n2 leads; n1 is behind and its disk fills up, n3 is down, n4 joins by snapshot.
    fn in_trouble() -> Survey {
        let joins = Member {
            voter: false,
            ..member(4)
        };
        let members = vec![member(1), member(2), member(3), joins];
        let lag = |id, matched, seconds| Lag {
            id,
            matched: Some(matched),
            behind: Duration::from_secs(seconds),
            last_contact: Some(Duration::from_secs(seconds)),
        };
        let reported = |id, role| MemberStatus {
            members: members.clone(),
            ..status(id, role, Some(2))
        };
        let leader = MemberStatus {
            lags: vec![lag(1, 1_284_000, 9), lag(3, 1_279_811, 182)],
            transfers: vec![SnapshotTransfer {
                direction: TransferDirection::Sending,
                peer: 4,
                bytes: 12 << 20,
                total: Some(29 << 20),
            }],
            ..reported(2, Role::Leader)
        };
        let behind = MemberStatus {
            applied: 1_284_000,
            disk: Some(Disk {
                total: 100 << 30,
                free: 4 << 30,
            }),
            ..reported(1, Role::Follower)
        };
        let joining = MemberStatus {
            applied: 0,
            last_log: 0,
            ..reported(4, Role::Learner)
        };
        survey(vec![leader, behind, joining], &[3])
    }

    #[test]
    fn the_status_has_a_table_and_findings() {
        let expected = "\
cluster c0ffee  leader \u{2605} n2  term 7  commit 1284913  quorum 2/3  degraded

  NAME  ID  ROLE      TERM  APPLIED           LAG  STORE   VERSION  ADDRESS         DISK USED  FSYNC P99  UPTIME  HEALTH
\u{25cb} n1     1  follower     7  1284000       913, 9s  memory  0.1.0    127.0.0.1:7421  96 %         0.30 ms  1m      catching up 99 %
\u{2605} n2     2  leader       7  1284913             0  memory  0.1.0    127.0.0.1:7422  -            0.30 ms  1m      ok
\u{2717} n3     3  -            -        -  5 102, 3m 2s  -       -        127.0.0.1:7423  -                  -  -       unreachable
\u{25cb} n4     4  learner      7        0     1 284 913  memory  0.1.0    127.0.0.1:7424  -            0.30 ms  1m      joining 41 %

problem: n1 catching up (913 entries and 9s behind); `raftctl status --watch` shows the progress
problem: n1: disk 96 % full, 4.0 GiB free; free disk space; a member with a full disk accepts no writes
problem: n3 unreachable (Connection refused, 5 102 entries and 3m 2s behind); start it again; if it is permanently lost, `raftctl members invite --replace n3`
note: n4 receives a snapshot, 12 MiB of 29 MiB (41 %); it becomes a voter once it has caught up
";
        assert_eq!(text(&in_trouble(), false, Style::PLAIN), expected);
    }

    #[test]
    fn a_watch_notes_that_its_first_cluster_has_returned() {
        let stray = survey_after(&in_trouble(), stray_node(1, "decade"));
        let back = survey_after(&stray, status(3, Role::Candidate, None));

        assert_eq!(
            replacement_note(&stray, &back, &"noon").as_deref(),
            Some("the former cluster replies again since noon")
        );
    }

    #[test]
    fn a_watch_notes_that_another_cluster_has_replaced_the_first() {
        let with_id = |id: &str| {
            let mut cluster = in_trouble();
            id.clone_into(&mut cluster.cluster_id);
            cluster
        };
        let note = |old, new| replacement_note(&with_id(old), &with_id(new), &"noon");

        assert_eq!(
            note("c0ffee", "decade").as_deref(),
            Some("the cluster was replaced at noon")
        );
        assert_eq!(note("c0ffee", "c0ffee"), None);
        assert_eq!(note("", "decade"), None);
        assert_eq!(note("c0ffee", ""), None);
    }

    #[test]
    fn a_narrow_terminal_shows_name_and_health() {
        for width in 40..200 {
            let style = Style {
                width: Some(width),
                ..Style::PLAIN
            };
            let text = text(&in_trouble(), false, style);
            let row = text.lines().find(|line| line.contains(" n3 ")).unwrap();
            assert!(row.contains("unreachable"), "{width}: {text}");
            assert!(row.chars().count() <= width, "{width}: {text}");
        }
    }

    #[test]
    fn a_picture_is_no_higher_than_the_terminal() {
        let style = Style {
            width: Some(10),
            height: Some(5),
            ..Style::PLAIN
        };
        // The second line takes two rows.
        let picture = picture("one\nfifteen letters\nthree\nfour\n", style);
        assert_eq!(
            picture,
            "\x1b[Hone\x1b[K\nfifteen letters\x1b[K\nthree\x1b[K\n\x1b[J"
        );
    }
}
