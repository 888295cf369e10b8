//! The one object that the server knows. It decides only whether the member has joined, and leaves the rest to a part.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client, ClientConfig, Error,
    protocol::{
        Command, ControlRequest, Step, StepResult,
        etcd::{DEFAULT_NAMESPACE, Reply, Txn},
    },
    token::{InvalidToken, Token},
    transport::{LATEST_PROTOCOL, Welcome},
    types::{
        AssignRoleRequest, AssignedRole, CollectionKind, ConnectedClient, Consistency, Grant,
        Member, MemberDetails, MemberStatus, Revision,
    },
};
use futures::future::{self, Either, FutureExt};
use raftnoded_base::{
    process::connections::Places,
    tls::{GivenCertificate, Keys},
};
use raftnoded_state::{
    hub::Hub,
    state_machine::{self, KeyRange, cost::estimate},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{joined::Joined, local::LocalParts};
use crate::{
    redis::expiry::Calendar,
    service::{
        access::{accounts::Accounts, need::Need, permit::Permit},
        budget::{Account, Budget, Purpose, Reserved},
        census::Census,
        context::{
            call::Call,
            lifecycle::Lifecycle,
            node::LocalNode,
            replica::Replica,
            sender::{Caller, Identity, Protocol},
            settings::Settings,
        },
        etcd::{cluster::MemberState, leases::Leases, ranges, revisions::Header, watches::Watches},
        fitness::Fitness,
        limits::Bounds,
        reports::{
            clients::{Library, Listed},
            summary::Summary,
        },
        requests::{
            admission, large_change::LargeChanges, large_read::LargeRead, read::Read,
            reply_size::reply_bytes,
        },
        routing::route::greeting,
        rules::control,
        rules::{self, etcd::check_parts},
    },
};

/// The operations of one member.
pub struct Service {
    local: LocalParts,
    joined: OnceLock<Arc<Joined>>,
}

/// The start and the stop.
impl Service {
    /// Creates a member without a cluster.
    pub fn new(node: LocalNode) -> Arc<Self> {
        Arc::new(Self {
            local: LocalParts::assemble(node),
            joined: OnceLock::new(),
        })
    }

    /// Makes the member part of a cluster, and returns the parts that this creates. Later calls change nothing.
    pub(crate) fn join(&self, replica: Replica) -> Arc<Joined> {
        let joined = self.joined.get_or_init(|| {
            let joined = Joined::assemble(&self.local, Arc::new(replica));

            // The local parts get the replica before any request can reach the new ones.
            self.local.lifecycle.join(&joined.replica);
            Arc::new(joined)
        });
        Arc::clone(joined)
    }

    /// Rejects new requests from now on, and waits for running ones, at most for `timeout`.
    pub async fn drain(&self, timeout: Duration) {
        self.local.lifecycle.close();

        // The new verdict sends waiting clients away at once.
        self.local.fitness.judge();
        self.local.lifecycle.end_requests(timeout).await;
    }

    /// Returns a token that is cancelled when the member starts to drain. A shared one would be a contended lock.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.local.lifecycle.stopping().child_token()
    }

    /// Returns the parts that need a cluster, once they exist.
    pub(in crate::service) fn joined(&self) -> Option<&Joined> {
        self.joined.get().map(Arc::as_ref)
    }

    /// Returns the parts that need a cluster, or why the member has none yet.
    pub(in crate::service) fn require_joined(&self) -> Result<&Joined, Error> {
        self.joined()
            .ok_or_else(|| self.local.lifecycle.not_started())
    }

    /// Returns the parts for a write, a read or a watch, or else its [refusal](Lifecycle::refusal). Only that calls
    /// `limits`, because the parts check the limits themselves.
    pub(in crate::service) fn joined_for(
        &self,
        limits: impl FnOnce() -> Result<(), Error>,
    ) -> Result<&Joined, Error> {
        self.joined()
            .ok_or_else(|| self.local.lifecycle.refusal(limits()))
    }

    /// Like [`joined_for`](Self::joined_for), with the limits of a command.
    pub(in crate::service) fn joined_for_write(&self, command: &Command) -> Result<&Joined, Error> {
        self.joined_for(|| {
            rules::of_command(command)
                .limits(&self.bounds().widest())
                .map(drop)
        })
    }

    /// Like [`joined_for`](Self::joined_for), for a request without limits.
    pub(in crate::service) fn joined_for_any(&self) -> Result<&Joined, Error> {
        self.joined_for(|| Ok(()))
    }

    fn replica(&self) -> Option<&Replica> {
        self.joined().map(|joined| &*joined.replica)
    }
}

