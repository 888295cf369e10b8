//! Clients that stay connected: watchers, subscribers, blocked workers, holders of leases, and waiters for locks.
//!
//! Each one leaves its member only when the real library would. A partner gives it work: it changes the watched key,
//! pushes jobs, or takes the lock for a moment.

mod balancer;
mod etcd;
mod http;
mod lease;
mod native;
mod redis;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use common::Client;
use simulator::Machine;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{PROGRESS_WITHIN, Promise, plan::Plan, weather::Weather};
use crate::harness::{
    cluster::{Cluster, Failure, client_config},
    grpc,
    simulation::machine,
};
use balancer::Balancer;

/// The namespace of the keys that clients renew.
pub(super) const RENEWED: &str = "renewed";

/// The timeout of a connection attempt, and of a request that does not wait for others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The pause of a partner between two pieces of work, and that of a client before it tries the next member.
const PACE: Duration = Duration::from_millis(500);
const BACKOFF: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    NativeWatcher,
    NativeLeaseHolder,
    NativeLockWaiter,
    /// It renews the TTL of a key.
    KeyRenewer,
    HttpWatcher,
    HttpLeaseHolder,
    HttpLockWaiter,
    /// It waits for the elements of a list.
    RedisWorker,
    /// It waits for the items of a stream, in a consumer group.
    RedisConsumer,
    RedisSubscriber,
    EtcdWatcher,
    EtcdLeaseHolder,
    EtcdLockWaiter,
}

use Kind::*;

impl Kind {
    pub(super) const ALL: [Self; 13] = [
        NativeWatcher,
        NativeLeaseHolder,
        NativeLockWaiter,
        KeyRenewer,
        HttpWatcher,
        HttpLeaseHolder,
        HttpLockWaiter,
        RedisWorker,
        RedisConsumer,
        RedisSubscriber,
        EtcdWatcher,
        EtcdLeaseHolder,
        EtcdLockWaiter,
    ];

    /// Returns whether it stays with the address that it was given. The others learn those of the members.
    fn can_be_balanced(self) -> bool {
        matches!(
            self,
            HttpWatcher
                | HttpLeaseHolder
                | HttpLockWaiter
                | EtcdWatcher
                | EtcdLeaseHolder
                | EtcdLockWaiter
        )
    }

    /// Returns whether it waits for work. The others only must keep what they own.
    fn waits(self) -> bool {
        !matches!(
            self,
            NativeLeaseHolder | KeyRenewer | HttpLeaseHolder | EtcdLeaseHolder
        )
    }
}

/// A promise that was broken for a client.
pub(super) struct Complaint {
    pub(super) promise: Promise,
    /// Its member. The native client chooses its own.
    pub(super) member: Option<usize>,
    pub(super) what: String,
}

/// The time from which on a majority is sound.
#[derive(Clone, Copy)]
struct Demand {
    since: Instant,
    has_sick_member: bool,
}

/// A client, and what it has seen.
struct Seat {
    kind: Kind,
    /// It names the keys of the client.
    name: String,
    /// The client addresses and machines of all members.
    members: Vec<(String, &'static Machine)>,
    first: usize,
    /// The only address that it knows, if it is behind a load balancer.
    balancer: Option<String>,
    /// A gRPC client with one address retries on the same connection, until that ends.
    grpc: RefCell<Option<grpc::Grpc>>,
    /// Its timeouts and TTLs suit this weather.
    weather: Weather,
    member: Cell<Option<usize>>,
    /// The member at which it has waited in vain for most of the time that it may take.
    kept_by: Cell<Option<usize>>,
    /// `None` once it has starved.
    progress: Cell<Option<Instant>>,
    demand: Cell<Option<Demand>>,
    /// When it sent the last renewal of its key that succeeded.
    renewed: Cell<Option<Instant>>,
    /// Why it last left a member.
    last_error: RefCell<String>,
    /// The version of the watched key.
    version: Cell<Option<u64>>,
    /// The jobs or messages that the cluster has acknowledged, and those that the client has received.
    sent: RefCell<BTreeSet<u64>>,
    received: RefCell<BTreeSet<u64>>,
    complaints: RefCell<Vec<Complaint>>,
}

/// Why a client leaves its member.
struct Leave(String);

macro_rules! reasons {
    ($($error:ty),*) => {$(
        impl From<$error> for Leave {
            fn from(error: $error) -> Self {
                Self(format!("{error:?}"))
            }
        }
    )*};
}

reasons!(
    &str,
    std::io::Error,
    tokio::time::error::Elapsed,
    ::redis::RedisError,
    hyper::Error,
    Failure,
    grpc::Failed
);

impl Seat {
    /// Returns a native client that tries the members in the order of this one.
    fn native(&self) -> Client {
        let (before, after) = self.members.split_at(self.first);
        let mut config = client_config(after.iter().chain(before).map(|it| &it.0));
        config.timeout = self.weather.stretch(config.timeout);
        Client::new(config)
    }

