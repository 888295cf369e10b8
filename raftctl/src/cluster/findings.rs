//! Problems of the cluster, and their remedies.
//!
//! Each member reports its own problems. This file adds those that only show in the reports of all members together,
//! such as a lost majority.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use common::{
    protocol::BASE_LEVEL,
    types::{Problem, ProblemCode, Severity},
};

use super::{CatchUp, Health, Kind, MemberReport, NoReport, Survey, label, quorum, used_percent};
use crate::output::{
    shell::{option, word},
    text::{counted_as, milliseconds, rounded, size},
};

/// A disk with less free space, in percent, is a problem, unless [`DISK_ENOUGH`] is free.
const DISK_PROBLEM: u64 = 5;

/// A disk with less free space, in percent, is worth a notice.
const DISK_NOTICE: u64 = 10;

/// This much free space is enough on any disk.
const DISK_ENOUGH: u64 = 10 << 30;

/// A higher 99th percentile of log sync times slows writes down.
const SLOW_SYNC: Duration = Duration::from_millis(100);

/// The remedy for an outage while members differ. None of them can be replaced then.
const SETTLE_DISPUTE: &str = "members hold different data: start all of them. If that does not decide it, copy each data \
                              directory, and run `raftnoded recover` on the member that is right";

/// A line of `raftctl health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) problem: Problem,
    /// The member that it is about.
    pub(crate) member: Option<u64>,
    /// The reported problems that it sums up.
    pub(crate) causes: Vec<Problem>,
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Self {
        Self {
            problem,
            member: None,
            causes: Vec::new(),
        }
    }
}

impl Finding {
    fn about(seen: &MemberReport, problem: Problem) -> Self {
        Self {
            member: Some(seen.member.id),
            ..problem.into()
        }
    }

    /// Returns its own code, and those of its causes.
    pub(crate) fn codes(&self) -> impl Iterator<Item = ProblemCode> {
        self.causes
            .iter()
            .chain([&self.problem])
            .map(|problem| problem.code)
    }
}

