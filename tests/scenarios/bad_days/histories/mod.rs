//! A history of the membership: a cluster grows, shrinks and replaces its members, while some of them miss that.
//!
//! A [storm](super::storm) keeps its founders. Here, any member may go, so the test follows who the voters are. The
//! seed draws a [`plan`], and then one step after the other:
//!
//! | module | steps |
//! | --- | --- |
//! | [`changes`] | The operator adds, removes or replaces a member, perhaps with [`interruptions`]. |
//! | [`absences`] | Members are down across changes. Then a bare majority of the newest voters must elect. |
//! | [`images`] | A machine returns with an old image of its disk, or after its removal. |
//! | [`decoys`] | Clients have an empty node or an old image among their endpoints. |
//! | [`spares`] | A spare takes the vote of a voter that stays away, and that one returns as the spare. |
//! | [`damage`] | A block in the log of one member is damaged, while others lag. |
//! | [`upkeep`] | A member lives without a vote for a while, or moves to other addresses. |
//! | [`mistakes`] | The operator or a node asks for something that the cluster must refuse. |
//! | [`strangers`] | Another node takes the addresses of a member that is down. |
//! | [`recovery`] | In the end, a survivor becomes a new cluster, and meets the old one. |
//!
//! After each step, the running voters must serve, the [`ledger`] must have each acknowledged write, and [`health`]
//! must be true at every member. A history ends at its first broken promise.

mod absences;
mod changes;
mod damage;
mod decoys;
mod health;
mod images;
mod interruptions;
mod ledger;
mod machines;
mod mistakes;
mod operator;
mod plan;
mod progress;
mod recovery;
mod spares;
mod strangers;
mod upkeep;

use std::{collections::BTreeSet, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::task::LocalSet;

use super::search::BROKEN;
use crate::harness::{
    cluster::Cluster,
    run::panicked,
    simulation::{compact_often, tell},
};
use images::Image;
use interruptions::interrupt_the_formation;
use ledger::Ledger;
use plan::{Plan, Step};

/// The time between two looks at the members.
const TICK: Duration = Duration::from_millis(250);

/// A majority must serve, and a change must end, within this time.
const PATIENCE: Duration = Duration::from_secs(30);

/// The namespace of large values. It has no history.
const BULK: &str = "bulk";

/// The error is a broken promise, and how it was broken.
type Checked<T = ()> = Result<T, String>;

/// A cluster in the course of its history. A machine is an index into the members of the [`Cluster`].
struct History {
    plan: Plan,
    rng: StdRng,
    cluster: Cluster,
    ledger: Ledger,
    /// The machines of the voters after the last complete change, whether they run or not.
    voters: BTreeSet<usize>,
    /// The machine that joins in the current change, or the spare. It is among the `voters` if it replaces itself.
    newcomer: Option<usize>,
    /// The machine whose member the current change removes.
    leaving: Option<usize>,
    /// The machine that runs from an old image. It may exit, and gets no checked writes.
    suspect: Option<usize>,
    /// The machine that runs, but reaches no other one.
    cut_off: Option<usize>,
    /// The machines of impostors, strangers and decoys. They do not return like removed members.
    never_joined: BTreeSet<usize>,
    images: Vec<Image>,
}

/// Runs the history of a seed, and panics if it breaks a promise.
pub(super) async fn run(seed: u64) {
    run_changed(seed, |_| {}).await;
}

/// Runs a history whose only step is a takeover.
pub(super) async fn run_with_a_spare(seed: u64) {
    run_changed(seed, |plan| {
        (plan.founders, plan.length, plan.ends_in_recovery) = (3, 1, false);
        plan.steps = vec![Step::Takeover];
    })
    .await;
}

/// Runs a history of a cluster that grows from one voter, so that its old images can lead.
pub(super) async fn run_with_decoys(seed: u64) {
    run_changed(seed, |plan| {
        (plan.founders, plan.ends_in_recovery) = (1, false);
        plan.steps = vec![Step::Change, Step::Decoys, Step::OldImage];
    })
    .await;
}

/// Runs the history of a seed, with a `change` to its plan.
async fn run_changed(seed: u64, change: fn(&mut Plan)) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut plan = Plan::draw(&mut rng);
    change(&mut plan);

    let live = async {
        let mut history = History::start(plan, rng).await;
        let result = history.live().await;

        // The story has all that matters. A drop would add the logs of all members.
        std::mem::forget(history);
        result
    };

    let tasks = LocalSet::new();
    if let Err(broken) = tasks.run_until(Box::pin(live)).await {
        tell(format_args!("{BROKEN}{broken}"));
        panic!("a promise is broken");
    }
}

impl History {
    async fn start(plan: Plan, mut rng: StdRng) -> Self {
        tell(&plan);
        if plan.compacts {
            compact_often();
        }

        let mut cluster = plan.access.prepare(plan.founders, &plan.settings());
        plan.apply_conditions(&cluster);
        if rng.random() {
            interrupt_the_formation(&mut cluster, &mut rng).await;
        }
        let cluster = cluster.started().await;
        cluster.turn_off_history(BULK).await;

        Self {
            ledger: Ledger::start(StdRng::from_rng(&mut rng)),
            voters: (0..plan.founders).collect(),
            newcomer: None,
            leaving: None,
            suspect: None,
            cut_off: None,
            never_joined: BTreeSet::new(),
            images: Vec::new(),
            plan,
            rng,
            cluster,
        }
    }

    async fn live(&mut self) -> Checked {
        self.await_sound("a new cluster serves").await?;

        for _ in 0..self.plan.length {
            self.take_image();
            self.take_step().await?;
            self.check().await?;
        }

        // Those who were absent until now have missed the most.
        self.leave_a_bare_majority().await?;
        self.wake_all().await?;
        self.check_ledger().await?;
        self.await_healthy().await?;

        if self.plan.ends_in_recovery && self.voters.len() >= 3 {
            self.recover_a_survivor().await?;
        }

        match self.cluster.members().iter().find_map(panicked) {
            Some(panic) => Err(panic),
            None => Ok(()),
        }
    }

    /// Checks what must hold after each step.
    async fn check(&mut self) -> Checked {
        self.await_sound("a majority of the newest voters serves")
            .await?;
        self.check_ledger().await?;
        self.check_health().await
    }

    /// Draws steps until one is possible, and takes it. Each step returns whether it was possible.
    async fn take_step(&mut self) -> Checked {
        loop {
            let was_possible = match plan::one_of(&mut self.rng, &self.plan.steps) {
                Step::Change => self.any_change().await?,
                Step::Replace => self.replace().await?,
                Step::Absence => self.miss_changes().await?,
                Step::BareMajority => self.leave_a_bare_majority().await?,
                Step::Compaction => self.compact().await,
                Step::OldImage => self.return_from_image().await?,
                Step::RemovedReturns => self.return_after_removal().await?,
                Step::Decoys => self.tempt_clients().await?,
                Step::Takeover => self.rely_on_a_spare().await?,
                Step::Damage => self.damage_a_block().await?,
                Step::Learner => self.keep_a_learner().await?,
                Step::Move => self.move_a_voter().await?,
                Step::Mistake => self.make_mistakes().await?,
                Step::Stranger => self.meet_a_stranger().await?,
            };
            if was_possible {
                return Ok(());
            }
        }
    }
}

/// Returns the size of a majority.
fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the names of machines, such as `n1, n3`.
fn names<'a>(machines: impl IntoIterator<Item = &'a usize>) -> String {
    let names = machines.into_iter().map(|index| format!("n{}", index + 1));
    Vec::from_iter(names).join(", ")
}
