//! Asks the other members for their subscribers and their status.
//!
//! Many clients may want the same answer at once, and a member that hangs must delay none of them. So callers share the
//! connections and the requests, and a recent status stands in for a late one.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client, ClientConfig, Error,
    client::{Observer, Report},
    protocol::ListTopics,
    transport::Credentials,
    types::{Member, NodeId, RedisMaster},
};
use futures::future::join_all;
use parking_lot::Mutex;
use raftnoded_base::tls::Keys;
use raftnoded_raft::Timeouts;
use tokio::{sync::watch, time::timeout_at};

use super::context::lifecycle::Lifecycle;

/// How long a member may take to list its subscribers.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(1);

/// A member that has not sent its status within this time counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a caller waits for a status if an earlier one will do. A member that hangs must not delay it.
const PATIENCE: Duration = Duration::from_millis(100);

/// The age up to which a status will do.
const RECENT: Duration = Duration::from_secs(5);

/// Another member, with its last known status.
#[derive(Clone)]
pub(crate) struct Other {
    pub(crate) member: Member,
    /// Its last status.
    pub(crate) report: Option<Arc<Report>>,
    /// When the last request ended, and whether it got a reply.
    answered: Option<(Instant, bool)>,
    /// When the running request began.
    asked: Option<Instant>,
}

impl Other {
    /// Returns its status, unless the last request for it has failed.
    pub(crate) fn current(&self) -> Option<&Report> {
        let has_replied = self.answered.is_some_and(|(_, has_replied)| has_replied);
        self.report.as_deref().filter(|_| has_replied)
    }

    /// Returns whether it is fit to keep clients, if a recent request has found that out.
    pub(crate) fn is_fit(&self) -> Option<bool> {
        let is_fit = |it: &Report| it.status.ready && it.details.unfit.is_none();
        self.is_recent().then(|| self.current().is_some_and(is_fit))
    }

    fn is_recent(&self) -> bool {
        self.answered.is_some_and(|(at, _)| at.elapsed() < RECENT)
    }
}

/// The connections to the other members, and their last answers.
pub(crate) struct Census {
    lifecycle: Arc<Lifecycle>,
    /// The key of this member, which has all rights in a closed cluster.
    credentials: Option<Credentials>,
    /// The idle connections to other members, by address. Socket.IO counts its servers for many requests.
    observers: Mutex<HashMap<String, Observer>>,
    others: watch::Sender<BTreeMap<NodeId, Other>>,
    has_redis_readers: AtomicBool,
    redis_master: Mutex<Option<RedisMaster>>,
}

impl Census {
    pub(super) fn new(lifecycle: &Arc<Lifecycle>, keys: Option<&Keys>) -> Self {
        Self {
            lifecycle: Arc::clone(lifecycle),
            credentials: keys.map(|keys| keys.credentials().clone()),
            observers: Mutex::default(),
            others: watch::Sender::default(),
            has_redis_readers: AtomicBool::new(false),
            redis_master: Mutex::default(),
        }
    }

    /// Notes that this member has named a replica to a Redis client. The other members learn it from its status.
    pub(crate) fn note_redis_reader(&self) {
        self.has_redis_readers.store(true, Relaxed);
    }

    pub(crate) fn has_redis_readers(&self) -> bool {
        self.has_redis_readers.load(Relaxed)
    }

    /// Adopts a choice of the master for Redis clients, unless this member has a later one. Its status has the result.
    pub(crate) fn adopt_redis_master(&self, choice: Option<RedisMaster>) {
        let mut adopted = self.redis_master.lock();
        *adopted = choice.max(*adopted);
    }

    pub(crate) fn redis_master(&self) -> Option<RedisMaster> {
        *self.redis_master.lock()
    }

    /// Returns a client for another member, with the rights of this one.
    pub(crate) fn client_for(&self, member: &Member) -> Client {
        let mut config = ClientConfig::new([member.client_address.as_str()]);
        config.credentials = self.credentials.clone();
        Client::new(config)
    }

    /// Asks a member over a kept connection.
    async fn ask<T>(
        &self,
        member: &Member,
        ask: impl AsyncFnOnce(&mut Observer) -> Result<T, Error>,
    ) -> Option<T> {
        let address = member.client_address.clone();
        let kept = self.observers.lock().remove(&address);
        let mut observer =
            kept.unwrap_or_else(|| Observer::new(&self.client_for(member), address.as_str()));
        let reply = ask(&mut observer).await;
        self.observers.lock().insert(address, observer);
        reply.ok()
    }

    /// Asks a member for its current status.
    pub(super) async fn status_of(&self, member: &Member, timeout: Duration) -> Option<Report> {
        let ask = async |observer: &mut Observer| observer.status(timeout).await;
        let report = self.ask(member, ask).await?;

        // A new node may have taken its address, even with the same id in its own cluster.
        let cluster = format!("{:032x}", self.lifecycle.joined()?.cluster_id);
        (report.status.id == member.id && report.status.cluster_id == cluster).then_some(report)
    }