impl Survey {
    /// Returns everything that an operator should know, outages first.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.outages().into_iter().map(Finding::from));
        for seen in &self.members {
            findings.extend(self.trouble(seen));
            findings.extend(disk(seen));
            findings.extend(memory_waits(seen));
        }
        findings.extend(self.broken_links().map(broken_link));
        let even = even_voters(self.voters);
        findings.extend(even.map(|what| Problem::new(ProblemCode::EvenVoters, what).into()));
        findings.extend(self.versions());
        findings.extend(self.upgrade().finding());
        for seen in &self.members {
            findings.extend(progress(seen));
            findings.extend(slow_sync(seen));
        }
        findings.extend(self.reported());
        // The sort is stable.
        findings.sort_by_key(|finding| Reverse(finding.problem.severity));
        findings
    }

    fn command_to_replace(&self, seen: &MemberReport) -> String {
        let name = self.reference(&seen.member);
        match self.successor_of(seen) {
            Some(new) => format!(
                "raftctl members replace {} {}",
                word(name),
                word(self.reference(&new.member))
            ),
            None => format!("raftctl members invite{}", option("replace", name)),
        }
    }

    /// Explains why there are no voters.
    fn no_cluster(&self) -> Problem {
        let outage = |message| Problem::new(ProblemCode::NoCluster, message);
        if let Some(address) = self.waits_to_be_added() {
            let remedy = format!("`raftctl -e MEMBER members add {address}` adds it to a cluster");
            outage("the node belongs to no cluster").with_remedy(remedy)
        } else if self
            .members
            .iter()
            .any(|seen| seen.health == Health::Starting)
        {
            outage("no member that responds has finished its start")
                .with_remedy("name the other members in --endpoints, if there are any")
        } else {
            outage("the cluster is not formed yet")
        }
    }

    /// Says which majority is missing: that of the current voters, or that of the next ones.
    fn missing_majority(&self) -> String {
        let (up, voters, needed) = (self.voters_up, self.voters, self.quorum());
        match self.next_voters().filter(|_| up >= needed) {
            None => format!("{up} of {voters} voters up, {needed} needed"),
            Some(next) => {
                let up = next.iter().filter(|seen| seen.is_up()).count();
                let (voters, needed) = (next.len(), quorum(next.len()));
                format!(
                    "a change of the members is in progress: {up} of {voters} new voters up, {needed} needed"
                )
            }
        }
    }

    /// Names the voters with a release that this program cannot talk to, if they are a majority. They need no other
    /// member, so they may still accept writes.
    pub(crate) fn outdated_majority(&self) -> Option<String> {
        let voters = self.membership().filter(|seen| seen.member.voter);
        let outdated = voters.filter(|seen| seen.is_incompatible());
        let names = Vec::from_iter(outdated.map(|seen| label(&seen.member)));
        (names.len() >= self.quorum()).then(|| names.join(", "))
    }

    fn outages(&self) -> Vec<Problem> {
        if self.voters == 0 {
            return vec![self.no_cluster()];
        }
        if let Some(names) = self.outdated_majority() {
            let message = format!("most voters run an old release: {names}");
            let remedy = "stop them all, and start them with the current release";
            return vec![Problem::new(ProblemCode::NoQuorum, message).with_remedy(remedy)];
        }

        let down = self.membership().filter(|seen| !seen.is_up());
        let down = Vec::from_iter(down.map(|seen| label(&seen.member))).join(", ");
        let has_dispute = self
            .membership()
            .any(|seen| self.is_in_dispute(seen.member.id));

        let mut found = Vec::new();
        if self.lacks_voters() {
            let message = self.missing_majority();
            // Not `raftnoded recover`: only an operator can know that members are lost for good.
            let remedy = format!("start {down} again, or restore the network");
            found.push(Problem::new(ProblemCode::NoQuorum, message).with_remedy(remedy));
        }

        let outage = |code, message: &str| {
            let problem = Problem::new(code, message);
            if self.voters_up < self.quorum() || self.lacks_voters() {
                // While too few voters are up, no other remedy helps.
                problem.without_remedy()
            } else if has_dispute {
                problem.with_remedy(SETTLE_DISPUTE)
            } else if code == ProblemCode::NoLeader && !down.is_empty() {
                // Those that run may be unable to elect, for example after a rollback of their disks.
                let wait = code.remedy();
                problem.with_remedy(format!("{wait}. If none comes, start {down} again"))
            } else {
                problem
            }
        };
        if let Some(since) = self.quorum_lost {
            let seconds = since.as_secs_f64();
            let message = format!("the leader has not heard from a majority for {seconds:.1} s");
            found.push(outage(ProblemCode::LeaderCutOff, &message));
        }
        if found.is_empty() && self.is_stalled() {
            let message = "no majority stores the entries of the leader";
            found.push(outage(ProblemCode::CommitStalled, message));
        }
        if self.leader.is_none() {
            found.push(outage(ProblemCode::NoLeader, "no leader"));
        }
        found
    }

    /// Returns the address of a node if only nodes without a cluster responded.
    fn waits_to_be_added(&self) -> Option<&str> {
        let mut members = self.members.iter();
        let all = members.all(|seen| seen.health == Health::Waiting);
        let first = self.members.first().filter(|_| all);
        first.map(|seen| seen.member.client_address.as_str())
    }

    /// Returns what prevents a member from working.
    fn trouble(&self, seen: &MemberReport) -> Option<Finding> {
        let name = label(&seen.member);
        let mut causes = seen.problems();
        causes.retain(|cause| cause.severity > Severity::Notice);
        let codes = || causes.iter().map(|cause| cause.code);

        // Choose the code of the finding. The first arm that matches wins.
        let code = match seen.health {
            Health::Ok => return below_base_level(seen),
            Health::Joining => return None,
            Health::Waiting if self.voters > 0 => {
                let problem = Problem::new(
                    ProblemCode::NodeWaiting,
                    format!("{name} waits to be added"),
                )
                .with_remedy(self.remedy_for_empty_node(&seen.member.client_address));
                return Some(Finding::about(seen, problem));
            }
            // No node that responded has a cluster. `no_cluster` already reports that as an outage.
            Health::Waiting if self.waits_to_be_added().is_some() => return None,
            _ if codes().any(|code| code == ProblemCode::WaitsForDisk) => ProblemCode::WaitsForDisk,
            Health::Unreachable if self.differs(seen.member.id) => ProblemCode::DataDiffers,
            Health::Unreachable => ProblemCode::MemberUnreachable,
            Health::CatchingUp => ProblemCode::MemberBehind,
            Health::Removed => ProblemCode::MemberRemoved,
            Health::ReadOnly | Health::Alarm => {
                // Prefer the cause that makes the member reject writes.
                let full = codes().find(|code| code.rejects_writes());
                full.or(codes().next()).unwrap_or(ProblemCode::Other)
            }
            Health::Starting
            | Health::Electing
            | Health::Forming
            | Health::Waiting
            | Health::Stopping => ProblemCode::MemberNotReady,
        };

        // The message has the name and the health, and then the details in parentheses.
        let mut details = Vec::from_iter(seen.is_spare.then(|| "a spare".to_owned()));
        details.push(seen.detail());
        if matches!(seen.health, Health::CatchingUp | Health::Unreachable) {
            details.extend(behind(seen));
        }
        details.retain(|detail| !detail.is_empty());
        let mut what = format!("{name} {}", seen.health.words());
        if !details.is_empty() {
            what.push_str(&format!(" ({})", details.join(", ")));
        }

        let mut problem = Problem::new(code, what);
        problem.remedy = self.remedy(seen, code);
        Some(Finding {
            causes,
            ..Finding::about(seen, problem)
        })
    }

    /// Returns what to do with a node that waits to be added. At the address of a member, it must not be added beside
    /// that member.
    fn remedy_for_empty_node(&self, address: &str) -> String {
        let mut members = self.membership();
        let Some(owner) = members.find(|seen| seen.member.client_address == address) else {
            return format!("`raftctl members add {address}` adds it");
        };

        let (name, replace) = (label(&owner.member), self.command_to_replace(owner));
        format!(
            "it is empty, and has the address of the member {name}: stop it, and start {name} with its data \
             directory; if that is lost, `{replace}` while a majority is up"
        )
    }

    /// Returns the remedy for the trouble of a member, in view of the whole cluster.
    fn remedy(&self, seen: &MemberReport, code: ProblemCode) -> Option<String> {
        let replace = self.command_to_replace(seen);
        match code {
            ProblemCode::DataDiffers => Some(format!(
                "keep its data directory, which may have writes that the others lack, and replace it: `{replace}`"
            )),
            // Without a quorum or a leader, no member can be replaced.
            ProblemCode::MemberUnreachable if !self.has_quorum() || self.leader.is_none() => None,
            // The member that it was to replace has returned, so the cluster needs no other.
            ProblemCode::MemberUnreachable
                if self.original_of(seen).is_some_and(MemberReport::is_up) =>
            {
                let id = seen.member.id;
                Some(format!(
                    "start it again to complete the replacement, or cancel that: `raftctl members remove id:{id}`"
                ))
            }
            ProblemCode::MemberUnreachable if matches!(seen.answer, Err(NoReport::Stranger)) => {
                Some(format!(
                    "stop that node, and start the member with its data; if the data is lost, `{replace}`"
                ))
            }
            ProblemCode::MemberUnreachable if seen.is_incompatible() => {
                Some("install the current release there, and restart it".to_owned())
            }
            ProblemCode::MemberUnreachable => {
                let takeover = self
                    .coming_takeover(seen)
                    .map(|what| format!(", or {what}"));
                let takeover = takeover.unwrap_or_default();
                Some(format!(
                    "start it again{takeover}; if it is permanently lost, `{replace}`"
                ))
            }
            // It cannot reach the deletes in the log, so it needs a snapshot without the values.
            _ if lacks_memory_to_catch_up(seen) => Some(
                "give it more memory; or delete keys, erase their history with \
                 `raftctl history purge NS --all`, and run `raftctl snapshot trigger`"
                    .to_owned(),
            ),
            // The message quotes the alarms, which have their own advice.
            _ if seen.health == Health::Alarm || code == ProblemCode::MemberNotReady => None,
            _ => Some(code.remedy().to_owned()),
        }
    }

    fn versions(&self) -> Option<Finding> {
        let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for seen in &self.members {
            if let Some(status) = seen.status() {
                let members = versions.entry(&status.version).or_default();
                members.push(label(&seen.member));
            }
        }
        let groups = versions.iter();
        let groups = groups.map(|(version, names)| format!("{version} ({})", names.join(", ")));
        let groups: Vec<String> = groups.collect();
        let what = format!("versions differ: {}", groups.join(", "));
        (groups.len() > 1).then(|| Problem::new(ProblemCode::VersionsDiffer, what).into())
    }

    /// Returns the progress of the members that do not vote yet.
    pub(crate) fn joins(&self) -> Vec<Finding> {
        self.joining().filter_map(progress).collect()
    }

    /// Returns the notices of all members. If there is a leader, it alone speaks for the shared data.
    pub(crate) fn reported(&self) -> Vec<Finding> {
        let leader = self.leader_status();
        let mut notices = Vec::new();
        for seen in &self.members {
            let speaks_for_all = leader.is_none() || seen.status() == leader;
            notices.extend(
                seen.problems()
                    .into_iter()
                    .filter(|it| speaks_for_all || !concerns_shared_data(it.code)),
            );
        }
        notices.retain(|problem| problem.severity == Severity::Notice);
        notices.sort_unstable_by(|a, b| a.message.cmp(&b.message));
        notices.dedup();
        let notice = |cause: Problem| {
            let mut problem = cause.clone().without_remedy();
            problem.message = cause.sentence();
            Finding {
                causes: vec![cause],
                ..problem.into()
            }
        };
        notices.into_iter().map(notice).collect()
    }
}

