//! Adds, removes and replaces members. Each change begins only if a majority runs at both of its ends, and must end.

use std::collections::BTreeSet;

use rand::{RngExt, seq::IteratorRandom};
use tokio::{
    task::{JoinHandle, spawn_local},
    time::Instant,
};

use super::{Checked, History, PATIENCE, TICK, names, operator::Request, quorum};
use crate::harness::simulation::tell;

pub(super) const MOST_VOTERS: usize = 5;

/// A change in progress. Its machines are the `newcomer` and the `leaving` one of the [`History`].
pub(super) struct Change {
    /// The machines of the voters at its end.
    after: BTreeSet<usize>,
    /// The id of the member that goes.
    old_id: Option<u64>,
    /// Whether the newcomer waits for the operator. Otherwise it joins by itself.
    waits: bool,
    /// The operator's request, if the change needs one.
    request: Option<JoinHandle<()>>,
}

impl Change {
    fn withdraw_request(&mut self) {
        if let Some(request) = self.request.take() {
            request.abort();
        }
    }
}

impl History {
    /// Makes a random change.
    pub(super) async fn any_change(&mut self) -> Checked<bool> {
        // Most trouble needs three voters, so a smaller cluster mostly grows.
        let is_small = self.voters.len() < 3;
        let grows = self.rng.random_ratio(if is_small { 4 } else { 2 }, 5);
        if grows && self.add().await? {
            return Ok(true);
        }

        if self.rng.random() && self.remove().await? {
            return Ok(true);
        }
        self.replace().await
    }

    async fn add(&mut self) -> Checked<bool> {
        if self.voters.len() == MOST_VOTERS {
            return Ok(false);
        }

        let new = self.new_machine();
        tell(format_args!("STEP: n{} is added", new + 1));
        self.change(None, Some(new)).await?;
        Ok(true)
    }

    async fn remove(&mut self) -> Checked<bool> {
        let old = self.any_voter();
        if self.running_without(old) < quorum(self.voters.len() - 1) {
            return Ok(false);
        }

        tell(format_args!("STEP: n{} is removed", old + 1));
        self.change(Some(old), None).await?;
        Ok(true)
    }

    /// Replaces a voter, dead or alive: on its own machine, or with a new one.
    pub(super) async fn replace(&mut self) -> Checked<bool> {
        let old = self.any_voter();
        let can_be_missed = self.running_without(old) >= quorum(self.voters.len());
        if can_be_missed && self.rng.random() {
            self.replace_disk(old).await?;
            return Ok(true);
        }

        let new = self.new_machine();
        tell(format_args!("STEP: n{} replaces n{}", new + 1, old + 1));
        if can_be_missed && self.rng.random() {
            self.crash(old);
        }
        self.change(Some(old), Some(new)).await?;
        Ok(true)
    }

    /// Gives a voter an empty disk, and lets it join again under its name.
    pub(super) async fn replace_disk(&mut self, index: usize) -> Checked {
        tell(format_args!("STEP: n{} replaces itself", index + 1));
        self.crash(index);
        self.wipe(index);
        self.change(Some(index), Some(index)).await
    }

    /// Chooses a voter to go. Half of the time, it is the oldest that runs, so that an absent one soon knows nobody.
    fn any_voter(&mut self) -> usize {
        let any = *self.voters.iter().choose(&mut self.rng).expect("a voter");
        match self.running_voters().first() {
            Some(oldest) if self.rng.random() => *oldest,
            _ => any,
        }
    }

    /// Returns how many voters run beside this one.
    pub(super) fn running_without(&self, index: usize) -> usize {
        let running = self.running_voters();
        running.len() - usize::from(running.contains(&index))
    }

    pub(super) fn new_machine(&mut self) -> usize {
        let index = self.cluster.add(&[]);
        self.plan.apply_conditions(&self.cluster);
        index
    }

    /// Lets the member of the `old` machine go, and that of the `new` one come.
    async fn change(&mut self, old: Option<usize>, new: Option<usize>) -> Checked {
        let old_id = match old {
            Some(old) => Some(self.id_of(old).await?),
            None => None,
        };
        let staying = self.voters.iter().filter(|voter| Some(**voter) != old);
        let mut change = Change {
            after: staying.copied().chain(new).collect(),
            old_id,
            // A node can replace another one by itself only if it has the same name.
            waits: if old.is_some() {
                old != new
            } else {
                self.rng.random()
            },
            request: None,
        };

        (self.leaving, self.newcomer) = (old.filter(|_| old != new), new);
        let is_informed = self.leaving.is_some_and(|old| self.runs(old));
        self.attempt(&mut change, false);
        if self.plan.has_images() && self.rng.random() {
            self.take_image_in_a_change().await;
        }
        if self.plan.interrupts_changes {
            for _ in 0..self.rng.random_range(1..=2) {
                self.interrupt(&mut change).await?;
            }
        }
        self.await_end(&change).await?;

        change.withdraw_request();
        let removed = self.leaving.filter(|_| is_informed);
        (self.voters, self.leaving, self.newcomer) = (change.after, None, None);
        tell(format_args!("the voters are {}", names(&self.voters)));

        match removed {
            Some(removed) if self.rng.random() => self.await_dismissal(removed).await,
            _ => Ok(()),
        }
    }

