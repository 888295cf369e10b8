//! Problems of the cluster, and their remedies.
//!
//! - An *outage*: writes fail, because there is no leader or no majority.
//! - A *problem*: the cluster works, but somebody should do something. A member does not respond, is
//!   far behind, reports an alarm, rejects writes, has clients that wait for memory, cannot connect
//!   to another one, or its disk is nearly full.
//! - A *notice*: all is well, but may not stay so. A member joins, versions differ, log syncs are
//!   slow, quotas fill up.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use super::{CatchUp, Health, Kind, MemberReport, Survey, label, used_percent};
use crate::output::{
    read_only_advice,
    shell::option,
    text::{counted_as, milliseconds, rounded, size},
};

pub(super) const NO_LEADER: &str = "no leader";

/// A disk with less free space, in percent, is a problem, unless [`DISK_ENOUGH`] is free.
const DISK_PROBLEM: u64 = 5;

/// A disk with less free space, in percent, is worth a notice.
const DISK_NOTICE: u64 = 10;

/// This much free space is enough on any disk.
const DISK_ENOUGH: u64 = 10 << 30;

/// A higher 99th percentile of log sync times slows writes down.
const SLOW_SYNC: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Weight {
    Notice,
    Problem,
    Outage,
}

/// Something that an operator should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) weight: Weight,
    /// The member that it is about.
    pub(crate) member: Option<u64>,
    pub(crate) what: String,
    /// The remedy, with the command to type if there is one.
    pub(crate) help: Option<String>,
}

impl Finding {
    pub(crate) fn new(weight: Weight, what: impl Into<String>, help: impl Into<String>) -> Self {
        let help = Some(help.into()).filter(|help| !help.is_empty());
        Self {
            weight,
            member: None,
            what: what.into(),
            help,
        }
    }

    fn about(mut self, seen: &MemberReport) -> Self {
        self.member = Some(seen.member.id);
        self
    }
}

impl Survey {
    /// Returns everything that an operator should know, outages first.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.outages();
        for seen in &self.members {
            findings.extend(self.trouble(seen));
            findings.extend(disk(seen));
            findings.extend(memory_waits(seen));
        }
        findings.extend(self.broken_links().map(broken_link));
        let help = "`raftctl members invite` adds another one".to_owned();
        let even = even_voters(self.voters);
        findings.extend(even.map(|what| Finding::new(Weight::Notice, what, help)));
        findings.extend(self.versions());
        findings.extend(self.upgrade().finding());
        for seen in &self.members {
            findings.extend(progress(seen));
            findings.extend(slow_sync(seen));
        }
        findings.extend(self.reported());
        // The sort is stable.
        findings.sort_by_key(|finding| Reverse(finding.weight));
        findings
    }

    fn command_to_replace(&self, seen: &MemberReport) -> String {
        let name = self.reference(&seen.member);
        format!("raftctl members invite{}", option("replace", name))
    }

    fn outages(&self) -> Vec<Finding> {
        let outage = |what: String, help: String| Finding::new(Weight::Outage, what, help);
        let mut found = Vec::new();
        if self.voters == 0 {
            found.push(match self.waits_to_be_added() {
                Some(address) => outage(
                    "the node belongs to no cluster".to_owned(),
                    format!("`raftctl -e MEMBER members add {address}` adds it to a cluster"),
                ),
                None if self
                    .members
                    .iter()
                    .any(|seen| seen.health == Health::Starting) =>
                {
                    outage(
                        "no member that responds has finished its start".to_owned(),
                        "name the other members in --endpoints, if there are any".to_owned(),
                    )
                }
                None => outage(
                    "the cluster is not formed yet".to_owned(),
                    "start the other nodes of --peers".to_owned(),
                ),
            });
            return found;
        }
        if self.lacks_voters() {
            let down = self.membership().filter(|seen| !seen.is_up());
            let down: Vec<&str> = down.map(|seen| label(&seen.member)).collect();
            let (up, voters, quorum) = (self.voters_up, self.voters, self.quorum());
            // Not `raftnoded recover`: only an operator can know that members are lost for good.
            found.push(outage(
                format!("{up} of {voters} voters up, {quorum} needed"),
                format!("start {} again, or restore the network", down.join(", ")),
            ));
        }
        let helps = |help: &str| match self.voters_up >= self.quorum() {
            true => help.to_owned(),
            false => String::new(),
        };
        if let Some(since) = self.quorum_lost {
            let seconds = since.as_secs_f64();
            found.push(outage(
                format!("the leader has not heard from a majority for {seconds:.1} s"),
                helps("check the network between the members"),
            ));
        }
        if found.is_empty() && self.is_stalled() {
            found.push(outage(
                "no majority stores the entries of the leader".to_owned(),
                "check the disks of the members that are behind".to_owned(),
            ));
        }
        if self.leader.is_none() {
            found.push(outage(
                NO_LEADER.to_owned(),
                helps("wait for the election: `raftctl status --watch`"),
            ));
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
        let help = match seen.health {
            Health::Ok | Health::Joining => return None,
            Health::Waiting if self.voters > 0 => {
                let address = &seen.member.client_address;
                let help = format!("`raftctl members add {address}` adds it");
                let what = format!("{name} waits to be added");
                return Some(Finding::new(Weight::Notice, what, help).about(seen));
            }
            Health::Waiting if self.waits_to_be_added().is_some() => return None,
            Health::Starting | Health::Unreachable
                if seen.detail().contains("waits for disk space") =>
            {
                "free some space on its disk; it then continues by itself".to_owned()
            }
            Health::Unreachable if self.differs(seen.member.id) => format!(
                "keep its data directory, which may have writes that the others lack, and replace it: `{}`",
                self.command_to_replace(seen)
            ),
            // Without a quorum, no member can be replaced.
            Health::Unreachable if self.has_quorum() => format!(
                "start it again; if it is permanently lost, `{}`",
                self.command_to_replace(seen)
            ),
            // It cannot reach the deletes in the log, so it needs a snapshot without the values.
            _ if lacks_memory_to_catch_up(seen) => {
                "give it more memory; or delete keys, erase their history with \
                 `raftctl history purge NS --all`, and run `raftctl snapshot trigger`"
                    .to_owned()
            }
            Health::ReadOnly => read_only_advice(&seen.detail()).to_owned(),
            Health::CatchingUp => "`raftctl status --watch` shows the progress".to_owned(),
            Health::Removed => "stop its process".to_owned(),
            _ => String::new(),
        };
        let mut details = vec![seen.detail()];
        if matches!(seen.health, Health::CatchingUp | Health::Unreachable) {
            details.extend(behind(seen));
        }
        details.retain(|detail| !detail.is_empty());
        let mut what = format!("{name} {}", seen.health.words());
        if !details.is_empty() {
            what.push_str(&format!(" ({})", details.join(", ")));
        }
        Some(Finding::new(Weight::Problem, what, help).about(seen))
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
        let help = "upgrade all members to the same release";
        (groups.len() > 1).then(|| Finding::new(Weight::Notice, what, help))
    }

    /// Returns the notices of the leader or, without one, of all members.
    pub(crate) fn reported(&self) -> Vec<Finding> {
        let mut notices: Vec<&String> = match self.leader_status() {
            Some(leader) => leader.notices.iter().collect(),
            None => {
                let reports = self.members.iter().filter_map(MemberReport::status);
                reports.flat_map(|status| &status.notices).collect()
            }
        };
        notices.sort_unstable();
        notices.dedup();
        let notice = |what: &String| Finding::new(Weight::Notice, what, "");
        notices.into_iter().map(notice).collect()
    }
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
    has_stopped && behind(seen).is_some() && seen.detail().contains("--max-memory")
}

