//! Asks the members, and combines their reports.

use std::{fmt, time::Duration};

use common::{
    Client, Error,
    client::Route,
    protocol::Descent,
    transport::{Credentials, names},
    types::{Lag, Member, MemberDetails, MemberStatus, Role, TransferDirection},
};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::Instant;

use super::{CatchUp, Health, Kind, KnownCluster, MemberReport, Survey, label};

/// The longest time for a connection attempt or the status of one member. A member that is down must
/// not use up the time of a request.
pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for a distant member. TCP, TLS, the hello and the status take a round trip each.
pub(crate) const DISTANT_TIMEOUT: Duration = MEMBER_TIMEOUT.saturating_mul(3);

/// How long a member that responded through another one has to accept a connection. Behind a firewall, each survey waits
/// this long.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// A member with a larger lag is catching up, if the leader does not report how long it has been
/// behind. With a smaller one, it only reported a moment later.
const ENTRIES_BEHIND: u64 = 1000;

/// A member with a larger lag is catching up, no matter for how long.
const ENTRIES_FAR_BEHIND: u64 = 200_000;

/// After this long without contact to a majority, the leader has lost its quorum. Many heartbeat
/// intervals.
const QUORUM_LOST: Duration = Duration::from_secs(3);

/// Why a member has no report, if no error tells more.
const NO_RESPONSE: &str = "did not respond";

/// Why a member has no report.
#[derive(Clone, Debug)]
pub(crate) enum NoReport {
    /// A node of another cluster has the member's address.
    Stranger,
    /// The request for the report failed.
    Failed(Error),
    /// Any other reason, as a text for the user.
    Other(String),
}

impl fmt::Display for NoReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stranger => f.write_str("a node of another cluster responds there"),
            Self::Failed(Error::Unreachable { reason } | Error::Overloaded { reason, .. })
            | Self::Other(reason) => f.write_str(reason),
            Self::Failed(error) => write!(f, "{error}"),
        }
    }
}

/// An address and its reply.
pub(crate) type Reply = (String, Result<MemberStatus, NoReport>);

/// Asks the endpoints and every member that they name, with the credentials of a client.
///
/// # Errors
/// [`Error::Unreachable`] if no member responds. That takes no longer than `limit`.
pub(crate) async fn ask(
    client: &Client,
    endpoints: &[String],
    limit: Duration,
) -> Result<Survey, Error> {
    ask_after(None, client, endpoints, limit).await
}

/// Asks like [`ask()`], for a caller that surveys repeatedly.
///
/// It also asks the [known addresses](Survey::known_addresses) of `previous`. [`assemble_after`] says what else remains of it.
///
/// # Errors
/// Those of [`ask()`].
pub(crate) async fn ask_after(
    previous: Option<&Survey>,
    client: &Client,
    endpoints: &[String],
    limit: Duration,
) -> Result<Survey, Error> {
    let began = Instant::now();
    let survey = ask_once(previous, client, endpoints, limit.min(MEMBER_TIMEOUT)).await;
    let has_timed_out = began.elapsed() >= MEMBER_TIMEOUT;
    let left = limit.saturating_sub(began.elapsed());
    match survey {
        // The whole cluster may be far away.
        Err(Error::Unreachable { .. }) if has_timed_out && left > MEMBER_TIMEOUT => {
            ask_once(previous, client, endpoints, left.min(DISTANT_TIMEOUT)).await
        }
        survey => survey,
    }
}

