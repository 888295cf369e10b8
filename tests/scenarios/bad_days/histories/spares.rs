//! Gives the cluster a spare, and takes a voter away. Nobody sends a request until the spare has its vote.
//!
//! The old voter keeps its disk. It must never exit, and is the spare when it returns. It may then take over in turn.

use std::time::Duration;

use common::types::{ClusterSettings, Member, SetClusterSettings};
use daemon::program::simulated::Point;
use rand::{RngExt, seq::IteratorRandom};
use tokio::time::{Instant, timeout};

use super::{Checked, History, PATIENCE, TICK, ledger::write_at, names, operator::Request};
use crate::harness::simulation::{heal, tell, trap};

const PROMISE: &str = "a spare takes the vote of a voter that stays away";

/// The setting `spare-after`. Each other outage in this step is much shorter.
const SPARE_AFTER: Duration = Duration::from_secs(6);

/// A machine that reboots is down for at most this time.
const REBOOT: Duration = Duration::from_millis(1500);

impl History {
    pub(super) async fn rely_on_a_spare(&mut self) -> Checked<bool> {
        if self.voters.len() < 3 {
            return Ok(false);
        }
        self.wake_all().await?;

        let mut spare = self.add_spare().await?;
        if self.rng.random_ratio(1, 3) {
            self.reboot_a_voter(spare).await?;
        }
        for _ in 0..self.rng.random_range(1..=2) {
            spare = self.lose_a_voter(spare).await?;
        }

        // The other steps count on voters that stay while they are down.
        tell(format_args!("the spare n{} is removed", spare + 1));
        let id = self.id_of(spare).await?;
        self.newcomer = None;
        let is_gone = |member: Option<&Member>| member.is_none();
        self.arrange(Some(Request::Remove { id }), spare, is_gone)
            .await?;
        Ok(true)
    }

    /// Lets a node join as a spare, or turns a learner into one. Returns its machine, which is the `newcomer`.
    async fn add_spare(&mut self) -> Checked<usize> {
        let settings = ClusterSettings {
            spare_after: Some(SPARE_AFTER),
            ..ClusterSettings::default()
        };
        let change = SetClusterSettings {
            settings,
            only_missing: false,
        };
        let changed = self.operator().write(change).await;
        changed.map_err(|error| format!("a sound cluster takes a setting: {error}"))?;

        let spare = if self.rng.random() {
            let learner = self.add_learner().await?;
            let id = self.id_of(learner).await?;
            self.await_write("a majority serves").await?;
            let changed = self.operator().set_spare(id, true).await;
            changed.map_err(|error| format!("a learner can become a spare: {error}"))?;
            learner
        } else {
            let new = self.new_machine();
            let peers = self.peers_beside(new);
            self.start_with(new, &["--join", &peers, "--spare"]);
            new
        };

        tell(format_args!("STEP: n{} is a spare", spare + 1));
        self.newcomer = Some(spare);
        self.await_ready_spare(spare).await?;
        Ok(spare)
    }

    /// Restarts a voter in time. It must keep its vote.
    async fn reboot_a_voter(&mut self, spare: usize) -> Checked {
        let voter = self.voter_to_lose().await;
        self.reboot(voter).await?;
        self.pass(2 * SPARE_AFTER).await?;

        if self.has_vote(spare).await? {
            let what = format!("n{} has lost its vote", voter + 1);
            return Err(self.explain("a voter may reboot", &what).await);
        }
        Ok(())
    }

    /// Takes a voter away, and brings it back. Returns the machine that is the spare then.
    async fn lose_a_voter(&mut self, spare: usize) -> Checked<usize> {
        let old = self.voter_to_lose().await;
        tell(format_args!("STEP: n{} stays away", old + 1));
        if self.rng.random() {
            self.crash(old);
        } else {
            self.isolate(old);
            self.cut_off = Some(old);
        }

        let is_interrupted = self.rng.random_ratio(2, 3);
        if is_interrupted {
            self.await_start_of_takeover().await?;
        }

        if is_interrupted && self.rng.random_ratio(1, 3) {
            // It returns at the last moment, so either of the two may end up with the vote.
            self.bring_back(old);
            self.pass(2 * SPARE_AFTER).await?;
            if !self.has_vote(spare).await? {
                self.await_ready_spare(spare).await?;
                return Ok(spare);
            }
            self.await_takeover(old, spare).await?;
        } else {
            if is_interrupted {
                self.interrupt_the_takeover(spare).await?;
            }
            self.await_takeover(old, spare).await?;
            self.live_without(old).await?;
            self.bring_back(old);
        }

        self.await_ready_spare(old).await?;
        self.check().await?;
        self.await_healthy().await?;
        Ok(old)
    }

