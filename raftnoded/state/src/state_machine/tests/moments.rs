//! The revision of a time, across outages, jumps of the date and restores.

use common::Error;
use raftnoded_base::limits::MAX_DATE_JUMPS;

use super::*;

const MINUTE: u64 = 60_000;

#[derive(Debug, PartialEq)]
enum Found {
    At(Revision),
    Unknown(Revision, Revision),
    TooOld,
    Future,
}
use Found::{At, Future, TooOld, Unknown};

/// A store whose dates are in minutes. It starts at minute 1000.
struct Timeline(Store);

impl Timeline {
    fn new() -> Self {
        let mut store = Store::new(TestEngine::memory());
        store.epoch = 1000 * MINUTE;
        store.apply(&[raise(2), expire(0)]);
        Self(store)
    }

    /// Waits until a date, and writes. Each old value fills a chunk.
    fn write_at(&mut self, minute: u64) -> Revision {
        self.0.now = minute * MINUTE - self.0.epoch;
        self.0.apply(&[put(DEFAULT_NAMESPACE, b"k", &[0; 5000])]);
        self.0.index
    }

    fn stop_until(&mut self, minute: u64) {
        self.0.epoch = minute * MINUTE - self.0.now;
    }

    fn jump_to(&mut self, minute: u64) {
        self.stop_until(minute);
        let jump = due_jump(&**self.0.engine(), self.0.now, minute * MINUTE);
        self.0.apply(&[Work::Upkeep(jump.unwrap().unwrap())]);
    }

    fn find(&self, moment: Moment) -> Found {
        let (state, today) = (&**self.0.engine(), self.0.now + self.0.epoch);
        match Past::new(state, DEFAULT_NAMESPACE, moment, today).map_err(Error::from) {
            Ok(past) => At(past.revision()),
            Err(Error::TimeUnknown {
                earliest, latest, ..
            }) => Unknown(earliest, latest),
            Err(Error::RevisionUnavailable {
                is_future: true, ..
            }) => Future,
            Err(Error::RevisionUnavailable { .. }) => TooOld,
            Err(error) => panic!("{error}"),
        }
    }

    fn at<const N: usize>(&self, minutes: [u64; N]) -> [Found; N] {
        minutes.map(|it| self.find(Moment::Date(it * MINUTE)))
    }

    fn ago<const N: usize>(&self, minutes: [u64; N]) -> [Found; N] {
        minutes.map(|it| self.find(Moment::Ago(ms(it * MINUTE))))
    }
}

#[test]
fn the_times_of_an_outage_are_known() {
    let mut time = Timeline::new();
    let [a, b] = [1010, 1020].map(|it| time.write_at(it));
    time.stop_until(1100);
    let c = time.write_at(1110);
    assert_eq!(
        time.at([999, 1015, 1050, 1111]),
        [TooOld, At(a), At(b), Future]
    );
    assert_eq!(time.ago([0, 60, 95, 111]), [At(c), At(b), At(a), TooOld]);
    assert_eq!(time.find(Moment::Ago(Duration::MAX)), TooOld);
}

#[test]
fn a_jump_forward_skips_dates() {
    let mut time = Timeline::new();
    let [a, b] = [1010, 1020].map(|it| time.write_at(it));
    time.jump_to(1100);
    let c = time.write_at(1110);
    assert_eq!(
        time.at([1015, 1050, 1105]),
        [At(a), Unknown(b, b), At(c - 1)]
    );
    assert_eq!(time.ago([5, 15]), [At(c - 1), Unknown(a, b)]);
}

#[test]
fn a_jump_back_repeats_dates() {
    let mut time = Timeline::new();
    let [a, b, c, d] = [1010, 1020, 1030, 1040].map(|it| time.write_at(it));
    time.jump_to(1015);
    let [e, _] = [1018, 1025].map(|it| time.write_at(it));
    assert_eq!(
        time.at([1012, 1022, 1035, 1041]),
        [At(a), Unknown(b, e), At(c), Future]
    );
    assert_eq!(time.ago([5, 15]), [At(e), Unknown(c, d)]);
    let [f, _] = [1045, 1050].map(|it| time.write_at(it));
    assert_eq!(time.at([1035, 1047]), [Unknown(c, f - 1), At(f)]);
}

#[test]
fn a_repeated_date_is_known_if_nothing_has_changed_in_between() {
    let mut time = Timeline::new();
    let a = time.write_at(1010);
    time.0.now += 30 * MINUTE;
    time.jump_to(1020);
    time.write_at(1050);
    assert_eq!(time.at([1030]), [At(a)]);
}

#[test]
fn the_times_before_forgotten_jumps_are_unknown() {
    let mut time = Timeline::new();
    let a = time.write_at(1010);
    for number in 0..=MAX_DATE_JUMPS as u64 {
        time.jump_to(1020 + number);
    }
    let b = time.write_at(1200);
    assert_eq!(time.at([1015, 1200]), [Unknown(a + 1, a + 1), At(b)]);
}

#[test]
fn a_new_cluster_knows_no_earlier_time() {
    let mut time = Timeline::new();
    time.write_at(1010);
    // Like the snapshot of a member, it has changes and a jump.
    time.jump_to(1005);
    time.write_at(1006);
    let stream = time.0.save();
    restore_as(
        &stream[..],
        &**time.0.engine(),
        &successor(100, 1100 * MINUTE),
    )
    .unwrap();
    time.0.index = 100;
    time.stop_until(1100);
    time.write_at(1110);
    assert_eq!(time.at([1006, 1099, 1100]), [TooOld, TooOld, At(100)]);
    assert_eq!(time.ago([10, 11]), [At(100), TooOld]);
    let histories = describe_histories(&**time.0.engine(), None).unwrap();
    assert_eq!(histories[0].since_ms, 1100 * MINUTE);
}