/// Returns whether all members report a notice, each with its own figures. One without a code may be of that kind.
fn concerns_shared_data(code: ProblemCode) -> bool {
    matches!(
        code,
        ProblemCode::QuotaNearLimit
            | ProblemCode::HistoryCut
            | ProblemCode::HistoryNearLimit
            | ProblemCode::Other
    )
}

/// Returns why an even number of voters is not useful.
pub(super) fn even_voters(voters: usize) -> Option<String> {
    match voters {
        2 => Some("two voters tolerate no failure".to_owned()),
        _ if voters == 0 || !voters.is_multiple_of(2) => None,
        _ => Some(format!(
            "{voters} voters tolerate no more failures than {}",
            voters - 1
        )),
    }
}

/// Returns how far a member is behind: `913 entries and 9s behind`.
fn behind(seen: &MemberReport) -> Option<String> {
    let entries = seen.entries_behind.filter(|entries| *entries > 0)?;
    let entries = counted_as(entries, "entry", "entries");
    let time = seen.time_behind.filter(|time| !time.is_zero());
    let time = time.map_or_else(String::new, |time| format!(" and {}", rounded(time)));
    Some(format!("{entries}{time} behind"))
}

fn lacks_memory_to_catch_up(seen: &MemberReport) -> bool {
    let has_stopped = seen.health == Health::ReadOnly || !seen.keeps_up;
    let is_memory = |problem: &Problem| {
        matches!(
            problem.code,
            ProblemCode::MemoryLow | ProblemCode::MemoryFull | ProblemCode::SnapshotTooLarge
        )
    };
    has_stopped && behind(seen).is_some() && seen.problems().iter().any(is_memory)
}

