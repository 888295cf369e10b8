//! A storm: random faults hit a cluster, while its [`clients`] stay connected. The seed draws the [`plan`].
//!
//! A storm of chaos has three phases:
//!
//! 1. Anything may fail, and only safety counts.
//! 2. A majority is healed, and the other [`faults`] stay. Each client must make progress, no renewed lease may end,
//!    and `health` must name each fault.
//! 3. All is healed. The histories must be linearizable, and all members must have the same data.
//!
//! Other storms replace the first two phases. Their faults strike in [`ambushes`]. Or the [`weather`] turns bad, the
//! rules of the members must do no [`harm`], and the storm calls the [`bluff`] of `health`.
//!
//! The [`probes`] run all the time, and an [`audit`] ends the storm. Each bound on time grows with the weather.

mod ambushes;
mod audit;
mod blackout;
mod bluff;
mod clients;
mod decay;
mod deposed;
mod disasters;
mod faults;
mod harm;
mod operator;
mod plan;
mod probes;
mod rollback;
mod rot;
mod strays;
mod succession;
mod weather;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use common::{
    Client,
    types::{MemberStatus, Role},
};
use futures::future::join_all;
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};
use tokio::{
    task::{JoinSet, LocalSet},
    time::{Instant, sleep},
};

use super::search::BROKEN;
use crate::harness::{
    cluster::{Cluster, client_config, client_of, credentials},
    faults::list::Fault,
    history::Recorder,
    run::{panicked, state},
    simulation::{compact_often, machine, tell},
    workload::Workloads,
};
use clients::{Clients, Kind};
use deposed::Partition;
use faults::Active;
use plan::{Disaster, Focus, Plan, Task};
use probes::Probes;
use weather::Weather;

/// The length of the first phase.
const CHAOS: Duration = Duration::from_secs(12);

/// While a majority is sound, each client makes progress within this time.
const PROGRESS_WITHIN: Duration = Duration::from_secs(5);

/// The second phase is this much longer. A lease can end within it, and `health` has noticed each fault.
const CALM: Duration = Duration::from_secs(9);

/// Healed members must have started and caught up within this time.
const SOUND_WITHIN: Duration = Duration::from_secs(30);

/// A member that receives more snapshots in the second phase is in a loop.
const MOST_SNAPSHOTS: usize = 4;

/// The time between two looks at the members and clients.
const TICK: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    Safety,
    Progress,
    OwnerKeeps,
    SameData,
    LoopsEnd,
    Health,
    KeepsRunning,
    NoHarm,
    Tolerance,
    Succession,
}

impl Promise {
    fn words(self) -> &'static str {
        match self {
            Self::Safety => "nothing is lost, repeated or reordered",
            Self::Progress => "a sound majority serves everybody",
            Self::OwnerKeeps => "a living owner keeps what it owns",
            Self::SameData => "members hold the same data, or say so",
            Self::LoopsEnd => "every loop ends",
            Self::Health => "health names each fault, and only those",
            Self::KeepsRunning => "a member with sound data keeps running",
            Self::NoHarm => "what works is left alone",
            Self::Tolerance => "a healthy cluster survives the next failure",
            Self::Succession => "the right member leads, and soon",
        }
    }
}

struct Storm {
    plan: Plan,
    rng: StdRng,
    weather: Weather,
    clients: Clients,
    probes: Probes,
    /// The requests of the operator that are in progress.
    requests: JoinSet<()>,
    cluster: Cluster,
    active: Vec<Active>,
    partition: Partition,
    /// The member whose files were damaged while it ran. It restarts itself if it cannot read them.
    decayed: Option<usize>,
    /// The members whose disk was damaged, replaced or rolled back.
    doubtful: BTreeSet<usize>,
    /// The members whose files were ever damaged. No other one may need a repair.
    damaged: BTreeSet<usize>,
    /// How often a member has refused its data, and was replaced.
    refusals: usize,
    /// Whether a promise was broken.
    has_failed: bool,
    /// Whether the cluster is so broken that further checks would say nothing.
    is_over: bool,
}

/// Runs the storm of a seed, and panics if it breaks a promise.
pub(super) async fn run(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    run_plan(Plan::draw(&mut rng), rng).await;
}

