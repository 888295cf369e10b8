//! Finds the leader.
//!
//! The search tries one member after the other. If a member does not reply within [`STAGGER`], the
//! search also tries the next one, so a stopped process or a broken network delays it only briefly.
//! Each reply names the members and the leader, which adds addresses to try. The search ends at the first member that
//! leads, and that the client can [trust](super::trust). If all were tried and none leads, it has three more ways,
//! in this order:
//!
//! 1. If the cluster has lost its majority and a member of a restored one has replied, it starts again in that cluster.
//! 2. It waits once for the result of an election.
//! 3. If a follower names a leader that this client cannot reach, it takes a *detour*: that follower forwards requests.
//!
//! [`Search`] only keeps the notes of one search. The methods of [`Router`] here send the greetings.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};

use super::{
    link::Link,
    route::Router,
    trust::{Answer, Evidence, Verdict, judge},
};
use crate::{
    error::Error,
    transport::{AwaitLeader, Hello, Service, Welcome},
    types::{Leader, NodeId},
};

/// How long to wait for a member before also trying the next one.
const STAGGER: Duration = Duration::from_millis(150);

/// How long members may take to report a new leader.
const LEADER_WAIT: Duration = Duration::from_millis(100);

/// How long to wait for the last members before trying again those that replied. The leader that
/// they named may hang, and they may have elected another one.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// The state of one search.
#[derive(Default)]
struct Search {
    /// The addresses to try, in order. It may have duplicates, and addresses that were tried: [`Search::next`] skips
    /// them.
    waiting: VecDeque<String>,
    /// The addresses to skip, because a greeting was sent to them.
    tried: Vec<String>,
    /// The members that have replied, and do not lead.
    replied: Vec<String>,
    /// The voters that have replied. They show whether the cluster still has a majority, so learners and nodes that
    /// wait to join do not count.
    voters: BTreeSet<NodeId>,
    /// Members that were tried twice, because another one named them as the leader.
    repeated: Vec<String>,
    /// The addresses that could not be used, and why.
    failed: Vec<(String, Error)>,
    /// The last answer of each address. It may contradict a leader.
    answers: BTreeMap<String, Answer>,
    /// Why the search has first refused a member that it could have used.
    objection: Option<Error>,
    /// The member that stopped responding. Others may still name it as the leader.
    silent: Option<String>,
    /// The last member that follows a leader, and that leader.
    follower: Option<(String, Leader)>,
    /// A member that knows of no leader.
    leaderless: Option<String>,
    /// A node that is still starting, or has no cluster yet. It knows nothing about a leader.
    unjoined: Option<String>,
}

impl Search {
    /// Starts a search with all addresses that the router knows. Those in `avoid` come last.
    fn begin(router: &Router, avoid: &[String]) -> Self {
        let mut addresses = router.addresses();
        let mut state = router.state();
        if std::mem::take(&mut state.is_on_trial) {
            state.cluster = None;
        }

        // Move the last known leader to the front.
        if let Some(leader) = &state.leader {
            addresses.retain(|address| *address != leader.address);
            addresses.insert(0, leader.address.clone());
        }

        // Move the silent member and the avoided ones to the end, even if one of them was the leader.
        for avoided in state.silent.iter().chain(avoid) {
            if addresses.contains(avoided) {
                addresses.retain(|address| address != avoided);
                addresses.push(avoided.clone());
            }
        }

        Self {
            waiting: addresses.into(),
            silent: state.silent.clone(),
            ..Self::default()
        }
    }

    /// Returns the next member to try.
    fn next(&mut self) -> Option<String> {
        while let Some(address) = self.waiting.pop_front() {
            if !self.tried.contains(&address) {
                self.tried.push(address.clone());
                return Some(address);
            }
        }
        None
    }

    /// Tries those members again that have replied. They may know a new leader.
    fn try_again(&mut self) {
        self.tried.retain(|address| !self.replied.contains(address));
        self.waiting.extend(self.replied.drain(..));
    }

    /// Notes the reply of a member that does not lead.
    fn note(&mut self, address: String, welcome: Welcome) {
        self.replied.push(address.clone());
        self.answers
            .insert(address.clone(), Answer::Greeting(welcome.clone()));

        // The member may know addresses that the client lacks.
        for member in welcome.members {
            if member.voter && member.id == welcome.node_id {
                self.voters.insert(member.id);
            }
            self.waiting.push_back(member.client_address);
        }

        // Try the leader that it names next, unless that one has just stopped responding.
        match welcome.leader {
            Some(leader) => {
                self.allow_second_try(&leader.address);
                if self.silent.as_ref() == Some(&leader.address) {
                    self.waiting.push_back(leader.address.clone());
                } else {
                    self.waiting.push_front(leader.address.clone());
                }
                self.follower = Some((address, leader));
            }
            None if welcome.cluster_id.is_empty() => self.unjoined = Some(address),
            None => self.leaderless = Some(address),
        }
    }

