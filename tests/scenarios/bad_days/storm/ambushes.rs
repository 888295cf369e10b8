//! Faults that strike at the moments that matter. A fault at a random time would rarely hit one.
//!
//! An ambush provokes a moment, waits until some member reaches it, and strikes at once or soon after.

use std::{ptr, time::Duration};

use common::{Client, types::TransferLeaderRequest};
use daemon::program::simulated::Point;
use futures::future::join_all;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::{Storm, faults::MAX_DEGREE, operator::BULK, plan::one_of};
use crate::harness::{
    faults::list::Fault,
    simulation::{set_apply_time, tell, trap},
};

/// The number in one storm.
const AMBUSHES: usize = 4;

/// An ambush is given up after this time.
const PATIENCE: Duration = Duration::from_secs(3);

/// This much of an outage may count against a lease.
const COUNTED_OUTAGE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    Election,
    Write,
    /// A write is committed, and its client does not know that yet.
    Reply,
    /// The log has just got a new segment.
    Rotation,
    /// A snapshot replaces the old segments of the log.
    Compaction,
    /// A member gets the snapshot of the leader.
    CatchUp,
}

impl Moment {
    /// An election counts twice, because its dangerous moments are the shortest.
    const ALL: [Self; 7] = [
        Self::Election,
        Self::Election,
        Self::Write,
        Self::Reply,
        Self::Rotation,
        Self::Compaction,
        Self::CatchUp,
    ];

    fn points(self) -> &'static [Point] {
        use Point::*;
        match self {
            Self::Election => &[LogVoteBefore, LogVoteBefore, LogVoteAfter],
            Self::Write => &[LogAppendAfter, WalSyncBefore, WalSyncAfter],
            Self::Reply | Self::Rotation => &[ApplyBefore, ApplyAfter],
            Self::Compaction => &[
                SnapshotSaveBefore,
                SnapshotRenameBefore,
                SnapshotRenameAfter,
                SnapshotSaveAfter,
                LogPurgeAfter,
                WalReleaseAfter,
            ],
            Self::CatchUp => &[
                SnapshotInstallBefore,
                SnapshotRenameAfter,
                SnapshotInstallAfter,
            ],
        }
    }
}

/// Writes more than a segment of the log.
async fn fill_segment(client: &Client) {
    let space = client.namespace(BULK);
    for _ in 0..4 {
        let _ = space.put("large", vec![3; 530_000]).await;
    }
    let _ = space.delete("large").await;
}

impl Storm {
    pub(super) async fn lie_in_ambush(&mut self) {
        tell("faults strike at chosen moments");
        for _ in 0..AMBUSHES {
            self.await_sound().await;
            if self.has_failed {
                return;
            }

            self.vary_apply_times();
            if self.rng.random_ratio(1, 8) {
                self.send_strays().await;
            }
            match self.rng.random_range(0..14) {
                0 => self.rot().await,
                1..4 => self.decay().await,
                4..7 => self.depose_the_leader().await,
                7 | 8 if self.plan.has_fair_weather() => self.change_the_leader().await,
                _ => self.strike_at_a_moment().await,
            }
        }

        self.apply_at_once();
    }

    pub(super) fn apply_at_once(&self) {
        for member in 0..self.plan.members {
            set_apply_time(self.machine(member), Duration::ZERO);
        }
    }

    /// Lets some members apply entries slowly, so that their state lags behind what they know to be committed.
    fn vary_apply_times(&mut self) {
        for member in 0..self.plan.members {
            let millis = one_of(&mut self.rng, &[0, 0, 0, 0, 10, 60]);
            set_apply_time(self.machine(member), Duration::from_millis(millis));
        }
    }

    async fn strike_at_a_moment(&mut self) {
        let moment = one_of(&mut self.rng, &Moment::ALL);
        self.vary_weather();
        // Disks of different speeds widen the time in which only some members have synced.
        for member in 0..self.plan.members {
            if self.rng.random() {
                self.begin(member, Fault::SlowDisk).await;
            }
        }
        self.provoke(moment).await;
        if let Some(member) = self.catch(moment).await {
            self.strike(member, moment).await;
        }
        self.end(|_| true).await;
        self.set_weather(self.weather.with_name_server());
    }

