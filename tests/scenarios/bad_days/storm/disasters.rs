//! Accidents that lose or change acknowledged writes. The members must still agree afterwards.

use std::time::Duration;

use common::types::ProblemCode;
use rand::{RngExt, seq::IteratorRandom};
use simulator::Crash;
use tokio::time::{Instant, sleep};

use super::{Promise, Storm, TICK, decay::Damage};
use crate::{
    harness::{
        cluster::copy_directory,
        faults::list::Fault,
        run::state,
        simulation::{machine, tell},
    },
    scenarios::bad_days::differences::{falsify, purge_log},
};

/// A difference must be found within this time after a start.
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

/// The members restart within this time, and the probes meet the writes that they have lost.
const LOSS_NOTICED_WITHIN: Duration = Duration::from_secs(10);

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

    /// Changes a value in the state of one member, with valid checksums. Only that member may stop.
    pub(super) async fn change_a_value(&mut self) {
        let odd = self.rng.random_range(0..self.plan.members);
        tell(format_args!("a value of n{} is changed", odd + 1));
        falsify(&mut self.cluster, odd).await;
        self.doubtful.insert(odd);

        // Without a majority that agrees, nobody knows who is right.
        let others = (0..self.plan.members).filter(|it| *it != odd);
        let absent = others.sample(&mut self.rng, self.plan.members / 2);
        match self.rng.random_range(0..3) {
            0 => {
                for member in absent {
                    self.begin(member, Fault::Killed).await;
                }
                self.await_dispute().await;
                self.end(|_| true).await;
            }
            1 => self.repair_beside_a_difference(&absent).await,
            _ => {}
        }
        self.assert_members_agree().await;
    }

    /// Lets members lose their state, which leaves too few for a verdict. A copy of the wrong state would outvote the
    /// right one. So they must wait, until an operator puts their files back.
    async fn repair_beside_a_difference(&mut self, victims: &[usize]) {
        // With a whole log, they would rebuild their state by themselves.
        for victim in victims {
            purge_log(&self.cluster, *victim).await;
        }
        // The next sync makes a purge durable.
        let space = self.client().namespace("default");
        space.put("probe", "").await.expect("put");
        sleep(Duration::from_secs(1)).await;

        self.cluster.kill_all();
        for victim in victims {
            let member = &self.cluster.members()[*victim];
            member.copy_data(&member.data().with_extension("image"));
            self.cause(*victim, Damage::SnapshotBit);
        }

        self.await_dispute().await;
        self.pass(Duration::from_secs(3)).await;
        for victim in victims {
            self.require_no_entries_for_strangers(*victim).await;
            self.put_image_back(*victim);
        }
    }

    /// Gives a member the copy of its data directory that is next to it. The member is down afterwards.
    pub(super) fn put_image_back(&mut self, index: usize) {
        tell(format_args!("the disk of n{} is rolled back", index + 1));
        let member = self.cluster.member(index);
        member.kill();
        member.wipe();
        copy_directory(&member.data().with_extension("image"), member.data());
    }

    pub(super) async fn await_dispute(&mut self) {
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
                    return self.require_no_donation(index).await;
                }
            }
        }

        let what = format!("no member reports the dispute: {:?}", self.problems().await);
        self.violated(Promise::SameData, None, what);
    }

    /// Cuts the power of all members, and gives the probes time to notice the loss.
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

        // The first report of the loss ends the storm. Without one, the checks of the histories get their turn.
        let began = Instant::now();
        while !self.is_over && began.elapsed() < LOSS_NOTICED_WITHIN {
            self.pass(TICK).await;
        }
    }

    pub(super) async fn assert_members_agree(&mut self) {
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
