//! A base with its log has the hash of the live state at random revisions.
//!
//! The live states come from the snapshots of the members, so no replay has a part in them. Only the latest feature
//! level can keep a log. So the upgrade comes first, and the bases have the data and the histories of the level before.

use std::{fs, ops::Range, time::Duration};

use common::{
    Client,
    json::time,
    types::{ProblemCode, ScheduleChange},
};
use daemon::program::simulated::State;
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use tokio::time::sleep;

use super::{
    SCHEDULE, Storage, backup_after, change, dates, first_plain_backup,
    load::{self, Load, pause},
    read, try_read,
};
use crate::{
    compatibility::levels::{LATEST, found_at_level, join},
    harness::{
        cluster::{Cluster, FAST_ELECTIONS, wait_for},
        faults::disks::state::flip,
        simulation::{cut, heal, tell},
    },
    scenarios::bad_days::search::BROKEN,
};

/// The loss of all disks costs no write that is older.
const MOST_LOST: Duration = Duration::from_secs(15);

/// The leader tries an upload in this time.
const UPLOAD_EVERY: Duration = Duration::from_secs(10);

/// The leader lists the storage again after this time.
const LIST_EVERY: Duration = Duration::from_secs(30);

/// The timeout of a request to one member.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The date of the cluster is this close to that of the test.
const DATE_ERROR: Duration = Duration::from_millis(200);

/// The leader raises an alarm if the stored log is this far behind.
const ALARM_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Event {
    NewBase,
    Failover,
    /// The former leader still reaches the storage.
    Partition,
    PowerCut,
    RollingRestart,
    Outage,
    /// The next leader must upload what the last one could not.
    FailoverInOutage,
    /// The outage lasts until the leader raises an alarm.
    LongOutage,
    /// The schedule is paused for a while.
    Pause,
    /// The latest file of the log vanishes or becomes empty. The leader must upload it again.
    LostFile,
    /// The members compact their logs during an outage, so some entries are never stored.
    Gap,
}

const EVENTS: [Event; 11] = [
    Event::NewBase,
    Event::Failover,
    Event::Partition,
    Event::PowerCut,
    Event::RollingRestart,
    Event::Outage,
    Event::FailoverInOutage,
    Event::LongOutage,
    Event::Pause,
    Event::LostFile,
    Event::Gap,
];

pub(in crate::scenarios::bad_days) async fn a_backup_with_its_log_has_the_live_state(seed: u64) {
    let storage = Storage::new();
    let backups = ["--backup-dir", storage.path.as_str()];
    let settings = [FAST_ELECTIONS, backups, ["--log-retain", "1MiB"]].concat();
    let mut cluster = found_at_level(LATEST - 1, false, &settings).await;
    for _ in 0..2 {
        join(&mut cluster, &settings).await;
    }
    cluster.await_voters().await;
    let load = Load::prepare(&cluster).await;
    let mut rng = StdRng::seed_from_u64(seed);
    let loading = load.run(StdRng::from_rng(&mut rng));
    let mut day = Day {
        client: cluster.client().await,
        cluster,
        storage,
        rng,
        first_base: 0,
        states: Vec::new(),
        moments: Vec::new(),
        lost: Vec::new(),
    };
    tokio::select! {
        () = loading => unreachable!("the load has no end"),
        () = day.pass(&load) => {}
    }
    day.compare();
    day.compare_after_damage();
}

struct Day {
    cluster: Cluster,
    client: Client,
    storage: Storage,
    rng: StdRng,
    /// The first revision from which on each state can be restored.
    first_base: u64,
    /// The states that members have had.
    states: Vec<State>,
    /// The dates just before some writes, each with the revision of that write and of one just before the date.
    moments: Vec<(u64, Range<u64>)>,
    /// Revisions that the storage lacks.
    lost: Vec<u64>,
}

impl Day {
    /// Upgrades the cluster, has most events once, and loses all members.
    async fn pass(&mut self, load: &Load) {
        self.upgrade().await;
        load.forget_undos();
        let mut events = EVENTS;
        events.shuffle(&mut self.rng);
        for event in events.into_iter().take(7) {
            tell(format_args!("{event:?}"));
            self.suffer(event).await;
            self.cluster.settled().await;
            self.observe().await;
            self.note_a_moment().await;
        }
        let has_restored = async || load.has_restored_lists().then_some(());
        wait_for("undos restore and merge lists", has_restored).await;
        self.observe().await;
        sleep(MOST_LOST).await;
        self.check_reports().await;
        self.cluster.kill_all();
    }