/// Reports a member that follows a leader, but serves no data at the feature level of its cluster.
fn below_base_level(seen: &MemberReport) -> Option<Finding> {
    let details = seen.details.as_ref()?;
    let what = format!("{} {}", label(&seen.member), details.unfit.as_ref()?);

    // The member's reason has its own advice.
    let problem = Problem::new(ProblemCode::MemberNotReady, what).without_remedy();
    (details.level < BASE_LEVEL).then(|| Finding::about(seen, problem))
}

fn disk(seen: &MemberReport) -> Option<Finding> {
    let status = seen.status()?;
    let disk = status.disk.filter(|disk| disk.total > 0)?;
    let free = u128::from(disk.free) * 100 / u128::from(disk.total);
    if status.read_only.is_some() || disk.free >= DISK_ENOUGH || free >= DISK_NOTICE.into() {
        return None;
    }
    let code = if free < DISK_PROBLEM.into() {
        ProblemCode::FileSystemNearlyFull
    } else {
        ProblemCode::FileSystemFilling
    };
    let (name, used, free) = (label(&seen.member), used_percent(disk), size(disk.free));
    let what = format!("{name}: disk {used} % full, {free} free");
    Some(Finding::about(seen, Problem::new(code, what)))
}

fn broken_link((from, to, address): (&MemberReport, &MemberReport, &str)) -> Finding {
    let (name, other) = (label(&from.member), label(&to.member));
    let what = format!("{name} cannot connect to {other} at {address}");
    Finding::about(from, Problem::new(ProblemCode::LinkBroken, what))
}

