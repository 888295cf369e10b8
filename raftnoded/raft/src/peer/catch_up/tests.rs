use super::*;

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// A leader with 50 MiB of data and one member. Each entry has a MiB, and all could be purged.
struct World {
    catch_up: CatchUp,
    leader: Outlook,
    lag: Lag,
}

impl World {
    /// Begins with a snapshot up to the end of the log.
    fn new() -> Self {
        let mut world = Self {
            catch_up: CatchUp::default(),
            leader: Outlook {
                now: Instant::now(),
                written: 100 * MIB,
                write_rate: 0,
                purged: Some(90),
                purgeable: Some(u64::MAX),
                retained: 4 * MIB,
                data_bytes: 50 * MIB,
                spare_disk: 1000 * MIB,
                has_memory: true,
                lacks_majority: false,
            },
            lag: Lag {
                id: 2,
                matched: None,
                behind: 10 * SECOND,
                last_contact: Some(Duration::ZERO),
            },
        };
        assert!(world.begins());
        world
    }

    fn begins(&mut self) -> bool {
        let next = self.leader.written / MIB;
        self.catch_up.begin_transfer(next, self.leader.now)
    }

    fn install(&mut self) {
        self.lag.matched = self.catch_up.needs().map(|next| next - 1);
        self.catch_up.installed(self.leader.now);
        self.catch_up.cancel_transfer();
    }

    fn fail(&mut self, obstacle: Obstacle) {
        let leader = self.leader;
        self.catch_up.fail(obstacle, leader.data_bytes, leader.now);
    }

    /// Lets seconds pass, each with these entries. Returns the second in which the attempt fails.
    fn pass(&mut self, seconds: u64, written: u64, received: u64) -> Option<u64> {
        (1..=seconds).find(|_| {
            self.leader.now += SECOND;
            self.leader.written += written * MIB;
            self.leader.write_rate = written * MIB;
            self.lag.matched = self.lag.matched.map(|index| index + received);
            let backlog = |next| self.leader.written.saturating_sub(next * MIB);
            let failure = self.catch_up.review(&self.lag, &self.leader, backlog);
            failure.is_some()
        })
    }

    /// Returns the seconds until the next attempt begins.
    fn pause(&mut self, written: u64) -> u64 {
        let begins = |_: &u64| self.pass(1, written, 0).is_none() && self.begins();
        (1..10_000).find(begins).unwrap()
    }
}

#[test]
fn the_log_is_kept_for_a_member_that_gains_however_far_behind_it_is() {
    let mut world = World::new();
    world.catch_up.await_install(world.leader.now);
    assert_eq!(world.pass(100, 9, 0), None);
    assert_eq!(world.catch_up.needs(), Some(100));
    world.install();
    assert_eq!(world.pass(800, 9, 10), None);
    assert_eq!(world.catch_up.needs(), Some(8100));
    assert_eq!(world.catch_up.obstacle(), None);
    world.catch_up.complete();
    assert_eq!(world.catch_up.needs(), None);
}

#[test]
fn the_log_is_released_if_the_member_stalls_or_is_silent() {
    for (last_contact, seconds) in [(Duration::ZERO, 32), (60 * SECOND, 12)] {
        let mut world = World::new();
        world.install();
        world.lag.last_contact = Some(last_contact);
        assert_eq!(world.pass(100, 1, 0), Some(seconds));
        assert_eq!(world.catch_up.needs(), None);
    }
}

#[test]
fn a_slow_member_is_reported_and_then_waits_for_fewer_writes() {
    let mut world = World::new();
    world.install();
    assert_eq!(world.pass(6, 3, 2), None);
    let problem = world.catch_up.obstacle().unwrap();
    assert!(
        problem
            .to_string()
            .contains("2.0 MiB/s, but clients write 3.0 MiB/s")
    );
    assert_eq!(world.pass(100, 3, 2), Some(46));
    assert_eq!(world.pass(30, 3, 0), None);
    assert!(!world.begins());
    assert_eq!(world.catch_up.obstacle(), Some(problem));
    assert_eq!(world.pause(1), 1);
}

#[test]
fn a_leader_without_memory_ends_a_transfer_only_after_many_writes() {
    let mut world = World::new();
    (world.leader.has_memory, world.leader.purgeable) = (false, None);
    assert_eq!(world.pass(100, 0, 0), None);
    assert_eq!(world.pass(100, 1, 0), Some(5));
    assert!(!world.catch_up.sends(1, world.leader.now));
    assert!(
        world
            .catch_up
            .obstacle()
            .unwrap()
            .to_string()
            .contains("no memory")
    );
    assert_eq!(world.pause(1), 60);
}

#[test]
fn pauses_grow_unless_the_cluster_needs_the_member() {
    let mut world = World::new();
    let broken = || Obstacle::Broken("reset".to_owned());
    for (failures, seconds) in (1..).zip([1, 1, 4, 16, 64, 256, 300]) {
        world.fail(broken());
        // It may crash each time.
        world.catch_up.answers(failures);
        assert_eq!(world.catch_up.obstacle().is_some(), failures >= 3);
        assert_eq!(world.pause(1), seconds);
    }
    world.fail(broken());
    world.leader.lacks_majority = true;
    assert_eq!(world.pause(0), 1);
}

#[test]
fn only_less_data_than_ever_ends_the_pause_after_a_refusal() {
    let mut world = World::new();
    for (mebibytes, seconds) in [(49, 3600), (40, 2), (60, 3600), (40, 3600), (30, 2)] {
        world.fail(Obstacle::TooLarge);
        world.leader.data_bytes = mebibytes * MIB;
        assert_eq!(world.pause(1), seconds, "{mebibytes} MiB");
    }
}

#[test]
fn a_delete_during_a_refused_transfer_ends_the_pause() {
    let mut world = World::new();
    world.fail(Obstacle::TooLarge);
    assert_eq!(world.pause(0), 3600);
    world.leader.data_bytes = MIB;
    assert_eq!(world.pass(3, 0, 0), None);
    world.fail(Obstacle::TooLarge);
    assert_eq!(world.pause(0), 2);
}
