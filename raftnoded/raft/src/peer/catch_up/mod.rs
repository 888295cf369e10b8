//! The leader's record of a member that is behind: which log it needs, how fast it gains, and what has stopped it.
//!
//! An *attempt* lasts from the start of a snapshot until the member has caught up. The leader keeps the log behind the
//! snapshot for that time, so one snapshot is enough if the link is faster than the writes. An attempt fails if:
//!
//! - the member refuses the snapshot, the transfer breaks, or the member stops storing entries;
//! - the member has fallen further behind by more than another snapshot would cost;
//! - the leader is about to run short of disk space or memory.
//!
//! A member that lags without a snapshot has an attempt, too. openraft keeps the log for as long as it streams it, so
//! the leader must end that stream in the last two cases.
//!
//! After a failure, the member gets no snapshot until its [`Setback`] ends.

mod setback;
#[cfg(test)]
mod tests;

use std::{
    mem,
    time::{Duration, Instant},
};

use common::types::{Lag, ProblemCode};

pub(crate) use setback::Obstacle;
use setback::{Rates, Setback};

/// The least time over which a rate is measured.
pub(crate) const WINDOW: Duration = Duration::from_secs(5);

/// A measurement ends only this soon after progress. A slow link delivers in large steps.
const JUST_NOW: Duration = Duration::from_millis(500);

/// An attempt ends if the member does not reply for this long, or stores nothing for the longer time. The slowest link
/// carries a batch of entries within that.
const SILENT_AFTER: Duration = Duration::from_secs(10);
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The situation of the leader.
#[derive(Clone, Copy)]
pub(crate) struct Outlook {
    pub now: Instant,
    /// The bytes that its log has ever had, and their recent growth per second.
    pub written: u64,
    pub write_rate: u64,
    /// The last index that is purged, and the last one that could be if no member needed it.
    pub purged: Option<u64>,
    pub purgeable: Option<u64>,
    /// The bytes of log that it keeps anyway.
    pub retained: u64,
    pub data_bytes: u64,
    /// The disk space that more log may take.
    pub spare_disk: u64,
    pub has_memory: bool,
    /// Whether writes wait, because too few voters keep up.
    pub lacks_majority: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Sending,
    Installing,
    /// The member receives the log after its snapshot.
    Following,
    /// The member receives the log, and has needed no snapshot.
    Lagging,
}

/// The start of a measurement.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    written: u64,
    received: u64,
}

struct Attempt {
    stage: Stage,
    /// The first index that the member needs from the log.
    next: u64,
    /// The bytes of the snapshot that are sent.
    sent: u64,
    /// When it last made progress.
    moved: Instant,
    /// The bytes of log from `next` on, and their minimum since the member receives the log.
    backlog: u64,
    least_backlog: u64,
    sample: Option<Sample>,
    rates: Option<Rates>,
}

impl Attempt {
    fn new(stage: Stage, next: u64, now: Instant) -> Self {
        Self {
            stage,
            next,
            sent: 0,
            moved: now,
            backlog: 0,
            least_backlog: u64::MAX,
            sample: None,
            rates: None,
        }
    }

    fn is_transfer(&self) -> bool {
        matches!(self.stage, Stage::Sending | Stage::Installing)
    }

    /// Returns whether a member that should receive the log has stopped. A transfer has its own timeouts.
    fn has_stalled(&self, lag: &Lag, leader: &Outlook) -> bool {
        let idle = leader.now - self.moved;
        let silent = idle.min(lag.last_contact.unwrap_or(Duration::MAX));
        !self.is_transfer()
            && (idle > STALLED_AFTER || silent > SILENT_AFTER || leader.purged >= Some(self.next))
    }

    fn measure(&mut self, leader: &Outlook) {
        let (at, written) = (leader.now, leader.written);
        let received = match self.stage {
            Stage::Sending => self.sent,
            Stage::Installing => return,
            Stage::Following | Stage::Lagging => {
                self.least_backlog = self.least_backlog.min(self.backlog);
                written.saturating_sub(self.backlog)
            }
        };
        let sample = Sample {
            at,
            written,
            received,
        };
        let first = *self.sample.get_or_insert(sample);
        let time = at - first.at;
        if time >= WINDOW && at - self.moved < JUST_NOW {
            self.sample = Some(sample);
            self.rates = Some(Rates {
                received: per_second(received.saturating_sub(first.received), time),
                written: per_second(written.saturating_sub(first.written), time),
            });
        }
    }