    /// Chooses a voter. Half of the time, it is the leader.
    async fn voter_to_lose(&mut self) -> usize {
        match self.leader().await {
            Some((leader, _)) if self.rng.random() => leader,
            _ => self.any_running_voter(),
        }
    }

    async fn reboot(&mut self, index: usize) -> Checked {
        self.crash(index);
        self.pass_up_to(REBOOT).await?;
        self.boot(index);
        Ok(())
    }

    fn bring_back(&mut self, old: usize) {
        tell(format_args!("n{} returns", old + 1));
        heal();
        self.cut_off = None;
        self.boot(old);
    }

    /// Waits for the first entry of a takeover. The load pauses, so that there is no other entry.
    async fn await_start_of_takeover(&mut self) -> Checked {
        self.pass(SPARE_AFTER - Duration::from_secs(2)).await?;
        self.ledger.set_paused(true);
        self.pass(Duration::from_secs(1)).await?;

        if timeout(SPARE_AFTER, trap(Point::LogAppendBefore))
            .await
            .is_ok()
        {
            tell("the takeover begins");
        }
        self.ledger.set_paused(false);
        Ok(())
    }

    /// Reboots the spare, a voter or all machines, at a random moment of a takeover.
    async fn interrupt_the_takeover(&mut self, spare: usize) -> Checked {
        let running = self.running_members();
        let victim = *running.iter().choose(&mut self.rng).expect("a member");
        self.await_moment(victim).await;
        self.tend()?;

        if self.rng.random_ratio(1, 4) {
            running.iter().for_each(|index| self.cut_power(*index));
            running.iter().for_each(|index| self.boot(*index));
        } else if victim == spare {
            self.crash(spare);
            self.await_write("a takeover is never weaker than both of its ends")
                .await?;
            self.boot(spare);
        } else {
            self.reboot(victim).await?;
        }
        Ok(())
    }

    /// Waits until the spare votes in place of the `old` voter, which then is the `newcomer`.
    async fn await_takeover(&mut self, old: usize, spare: usize) -> Checked {
        let began = Instant::now();
        while !self.has_vote(spare).await? || self.has_vote(old).await? {
            if began.elapsed() > SPARE_AFTER + PATIENCE {
                let what = format!("n{} does not replace n{}", spare + 1, old + 1);
                return Err(self.explain(PROMISE, &what).await);
            }
            self.pass(TICK).await?;
        }

        self.voters.remove(&old);
        self.voters.insert(spare);
        self.newcomer = Some(old);
        tell(format_args!("the voters are {}", names(&self.voters)));
        Ok(())
    }

    /// Checks a cluster whose `old` voter is still away. It must tolerate as many failures as before.
    async fn live_without(&mut self, old: usize) -> Checked {
        self.check().await?;

        // The old voter has not heard of its successor. Whatever it acknowledges must be in the cluster.
        let key = format!("replaced/{}", simulator::elapsed().as_millis());
        if write_at(self.cluster.address(old), &key).await.is_ok() {
            self.ledger.note(key);
        }

        let voters = self.voters.iter().copied();
        for victim in voters.sample(&mut self.rng, (self.voters.len() - 1) / 2) {
            self.crash(victim);
        }
        self.await_write("a takeover restores the tolerance")
            .await?;
        self.wake_all().await
    }

    /// Returns whether the leader lists the member of a machine as a voter. Fails if it does not list that member.
    async fn has_vote(&mut self, index: usize) -> Checked<bool> {
        let leader = self.await_leader().await?;
        let name = self.cluster.members()[index].name();
        match leader.members.iter().find(|member| member.name == name) {
            Some(member) => Ok(member.voter),
            None => Err(self.explain(PROMISE, &format!("{name} is removed")).await),
        }
    }

    /// Waits until the leader counts the member of a machine as its only spare, and as one that could take over.
    async fn await_ready_spare(&mut self, spare: usize) -> Checked {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            if let Some((leader, _)) = self.leader().await
                && let Some(details) = self.cluster.details(leader).await
                && let Some(status) = self.cluster.status(spare).await
                && details.spares == [status.id]
                && details.ready_spares == [status.id]
            {
                return Ok(());
            }
            self.pass(TICK).await?;
        }

        let what = format!("n{} does not become a ready spare", spare + 1);
        Err(self.explain(PROMISE, &what).await)
    }
}
