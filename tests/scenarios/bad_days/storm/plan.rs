//! The random parameters of a run.
//!
//! Each plan has only a few kinds of faults and of clients, because a run that mixes everything hides rare states.

use std::fmt;

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::{clients::Kind, faults::LONGEST_DETOUR, probes::Topic, weather::Weather};
use crate::harness::{
    cluster::{Access, FAST_ELECTIONS},
    faults::list::Fault,
};

/// An accident before the faults begin. No protocol can prevent it, but the members must agree afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disaster {
    Restore,
    /// Some disks are set back to an earlier state.
    Rollback,
    /// A bug has changed a value of one member.
    WrongValue,
}

/// The operator's task in the second phase, if no member stays sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Imports this many keys, and undoes that.
    LargeUndo(usize),
    /// Imports this many keys, and deletes them.
    LargeDelete(usize),
    /// Adds a member behind a slow link, while clients write a third of what the link carries.
    JoinUnderLoad,
}

/// The focus of a storm. Many short runs find more than a few that try everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Focus {
    /// Faults strike at random, and some stay while a majority must serve.
    Chaos,
    /// Faults strike at the moments that matter.
    Ambushes,
    /// The weather turns bad for a sound cluster, and then a member fails.
    Weather,
}

pub(super) struct Plan {
    pub(super) focus: Focus,
    pub(super) members: usize,
    pub(super) access: Access,
    pub(super) has_host_names: bool,
    pub(super) fair_weather: Weather,
    pub(super) worst_weather: Weather,
    pub(super) compacts_often: bool,
    pub(super) snapshot_every: &'static str,
    pub(super) log_retain: &'static str,
    pub(super) watch_history: &'static str,
    pub(super) faults: Vec<Fault>,
    pub(super) changes_members: bool,
    pub(super) disaster: Option<Disaster>,
    pub(super) task: Option<Task>,
    pub(super) clients: Vec<Kind>,
    /// The probes that run beside those of each storm.
    pub(super) topics: Vec<Topic>,
    /// Whether HTTP and etcd clients know only a load balancer.
    pub(super) has_balancer: bool,
    /// The share of the clients with checked histories that take part.
    pub(super) load: f64,
    pub(super) has_etcd_load: bool,
    /// A deliberate mistake, to show that the checks find lost writes.
    pub(super) skips_syncs: bool,
}

pub(super) fn one_of<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("choices")
}

fn some_of<T: Copy>(rng: &mut StdRng, choices: &[T], most: usize) -> Vec<T> {
    let count = rng.random_range(1..=most);
    choices.sample(rng, count).copied().collect()
}

impl Plan {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        let mut plan = Self::quiet(rng);
        // Chaos costs four times as much as the others, so it still gets nearly half of the time.
        match rng.random_range(0..12) {
            0..2 => plan.add_chaos(rng),
            2..4 => {
                plan.focus = Focus::Weather;
                plan.worsen_weather(rng);
            }
            _ => plan.add_ambushes(rng),
        }

