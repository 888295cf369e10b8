//! The cluster's clock, by which leases and sessions expire. TTLs and tokens add the outages to it, which the
//! [state counts](state_machine::due_reckoning).
//!
//! **Time passes while the cluster commits entries.** The leader stamps every command with the last
//! stamp, plus the time since then by its monotonic clock. While something has a deadline:
//!
//! - An idle leader writes a *tick*: a command that only carries a stamp. The [`interval`] between
//!   two stamps is a tenth of the time until the next deadline, within limits.
//! - A stamp is at most that interval and [`GRACE`] later than the one before it. A longer gap was
//!   an outage, and the rest of it does not count: nobody could renew a lease.
//!
//! So the cause of an outage does not matter: a partition, dead or suspended members, disks that are
//! full or hang. Wall clocks have no effect, because only differences of one monotonic clock count.
//!
//! # Invariants
//!
//! - Stamps never decrease, and never advance faster than real time. So nothing expires early. For
//!   this, a new leader stamps nothing until it has applied the entries of earlier terms.
//! - A new leader continues from the moment at which it applied the last stamp. If it has just
//!   started or caught up, the age of that stamp is lost: at most one interval.
//!
//! # Caveats
//!
//! - The clock is slow while each write takes longer than the interval and [`GRACE`].

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use raftnoded_base::engine::{Engine, EngineError};
use raftnoded_state::state_machine::{self, Certainty, Upkeep};

use super::machine::RaftHandle;

/// The limits of the time between two stamps while something has a deadline.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// How late a stamp may be without a loss of time: more than a write or a handover takes.
const GRACE: Duration = Duration::from_millis(500);

/// How long a write waits for a new leader to apply the entries of earlier terms.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the time since some moment: the system's monotonic clock, except in tests.
pub type Source = Arc<dyn Fn() -> Duration + Send + Sync>;

pub fn monotonic() -> Source {
    let began = Instant::now();
    Arc::new(move || began.elapsed())
}

/// A member's copy of the clock, in milliseconds.
#[derive(Clone)]
pub struct Clock(Arc<Inner>);

struct Inner {
    source: Source,
    engine: Arc<dyn Engine>,
    state: Mutex<State>,
}

struct State {
    /// The latest applied stamp, and when it was applied.
    applied: Reading,
    /// The latest stamp that this member made, and its term. The leader continues from it, so that
    /// the time until a command is applied counts.
    stamped: Option<(u64, Reading)>,
    /// Whether a stamp was applied since this member first made one. Until then, `applied` may be from before its start.
    is_recent: bool,
}

/// The time for the next commands of a leader.
pub(crate) struct Stamp {
    pub(crate) clock: u64,
    /// Whether time may have passed since the previous stamp that the clock has not counted.
    pub(crate) follows_pause: bool,
}

/// The clock and the source at one moment.
#[derive(Clone, Copy)]
struct Reading {
    clock: Duration,
    source: Duration,
}

impl Reading {
    /// Returns the clock at a later reading of the source.
    fn at(self, source: Duration) -> Duration {
        self.clock
            .saturating_add(source.saturating_sub(self.source))
    }
}

impl Clock {
    /// Continues the clock of the state in `engine`.
    pub fn new(source: Source, engine: Arc<dyn Engine>) -> Result<Self, EngineError> {
        let applied = Reading {
            clock: Duration::from_millis(state_machine::clock(&*engine)?),
            source: source(),
        };
        let state = Mutex::new(State {
            applied,
            stamped: None,
            is_recent: false,
        });
        Ok(Self(Arc::new(Inner {
            source,
            engine,
            state,
        })))
    }

    /// Returns the last applied stamp plus all the time since then.
    ///
    /// It runs on during an outage, so a member that is cut off still rejects an expired token. The
    /// next stamp sets it back.
    pub fn now(&self) -> u64 {
        let applied = self.0.state.lock().applied;
        millis(applied.at((self.0.source)()))
    }

    /// Notes the clock of the state after entries or a snapshot were applied.
    pub fn observe(&self, applied: u64) {
        let clock = Duration::from_millis(applied);
        let mut state = self.0.state.lock();
        // Elections and membership changes have no stamp, and say nothing about the time.
        if clock > state.applied.clock {
            let source = (self.0.source)();
            state.applied = Reading { clock, source };
            state.is_recent = state.stamped.is_some();
        }
    }

    /// Returns whether [`now`](Self::now) is known to include all the time since the last stamp.
    pub(crate) fn is_recent(&self) -> bool {
        self.0.state.lock().is_recent
    }

    /// Returns the time until the leader must write a tick, if something has a deadline. A tick is
    /// also due at each deadline.
    pub fn until_tick(&self) -> Result<Option<Duration>, EngineError> {
        let Some(deadline) = state_machine::next_deadline(&*self.0.engine)? else {
            return Ok(None);
        };
        let applied = self.0.state.lock().applied;
        let deadline = Duration::from_millis(deadline);
        let tick = applied
            .clock
            .saturating_add(interval(applied.clock, deadline));
        let now = applied.at((self.0.source)());
        Ok(Some(tick.min(deadline).saturating_sub(now)))
    }