    /// Runs a session with one member after the other.
    async fn roam(&self, mut session: impl AsyncFnMut(usize) -> Result<(), Leave>) {
        for member in (0..self.members.len()).cycle().skip(self.first) {
            if let Err(Leave(error)) = session(member).await {
                self.last_error
                    .replace(format!("n{}: {error:.200}", member + 1));
            }
            sleep(BACKOFF).await;
        }
    }

    /// The same for a client whose transport sends pings, and gives up if the member's process does not answer them.
    async fn roam_with_pings(&self, mut session: impl AsyncFnMut(&str) -> Result<(), Leave>) {
        self.roam(async |member| {
            let address = self.balancer.as_ref().unwrap_or_else(|| {
                self.move_to(Some(member));
                self.grpc.take();
                &self.members[member].0
            });
            let pings = async {
                let mut missed = 0;
                while missed < 3 {
                    sleep(TIMEOUT / 2).await;
                    let is_silent = self
                        .member
                        .get()
                        .is_some_and(|it| self.members[it].1.is_silent());
                    missed = if is_silent { missed + 1 } else { 0 };
                }
                self.grpc.take();
            };
            tokio::select! {
                ended = session(address) => ended,
                () = pings => Err("no answer to pings".into()),
            }
        })
        .await;
    }

    /// Returns the timeout of a request that needs a majority.
    fn timeout(&self) -> Duration {
        self.weather.stretch(TIMEOUT)
    }

    /// Returns the TTL of its lease.
    fn ttl(&self) -> Duration {
        self.weather.stretch(lease::TTL)
    }

    /// Returns the time within which it must make progress.
    fn patience(&self) -> Duration {
        let detour = self.balancer.as_ref().map(|_| balancer::NOTICES_WITHIN);
        self.weather.stretch(PROGRESS_WITHIN) + detour.unwrap_or_default()
    }

    /// Notes that the client uses this member from now on.
    fn move_to(&self, member: Option<usize>) {
        let has_waited = self
            .progress
            .get()
            .is_none_or(|it| it.elapsed() > self.patience() / 2);
        let left = self.member.replace(member).filter(|_| has_waited);
        self.kept_by.set(self.kept_by.get().or(left));
    }

    fn make_progress(&self) {
        self.kept_by.set(None);
        self.progress
            .set(self.progress.get().map(|_| Instant::now()));
    }

    /// Notes an event of the watched key.
    fn see(&self, version: u64) {
        self.make_progress();
        if let Some(last) = self
            .version
            .replace(Some(version))
            .filter(|last| version != last + 1)
        {
            self.complain(
                Promise::Safety,
                format!("sees version {version} after {last}"),
            );
        }
    }

    /// Notes a job or a message.
    fn receive(&self, number: u64) {
        self.make_progress();
        if !self.received.borrow_mut().insert(number) {
            self.complain(Promise::Safety, format!("receives {number} twice"));
        }
    }

    /// Notes the end of a lease or key, which was last renewed at that time.
    fn lose(&self, renewed: Instant, ttl: Duration) {
        let was_in_time = self
            .demand
            .get()
            .is_some_and(|demand| match demand.has_sick_member {
                // It may have to find another member first.
                true => {
                    ttl > self.patience()
                        && renewed + ttl > demand.since + self.patience() + self.timeout()
                }
                false => renewed >= demand.since,
            });
        if was_in_time {
            let what = format!(
                "loses what it renewed {:?} ago, with a TTL of {ttl:?}",
                renewed.elapsed()
            );
            self.complain(Promise::OwnerKeeps, what);
        }
    }

    fn complain(&self, promise: Promise, what: String) {
        let kept_by = self.kept_by.get().filter(|_| self.kind.waits());
        let member = kept_by.or(self.member.get());
        let place = member.map_or_else(String::new, |it| format!(" at n{}", it + 1));
        let what = format!(
            "{}{place} {what}; its last error: {:?}",
            self.name,
            self.last_error.borrow()
        );
        self.complaints.borrow_mut().push(Complaint {
            promise,
            member,
            what,
        });
    }