fn memory_waits(seen: &MemberReport) -> Option<Finding> {
    let waiting = seen.details.as_ref()?.waiting_for_memory;
    let requests = counted_as(waiting, "request waits", "requests wait");
    let what = format!("{}: {requests} for memory", label(&seen.member));
    (waiting > 0).then(|| Finding::about(seen, Problem::new(ProblemCode::RequestsWait, what)))
}

/// Returns the progress of a member that joins or receives a snapshot.
fn progress(seen: &MemberReport) -> Option<Finding> {
    let joins = seen.health == Health::Joining && Kind::of(&seen.member) == Kind::Joining;
    let progress = match seen.catch_up {
        Some(CatchUp::Snapshot { bytes, total }) => {
            let of = total.map_or_else(String::new, |total| format!(" of {}", size(total)));
            format!("receives a snapshot, {}{of}", size(bytes))
        }
        Some(CatchUp::Entries { .. }) if joins => match seen.time_behind.and(behind(seen)) {
            Some(behind) => format!("receives the log, {behind}"),
            None => "receives the log".to_owned(),
        },
        _ if joins => "has not caught up yet".to_owned(),
        _ => return None,
    };
    let percent = seen.catch_up.and_then(CatchUp::percent);
    let percent = percent.map_or_else(String::new, |percent| format!(" ({percent} %)"));
    let what = format!("{} {progress}{percent}", label(&seen.member));
    let mut problem = Problem::new(ProblemCode::MemberReceiving, what);
    problem.remedy = joins.then(|| "it becomes a voter once it has caught up".to_owned());
    Some(Finding::about(seen, problem))
}

fn slow_sync(seen: &MemberReport) -> Option<Finding> {
    let latency = seen.status()?.fsync_p99;
    let (name, time) = (label(&seen.member), milliseconds(latency));
    let what = format!("{name}: the 99th percentile of log sync times is {time}");
    (latency >= SLOW_SYNC).then(|| Finding::about(seen, Problem::new(ProblemCode::SlowSync, what)))
}
