//! Lets voters miss changes of the membership, and then makes the cluster depend on them.

use std::{cmp::Reverse, time::Duration};

use common::Client;
use rand::{
    RngExt,
    seq::{IteratorRandom, SliceRandom},
};

use super::{BULK, Checked, History, names, quorum};
use crate::harness::{cluster::client_config, simulation::tell};

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

impl History {
    /// Crashes a voter that the others can do without, and changes the members a few times without it.
    pub(super) async fn miss_changes(&mut self) -> Checked<bool> {
        let running = self.running_voters();
        if running.len() <= quorum(self.voters.len()) {
            return Ok(false);
        }

        let absent = running.into_iter().choose(&mut self.rng).expect("a voter");
        tell(format_args!("STEP: n{} is absent", absent + 1));
        self.crash(absent);

        for _ in 0..self.rng.random_range(1..=4) {
            self.any_change().await?;
            self.check().await?;
        }

        // Otherwise it stays down during the next steps.
        if self.rng.random_ratio(3, 4) {
            self.leave_a_bare_majority().await?;
        }
        Ok(true)
    }

    /// Runs only a majority of the voters, perhaps after a power cut of all. They must elect a leader by themselves.
    pub(super) async fn leave_a_bare_majority(&mut self) -> Checked<bool> {
        // The absent voters know the least about the newest ones, so these two kinds often meet.
        let mut order = Vec::from_iter(self.voters.iter().copied());
        if self.rng.random_ratio(2, 3) {
            order.sort_by_key(|index| (self.runs(*index), Reverse(*index)));
        } else {
            order.shuffle(&mut self.rng);
        }
        let majority = &order[..quorum(order.len())];
        tell(format_args!("STEP: only {} run", names(majority)));

        // A removed member that still runs must not be the one that brings the news.
        let is_blackout = self.rng.random_ratio(1, 3);
        self.tend()?;
        for index in self.cluster.running() {
            if is_blackout {
                self.cut_power(index);
            } else if !majority.contains(&index) {
                self.crash(index);
            }
        }

        for index in majority {
            self.boot(*index);
        }
        self.await_sound("a majority of the newest voters elects")
            .await?;
        Ok(true)
    }

    /// Starts the absent voters, and waits until they have caught up.
    pub(super) async fn wake_all(&mut self) -> Checked {
        for index in self.voters.clone() {
            self.boot(index);
        }
        self.await_sound("a voter that returns catches up").await
    }

    /// Fills a segment of the log, and lets the running voters replace it with a snapshot.
    pub(super) async fn compact(&mut self) -> bool {
        tell("STEP: the log is compacted");
        let endpoints = self.addresses(self.running_voters());
        let client = Client::new(client_config(endpoints.clone()));

        // This only prepares later steps, so a failure breaks no promise.
        let space = client.namespace(BULK);
        for _ in 0..4 {
            let _ = space.put("large", vec![3; 530_000]).await;
        }
        let _ = space.delete("large").await;

        for address in &endpoints {
            let _ = client.trigger_snapshot_of(address, SNAPSHOT_TIMEOUT).await;
        }
        true
    }
}