/// The properties and the parts of this member.
impl Service {
    pub(in crate::service) fn local(&self) -> &LocalParts {
        &self.local
    }

    /// Returns the fixed properties of this member.
    pub(crate) fn node(&self) -> &LocalNode {
        &self.local.node
    }

    /// Returns the address of this member for clients.
    pub fn client_address(&self) -> &str {
        &self.local.node.client_address
    }

    /// Returns the certificate of `--tls-cert`.
    pub(crate) fn certificate(&self) -> Option<&Arc<GivenCertificate>> {
        self.local.node.certificate.as_ref()
    }

    /// Returns the keys of this member, if the cluster is closed.
    pub(crate) fn keys(&self) -> Option<&Keys> {
        self.local.node.keys.as_deref()
    }

    /// Returns the limits of this member.
    pub fn bounds(&self) -> Bounds {
        self.local.settings.bounds()
    }

    /// Returns the settings of the cluster.
    pub(crate) fn settings(&self) -> &Settings {
        &self.local.settings
    }

    /// Returns the resources that all requests share.
    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.local.budget
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.local.lifecycle
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.local.accounts
    }

    pub(crate) fn fitness(&self) -> &Arc<Fitness> {
        &self.local.fitness
    }

    pub(crate) fn census(&self) -> &Arc<Census> {
        &self.local.census
    }

    pub(crate) fn large_changes(&self) -> Option<&LargeChanges> {
        Some(&self.joined()?.large_changes)
    }
}

/// What this member knows about its cluster. Nothing here checks rights.
impl Service {
    /// Returns the greeting for a client.
    pub fn welcome(&self) -> Welcome {
        let mut welcome = Welcome {
            protocol: LATEST_PROTOCOL,
            cluster_id: String::new(),
            node_id: 0,
            leader: None,
            members: Vec::new(),
            max_request_bytes: self.bounds().max_run_bytes() as u64,
            lineage: None,
        };

        if let Some(replica) = self.replica() {
            welcome = Welcome {
                max_request_bytes: welcome.max_request_bytes,
                ..greeting(&replica.raft)
            };
            if self.local.lifecycle.is_closed() {
                welcome.leader = None;
            }
        }
        welcome
    }

    /// Returns whether this member knows a leader that has a majority.
    pub(crate) fn is_in_contact(&self) -> bool {
        self.replica().is_some_and(|Replica { consensus, .. }| {
            consensus.leader().is_some() && !consensus.has_lost_quorum()
        })
    }

    /// Returns whether writes wait for a leader or a majority, rather than for work.
    pub(crate) fn is_stalled(&self) -> bool {
        self.replica().is_none_or(Replica::is_stalled)
    }

    /// See [`Timeouts::allowance`](raftnoded_raft::Timeouts::allowance).
    pub(crate) fn allowance(&self) -> Duration {
        self.replica()
            .map_or(Duration::ZERO, |replica| replica.consensus.allowance())
    }

    /// Returns how many batches of requests should be in progress at a time.
    pub(crate) fn overlap(&self) -> usize {
        self.replica()
            .map_or(1, |replica| replica.consensus.overlap())
    }

    /// Returns the date of the cluster, for the commands of Redis.
    pub(crate) fn calendar(&self) -> Calendar {
        self.replica()
            .map_or_else(Calendar::default, Replica::calendar)
    }

    /// Returns whether writes to a namespace may soon have to wait for an eviction.
    pub(crate) fn may_await_eviction(&self, namespace: &str) -> bool {
        let disk = &self.local.node.disk;
        self.replica()
            .is_some_and(|replica| admission::caches::may_await_eviction(replica, disk, namespace))
    }

    /// Returns whether the cluster is known to have a feature level.
    pub(crate) fn has_level(&self, level: common::types::FeatureLevel) -> bool {
        self.replica()
            .is_some_and(|replica| replica.consensus.has_level(level))
    }

    /// Returns the hub as it is.
    pub(crate) fn hub(&self) -> Result<&Hub, Error> {
        Ok(&self.require_joined()?.replica.hub)
    }

    /// Returns the hub once it has every change that was acknowledged before the call.
    pub(crate) async fn current_hub(&self) -> Result<&Hub, Error> {
        let joined = self.joined_for_any()?;
        joined.catch_up.current_hub().await
    }