    async fn provoke(&mut self, moment: Moment) {
        let (client, victim) = (self.client(), self.victim().await);
        match moment {
            Moment::Election => match self.leader().await {
                Some((_, leader)) if self.rng.random() => self.begin(leader, Fault::Killed).await,
                _ => {
                    let transfer = TransferLeaderRequest { to: None };
                    self.requests
                        .spawn_local(async move { _ = client.transfer_leader(transfer).await });
                }
            },
            // The probes write all the time.
            Moment::Write | Moment::Reply => {}
            Moment::Rotation => fill_segment(&client).await,
            Moment::Compaction => _ = self.requests.spawn_local(self.compact()),
            Moment::CatchUp => {
                self.begin(victim, Fault::Isolated).await;
                // It must miss some writes, also if it has led.
                self.pass(PATIENCE / 2).await;
                self.compact().await;
                self.end(|it| it.fault == Fault::Isolated).await;
            }
        }
    }

    /// Fills a segment of the log, and asks all members for a snapshot.
    pub(super) fn compact(&self) -> impl Future<Output = ()> + use<> {
        let (client, founders, patience) = (self.client(), self.founders(), self.stretch(PATIENCE));
        async move {
            fill_segment(&client).await;
            join_all(
                founders
                    .iter()
                    .map(|it| client.trigger_snapshot_of(it.as_str(), patience)),
            )
            .await;
        }
    }

    /// Asks the running members for a snapshot.
    pub(super) async fn snapshot_all(&self) {
        let (client, patience) = (self.client(), self.stretch(PATIENCE));
        let running = self.cluster.running().into_iter();
        let addresses = running.map(|index| self.cluster.address(index));
        join_all(addresses.map(|it| client.trigger_snapshot_of(it, patience))).await;
    }

    /// Returns a member that is at the moment. The first one to get there is often the leader, so it may be a later one.
    async fn catch(&mut self, moment: Moment) -> Option<usize> {
        let point = one_of(&mut self.rng, moment.points());
        let patience = self.stretch(PATIENCE);
        if !matches!(moment, Moment::Compaction | Moment::CatchUp) && self.rng.random() {
            timeout(patience, trap(point)).await.ok()?;
        }
        let caught = timeout(patience, trap(point)).await.ok()?;
        let member = (0..self.plan.members).find(|it| ptr::eq(self.machine(*it), caught))?;
        tell(format_args!("n{} reaches {}", member + 1, point.name()));
        Some(member)
    }

    async fn strike(&mut self, member: usize, moment: Moment) {
        if moment == Moment::Election && self.rng.random() {
            return self.black_out_after_an_election().await;
        }
        if matches!(moment, Moment::Compaction | Moment::CatchUp) && self.rng.random_ratio(1, 4) {
            self.begin_to_a_degree(member, Fault::FullDisk, MAX_DEGREE)
                .await;
            return self.pass_up_to(PATIENCE).await;
        }
        // Some mistakes do harm only after the next steps.
        if self.rng.random() {
            sleep(Duration::from_millis(1 << self.rng.random_range(0..11))).await;
        }
        let faults: &[Fault] = match self.rng.random_range(0..10) {
            0..2 => return self.black_out().await,
            2 => return self.stand_still().await,
            3..6 => &[Fault::PowerCut],
            6 => &[Fault::Killed],
            7 => &[Fault::Isolated],
            _ => &[Fault::Isolated, Fault::Suspended],
        };
        for fault in faults {
            self.begin(member, *fault).await;
        }
        self.pass_up_to(PATIENCE + PATIENCE / 2).await;
        self.end(|it| it.fault.concerns_process()).await;
        self.pass_up_to(PATIENCE / 10).await;
        // The member has missed something, and now its vote matters.
        if self.rng.random()
            && let Some((_, leader)) = self.leader().await
        {
            self.end(|_| true).await;
            self.begin(leader, Fault::Killed).await;
            self.pass_up_to(PATIENCE).await;
        }
    }

    /// Pauses all machines.
    async fn stand_still(&mut self) {
        for member in 0..self.plan.members {
            self.begin(member, Fault::Frozen).await;
        }
        let time = Duration::from_secs(self.rng.random_range(1..=10));
        self.probes
            .note_outage(time.saturating_sub(self.stretch(COUNTED_OUTAGE)));
        self.pass(time).await;
    }

    pub(super) async fn pass_up_to(&mut self, time: Duration) {
        let time = self.rng.random_range(Duration::ZERO..time);
        self.pass(time).await;
    }
}
