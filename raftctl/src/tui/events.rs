//! Events: the differences between two replies, in words.

use std::time::Duration;

use common::types::{
    Election, ElectionCause, Member, MemberStatus, Problem, Severity, TransferDirection,
};
use ratatui::style::Style;

use super::{
    monitor::{CatchUp, Kind, Monitor, label},
    text::{counted_as, rounded, span},
    theme,
};

/// Something that happened.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// In milliseconds since 1970.
    pub(crate) at: u64,
    /// Its color tells how much it matters.
    pub(crate) style: Style,
    pub(crate) text: String,
}

/// One report of a member.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(crate) status: MemberStatus,
    pub(crate) problems: Vec<Problem>,
}

/// Returns the differences between two reports of a member. `away` is how long the member was down, if it
/// was.
pub(crate) fn of_member(
    earlier: Option<&Observation>,
    later: &Observation,
    away: Option<Duration>,
) -> Vec<(Style, String)> {
    let (before, after) = (earlier.map(|earlier| &earlier.status), &later.status);
    let name = if after.name.is_empty() {
        &after.client_address
    } else {
        &after.name
    };

    // Find out whether this is still the same member, and the same process.
    let is_new = before.is_some_and(|before| before.id != 0 && before.id != after.id);
    let before = before.filter(|before| before.id == after.id);

    // A node that starts alone without its data gets the id 1. So an equal id may belong to another cluster.
    let has_moved = before.is_some_and(|before| before.cluster_id != after.cluster_id);

    // A lower uptime shows a restart. But the previous process may have run for less time than this one took to start,
    // so an uptime below the time away also counts.
    let restarted = before.is_some_and(|it| after.uptime < it.uptime.max(away.unwrap_or_default()));

    let mut events = Vec::from_iter(match (away.map(rounded), restarted) {
        _ if is_new => Some((theme::WARNING, format!("{name} started as a new node"))),
        _ if has_moved => Some((theme::WARNING, format!("{name} started in another cluster"))),
        (Some(_), _) if before.is_none() => Some((theme::GOOD, format!("{name} is up"))),
        (Some(away), true) => Some((theme::GOOD, format!("{name} restarted, back after {away}"))),
        (Some(away), false) => Some((theme::GOOD, format!("{name} back after {away}"))),
        (None, true) => Some((theme::WARNING, format!("{name} restarted"))),
        (None, false) => None,
    });

    // The first status has nothing to be compared with. Its alarms need no event, because every screen shows them.
    let (Some(before), Some(earlier)) = (before, earlier) else {
        return events;
    };

    if !restarted && after.snapshot > before.snapshot {
        let receives = |it: &MemberStatus| {
            it.transfers
                .iter()
                .any(|it| it.direction == TransferDirection::Receiving)
        };
        let verb = if receives(before) || receives(after) {
            "received"
        } else {
            "took"
        };
        let index = after.snapshot;
        events.push((
            theme::PLAIN,
            format!("{name} {verb} a snapshot up to index {index}"),
        ));
    }

    for alarm in new_alarms(&later.problems, &earlier.problems) {
        events.push((theme::WARNING, format!("{name}: {alarm}")));
    }

    // A new process may not have noticed the cause of an alarm yet, so a missing alarm proves nothing after a restart.
    if !restarted {
        for alarm in new_alarms(&earlier.problems, &later.problems) {
            events.push((theme::GOOD, format!("{name}, resolved: {alarm}")));
        }
    }

    match (&before.read_only, &after.read_only) {
        (None, Some(reason)) => {
            events.push((theme::BAD, format!("{name} rejects writes: {reason}")))
        }
        (Some(_), None) => events.push((theme::GOOD, format!("{name} accepts writes again"))),
        _ => {}
    }

    events
}

