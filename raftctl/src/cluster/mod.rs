//! The state of the cluster, combined from what its members report.
//!
//! [`ask()`] asks all members in parallel, each with its own deadline: first the endpoints, then every
//! member that another one names. So a member that is down delays the others by no more than that
//! deadline, and no leader is needed.
//!
//! A client may reach only some of the members, for example through an SSH tunnel. It then reaches
//! the others through one of these. If that fails, too, the members still know better than the
//! client: as long as the leader hears from a majority, there is no outage.
//!
//! Members report at slightly different times and may disagree, after a partition even about the
//! leader. The membership comes from the member with the highest term and, within it, the highest
//! applied index. The lag of a member is the distance to the highest commit index that any of them
//! reports.
//!
//! Nodes of several clusters may respond, for example if a stray node has taken the address of a member. A single survey
//! shows the cluster of most replies. A series of surveys ([`ask_after`]) shows the earliest of its clusters that still
//! responds. So it leaves a cluster only while none of its members responds, and returns as soon as one does.

mod ask;
pub(crate) mod effect;
mod findings;
mod record;
pub(crate) mod schedule;
mod spares;
mod upgrade;

use std::time::Duration;

use common::{
    Error,
    client::Route,
    types::{
        Disk, Lag, Member, MemberDetails, MemberStatus, NamespaceInfo, Problem, ProblemCode, Role,
        Severity,
    },
};
use strum::IntoStaticStr;

use crate::output::{
    Exit, Failure, command, hint,
    text::{counted, counted_as, size},
};
pub(crate) use ask::{
    DISTANT_TIMEOUT, MEMBER_TIMEOUT, NoReport, Reply, allowance, ask, ask_after, assemble_after,
    chosen_cluster, peer_address,
};
use effect::Counts;
pub(crate) use findings::Finding;
pub(crate) use upgrade::NextStep;

/// If the leader heard from a majority within this time, a majority is up, even if it does not
/// respond to this client. Several heartbeat intervals.
const IN_CONTACT: Duration = Duration::from_secs(1);

/// The others notice within this time that a member has started.
const LINK_CHECK: Duration = Duration::from_secs(5);

/// The health of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Health {
    Ok,
    /// It becomes a voter once it has caught up.
    Joining,
    /// It is too far behind the leader.
    CatchingUp,
    /// It reads its data and does not accept requests yet.
    Starting,
    /// It follows no leader.
    Electing,
    /// It waits for the other members to form the cluster.
    Forming,
    /// It belongs to no cluster and waits to be added to one.
    Waiting,
    /// It was removed from the cluster and still runs.
    Removed,
    Stopping,
    /// It rejects writes, because a disk or the memory is full.
    ReadOnly,
    /// It reports a problem.
    Alarm,
    Unreachable,
}

impl Health {
    /// Returns the name in snake_case.
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the name as people write it.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::CatchingUp => "catching up",
            Self::ReadOnly => "read-only",
            other => other.as_str(),
        }
    }
}

/// The intended role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Kind {
    Voter,
    Learner,
    /// A learner that takes the vote of a voter that stays away.
    Spare,
    /// A learner that becomes a voter once it has caught up.
    Joining,
}