    /// Does what an operator does who upgrades, and then turns the log on for an existing schedule.
    async fn upgrade(&mut self) {
        pause(&mut self.rng, 10_000).await;
        let plain = first_plain_backup(&self.client, &self.storage).await;
        for index in 0..3 {
            self.restart(index).await;
        }
        let finish = async || self.client.finish_upgrade(LATEST).await.ok();
        wait_for("the upgrade is finished", finish).await;
        pause(&mut self.rng, 5000).await;
        let (settings, keep) = (self.storage.settings(), Duration::from_secs(3600));
        let set = self
            .client
            .set_continuous_schedule(SCHEDULE, settings, keep);
        set.await.expect("schedule");
        self.first_base = backup_after(&self.client, plain.revision).await.revision;
        tell(format_args!("the first base has {}", self.first_base));
    }

    async fn suffer(&mut self, event: Event) {
        match event {
            // The next event may interrupt it.
            Event::NewBase => change(&self.client, ScheduleChange::Run).await,
            Event::Failover => self.fail_over().await,
            Event::Partition => self.isolate_leader().await,
            Event::PowerCut => {
                self.cluster.kill_all();
                pause(&mut self.rng, 3000).await;
                self.cluster.start_all();
            }
            Event::RollingRestart => {
                for index in 0..3 {
                    self.restart(index).await;
                }
            }
            Event::Outage | Event::FailoverInOutage => {
                self.await_failed_upload().await;
                if matches!(event, Event::FailoverInOutage) {
                    self.fail_over().await;
                }
                self.observe().await;
                self.storage.recover();
            }
            Event::LongOutage => {
                self.storage.fail();
                sleep(ALARM_AFTER).await;
                self.await_alarm(true).await;
                self.storage.recover();
                self.await_alarm(false).await;
            }
            Event::Pause => {
                change(&self.client, ScheduleChange::Pause).await;
                pause(&mut self.rng, 8000).await;

                // Nothing can be restored between the pause and the next base.
                let paused = self.client.revision().await.expect("revision");
                change(&self.client, ScheduleChange::Resume).await;
                self.first_base = backup_after(&self.client, paused).await.revision;
            }
            Event::LostFile => {
                // The leader does not look for files before the last base.
                sleep(2 * UPLOAD_EVERY).await;
                if let Some(file) = self.storage.log_files().pop() {
                    match self.rng.random() {
                        true => fs::remove_file(file).expect("file"),
                        false => fs::write(file, "").expect("file"),
                    }
                }

                // Only a new leader lists the files at once.
                match self.rng.random() {
                    true => self.fail_over().await,
                    false => sleep(LIST_EVERY + UPLOAD_EVERY).await,
                }
                sleep(UPLOAD_EVERY).await;
            }
            Event::Gap => self.lose_entries().await,
        }
    }

    /// Begins an outage of the storage, and waits until it has hit an upload.
    async fn await_failed_upload(&self) {
        let failures = || -> usize {
            let members = self.cluster.members().iter();
            members
                .map(|it| it.events("cannot upload the log").len())
                .sum()
        };

        // The leader logs only the first failure in a row, so it must have recovered from an earlier outage.
        sleep(UPLOAD_EVERY / 2).await;
        let before = failures();
        self.storage.fail();
        wait_for("an upload fails", async || {
            sleep(UPLOAD_EVERY / 4).await;
            (failures() > before).then_some(())
        })
        .await;
    }

    /// Lets the members purge entries that are not stored. The leader must make a new base by itself.
    async fn lose_entries(&mut self) {
        sleep(MOST_LOST).await;
        self.storage.fail();
        let space = self.client.namespace(load::LARGE);
        let lost = space.put("large", "").await.expect("put").revision;
        for _ in 0..3 {
            space.put("large", vec![1; 500_000]).await.expect("put");
        }
        let deleted = space.delete("large").await.expect("delete").revision;

        for member in self.cluster.members() {
            wait_for("the entry is purged", async || {
                let saving = self.client.trigger_snapshot_of(member.client(), TIMEOUT);
                (saving.await.ok()?.purged? > lost).then_some(())
            })
            .await;
        }

        // A leader requests only one base in a quarter of an hour.
        let mut members = self.cluster.members().iter();
        let is_first_gap = members.all(|it| it.events("the stored log has a gap").is_empty());
        self.storage.recover();
        if !is_first_gap {
            change(&self.client, ScheduleChange::Run).await;
        }
        self.first_base = backup_after(&self.client, deleted).await.revision;
        self.lost.push(lost);
    }

    /// Checks what the leader says about a log that is up to date.
    async fn check_reports(&self) {
        let log = self.client.kept_logs().await.expect("logs").remove(0);
        let oldest = dates::now() - MOST_LOST.as_millis() as u64;
        let is_current = log.restorable_until.is_some_and(|it| it >= oldest);
        assert!(
            is_current && log.problem.is_none(),
            "{BROKEN}the leader knows that the log is stored: {log:?}"
        );

        let periods = self
            .client
            .list_periods_from(self.cluster.address(0), SCHEDULE, TIMEOUT);
        let periods = periods.await.expect("periods");
        let is_listed = |revision: u64| {
            let mut periods = periods.iter();
            periods.any(|it| (it.from_revision..=it.to_revision).contains(&revision))
        };
        let has_all = self.states.iter().all(|it| is_listed(it.revision));
        assert!(
            has_all && !self.lost.iter().any(|it| is_listed(*it)),
            "{BROKEN}the periods are what can be restored: {periods:?}"
        );
    }

