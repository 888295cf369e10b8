//! Accidents that lose acknowledged writes. The members must still agree afterwards.

use std::{fs, time::Duration};

use rand::{RngExt, seq::IteratorRandom};
use simulator::Crash;
use tokio::time::{Instant, sleep};

use super::{Promise, Storm};
use crate::harness::{
    cluster::copy_directory,
    run::state,
    simulation::{machine, tell},
};

/// A difference must be found within this time after a start.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

impl Storm {
    /// Restores a backup in place, while the clients stay connected.
    pub(super) async fn restore(&mut self) {
        self.pass(Duration::from_secs(1)).await;
        let backup = self.cluster.save_backup().await;
        self.pass(Duration::from_secs(2)).await;
        tell("all members are lost, and a backup is restored");
        self.cluster.restore(&backup).await;
        self.clients.forget_history();
    }

    /// Sets some disks back to before a maintenance. The other members start later, with their newer disks.
    pub(super) async fn roll_back(&mut self) {
        let count = self.rng.random_range(1..=self.plan.members);
        let mut chosen = (0..self.plan.members).sample(&mut self.rng, count);
        chosen.sort_unstable();
        self.cluster.kill_all();
        for member in self.cluster.members() {
            member.copy_data(&member.data().with_extension("image"));
        }
        self.cluster.start_all();
        self.write_some("abandoned").await;
        self.cluster.kill_all();
        for index in chosen {
            tell(format_args!(
                "the disk of n{} is rolled back, and it starts",
                index + 1
            ));
            let member = self.cluster.member(index);
            fs::remove_dir_all(member.data()).expect("directory");
            copy_directory(&member.data().with_extension("image"), member.data());
            member.start();
        }
        if count > self.plan.members / 2 {
            self.write_some("current").await;
        }
        tell("the other members start");
        self.cluster.start_all();
        self.doubtful.extend(0..self.plan.members);
        self.assert_members_agree().await;
    }

    /// Cuts the power of all members.
    pub(super) async fn lose_unsynced_writes(&mut self) {
        // The first cut loses nothing. A member without any log would refuse to start.
        for survival in [1.0, 0.0] {
            self.await_sound().await;
            self.pass(Duration::from_secs(1)).await;
            for member in self.cluster.members() {
                let is_silent = false;
                machine(member).crash(Crash {
                    survival,
                    is_silent,
                });
            }
            self.cluster.kill_all();
        }
    }

    async fn write_some(&mut self, value: &'static str) {
        let space = self.cluster.client().await.namespace("default");
        for number in 0..self.rng.random_range(1..20) {
            space
                .put(format!("maintenance/{number}"), value)
                .await
                .expect("put");
        }
    }

    async fn assert_members_agree(&mut self) {
        let deadline = Instant::now() + NOTICED_WITHIN;
        loop {
            sleep(Duration::from_secs(5)).await;
            if let Some(panic) = self.panic() {
                return self.violated(Promise::SameData, None, panic);
            }
            self.tend().await;
            let _ = self.client().namespace("default").put("probe", "").await;
            match state::equal(&self.cluster, Duration::from_millis(200)).await {
                Ok(_) => return,
                Err(_) if Instant::now() < deadline => {}
                Err(difference) => {
                    let what = format!("{difference}; health says {:?}", self.problems().await);
                    return self.violated(Promise::SameData, None, what);
                }
            }
        }
    }
}