fn disk(seen: &MemberReport) -> Option<Finding> {
    let status = seen.status()?;
    let disk = status.disk.filter(|disk| disk.total > 0)?;
    let free = u128::from(disk.free) * 100 / u128::from(disk.total);
    if status.read_only.is_some() || disk.free >= DISK_ENOUGH || free >= DISK_NOTICE.into() {
        return None;
    }
    let is_problem = free < DISK_PROBLEM.into();
    let weight = if is_problem {
        Weight::Problem
    } else {
        Weight::Notice
    };
    let (name, used, free) = (label(&seen.member), used_percent(disk), size(disk.free));
    let what = format!("{name}: disk {used} % full, {free} free");
    let help = "free disk space; a member with a full disk accepts no writes";
    Some(Finding::new(weight, what, help).about(seen))
}

fn broken_link((from, to, address): (&MemberReport, &MemberReport, &str)) -> Finding {
    let (name, other) = (label(&from.member), label(&to.member));
    let what = format!("{name} cannot connect to {other} at {address}");
    let help = "check the firewall and the network; a change of the leader needs this link, so stop no member";
    Finding::new(Weight::Problem, what, help).about(from)
}

fn memory_waits(seen: &MemberReport) -> Option<Finding> {
    let waiting = seen.details.as_ref()?.waiting_for_memory;
    let requests = counted_as(waiting, "request waits", "requests wait");
    let what = format!("{}: {requests} for memory", label(&seen.member));
    let help =
        "look for slow or flooding clients with `raftctl clients`, or give the member more memory";
    (waiting > 0).then(|| Finding::new(Weight::Problem, what, help).about(seen))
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
    let help = if joins {
        "it becomes a voter once it has caught up"
    } else {
        ""
    };
    Some(Finding::new(Weight::Notice, what, help).about(seen))
}

fn slow_sync(seen: &MemberReport) -> Option<Finding> {
    let latency = seen.status()?.fsync_p99;
    let (name, time) = (label(&seen.member), milliseconds(latency));
    let what = format!("{name}: the 99th percentile of log sync times is {time}");
    let help = "check whether its disk is slow or overloaded";
    (latency >= SLOW_SYNC).then(|| Finding::new(Weight::Notice, what, help).about(seen))
}