/// Returns the first of the `seeds` for each focus.
pub(super) fn one_of_each_focus(seeds: impl Iterator<Item = u64> + Clone) -> [u64; 3] {
    [Focus::Chaos, Focus::Ambushes, Focus::Weather].map(|focus| {
        let has_focus = |seed: &u64| Plan::draw(&mut StdRng::seed_from_u64(*seed)).focus == focus;
        seeds.clone().find(has_focus).expect("a seed")
    })
}

/// Cuts the power of members that never sync.
pub(super) async fn run_without_syncs(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut plan = Plan::quiet(&mut rng);
    (plan.skips_syncs, plan.load) = (true, 0.3);
    run_plan(plan, rng).await;
}

/// Fills disks while the log is compacted. A follower may have room for a snapshot, but not for the entries after it.
pub(super) async fn run_with_full_disks(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut plan = Plan::quiet(&mut rng);
    (plan.compacts_often, plan.snapshot_every, plan.log_retain) = (true, "1MiB", "0");
    plan.faults = vec![Fault::FullDisk];
    run_plan(plan, rng).await;
}

/// Begins a large undo while full disks keep the clients from creating the keys that they renew.
pub(super) async fn undo_after_an_outage() {
    let mut rng = StdRng::seed_from_u64(0);
    let plan = Plan::quiet(&mut rng);
    let undo = async {
        let mut storm = Storm::start(plan, rng).await;
        storm.clients =
            Clients::start(&storm.cluster, &storm.plan, &[Kind::KeyRenewer], false).await;
        let machines = Vec::from_iter(storm.cluster.members().iter().map(machine));
        machines.iter().for_each(|it| it.set_free_space(0));
        storm.pass(Duration::from_secs(4)).await;
        storm.clients.demand_progress(false);
        storm.apply_faults();
        storm.large_change(2000, true).await;
        storm.pass(Duration::from_secs(2)).await;
        assert!(!storm.has_failed, "a promise is broken");
    };
    LocalSet::new().run_until(Box::pin(undo)).await;
}

async fn run_plan(plan: Plan, rng: StdRng) {
    let tasks = LocalSet::new();
    let storm = tasks
        .run_until(Box::pin(async {
            let mut storm = Storm::start(plan, rng).await;
            storm.phases().await;
            if let Some(panic) = storm.panic().filter(|_| !storm.is_over) {
                storm.violated(Promise::KeepsRunning, None, panic);
            }
            storm
        }))
        .await;
    let has_failed = storm.has_failed;
    // The story has all that matters. A drop would add the logs of all members.
    std::mem::forget(storm);
    assert!(!has_failed, "a promise is broken");
}

impl Storm {
    async fn start(plan: Plan, mut rng: StdRng) -> Self {
        tell(&plan);
        if plan.compacts_often {
            compact_often();
        }
        let mut cluster = plan.access.prepare(plan.members, &plan.settings());
        if plan.has_host_names {
            cluster.use_host_names();
        }
        let weather = plan::one_of(
            &mut rng,
            &[
                plan.fair_weather,
                plan.fair_weather,
                plan.worst_weather.with_name_server(),
            ],
        );
        let mut storm = Self {
            weather,
            probes: Probes::default(),
            plan,
            rng,
            clients: Clients::default(),
            requests: JoinSet::new(),
            cluster,
            active: Vec::new(),
            partition: Partition::default(),
            decayed: None,
            doubtful: BTreeSet::new(),
            damaged: BTreeSet::new(),
            refusals: 0,
            has_failed: false,
            is_over: false,
        };
        tell(format_args!("the members start in {weather:?}"));
        storm.apply_faults();
        storm.await_formation().await;
        storm.cluster = storm.cluster.started().await;
        storm.create_bulk().await;
        storm
    }

    async fn await_formation(&mut self) {
        let (began, limit) = (Instant::now(), self.stretch(SOUND_WITHIN));
        self.cluster.start_all();
        while !self
            .statuses()
            .await
            .iter()
            .all(|it| it.as_ref().is_some_and(|it| it.applied > 0))
        {
            assert!(
                began.elapsed() < limit,
                "{BROKEN}no cluster forms within {limit:?}"
            );
            sleep(TICK).await;
        }
    }