    async fn ask_status(&self, member: &Member, timeout: Duration) {
        let report = self.status_of(member, timeout).await;
        self.others.send_modify(|others| {
            if let Some(other) = others.get_mut(&member.id) {
                other.asked = None;
                other.answered = Some((Instant::now(), report.is_some()));
                other.report = report.map(Arc::new).or(other.report.take());
            }
        });
    }

    /// Returns the other members, and forgets former ones.
    fn other_members(&self) -> Result<Vec<Member>, Error> {
        let consensus = &self.lifecycle.replica()?.consensus;
        let mut members = consensus.members();
        members.retain(|member| member.id != consensus.node_id());
        let known = |address: &String| members.iter().any(|it| it.client_address == *address);
        self.observers.lock().retain(|it, _| known(it));
        Ok(members)
    }

    /// Returns topics with the number of their subscribers in the cluster. A member that is down has none.
    pub(crate) async fn count_subscribers(
        &self,
        list: &ListTopics,
    ) -> Result<BTreeMap<Bytes, u64>, Error> {
        let members = self.other_members()?;
        let replica = self.lifecycle.replica()?;
        let timeout = TOPICS_TIMEOUT + 2 * replica.consensus.allowance();
        let ask = async |it: &mut Observer| it.topics(list, timeout).await;
        let asked = members.iter().map(|it| self.ask(it, ask));
        let theirs = join_all(Vec::from_iter(asked)).await.into_iter().flatten();
        let mut counts = BTreeMap::new();
        for (name, count) in theirs.flatten().chain(replica.hub.channels().topics(list)) {
            *counts.entry(name).or_default() += count;
        }
        Ok(counts)
    }

    /// Returns what the last surveys have found.
    pub(crate) fn others(&self) -> Vec<Other> {
        self.others.borrow().values().cloned().collect()
    }

    /// Asks some of the other members for their status, and returns them. Callers share their requests.
    ///
    /// A slow member keeps its earlier status. The caller waits for it only if it would otherwise learn nothing.
    pub(crate) async fn survey(
        self: &Arc<Self>,
        is_wanted: impl Fn(&Member) -> bool,
    ) -> Result<Vec<Other>, Error> {
        let requests = self.start_survey(&is_wanted)?;
        let awaited = |others: &BTreeMap<NodeId, Other>| {
            let all = requests
                .iter()
                .filter_map(|(id, at)| Some((others.get(id)?, *at)));
            Vec::from_iter(all.map(|(it, at)| (it.asked == Some(at), it.is_recent())))
        };
        let mut others = self.others.subscribe();
        if let Some(latest) = requests.values().max() {
            let replied = others.wait_for(|it| awaited(it).iter().all(|(runs, _)| !runs));
            let _ = timeout_at((*latest + PATIENCE).into(), replied).await;
        }
        let has_learned = |all: &BTreeMap<NodeId, Other>| {
            let mut asked = requests.keys().filter_map(|id| all.get(id));
            asked.any(|it| it.is_recent() && it.current().is_some())
                || awaited(all)
                    .iter()
                    .all(|(runs, is_recent)| !runs || *is_recent)
        };
        let _ = others.wait_for(has_learned).await;
        let mut found = self.others();
        found.retain(|it| is_wanted(&it.member));
        Ok(found)
    }

    /// Starts the requests that are not running yet. Returns when that of each wanted member began.
    fn start_survey(
        self: &Arc<Self>,
        is_wanted: &impl Fn(&Member) -> bool,
    ) -> Result<BTreeMap<NodeId, Instant>, Error> {
        let members = self.other_members()?;
        let mut requests = BTreeMap::new();
        let allowance = self.lifecycle.replica()?.consensus.allowance();
        // A pause inflates the allowance for a while, and clients wait for this verdict.
        let timeout = Timeouts::CALL.min(STATUS_TIMEOUT + allowance);
        self.others.send_modify(|others| {
            others.retain(|id, _| members.iter().any(|it| it.id == *id));
            for member in members {
                let other = others.entry(member.id).or_insert_with(|| Other {
                    member: member.clone(),
                    report: None,
                    answered: None,
                    asked: None,
                });
                other.member.clone_from(&member);
                if !is_wanted(&member) {
                    continue;
                }
                let own = Arc::clone(self);
                let began = other.asked.get_or_insert_with(|| {
                    // In a task, because the caller may not wait for the reply.
                    common::task::spawn(async move { own.ask_status(&member, timeout).await });
                    Instant::now()
                });
                requests.insert(other.member.id, *began);
            }
        });
        Ok(requests)
    }
}