/// Each member has `timeout` to respond, and more if the others say that the cluster is slow.
async fn ask_once(
    previous: Option<&Survey>,
    client: &Client,
    endpoints: &[String],
    timeout: Duration,
) -> Result<Survey, Error> {
    // The token of one member works only there. The others would reject it, which would end a wait for that member.
    let asks_all_directly = client.credentials().and_then(Credentials::only).is_none();
    let known: Vec<String> = match previous {
        Some(previous) if asks_all_directly => previous.known_addresses().cloned().collect(),
        _ => Vec::new(),
    };

    // `next` has the routes to ask next, and `asked` all routes that were asked. `pending` has those whose request is
    // still in `waiting`.
    let mut next: Vec<Route> = endpoints.iter().chain(&known).map(Route::from).collect();
    let mut asked: Vec<Route> = Vec::new();
    let mut waiting = FuturesUnordered::new();
    let mut pending: Vec<Route> = Vec::new();

    // `relay` is the address of the first node that responded directly and knows the members. `far` has the ids of the
    // members that responded through a relay. `extra` is the time that later requests get in addition to `timeout`.
    let mut replies: Vec<Reply> = Vec::new();
    let mut relay: Option<String> = None;
    let mut reports = Vec::new();
    let mut far = Vec::new();
    let mut extra = Duration::ZERO;

    loop {
        for route in next.drain(..) {
            if !asked.contains(&route) {
                asked.push(route.clone());
                pending.push(route.clone());
                waiting.push(async move {
                    let report = client.report_of(route.clone(), timeout + extra).await;
                    (route, report)
                });
            }
        }

        // Stop once each pending address has responded on another route. One response for an address is enough.
        if pending.iter().all(|route| has_responded(&replies, route)) {
            break;
        }
        let Some((route, report)) = waiting.next().await else {
            break;
        };

        pending.retain(|other| *other != route);
        if has_responded(&replies, &route) {
            continue;
        }

        let address = route.address().to_owned();
        match &report {
            Ok(report) if report.relayed => far.push(report.status.id),
            // A node without a cluster knows no member, so it cannot relay.
            Ok(report) if report.status.members.is_empty() => {}
            Ok(_) => _ = relay.get_or_insert_with(|| address.clone()),
            Err(_) => {}
        }
        if let Ok(report) = &report {
            extra = extra.max(extra_time(&report.details));
        }

        // This reply replaces an error from another route to the same address.
        replies.retain(|(known, _)| *known != address);
        reports.extend(report.clone());
        let reply = report.map(|report| report.status).map_err(NoReport::Failed);
        replies.push((address, reply));

        // Ask the members that the replies name and that have not responded. The relay is a second way to them.
        if let Some(relay) = &relay {
            let route = |member: &Member| Route::relayed(&member.client_address, relay, member.id);
            next = silent(&replies).map(route).collect();
        }
    }

    // Sort the replies in the order of the endpoints, no matter which responded first.
    replies.sort_by_key(|(address, _)| asked.iter().position(|route| route.address() == address));

    let allowance = allowance(
        reports
            .iter()
            .map(|report| (&report.status, &report.details)),
    );
    let mut survey = assemble_after(previous, replies, allowance)?;
    for report in &reports {
        survey.add_details(&report.status, &report.details);
    }
    survey.relay = relay;
    survey.is_closed = client.credentials().is_some();

    // Name the members that cannot be reached from here. Skip that with the token of one member, because all others
    // then respond through that member.
    if asks_all_directly {
        let members = survey.membership().map(|seen| &seen.member);
        let remark = remark_on_relayed(members.filter(|it| far.contains(&it.id))).await;
        survey.remarks.extend(remark);
    }

    Ok(survey)
}

/// Returns the further time that the status of a distant member may take: four round trips.
fn extra_time(details: &MemberDetails) -> Duration {
    (2 * Duration::from_millis(details.allowance_ms)).min(2 * MEMBER_TIMEOUT)
}

/// Returns the lag that the leader expects from the network and the disks.
pub(crate) fn allowance<'a>(
    reports: impl Iterator<Item = (&'a MemberStatus, &'a MemberDetails)>,
) -> Duration {
    let leaders = reports.filter(|(status, _)| status.role == Role::Leader);
    let latest = leaders.max_by_key(|(status, _)| status.term);
    Duration::from_millis(latest.map_or(0, |(_, details)| details.allowance_ms))
}