    /// Returns the length of a collection in the state of this member, or 0 for any other key.
    pub(crate) fn stale_length(&self, namespace: &str, key: &Bytes, kind: CollectionKind) -> u64 {
        let length =
            |replica: &Replica| state_machine::length(&*replica.engine, namespace, key, kind).ok();
        self.replica().and_then(length).unwrap_or(0)
    }

    /// Returns about how many items a group has yet to deliver in the state of this member, or `None` if there is no
    /// such group.
    pub(crate) fn stale_backlog(&self, namespace: &str, key: &[u8], group: &[u8]) -> Option<u64> {
        state_machine::backlog(&*self.replica()?.engine, namespace, key, group).ok()?
    }
}

/// Logins and rights.
impl Service {
    /// Finds out who sends a request.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], or why the token cannot be checked now.
    pub(crate) async fn authenticate(
        &self,
        caller: Caller,
        token: Option<Result<Token, InvalidToken>>,
    ) -> Result<Identity, Error> {
        let logins = &self.local.logins;
        let Some(claim) = logins.examine(caller, token)? else {
            return Ok(Identity::Cluster);
        };

        let joined = self.require_joined()?;
        logins
            .verify(&joined.replica, &joined.catch_up, caller, claim)
            .await
    }

    /// Cancels `connection` when its caller is removed from the cluster, if the caller is a member. Dropping
    /// the result ends the wait.
    pub(crate) fn close_on_removal(
        &self,
        caller: Caller,
        connection: CancellationToken,
    ) -> Option<AbortOnDropHandle<()>> {
        let key = caller.key?;
        let replica = Arc::clone(&self.joined()?.replica);
        Some(AbortOnDropHandle::new(common::task::spawn(async move {
            replica.raft.keyring().key_revoked(key).await;
            connection.cancel();
        })))
    }

    /// See [`Permits::permit`](crate::service::access::permit::Permits::permit). A sender with all rights gets its
    /// permit even before the join.
    pub(in crate::service) async fn permit(
        &self,
        sender: Identity,
        need: Need<'_>,
    ) -> Result<Permit, Error> {
        if let Some(permit) = Permit::of_cluster(sender) {
            return Ok(permit);
        }

        let joined = self.joined_for_any()?;
        joined.permits.permit(sender, need).await
    }

    /// Checks whether the sender may read the keys or channels with a prefix.
    ///
    /// # Errors
    /// See [`Service::permit`].
    pub(crate) async fn check_reading(
        &self,
        sender: Identity,
        namespace: &str,
        prefix: &[u8],
    ) -> Result<(), Error> {
        let keys = KeyRange::with_prefix(prefix);
        self.permit(sender, Need::Keys(namespace, &keys))
            .await
            .map(drop)
    }

    /// Returns whether the sender may read the keys with a prefix. A refusal gets no audit line.
    pub(crate) fn may_read(&self, sender: Identity, namespace: &str, prefix: &[u8]) -> bool {
        self.local.accounts.may(
            sender,
            &Need::Keys(namespace, &KeyRange::with_prefix(prefix)),
        )
    }

    /// Checks whether the sender may apply steps. They are checked again when they run.
    ///
    /// # Errors
    /// See [`Service::permit`].
    pub(crate) async fn check_steps(&self, sender: Identity, steps: &[Step]) -> Result<(), Error> {
        self.permit(sender, Need::Steps(steps)).await.map(drop)
    }
}