    /// Returns why the leader should give up.
    fn obstacle(&self, leader: &Outlook) -> Option<Obstacle> {
        let holds_log = Some(self.next) <= leader.purgeable;
        let (held, write_rate) = (self.backlog, leader.write_rate);
        let lost = held.saturating_sub(self.least_backlog);
        if held <= leader.retained {
            None
        } else if !leader.has_memory && (holds_log || self.stage == Stage::Sending) {
            // The view of a transfer keeps the values that are replaced.
            Some(Obstacle::NoMemory { write_rate })
        } else if holds_log && leader.spare_disk == 0 {
            Some(Obstacle::NoDisk { held, write_rate })
        } else if holds_log && lost > leader.retained.max(leader.data_bytes) {
            self.rates.filter(Rates::is_slow).map(Obstacle::Slow)
        } else {
            None
        }
    }
}

pub(crate) fn per_second(bytes: u64, time: Duration) -> u64 {
    (bytes as f64 / time.as_secs_f64()) as u64
}

/// See the [module](self).
#[derive(Default)]
pub(crate) struct CatchUp {
    attempt: Option<Attempt>,
    /// The last failure, until the member has caught up.
    setback: Option<Setback>,
    /// The last index that the member had at the last look.
    matched: Option<u64>,
    /// The size of the leader's data at the last look before a transfer.
    data_bytes: u64,
    /// The member gets no more entries if it lacks this one.
    cut: Option<u64>,
    /// Identifies the process of the member.
    boot: u64,
}

impl CatchUp {
    /// Begins an attempt with a snapshot that ends before `next`. Returns `false` during a pause.
    pub fn begin_transfer(&mut self, next: u64, now: Instant) -> bool {
        if self.setback.as_ref().is_some_and(|it| it.pauses(now)) {
            return false;
        }
        (self.attempt, self.cut) = (Some(Attempt::new(Stage::Sending, next, now)), None);
        true
    }

    /// Notes how much of the snapshot is on its way. Returns whether the attempt goes on.
    pub fn sends(&mut self, bytes: u64, now: Instant) -> bool {
        let Some(attempt) = &mut self.attempt else {
            return false;
        };
        (attempt.sent, attempt.moved) = (bytes, now);
        true
    }

    pub fn await_install(&mut self, now: Instant) {
        self.enter(Stage::Installing, now);
    }

    pub fn installed(&mut self, now: Instant) {
        self.enter(Stage::Following, now);
    }

    fn enter(&mut self, stage: Stage, now: Instant) {
        if let Some(attempt) = &mut self.attempt {
            (attempt.stage, attempt.moved, attempt.sample) = (stage, now, None);
        }
    }

    /// Ends an attempt whose snapshot is not installed. That is no failure.
    pub fn cancel_transfer(&mut self) {
        self.attempt.take_if(|it| it.is_transfer());
    }

    /// Stops keeping the log for a member that has no room for it. That is no failure.
    pub fn release_log(&mut self) {
        self.attempt.take_if(|it| !it.is_transfer());
    }

    /// Returns the obstacle that a refusal of the member stands for.
    pub fn refusal(&self, code: ProblemCode) -> Obstacle {
        match &self.attempt {
            Some(attempt) if attempt.sent == 0 => Obstacle::Declined,
            _ if code == ProblemCode::SnapshotTooLarge => Obstacle::TooLarge,
            _ => Obstacle::Refused,
        }
    }

    /// Ends the attempt, if there is one, and begins a pause.
    pub fn fail(&mut self, obstacle: Obstacle, data_bytes: u64, now: Instant) {
        if let Some(attempt) = self.attempt.take() {
            let data_bytes = data_bytes.max(self.data_bytes);
            let (before, had_snapshot) = (self.setback.take(), attempt.stage != Stage::Lagging);
            self.setback = Some(Setback::new(
                obstacle,
                before,
                had_snapshot,
                data_bytes,
                now,
            ));
        }
    }

