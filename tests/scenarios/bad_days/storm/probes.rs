//! Clients that know what each reply must be. They run in each storm, and find a violation at once.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use common::{
    Client, Error, Rejection,
    types::{
        Cursor, Get, GrantLease, KeepAliveLease, Lifetime, Put, Tag, WatchRequest, WatchTarget,
    },
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::harness::{cluster::client_config, workload::Caller};

const NAMESPACE: &str = "default";
const ABANDONED: &str = "probe/abandoned";
const COUNTER: &str = "probe/counter";

/// The pause between two increments.
const PACE: Duration = Duration::from_millis(400);

/// A write is retried for this long, so that its outcome is rarely unknown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

const TTL: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Probes {
    known: Rc<Known>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Known {
    /// The last acknowledged value of the counter.
    count: watch::Sender<i64>,
    /// The time so far that must not count against a lease.
    outages: Cell<Duration>,
    /// Whether a key has ended with the lease that nobody has renewed.
    has_expired: Cell<bool>,
    complaints: RefCell<Vec<String>>,
}

impl Probes {
    pub(super) fn start(members: &[String]) -> Self {
        let client = || Client::new(client_config(members)).with_timeout(WRITE_TIMEOUT);
        let Self { known, mut tasks } = Self::default();
        tasks.spawn_local(count(known.clone(), client()));
        tasks.spawn_local(renew(known.clone(), client()));
        tasks.spawn_local(abandon(known.clone(), client()));
        for (index, address) in members.iter().enumerate() {
            tasks.spawn_local(read(known.clone(), index, address.clone()));
            tasks.spawn_local(follow(known.clone(), index, address.clone()));
        }
        Self { known, tasks }
    }

    /// Notes that nobody can renew a lease for this long, from now on.
    pub(super) fn note_outage(&self, time: Duration) {
        self.known.outages.update(|sum| sum + time);
    }

    /// Waits for the end of the abandoned lease, stops the probes, and returns their last complaints.
    pub(super) async fn finish(&mut self, within: Duration) -> Vec<String> {
        let began = Instant::now();
        while !self.known.has_expired.get() && began.elapsed() < within {
            sleep(PACE).await;
        }
        if !self.known.has_expired.get() {
            self.known
                .complain("a key outlives a lease that nobody renews".to_owned());
        }
        let complaints = self.complaints();
        self.tasks.shutdown().await;
        complaints
    }

    /// Takes the complaints since the last call.
    pub(super) fn complaints(&mut self) -> Vec<String> {
        while let Some(ended) = self.tasks.try_join_next() {
            ended.expect("a probe");
        }
        self.known.complaints.take()
    }
}

impl Known {
    fn complain(&self, what: String) {
        self.complaints.borrow_mut().push(what);
    }
}

/// Increments a counter, in a session or with an idempotency key. Each increment must count once.
async fn count(known: Rc<Known>, client: Client) {
    for sent in 1.. {
        let client = match rand::random() {
            true => client.with_tag(Some(Tag::Once(rand::random()))),
            false => client.clone(),
        };
        if let Ok(reply) = client.namespace(NAMESPACE).increment(COUNTER, 1).await {
            let (last, count) = (known.count.send_replace(reply.value), reply.value);
            if count <= last || count > sent {
                known.complain(format!(
                    "increment {sent} of a counter returns {count} after {last}"
                ));
            }
        }
        sleep(PACE).await;
    }
}

/// Reads the counter at one member, right after each increment.
async fn read(known: Rc<Known>, index: usize, address: String) {
    let mut counts = known.count.subscribe();
    let mut caller = Caller::pinned(0, &address, 0);
    while counts.changed().await.is_ok() {
        let least = *counts.borrow_and_update();
        let Ok(reply) = caller.read(Get::new(NAMESPACE, COUNTER)).await else {
            continue;
        };
        let count = reply.entry.map_or(0, |it| it.version.cast_signed());
        if count < least {
            known.complain(format!(
                "n{} reads {count} from a counter that was {least}",
                index + 1
            ));
        }
    }
}

/// Watches the counter at one member, and stays there. It must see each increment, or be told of the gap.
async fn follow(known: Rc<Known>, index: usize, address: String) {
    let mut caller = Caller::pinned(0, &address, 0);
    let (mut from, mut last) = (Cursor::at(1), None);
    loop {
        let request = WatchRequest {
            namespace: NAMESPACE.to_owned(),
            target: WatchTarget::Key(COUNTER.into()),
            from,
            previous: false,
            keys_only: true,
            max_wait: PACE,
        };
        match caller.watch(request).await {
            Ok(reply) => {
                from = reply.next;
                for version in reply.events.iter().map(|it| it.version) {
                    if let Some(last) = last.replace(version).filter(|last| version != last + 1) {
                        known.complain(format!(
                            "a watch at n{} sees version {version} after {last}",
                            index + 1
                        ));
                    }
                }
            }
            Err(Error::Compacted { oldest }) => (from, last) = (Cursor::at(oldest), None),
            Err(_) => {}
        }
        sleep(PACE).await;
    }
}

/// Renews leases, often at the last moment. No lease may expire early.
async fn renew(known: Rc<Known>, client: Client) {
    let now = || Instant::now() - known.outages.get();
    loop {
        let mut renewed = now();
        let Ok(lease) = client.write(GrantLease { ttl: TTL }).await else {
            sleep(PACE).await;
            continue;
        };
        loop {
            sleep(rand::random_range(PACE..TTL)).await;
            let sent = now();
            match client.write(KeepAliveLease { id: lease.id }).await {
                Ok(_) => renewed = sent,
                Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => break,
                Err(_) => {}
            }
        }
        let age = now() - renewed;
        if age < TTL {
            known.complain(format!(
                "a lease with a TTL of {TTL:?} has ended after {age:?}"
            ));
        }
    }
}

/// Stores a key with a lease that it never renews, and waits until the key is gone.
async fn abandon(known: Rc<Known>, client: Client) {
    let store = async || {
        let mut put = Put::new(NAMESPACE, ABANDONED, "");
        put.lifetime = Lifetime::Lease(client.write(GrantLease { ttl: TTL }).await?.id);
        client.write(put).await
    };
    while store().await.is_err() {
        sleep(PACE).await;
    }
    sleep(TTL).await;
    while client.namespace(NAMESPACE).count(ABANDONED).await != Ok(0) {
        sleep(PACE).await;
    }
    known.has_expired.set(true);
}