        plan.topics = some_of(rng, &Topic::GENERAL, 1);
        // Watches then fall behind the memory of their member, and continue from the history of their namespace.
        if matches!(plan.topics[0], Topic::Feeds | Topic::Watches) && rng.random() {
            plan.watch_history = "128KiB";
        }
        if plan.access == Access::Closed {
            plan.topics.push(Topic::Rights);
        }
        plan
    }

    /// Draws a cluster in fair weather, without faults and clients.
    pub(super) fn quiet(rng: &mut StdRng) -> Self {
        let fair_weather = Weather::fair(rng);
        Self {
            focus: Focus::Chaos,
            members: one_of(rng, &[3, 3, 3, 5]),
            access: one_of(
                rng,
                &[Access::Open, Access::Open, Access::Open, Access::Closed],
            ),
            has_host_names: rng.random_ratio(1, 3),
            fair_weather,
            worst_weather: fair_weather,
            compacts_often: rng.random(),
            snapshot_every: one_of(rng, &["1MiB", "1MiB", "64MiB"]),
            log_retain: one_of(rng, &["0", "1MiB", "64MiB"]),
            watch_history: "16MiB",
            faults: Vec::new(),
            changes_members: false,
            disaster: None,
            task: None,
            clients: Vec::new(),
            topics: Vec::new(),
            has_balancer: false,
            load: 0.0,
            has_etcd_load: false,
            skips_syncs: false,
        }
    }

    fn add_chaos(&mut self, rng: &mut StdRng) {
        let keys = rng.random_range(10..50) * 1000;
        let tasks = [
            Task::LargeUndo(keys),
            Task::LargeDelete(keys),
            Task::JoinUnderLoad,
        ];
        let disasters = [Disaster::Restore, Disaster::Rollback];
        self.faults = some_of(rng, &Fault::ALL, 4);
        self.changes_members = rng.random_ratio(1, 5);
        self.disaster = rng.random_ratio(1, 5).then(|| one_of(rng, &disasters));
        self.task = rng.random_ratio(1, 4).then(|| one_of(rng, &tasks));
        self.clients = some_of(rng, &Kind::ALL, 4);
        self.has_balancer = rng.random_ratio(1, 3);
        self.load = one_of(rng, &[0.0, 0.05, 0.1, 0.3]);
        self.has_etcd_load = rng.random_ratio(1, 8);
        // Large tasks need fast members, and so does the work that fills a small memory.
        let is_light = self.disaster.is_none() && self.task.is_none();
        if is_light && !self.faults.contains(&Fault::LittleMemory) && rng.random() {
            self.worsen_weather(rng);
        }
    }

    fn add_ambushes(&mut self, rng: &mut StdRng) {
        self.focus = Focus::Ambushes;
        // Each snapshot then is the only copy of its entries.
        self.log_retain = "0";
        self.clients = some_of(rng, &Kind::ALL, 1);
        self.load = one_of(rng, &[0.0, 0.0, 0.05, 0.1]);
        match rng.random_range(0..16) {
            0 | 1 => self.worsen_weather(rng),
            2..7 => self.disaster = Some(Disaster::Rollback),
            7 | 8 => self.disaster = Some(Disaster::WrongValue),
            9 => self.disaster = Some(Disaster::Restore),
            _ => {}
        }
    }

    fn worsen_weather(&mut self, rng: &mut StdRng) {
        self.worst_weather = self.fair_weather.worsen(self.has_host_names, rng);
    }

    /// Returns whether the weather never turns bad.
    pub(super) fn has_fair_weather(&self) -> bool {
        self.worst_weather == self.fair_weather
    }

    /// Returns the conditions that the bounds on time allow for. A distant leader stays, and so it delays all clients.
    pub(super) fn slowest(&self) -> Weather {
        let mut weather = self.worst_weather;
        if self.faults.contains(&Fault::Delayed) {
            weather.round_trip += LONGEST_DETOUR;
        }
        weather
    }

    pub(super) fn settings(&self) -> Vec<&'static str> {
        let fsync = if self.skips_syncs { "never" } else { "always" };
        let settings = [
            ["--snapshot-every", self.snapshot_every],
            ["--log-retain", self.log_retain],
            ["--log-segment", "2MiB"],
            ["--fsync", fsync],
            ["--watch-history", self.watch_history],
            FAST_ELECTIONS,
        ];
        settings.concat()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access = if self.access == Access::Closed {
            "a closed"
        } else {
            "an open"
        };
        let store = if self.compacts_often {
            "RocksDB"
        } else {
            "the memory store"
        };
        write!(
            f,
            "{:?} for {access} cluster of {}; host names: {}; a load balancer: {}; it compacts like {store}, with {}; \
             the clients: {:?}, and {:.0} % of the checked ones; \
             the probes: {:?}; the faults: {:?}; the task: {:?}",
            self.focus,
            self.members,
            self.has_host_names,
            self.has_balancer,
            self.settings().join(" "),
            self.clients,
            100.0 * self.load,
            self.topics,
            self.faults,
            self.task,
        )
    }
}