    async fn run(&self, listens_to_all: bool) {
        let client = async {
            match self.kind {
                NativeWatcher => native::watch(self).await,
                NativeLeaseHolder => native::hold_lease(self).await,
                NativeLockWaiter => native::take_lock(self, || self.make_progress()).await,
                KeyRenewer => native::renew_key(self).await,
                HttpWatcher => http::watch(self).await,
                HttpLeaseHolder => http::hold_lease(self).await,
                HttpLockWaiter => http::take_lock(self).await,
                RedisWorker | RedisConsumer | RedisSubscriber => {
                    redis::wait(self, listens_to_all).await
                }
                EtcdWatcher => etcd::watch(self).await,
                EtcdLeaseHolder | EtcdLockWaiter => etcd::hold_lease(self).await,
            }
        };
        let partner = async {
            match self.kind {
                NativeWatcher | HttpWatcher | EtcdWatcher => native::change_key(self).await,
                NativeLockWaiter | HttpLockWaiter => native::take_lock(self, || ()).await,
                EtcdLockWaiter => native::block_etcd_lock(self).await,
                RedisWorker | RedisConsumer | RedisSubscriber => redis::produce(self).await,
                NativeLeaseHolder | KeyRenewer | HttpLeaseHolder | EtcdLeaseHolder => {}
            }
        };
        tokio::join!(client, partner);
    }
}

/// All clients that stay connected.
#[derive(Default)]
pub(super) struct Clients {
    seats: Vec<Rc<Seat>>,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Starts a client of each kind at each member. A Redis client `listens_to_all` Sentinels, or only to its own.
    pub(super) async fn start(
        cluster: &Cluster,
        plan: &Plan,
        kinds: &[Kind],
        listens_to_all: bool,
    ) -> Self {
        cluster.create_etcd_namespace(grpc::NAMESPACE).await;
        let members = cluster
            .members()
            .iter()
            .map(|it| (it.client().to_owned(), machine(it)));
        let mut clients = Self::default();
        let balancer = plan
            .has_balancer
            .then(|| Balancer::start(cluster, &mut clients.tasks));
        for kind in Kind::ALL.into_iter().filter(|it| kinds.contains(it)) {
            for first in 0..members.len() {
                let seat = Rc::new(Seat {
                    kind,
                    name: format!("{kind:?}{}", first + 1),
                    members: members.clone().collect(),
                    first,
                    balancer: (plan.has_balancer && kind.can_be_balanced())
                        .then(|| cluster.proxy_address()),
                    grpc: RefCell::default(),
                    weather: plan.slowest(),
                    member: Cell::default(),
                    kept_by: Cell::default(),
                    progress: Cell::new(Some(Instant::now())),
                    demand: Cell::default(),
                    renewed: Cell::default(),
                    last_error: RefCell::default(),
                    version: Cell::default(),
                    sent: RefCell::default(),
                    received: RefCell::default(),
                    complaints: RefCell::default(),
                });
                if let Some((balancer, address)) = balancer.clone().zip(seat.balancer.clone()) {
                    clients
                        .tasks
                        .spawn_local(balancer.serve(Rc::clone(&seat), address));
                }
                clients.seats.push(Rc::clone(&seat));
                clients
                    .tasks
                    .spawn_local(async move { seat.run(listens_to_all).await });
            }
        }
        clients
    }

    /// Forgets all that a restore may have taken back.
    pub(super) fn forget_history(&self) {
        for seat in &self.seats {
            seat.version.take();
            seat.sent.take();
            seat.received.take();
            seat.complaints.take();
        }
    }

    /// From now on, each client must make progress, and keep what it owns.
    pub(super) fn demand_progress(&self, has_sick_member: bool) {
        let since = Instant::now();
        for seat in &self.seats {
            seat.demand.set(Some(Demand {
                since,
                has_sick_member,
            }));
            seat.make_progress();
        }
    }

    /// Returns whether each client that renews a key has done so since then.
    pub(super) fn have_renewed(&self, since: Instant) -> bool {
        let mut renewers = self.seats.iter().filter(|seat| seat.kind == KeyRenewer);
        renewers.all(|seat| seat.renewed.get() >= Some(since))
    }

    /// Ends that demand.
    pub(super) fn relax(&self) {
        self.seats.iter().for_each(|seat| seat.demand.set(None));
    }

    /// Takes the complaints since the last call.
    pub(super) fn complaints(&mut self) -> Vec<Complaint> {
        assert!(self.tasks.try_join_next().is_none(), "a client has ended");
        for seat in &self.seats {
            let starves = seat
                .progress
                .get()
                .is_some_and(|it| it.elapsed() > seat.patience());
            if starves && seat.kind.waits() && seat.demand.get().is_some() {
                seat.progress.set(None);
                seat.complain(
                    Promise::Progress,
                    format!("gets nothing for {:?}", seat.patience()),
                );
            }
        }
        self.seats
            .iter()
            .flat_map(|seat| seat.complaints.take())
            .collect()
    }

    /// Stops the clients. Returns what was lost or repeated.
    pub(super) async fn finish(&mut self, cluster: &Cluster) -> Vec<String> {
        let mut wrong = Vec::from_iter(self.complaints().into_iter().map(|it| it.what));
        self.tasks.shutdown().await;
        for seat in &self.seats {
            wrong.extend(redis::account(seat, cluster.address(0)).await);
        }
        wrong
    }
}
