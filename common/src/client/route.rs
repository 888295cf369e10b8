//! Routes requests: holds what the client knows about the cluster, and the connection in use.
//!
//! A request calls [`Router::current`], which returns the open connection to the leader. If there is none,
//! [`Router::link`] runs a [search](super::search), and all waiting requests share its result. A request that fails
//! tells the router why: [`Router::follow`] notes a new leader, and [`Router::forget`] drops a connection. The next
//! request then searches again.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio_util::task::AbortOnDropHandle;

use super::{ClientConfig, link::Link, trust::contradicts};
use crate::{
    error::Error,
    protocol::{Descent, EmbeddedMember},
    transport::{Welcome, context_until},
    types::{Leader, Member, Revision},
};

/// How often to look for the leader in the background.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// How often a client in use asks for the members. All that it knows may be replaced while it stays connected.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);

/// The delay before a client opens standby connections. Short-lived clients need none.
const STANDBY_DELAY: Duration = Duration::from_secs(1);

/// How often to replace broken standby connections.
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct State {
    /// The connection to the leader, or to a member that forwards to it.
    pub(super) link: Option<Link>,
    /// A connection to any member, for stale reads while there is no leader.
    pub(super) any: Option<Link>,
    /// Connections by address. A search uses them instead of new ones.
    pub(super) open: HashMap<String, Link>,
    /// The task of [`keep_standby`].
    standby: Option<AbortOnDropHandle<()>>,
    pub(super) leader: Option<Leader>,
    /// The leader that the member in this process knew when `link` was found. It may lag behind.
    pub(super) local_leader: Option<Leader>,
    pub(super) members: Vec<Member>,
    /// The cluster of the first member that replied. Members of other clusters are rejected, until
    /// [`Router::follow_restore`] chooses one.
    pub(super) cluster: Option<ChosenCluster>,
    /// The greeting of the member that has last passed the [check](super::trust).
    pub(super) trusted: Option<Welcome>,
    /// Whether the check of the first member has begun, and has not passed. The next search then chooses `cluster` again.
    pub(super) is_on_trial: bool,
    /// Whether any member has ever replied. If so, unreachable members are probably restarting.
    pub(super) reached: bool,
    /// The address of a member that stopped responding. It is tried last.
    pub(super) silent: Option<String>,
    /// When the client last looked for the leader in the background.
    looked: Option<Instant>,
    /// When the client last asked for the members.
    listed: Option<Instant>,
}

/// The one cluster that a client uses.
pub(super) struct ChosenCluster {
    id: String,
    descent: Descent,
    /// The address at which the client first met it, for errors.
    met_at: String,
}

impl ChosenCluster {
    fn new(id: &str, met_at: &str) -> Self {
        Self {
            id: id.to_owned(),
            descent: Descent::of(id),
            met_at: met_at.to_owned(),
        }
    }
}

impl State {
    /// Returns the open connection to an address, if there is one.
    pub(super) fn cached_link(&mut self, address: &str) -> Option<Link> {
        self.open.retain(|_, link| !link.is_closed());
        self.open.get(address).cloned()
    }

    /// Notes the members that a greeting lists. Those of an old image must not make the client forget the real ones.
    pub(super) fn learn_members(&mut self, welcome: &Welcome) {
        let trusted = self.trusted.as_ref();
        let is_doubted = trusted.is_some_and(|trusted| contradicts(trusted, welcome));
        if !is_doubted && !welcome.members.is_empty() {
            self.members.clone_from(&welcome.members);
        }
    }
}