/// Names the members that responded through another one and accept no connection from here.
///
/// The relay alone proves nothing. It also wins against a slow handshake, and reaches a member that has just started.
pub(super) async fn remark_on_relayed(members: impl Iterator<Item = &Member>) -> Option<String> {
    let unreachable = members.map(|member| async move {
        let connect = names::connect(&member.client_address);
        let connected = tokio::time::timeout(PROBE_TIMEOUT, connect).await;
        (!matches!(connected, Ok(Ok(_)))).then(|| label(member))
    });
    let names = Vec::from_iter(join_all(unreachable).await.into_iter().flatten()).join(", ");
    (!names.is_empty()).then(|| {
        format!("{names} cannot be reached from here, and responded through another member")
    })
}

fn has_responded(replies: &[Reply], route: &Route) -> bool {
    let mut reports = replies.iter().filter(|(_, reply)| reply.is_ok());
    reports.any(|(address, _)| address == route.address())
}

/// Returns the members that others know and that have not responded.
fn silent(replies: &[Reply]) -> impl Iterator<Item = &Member> {
    let reports = || replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    reports().flat_map(move |report| {
        let is_silent = move |member: &&Member| {
            !reports().any(|other| (&other.cluster_id, other.id) == (&report.cluster_id, member.id))
        };
        report.members.iter().filter(is_silent)
    })
}

