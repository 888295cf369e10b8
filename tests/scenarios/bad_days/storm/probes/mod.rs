//! Clients that know what each reply must be. They run during a storm, and find a violation at once.
//!
//! The [`counter`] and two of the [`leases`] run in each storm. The other probes have a [`Topic`], and the plan draws
//! some of those. They work in [rounds](round).

mod counter;
mod feeds;
mod leases;
mod retries;
mod rights;
mod round;
mod scripts;
mod watches;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use common::Client;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::harness::cluster::client_config;
use round::{Round, Stop};

const NAMESPACE: &str = "default";

/// The pause between two increments.
const PACE: Duration = Duration::from_millis(400);

/// A write is retried for this long, so that its outcome is rarely unknown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest pause between two rounds of a topic.
const REST: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Feeds,
    Leases,
    Retries,
    /// It needs a closed cluster.
    Rights,
    Scripts,
    Watches,
}

impl Topic {
    /// The topics that work in any cluster.
    pub(super) const GENERAL: [Self; 5] = [
        Self::Feeds,
        Self::Leases,
        Self::Retries,
        Self::Scripts,
        Self::Watches,
    ];
}

#[derive(Default)]
pub(super) struct Probes {
    known: Rc<Known>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Known {
    /// The highest value of the counter that any client has seen.
    count: watch::Sender<i64>,
    /// The time so far that must not count against a lease.
    outages: Cell<Duration>,
    /// Whether a key has ended with the lease that nobody has renewed.
    has_expired: Cell<bool>,
    /// The topics that owe a whole round, each with the error that ended its last one.
    unproven: RefCell<BTreeMap<Topic, String>>,
    /// Whether a topic stops after its next whole round.
    is_ending: Cell<bool>,
    complaints: RefCell<Vec<String>>,
}

impl Probes {
    pub(super) fn start(members: &[String], topics: &[Topic]) -> Self {
        let client = || Client::new(client_config(members)).with_timeout(WRITE_TIMEOUT);
        let Self { known, mut tasks } = Self::default();

        tasks.spawn_local(counter::count(known.clone(), client()));
        tasks.spawn_local(counter::read_stale(known.clone(), client()));
        tasks.spawn_local(leases::renew(known.clone(), client()));
        tasks.spawn_local(leases::abandon(known.clone(), client()));
        for (index, address) in members.iter().enumerate() {
            tasks.spawn_local(counter::read(known.clone(), index, address.clone()));
            tasks.spawn_local(counter::follow(known.clone(), index, address.clone()));
        }

        for topic in topics {
            let first = Round::first(*topic, client(), members);
            tasks.spawn_local(repeat(known.clone(), *topic, first));
        }
        Self { known, tasks }
    }

    /// Notes that nobody can renew a lease for this long, from now on.
    pub(super) fn note_outage(&self, time: Duration) {
        self.known.outages.update(|sum| sum + time);
    }

    /// Waits for the end of the abandoned lease and of all rounds, stops the probes, and returns their last complaints.
    pub(super) async fn finish(&mut self, within: Duration) -> Vec<String> {
        let (began, known) = (Instant::now(), &self.known);
        known.is_ending.set(true);

        let is_done = || known.has_expired.get() && known.unproven.borrow().is_empty();
        while !is_done() && began.elapsed() < within + WRITE_TIMEOUT {
            sleep(PACE).await;
        }
        if !known.has_expired.get() {
            known.complain("a key outlives a lease that nobody renews".to_owned());
        }
        for (topic, error) in known.unproven.take() {
            known.complain(format!(
                "no round of {topic:?} ends, although all is healed: {error}"
            ));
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

/// Runs the rounds of a topic. A fault may end any of them, but the last one must be whole.
async fn repeat(known: Rc<Known>, topic: Topic, mut round: Round) {
    while !known.is_ending.get() || known.unproven.borrow().contains_key(&topic) {
        known.unproven.borrow_mut().entry(topic).or_default();
        let ended = match topic {
            Topic::Feeds => Box::pin(feeds::replay_changes(&round)).await,
            Topic::Leases => Box::pin(leases::end_a_lease(&round)).await,
            Topic::Retries => Box::pin(retries::repeat_writes(&round)).await,
            Topic::Rights => Box::pin(rights::grant_and_revoke(&round)).await,
            Topic::Scripts => Box::pin(scripts::race(&round)).await,
            Topic::Watches => Box::pin(watches::mirror(&round)).await,
        };

        match ended {
            Ok(()) => drop(known.unproven.borrow_mut().remove(&topic)),
            Err(Stop::Unsure(error)) => drop(known.unproven.borrow_mut().insert(topic, error)),
            Err(Stop::Wrong(what)) => return known.complain(format!("{}: {what}", round.name)),
        }

        sleep(rand::random_range(Duration::ZERO..REST)).await;
        round.advance();
    }
}