/// Keeps a connection to each voter, so that a change of leader needs no TLS handshake.
async fn keep_standby(router: Weak<Router>) {
    tokio::time::sleep(STANDBY_DELAY).await;

    while let Some(router) = router.upgrade() {
        let voters = router.members().into_iter().filter(|member| member.voter);
        let voters: Vec<String> = voters.map(|voter| voter.client_address).collect();

        // Drop the connections to former voters, and open the missing ones.
        router
            .state()
            .open
            .retain(|address, _| voters.contains(address));
        for address in &voters {
            if router.state().cached_link(address).is_none() {
                let _ = router.greet(address, None).await;
            }
        }

        // Do not keep the router alive during the pause, so that it ends with its last client.
        drop(router);
        tokio::time::sleep(STANDBY_INTERVAL).await;
    }
}

/// Returns the cluster that an error rejects, if it is a later relative of the client's.
pub(super) fn successor(error: &Error) -> Option<&str> {
    match error {
        Error::OtherCluster {
            cluster,
            first_cluster,
            ..
        } if Descent::of(cluster).succeeds(Descent::of(first_cluster)) => Some(cluster),
        _ => None,
    }
}

/// Returns the current greeting of the member that a client works for.
pub(super) type OwnGreeting = Box<dyn Fn() -> Welcome + Send + Sync>;

/// Finds the connection for each request. All clones of a client share it.
pub(super) struct Router {
    pub(super) config: ClientConfig,
    /// Why the configured endpoints must not be used. `config` then has none.
    refusal: Option<Error>,
    /// The member in this process.
    pub(super) local: Option<Arc<dyn EmbeddedMember>>,
    pub(super) own: Option<OwnGreeting>,
    state: Mutex<State>,
    /// Held during a search, so that many waiting requests share one. Contains the last failure, so
    /// that requests that waited for this search do not repeat it.
    search: tokio::sync::Mutex<Option<(Instant, Error)>>,
}

