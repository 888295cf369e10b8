//! Ends a history with `raftnoded recover`. The operator may be wrong, so old members may return.
//!
//! A cluster that has a write of its own must never give way, and a second cluster must never be silent.

use std::{collections::BTreeSet, time::Duration};

use common::types::ProblemCode;
use daemon::program::simulated;
use rand::{RngExt, seq::SliceRandom};
use tokio::time::Instant;

use super::{Checked, History, TICK, names, quorum};
use crate::harness::simulation::tell;

const PROMISE: &str = "there is one cluster, or health says so";

/// The second one is for two clusters with the same id.
const ALARMS: [ProblemCode; 2] = [ProblemCode::SecondCluster, ProblemCode::DataDisputed];

/// Two clusters must have met within this time.
const MET_WITHIN: Duration = Duration::from_secs(60);

/// A member that is to stop does so within this time after that.
const STOPS_WITHIN: Duration = Duration::from_secs(5);

/// A member that has had a leader waits for its majority longer than the first time, and less long than the second.
const SHORT_OUTAGE: Duration = Duration::from_secs(10);
const LONG_OUTAGE: Duration = Duration::from_secs(35);

impl History {
    /// Recovers a voter of a sound cluster of at least three.
    pub(super) async fn recover_a_survivor(&mut self) -> Checked {
        // Each voter gets all writes, so any of them may be the survivor.
        self.ledger.set_paused(true);
        self.pass(Duration::from_secs(1)).await?;
        self.wake_all().await?;
        self.pass(Duration::from_secs(1)).await?;

        // The first one may miss a write. Its recovery must then not be the one that stays.
        let mut others = Vec::from_iter(self.voters.iter().copied());
        let majority = quorum(others.len());
        others.shuffle(&mut self.rng);
        if self.rng.random() {
            self.crash(others[0]);
            self.await_sound("a majority serves").await?;
            self.pass(Duration::from_secs(1)).await?;
        }

        for index in self.cluster.running() {
            self.crash(index);
        }
        self.voters.clear();
        let survivor = others.pop().expect("a voter");
        self.recover(survivor).await?;

        self.voters.insert(survivor);
        self.pass(Duration::from_secs(2)).await?;
        self.check_ledger().await?;
        let is_used = self.rng.random();
        if is_used {
            self.await_write("a recovered member serves").await?;
        }

        match self.rng.random_range(0..5) {
            0 => self.meet_a_minority(others[0], is_used).await,
            1 | 2 => {
                self.meet_another_recovery(survivor, others[0], is_used)
                    .await
            }
            _ => {
                self.meet_the_majority(survivor, &others[..majority], is_used)
                    .await
            }
        }
    }

    async fn recover(&mut self, index: usize) -> Checked {
        tell(format_args!("STEP: n{} is recovered", index + 1));
        let recovered = simulated::recover(self.cluster.members()[index].data()).await;
        recovered.map_err(|error| format!("a survivor can be recovered: {error}"))?;

        self.boot(index);
        Ok(())
    }

    /// One old member returns. It can do nothing, and must stop if the new cluster is in use.
    async fn meet_a_minority(&mut self, old: usize, is_used: bool) -> Checked {
        self.boot(old);
        match is_used {
            true => self.await_one_cluster(&[old], &[]).await?,
            false => self.pass(3 * STOPS_WITHIN).await?,
        }

        if !is_used && !self.runs(old) {
            let what = format!("n{} stops for a recovery that nobody uses", old + 1);
            return Err(self.explain(PROMISE, &what).await);
        }
        self.await_sound("a recovered member serves").await?;
        self.check_ledger().await
    }

    /// Another survivor is recovered, too. One that is unused may stop, but not both.
    async fn meet_another_recovery(
        &mut self,
        first: usize,
        second: usize,
        is_used: bool,
    ) -> Checked {
        if !is_used {
            self.voters.clear();
        }

        // If neither has a new write, one of them can stop without a loss.
        let may_report: &[usize] = if is_used { &[first, second] } else { &[] };
        self.recover(second).await?;
        self.await_one_cluster(&[first, second], may_report).await?;

        self.pass(STOPS_WITHIN).await?;
        let left = [first, second].into_iter().find(|it| self.runs(*it));
        self.voters = BTreeSet::from([left.ok_or(format!("{PROMISE}: both recoveries stop"))?]);
        self.check_ledger().await
    }

    /// The old majority returns, and must serve. The recovered member must stop if it is unused, or else raise an alarm.
    async fn meet_the_majority(
        &mut self,
        survivor: usize,
        old: &[usize],
        is_used: bool,
    ) -> Checked {
        // Until the old members have met, each would be a minority that gives way.
        self.crash(survivor);
        self.voters = old.iter().copied().collect();
        tell(format_args!("STEP: {} return", names(old)));
        self.wake_all().await?;

        // The majority may stumble just as the recovered member returns and claims to replace it.
        if is_used && self.rng.random() {
            self.pass(Duration::from_secs(1)).await?;
            self.break_the_majority(old[0], survivor, SHORT_OUTAGE)
                .await?;
        }

        self.boot(survivor);
        match is_used {
            true => self.await_one_cluster(&[], &[survivor]).await?,
            false => self.await_one_cluster(&[survivor], &[]).await?,
        }

        self.pass(STOPS_WITHIN).await?;
        if is_used && !self.runs(survivor) {
            return Err(self
                .explain(PROMISE, "a recovery with its own writes stops")
                .await);
        }
        self.await_sound("the old majority serves").await?;

        // A recovery that has seen the majority never claims to replace it again, not even after a restart.
        if is_used && self.rng.random() {
            if self.rng.random() {
                self.crash(survivor);
            }
            self.break_the_majority(old[0], survivor, LONG_OUTAGE)
                .await?;
        }
        Ok(())
    }

    /// Takes a member of a bare old majority down for a time, beside the `survivor`. The others must wait for it.
    async fn break_the_majority(&mut self, old: usize, survivor: usize, time: Duration) -> Checked {
        self.crash(old);
        self.boot(survivor);
        self.pass(time).await?;

        self.wake_all().await
    }

    /// Waits until one of the machines that `may_stop` has stopped, or one that `may_report` reports a second cluster.
    pub(super) async fn await_one_cluster(
        &mut self,
        may_stop: &[usize],
        may_report: &[usize],
    ) -> Checked {
        let began = Instant::now();
        while may_stop.iter().all(|it| self.runs(*it)) {
            for index in may_report {
                let problems = self.cluster.details(*index).await.map(|it| it.problems);
                if problems
                    .iter()
                    .flatten()
                    .any(|it| ALARMS.contains(&it.code))
                {
                    return Ok(());
                }
            }

            if began.elapsed() > MET_WITHIN {
                let (stop, report) = (names(may_stop), names(may_report));
                let what = format!("none of [{stop}] stops, and none of [{report}] says so");
                return Err(self.explain(PROMISE, &what).await);
            }
            self.pass(2 * TICK).await?;
        }
        Ok(())
    }
}