/// Returns the alarms that `others` lacks. The figures in a message change, so only a further problem of a code is new.
fn new_alarms(problems: &[Problem], others: &[Problem]) -> Vec<String> {
    let is_new = |problem: &&Problem| {
        let count = |all: &[Problem]| all.iter().filter(|one| one.code == problem.code).count();
        count(problems) > count(others) && !others.contains(problem)
    };
    // A member that rejects writes gets a separate event.
    let is_alarm =
        |problem: &&Problem| problem.severity > Severity::Notice && !problem.code.rejects_writes();

    let alarms = problems.iter().filter(is_alarm).filter(is_new);
    alarms.map(Problem::sentence).collect()
}

/// Returns how the membership changed. `spares` has the ids of the spares after the change.
pub(crate) fn of_membership(
    before: &[Member],
    after: &[Member],
    spares: &[u64],
) -> Vec<(Style, String)> {
    let find = |all: &[Member], id| all.iter().find(|member| member.id == id).map(Kind::of);
    // A replacement often takes the name of its predecessor. Ids only grow.
    let name = |member: &Member| {
        let (name, id) = (label(member), member.id);
        let mut all = before.iter().chain(after);
        match all.find(|other| other.id != id && label(other) == name) {
            Some(other) if other.id > id => format!("old {name} (id {id})"),
            Some(_) => format!("new {name} (id {id})"),
            None => format!("{name} (id {id})"),
        }
    };
    let changed = after.iter().filter_map(|member| {
        let event = match (find(before, member.id), Kind::of(member)) {
            (Some(before), after) if before == after => return None,
            (None, Kind::Voter) => "was added as a voter",
            _ if spares.contains(&member.id) => "is a spare now",
            (None, _) => "was added as a learner",
            (_, Kind::Voter) => "became a voter",
            (_, Kind::Learner | Kind::Spare) => "is a learner now",
            (_, Kind::Joining) => "will become a voter when it has caught up",
        };
        Some((theme::PLAIN, format!("{} {event}", name(member))))
    });
    let gone = before
        .iter()
        .filter(|member| find(after, member.id).is_none());
    let gone = gone.map(|member| (theme::PLAIN, format!("{} was removed", name(member))));
    changed.chain(gone).collect()
}

pub(crate) fn catching_up(name: &str, way: Option<CatchUp>, behind: u64) -> String {
    match way {
        Some(CatchUp::Snapshot { .. }) => format!("{name} is receiving a snapshot"),
        _ => format!("{name} is catching up, {} behind", entries(behind)),
    }
}

pub(crate) fn caught_up(name: &str, behind: u64, took: Duration) -> String {
    format!("{name} caught up {} in {}", entries(behind), span(took))
}

fn entries(count: u64) -> String {
    counted_as(count, "entry", "entries")
}

/// Returns "n2 elected in term 7, 31 ms without a leader (n1's process ended)".
pub(crate) fn of_election(monitor: &Monitor, election: &Election) -> Event {
    let from = election
        .from
        .map_or_else(|| "the leader".to_owned(), |id| monitor.name(id));
    let mut text = format!(
        "{} elected in term {}",
        monitor.name(election.to),
        election.term
    );
    if !election.leaderless.is_zero() && election.cause != ElectionCause::First {
        text += &format!(", {} without a leader", span(election.leaderless));
    }
    text += &match election.cause {
        ElectionCause::First => String::new(),
        ElectionCause::ProcessEnded => format!(" ({from}'s process ended)"),
        ElectionCause::HandedOver => format!(" ({from} transferred leadership)"),
        ElectionCause::Silence => format!(" ({from} was silent)"),
    };
    Event {
        // A clock that is ahead does not report the future.
        at: election.at_ms.min(monitor.clock()),
        style: theme::GOOD,
        text,
    }
}

#[cfg(test)]
mod tests {
    use common::types::{ProblemCode, Role};

    use super::*;
    use crate::cluster::tests::{member, status};

    fn observe(status: &MemberStatus, problems: &[(ProblemCode, &str)]) -> Observation {
        let problems = problems
            .iter()
            .map(|(code, message)| Problem::new(*code, *message).without_remedy());
        let (mut status, problems) = (status.clone(), Vec::from_iter(problems));
        status.describe(&problems);
        Observation { status, problems }
    }