impl Kind {
    /// Returns what the entry of a member says. It does not tell a spare from a learner; [`MemberReport::kind`] does.
    pub(crate) fn of(member: &Member) -> Self {
        match member {
            member if member.voter => Self::Voter,
            member if member.stays_learner => Self::Learner,
            _ => Self::Joining,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The progress of a member that has not caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatchUp {
    /// It receives a snapshot: the bytes so far, and the size if it is known.
    Snapshot { bytes: u64, total: Option<u64> },
    /// It receives the log: its last index, and that of the leader.
    Entries { matched: u64, of: u64 },
}

impl CatchUp {
    /// Returns the progress, from 0 to 99.
    pub(crate) fn percent(self) -> Option<u64> {
        let (done, all) = match self {
            Self::Snapshot { bytes, total } => (bytes, total?),
            Self::Entries { matched, of } => (matched, of),
        };
        let percent = u128::from(done) * 100 / u128::from(all.max(1));
        Some(u64::try_from(percent).unwrap_or(99).min(99))
    }
}

/// A member: its entry in the membership, its own report, and what the leader knows about it.
#[derive(Clone, Debug)]
pub(crate) struct MemberReport {
    pub(crate) member: Member,
    /// Its report, or why there is none.
    pub(crate) answer: Result<MemberStatus, NoReport>,
    /// The rest of its report, if it has responded.
    pub(crate) details: Option<MemberDetails>,
    /// The number of entries that it has not applied or, if it does not respond, that it lacks.
    pub(crate) entries_behind: Option<u64>,
    /// How long the leader has had an entry that the member lacks.
    pub(crate) time_behind: Option<Duration>,
    /// Whether it stores entries in time, as far as the leader knows.
    pub(crate) keeps_up: bool,
    /// The time since the member and the leader last heard from each other.
    pub(crate) last_contact: Option<Duration>,
    /// Its progress, if it has not caught up.
    pub(crate) catch_up: Option<CatchUp>,
    pub(crate) health: Health,
    pub(crate) is_spare: bool,
}

impl MemberReport {
    pub(crate) fn kind(&self) -> Kind {
        match Kind::of(&self.member) {
            Kind::Learner if self.is_spare => Kind::Spare,
            other => other,
        }
    }

    /// Returns the role that the member reports. A spare reports that of a learner.
    pub(crate) fn role(&self) -> Option<&'static str> {
        Some(match self.status()?.role {
            Role::Learner if self.is_spare => Kind::Spare.as_str(),
            other => other.as_str(),
        })
    }

    /// Returns the problems that the member reports.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        match (&self.answer, &self.details) {
            (Ok(_), Some(details)) => details.problems.clone(),
            // A secured member cannot check a token before it has started, so it refuses the connection.
            (Err(reason), _)
                if reason
                    .to_string()
                    .contains(&ProblemCode::WaitsForDisk.tag()) =>
            {
                vec![Problem::new(ProblemCode::WaitsForDisk, reason.to_string())]
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether the member runs, but has a release that this program cannot talk to.
    pub(crate) fn is_incompatible(&self) -> bool {
        matches!(
            self.answer,
            Err(NoReport::Failed(Error::Incompatible { .. }))
        )
    }

    /// Explains the health; empty if its name says everything.
    pub(crate) fn detail(&self) -> String {
        match &self.answer {
            Err(reason) => reason.to_string(),
            Ok(status) => match (&status.read_only, self.health) {
                (Some(reason), Health::ReadOnly) => {
                    let is_other = |problem: &Problem| {
                        problem.severity > Severity::Notice && !problem.code.rejects_writes()
                    };
                    let others = self.problems().into_iter().filter(is_other);
                    others.fold(reason.clone(), |all, other| {
                        format!("{all}; {}", other.sentence())
                    })
                }
                (_, Health::Removed) => "it is no longer a member".to_owned(),
                (_, Health::Waiting) => "it belongs to no cluster".to_owned(),
                _ => status.alarms.join("; "),
            },
        }
    }

    pub(crate) fn status(&self) -> Option<&MemberStatus> {
        self.answer.as_ref().ok()
    }

    /// Whether the member can vote.
    pub(crate) fn is_up(&self) -> bool {
        use Health::*;
        !matches!(
            self.health,
            Unreachable | Forming | Starting | Stopping | Waiting | Removed
        )
    }

    /// Whether the member can be relied on to acknowledge a write: it is up, keeps up with the leader, has room, and
    /// could restart.
    /// Only such voters count for the failures that the cluster tolerates.
    pub(crate) fn can_acknowledge(&self) -> bool {
        let has_room = self.status().is_some_and(|it| it.read_only.is_none());
        let mut problems = self.details.iter().flat_map(|details| &details.problems);
        let can_restart = !problems.any(|problem| problem.code.prevents_restart());
        self.is_up() && self.keeps_up && has_room && can_restart
    }

    /// Returns the memory that the member uses and its limit, as far as they are known.
    pub(crate) fn memory(&self) -> (Option<u64>, Option<u64>) {
        let details = self.details.as_ref();
        let known = |bytes: Option<u64>| bytes.filter(|bytes| *bytes > 0);
        (
            known(details.map(|it| it.memory_bytes)),
            known(details.map(|it| it.max_memory_bytes)),
        )
    }

    /// Returns how much of `--max-memory` the member uses, in percent, rounded up.
    pub(crate) fn memory_percent(&self) -> Option<u64> {
        let (used, max) = self.memory();
        let percent = (u128::from(used.unwrap_or(0)) * 100).div_ceil(max?.into());
        Some(u64::try_from(percent).unwrap_or(u64::MAX))
    }

    /// Whether the member reports that it leads.
    pub(crate) fn leads(&self) -> bool {
        self.status()
            .is_some_and(|status| status.role == Role::Leader)
    }
}

/// Returns how full a disk is, in percent, rounded up.
pub(crate) fn used_percent(disk: Disk) -> u64 {
    let used = u128::from(disk.total.saturating_sub(disk.free));
    let percent = (used * 100).div_ceil(u128::from(disk.total.max(1)));
    u64::try_from(percent).unwrap_or(100)
}

/// Says that a cache has evicted keys during a large write.
pub(crate) fn evictions(namespace: &str, count: u64) -> String {
    format!(
        "namespace {namespace:?} is a full cache, and has evicted {} during this command",
        counted(count, "key")
    )
}

/// Returns what a change of settings removes, such as "evicts 2 keys with 9 B", if it removes anything.
pub(crate) fn losses(preview: &common::protocol::SettingsPreview) -> Option<String> {
    let (lost, mut effects) = (preview.losses, Vec::new());
    let about = if lost.is_estimate { "about " } else { "" };
    if lost.evicts_keys > 0 {
        let (keys, bytes) = (counted(lost.evicts_keys, "key"), size(lost.evicts_bytes));
        let how = if preview.after.history.is_none() {
            "permanently "
        } else {
            ""
        };
        effects.push(format!("{how}evicts {about}{keys} with {bytes}"));
    }
    if lost.erases_history_bytes > 0 {
        effects.push(format!(
            "erases {about}{} of history",
            size(lost.erases_history_bytes)
        ));
    }
    (!effects.is_empty()).then(|| effects.join(" and "))
}

/// Returns how much of the quota that is nearest to its limit is used, in percent, and its unit.
pub(crate) fn quota(info: &NamespaceInfo) -> Option<(u64, &'static str)> {
    let percent = |used: u64, limit: Option<u64>| {
        let percent = match limit? {
            0 => 100,
            limit => u128::from(used) * 100 / u128::from(limit),
        };
        Some(u64::try_from(percent).unwrap_or(999).min(999))
    };
    let keys = percent(info.keys, info.settings.max_keys).map(|it| (it, "keys"));
    let bytes = percent(info.bytes, info.settings.max_bytes).map(|it| (it, "bytes"));
    keys.max(bytes)
}

/// A cluster that a series of surveys has shown.
#[derive(Clone, Debug)]
struct KnownCluster {
    id: String,
    /// The client addresses of its members, as last reported.
    addresses: Vec<String>,
}

/// The state of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Survey {
    /// Empty until the cluster is formed.
    pub(crate) cluster_id: String,
    pub(crate) term: u64,
    pub(crate) leader: Option<Member>,
    /// The highest commit index that a member reports.
    pub(crate) commit: u64,
    pub(crate) voters: usize,
    /// The number of voters that responded.
    pub(crate) voters_up: usize,
    /// All members by id, and nodes at the endpoints that are no members.
    pub(crate) members: Vec<MemberReport>,
    /// Notes about the endpoints.
    pub(crate) remarks: Vec<String>,
    /// The addresses at which a second cluster with the same id has responded.
    pub(crate) rivals: Vec<String>,
    /// Whether new members need a token.
    pub(crate) is_closed: bool,
    /// The clusters of this series of surveys, the earliest first. Each one has replaced the one before it.
    known: Vec<KnownCluster>,
    /// The address of a member that relays connections to the others.
    relay: Option<String>,
    /// See [`allowance`].
    allowance: Duration,
    /// The time since the leader heard from a majority or, if the leader did not respond, since
    /// another member heard from it.
    in_contact: Option<Duration>,
    /// How long the leader has not heard from a majority, if that is too long.
    quorum_lost: Option<Duration>,
}

impl Survey {
    /// Returns the ids of the tokens that no longer work since a restore. Only the restored member knows them.
    pub(crate) fn dead_tokens(&self) -> Vec<String> {
        let details = self.members.iter().filter_map(|it| it.details.as_ref());
        details.flat_map(|it| it.dead_tokens.clone()).collect()
    }

    /// Whether a majority has found that a member holds other data.
    pub(crate) fn differs(&self, id: u64) -> bool {
        let mut details = self.members.iter().filter_map(|it| it.details.as_ref());
        details.any(|it| it.differing.contains(&id))
    }

    /// Whether a member differs from others, while no majority tells which is right.
    pub(crate) fn is_in_dispute(&self, id: u64) -> bool {
        let mut details = self.members.iter().filter_map(|it| it.details.as_ref());
        details.any(|it| it.disputing.contains(&id))
    }

    /// Returns the number of voters that a decision needs; 0 if there are no voters yet.
    pub(crate) fn quorum(&self) -> usize {
        quorum(self.voters)
    }

    /// Whether a majority of the voters is up, the leader hears from it, and it stores entries.
    pub(crate) fn has_quorum(&self) -> bool {
        self.voters > 0 && !self.lacks_voters() && self.quorum_lost.is_none() && !self.is_stalled()
    }

    /// Whether the leader cannot commit an entry, because too many voters have long lacked it.
    fn is_stalled(&self) -> bool {
        let Some(leader) = self.leader_status().filter(|it| it.commit < it.last_log) else {
            return false;
        };
        let is_stuck = |lag: &&Lag| {
            let Some(seen) = self.member(lag.id).filter(|seen| seen.member.voter) else {
                return false;
            };

            // To a new leader, a voter lacks all entries until its first reply. That reply comes soon, unless the voter is
            // down or refuses the log.
            let is_known = lag.matched.is_some() || !seen.is_up() || self.is_in_dispute(lag.id);
            is_known && lag.beyond(self.allowance).behind > Lag::MAX_BEHIND
        };
        leader.lags.iter().filter(is_stuck).count() + self.quorum() > self.voters
    }

    /// Whether too few voters are up: few responded, and the members do not know better.
    fn lacks_voters(&self) -> bool {
        let in_contact = self
            .in_contact
            .is_some_and(|since| since < IN_CONTACT + self.allowance);
        let lacks_next = self.next_voters().is_some_and(|next| lacks_majority(&next));
        let is_short = self.voters_up < self.quorum() || lacks_next;
        is_short && !(in_contact && self.leader.is_some())
    }

    /// Returns the voters after the change in progress, if there is one. The cluster needs a majority of them, too.
    fn next_voters(&self) -> Option<Vec<&MemberReport>> {
        // The leader knows best. Without one, the member with the most would win the election.
        let rank = |seen: &&MemberReport| {
            let status = seen.status();
            (seen.leads(), status.map(|own| (own.term, own.last_log)))
        };
        let best = self.membership().max_by_key(rank)?;

        let ids = &best.details.as_ref()?.next_voters;
        let next = Vec::from_iter(ids.iter().filter_map(|id| self.member(*id)));
        (!next.is_empty()).then_some(next)
    }

    /// Returns the members that are to vote, and do not yet.
    pub(crate) fn joining(&self) -> impl Iterator<Item = &MemberReport> {
        self.membership()
            .filter(|seen| Kind::of(&seen.member) == Kind::Joining)
    }

    /// Returns how to reach a member from here.
    pub(crate) fn route_to(&self, member: &Member) -> Route {
        match &self.relay {
            Some(relay) => Route::relayed(&member.client_address, relay, member.id),
            None => Route::from(&member.client_address),
        }
    }

    /// Returns what to type for a member in a command: its name, or `id:2` if that is ambiguous.
    pub(crate) fn reference(&self, member: &Member) -> String {
        let mut others = self.membership().map(|seen| &seen.member);
        let taken = others.any(|other| other.id != member.id && other.name == member.name);
        if taken || member.name.is_empty() || member.name.starts_with('-') {
            format!("id:{}", member.id)
        } else {
            member.name.clone()
        }
    }

    /// Finds a member by its name, or by its id in the form `id:2`.
    ///
    /// A plain number is an id, too, unless names of members are numbers: `remove 2` must never hit
    /// another member than the user means.
    ///
    /// # Errors
    /// [`Exit::NOT_FOUND`] if there is none, [`Exit::USAGE`] if there are several.
    pub(crate) fn find(&self, wanted: &str) -> Result<&MemberReport, Failure> {
        let list = |members: &[&MemberReport]| {
            let names = members.iter().map(|seen| &seen.member);
            let names = names.map(|member| format!("{} (id:{})", label(member), member.id));
            names.collect::<Vec<_>>().join(", ")
        };
        let all: Vec<&MemberReport> = self.membership().collect();
        let is_number = |seen: &&MemberReport| seen.member.name.parse::<u64>().is_ok();
        let id = match wanted.strip_prefix("id:") {
            Some(id) => id.parse().ok(),
            None if all.iter().any(is_number) => None,
            None => wanted.parse().ok(),
        };
        let named = all
            .iter()
            .copied()
            .filter(|seen| seen.member.name == wanted);
        match named.collect::<Vec<_>>()[..] {
            [one] => Ok(one),
            [] => id.and_then(|id| self.member(id)).ok_or_else(|| {
                let message = format!("there is no member {wanted:?}");
                Failure::new(Exit::NOT_FOUND, "member_not_found", message)
                    .with_hint(format!("the members are {}", list(&all)))
            }),
            ref several => Err(Failure::usage(
                format!("several members are named {wanted:?}"),
                format!("use an id: {}", list(several)),
            )),
        }
    }

    /// Returns the member that a replacement without a vote stands for.
    pub(crate) fn original_of(&self, attempt: &MemberReport) -> Option<&MemberReport> {
        let id = attempt.member.replaces.filter(|_| !attempt.member.voter)?;
        self.member(id)
    }

    /// Finds a member that is to be replaced. An earlier replacement may have the same name, and then stands for it.
    ///
    /// # Errors
    /// Those of [`find`](Self::find).
    pub(crate) fn find_replaced(&self, wanted: &str) -> Result<&MemberReport, Failure> {
        let attempts = self.membership().filter(|seen| seen.member.name == wanted);
        let mut originals = attempts.filter_map(|seen| self.original_of(seen));
        match originals.find(|original| original.member.name == wanted) {
            Some(original) => Ok(original),
            None => self.find(wanted),
        }
    }

    /// Returns the number of voters, and how many of them can acknowledge a write.
    pub(crate) fn counts(&self) -> Counts {
        let able = |seen: &&MemberReport| seen.member.voter && seen.can_acknowledge();
        let mut counts = Counts::of(self.voters, self.membership().filter(able).count());
        if let Some(next) = self.next_voters() {
            let able = next.iter().filter(|seen| seen.can_acknowledge()).count();
            counts.tolerates = counts.tolerates.min(Counts::of(next.len(), able).tolerates);
        }

        // The members that remain may be unable to elect a leader.
        if self.broken_links().any(|(from, ..)| from.member.voter) {
            counts.tolerates = 0;
        }
        counts
    }

    /// Returns each member that cannot connect to a voter that runs, with that voter and the address that fails.
    fn broken_links(&self) -> impl Iterator<Item = (&MemberReport, &MemberReport, &str)> {
        let has_run =
            |to: &&MemberReport| to.is_up() && to.status().is_some_and(|it| it.uptime > LINK_CHECK);
        self.membership().flat_map(move |from| {
            let voters = from.details.iter().flat_map(|it| &it.unreachable_voters);
            voters.filter_map(move |(id, address)| {
                Some((from, self.member(*id).filter(has_run)?, &**address))
            })
        })
    }

    /// Returns the report of the leader.
    pub(crate) fn leader_status(&self) -> Option<&MemberStatus> {
        self.member(self.leader.as_ref()?.id)?.status()
    }

    /// Returns the member with this id.
    pub(crate) fn member(&self, id: u64) -> Option<&MemberReport> {
        self.membership().find(|seen| seen.member.id == id)
    }

    /// Returns all members, without nodes that are not part of the cluster.
    pub(crate) fn membership(&self) -> impl Iterator<Item = &MemberReport> {
        let members = self.members.iter();
        members.filter(|seen| seen.member.id != 0 && seen.health != Health::Removed)
    }

    /// Returns the client addresses of all members.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let members = self.membership();
        members
            .map(|seen| seen.member.client_address.clone())
            .collect()
    }

    /// Returns the id of the first cluster of this series of surveys, or of the one that was restored from it.
    ///
    /// The id is empty until a cluster has responded.
    pub(crate) fn first_cluster(&self) -> &str {
        self.known.first().map_or("", |first| &first.id)
    }

    /// Returns whether this survey shows another cluster than the first one of its series.
    pub(crate) fn is_replaced(&self) -> bool {
        !self.cluster_id.is_empty() && self.cluster_id != self.first_cluster()
    }

    /// Returns whether this series of surveys shows the cluster with this id, or would return to it.
    pub(crate) fn knows(&self, cluster_id: &str) -> bool {
        self.known.iter().any(|known| known.id == cluster_id)
    }

    /// Returns the client addresses of the members of this cluster, and of the clusters that it has replaced.
    pub(crate) fn known_addresses(&self) -> impl Iterator<Item = &String> {
        self.known.iter().flat_map(|known| &known.addresses)
    }

    /// Returns whether a member that knows the cluster has responded.
    ///
    /// A node that is empty or still reads its data does not count, even at the address of a member. It has no id yet.
    pub(crate) fn has_informed_member(&self) -> bool {
        let mut statuses = self.membership().filter_map(MemberReport::status);
        statuses.any(|status| status.id != 0)
    }

    /// Returns the severity of the worst finding.
    pub(crate) fn worst(&self) -> Severity {
        let findings = self.findings().into_iter();
        let worst = findings.map(|finding| finding.problem.severity).max();
        worst.unwrap_or(Severity::Notice)
    }

    /// Returns the leader.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if there is none, or if it has lost its quorum.
    pub(crate) fn leader(&self) -> Result<&Member, Error> {
        let leader = self.leader.as_ref();
        let leader = leader.filter(|_| self.worst() < Severity::Outage);
        leader.ok_or_else(|| Error::NoLeader {
            reason: self.without_leader(),
        })
    }

    /// Checks whether a member can take over leadership, or any member if none is given.
    ///
    /// # Errors
    /// [`Exit::PRECONDITION`] if it cannot.
    pub(crate) fn can_lead(&self, to: Option<&MemberReport>) -> Result<(), Failure> {
        let can_lead = |seen: &&MemberReport| seen.member.voter && seen.is_up();
        let message = match to {
            Some(to) if can_lead(&to) => return Ok(()),
            Some(to) if !to.member.voter => {
                format!("{} is not a voter and cannot lead", label(&to.member))
            }
            Some(to) => {
                let health = to.health.words();
                format!("{} is {health} and cannot lead", label(&to.member))
            }
            None if self.membership().filter(can_lead).count() > 1 => return Ok(()),
            None => "there is no other voter that can lead".to_owned(),
        };
        Err(Failure::new(Exit::PRECONDITION, "cannot_lead", message)
            .with_hint(hint![command("status"), " shows the members"]))
    }

    /// Explains why there is no leader.
    pub(crate) fn without_leader(&self) -> String {
        let problems = self.problems().map(|finding| finding.problem);
        let reasons = problems.filter(|problem| problem.code != ProblemCode::NoLeader);
        Vec::from_iter(reasons.map(|reason| reason.message)).join("; ")
    }

    /// Returns the outages and problems.
    pub(crate) fn reasons(&self) -> Vec<String> {
        self.problems()
            .map(|finding| finding.problem.message)
            .collect()
    }

    /// Returns the findings that make the cluster unhealthy.
    pub(crate) fn problems(&self) -> impl Iterator<Item = Finding> {
        let findings = self.findings().into_iter();
        findings.filter(|finding| finding.problem.severity > Severity::Notice)
    }
}

/// Returns whether too few of some voters are up.
fn lacks_majority(voters: &[&MemberReport]) -> bool {
    voters.iter().filter(|seen| seen.is_up()).count() < quorum(voters.len())
}

/// Returns the size of a majority.
pub(crate) fn quorum(voters: usize) -> usize {
    if voters == 0 { 0 } else { voters / 2 + 1 }
}

/// Returns "tolerates 1 failure".
pub(crate) fn tolerance(failures: usize) -> String {
    let failures = counted_as(failures as u64, "failure", "failures");
    format!("tolerates {failures}")
}

/// Returns the name of a member, or its address if it has none.
pub(crate) fn label(member: &Member) -> &str {
    if member.name.is_empty() {
        &member.client_address
    } else {
        &member.name
    }
}

#[cfg(test)]
pub(crate) mod tests;
