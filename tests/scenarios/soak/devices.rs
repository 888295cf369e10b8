//! Disks, clocks and failpoints for the soak test. Faults that need a missing one are skipped with a
//! message.

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt;

use super::faults::Active;
use crate::{
    harness::{
        cluster::{Cluster, wait_at_most, wait_for},
        faults::{
            clocks::WallClock,
            disks::{Disks, Filler},
            failpoints::{UNSYNCED, is_killed},
        },
        run::Run,
    },
    scenarios::failpoints::{leave_behind, promote},
};

/// More than one segment.
pub(super) const RESERVE: [&str; 2] = ["--disk-reserve", "16MiB"];

/// Size of each disk: room for several segments, the state and snapshots.
const DISK: u64 = 256 << 20;

/// The member whose clock is changed.
const CLOCK: usize = 0;

/// Offsets of the clock in seconds.
const AHEAD: [i64; 2] = [600, -600];

const CLOCK_CHANGED: &str = "clock changed";
const KILLED: &str = "killed at a failpoint";
const SYNC_FAILS: &str = "EIO from fdatasync";
const LEFT_BEHIND: &str = "follower needs a snapshot";
const REPLACED: &str = "disk replaced";

/// Failpoints that every member reaches all the time.
const POINTS: [&str; 8] = [
    "log.append.before",
    "log.append.after",
    "wal.write.before",
    "wal.write.after",
    "wal.sync.before",
    "wal.sync.after",
    "apply.before",
    "apply.after",
];

/// Time for a changed clock to appear in the log.
const SEEN_WITHIN: Duration = Duration::from_secs(10);

/// The available devices, or why they are missing.
pub(super) struct Devices {
    disks: Result<Disks, String>,
    clock: Result<WallClock, String>,
    /// Members that have the `--rejoin` flag already.
    rejoining: BTreeSet<usize>,
}

impl Devices {
    /// Prepares the devices of members that were not started yet.
    pub(super) fn of(cluster: &mut Cluster) -> Self {
        Self {
            disks: Disks::under(cluster, DISK),
            clock: WallClock::of(cluster, CLOCK),
            rejoining: BTreeSet::new(),
        }
    }

    /// Returns why there are no disks.
    pub(super) fn has_disks(&self) -> Result<(), String> {
        self.disks.as_ref().map(drop).map_err(Clone::clone)
    }

    /// Returns why there is no clock.
    pub(super) fn has_clock(&self) -> Result<(), String> {
        self.clock.as_ref().map(drop).map_err(Clone::clone)
    }

    fn disks(&self) -> &Disks {
        self.disks.as_ref().expect("available disks")
    }

    pub(super) fn cut_power(&self, run: &mut Run, members: Vec<usize>) -> Vec<Active> {
        if members.is_empty() {
            return Vec::new();
        }
        self.disks().cut_power(run, &members);
        vec![Active::PowerCut(members)]
    }

    pub(super) async fn restore_power(&self, run: &mut Run, members: &[usize]) {
        self.disks().restore_power(run, members).await;
    }

    pub(super) async fn fill(&self, run: &mut Run, members: Vec<usize>) -> Vec<Active> {
        let fillers = self.disks().fill(run, &members, 0).await;
        vec![Active::FullDisks(members, fillers)]
    }

    pub(super) async fn empty(&self, run: &mut Run, members: &[usize], fillers: Vec<Filler>) {
        self.disks().empty(run, members, fillers).await;
    }

    /// Changes a clock by ten minutes. Members log each leader change, so the log shows the new time.
    pub(super) async fn change_clock(&mut self, run: &mut Run) -> Vec<Active> {
        let ahead = AHEAD[run.rng.random_range(0..AHEAD.len())];
        run.start_fault(CLOCK_CHANGED, format!("n{} {ahead:+} s", CLOCK + 1));
        let clock = self.clock.as_mut().expect("available clock");
        clock.set(ahead);
        let leader = run.leader().await;
        promote(run, (leader + 1) % run.cluster.members().len()).await;
        wait_at_most(SEEN_WITHIN, "the log has the new time", async || {
            clock.is_seen(&run.cluster.members()[CLOCK]).then_some(())
        })
        .await;
        run.confirm_fault(CLOCK_CHANGED);
        vec![Active::WrongClock]
    }

    pub(super) fn reset_clock(&mut self, run: &mut Run) {
        run.note("reset the clock");
        if let Ok(clock) = &mut self.clock {
            clock.set(0);
        }
    }

    /// Wipes a follower and lets it rejoin as a new member.
    pub(super) async fn replace_disk(&mut self, run: &mut Run, index: usize) -> Vec<Active> {
        let name = run.cluster.members()[index].name().to_owned();
        let old = run.cluster.status(index).await.map(|status| status.id);
        run.start_fault(REPLACED, &name);
        run.kill(index).await;
        run.cluster.member(index).wipe();
        if self.rejoining.insert(index) {
            run.cluster.allow_rejoin(index);
        }
        run.restart(index).await;
        wait_for("the new member becomes a voter", async || {
            let leader = run.cluster.leader_now().await?;
            let members = run.cluster.status(leader).await?.members;
            let new = members.iter().find(|member| member.name == name)?;
            (new.voter && Some(new.id) != old).then_some(())
        })
        .await;
        run.confirm_fault(REPLACED);
        Vec::new()
    }
}

/// Kills a member at a random occurrence of a failpoint.
pub(super) async fn kill_at_failpoint(run: &mut Run, index: usize) -> Vec<Active> {
    let point = POINTS[run.rng.random_range(0..POINTS.len())];
    let time = run.rng.random_range(1..100);
    run.start_fault(KILLED, format!("n{}, {point}", index + 1));
    run.restart_with(index, &[UNSYNCED, &format!("{point}=kill@{time}")])
        .await;
    run.exits_at(KILLED, index, point, is_killed).await;
    vec![Active::Failpoints(index)]
}

/// Fails one sync of a member's log, so that it exits.
pub(super) async fn fail_sync(run: &mut Run, index: usize) -> Vec<Active> {
    run.start_fault(SYNC_FAILS, format!("n{}", index + 1));
    let time = run.rng.random_range(20..150);
    let sync = format!("wal.sync.before=eio@{time}");
    run.restart_with(index, &[UNSYNCED, &sync]).await;
    run.exits_at(SYNC_FAILS, index, "wal.sync.before", |status| {
        status.code() == Some(1)
    })
    .await;
    vec![Active::Failpoints(index)]
}

/// Stops a follower until it needs a snapshot, and lets it install one.
pub(super) async fn leave_follower_behind(run: &mut Run, index: usize) -> Vec<Active> {
    let installed = |run: &Run| {
        let member = &run.cluster.members()[index];
        member.events("snapshot installed").len()
    };
    let before = installed(run);
    run.start_fault(LEFT_BEHIND, format!("n{}", index + 1));
    leave_behind(run, index).await;
    run.restart(index).await;
    wait_for("the follower installs a snapshot", async || {
        (installed(run) > before).then_some(())
    })
    .await;
    run.confirm_fault(LEFT_BEHIND);
    Vec::new()
}