/// Combines the replies of all members. A lag counts only beyond the [`allowance`].
///
/// A cluster that `previous` knows wins against any other one, even if only one of its members responded.
/// If only nodes without a cluster responded, the survey keeps the cluster and the members of the `previous` one.
///
/// # Errors
/// [`Error::Unreachable`] if no member responded.
pub(crate) fn assemble_after(
    previous: Option<&Survey>,
    replies: Vec<Reply>,
    allowance: Duration,
) -> Result<Survey, Error> {
    let mut reports: Vec<(String, MemberStatus)> = Vec::new();
    let mut errors: Vec<(String, NoReport)> = Vec::new();
    for (address, reply) in replies {
        match reply {
            // The same member at a second address.
            Ok(status) if reports.iter().any(|(_, known)| is_same(known, &status)) => {}
            Ok(status) => reports.push((address, status)),
            Err(error) => errors.push((address, error)),
        }
    }

    let known = previous.map_or(&[][..], |previous| &previous.known[..]);
    let Some((position, cluster_id)) = shown_cluster(known, &reports) else {
        return Err(unreachable(&errors));
    };

    let mut remarks = Vec::new();
    let mut strangers: Vec<String> = Vec::new();
    reports.retain(|(address, status)| {
        let ours = status.cluster_id.is_empty() || status.cluster_id == cluster_id;
        if !ours {
            strangers.push(status.client_address.clone());
            let other = &status.cluster_id;
            remarks.push(format!(
                "{address} belongs to another cluster ({other}) and is ignored"
            ));
        }
        ours
    });

    // A cluster that has grown from an old image has the same id. The first endpoint decides which one is meant.
    let first = reports
        .iter()
        .find(|(_, status)| !status.members.is_empty());
    let first = first.map(|(_, status)| status.clone());
    let is_rival = |(_, other): &mut (String, MemberStatus)| {
        first
            .as_ref()
            .is_some_and(|first| have_parted(first, other))
    };
    let rivals = Vec::from_iter(reports.extract_if(.., is_rival).map(|(address, _)| address));
    for address in &rivals {
        let reason = "a second cluster with the same id runs there".to_owned();
        errors.push((address.clone(), NoReport::Other(reason)));
    }

    let best = reports
        .iter()
        .map(|(_, status)| status)
        .filter(|status| !status.members.is_empty())
        .max_by_key(|status| (status.term, status.role == Role::Leader, status.applied));

    // A node that is empty or still reads its data says nothing about the cluster. If no report names any members, those
    // of the previous survey remain, unless a report is from another cluster.
    let kept = previous.filter(|previous| {
        let was_formed = previous.voters > 0 && !previous.cluster_id.is_empty();
        let is_replaced = !cluster_id.is_empty() && cluster_id != previous.cluster_id;
        best.is_none() && was_formed && !is_replaced
    });
    let membership: Vec<Member> = match kept {
        Some(kept) => kept.membership().map(|seen| seen.member.clone()).collect(),
        None => best.map_or_else(Vec::new, |status| status.members.clone()),
    };
    let commit = reports.iter().map(|(_, status)| status.commit).max();
    let commit = commit.unwrap_or(0).max(kept.map_or(0, |kept| kept.commit));

    let members: Vec<(Member, Result<MemberStatus, NoReport>)> = membership
        .into_iter()
        .map(|member| {
            let own = reports
                .iter()
                .position(|(_, status)| is_report_of(status, &member));
            let reply = match own {
                Some(index) => Ok(reports.swap_remove(index).1),
                None if strangers.contains(&member.client_address) => Err(NoReport::Stranger),
                None => Err(unreachable_reason(&member, &reports, &mut errors)),
            };
            (member, reply)
        })
        .collect();
    let leader = Leader::find(&members);
    let mut members: Vec<MemberReport> = members
        .into_iter()
        .map(|(member, reply)| seen(member, reply, commit, leader.status.as_ref(), allowance))
        .collect();
    let voters = members.iter().filter(|seen| seen.member.voter);
    let voters_up = voters.clone().filter(|seen| seen.is_up()).count();
    let voters = voters.count();
    // Nodes that are in no membership: they form a cluster, wait for one, or were removed.
    for (_, status) in reports {
        let mut other = seen(own_entry(&status), Ok(status), commit, None, allowance);
        if other.member.id != 0 && voters > 0 {
            other.health = Health::Removed;
        }
        members.push(other);
    }
    for (address, error) in errors {
        let verb = match rivals.contains(&address) {
            true => "is ignored",
            false => "did not respond",
        };
        remarks.push(format!("{address} {verb}: {error}"));
    }
    members.sort_by(|a, b| {
        (a.member.id, &a.member.client_address).cmp(&(b.member.id, &b.member.client_address))
    });
    let mut survey = Survey {
        cluster_id: kept.map_or(&cluster_id, |kept| &kept.cluster_id).clone(),
        term: leader.term.max(kept.map_or(0, |kept| kept.term)),
        leader: leader.member,
        commit,
        voters,
        voters_up,
        members,
        remarks,
        rivals,
        is_closed: false,
        known: known.to_vec(),
        relay: None,
        allowance,
        in_contact: leader.in_contact,
        quorum_lost: leader.quorum_lost,
    };
    if !cluster_id.is_empty() {
        survey.remember_cluster(position);
    }
    Ok(survey)
}

impl Survey {
    /// Records the cluster of this survey at a position among the known ones, and forgets those after it.
    fn remember_cluster(&mut self, position: usize) {
        // A member may know its cluster before it knows the members. The earlier addresses then remain.
        let addresses = match self.known.get(position) {
            Some(known) if self.voters == 0 => known.addresses.clone(),
            _ => self.addresses(),
        };

        let id = self.cluster_id.clone();
        self.known.truncate(position);
        self.known.push(KnownCluster { id, addresses });
    }

    /// Marks all members as unreachable, after none has responded. The cluster id, the term and the commit index stay.
    ///
    /// `reason_at` returns why an address did not respond, if that is known.
    pub(crate) fn mark_unreachable(&mut self, reason_at: impl Fn(&str) -> Option<NoReport>) {
        // Drop a removed node. Only its health tells it from a member, and that is overwritten below.
        self.members
            .retain(|report| report.health != Health::Removed);

        for report in &mut self.members {
            let member = report.member.clone();
            let reason = reason_at(&member.client_address)
                .unwrap_or_else(|| NoReport::Other(NO_RESPONSE.to_owned()));
            *report = seen(member, Err(reason), self.commit, None, self.allowance);
        }

        self.voters_up = 0;
        self.leader = None;
        self.in_contact = None;
        self.quorum_lost = None;
    }
}

