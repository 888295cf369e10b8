//! The cluster as the dashboard knows it: the last status of each member, and the history.
//!
//! Each member replies independently. After every reply, the last replies of all members are assembled into
//! one picture. A member that stops replying keeps its last status. A member that replies at two
//! endpoints counts once. While only nodes without a cluster reply, the known members stay in the picture, and
//! are still polled.
//!
//! Polls accept any cluster, but the client that reads the keys stays with its own. So the picture is that of the
//! client's cluster whenever one of its members replies. Only otherwise does it show another cluster, and
//! [`Monitor::is_replaced`] then says so.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use common::{
    Error,
    client::Route,
    types::{
        Activity, Election, ElectionCause, Latencies, MemberDetails, MemberStatus, NodeId,
        OperationKind, Severity,
    },
};
use ratatui::style::Style;

use super::{
    events::{self, Event},
    text, theme,
};
use crate::cluster::{self, NoReport};
pub(crate) use crate::cluster::{CatchUp, Health, Kind, MemberReport, Survey, label};

/// Samples that are kept: ten minutes.
const SAMPLES: usize = 600;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

const MAX_EVENTS: usize = 200;

/// An address that is polled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probe {
    /// The last status.
    pub(crate) status: Option<MemberStatus>,
    pub(crate) replied: Option<Instant>,
    pub(crate) round_trip: Option<Duration>,
    /// Why the last poll failed, if it did.
    pub(crate) error: Option<NoReport>,
    pub(crate) down_since: Option<Instant>,
    /// The load of the last second.
    pub(crate) rates: Rates,
    /// The last status that tells which member this is. One that reads its data has no id yet.
    identified: Option<events::Observation>,
    /// Since when it has been down, or reading its data.
    away_since: Option<Instant>,
    details: MemberDetails,
    activity: Activity,
    /// The time and the counters of the last sample.
    sampled: Option<(Instant, Activity)>,
}

/// The load of a member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rates {
    pub(crate) operations: Vec<(OperationKind, f64, Latencies)>,
    /// Writes and reads by namespace.
    pub(crate) namespaces: BTreeMap<String, (f64, f64)>,
}

impl Rates {
    fn between(before: &Activity, after: &Activity, time: Duration) -> Self {
        let per_second = |count: u64| count as f64 / time.as_secs_f64();
        let operations = after.operations.iter().map(|now| {
            let before = before.operations.iter().find(|it| it.kind == now.kind);
            let done = match before {
                Some(before) => now.latencies.since(&before.latencies),
                None => now.latencies.clone(),
            };
            (now.kind, per_second(done.count()), done)
        });
        let known = before.namespaces.iter().map(|it| (&it.name, it));
        let known: BTreeMap<_, _> = known.collect();
        let namespaces = after.namespaces.iter().filter_map(|now| {
            let before = known.get(&now.name)?;
            let writes = per_second(now.writes.saturating_sub(before.writes));
            let reads = per_second(now.reads.saturating_sub(before.reads));
            Some((now.name.clone(), (writes, reads)))
        });
        Self {
            operations: operations.collect(),
            namespaces: namespaces.collect(),
        }
    }
}

/// A second of the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) writes: f64,
    pub(crate) reads: f64,
    latencies: BTreeMap<OperationKind, [Option<Duration>; 2]>,
    last_log: u64,
    /// New log entries.
    pub(crate) entries: f64,
}

impl Sample {
    /// Returns the median and the 99th percentile of the latencies.
    pub(crate) fn latency(&self, kind: OperationKind) -> [Option<Duration>; 2] {
        self.latencies.get(&kind).copied().unwrap_or_default()
    }
}

/// The cluster.
#[derive(Clone, Debug)]
pub(crate) struct Monitor {
    /// The time of the picture.
    pub(crate) now: Instant,
    clock: SystemTime,
    pub(crate) endpoints: Vec<String>,
    is_closed: bool,
    /// By address.
    pub(crate) probes: BTreeMap<String, Probe>,
    /// The last picture of all members. None before the first reply.
    pub(crate) survey: Option<Survey>,
    /// The time of the last reply.
    pub(crate) heard: Option<Instant>,
    /// Why no member replies, if none does.
    pub(crate) silent: Option<String>,
    /// How long there has been no leader although a majority is up.
    pub(crate) electing: Option<Instant>,
    /// The start of the current outage. An election is one, too.
    pub(crate) failing: Option<Instant>,
    /// The names of all members, also of those that were removed since.
    names: BTreeMap<NodeId, String>,
    pub(crate) samples: VecDeque<Sample>,
    /// The time of the last sample.
    pub(crate) sampled: Option<Instant>,
    /// By term.
    pub(crate) elections: BTreeMap<u64, Election>,
    /// The oldest first.
    pub(crate) events: VecDeque<Event>,
    /// The members that are catching up: since when, and the most entries they were behind.
    catching_up: BTreeMap<NodeId, (Instant, u64)>,
}