    async fn phases(&mut self) {
        match self.plan.disaster {
            Some(Disaster::Rollback) => self.roll_back().await,
            Some(Disaster::WrongValue) => self.change_a_value().await,
            Some(Disaster::Restore) | None => {}
        }
        if self.is_over {
            return;
        }
        let explained = self.differences().len();
        let mut kinds = self.plan.clients.clone();
        if matches!(
            self.plan.task,
            Some(Task::LargeUndo(_) | Task::LargeDelete(_))
        ) {
            kinds.push(Kind::KeyRenewer);
        }
        self.clients = Clients::start(&self.cluster, &self.plan, &kinds, self.rng.random()).await;
        if self.plan.disaster == Some(Disaster::Restore) {
            self.restore().await;
        }
        self.probes = Probes::start(&self.founders(), &self.plan.topics);
        let (recorder, seed) = (Arc::new(Recorder::default()), self.rng.random());
        let mut workloads =
            Workloads::start_some(&self.cluster, &recorder, (0, seed), self.plan.load).await;
        if self.plan.has_etcd_load {
            workloads.add_etcd_clients(&self.cluster);
        }
        match self.plan.focus {
            _ if self.plan.skips_syncs => self.lose_unsynced_writes().await,
            Focus::Chaos => self.chaos(&workloads).await,
            Focus::Ambushes => self.lie_in_ambush().await,
            Focus::Weather => {
                self.do_no_harm().await;
                self.call_the_bluff().await;
            }
        }
        self.is_over |= self.has_failed && !self.plan.skips_syncs;
        if !self.is_over {
            self.heal_all().await;
        }
        if !self.is_over {
            self.check_safety(workloads, &recorder).await;
            self.audit().await;
        }
        // Only a disaster and lost syncs make members differ.
        let alarms = self.differences();
        if alarms.len() > explained && !self.plan.skips_syncs {
            let what = format!("a false alarm among {alarms:?}");
            self.violated(Promise::SameData, None, what);
        }
    }

    async fn chaos(&mut self, workloads: &Workloads) {
        self.anything_fails().await;
        self.heal_a_majority().await;
        if self.is_over {
            return;
        }
        // The workloads cost most of the real time, and find little while nothing changes.
        match self.rng.random_ratio(1, 4) {
            true => self.the_majority_serves().await,
            false => workloads.while_paused(self.the_majority_serves()).await,
        }
    }

    async fn anything_fails(&mut self) {
        tell("phase 1: anything may fail");
        let began = Instant::now();
        while began.elapsed() < CHAOS {
            self.vary_weather();
            let fault = *self.plan.faults.choose(&mut self.rng).expect("a fault");
            match self.rng.random_range(0..10) {
                0..3 if self.plan.changes_members => self.change_members(),
                // Only the second phase has enough data for it.
                _ if fault == Fault::LittleMemory => {}
                9 if !fault.loses_data() => {
                    for member in 0..self.plan.members {
                        self.begin(member, fault).await;
                    }
                }
                _ => {
                    let victim = self.victim().await;
                    self.begin(victim, fault).await;
                }
            }
            // Only a log that grows is compacted.
            if self.rng.random_ratio(1, 3) {
                let space = self.client().namespace(operator::BULK);
                self.requests
                    .spawn_local(async move { _ = space.put("large", vec![3; 600_000]).await });
            }
            let pause = self.rng.random_range(10..2000);
            self.pass(Duration::from_millis(pause)).await;
            let mut rng = StdRng::from_rng(&mut self.rng);
            self.end(|_| rng.random()).await;
        }
    }

    fn set_weather(&mut self, weather: Weather) {
        if std::mem::replace(&mut self.weather, weather) != weather {
            tell(format_args!("the weather changes: {weather:?}"));
            self.apply_faults();
        }
    }

    /// Lets the worst weather come or go, now and then.
    fn vary_weather(&mut self) {
        let (fair, worst) = (self.plan.fair_weather, self.plan.worst_weather);
        if fair != worst && self.rng.random_ratio(1, 3) {
            self.set_weather(if self.weather == worst { fair } else { worst });
        }
    }

    /// Lets a bound grow with the worst weather. The members may still expect that when it is over.
    fn stretch(&self, time: Duration) -> Duration {
        self.plan.slowest().stretch(time)
    }

    /// Returns the status of each founder that answers at once.
    async fn statuses(&self) -> Vec<Option<MemberStatus>> {
        // Until a closed cluster has a leader, each member has its own token.
        async fn ask(address: String) -> Option<MemberStatus> {
            let client = client_of(&address);
            client
                .status_of(&address, Duration::from_millis(50))
                .await
                .ok()
        }
        join_all(self.founders().into_iter().map(ask)).await
    }

