//! The date of the cluster: the latest one that the wall clocks of a majority of the voters have reached.
//!
//! Each member reads the clocks of the voters when it checks its links. So a minority of wrong
//! clocks has no effect, whichever member leads or serves a client. The last reading of a voter that is down keeps
//! running, and still counts.
//!
//! # Caveats
//!
//! - A voter that refuses the check does not tell its date, and counts as agreeing.
//! - If only a bare majority has been read, the clock that is furthest behind decides. Dates then pass late, not early.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use common::types::{Problem, ProblemCode};
use parking_lot::Mutex;
use raftnoded_base::limits::MAX_CLOCK_SKEW;
use raftnoded_state::state_machine::Certainty;
use tokio::sync::{Notify, watch};

use crate::types::majority::quorum;

/// How long the first requests after a start wait for the clocks of a majority.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a member remembers a jump of the date, so that it can report it after an election.
const JUMP_MEMORY: Duration = Duration::from_secs(60);

/// The error of reading two clocks one after the other.
const PRECISION: Duration = Duration::from_millis(1);

/// Returns the time since 1970 by the wall clock of this machine.
pub(crate) fn wall_clock() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Both clocks of this machine at one moment.
#[derive(Clone, Copy)]
struct Local {
    monotonic: Instant,
    wall: Duration,
}

impl Local {
    fn now() -> Self {
        Self {
            monotonic: Instant::now(),
            wall: wall_clock(),
        }
    }
}

/// A reading of the wall clock of another voter.
#[derive(Clone, Copy)]
struct Reading {
    date: Duration,
    /// The reply may have been on its way for this long.
    round_trip: Duration,
    received: Local,
}

impl Reading {
    /// Returns the reading as if it had arrived at a later moment.
    fn advanced(self, now: Local) -> Self {
        // Either clock of this machine may have jumped.
        let elapsed =
            (now.monotonic - self.received.monotonic).min(now.wall.abs_diff(self.received.wall));
        Self {
            date: self.date.saturating_add(elapsed),
            received: now,
            ..self
        }
    }

    /// Returns what the other clock shows at a later moment.
    fn at(self, now: Local) -> Duration {
        let earliest = self.advanced(now).date;
        // Clocks that agree give the exact date, without the delay of the network.
        match (now.wall + PRECISION).checked_sub(earliest) {
            Some(ahead) if ahead <= self.round_trip + 2 * PRECISION => now.wall,
            _ => earliest,
        }
    }
}

#[derive(Default)]
struct Clocks {
    voters: usize,
    /// The voters that were read. `None` stands for the clock of this machine.
    readings: BTreeMap<u64, Option<Reading>>,
}

impl Clocks {
    fn dates(&self, now: Local) -> impl Iterator<Item = Duration> {
        let readings = self.readings.values();
        readings.map(move |it| it.map_or(now.wall, |it| it.at(now)))
    }

    fn date(&self, now: Local) -> Duration {
        let needed = quorum(self.voters).min(self.readings.len());
        let mut dates = Vec::from_iter(self.dates(now));
        dates.sort_unstable_by_key(|date| Reverse(*date));
        let reached = dates.get(needed.saturating_sub(1));
        reached.copied().unwrap_or(now.wall)
    }

    fn majority_agrees(&self, now: Local) -> bool {
        let date = self.date(now);
        let agreeing = self
            .dates(now)
            .filter(|other| other.abs_diff(date) <= MAX_CLOCK_SKEW);
        agreeing.count() >= quorum(self.voters)
    }

    fn certainty(&self, now: Local) -> Certainty {
        let read = self.readings.len();
        if read < quorum(self.voters) {
            return Certainty::Unknown;
        }

        // With all clocks read, a single wrong one is outvoted.
        match read >= self.voters || self.majority_agrees(now) {
            true => Certainty::Certain,
            false => Certainty::Reached,
        }
    }

    /// Advances the readings. In short steps, a jump of this machine's clock takes at most one step from them.
    fn advance(&mut self, now: Local) {
        for reading in self.readings.values_mut().flatten() {
            *reading = reading.advanced(now);
        }
    }