    /// See [`state_machine::due_jump`].
    pub(crate) fn due_jump(&self, now: u64, date: u64) -> Option<Upkeep> {
        // If the state cannot be read, the member stops when it applies the next entry.
        state_machine::due_jump(&*self.0.engine, now, date).ok()?
    }

    /// See [`state_machine::due_reckoning`].
    pub(crate) fn due_reckoning(
        &self,
        time: (u64, u64),
        certainty: Certainty,
        may_be_outage: bool,
    ) -> Option<Upkeep> {
        state_machine::due_reckoning(&*self.0.engine, time, certainty, may_be_outage).ok()?
    }

    /// Returns the stamp for the next commands, or `None` if this member cannot write as the leader.
    /// `overlaps` says that its last commands are neither applied nor rejected yet.
    pub(crate) async fn stamp(&self, raft: &RaftHandle, overlaps: bool) -> Option<Stamp> {
        let term = tokio::time::timeout(TAKEOVER_TIMEOUT, taken_over(raft)).await;
        // There is no term if the wait has timed out, or if this member does not lead.
        Some(self.stamp_in(term.ok()??, overlaps))
    }

    /// Returns the next stamp of the leader of a `term`.
    fn stamp_in(&self, term: u64, overlaps: bool) -> Stamp {
        let (applied, stamped) = {
            let state = self.0.state.lock();
            (state.applied, state.stamped)
        };

        // Continue from this leader's last stamp if that is applied or still on its way. Otherwise it may never have
        // reached the log, so continue from the state.
        let own = match stamped {
            Some((stamped_term, own))
                if stamped_term == term
                    && (overlaps || millis(own.clock) == millis(applied.clock)) =>
            {
                Some(own)
            }
            _ => None,
        };
        let last = own.unwrap_or(applied);
        let source = (self.0.source)();
        let mut clock = last.at(source);

        // Leave out an outage. A short gap cannot be one, so a busy leader saves the search for a deadline.
        // Unlike `next_deadline`, `next_end` skips the deadlines that the state has passed already.
        if clock - last.clock > MIN_INTERVAL + GRACE
            // If the state cannot be read, the member stops when it applies the next entry.
            && let Ok(Some(deadline)) = state_machine::next_end(&*self.0.engine)
        {
            let longest = interval(last.clock, Duration::from_millis(deadline)) + GRACE;
            clock = clock.min(last.clock.saturating_add(longest));
            bug!(OutageCounts, clock = last.at(source));
        }
        debug_assert!(clock >= last.clock, "the clock must not run backwards");

        self.0.state.lock().stamped = Some((term, Reading { clock, source }));
        Stamp {
            clock: millis(clock),
            follows_pause: own.is_none() || clock < last.at(source),
        }
    }
}

/// Waits until this member has applied an entry of the term in which it leads, and returns the term.
/// Returns `None` if it does not lead.
async fn taken_over(raft: &RaftHandle) -> Option<u64> {
    let mut metrics = raft.metrics();
    loop {
        {
            let metrics = metrics.borrow_and_update();
            if metrics.current_leader != Some(metrics.id) {
                return None;
            }

            let applied_term = metrics
                .last_applied
                .map(|id| id.committed_leader_id().term.0);
            if applied_term == Some(metrics.current_term.0) {
                return applied_term;
            }
        }

        metrics.changed().await.ok()?;
    }
}

