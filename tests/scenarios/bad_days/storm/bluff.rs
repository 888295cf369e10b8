//! If `health` says that the cluster tolerates a failure, the storm causes one.

use rand::RngExt;
use tokio::time::Instant;

use super::{PROGRESS_WITHIN, Promise, SOUND_WITHIN, Storm, TICK, plan::one_of};
use crate::harness::{faults::list::Fault, simulation::tell};

impl Storm {
    pub(super) async fn call_the_bluff(&mut self) {
        if self.has_failed {
            return;
        }
        tell("health is taken at its word");
        // A new process has neither connections nor measurements.
        if self.weather == self.weather.with_name_server() && self.rng.random() {
            self.restart_followers().await;
        }
        if !self.await_tolerance().await {
            return;
        }
        if self.rng.random_ratio(1, 4) {
            self.set_weather(self.weather.with_name_server());
            self.black_out().await;
        } else {
            self.destroy_a_member().await;
        }
        self.await_sound().await;
        // The probes read what was written before.
        self.pass(4 * TICK).await;
    }

    async fn restart_followers(&mut self) {
        let leader = self.leader().await.map(|it| it.1);
        for member in (0..self.plan.members).filter(|it| Some(*it) != leader) {
            tell(format_args!("n{} restarts", member + 1));
            self.restart(member).await;
            self.await_sound().await;
        }
    }

    /// Returns whether `health` comes to say that a failure is tolerated. No weather is an excuse.
    async fn await_tolerance(&mut self) -> bool {
        let began = Instant::now();
        while !self.has_failed {
            if let Ok(1..) = raftctl::tolerates(&self.client(), &self.founders()).await {
                return true;
            } else if began.elapsed() > self.stretch(SOUND_WITHIN) {
                let what = format!("no failure is tolerated: {:?}", self.problems().await);
                self.violated(Promise::Health, None, what);
            }
            self.pass(4 * TICK).await;
        }
        false
    }

    /// Destroys a member with its disk. Writes must resume, and its replacement must become a voter.
    async fn destroy_a_member(&mut self) {
        let (victim, client) = (self.victim().await, self.client());
        let fault = one_of(&mut self.rng, &[Fault::Killed, Fault::PowerCut]);
        self.begin(victim, fault).await;
        let limit = self.stretch(PROGRESS_WITHIN);
        let space = client.with_timeout(limit).namespace("default");
        if let Err(error) = space.put("probe", "").await {
            self.is_over = true;
            return self.violated(
                Promise::Tolerance,
                None,
                format!("no write succeeds for {limit:?}: {error}"),
            );
        }
        self.set_weather(self.weather.with_name_server());
        if self.plan.has_host_names {
            self.cluster.member(victim).change_address();
        }
        self.replace(victim);
        self.end(|_| true).await;
        self.settle_members().await;
    }
}