    /// Reports a wall clock that differs from the others.
    fn problem(&self, now: Local) -> Option<Problem> {
        let date = self.date(now);
        let offset = now.wall.abs_diff(date);
        if offset <= MAX_CLOCK_SKEW {
            return None;
        }
        let seconds = offset.as_secs_f64();
        let side = if now.wall > date {
            "ahead of"
        } else {
            "behind"
        };
        let doubt = match self.majority_agrees(now) {
            true => "",
            false => ", but no majority of the clocks agrees, so it may be right",
        };
        let message = format!("its clock is {seconds:.0} s {side} the date of the cluster{doubt}");
        Some(Problem::new(ProblemCode::ClockSkew, message))
    }
}

/// Compares the date with the monotonic clock.
#[derive(Default)]
struct Pace {
    last: Option<(Instant, Duration)>,
    jumped: Option<Instant>,
}

/// A member's view of the date. Clones share it.
#[derive(Clone, Default)]
pub struct Date(Arc<Inner>);

#[derive(Default)]
struct Inner {
    clocks: Mutex<Clocks>,
    pace: Mutex<Pace>,
    is_known: watch::Sender<bool>,
    wanted: Notify,
}

impl Date {
    /// Returns the time since 1970.
    pub fn now(&self) -> Duration {
        self.0.clocks.lock().date(Local::now())
    }