impl Router {
    pub(super) fn new(
        mut config: ClientConfig,
        local: Option<Arc<dyn EmbeddedMember>>,
        own: Option<OwnGreeting>,
    ) -> Self {
        let addresses = config.addresses();
        let refusal = addresses.as_ref().err().cloned();
        config.endpoints = addresses.unwrap_or_default();

        Self {
            config,
            refusal,
            local,
            own,
            state: Mutex::default(),
            search: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the time that the member in this process adds to its timeouts.
    pub(super) fn allowance(&self) -> Duration {
        self.local
            .as_ref()
            .map_or(Duration::ZERO, |member| member.allowance())
    }

    /// Whether new connections are slow enough to open them in advance.
    pub(super) fn needs_standby(&self) -> bool {
        self.config.credentials.is_some() && !self.config.relay
    }

    pub(super) fn members(&self) -> Vec<Member> {
        self.state().members.clone()
    }

    pub(super) fn leader(&self) -> Option<Leader> {
        self.state().leader.clone()
    }

    /// Returns the configured endpoints, followed by the other known members.
    pub(super) fn addresses(&self) -> Vec<String> {
        let mut all = self.config.endpoints.clone();
        for member in &self.state().members {
            if !all.contains(&member.client_address) {
                all.push(member.client_address.clone());
            }
        }
        all
    }

    /// Connects for the first time. Succeeds without a leader, because requests wait for one.
    pub(super) async fn start(self: &Arc<Self>) -> Result<(), Error> {
        match self.link(true, &[]).await {
            Ok(_) | Err(Error::NoLeader { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the current connection, if it suits the request and is not to a member in `avoid`.
    pub(super) fn current(self: &Arc<Self>, stale: bool, avoid: &[String]) -> Option<Link> {
        let mut state = self.state();
        let avoided = |link: &Link| avoid.iter().any(|address| address == link.address());
        let live = |link: &&Link| !link.is_closed() && !avoided(link);

        match state.link.as_ref().filter(live).cloned() {
            Some(link) => {
                // Keep the route up to date, without delaying the request. A client inside a member, and a relay, need
                // no list of members.
                if !link.leads() {
                    self.search_in_background(&mut state, None);
                } else if self.local.is_none() && !self.config.relay {
                    self.list_in_background(&mut state, &link);
                }
                Some(link)
            }
            None if stale => state.any.as_ref().filter(live).cloned(),
            None => None,
        }
    }

    /// Returns a connection to the leader, or with `stale` to any member. Members in `avoid` are tried
    /// last, in this order.
    ///
    /// The future is boxed because it is large and rarely needed.
    pub(super) fn link<'a>(
        self: &'a Arc<Self>,
        stale: bool,
        avoid: &'a [String],
    ) -> BoxFuture<'a, Result<Link, Error>> {
        Box::pin(async move {
            if let Some(refusal) = &self.refusal {
                return Err(refusal.clone());
            }

            let waiting_since = Instant::now();
            let mut last_failure = self.search.lock().await;

            // Another search may have ended during the wait for the lock. Share its result, good or bad.
            if let Some(link) = self.current(stale, avoid) {
                return Ok(link);
            }
            if let Some((failed_at, error)) = &*last_failure
                && *failed_at >= waiting_since
            {
                return Err(error.clone());
            }

            let may_forward = !self.config.relay;
            let found = self.look_for_leader(stale, may_forward, avoid, None).await;
            if found.is_ok() && self.needs_standby() {
                self.start_standby();
            }

            *last_failure = found.clone().err().map(|error| (Instant::now(), error));
            found
        })
    }

    /// Starts [`keep_standby`], unless it runs already.
    fn start_standby(self: &Arc<Self>) {
        self.state().standby.get_or_insert_with(|| {
            let task = crate::task::spawn(keep_standby(Arc::downgrade(self)));
            AbortOnDropHandle::new(task)
        });
    }

    /// Rejects members of another cluster than the first member's. A member whose data directory was
    /// deleted may have formed a new cluster.
    pub(super) fn check_cluster(&self, address: &str, cluster: &str) -> Result<(), Error> {
        // A member has no id while its cluster is being formed, so there is nothing to compare.
        if cluster.is_empty() {
            return Ok(());
        }

        let mut state = self.state();
        let chosen = state
            .cluster
            .get_or_insert_with(|| ChosenCluster::new(cluster, address));
        if chosen.id == cluster {
            return Ok(());
        }

        Err(Error::OtherCluster {
            address: address.to_owned(),
            cluster: cluster.to_owned(),
            first: chosen.met_at.clone(),
            first_cluster: chosen.id.clone(),
        })
    }

    /// Moves to the latest successor of the cluster among the members that a search has rejected. Returns whether
    /// there is one.
    ///
    /// The client stays while most voters of its cluster have replied: they may be electing a leader, and the other
    /// cluster may be a test of a backup. A member never moves.
    pub(super) fn follow_restore(&self, replied: usize, failed: &[(String, Error)]) -> bool {
        let mut state = self.state();
        let voters = state.members.iter().filter(|member| member.voter).count();
        if replied > voters / 2 || self.local.is_some() || self.config.relay {
            return false;
        }

        let successors = failed
            .iter()
            .filter_map(|(address, error)| Some((address, successor(error)?)));
        let Some((address, cluster)) = successors.max_by_key(|(_, id)| Descent::of(id).restored_at)
        else {
            return false;
        };

        // Move, and forget all connections to the old cluster.
        tracing::debug!(%address, %cluster, "the cluster was restored");
        state.cluster = Some(ChosenCluster::new(cluster, address));
        (state.link, state.any, state.leader, state.silent) = (None, None, None, None);
        state.open.clear();
        true
    }

    /// Returns [`Link::restored_at`] for the current cluster.
    pub(super) fn restored_at(&self) -> Revision {
        let state = self.state();
        state
            .cluster
            .as_ref()
            .map_or(0, |cluster| cluster.descent.restored_at)
    }

    /// Whether the connection for writes is open, and belongs to this cluster.
    pub(super) fn is_connected_to(&self, restored_at: Revision) -> bool {
        let state = self.state();
        state
            .link
            .as_ref()
            .is_some_and(|link| !link.is_closed() && link.restored_at == restored_at)
    }

    /// Returns the leader that the member in this process knows.
    pub(super) fn local_leader(&self) -> Option<Leader> {
        self.local.as_ref()?.welcome().leader
    }

    /// Whether another leader is known since a connection was found. A client inside a member asks that member. Any
    /// other starts a search, whose result a later call sees.
    pub(super) fn is_deposed(self: &Arc<Self>, link: &Link) -> bool {
        let known = self.local_leader();
        let mut state = self.state();
        if self.local.is_some() {
            let has_changed = known != state.local_leader;
            return has_changed && known.is_some_and(|leader| leader.address != link.address());
        }

        // Leave this member out of the search. It may only be slow, and a greeting that times out would close its
        // connection.
        self.search_in_background(&mut state, Some(link.address()));
        let current = state.link.as_ref();
        current.is_some_and(|current| current.leads() && current.address() != link.address())
    }

    /// Drops a connection whose token was rejected, if there is a new token. Returns whether there is.
    pub(super) async fn replace_token(&self, link: &Link, deadline: Instant) -> bool {
        let Some(credentials) = &self.config.credentials else {
            return false;
        };

        let is_replaced = credentials.await_reload(link.token(), deadline).await;
        if is_replaced {
            self.forget(link, false);
        }
        is_replaced
    }

    /// Looks for the leader in the background, while a member forwards requests or is slow to reply.
    fn search_in_background(self: &Arc<Self>, state: &mut State, except: Option<&str>) {
        if state
            .looked
            .is_some_and(|at| at.elapsed() < SEARCH_INTERVAL)
        {
            return;
        }
        state.looked = Some(Instant::now());

        let (this, except) = (Arc::clone(self), except.map(str::to_owned));
        crate::task::spawn(async move {
            let _one_at_a_time = this.search.lock().await;
            if let Err(error) = this.look_for_leader(false, false, &[], except).await {
                tracing::debug!(%error, "no leader was found, so the connection stays");
            }
        });
    }

    /// Updates the members in the background, if that is due.
    fn list_in_background(self: &Arc<Self>, state: &mut State, link: &Link) {
        let now = Instant::now();
        if now - *state.listed.get_or_insert(now) < MEMBERS_INTERVAL {
            return;
        }
        state.listed = Some(now);

        let (this, data) = (Arc::clone(self), link.data.clone());
        crate::task::spawn(async move {
            let greeting = data.greet(context_until(now + MEMBERS_INTERVAL), None);
            if let Ok(Ok(welcome)) = greeting.await {
                let mut state = this.state();
                state.learn_members(&welcome);
                state.trusted = Some(welcome);
            }
        });
    }

    /// Notes the leader that a member has named. The connection to that member then only serves stale reads.
    pub(super) fn follow(&self, link: &Link, leader: Option<&Leader>) {
        let mut state = self.state();
        state.leader = leader.cloned();
        if state.link.as_ref().is_some_and(|current| current.is(link)) {
            state.any = state.link.take();
        }
    }

    /// Drops a connection that is broken, or whose member is `silent`.
    pub(super) fn forget(&self, link: &Link, silent: bool) {
        link.close();

        let mut state = self.state();
        let state = &mut *state;
        state.open.retain(|_, open| !open.is(link));

        // Many requests may report the same connection. A late report must not drop the one that has replaced it.
        for slot in [&mut state.link, &mut state.any] {
            if slot.as_ref().is_some_and(|held| held.is(link)) {
                *slot = None;
                state.leader = None;
                if silent {
                    state.silent = Some(link.address().to_owned());
                }
            }
        }
    }

    /// Uses a member that forwards from now on.
    pub(super) fn forward_through(&self, link: &Link) {
        let mut state = self.state();
        state.link = Some(link.clone());
        state.looked = Some(Instant::now());
    }
}
