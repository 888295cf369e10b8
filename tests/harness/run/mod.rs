//! The run of a fault scenario: a cluster, clients, observers, and the final checks.
//!
//! A scenario uses [`Run`]. It [starts](Run::start_fault) a fault, [confirms](Run::confirm_fault) its
//! effect, waits for the cluster to [recover](Run::recover), and [finishes](Run::finish) with the
//! minimum number of acknowledged calls. An unconfirmed fault fails the run, because the test would
//! prove nothing.
//!
//! ```text
//! plan         the configuration of a run, and its seed
//! observer     checks terms, leaders, applied indexes and memory of each member
//! state        compares the states of all members
//! report       what happened during the run, for printing
//! evidence     files that are kept after a failure
//! ```

mod evidence;
mod observer;
mod plan;
mod report;
pub(crate) mod state;

use std::{
    fmt::Display,
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use rand::{SeedableRng, rngs::StdRng};

pub(crate) use plan::Plan;
pub(crate) use report::Report;

use crate::harness::{
    cluster::{Cluster, Member},
    faults::links::Links,
    history::Recorder,
    workload::Workloads,
};
use observer::Observers;

/// Time limit for electing a leader after a fault: many election timeouts.
pub(crate) const LEADER_WITHIN: Duration = Duration::from_secs(30);

/// Time limit for all members to have the same state after a fault.
pub(crate) const EQUAL_WITHIN: Duration = Duration::from_secs(30);

/// Time limit for the calls of the clients.
const CALLS_WITHIN: Duration = Duration::from_secs(60);

/// Number of acknowledged calls after a fault before the states are compared.
const CALLS_AFTER_A_FAULT: usize = 20;

/// Polling interval.
const POLL: Duration = Duration::from_millis(20);

/// A cluster with running clients, for injecting faults.
pub(crate) struct Run {
    /// Faults that are injected directly must be reported with [`Run::start_fault`] and
    /// [`Run::confirm_fault`].
    pub(crate) cluster: Cluster,
    /// The links between the members, if the plan has them.
    pub(crate) links: Option<Links>,
    /// Determines the random choices of the scenario.
    pub(crate) rng: StdRng,
    plan: Plan,
    recorder: Arc<Recorder>,
    observers: Observers,
    workloads: Workloads,
    /// Number of workloads started so far.
    started: usize,
    schedule: evidence::Schedule,
    report: Report,
    /// Where to write the report, if anywhere.
    report_file: Option<PathBuf>,
    /// Whether the evidence of a failure was saved already, or is not needed.
    kept: bool,
}

impl Run {
    /// Starts a cluster and its clients.
    pub(crate) async fn start(plan: Plan) -> Self {
        if plan.links {
            let (cluster, links) = plan.prepare_behind_links();
            return Self::start_behind_links(cluster, links, plan).await;
        }
        Self::begin(plan.prepare(), None, plan).await
    }

    /// Starts members that were prepared behind links.
    pub(crate) async fn start_behind_links(cluster: Cluster, links: Links, plan: Plan) -> Self {
        Self::begin(cluster, Some(links), plan).await
    }

    /// Starts members that were prepared without links.
    pub(crate) async fn start_prepared(cluster: Cluster, plan: Plan) -> Self {
        Self::begin(cluster, None, plan).await
    }

    async fn begin(mut cluster: Cluster, links: Option<Links>, plan: Plan) -> Self {
        cluster.start_all();
        cluster.leader().await;
        let recorder = Arc::new(Recorder::default());
        let mut observers = Observers::default();
        observers.watch(&cluster);
        let workloads = Workloads::start(&cluster, &recorder, 0, plan.seed).await;
        let mut run = Self {
            cluster,
            links,
            rng: StdRng::seed_from_u64(plan.seed),
            report: Report::new(&plan),
            schedule: evidence::Schedule::new(plan.seed),
            plan,
            recorder,
            observers,
            workloads,
            started: 1,
            report_file: None,
            kept: false,
        };
        run.wait_for_calls(CALLS_AFTER_A_FAULT).await;
        run
    }

    /// Returns the number of acknowledged calls.
    pub(crate) fn acknowledged(&self) -> usize {
        self.recorder.progress().total()
    }

    /// Waits while a fault lasts.
    pub(crate) async fn wait(&mut self, time: Duration) {
        self.note(format!("for {time:?}"));
        tokio::time::sleep(time).await;
    }

    /// Waits for further acknowledged calls.
    pub(crate) async fn wait_for_calls(&mut self, calls: usize) {
        let goal = self.acknowledged() + calls;
        let deadline = Instant::now() + CALLS_WITHIN;
        while self.acknowledged() < goal {
            if Instant::now() > deadline {
                let missing = goal - self.acknowledged();
                self.fail(format!(
                    "{missing} of {calls} calls were not acknowledged within {CALLS_WITHIN:?}"
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits for a leader with a majority. Fails the run if this takes longer than [`LEADER_WITHIN`], so
    /// a majority must be available.
    pub(crate) async fn leader(&mut self) -> usize {
        let began = Instant::now();
        loop {
            if let Some(leader) = self.cluster.leader_now().await {
                self.report.leader_after(began.elapsed());
                return leader;
            }
            if began.elapsed() > LEADER_WITHIN {
                self.fail(format!("no leader within {LEADER_WITHIN:?}"));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Reports that a fault starts. `fault` is its kind, and `detail` says where and how.
    pub(crate) fn start_fault(&mut self, fault: &'static str, detail: impl Display) {
        self.schedule.note(format!("{fault}: {detail}"));
        self.report.start_fault(fault);
        self.recorder.progress().start_fault(fault);
    }

    /// Reports that a fault had an effect.
    pub(crate) fn confirm_fault(&mut self, fault: &'static str) {
        self.schedule.note(format!("{fault}: confirmed"));
        self.report.confirm_fault(fault);
    }

    /// Reports that this machine cannot run a part of the test.
    pub(crate) fn skip(&mut self, what: &str, why: &str) {
        super::skip(format!("{what}: {why}"));
        self.schedule.note(format!("skipped {what}: {why}"));
        self.report.skip(what, why);
    }

    /// Adds a line to the schedule.
    pub(crate) fn note(&mut self, what: impl Display) {
        self.schedule.note(what.to_string());
    }

    /// Waits until the cluster has recovered: there is a leader within [`LEADER_WITHIN`], clients make
    /// progress, and all running members have the same state within [`EQUAL_WITHIN`].
    pub(crate) async fn recover(&mut self) {
        let began = Instant::now();
        self.observers.watch(&self.cluster);
        self.leader().await;
        self.wait_for_calls(CALLS_AFTER_A_FAULT).await;
        let comparing = state::equal(&self.cluster, EQUAL_WITHIN);
        let compared = self.workloads.while_paused(comparing).await;
        match compared {
            Ok(state) => {
                let took = began.elapsed();
                self.note(format!("recovered after {took:?}: {state}"));
                self.report.equal_after(took);
            }
            Err(differing) => self.fail(differing),
        }
        self.recorder.progress().end_faults();
    }

    /// Reads registers through every member without waiting for responses, until the workloads stop.
    pub(crate) async fn probe_reads(&mut self) {
        self.workloads.probe_reads(&self.cluster).await;
    }

    /// Adds etcd clients until the workloads stop.
    pub(crate) async fn add_etcd_clients(&mut self) {
        self.cluster
            .create_etcd_namespace(super::grpc::NAMESPACE)
            .await;
        self.workloads.add_etcd_clients(&self.cluster);
    }

    /// Stops the workloads, checks their calls, and starts new ones. Long runs call this after
    /// [`Run::recover`] to bound their memory.
    pub(crate) async fn restart_workloads(&mut self) {
        self.stop_workloads().await;
        let (number, seed) = (self.started, self.plan.seed);
        self.started += 1;
        let next = Workloads::start(&self.cluster, &self.recorder, number, seed).await;
        let last = std::mem::replace(&mut self.workloads, next);
        last.clear(&self.cluster).await;
        self.wait_for_calls(CALLS_AFTER_A_FAULT).await;
    }

    async fn stop_workloads(&mut self) {
        let mut violations = self.workloads.stop(&self.cluster).await;
        violations.extend(self.workloads.read_back(&self.cluster).await);
        let began = Instant::now();
        let checked = self.workloads.check();
        self.note(format!(
            "checked {} calls of {} keys, and {} watch events, in {:?}",
            checked.calls,
            checked.keys,
            checked.changes,
            began.elapsed()
        ));
        self.report.checked(&checked);
        violations.extend(checked.violations);
        let unexpected = self.recorder.progress().take_unexpected();
        let described = |error: String| format!("unexpected error: {error}");
        violations.extend(unexpected.into_iter().map(described));
        violations.extend(self.observers.violations());
        violations.extend(self.cluster.members().iter().filter_map(panicked));
        if !violations.is_empty() {
            self.fail(violations.join("\n"));
        }
    }

    /// Waits until the cluster has recovered, and runs all checks. `minimum` is the required number of
    /// acknowledged calls.
    pub(crate) async fn finish(mut self, minimum: usize) -> Report {
        self.recover().await;
        self.stop_workloads().await;
        let mut violations = self.observers.violations();
        violations.extend(self.report.unconfirmed_faults());
        let acknowledged = self.acknowledged();
        if acknowledged < minimum {
            let few = format!("only {acknowledged} of {minimum} calls were acknowledged");
            violations.push(few);
        }
        if !violations.is_empty() {
            self.fail(violations.join("\n"));
        }
        self.complete_report();
        eprintln!("{}", self.report);
        self.report.clone()
    }

    /// Also writes the report to a file, even if the run fails.
    pub(crate) fn report_to(&mut self, file: PathBuf) {
        self.report_file = Some(file);
    }

    fn complete_report(&mut self) {
        self.report
            .complete(&self.recorder.progress(), self.observers.memory());
        if let Some(file) = &self.report_file
            && let Err(error) = fs::write(file, self.report.to_string())
        {
            eprintln!("cannot write the report to {}: {error}", file.display());
        }
    }

    /// Saves no evidence of a failure.
    pub(crate) fn expect_failure(&mut self) {
        self.kept = true;
    }

    /// Saves the evidence and panics with its location.
    fn fail(&mut self, what: impl Display) -> ! {
        self.report.violation(what.to_string());
        let kept = if self.kept {
            "no evidence is saved for an expected failure".to_owned()
        } else {
            self.save_evidence()
        };
        panic!("{what}\n{kept}");
    }

    /// Saves the evidence. Returns its location, and how to repeat the run.
    fn save_evidence(&mut self) -> String {
        self.kept = true;
        self.complete_report();
        self.cluster.kill_all();
        let report = self.report.to_string();
        evidence::keep(
            &self.plan,
            &self.cluster,
            &self.workloads,
            &self.schedule,
            &report,
        )
    }
}

/// Returns the panic message of a member. A member may continue after a panic.
pub(crate) fn panicked(member: &Member) -> Option<String> {
    let stderr = member.stderr();
    let mut lines = stderr.lines();
    let place = lines.find(|line| line.contains("panicked at"))?;
    let why = lines.next().unwrap_or_default();
    Some(format!("{} panicked: {place} {why}", member.name()))
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.kept {
            let location = self.save_evidence();
            eprintln!("{location}");
        }
    }
}