    fn texts(events: Vec<(Style, String)>) -> Vec<String> {
        events.into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn a_member_that_restarted_with_a_full_disk_is_reported() {
        let mut status = status(2, Role::Follower, Some(1));
        let before = observe(&status, &[]);
        assert!(of_member(Some(&before), &before, None).is_empty());

        status.uptime = Duration::ZERO;
        let problems = [
            (ProblemCode::ClockSkew, "the clock is 3 s ahead"),
            (ProblemCode::DiskFull, "its disk is full"),
        ];
        let after = observe(&status, &problems);
        assert!(of_member(None, &after, None).is_empty());
        let away = Some(Duration::from_secs(4));
        assert_eq!(
            texts(of_member(Some(&before), &after, away)),
            [
                "n2 restarted, back after 4s",
                "n2: the clock is 3 s ahead",
                "n2 rejects writes: its disk is full"
            ]
        );

        // Other words for the same problem are no event.
        status.snapshot = 90;
        let later = observe(
            &status,
            &[(ProblemCode::ClockSkew, "the clock is a minute behind")],
        );
        assert_eq!(
            texts(of_member(Some(&after), &later, None)),
            [
                "n2 took a snapshot up to index 90",
                "n2 accepts writes again"
            ]
        );
    }

    #[test]
    fn a_second_problem_of_one_kind_is_reported() {
        let status = status(2, Role::Follower, Some(1));
        let failed =
            ["daily failed", "hourly failed"].map(|text| (ProblemCode::BackupFailed, text));
        let (one, both) = (observe(&status, &failed[..1]), observe(&status, &failed));
        assert_eq!(
            texts(of_member(Some(&one), &both, None)),
            ["n2: hourly failed"]
        );
    }

    #[test]
    fn a_restart_resolves_no_alarm() {
        let mut status = status(2, Role::Follower, Some(1));
        let before = observe(&status, &[(ProblemCode::ClockSkew, "the clock is ahead")]);
        let events = of_member(Some(&before), &observe(&status, &[]), None);
        assert_eq!(events[0].1, "n2, resolved: the clock is ahead");

        status.uptime = Duration::ZERO;
        let events = of_member(Some(&before), &observe(&status, &[]), None);
        assert_eq!(events, [(theme::WARNING, "n2 restarted".to_owned())]);
    }

    #[test]
    fn a_new_member_is_not_back() {
        let old = observe(&status(1, Role::Follower, Some(2)), &[]);
        let mut new = old.clone();
        new.status.id = 4;
        let away = Some(Duration::from_secs(105));
        assert_eq!(
            of_member(Some(&old), &new, away)[0].1,
            "n1 started as a new node"
        );
        assert_eq!(of_member(None, &new, away)[0].1, "n1 is up");
        let events = of_membership(&[member(1)], &[Member { id: 4, ..member(1) }], &[]);
        assert_eq!(events[0].1, "new n1 (id 4) was added as a voter");
        assert_eq!(events[1].1, "old n1 (id 1) was removed");
    }

    #[test]
    fn changes_of_the_membership_are_reported() {
        let mut joining = member(3);
        joining.voter = false;
        let before = [member(1), member(2)];
        let added = [member(1), joining.clone()];
        let texts = |before: &[Member], after: &[Member]| -> Vec<String> {
            let events = of_membership(before, after, &[4]).into_iter();
            events.map(|(_, text)| text).collect()
        };
        assert_eq!(
            texts(&before, &added),
            ["n3 (id 3) was added as a learner", "n2 (id 2) was removed"]
        );
        assert_eq!(
            texts(&added, &[member(1), member(3)]),
            ["n3 (id 3) became a voter"]
        );

        let mut spare = member(4);
        (spare.voter, spare.stays_learner) = (false, true);
        assert_eq!(texts(&[member(4)], &[spare]), ["n4 (id 4) is a spare now"]);
    }
}