/// Returns the time from a stamp to the next tick.
fn interval(stamp: Duration, deadline: Duration) -> Duration {
    (deadline.saturating_sub(stamp) / 10).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

    use common::{protocol::Command, types::GrantLease};
    use raftnoded_base::engine::Memory;
    use raftnoded_state::state_machine::{Applier, Author, Policy, Proposal};

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// A state, and a clock whose source is set by hand.
    struct Member {
        clock: Clock,
        /// In microseconds.
        source: Arc<AtomicU64>,
    }

    impl Member {
        fn new() -> Self {
            let source = Arc::new(AtomicU64::new(0));
            let micros = Arc::clone(&source);
            let read: Source = Arc::new(move || Duration::from_micros(micros.load(SeqCst)));
            let clock = Clock::new(read, Arc::new(Memory::new())).unwrap();
            Self { clock, source }
        }

        /// Returns a member that has just granted a lease, at the time 0.
        fn with_lease(millis: u64) -> Self {
            let member = Self::new();
            let ttl = Duration::from_millis(millis);
            let grant = Command::from(GrantLease { ttl });
            let entry = state_machine::encode(&grant, None, Policy::default(), Author::default());
            member.apply(entry, 0);
            member
        }

        fn pass(&self, millis: u64) {
            self.source.fetch_add(millis * 1000, SeqCst);
        }

        fn apply(&self, mut entry: Vec<u8>, stamp: u64) {
            state_machine::stamp(&mut entry, stamp, 0);
            let engine = &*self.clock.0.engine;
            let mut applier = Applier::new(engine).unwrap();
            let proposal = Proposal::decode(&entry).unwrap();
            applier.apply(1, proposal).unwrap().unwrap();
            let clock = applier.clock();
            engine.write(applier.finish(None).writes).unwrap();
            self.clock.observe(clock);
        }

        fn tick(&self, stamp: u64) {
            self.apply(Upkeep::Expire { limit: 10 }.encode(), stamp);
        }

        fn until_tick(&self) -> Option<u64> {
            self.clock.until_tick().unwrap().map(millis)
        }
    }

    #[test]
    fn a_new_leader_continues_where_the_last_one_was() {
        let (leader, follower) = (Member::with_lease(HOUR), Member::with_lease(HOUR));
        // The source of the follower differs by ten minutes.
        follower.pass(600_000);
        leader.pass(7000);
        follower.tick(leader.clock.stamp_in(1, false).clock);
        follower.pass(9000);
        // The first entry of its term has no stamp.
        follower.clock.observe(7000);
        assert_eq!(follower.clock.stamp_in(2, false).clock, 16_000);
    }

    #[test]
    fn batches_that_overlap_lose_no_time() {
        let leader = Member::with_lease(HOUR);
        let mut in_progress = leader.clock.stamp_in(1, false).clock;
        for _ in 0..100 {
            leader.pass(5);
            let next = leader.clock.stamp_in(1, true).clock;
            leader.pass(5);
            leader.tick(std::mem::replace(&mut in_progress, next));
        }
        assert_eq!(in_progress, 995);
    }

    #[test]
    fn the_time_that_commands_take_counts() {
        let leader = Member::with_lease(HOUR);
        for _ in 0..1000 {
            let stamp = leader.clock.stamp_in(1, false).clock;
            leader.source.fetch_add(700, SeqCst);
            leader.tick(stamp);
        }
        assert_eq!(leader.clock.stamp_in(1, false).clock, 700);
    }

    #[test]
    fn an_outage_counts_as_one_late_tick() {
        for (ttl, counted) in [(2000, 750), (60_000, 6500), (2 * HOUR, 10_500)] {
            let leader = Member::with_lease(ttl);
            // No majority accepts these stamps.
            for _ in 0..3 {
                leader.pass(HOUR);
                assert_eq!(leader.clock.stamp_in(1, false).clock, counted);
            }
            assert_eq!(leader.clock.now(), 3 * HOUR, "tokens expire");
            leader.tick(counted);
            leader.pass(100);
            assert_eq!(leader.clock.now(), counted + 100);
            assert_eq!(leader.clock.stamp_in(1, false).clock, counted + 100);
        }
    }

    #[test]
    fn only_a_new_term_or_a_late_stamp_can_end_an_outage() {
        let leader = Member::with_lease(2000);
        let follows_pause = |term, pause| {
            leader.pass(pause);
            let stamp = leader.clock.stamp_in(term, false);
            leader.tick(stamp.clock);
            stamp.follows_pause
        };
        assert!(follows_pause(1, 10));
        assert!(!follows_pause(1, 10));
        assert!(follows_pause(1, HOUR));
        assert!(!follows_pause(1, 10));
        assert!(follows_pause(2, 10));
    }

    #[test]
    fn a_stamp_of_an_earlier_term_is_not_continued() {
        let member = Member::with_lease(2000);
        member.pass(5000);
        assert_eq!(member.clock.stamp_in(1, false).clock, 750);
        member.pass(5000);
        // Another leader has made the same stamp.
        member.tick(750);
        member.pass(100);
        assert_eq!(member.clock.stamp_in(3, false).clock, 850);
    }

    #[test]
    fn without_a_deadline_all_time_counts_and_nothing_is_written() {
        let leader = Member::new();
        leader.pass(HOUR);
        assert_eq!(leader.until_tick(), None);
        assert_eq!(leader.clock.stamp_in(1, false).clock, HOUR);
    }

    #[test]
    fn ticks_lose_no_time_and_end_at_the_deadline() {
        let leader = Member::with_lease(120_000);
        let mut pauses = Vec::new();
        while let Some(pause) = leader.until_tick() {
            pauses.push(pause);
            leader.pass(pause + 1);
            leader.tick(leader.clock.stamp_in(1, false).clock);
            assert_eq!(leader.clock.now() * 1000, leader.source.load(SeqCst));
        }
        assert_eq!(leader.clock.now(), 120_001);
        assert_eq!(pauses[0], 10_000);
        assert!(pauses.len() < 50, "{pauses:?}");
    }
}