    /// Lets the search greet a named leader again, although it has replied that it does not lead. It may have been
    /// elected since. Each member gets only one such try, so members that name each other cause no loop.
    fn allow_second_try(&mut self, named: &String) {
        if self.replied.contains(named) && !self.repeated.contains(named) {
            self.repeated.push(named.clone());
            self.replied.retain(|address| address != named);
            self.tried.retain(|address| address != named);
        }
    }

    /// Returns a member that can forward to a leader that this client cannot reach.
    fn detour(&self) -> Option<&str> {
        let (follower, leader) = self.follower.as_ref()?;
        let is_unreachable = self.error_of(&leader.address).is_some();
        is_unreachable.then_some(follower.as_str())
    }

    /// Returns the address of a leader that others still name, although it is unreachable or has
    /// replied that it does not lead.
    fn former_leader(&self) -> Option<String> {
        let (_, leader) = self.follower.as_ref()?;
        let address = &leader.address;
        let replied = self.replied.contains(address);
        (replied || self.error_of(address).is_some()).then(|| address.clone())
    }

    /// Returns why this member could not be reached.
    fn error_of(&self, address: &str) -> Option<&Error> {
        let (_, error) = self.failed.iter().find(|(failed, _)| failed == address)?;
        Some(error)
    }

    /// Returns why there is no connection to a leader. `reached` says whether any member has ever replied to this
    /// client.
    fn failure(self, reached: bool) -> Error {
        if let Some(objection) = self.objection {
            return objection;
        }

        // A member's report about the leader is the next best explanation.
        if let Some((_, leader)) = &self.follower {
            let Leader { name, address, .. } = leader;
            return Error::NoLeader {
                reason: match self.error_of(address) {
                    Some(error) => format!(
                        "the leader, {name} at {address}, cannot be reached: {}",
                        reason(error)
                    ),
                    None => format!("{name} at {address} is no longer the leader"),
                },
            };
        }

        if let Some(address) = self.leaderless {
            return Error::NoLeader {
                reason: format!("{address} knows no leader"),
            };
        }

        if let Some(address) = self.unjoined {
            return Error::NoLeader {
                reason: format!("{address} is starting, or has not joined a cluster yet"),
            };
        }

        // Otherwise report a refusal. Prefer that of a busy member: it may accept a connection later, unlike one of
        // another version.
        let errors = || self.failed.iter().map(|(_, error)| error);
        let busy = errors().find(|error| matches!(error, Error::Overloaded { .. }));
        let refusal = errors().find(|error| !matches!(error, Error::Unreachable { .. }));
        if let Some(error) = busy.or(refusal) {
            return error.clone();
        }

        // Nobody has replied. If a member did earlier, the cluster exists, and is probably restarting.
        let reasons: Vec<_> = self
            .failed
            .iter()
            .map(|(address, error)| format!("{address}: {}", reason(error)))
            .collect();
        let reason = reasons.join("; ");
        if reached {
            Error::NoLeader { reason }
        } else {
            Error::Unreachable { reason }
        }
    }
}

/// Returns why a member failed, for a list that names its address.
pub(super) fn reason(error: &Error) -> String {
    match error {
        Error::Unreachable { reason } => reason.clone(),
        error => error.to_string(),
    }
}