    /// Returns the number of the latest term in which a founder says that it leads, and that founder.
    async fn leader(&self) -> Option<(u64, usize)> {
        let statuses = self.statuses().await.into_iter().enumerate();
        statuses
            .filter_map(|(index, status)| {
                Some((status.filter(|it| it.role == Role::Leader)?.term, index))
            })
            .max()
    }

    /// Chooses a founder: in half of the cases, one that says that it leads.
    async fn victim(&mut self) -> usize {
        let any = self.rng.random_range(0..self.plan.members);
        match self.rng.random() {
            true => self.leader().await.map_or(any, |it| it.1),
            false => any,
        }
    }

    /// Ends the faults of a majority, and waits until it works. A minority keeps its faults, or gets one.
    async fn heal_a_majority(&mut self) {
        self.set_weather(self.plan.worst_weather.with_name_server());
        let count = match self.plan.task {
            Some(_) => 0,
            None => self.rng.random_range(1..=self.plan.members / 2),
        };
        let mut sick = Vec::new();
        for _ in 0..count {
            sick.push(self.victim().await);
        }
        // A majority of one membership is none of another.
        if self.plan.changes_members || !self.doubtful.is_empty() {
            self.end(|_| true).await;
            self.settle_members().await;
        }
        self.end(|it| !sick.contains(&it.member) || it.fault.loses_data())
            .await;
        self.await_sound().await;
        for member in sick {
            let lasting = self.plan.faults.iter().filter(|it| !it.loses_data());
            // This one has had no chance in the first phase.
            let waiting = lasting.clone().find(|it| **it == Fault::LittleMemory);
            if let Some(&fault) = waiting.or(lasting.choose(&mut self.rng))
                && self.faults_of(member).next().is_none()
            {
                self.begin(member, fault).await;
            }
        }
    }

    /// Waits until the founders without a fault have applied a new write.
    async fn await_sound(&mut self) {
        let (began, space) = (Instant::now(), self.client().namespace("default"));
        let mut goal = None;
        for member in 0..self.plan.members {
            while !self.is_over && !self.active.iter().any(|it| self.hurts(it, member)) {
                self.tend().await;
                let written = match goal {
                    Some(revision) => Ok(revision),
                    None => space.put("probe", "").await.map(|it| it.revision),
                };
                goal = written.clone().ok();
                let applied = self.cluster.status(member).await.map(|it| it.applied);
                if goal.is_some() && applied >= goal {
                    break;
                } else if began.elapsed() > self.stretch(SOUND_WITHIN) {
                    let (name, health) = (member + 1, self.problems().await);
                    let what = format!(
                        "a write returns {written:?}, n{name} has applied {applied:?}, and health says {health:?}"
                    );
                    self.violated(Promise::Progress, None, what);
                    self.is_over = true;
                }
                sleep(TICK).await;
            }
        }
    }

    async fn the_majority_serves(&mut self) {
        tell("phase 2: a majority is sound");
        self.clients.demand_progress(!self.active.is_empty());
        if self.active.iter().any(|it| it.fault == Fault::LittleMemory) {
            self.fill(75, 1_000_000).await;
        }
        let began = Instant::now();
        let before = Vec::from_iter((0..self.plan.members).map(|it| self.snapshots_received(it)));
        match self.plan.task {
            Some(Task::LargeUndo(keys)) => self.large_change(keys, true).await,
            Some(Task::LargeDelete(keys)) => self.large_change(keys, false).await,
            Some(Task::JoinUnderLoad) => self.join_under_load().await,
            None => {}
        }
        loop {
            self.pass(Duration::from_secs(2)).await;
            for (member, before) in before.iter().enumerate() {
                let count = self.snapshots_received(member) - before;
                if count > MOST_SNAPSHOTS {
                    let what = format!(
                        "n{} receives {count} snapshots in {:?}",
                        member + 1,
                        began.elapsed()
                    );
                    return self.violated(Promise::LoopsEnd, Some(member), what);
                }
            }
            if began.elapsed() >= CALM + self.stretch(PROGRESS_WITHIN) {
                break;
            }
        }
        let problems = self.problems().await;
        for Active { member, fault, .. } in self.active.clone() {
            let name = format!("n{}", member + 1);
            if fault.must_be_named() && !problems.iter().any(|it| it.contains(&name)) {
                let what = format!("{name} is {fault:?}, but health says {problems:?}");
                self.violated(Promise::Health, Some(member), what);
            }
        }
    }