    /// Returns the same in milliseconds.
    pub fn millis(&self) -> u64 {
        u64::try_from(self.now().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the date in milliseconds, and how far it can be relied on.
    pub(crate) fn with_certainty(&self) -> (u64, Certainty) {
        let (clocks, now) = (self.0.clocks.lock(), Local::now());
        let millis = u64::try_from(clocks.date(now).as_millis()).unwrap_or(u64::MAX);
        (millis, clocks.certainty(now))
    }

    /// Returns whether this member has recently seen the date jump. An outage is no jump.
    pub(crate) fn has_jumped(&self) -> bool {
        if !self.is_known() {
            return false;
        }
        let (mut pace, clocks) = (self.0.pace.lock(), self.0.clocks.lock());
        let local = Local::now();
        let (now, date) = (local.monotonic, clocks.date(local));
        if let Some((then, earlier)) = pace.last.replace((now, date))
            && earlier.saturating_add(now - then).abs_diff(date) > MAX_CLOCK_SKEW
        {
            pace.jumped = Some(now);
        }
        pace.jumped.is_some_and(|it| now - it < JUMP_MEMORY)
    }

    /// Returns false after a start, until a majority of the clocks has been read.
    pub fn is_known(&self) -> bool {
        *self.0.is_known.borrow()
    }

    /// Waits until the date [is known](Self::is_known). Call it only while a majority runs.
    pub async fn known(&self) {
        if self.is_known() {
            return;
        }
        self.0.wanted.notify_one();
        let mut is_known = self.0.is_known.subscribe();
        // Boxed to keep the request's future small.
        let _ = Box::pin(tokio::time::timeout(
            START_TIMEOUT,
            is_known.wait_for(|it| *it),
        ))
        .await;
        // Links that stay broken must not delay each request. The health reports them.
        self.0.is_known.send_replace(true);
    }

    /// Returns when a request waits for the date.
    pub(crate) async fn wanted(&self) {
        self.0.wanted.notified().await;
    }

    /// Sets the voters before each check of the links. `own` is the id of this member.
    pub(crate) fn set_voters(&self, voters: &[u64], own: u64) {
        self.update(|clocks| {
            clocks.voters = voters.len();
            clocks.readings.insert(own, None);
            clocks.readings.retain(|id, _| voters.contains(id));
            clocks.advance(Local::now());
        });
        // A follower must not take an old jump for a recent one when it is elected.
        self.has_jumped();
    }

    /// Notes the reply of a voter that was asked for its date.
    pub(crate) fn note(&self, voter: u64, asked: Instant, date: Option<Duration>) {
        let received = Local::now();
        let reading = date.map(|date| Reading {
            date,
            round_trip: received.monotonic - asked,
            received,
        });
        self.update(|clocks| _ = clocks.readings.insert(voter, reading));
    }

    fn update(&self, change: impl FnOnce(&mut Clocks)) {
        let mut clocks = self.0.clocks.lock();
        change(&mut clocks);
        if clocks.readings.len() >= quorum(clocks.voters) {
            self.0.is_known.send_replace(true);
        }
    }

    /// Returns the seconds by which the wall clock of this machine is ahead of the date.
    pub fn offset(&self) -> f64 {
        let now = Local::now();
        now.wall.as_secs_f64() - self.0.clocks.lock().date(now).as_secs_f64()
    }

    /// Reports a wall clock that differs from the others.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.0.clocks.lock().problem(Local::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(start: Instant, elapsed: u64, wall: u64) -> Local {
        Local {
            monotonic: start + Duration::from_secs(elapsed),
            wall: Duration::from_secs(wall),
        }
    }

    /// Returns the own clock, and others that were read at `start`, when it showed 100.
    fn clocks(start: Instant, voters: usize, others: &[u64]) -> Clocks {
        let others = others.iter().map(|date| {
            Some(Reading {
                date: Duration::from_secs(*date),
                round_trip: Duration::from_secs(1),
                received: local(start, 0, 100),
            })
        });
        let readings = (1..).zip(others.chain([None])).collect();
        Clocks { voters, readings }
    }

    /// Returns the date `elapsed` seconds after the other clocks were read.
    fn date(voters: usize, own: u64, others: &[u64], elapsed: u64) -> u64 {
        let start = Instant::now();
        let now = local(start, elapsed, own);
        clocks(start, voters, others).date(now).as_secs()
    }

    #[test]
    fn old_readings_do_not_follow_the_own_clock_back() {
        let start = Instant::now();
        let mut clocks = clocks(start, 3, &[100, 100]);
        for elapsed in 1..=30 {
            clocks.advance(local(start, elapsed, 90 + elapsed));
        }
        let now = local(start, 30, 120);
        assert_eq!(clocks.date(now).as_secs(), 130);
        assert!(
            clocks
                .problem(now)
                .unwrap()
                .message
                .ends_with("10 s behind the date of the cluster")
        );
    }

    #[test]
    fn an_alarm_blames_no_clock_without_a_majority() {
        let start = Instant::now();
        let alarm = clocks(start, 3, &[40]).problem(local(start, 0, 100));
        assert!(alarm.unwrap().message.contains("it may be right"));
    }

    #[test]
    fn a_minority_of_wrong_clocks_has_no_effect() {
        for wrong in [0, 900] {
            assert_eq!(date(3, wrong, &[100, 100], 2), 102);
            assert_eq!(date(3, 102, &[100, wrong], 2), 102);
            assert_eq!(date(5, wrong, &[100, 100, 100, wrong], 2), 102);
        }
        assert_eq!(date(3, 102, &[100, 100], 900), 102, "a monotonic jump");
        assert_eq!(date(3, 102, &[99, 99], 2), 102, "slow replies");
    }

    #[test]
    fn a_date_is_certain_unless_one_clock_may_have_decided_it() {
        let start = Instant::now();
        let certainty =
            |voters, others| clocks(start, voters, others).certainty(local(start, 0, 100));
        assert_eq!(certainty(1, &[]), Certainty::Certain);
        assert_eq!(certainty(3, &[]), Certainty::Unknown);
        assert_eq!(certainty(3, &[100]), Certainty::Certain);
        assert_eq!(certainty(3, &[40]), Certainty::Reached);
        assert_eq!(certainty(3, &[900]), Certainty::Reached);
        assert_eq!(certainty(3, &[40, 900]), Certainty::Certain);
    }

    #[test]
    fn a_date_passes_when_a_majority_has_reached_it() {
        assert_eq!(date(1, 900, &[], 0), 900);
        assert_eq!(date(3, 100, &[800, 900], 0), 800);
        assert_eq!(date(3, 900, &[100], 0), 100);
        assert_eq!(date(4, 100, &[100, 900, 900], 0), 100);
    }
}
