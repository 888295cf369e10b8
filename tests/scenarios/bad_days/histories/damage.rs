//! Damages one block in the log of a crashed member, while others lag. Those start first, together with that member.
//!
//! If the member takes the damage for a torn write, they elect a leader that lacks acknowledged writes. It must repair
//! itself instead, and may wait for a member that has the entries. Only a member that has lost a whole segment with its
//! header may exit, and is then replaced.

use std::time::Duration;

use rand::{RngExt, seq::IteratorRandom};
use tokio::time::Instant;

use super::{Checked, History, PATIENCE, ledger::write_at, names, quorum};
use crate::harness::{
    faults::disks::blocks,
    simulation::{heal, tell},
};

const PROMISE: &str = "a member repairs one damaged block by itself";

/// Damage to a write may pass for a torn write if the crash follows within this time and a few syncs.
const WINDOW: Duration = Duration::from_millis(100);

/// The number of those syncs.
const SYNCS: u32 = 4;

/// A member that has lost a whole segment knows by this time whether it can be repaired.
const REPAIR_TIME: Duration = Duration::from_secs(10);

impl History {
    pub(super) async fn damage_a_block(&mut self) -> Checked<bool> {
        let count = self.voters.len();
        if count < 3 {
            return Ok(false);
        }
        tell("STEP: a block is damaged");
        self.wake_all().await?;

        // A deposed leader has a new vote and a truncation near the end of its log.
        let mut victim = *self.voters.iter().choose(&mut self.rng).expect("a voter");
        if self.rng.random_ratio(1, 3)
            && let Some((leader, _)) = self.leader().await
        {
            self.depose(leader).await?;
            victim = leader;
        }

        // A minority misses some writes, so each of them needs the copy of the victim.
        let others = self.voters.iter().copied().filter(|voter| *voter != victim);
        let laggards = others.sample(&mut self.rng, count - quorum(count));
        for laggard in &laggards {
            self.crash(*laggard);
        }
        self.await_sound("a majority of the newest voters elects")
            .await?;
        self.pass_up_to(Duration::from_secs(1)).await?;

        self.ledger.set_paused(true);
        self.await_quiet_log(victim).await?;
        for index in self.cluster.running() {
            self.crash(index);
        }
        let damage = blocks::damage(self.cluster.members()[victim].data(), &mut self.rng);
        tell(format_args!("n{} has {}", victim + 1, damage.description));
        self.suspect = Some(victim).filter(|_| damage.is_header);

        tell(format_args!("{} lag, and start first", names(&laggards)));
        for index in laggards.into_iter().chain([victim]) {
            self.boot(index);
        }
        self.ledger.set_paused(false);
        self.pass_up_to(Duration::from_secs(8)).await?;

        for index in self.voters.clone() {
            self.boot(index);
        }

        // A loss is looked for first, because the members that still have those writes may exit over it.
        self.check_ledger().await?;

        if self.suspect.is_some() {
            self.pass(REPAIR_TIME).await?;
            self.suspect = None;
            if !self.runs(victim) {
                self.replace_disk(victim).await?;
            }
        }
        self.await_sound(PROMISE).await?;
        Ok(true)
    }

    /// Cuts the leader off with an entry that it cannot commit, until another one leads.
    async fn depose(&mut self, leader: usize) -> Checked {
        self.isolate(leader);
        let _ = write_at(self.cluster.address(leader), "uncommitted").await;
        self.await_write("a majority of the newest voters elects")
            .await?;

        tell("all links work again");
        heal();
        self.await_sound("a voter that returns catches up").await
    }

    /// Waits until a member has had no new entry and no new term for longer than the [`WINDOW`].
    async fn await_quiet_log(&mut self, index: usize) -> Checked {
        let (began, mut last_end) = (Instant::now(), None);
        while began.elapsed() < PATIENCE {
            let status = self.cluster.status(index).await;
            let end = status.map(|status| (status.term, status.last_log, status.commit));
            if end.is_some() && end == last_end {
                return Ok(());
            }

            last_end = end;
            self.pass(WINDOW + SYNCS * self.plan.sync_time).await?;
        }
        Err(format!("an idle log rests: that of n{} grows", index + 1))
    }
}