    pub fn has_failed(&self) -> bool {
        self.setback.is_some()
    }

    /// Returns whether the member has declined the last offer, because its disk has no room for the snapshot.
    pub fn has_declined(&self) -> bool {
        self.setback.as_ref().is_some_and(Setback::is_declined)
    }

    /// Ends a pause.
    pub fn resume(&mut self, now: Instant) {
        if let Some(setback) = &mut self.setback {
            setback.end_by(now);
        }
    }

    /// Notes the process that answers. A new one may have other settings, but a member that crashes must wait.
    pub fn answers(&mut self, boot: u64) {
        if mem::replace(&mut self.boot, boot) != boot {
            self.setback.take_if(|it| !it.is_break());
        }
    }

    /// Forgets everything about a member that has caught up, unless it receives a snapshot.
    pub fn complete(&mut self) {
        if !self.attempt.as_ref().is_some_and(Attempt::is_transfer) {
            self.reset();
        }
    }

    pub fn reset(&mut self) {
        (self.attempt, self.setback, self.cut) = (None, None, None);
    }

    /// Looks at the progress of the member. Returns the obstacle if the attempt fails now. `backlog` returns the bytes
    /// of log from an index on.
    pub fn review(
        &mut self,
        lag: &Lag,
        leader: &Outlook,
        backlog: impl FnOnce(u64) -> u64,
    ) -> Option<Obstacle> {
        // A transfer has the data from before its start, so a delete since then counts only after the transfer.
        if !self.attempt.as_ref().is_some_and(Attempt::is_transfer) {
            self.data_bytes = leader.data_bytes;
            if let Some(setback) = &mut self.setback {
                setback.review(leader);
            }
        }

        // A member that is behind but still stores entries begins an attempt without a snapshot.
        let has_moved = mem::replace(&mut self.matched, lag.matched) < lag.matched;
        let next = lag.matched.map_or(0, |index| index + 1);
        let is_behind = lag.behind > Lag::MAX_BEHIND;
        if self.attempt.is_none() && has_moved && is_behind && !self.is_cut(lag.matched) {
            self.attempt = Some(Attempt::new(Stage::Lagging, next, leader.now));
        }

        // Update the attempt. Its rates are kept only while the member is behind.
        let attempt = self.attempt.as_mut()?;
        if has_moved {
            attempt.moved = leader.now;
        }
        attempt.next = attempt.next.max(next);
        attempt.backlog = backlog(attempt.next);
        attempt.measure(leader);
        attempt.rates.take_if(|_| !is_behind);

        // Decide whether the attempt fails. If a member stalls that has needed no snapshot, the attempt ends without a
        // failure.
        let obstacle = match attempt.has_stalled(lag, leader) {
            true if attempt.stage == Stage::Lagging => {
                self.attempt = None;
                return None;
            }
            true => Obstacle::Broken("it has stopped storing the log".to_owned()),
            false => attempt.obstacle(leader)?,
        };
        self.fail(obstacle.clone(), leader.data_bytes, leader.now);
        Some(obstacle)
    }

    /// Returns the first index that the leader must keep for this member.
    pub fn needs(&self) -> Option<u64> {
        let attempt = self.attempt.as_ref()?;
        (attempt.stage != Stage::Lagging).then_some(attempt.next)
    }

    /// Ends the stream of entries if the member needs any up to this index, so that they can be purged.
    pub fn cut(&mut self, upto: Option<u64>) {
        self.cut = upto;
    }

    pub fn is_cut(&self, matched: Option<u64>) -> bool {
        matched < self.cut
    }

    /// Returns why the member does not catch up, unless it says so itself.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let obstacle = self.setback.as_ref().and_then(Setback::lasting_obstacle);
        match (self.attempt.as_ref().and_then(|it| it.rates), obstacle) {
            (Some(rates), _) if rates.is_slow() => Some(Obstacle::Slow(rates)),
            (Some(_), Some(Obstacle::Slow(_))) => None,
            (_, obstacle) => obstacle.cloned(),
        }
    }
}