/// The leader, as the members report it.
struct Leader {
    member: Option<Member>,
    status: Option<MemberStatus>,
    term: u64,
    /// See [`Survey::in_contact`].
    in_contact: Option<Duration>,
    quorum_lost: Option<Duration>,
}

impl Leader {
    fn find(members: &[(Member, Result<MemberStatus, NoReport>)]) -> Self {
        let reports = || {
            members
                .iter()
                .filter_map(|(member, reply)| Some((member, reply.as_ref().ok()?)))
        };

        // Of the members that say that they lead, take the one with the highest term.
        let leaders = reports().filter(|(_, status)| status.role == Role::Leader);
        if let Some((member, status)) = leaders.max_by_key(|(_, status)| status.term) {
            // Use the leader's term. A follower behind a partition may have a higher term, but has no followers.
            return Self {
                member: Some(member.clone()),
                status: Some(status.clone()),
                term: status.term,
                in_contact: status.since_quorum,
                quorum_lost: status.since_quorum.filter(|since| *since > QUORUM_LOST),
            };
        }

        // No leader has responded to this client, but others may still follow one. Look for a silent member that a
        // report of the highest term names as the leader.
        let term = reports().map(|(_, status)| status.term).max().unwrap_or(0);
        let named = reports()
            .filter(|(_, status)| status.term == term)
            .find_map(|(_, status)| status.leader);
        let silent = members.iter().filter(|(_, reply)| reply.is_err());
        let member = silent
            .map(|(member, _)| member)
            .find(|member| Some(member.id) == named);

        // The most recent contact of a follower says when that leader was last heard.
        let followers = reports().filter(|(_, status)| member.is_some() && status.leader == named);
        Self {
            in_contact: followers
                .filter_map(|(_, status)| status.since_leader)
                .min(),
            member: member.cloned(),
            status: None,
            term,
            quorum_lost: None,
        }
    }
}

/// Whether a report is that of a member.
fn is_report_of(status: &MemberStatus, member: &Member) -> bool {
    // A node without an id: the cluster is being formed, or has just added it. A voter has been part
    // of the cluster before, so an empty node at its address is another one.
    let is_new = match status.role {
        Role::Forming => true,
        Role::Joining => !member.voter,
        _ => false,
    };
    let is_there = status.client_address == member.client_address;
    status.id == member.id || (status.id == 0 && is_new && is_there)
}

/// Explains why there is no report of a member.
fn unreachable_reason(
    member: &Member,
    reports: &[(String, MemberStatus)],
    errors: &mut Vec<(String, NoReport)>,
) -> NoReport {
    let address = &member.client_address;
    if let Some(index) = errors.iter().position(|(other, _)| other == address) {
        return errors.remove(index).1;
    }
    let mut empty = reports.iter().filter(|(_, status)| status.id == 0);
    match empty.any(|(_, status)| status.client_address == *address) {
        true => NoReport::Other("an empty node responds there".to_owned()),
        false => NoReport::Other(NO_RESPONSE.to_owned()),
    }
}

