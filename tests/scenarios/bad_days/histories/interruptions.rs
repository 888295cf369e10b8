//! Strikes in the middle of a change of members. The middle must be no weaker than both ends.

use std::{ptr, time::Duration};

use daemon::program::simulated::Point;
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use tokio::time::{sleep, timeout};

use super::{Checked, History, changes::Change, plan::one_of};
use crate::harness::{
    cluster::Cluster,
    simulation::{tell, trap},
};

/// The points that a member passes on each step of a change.
const POINTS: [Point; 6] = [
    Point::LogAppendBefore,
    Point::LogAppendAfter,
    Point::WalSyncBefore,
    Point::WalSyncAfter,
    Point::ApplyBefore,
    Point::ApplyAfter,
];

/// The wait for a point is given up after this time.
const AMBUSH: Duration = Duration::from_secs(2);

/// A cluster forms in about this time.
const FORMATION: Duration = Duration::from_millis(400);

/// Within this time, the leader takes each step that it still can.
const AFTERMATH: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Blow {
    Crash,
    /// The newcomer crashes, and the change is repeated with an empty disk.
    LostDisk,
    StalledDisk,
}

/// Crashes a founder while the cluster forms. It may have to learn from the others that they have formed it.
pub(super) async fn interrupt_the_formation(cluster: &mut Cluster, rng: &mut StdRng) {
    cluster.start_all();
    sleep(rng.random_range(Duration::ZERO..FORMATION)).await;

    let victim = rng.random_range(0..cluster.members().len());
    tell(format_args!("n{} crashes as a founder", victim + 1));
    cluster.member(victim).kill();
    sleep(rng.random_range(Duration::ZERO..AFTERMATH)).await;
}

impl History {
    /// Crashes the leader at a random moment of a request, and starts it again. The next one must complete the change.
    pub(super) async fn interrupt_the_leader(&mut self) -> Checked {
        if let Some((leader, _)) = self.leader().await {
            self.await_moment(leader).await;
            self.tend()?;
            self.crash(leader);
            self.pass_up_to(AFTERMATH).await?;
            self.boot(leader);
        }
        Ok(())
    }

    /// Hits one machine at a random moment of a change, checks the others, and heals the machine.
    pub(super) async fn interrupt(&mut self, change: &mut Change) -> Checked {
        let voter = self.running_voters().into_iter().choose(&mut self.rng);
        let newcomer = self.newcomer.filter(|_| self.rng.random_ratio(3, 4));
        let Some(victim) = newcomer.or(voter) else {
            return Ok(());
        };

        // A stalled newcomer holds the change still while all members respond. That is the hardest case for `health`.
        let mut blows = vec![Blow::Crash, Blow::StalledDisk];
        if newcomer.is_some() {
            blows.push(Blow::StalledDisk);
        }

        // Only a newcomer that the others can do without may lose its disk.
        if newcomer.is_some() && self.is_majority_at_both_ends(change) {
            blows.extend([Blow::LostDisk; 2]);
        }
        let blow = one_of(&mut self.rng, &blows);

        self.await_moment(victim).await;
        self.tend()?;
        if blow == Blow::StalledDisk {
            tell(format_args!("the disk of n{} stalls", victim + 1));
            self.machine(victim).stall_disk(true);
            self.check_health().await?;
        } else {
            self.crash(victim);
        }

        // A voter with a stalled disk still runs, so it would count for a majority that it cannot serve.
        let is_voter_stalled = blow == Blow::StalledDisk && newcomer.is_none();
        if is_voter_stalled || self.rng.random_ratio(1, 4) {
            self.pass_up_to(AFTERMATH).await?;
        } else {
            self.check_the_middle(change).await?;
        }

        self.machine(victim).stall_disk(false);
        if blow == Blow::LostDisk {
            self.wipe(victim);
            self.attempt(change, true);
        } else {
            self.boot(victim);
        }
        Ok(())
    }

    /// Waits for a random time, or until a machine has passed a random point a few times.
    pub(super) async fn await_moment(&mut self, index: usize) {
        if self.rng.random_ratio(1, 3) {
            let most = 4_u64 << self.rng.random_range(0..9);
            return sleep(Duration::from_millis(self.rng.random_range(most / 2..most))).await;
        }

        let (point, times) = (one_of(&mut self.rng, &POINTS), self.rng.random_range(1..=5));
        let machine = self.machine(index);
        let passes = async {
            for _ in 0..times {
                while !ptr::eq(trap(point).await, machine) {}
            }
        };
        if timeout(AMBUSH, passes).await.is_ok() {
            let point = point.name();
            tell(format_args!("n{} reaches {point} {times} times", index + 1));
        }
    }

    /// Checks a change that cannot go on as it was planned.
    async fn check_the_middle(&mut self, change: &Change) -> Checked {
        self.pass(AFTERMATH).await?;
        if self.is_majority_at_both_ends(change) {
            self.await_write("a change is never weaker than both of its ends")
                .await?;
        }

        self.check_health().await?;
        if self.rng.random_ratio(1, 3) {
            self.call_the_bluff().await?;
        }
        Ok(())
    }
}
