//! Runs the shipper against a model of a storage.

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::backup::Archive;

const SINCE: u64 = 2;
const LIST_EVERY: Duration = Duration::from_secs(30);

/// A leader with its log, and a storage.
struct World {
    shipper: Shipper,
    event: Event,
    facts: Facts,
    /// The first entry that the members have.
    oldest: u64,
    /// The ranges of the stored log files.
    files: Vec<(u64, u64)>,
    has_base: bool,
    is_down: bool,
    requests: u32,
}

impl World {
    fn new() -> Self {
        let now = Instant::now();
        let mut world = Self {
            shipper: Shipper::new(SINCE, LIST_EVERY, now),
            event: Event::Waited,
            facts: Facts {
                now,
                // Lower revisions have a meaning in `Archive::sample`.
                applied: 100,
                is_urgent: false,
                base: None,
                is_base_rejected: false,
                is_backup_coming: false,
                found_break_at: None,
            },
            oldest: 0,
            files: Vec::new(),
            has_base: false,
            is_down: false,
            requests: 0,
        };
        world.make_base();
        world
    }

    fn make_base(&mut self) {
        self.facts.base = Archive::sample(&[self.facts.applied], &[]).backups.pop();
        self.facts.applied += 1;
        self.has_base = true;
    }

    fn step(&mut self) {
        let action;
        (self.shipper, action) = self.shipper.clone().next(self.event.clone(), &self.facts);
        self.facts.now += Duration::from_millis(10);

        self.event = match action {
            Action::Wait(pause) => {
                self.facts.now += pause;
                Event::Waited
            }
            _ if self.is_down => Event::Failed(Failure::Upload("refused".to_owned())),
            Action::List => Event::Listed {
                tail: Archive::sample(&[], &self.files).tail(SINCE),
                lacks_base: !self.has_base,
            },
            Action::Upload { .. } if self.shipper.stored_base().is_some() && !self.has_base => {
                Event::BaseGone
            }
            Action::Upload { first, .. } if first < self.oldest => Event::Purged,
            Action::Upload { first, last } => {
                self.files.push((first, last));
                Event::Uploaded {
                    last,
                    has_caught_up: true,
                    complete_at: self.facts.now,
                }
            }
            Action::RequestBase => {
                self.requests += 1;
                self.make_base();
                Event::Requested(true)
            }
        };
    }

    /// Lets some seconds pass, with a write in each step.
    fn run(&mut self, seconds: u64) {
        let end = self.facts.now + Duration::from_secs(seconds);
        while self.facts.now < end {
            self.facts.applied += 1;
            self.step();
        }
    }

    /// Returns the revision that a restore from the last base reaches.
    fn reach(&self) -> Option<u64> {
        let base = self.facts.base.as_ref().filter(|_| self.has_base)?;
        Some(Archive::sample(&[], &self.files).reach(base.revision))
    }

    fn alarm(&self) -> Option<ProblemCode> {
        Some(self.shipper.problem("daily", self.facts.now, 0)?.code)
    }
}

#[test]
fn a_steady_load_takes_one_file_in_ten_seconds() {
    let mut world = World::new();
    world.run(95);
    assert_eq!((world.files.len(), world.requests), (10, 0));
}

#[test]
fn only_a_long_outage_raises_an_alarm() {
    let mut world = World::new();
    world.run(5);
    world.is_down = true;
    world.run(50);
    assert_eq!(world.alarm(), None);
    world.run(10);
    assert_eq!(world.alarm(), Some(ProblemCode::BackupLogBehind));

    world.is_down = false;
    world.run(3);
    assert_eq!((world.alarm(), world.requests), (None, 0));
}

#[test]
fn a_rejected_base_and_a_foreign_log_raise_an_alarm_at_once() {
    let mut world = World::new();
    (world.facts.is_base_rejected, world.facts.is_backup_coming) = (true, true);
    world.run(1);
    assert_eq!(world.alarm(), Some(ProblemCode::BackupLogGap));

    world.event = Event::Failed(Failure::Foreign("a.log".to_owned()));
    world.step();
    assert_eq!(world.alarm(), Some(ProblemCode::BackupLogForeign));
}

#[test]
fn a_share_that_is_mounted_again_gets_all_that_it_has_missed() {
    for seconds in 20..32 {
        let mut world = World::new();
        world.facts.is_backup_coming = true;
        world.run(5);

        let share = std::mem::take(&mut world.files);
        world.has_base = false;
        world.run(seconds);
        (world.files, world.has_base) = (share, true);

        let written = world.facts.applied;
        world.run(15);
        assert!(world.reach() >= Some(written), "{seconds}");
    }
}

#[test]
fn a_gap_that_a_check_has_found_gets_a_new_base_at_once() {
    let mut world = World::new();
    world.run(22);
    world.files.remove(1);
    world.facts.found_break_at = Some(world.facts.now);
    world.run(1);
    assert_eq!(world.requests, 1);
}

#[test]
fn a_storage_that_loses_each_base_gets_ever_fewer() {
    let mut world = World::new();
    for _ in 0..360 {
        world.has_base = false;
        world.run(10);
    }
    assert!((5..12).contains(&world.requests), "{}", world.requests);
}

#[test]
fn after_any_faults_each_write_is_restorable_within_fifteen_seconds() {
    for seed in 0..200 {
        let (mut world, mut random) = (World::new(), StdRng::seed_from_u64(seed));
        for _ in 0..4 {
            match random.random_range(0..5) {
                0 => world.is_down = !world.is_down,
                1 => world.oldest = world.facts.applied,
                2 => world.has_base = false,
                3 => world.files.retain(|_| random.random()),
                _ => world.make_base(),
            }
            world.run(random.random_range(0..40));
        }

        // Only the next listing shows that a file has vanished, and a new base may have to wait for its turn.
        world.is_down = false;
        world.run(120);
        for _ in 0..3 {
            let written = world.facts.applied;
            world.run(15);
            assert!(world.reach() >= Some(written), "{seed}");
            assert_eq!(world.alarm(), None, "{seed}");
        }
    }
}
