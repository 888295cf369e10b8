//! Events: the differences between two replies, in words.

use std::time::Duration;

use common::types::{Election, ElectionCause, Member, MemberStatus, TransferDirection};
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

/// Returns the differences between two statuses of a member. `away` is how long the member was down, if it
/// was.
pub(crate) fn of_member(
    before: Option<&MemberStatus>,
    after: &MemberStatus,
    away: Option<Duration>,
) -> Vec<(Style, String)> {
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
    let Some(before) = before else {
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

    for alarm in new(&after.alarms, &before.alarms) {
        events.push((theme::WARNING, format!("{name}: {alarm}")));
    }

    // A new process may not have noticed the cause of an alarm yet, so a missing alarm proves nothing after a restart.
    if !restarted {
        for alarm in new(&before.alarms, &after.alarms) {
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

/// Returns the texts that `others` does not have. Numbers in them may differ.
fn new<'a>(texts: &'a [String], others: &[String]) -> impl Iterator<Item = &'a String> {
    let words = |text: &String| text.replace(|letter: char| letter.is_ascii_digit(), "");
    let others: Vec<String> = others.iter().map(words).collect();
    texts
        .iter()
        .filter(move |text| !others.contains(&words(text)))
}

/// Returns how the membership changed.
pub(crate) fn of_membership(before: &[Member], after: &[Member]) -> Vec<(Style, String)> {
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
            (None, _) => "was added as a learner",
            (_, Kind::Voter) => "became a voter",
            (_, Kind::Learner) => "is a learner now",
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
    use common::types::Role;

    use super::*;
    use crate::cluster::tests::{member, status};

    #[test]
    fn a_member_that_restarted_with_a_full_disk_is_reported() {
        let before = status(2, Role::Follower, Some(1));
        let mut after = before.clone();
        assert!(of_member(Some(&before), &after, None).is_empty());
        let alarms = vec!["the disk is full".to_owned()];
        let first = MemberStatus {
            alarms,
            ..status(2, Role::Follower, Some(1))
        };
        assert!(of_member(None, &first, None).is_empty());
        after.uptime = Duration::ZERO;
        after.alarms = vec!["the clock is 3 s ahead".to_owned()];
        after.read_only = Some("its disk is full".to_owned());
        let texts = |events: Vec<(Style, String)>| -> Vec<String> {
            events.into_iter().map(|(_, text)| text).collect()
        };
        let away = Some(Duration::from_secs(4));
        assert_eq!(
            texts(of_member(Some(&before), &after, away)),
            [
                "n2 restarted, back after 4s",
                "n2: the clock is 3 s ahead",
                "n2 rejects writes: its disk is full"
            ]
        );
        let mut later = after.clone();
        later.alarms = vec!["the clock is 4 s ahead".to_owned()];
        later.read_only = None;
        later.snapshot = 90;
        assert_eq!(
            texts(of_member(Some(&after), &later, None)),
            [
                "n2 took a snapshot up to index 90",
                "n2 accepts writes again"
            ]
        );
    }

    #[test]
    fn a_restart_resolves_no_alarm() {
        let mut after = status(2, Role::Follower, Some(1));
        let before = MemberStatus {
            alarms: vec!["the clock is ahead".to_owned()],
            ..after.clone()
        };
        let events = of_member(Some(&before), &after, None);
        assert_eq!(events[0].1, "n2, resolved: the clock is ahead");

        after.uptime = Duration::ZERO;
        let events = of_member(Some(&before), &after, None);
        assert_eq!(events, [(theme::WARNING, "n2 restarted".to_owned())]);
    }

    #[test]
    fn a_new_member_is_not_back() {
        let old = status(1, Role::Follower, Some(2));
        let new = MemberStatus {
            id: 4,
            ..old.clone()
        };
        let away = Some(Duration::from_secs(105));
        assert_eq!(
            of_member(Some(&old), &new, away)[0].1,
            "n1 started as a new node"
        );
        assert_eq!(of_member(None, &new, away)[0].1, "n1 is up");
        let events = of_membership(&[member(1)], &[Member { id: 4, ..member(1) }]);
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
            let events = of_membership(before, after).into_iter();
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
    }
}