impl Router {
    /// Connects to the leader, or with `stale` to the first member that replies. With `forwarding`,
    /// connects to another member if only that one can reach the leader. Members in `avoid` are tried
    /// last, and `except` not at all.
    ///
    /// The router keeps the connection for later requests. The caller must hold the router's lock for searches.
    pub(super) async fn look_for_leader(
        &self,
        stale: bool,
        forwarding: bool,
        avoid: &[String],
        except: Option<String>,
    ) -> Result<Link, Error> {
        let mut search = Search::begin(self, avoid);
        search.tried.extend(except.clone());
        let mut has_awaited_election = false;
        let mut greetings = FuturesUnordered::new();

        loop {
            // Greet one more member. The earlier greetings continue.
            if let Some(address) = search.next() {
                greetings.push(async move {
                    let greeted = self.greet(&address, None).await;
                    (address, greeted)
                });
            }

            // Wait a little for any reply. Without one, go on to the next member, or ask those that have replied again.
            let pause = if search.waiting.is_empty() {
                RETRY_INTERVAL
            } else {
                STAGGER
            };
            let Ok(reply) = tokio::time::timeout(pause, greetings.next()).await else {
                if search.waiting.is_empty() {
                    search.try_again();
                }
                continue;
            };

            match reply {
                Some((_, Ok((link, welcome)))) => {
                    if self.accept(&mut search, &link, welcome, stale).await {
                        return Ok(link);
                    }
                }
                Some((address, Err(error))) => search.failed.push((address, error)),

                // No greeting is running, but addresses are left.
                None if !search.waiting.is_empty() => {}

                // All members were tried, and none leads.
                None => {
                    // Start again if the cluster was restored. Do not move if it may still work: a follower may reach a
                    // leader that this client cannot, and the member that was left out or refused may lead.
                    let may_still_work =
                        search.detour().is_some() || except.is_some() || search.objection.is_some();
                    if !may_still_work && self.follow_restore(search.voters.len(), &search.failed) {
                        search = Search::begin(self, avoid);
                        continue;
                    }

                    // An election may be running, so wait once for its result.
                    if has_awaited_election || !forwarding || stale {
                        break;
                    }
                    has_awaited_election = true;
                    if let Some(link) = self.await_leader(&mut search).await {
                        return Ok(link);
                    }
                }
            }
        }

        // If the leader cannot be reached from here, let one of its followers forward the requests.
        if forwarding && let Some(through) = search.detour() {
            let through = through.to_owned();
            let follow_leader = false;
            match self.dial(&through, follow_leader).await {
                Ok((link, welcome)) => {
                    let may_follow = true;
                    if self.accept(&mut search, &link, welcome, may_follow).await {
                        self.forward_through(&link);
                        return Ok(link);
                    }
                }
                Err(error) => search.failed.push((through, error)),
            }
        }

        let reached = self.state().reached;
        Err(search.failure(reached))
    }

    /// Notes a greeting, and returns whether its member gets the requests. It must lead, unless it `may_follow`.
    async fn accept(
        &self,
        search: &mut Search,
        link: &Link,
        welcome: Welcome,
        may_follow: bool,
    ) -> bool {
        let address = link.address().to_owned();
        if !link.leads() && !may_follow {
            self.record_greeting(link, &welcome);
            search.note(address, welcome);
            return false;
        }

        search
            .answers
            .insert(address.clone(), Answer::Greeting(welcome.clone()));
        let is_first = self.state().trusted.is_none();
        self.state().is_on_trial = is_first;
        loop {
            match self.verdict(&address, &welcome, search) {
                Verdict::Use => break,
                Verdict::Ask(witnesses) => {
                    let answers = witnesses.into_iter().map(|witness| self.ask(witness));
                    search.answers.extend(join_all(answers).await);
                }
                Verdict::Refuse(objection) => {
                    self.state().any = None;
                    search.objection.get_or_insert(objection);
                    return false;
                }
            }
        }

        if !welcome.cluster_id.is_empty() {
            let mut state = self.state();
            (state.trusted, state.is_on_trial) = (Some(welcome.clone()), false);
        }
        self.record_greeting(link, &welcome);
        true
    }

    /// Judges a candidate by all that the client knows now.
    fn verdict(&self, address: &str, candidate: &Welcome, search: &Search) -> Verdict {
        let own = self.own.as_ref().map(|greeting| greeting());
        let known = self.addresses();
        let state = self.state();

        let evidence = Evidence {
            endpoints: &self.config.endpoints,
            known: &known,
            own: own.as_ref(),
            trusted: state.trusted.as_ref(),
            answers: &search.answers,
        };
        judge(address, candidate, &evidence)
    }

    /// Greets a witness. One that hangs must leave time for the request.
    async fn ask(&self, address: String) -> (String, Answer) {
        let (began, follow_leader) = (Instant::now(), true);
        let greeting = self.dial(&address, follow_leader);

        let answer = match tokio::time::timeout(self.config.timeout / 2, greeting).await {
            Ok(Ok((_, welcome))) => Answer::Greeting(welcome),
            Ok(Err(error @ Error::OtherCluster { .. })) => Answer::Foreign(error),
            Ok(Err(Error::Overloaded { .. })) | Err(_) => Answer::Silence,
            Ok(Err(_)) if began.elapsed() >= self.config.connect_timeout => Answer::Silence,
            Ok(Err(_)) => Answer::Down,
        };
        (address, answer)
    }

    /// Stores what a member reported in its greeting, and keeps its connection for requests.
    fn record_greeting(&self, link: &Link, welcome: &Welcome) {
        let local_leader = self.local_leader();
        let mut state = self.state();
        state.reached = true;

        // A member may know no leader. Keep what the router knows in that case.
        state.learn_members(welcome);
        if welcome.leader.is_some() {
            state.leader.clone_from(&welcome.leader);
        }

        if link.leads() {
            // All requests use this connection from now on, stale reads included.
            state.link = Some(link.clone());
            // A client inside a member compares with this later, to notice a change of the leader.
            state.local_leader = local_leader;
            state.any = None;
            state.silent = None;

            // Drop the other connections of the search, unless the client keeps them ready for the next failover.
            if !self.needs_standby() {
                state.open.clear();
            }
        } else {
            // This member can serve stale reads until the leader is found.
            state.any = Some(link.clone());
        }
    }