/// Combines all reports about a member. `leader` is the report of the leader.
fn seen(
    member: Member,
    answer: Result<MemberStatus, NoReport>,
    commit: u64,
    leader: Option<&MemberStatus>,
    allowance: Duration,
) -> MemberReport {
    // `known` is the member's lag as the leader sees it. `itself` is the leader's report, if this member leads.
    let known = leader.and_then(|leader| leader.lags.iter().find(|lag| lag.id == member.id));
    let itself = leader.filter(|leader| leader.id == member.id);

    // Compare the leader with its own commit index, because others may have reported later, with a higher one.
    let commit = itself.map_or(commit, |leader| leader.commit);
    let status = answer.as_ref().ok();
    let lag = status.map(|status| commit.saturating_sub(status.applied));

    // Decide whether the member is late. `most` is the largest accepted lag in entries. It is higher for the leader
    // itself, and if the leader reports for how long the member has been behind.
    let most = match (known, itself) {
        (None, None) => ENTRIES_BEHIND,
        _ => ENTRIES_FAR_BEHIND,
    };
    let is_late = lag.is_some_and(|lag| lag > most)
        || known.is_some_and(|known| known.beyond(allowance).behind > Lag::MAX_BEHIND);

    // The order of the arms matters: the first condition that holds gives the health.
    let health = match status {
        None => Health::Unreachable,
        Some(status) => match status.role {
            // A member has this role until it has opened its state, also during a repair. So one that is not ready
            // counts as starting.
            Role::Forming if !status.ready => Health::Starting,
            Role::Forming => Health::Forming,
            Role::Joining if member.id == 0 => Health::Waiting,
            Role::Joining => Health::Joining,
            Role::Stopping => Health::Stopping,
            _ if status.leader.is_none() && !status.ready => Health::Starting,
            Role::Candidate => Health::Electing,
            _ if status.leader.is_none() => Health::Electing,
            _ if status.read_only.is_some() => Health::ReadOnly,
            _ if !status.alarms.is_empty() => Health::Alarm,
            _ if member.id != 0 && Kind::of(&member) == Kind::Joining => Health::Joining,
            _ if is_late => Health::CatchingUp,
            _ => Health::Ok,
        },
    };

    // Find out how the member catches up: with a snapshot from the leader, or with log entries.
    let transfer = leader.and_then(|leader| {
        let mut transfers = leader.transfers.iter();
        transfers.find(|it| it.direction == TransferDirection::Sending && it.peer == member.id)
    });
    let catch_up = match (transfer, leader) {
        (Some(transfer), _) => Some(CatchUp::Snapshot {
            bytes: transfer.bytes,
            total: transfer.total,
        }),
        (None, Some(leader)) if matches!(health, Health::Joining | Health::CatchingUp) => {
            let matched = known.and_then(|known| known.matched);
            let matched = matched.or(status.map(|status| status.last_log));
            matched.map(|matched| CatchUp::Entries {
                matched,
                of: leader.last_log,
            })
        }
        _ => None,
    };

    // The leader's view fills in for a member that did not respond. `lacks` is the number of the leader's entries that
    // the member does not have.
    let lacks = leader.zip(known.and_then(|known| known.matched));
    let lacks = lacks.map(|(leader, matched)| leader.last_log.saturating_sub(matched));
    let heard = status.and_then(|status| status.since_leader);
    MemberReport {
        entries_behind: lag.or(lacks),
        keeps_up: !is_late
            && known.is_none_or(|known| known.beyond(allowance).keeps_up(QUORUM_LOST)),
        time_behind: known.map(|known| known.behind),
        last_contact: heard.or(known.and_then(|known| known.last_contact)),
        member,
        answer,
        details: None,
        catch_up,
        health,
        is_spare: false,
    }
}

fn is_same(a: &MemberStatus, b: &MemberStatus) -> bool {
    a.cluster_id == b.cluster_id && a.id == b.id && (a.id != 0 || a.peer_address == b.peer_address)
}

/// Returns whether two reports give one id to different members.
fn have_parted(one: &MemberStatus, other: &MemberStatus) -> bool {
    // If an addition is never committed, the next node gets the same id.
    let committed = |status: &MemberStatus| {
        let mut members = status.members.clone();
        members.retain(|member| member.voter || status.commit >= status.last_log);
        members
    };

    let theirs = committed(other);
    committed(one).iter().any(|own| {
        let mut same_id = theirs.iter().filter(|member| member.id == own.id);
        same_id.any(|member| member.name != own.name)
    })
}