    /// Waits until a removed member has exited. It knows a member that stays, so it finds out even if nobody tells it.
    async fn await_dismissal(&mut self, index: usize) -> Checked {
        let began = Instant::now();
        while self.runs(index) {
            if began.elapsed() > PATIENCE {
                let what = format!("n{} still runs", index + 1);
                return Err(self.explain("a removed member stops", &what).await);
            }
            self.pass(TICK).await?;
        }
        Ok(())
    }

    /// Returns the id that the leader lists for a machine.
    pub(super) async fn id_of(&mut self, index: usize) -> Checked<u64> {
        let leader = self.await_leader().await?;
        let name = self.cluster.members()[index].name();
        let member = leader.members.iter().find(|member| member.name == name);
        Ok(member.expect("a voter is listed").id)
    }

    /// Starts the newcomer with an empty disk, and lets the operator send the request.
    pub(super) fn attempt(&mut self, change: &mut Change, is_repeated: bool) {
        change.withdraw_request();

        let request = match self.newcomer {
            None => change.old_id.map(|id| Request::Remove { id }),
            Some(new) => {
                let has_namesake = is_repeated || change.old_id.is_some();
                self.start_empty(new, change.waits, has_namesake);
                change.waits.then(|| Request::Add {
                    address: self.cluster.members()[new].peer().to_owned(),
                    replaces: change.old_id,
                })
            }
        };

        let endpoints = self.addresses(self.running_voters());
        change.request = request.map(|request| spawn_local(request.insist(endpoints)));
    }

    pub(super) fn start_empty(&mut self, index: usize, waits: bool, has_namesake: bool) {
        let peers = self.peers_beside(index);
        let flags: &[&str] = match (waits, has_namesake) {
            (true, _) => &["--wait"],
            (false, false) => &["--join", &peers],
            (false, true) => &["--rejoin", "--join", &peers],
        };
        self.start_with(index, flags);
    }

    /// Returns the peer addresses of the other voters, for `--join`.
    pub(super) fn peers_beside(&self, index: usize) -> String {
        let others = self.voters.iter().filter(|voter| **voter != index);
        let peers = others.map(|voter| self.cluster.members()[*voter].peer());
        Vec::from_iter(peers).join(",")
    }

    /// Starts a node with the settings of the plan, and the `flags` that say how it joins.
    pub(super) fn start_with(&mut self, index: usize, flags: &[&str]) {
        tell(format_args!("n{} gets {}", index + 1, flags[0]));

        let member = self.cluster.member(index);
        member.forget_settings();
        member.set(&self.plan.settings());
        member.set(flags);
        self.cluster.give_token(index);
        self.boot(index);
    }

    /// Returns whether the running voters are a majority both before and after a change, without its newcomer.
    pub(super) fn is_majority_at_both_ends(&self, change: &Change) -> bool {
        let running = self.running_voters();
        running.len() >= quorum(self.voters.len())
            && running.intersection(&change.after).count() >= quorum(change.after.len())
    }

    async fn await_end(&mut self, change: &Change) -> Checked {
        let began = Instant::now();
        while !self.has_ended(change).await {
            if began.elapsed() > PATIENCE {
                let promise = "a change can be interrupted and repeated";
                let what = format!("the voters do not become {}", names(&change.after));
                return Err(self.explain(promise, &what).await);
            }
            self.pass(TICK).await?;
        }
        Ok(())
    }

    /// Returns whether the leader lists exactly the voters of the end of a change.
    async fn has_ended(&self, change: &Change) -> bool {
        let Some((_, leader)) = self.leader().await else {
            return false;
        };
        let members = leader.members;

        // A newcomer that has lost its disk is listed under its earlier id, until it has joined again.
        if let Some(new) = self.newcomer {
            let id = self.cluster.status(new).await.map(|status| status.id);
            if !members.iter().any(|member| Some(member.id) == id) {
                return false;
            }
        }

        members.len() == change.after.len()
            && members
                .iter()
                .all(|member| member.voter && Some(member.id) != change.old_id)
    }
}