    /// Opens a connection that only the caller uses, as a watch does. The router only notes the members that it learns.
    pub(super) async fn dial_member(&self, address: &str) -> Result<Link, Error> {
        let follow_leader = false;
        let (link, welcome) = self.dial(address, follow_leader).await?;

        let mut state = self.state();
        state.reached = true;
        state.learn_members(&welcome);
        Ok(link)
    }

    /// Opens a connection to a member of this cluster. With `follow_leader`, the member names the leader instead of
    /// forwarding requests to it.
    pub(super) async fn dial(
        &self,
        address: &str,
        follow_leader: bool,
    ) -> Result<(Link, Welcome), Error> {
        let mut hello = Hello::new(Service::Data, follow_leader);

        // A member that forwards says so, because the leader accepts it even beyond its limit of connections.
        if self.config.relay {
            hello.set_forwarding();
        }

        // A client inside a member knows how slow the network and the disks are, and allows for that.
        let timeout = self
            .config
            .connect_timeout
            .saturating_add(2 * self.allowance());

        // The member in this process needs no socket.
        let (link, welcome) = match &self.local {
            Some(member) if member.address() == address => Link::local(member, hello),
            _ => Link::open(address, self.config.credentials.as_ref(), hello, timeout).await?,
        };

        self.check_cluster(address, &welcome.cluster_id)?;
        Ok((link, welcome))
    }

    /// Asks a member for the leader, over an open connection if there is one. Only on such a connection does the member
    /// wait as `await_leader` asks. A new connection is kept for the next greeting.
    pub(super) async fn greet(
        &self,
        address: &str,
        await_leader: Option<AwaitLeader>,
    ) -> Result<(Link, Welcome), Error> {
        let wait = await_leader
            .as_ref()
            .map_or(Duration::ZERO, |awaited| awaited.timeout);

        // Try the open connection first. A firewall may have dropped it while it was idle, so the timeout is short.
        let open = self.state().cached_link(address);
        if let Some(link) = open
            && let Some((link, welcome)) = link
                .greet(await_leader, STAGGER + self.allowance() + wait)
                .await
        {
            self.check_cluster(address, &welcome.cluster_id)?;
            return Ok((link, welcome));
        }

        let follow_leader = true;
        let (link, welcome) = self.dial(address, follow_leader).await?;
        self.state().open.insert(address.to_owned(), link.clone());
        Ok((link, welcome))
    }

    /// Asks all members that have replied to reply again when they know a new leader, or after [`LEADER_WAIT`].
    ///
    /// Returns a connection if one of them now leads. Otherwise `search` has the new replies, and the caller continues.
    async fn await_leader(&self, search: &mut Search) -> Option<Link> {
        let await_leader = Some(AwaitLeader {
            timeout: LEADER_WAIT,
            other_than: search.former_leader(),
        });
        let mut greetings: FuturesUnordered<_> = search
            .replied
            .iter()
            .cloned()
            .map(|address| {
                let await_leader = await_leader.clone();
                async move { (self.greet(&address, await_leader).await, address) }
            })
            .collect();

        while let Some((greeted, address)) = greetings.next().await {
            match greeted {
                Ok((link, welcome)) => {
                    let may_follow = false;
                    if self.accept(search, &link, welcome, may_follow).await {
                        return Some(link);
                    }

                    // The reply has queued addresses, perhaps that of the new leader. Let the caller try them at once.
                    if !search.waiting.is_empty() {
                        return None;
                    }
                }
                Err(error) => search.failed.push((address, error)),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the error of a search in which no node names a leader. Each node has an address and a cluster id.
    fn failure_with(nodes: &[(&str, &str)]) -> String {
        let mut search = Search::default();
        for &(address, cluster_id) in nodes {
            let welcome = Welcome {
                protocol: 1,
                cluster_id: cluster_id.to_owned(),
                node_id: 0,
                leader: None,
                members: Vec::new(),
                max_request_bytes: 0,
                lineage: None,
            };
            search.note(address.to_owned(), welcome);
        }

        let reached = true;
        search.failure(reached).to_string()
    }

    #[test]
    fn a_node_without_a_cluster_is_no_sign_of_an_outage() {
        let error = failure_with(&[("new:1", "")]);
        assert!(error.contains("has not joined a cluster"), "{error}");

        let error = failure_with(&[("member:1", "c1"), ("new:1", "")]);
        assert!(error.contains("member:1 knows no leader"), "{error}");
    }
}