/// Requests that take another way than an [`RpcConnection`](crate::service::RpcConnection).
impl Service {
    /// Counts a result in the metrics if it is an error, as an `RpcConnection` does.
    fn counted<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        self.local.statistics.count_error(&result);
        result
    }

    /// Runs steps that only read, on one state. They return up to
    /// [`max_large_read`](raftnoded_base::limits::max_large_read), and the caller reserves that memory.
    pub(crate) async fn read_large_steps(
        &self,
        call: &Call,
        steps: Vec<Step>,
    ) -> Result<Vec<StepResult>, Error> {
        let request = LargeRead::new(steps, self.bounds().scale);
        let joined = self.joined_for(|| request.rules().limits())?;

        let reading = joined
            .reads
            .read_locally(call, Consistency::Linearizable, &request);
        Ok(self.counted(reading.await)?.results)
    }

    /// Reserves memory for the values that a command would return now. A protocol with concurrent requests keeps it
    /// until the reply has its own, so that no outcomes pile up for a slow client.
    pub(crate) async fn reserve_results(
        &self,
        account: &Account,
        command: &Command,
        deadline: tokio::time::Instant,
    ) -> Result<Reserved, Error> {
        let values = rules::cost_of(command).1.returned;
        if values == 0 {
            return Ok(Reserved::default());
        }

        let reserving = async {
            let bytes = self.value_bytes(command, values).await;
            account
                .reserve_until(Purpose::Results, bytes, deadline)
                .await
        };
        // Boxed to keep the request's future small.
        self.counted(Box::pin(reserving).await)
    }

    /// Returns the size of the `values` that a command would return now.
    ///
    /// A follower that cannot read its state can still forward the command. It then assumes the largest size.
    pub(in crate::service) async fn value_bytes(&self, command: &Command, values: usize) -> usize {
        let largest = estimate::largest_reply(values, self.bounds().max_value_bytes);
        let Some(replica) = self.replica() else {
            return largest;
        };

        let estimating = reply_bytes(replica, &self.local.budget, command, values);
        estimating.await.unwrap_or(largest)
    }
}

/// The requests of etcd clients.
impl Service {
    /// Returns the namespace of a sender's etcd requests. It need not exist.
    pub(crate) async fn etcd_namespace(&self, sender: Identity) -> Result<String, Error> {
        let permit = self.permit(sender, Need::Token).await?;
        Ok(permit.etcd().unwrap_or(DEFAULT_NAMESPACE).to_owned())
    }

    /// Returns the header of a reply with this revision. Later reads on this member will include the revision.
    pub(crate) fn etcd_header(&self, revision: Revision) -> Header {
        self.joined().map_or_else(Header::default, |joined| {
            joined.etcd.revisions.header(revision)
        })
    }

    /// Returns the highest revision that this member has applied, or has told a client.
    pub(crate) fn etcd_revision(&self) -> Revision {
        self.joined()
            .map_or(0, |joined| joined.etcd.revisions.latest())
    }

    /// Returns whether the leader rejects new data for lack of memory or disk space.
    pub(crate) async fn is_full(&self) -> Result<bool, Error> {
        let joined = self.require_joined()?;
        joined.etcd.cluster.is_full().await
    }

    /// Returns the members. Each client needs them, so that takes no grant.
    pub(crate) async fn etcd_members(&self, is_linearizable: bool) -> Result<Vec<Member>, Error> {
        if is_linearizable {
            let joined = self.joined_for_any()?;
            joined.catch_up.wait().await?;
        }
        Ok(self.require_joined()?.replica.consensus.members())
    }

    /// Returns the state of this member. The size is 0 unless the sender may see the namespace.
    pub(crate) async fn etcd_member_state(
        &self,
        (sender, namespace): (Identity, &str),
    ) -> Result<MemberState, Error> {
        let permit = self.permit(sender, Need::Token).await?;
        let joined = self.require_joined()?;
        joined.etcd.cluster.member_state(&permit, namespace).await
    }

    /// See [`ranges::admit`].
    pub(crate) fn admit_etcd(&self, account: &Account, txn: &Txn) -> Result<Reserved, Error> {
        self.counted(ranges::admit(account, txn))
    }

    /// See [`Ranges::read`](crate::service::etcd::ranges::Ranges::read).
    pub(crate) fn read_etcd<'a>(
        &'a self,
        times: (&'a Call, Instant),
        request: (String, Txn),
        consistency: Consistency,
        memory: (&'a Account, usize),
    ) -> impl Future<Output = Result<(Reply, Reserved), Error>> + 'a {
        let joined = if consistency.is_stale() {
            self.require_joined()
        } else {
            self.joined_for(|| check_parts(&request.1))
        };

        // An async function would store the arguments a second time.
        let reading = match joined {
            Ok(joined) => {
                Either::Left(joined.etcd.ranges.read(times, request, consistency, memory))
            }
            Err(error) => Either::Right(future::err(error)),
        };
        reading.map(|result| self.counted(result))
    }

    /// Returns the part that reads the leases of etcd clients.
    pub(crate) fn etcd_leases(&self) -> Result<&Leases, Error> {
        Ok(&self.joined_for_any()?.etcd.leases)
    }