impl Monitor {
    pub(crate) fn new(endpoints: Vec<String>, is_closed: bool) -> Self {
        let probes = endpoints.iter().map(|it| (it.clone(), Probe::default()));
        Self {
            now: Instant::now(),
            clock: SystemTime::now(),
            probes: probes.collect(),
            endpoints,
            is_closed,
            survey: None,
            heard: None,
            silent: None,
            electing: None,
            failing: None,
            names: BTreeMap::new(),
            samples: VecDeque::new(),
            sampled: None,
            elections: BTreeMap::new(),
            events: VecDeque::new(),
            catching_up: BTreeMap::new(),
        }
    }

    /// Sets the time, and adds a sample each second.
    pub(crate) fn tick(&mut self, now: Instant, clock: SystemTime) {
        (self.now, self.clock) = (now, clock);
        let rested = self.sampled.is_none_or(|at| now - at >= SAMPLE_INTERVAL);
        if rested && self.heard.is_some() {
            self.sampled = Some(now);
            self.sample();
        }
    }

    /// Returns the time in milliseconds since 1970.
    pub(crate) fn clock(&self) -> u64 {
        let time = self.clock.duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the time since a moment.
    pub(crate) fn since(&self, at: Instant) -> Duration {
        self.now.saturating_duration_since(at)
    }

    /// Returns the members to poll. One that replies at an endpoint is polled there; another one is
    /// reached through such an endpoint if its own address is not reachable from here.
    pub(crate) fn routes(&self) -> BTreeSet<Route> {
        let mut routes: BTreeSet<Route> = self.endpoints.iter().map(Route::from).collect();
        let probe = |endpoint: &String| self.probes.get(endpoint);

        // A node without a cluster cannot relay, so any other endpoint that replies comes first.
        let lacks_cluster = |endpoint: &&String| {
            let status = probe(endpoint).and_then(|polled| polled.status.as_ref());
            status.is_none_or(|status| status.members.is_empty())
        };
        let replying = self.endpoints.iter().filter(|it| self.replies_at(it));
        let relay = replying.min_by_key(lacks_cluster);

        for seen in self.survey.iter().flat_map(Survey::membership) {
            let (id, address) = (seen.member.id, &seen.member.client_address);
            let is_it = |status: &MemberStatus| status.id == id;
            let here = |it: &String| {
                it == address || probe(it).is_some_and(|it| it.status.as_ref().is_some_and(is_it))
            };
            if !self.endpoints.iter().any(here) {
                routes.insert(match relay {
                    Some(relay) => Route::relayed(address, relay, id),
                    None => Route::from(address),
                });
            }
        }

        // The client's cluster may return, so its members are still polled.
        if self.is_replaced() {
            for address in self.survey.iter().flat_map(Survey::known_addresses) {
                if !routes.iter().any(|route| route.address() == address) {
                    routes.insert(Route::from(address));
                }
            }
        }
        routes
    }

    /// Returns whether the picture shows another cluster than the client's.
    pub(crate) fn is_replaced(&self) -> bool {
        self.survey.as_ref().is_some_and(Survey::is_replaced)
    }

    /// Returns an address that replies, if the last poll of this one has failed. It prefers an endpoint.
    pub(crate) fn substitute_for(&self, address: &str) -> Option<&str> {
        self.probes.get(address)?.error.as_ref()?;

        let mut addresses = self.endpoints.iter().chain(self.probes.keys());
        addresses.find(|it| self.replies_at(it)).map(String::as_str)
    }

    /// Returns whether the last poll of an address has succeeded.
    fn replies_at(&self, address: &str) -> bool {
        let probe = self.probes.get(address);
        probe.is_some_and(|probe| probe.error.is_none() && probe.replied.is_some())
    }

    /// Returns the name of each member and the route on which it is polled, healthy followers first.
    pub(crate) fn member_routes(&self) -> Vec<(String, Route)> {
        let routes = self.routes();
        let mut members: Vec<_> = self.survey.iter().flat_map(Survey::membership).collect();
        members.sort_by_key(|seen| (seen.health != Health::Ok, seen.leads()));
        let route = |seen: &MemberReport| {
            let member = &seen.member;
            let polled = self.members().find(|(.., status)| status.id == member.id);
            let address = polled.map_or(&member.client_address, |(address, ..)| address);
            let route = routes.iter().find(|route| route.address() == address);
            let route = route.cloned().unwrap_or_else(|| Route::from(address));
            (label(member).to_owned(), route)
        };
        members.into_iter().map(route).collect()
    }

    /// Returns one probe for each member that has replied.
    fn members(&self) -> impl Iterator<Item = (&String, &Probe, &MemberStatus)> {
        let mut counted = BTreeSet::new();
        let probes = self.probes.iter();
        let known =
            probes.filter_map(|(address, probe)| Some((address, probe, probe.status.as_ref()?)));
        known.filter(move |(_, _, status)| counted.insert(status.id))
    }

    /// Returns the last status of a member, also if it is down.
    pub(crate) fn status<'a>(&'a self, seen: &'a MemberReport) -> Option<&'a MemberStatus> {
        let last = || self.probe(seen.member.id)?.status.as_ref();
        seen.status().or_else(last)
    }

    /// Returns the results of polling a member.
    pub(crate) fn probe(&self, id: NodeId) -> Option<&Probe> {
        let mut members = self.members();
        members
            .find(|(_, _, status)| status.id == id)
            .map(|(_, probe, _)| probe)
    }

    /// Returns the name of a member, also if it was removed. It is "old n1" if a later member has the name.
    pub(crate) fn name(&self, id: NodeId) -> String {
        let Some(name) = self.names.get(&id) else {
            return format!("id {id}");
        };
        match self
            .names
            .range(id..)
            .skip(1)
            .any(|(_, later)| later == name)
        {
            true => format!("old {name}"),
            false => name.clone(),
        }
    }

    /// Shortens the name of a member. The part that differs from the other names stays.
    pub(crate) fn shorten(&self, name: &str, cells: usize) -> String {
        let others: Vec<&str> = self.names.values().map(String::as_str).collect();
        text::distinct(name, &others, cells)
    }

    /// Returns the address of the member whose log is shown: the leader, or else the one with the longest log.
    pub(crate) fn log_address(&self) -> Option<String> {
        let leader = self.survey.as_ref()?.leader.as_ref().map(|it| it.id);
        let up = self.members().filter(|(_, probe, _)| probe.error.is_none());
        up.max_by_key(|(.., status)| (Some(status.id) == leader, status.last_log))
            .map(|(address, ..)| address.clone())
    }

    /// Returns writes and reads per second in a namespace.
    pub(crate) fn traffic(&self, namespace: &str) -> (f64, f64) {
        let rates = self
            .members()
            .filter_map(|(_, probe, _)| probe.rates.namespaces.get(namespace));
        rates.fold((0.0, 0.0), |sum, rate| (sum.0 + rate.0, sum.1 + rate.1))
    }

    /// Returns writes and reads per second in each namespace that has had requests.
    pub(crate) fn all_traffic(&self) -> BTreeMap<&str, (f64, f64)> {
        let mut all: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
        for (name, rate) in self
            .members()
            .flat_map(|(_, probe, _)| &probe.rates.namespaces)
        {
            let sum = all.entry(name).or_default();
            *sum = (sum.0 + rate.0, sum.1 + rate.1);
        }
        all
    }

    /// Returns whether the load of any namespace was measured.
    pub(crate) fn has_traffic(&self) -> bool {
        let mut members = self.members();
        members.any(|(_, probe, _)| !probe.rates.namespaces.is_empty())
    }

    /// Returns the writes that the members have counted in each namespace since they started.
    pub(crate) fn all_writes(&self) -> BTreeMap<&str, u64> {
        let mut all: BTreeMap<&str, u64> = BTreeMap::new();
        for (_, probe, _) in self.members() {
            for counted in &probe.activity.namespaces {
                let sum = all.entry(&counted.name).or_default();
                *sum = sum.saturating_add(counted.writes);
            }
        }
        all
    }

    /// Adds a sample of the load of the whole cluster.
    fn sample(&mut self) {
        // Compute the rates of each member from its counters now and at the last sample.
        for probe in self.probes.values_mut() {
            let Some(replied) = probe.replied else {
                continue;
            };
            match &probe.sampled {
                _ if probe.error.is_some() => probe.rates = Rates::default(),
                // The member has not replied since the last sample, so keep its rates.
                Some((at, _)) if *at == replied => continue,
                Some((at, before)) => {
                    probe.rates = Rates::between(before, &probe.activity, replied - *at);
                }
                None => {}
            }
            probe.sampled = Some((replied, probe.activity.clone()));
        }

        // Add up the rates and latencies of all members.
        let mut sample = Sample::default();
        let mut latencies: BTreeMap<OperationKind, Latencies> = BTreeMap::new();
        for (_, probe, status) in self.members() {
            sample.last_log = sample.last_log.max(status.last_log);
            for (kind, rate, done) in &probe.rates.operations {
                let writes = kind.is_write();
                let total = if writes {
                    &mut sample.writes
                } else {
                    &mut sample.reads
                };
                *total += rate;
                let sum = latencies.entry(*kind).or_default();
                *sum = sum.and(done);
            }
        }

        let quantiles = |all: Latencies| [0.5, 0.99].map(|part| all.quantile(part));
        let latencies = latencies.into_iter();
        sample.latencies = latencies
            .map(|(kind, all)| (kind, quantiles(all)))
            .collect();

        if let Some(before) = self.samples.back() {
            // The difference saturates, because a new leader may cut entries off.
            sample.entries = sample.last_log.saturating_sub(before.last_log) as f64;
        }

        self.samples.push_back(sample);
        self.samples
            .drain(..self.samples.len().saturating_sub(SAMPLES));
    }

    /// Records the details of a status, before [`Monitor::reply`].
    pub(crate) fn set_details(&mut self, address: &str, details: MemberDetails) {
        if let Some(probe) = self.probes.get_mut(address) {
            probe.details = details;
        }
    }

    /// Records the reply of a member, or why there is none.
    pub(crate) fn reply(
        &mut self,
        address: &str,
        took: Duration,
        result: Result<(MemberStatus, Activity), String>,
    ) {
        let now = self.now;

        // Ignore an address that is no longer polled. Its member may have been removed.
        if !self.probes.contains_key(address) {
            return;
        }

        let result = result.map_err(NoReport::Other);
        let result = result.and_then(|reply| self.admit(address, &reply.0).map(|()| reply));
        let probe = self.probes.entry(address.to_owned()).or_default();
        match result {
            Ok((status, activity)) => {
                probe.status = Some(status);

                // Use a moving average, so that one slow reply does not make a member look slow.
                let average = |known: Duration| (known * 3 + took) / 4;
                probe.round_trip = Some(probe.round_trip.map_or(took, average));
                (probe.error, probe.down_since, probe.replied) = (None, None, Some(now));
                self.heard = Some(now);

                for election in &activity.elections {
                    self.elect(election);
                }

                let probe = self.probes.entry(address.to_owned()).or_default();
                probe.activity = activity;
                self.report_status(address);
            }
            Err(reason) => {
                let was_up = probe.down_since.is_none() && probe.status.is_some();
                probe.down_since.get_or_insert(now);
                probe.away_since.get_or_insert(now);
                probe.error = Some(reason.clone());

                // Only the first failure of a member that was up is an event.
                if was_up {
                    let text = format!("{} is down ({reason})", self.name_at(address));
                    self.add_event(theme::BAD, text);
                }
            }
        }

        self.assemble();
    }

    /// Keeps other clusters out of the picture while a member of the client's cluster replies.
    ///
    /// # Errors
    /// The reason, if this status must stay out.
    fn admit(&mut self, address: &str, status: &MemberStatus) -> Result<(), NoReport> {
        // Collect the status of each node that replies now, and derive the client's cluster from them.
        let mut reports = vec![(address.to_owned(), status.clone())];
        for (other, probe) in &self.probes {
            if other != address && probe.error.is_none() {
                reports.extend(probe.status.clone().map(|last| (other.clone(), last)));
            }
        }
        let first = self.survey.as_ref().map_or("", Survey::first_cluster);
        let chosen = cluster::chosen_cluster(first, &reports);
        if !reports.iter().any(|(_, last)| last.cluster_id == chosen) {
            return Ok(());
        }

        // Forget what other clusters have replied before.
        let is_stranger =
            |node: &MemberStatus| !node.cluster_id.is_empty() && node.cluster_id != chosen;
        for (other, probe) in &mut self.probes {
            if other != address
                && probe.error.is_none()
                && probe.status.as_ref().is_some_and(is_stranger)
            {
                *probe = Probe {
                    error: Some(NoReport::Stranger),
                    down_since: Some(self.now),
                    ..Probe::default()
                };
            }
        }

        if !is_stranger(status) {
            return Ok(());
        }

        // Drop the details of this status, which have been recorded already.
        let probe = self.probes.entry(address.to_owned()).or_default();
        probe.details = MemberDetails::default();

        // Only the first such reply at the address of a known node is an event.
        if probe.identified.is_some() && !matches!(probe.error, Some(NoReport::Stranger)) {
            let text = format!("{} started in another cluster", self.name_at(address));
            self.add_event(theme::WARNING, text);
        }
        Err(NoReport::Stranger)
    }

    /// Adds the events that the last status of a member shows.
    fn report_status(&mut self, address: &str) {
        let is_counted = self.members().any(|(counted, ..)| counted == address);
        let Some(probe) = self.probes.get_mut(address) else {
            return;
        };
        let Some(status) = &probe.status else {
            return;
        };
        // A node without data is ready at once. So this one may still turn out to be the same member.
        if status.id == 0 && !status.ready {
            probe.away_since.get_or_insert(self.now);
            return;
        }
        let now = events::Observation {
            status: status.clone(),
            problems: probe.details.problems.clone(),
        };
        let before = probe.identified.replace(now.clone());
        let away = probe.away_since.take();
        let away = away.map(|since| self.now.saturating_duration_since(since));
        // Several nodes without data share the id 0.
        if is_counted || status.id == 0 {
            for (style, text) in events::of_member(before.as_ref(), &now, away) {
                self.add_event(style, text);
            }
        }
    }

    fn name_at(&self, address: &str) -> String {
        let members = self.survey.iter().flat_map(|survey| &survey.members);
        let id = self
            .probes
            .get(address)
            .and_then(|probe| Some(probe.status.as_ref()?.id));
        let mut members = members.map(|seen| &seen.member);
        let member = members.find(|it| it.client_address == address || Some(it.id) == id);
        member.map_or(address, label).to_owned()
    }

    fn add_event(&mut self, style: Style, text: String) {
        let at = self.clock();
        self.events.push_back(Event { at, style, text });
        self.events
            .drain(..self.events.len().saturating_sub(MAX_EVENTS));
    }

    /// Records an election. Of several reports about a term, the one that knows more is kept.
    fn elect(&mut self, election: &Election) {
        let known = |it: &Election| {
            (
                it.cause != ElectionCause::First,
                it.cause != ElectionCause::Silence,
                it.leaderless,
            )
        };
        let best = self
            .elections
            .entry(election.term)
            .or_insert_with(|| election.clone());
        if known(election) > known(best) {
            *best = election.clone();
        }
    }

    /// Assembles the last replies.
    fn assemble(&mut self) {
        // Collect the last result of each address, the endpoints first. An address without a result yet is omitted.
        let reply = |address: &String| {
            let probe = self.probes.get(address)?;
            let reply = match (&probe.error, &probe.status) {
                (Some(reason), _) => Err(reason.clone()),
                (None, status) => Ok(status.clone()?),
            };
            Some((address.clone(), reply))
        };
        let others = self.probes.keys().filter(|it| !self.endpoints.contains(it));
        let replies: Vec<cluster::Reply> = self
            .endpoints
            .iter()
            .chain(others)
            .filter_map(reply)
            .collect();

        let reports = self
            .probes
            .values()
            .filter_map(|probe| Some((probe.status.as_ref()?, &probe.details)));
        match cluster::assemble_after(self.survey.as_ref(), replies, cluster::allowance(reports)) {
            Ok(mut survey) => {
                survey.is_closed = self.is_closed;
                for probe in self.probes.values() {
                    if let Some(status) = &probe.status {
                        survey.add_details(status, &probe.details);
                    }
                }
                self.silent = None;
                self.update(survey);
            }
            Err(error) => self.on_silence(error),
        }

        // The members may have changed, so keep a probe for exactly the addresses that are polled now.
        let routes = self.routes();
        let wanted: BTreeSet<&str> = routes.iter().map(Route::address).collect();
        self.probes.retain(|address, _| wanted.contains(&**address));
        for address in wanted {
            self.probes.entry(address.to_owned()).or_default();
        }
    }

    /// Records that no member replies. The known members stay in the picture, and are shown as down.
    fn on_silence(&mut self, error: Error) {
        if let Some(survey) = &mut self.survey {
            survey.mark_unreachable(|address| self.probes.get(address)?.error.clone());
        }
        self.electing = None;

        // A member whose first poll is still under way may yet reply, so the outage begins only when all have failed.
        if self.probes.values().all(|probe| probe.error.is_some()) {
            self.failing.get_or_insert(self.now);
            self.silent = Some(match error {
                Error::Unreachable { reason } => reason,
                error => error.to_string(),
            });
        }
    }

    /// Replaces the survey, and records what has changed since the last one.
    fn update(&mut self, survey: Survey) {
        let known = self.survey.as_ref().map_or("", |it| &it.cluster_id);
        if !known.is_empty() && !survey.cluster_id.is_empty() && known != survey.cluster_id {
            self.start_over(&survey.cluster_id);
        }

        // An election runs while a majority is up but has no leader.
        let majority = survey.voters > 0 && survey.voters_up >= survey.quorum();
        self.electing = match survey.leader {
            None if majority => self.electing.or(Some(self.now)),
            _ => None,
        };

        // An outage begins only after every address has a result, because a member whose first poll is still under way
        // is not down.
        let is_polled = |it: &Probe| it.replied.is_some() || it.error.is_some();
        let is_complete = self.survey.is_some() && self.probes.values().all(is_polled);
        self.failing = match survey.worst() {
            Severity::Outage => self.failing.or(is_complete.then_some(self.now)),
            _ => None,
        };

        // Report changes of the membership, as the leader sees it.
        let members = |survey: &Survey| Some(survey.leader_status()?.members.clone());
        let before = self.survey.as_ref().and_then(members);
        if let (Some(before), Some(after)) = (before, members(&survey)) {
            let spares = survey.membership().filter(|seen| seen.is_spare);
            let spares = Vec::from_iter(spares.map(|seen| seen.member.id));
            for (style, text) in events::of_membership(&before, &after, &spares) {
                self.add_event(style, text);
            }
        }

        for seen in survey.membership() {
            self.names
                .insert(seen.member.id, label(&seen.member).to_owned());

            // Skip a status from an earlier term. The last status of a leader that has just died would look like that
            // of a slow follower.
            if seen.status().is_none_or(|it| it.term >= survey.term) {
                self.follow(seen);
            }
        }

        self.survey = Some(survey);
    }

    /// Forgets the previous cluster, as after a restore. Its ids, terms and indexes mean nothing in the new one.
    fn start_over(&mut self, cluster_id: &str) {
        for probe in self.probes.values_mut() {
            probe
                .status
                .take_if(|status| status.cluster_id != cluster_id);
            probe
                .identified
                .take_if(|seen| seen.status.cluster_id != cluster_id);
        }
        let before = self.survey.take();
        self.names.clear();
        self.samples.clear();
        self.elections.clear();
        self.catching_up.clear();

        let has_returned = before.is_some_and(|before| before.knows(cluster_id));
        let text = match has_returned {
            true => "the former cluster replies again",
            false => "the cluster was replaced",
        };
        self.add_event(theme::WARNING, text.to_owned());
    }

    /// Reports when a member begins to catch up, and when it has caught up.
    fn follow(&mut self, seen: &MemberReport) {
        let (id, name) = (seen.member.id, label(&seen.member));
        let behind = seen.entries_behind.unwrap_or(0);
        let known = self.catching_up.get(&id).copied();
        if seen.health == Health::Unreachable {
            self.catching_up.remove(&id);
        } else if behind > 0 && (seen.catch_up.is_some() || seen.health == Health::CatchingUp) {
            let (since, most) = known.unwrap_or((self.now, 0));
            self.catching_up.insert(id, (since, most.max(behind)));
            if known.is_none() {
                let text = events::catching_up(name, seen.catch_up, behind);
                self.add_event(theme::WARNING, text);
            }
        } else if let Some((since, most)) = known {
            self.catching_up.remove(&id);
            let text = events::caught_up(name, most, self.since(since));
            self.add_event(theme::GOOD, text);
        }
    }
}