    async fn heal_all(&mut self) {
        self.pass(Duration::ZERO).await;
        tell("all is healed");
        self.clients.relax();
        self.set_weather(self.plan.fair_weather);
        self.end(|_| true).await;
        self.settle_members().await;
        self.await_sound().await;
        let began = Instant::now();
        while let problems @ [_, ..] = &self.problems().await[..] {
            if began.elapsed() > self.stretch(SOUND_WITHIN) {
                let what = format!("nothing is wrong, but health says {problems:?}");
                return self.violated(Promise::Health, None, what);
            }
            sleep(TICK).await;
        }
    }

    async fn check_safety(&mut self, mut workloads: Workloads, recorder: &Recorder) {
        let mut wrong = self.clients.finish(&self.cluster).await;
        wrong.extend(self.probes.finish(self.stretch(SOUND_WITHIN)).await);
        wrong.extend(workloads.stop(&self.cluster).await);
        wrong.extend(workloads.read_back(&self.cluster).await);
        let checked = simulator::outside(|| workloads.check());
        tell(format_args!(
            "{} calls and {} events are checked",
            checked.calls, checked.changes
        ));
        wrong.extend(checked.violations);
        wrong.extend(recorder.progress().take_unexpected());
        for what in wrong {
            self.violated(Promise::Safety, None, what);
        }
        match state::equal(&self.cluster, SOUND_WITHIN).await {
            Ok(state) => tell(format_args!("all members have {} records", state.records)),
            Err(what) => self.violated(Promise::Safety, None, what),
        }
    }

    /// Lets time pass, and looks after the members and the clients.
    async fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        loop {
            self.tend().await;
            for complaint in self.clients.complaints() {
                self.violated(complaint.promise, complaint.member, complaint.what);
            }
            for what in self.probes.complaints() {
                self.violated(Promise::Safety, None, what);
            }
            if Instant::now() >= end {
                return;
            }
            sleep(TICK.min(end - Instant::now())).await;
        }
    }

    /// Reports a broken promise. Without a `member`, all active faults may explain it.
    fn violated(&mut self, promise: Promise, member: Option<usize>, what: String) {
        let faults = self
            .active
            .iter()
            .filter(|it| member.is_none_or(|member| self.hurts(it, member)));
        let (words, faults) = (promise.words(), Vec::from_iter(faults.map(|it| it.fault)));
        tell(format_args!(
            "{BROKEN}{words}: {what}; the faults: {faults:?}"
        ));
        self.has_failed = true;

        // A storm without syncs has reached its goal once a check reports the loss.
        let is_expected_loss = self.plan.skips_syncs && promise == Promise::Safety;
        self.is_over |= promise == Promise::SameData || is_expected_loss;
    }

    /// Returns a client that knows the founders.
    fn client(&self) -> Client {
        let mut config = client_config(self.founders());
        config.timeout = self.stretch(config.timeout);

        // A member whose disk is replaced has only its own token for a while.
        if let Some(sound) = (0..self.plan.members).find(|it| !self.doubtful.contains(it)) {
            config.credentials = credentials(self.cluster.address(sound));
        }
        Client::new(config)
    }

    fn founders(&self) -> Vec<String> {
        Vec::from_iter((0..self.plan.members).map(|it| self.cluster.address(it).to_owned()))
    }

    /// Returns what `raftctl health` reports.
    async fn problems(&self) -> Vec<String> {
        let problems = raftctl::problems(&self.client(), &self.founders()).await;
        problems.unwrap_or_else(|error| vec![error.to_string()])
    }

    fn snapshots_received(&self, member: usize) -> usize {
        let log = self.cluster.members()[member].stderr();
        log.matches("receiving a snapshot").count()
    }

    /// Returns the lines in which members have logged a difference of their data, or a fork of their histories.
    fn differences(&self) -> Vec<String> {
        const SIGNS: [&str; 2] = ["members differ in", "has committed other entries"];

        let logs: String = self
            .cluster
            .members()
            .iter()
            .map(|it| it.stderr())
            .collect();
        let lines = logs
            .lines()
            .filter(|line| SIGNS.iter().any(|sign| line.contains(sign)));
        lines.map(str::to_owned).collect()
    }

    fn panic(&self) -> Option<String> {
        self.cluster.members().iter().find_map(panicked)
    }
}