    /// Starts a stream without watches, for a sender and its namespace.
    pub(crate) fn etcd_watches(
        &self,
        tenant: (Identity, &str),
        account: &Account,
    ) -> Result<Watches, Error> {
        Watches::new(&self.joined_for_any()?.etcd.streams, tenant, account)
    }
}

/// Spares, for protocols that have no control connection to the leader.
impl Service {
    pub(crate) fn spares(&self) -> Vec<u64> {
        let replica = self.replica();
        replica.map_or_else(Vec::new, |replica| replica.consensus.spares())
    }

    /// Makes a learner a spare, or a spare a plain learner.
    ///
    /// The leader gets the request with the rights of this member. So the rules for the sender are applied here.
    pub(crate) async fn set_spare(
        &self,
        sender: Identity,
        id: u64,
        is_spare: bool,
    ) -> Result<(), Error> {
        let role = AssignedRole::of_learner(is_spare);
        let request = AssignRoleRequest { id, role };
        let rules = control::rules(&ControlRequest::AssignRole { request });
        self.permit(sender, Need::Grant(rules.grant)).await?;
        let members = self.require_joined()?.replica.raft.members();
        let line = match rules.audit {
            Some(audit) => self.local.audit.begin(sender, audit).await?,
            None => None,
        };

        let mut config = ClientConfig::new(members.iter().map(|member| &member.client_address));
        config.credentials = self.keys().map(|keys| keys.credentials().clone());
        let result = Client::new(config).set_spare(id, is_spare).await;

        self.local.audit.record_result(line, result.as_ref().err());
        result.map(drop)
    }
}

/// Reports. They work in every stage of the member.
impl Service {
    /// Returns the status for a client that may monitor the member.
    pub(crate) async fn show_status(
        &self,
        sender: Identity,
    ) -> Result<(MemberStatus, MemberDetails), Error> {
        self.permit(sender, Need::Grant(Grant::Monitor)).await?;
        Ok(self.local.status.report())
    }

    /// Returns the metrics for a client that may monitor the member.
    pub(crate) async fn show_metrics(&self, sender: Identity) -> Result<String, Error> {
        self.permit(sender, Need::Grant(Grant::Monitor)).await?;
        Ok(self.local.metrics.of_member())
    }

    /// Returns the metrics of the namespaces with a prefix, for a client that may monitor the member.
    pub(crate) async fn show_namespace_metrics(
        &self,
        sender: Identity,
        prefix: &str,
    ) -> Result<String, Error> {
        self.permit(sender, Need::Grant(Grant::Monitor)).await?;
        self.local.metrics.of_namespaces(prefix).await
    }

    /// Returns the status. It checks no rights.
    pub fn status(&self) -> MemberStatus {
        self.local.status.status()
    }

    /// Returns the newer fields of the status, except for the problems. It checks no rights.
    pub(crate) fn details(&self) -> MemberDetails {
        self.local.status.details()
    }

    pub(crate) fn summary(&self, namespace: &str) -> Result<Summary, Error> {
        let LocalParts {
            clients,
            usage,
            lifecycle,
            ..
        } = &self.local;
        Summary::collect(clients, usage, lifecycle.joined(), namespace)
    }

    /// Checks whether the process works. If not, a restart helps.
    pub fn check_live(&self) -> Result<(), String> {
        self.local.status.check_live()
    }

    /// Checks whether this member can serve requests; with `stale`, whether it can serve stale reads.
    pub fn check_ready(&self, stale: bool) -> Result<(), String> {
        self.local.status.check_ready(stale)
    }

    /// Adds a port whose limit of connections the status reports.
    pub(crate) fn add_port(&self, places: Places) {
        self.local.problems.add_port(places);
    }

    /// Lists a new connection until the result is dropped.
    pub(crate) fn enter_connection(
        &self,
        protocol: Protocol,
        address: Option<SocketAddr>,
    ) -> Listed<'_> {
        self.local.clients.enter(protocol, address)
    }

    /// Returns the oldest connections that a sender may see.
    pub(crate) fn clients(&self, viewer: Identity) -> Vec<ConnectedClient> {
        self.local.clients.list(viewer)
    }

    /// Returns the library of a connection. It is empty unless the client has named it.
    pub(crate) fn library(&self, id: u64) -> Library {
        self.local.clients.library(id)
    }

    pub(crate) fn set_library(&self, id: u64, library: &Library) {
        self.local.clients.set_library(id, library);
    }
}