    async fn await_alarm(&self, is_raised: bool) {
        let (leader, code) = (self.cluster.leader().await, ProblemCode::BackupLogBehind);
        self.cluster.await_problem(leader, code, is_raised).await;
    }

    async fn restart(&mut self, index: usize) {
        let member = self.cluster.member(index);
        member.terminate();
        assert!(member.exited().await.success());
        member.start();
        self.cluster.settled().await;
    }

    async fn fail_over(&mut self) {
        let leader = self.cluster.leader().await;
        self.cluster.member(leader).kill();
        self.cluster.leader().await;
        self.observe().await;
        self.cluster.member(leader).start();
    }

    async fn isolate_leader(&mut self) {
        let (leader, members) = (self.cluster.leader().await, self.cluster.members());
        for other in (0..3).filter(|it| *it != leader) {
            cut(&members[leader], &members[other]);
            cut(&members[other], &members[leader]);
        }
        let successor = async || self.cluster.leader_now().await.filter(|it| *it != leader);
        wait_for("another member leads", successor).await;
        self.observe().await;
        heal();
    }

    /// Notes the states of random members at random times.
    async fn observe(&mut self) {
        for _ in 0..self.rng.random_range(1..=3) {
            pause(&mut self.rng, 2000).await;
            let state = wait_for("a member has a state to compare", async || {
                let index = *self.cluster.running().choose(&mut self.rng)?;
                self.state_of(index).await
            });
            let state = state.await;
            self.states.push(state);
        }
    }

    /// Writes before and after a date.
    async fn note_a_moment(&mut self) {
        let space = self.client.namespace("default");
        let put = async || space.put("moment", "").await.expect("put").revision;

        let before = put().await;
        sleep(DATE_ERROR).await;
        let date = dates::now();
        sleep(DATE_ERROR).await;
        self.moments.push((date, before..put().await));
    }

    /// Returns the state of a member, unless it is too old, or in the middle of a change that a replay would finish.
    async fn state_of(&self, index: usize) -> Option<State> {
        let member = &self.cluster.members()[index];
        let saving = self.client.trigger_snapshot_of(member.client(), TIMEOUT);
        saving.await.ok()?;
        let state = read(&[member.data().join("snapshot/current.snap").to_str()?]);
        (state.revision >= self.first_base && !state.has_large_change).then_some(state)
    }

    fn compare(&self) {
        for live in &self.states {
            let replayed = self.storage.before(&(live.revision + 1).to_string());
            assert!(
                replayed == *live,
                "{BROKEN}a replay has the live state: {replayed:?} is not {live:?}"
            );
        }
        let revisions = Vec::from_iter(self.states.iter().map(|it| it.revision));
        tell(format_args!("the states are equal at {revisions:?}"));

        for lost in &self.lost {
            let found = try_read(&[&self.storage.path, "--before", &(lost + 1).to_string()]);
            assert!(found.is_err(), "{BROKEN}a replay stops at a gap: {found:?}");
        }

        for (date, revisions) in self.moments.sample(&mut rand::rng(), 3) {
            let found = self.storage.before(&time::date(*date)).revision;
            assert!(
                revisions.contains(&found),
                "{BROKEN}a replay ends at its date: {found} is not in {revisions:?}"
            );
        }
    }

    /// Removes or damages a file of the log. A replay may then fail, but must not claim a state that it lacks.
    fn compare_after_damage(&mut self) {
        let files = self.storage.log_files();
        let file = files.choose(&mut self.rng).expect("a file");
        let size = fs::metadata(file).expect("file").len() as usize;
        tell(format_args!("{} is damaged", file.display()));
        match size == 0 || self.rng.random() {
            true => fs::remove_file(file).expect("file"),
            false => flip(file, self.rng.random_range(0..size)),
        }

        // Without its first file, the log only seems to begin later. A warning then names the earlier state.
        let may_end_early = file == &files[0];
        for live in self.states.sample(&mut self.rng, 6) {
            let limit = (live.revision + 1).to_string();
            if let Ok(replayed) = try_read(&[&self.storage.path, "--before", &limit]) {
                assert!(
                    replayed == *live || (may_end_early && replayed.revision < live.revision),
                    "{BROKEN}a replay stops at damage: {replayed:?} is not {live:?}"
                );
            }
        }
    }
}
