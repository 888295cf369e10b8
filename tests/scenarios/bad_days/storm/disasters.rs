//! Accidents that lose or change acknowledged writes. The members must still agree afterwards.

use std::{fs, time::Duration};

use common::types::ProblemCode;
use rand::{RngExt, seq::IteratorRandom};
use simulator::Crash;
use tokio::time::{Instant, sleep};

use super::{Promise, Storm};
use crate::{
    harness::{
        cluster::copy_directory,
        faults::list::Fault,
        run::state,
        simulation::{machine, tell},
    },
    scenarios::bad_days::differences::falsify,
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
        if self.rng.random_ratio(1, 3) {
            self.compact().await;
        }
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

            // A snapshot would overwrite the abandoned writes of a member that has missed the rollback.
            if self.rng.random_ratio(1, 3) {
                self.compact().await;
            }
        }
        tell("the other members start");
        self.cluster.start_all();
        self.doubtful.extend(0..self.plan.members);
        self.assert_members_agree().await;
    }

    /// Changes a value in the state of one member, with valid checksums. Only that member may stop.
    pub(super) async fn change_a_value(&mut self) {
        let odd = self.rng.random_range(0..self.plan.members);
        tell(format_args!("a value of n{} is changed", odd + 1));
        falsify(&mut self.cluster, odd).await;
        self.doubtful.insert(odd);

        // Without a majority that agrees, nobody knows who is right.
        if self.rng.random() {
            let others = (0..self.plan.members).filter(|it| *it != odd);
            for absent in others.sample(&mut self.rng, self.plan.members / 2) {
                self.begin(absent, Fault::Killed).await;
            }
            self.await_dispute().await;
            self.end(|_| true).await;
        }
        self.assert_members_agree().await;
    }

    async fn await_dispute(&mut self) {
        let began = Instant::now();
        while began.elapsed() < NOTICED_WITHIN {
            self.pass(Duration::from_secs(1)).await;
            for index in self.cluster.running() {
                let problems = self.cluster.details(index).await.map(|it| it.problems);
                if problems
                    .iter()
                    .flatten()
                    .any(|it| it.code == ProblemCode::DataDisputed)
                {
                    return;
                }
            }
        }

        let what = format!("no member reports the dispute: {:?}", self.problems().await);
        self.violated(Promise::SameData, None, what);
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
                Ok(_) => {
                    self.settle_members().await;
                    return self.doubtful.clear();
                }
                Err(_) if Instant::now() < deadline => {}
                Err(difference) => {
                    let what = format!("{difference}; health says {:?}", self.problems().await);
                    return self.violated(Promise::SameData, None, what);
                }
            }
        }
    }
}