/// Returns the cluster that a client uses after these reports, if it has used `current` before.
///
/// A client stays with its first cluster, and moves only to one that was restored from it. An empty id means none yet.
pub(crate) fn chosen_cluster(current: &str, reports: &[(String, MemberStatus)]) -> String {
    let id = match current {
        "" => majority_cluster(reports).unwrap_or_default(),
        current => current.to_owned(),
    };
    follow_restore(id, reports)
}

/// Returns the cluster that a survey shows, as its position among the `known` ones and its id. `None` without reports.
///
/// That is the earliest known cluster that has responded, or one that was restored from it. Otherwise it is the cluster
/// of most reports, and its position is after the known ones.
fn shown_cluster(
    known: &[KnownCluster],
    reports: &[(String, MemberStatus)],
) -> Option<(usize, String)> {
    for (position, cluster) in known.iter().enumerate() {
        let id = chosen_cluster(&cluster.id, reports);
        if reports.iter().any(|(_, status)| status.cluster_id == id) {
            return Some((position, id));
        }
    }

    let id = follow_restore(majority_cluster(reports)?, reports);
    Some((known.len(), id))
}

/// Returns the cluster of most reports; if several have as many, that of the first.
fn majority_cluster(reports: &[(String, MemberStatus)]) -> Option<String> {
    let ids = || reports.iter().map(|(_, status)| &status.cluster_id);
    let count = |id: &String| ids().filter(|other| *other == id).count();
    // `max_by_key` returns the last of several maxima.
    ids()
        .rev()
        .max_by_key(|id| (!id.is_empty(), count(id)))
        .cloned()
}

/// Returns the latest relative that was restored after a cluster, unless most voters of that cluster have responded.
/// Clients choose in the same way.
fn follow_restore(id: String, reports: &[(String, MemberStatus)]) -> String {
    let all = || reports.iter().map(|(_, status)| status);
    let own = || all().filter(|status| status.cluster_id == id);
    let has_majority = own().any(|status| {
        let voters = || status.members.iter().filter(|member| member.voter);
        let up = voters().filter(|voter| own().any(|other| other.id == voter.id));
        up.count() > voters().count() / 2
    });
    if has_majority {
        return id;
    }
    all().fold(id, |latest, status| {
        match Descent::of(&status.cluster_id).succeeds(Descent::of(&latest)) {
            true => status.cluster_id.clone(),
            false => latest,
        }
    })
}

/// Returns the entry of a node that is in no membership.
fn own_entry(status: &MemberStatus) -> Member {
    Member {
        id: status.id,
        name: status.name.clone(),
        voter: false,
        stays_learner: false,
        replaces: None,
        client_address: status.client_address.clone(),
        peer_address: status.peer_address.clone(),
    }
}

/// Returns the most useful error if no member responded.
fn unreachable(errors: &[(String, NoReport)]) -> Error {
    let mut others = errors.iter().filter_map(|(_, reason)| match reason {
        NoReport::Failed(error) => Some(error),
        NoReport::Stranger | NoReport::Other(_) => None,
    });
    let other = others.find(|error| !matches!(error, Error::Unreachable { .. }));
    other.cloned().unwrap_or_else(|| {
        let reasons = errors.iter();
        let reasons = reasons.map(|(address, error)| format!("{address}: {error}"));
        Error::Unreachable {
            reason: reasons.collect::<Vec<_>>().join("; "),
        }
    })
}

/// Returns the address for members of the node at an address. If it does not respond, the leader
/// tries the same address.
pub(crate) async fn peer_address(client: &Client, address: &str) -> String {
    let status = client.status_of(address, MEMBER_TIMEOUT).await;
    status.map_or_else(|_| address.to_owned(), |status| status.peer_address)
}
