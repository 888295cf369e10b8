//! The current leader, and the causes of elections.
//!
//! openraft names the leader of the last vote, even if that leader is silent, and names itself even
//! if no majority replies. Here a leader counts only while it is heard. One task checks this and
//! publishes every change, so that waiting requests continue at once.
//!
//! The reason for an election comes from evidence about the old leader: its process ended
//! ([`failover`](crate::core::failover)), or it handed over. Without evidence it was silent.
//!
//! [`Elections`] keeps that history for the status and the metrics. Its evidence also has one effect on requests: a leader
//! whose process has ended stops counting as heard, without a timeout.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Election, ElectionCause};
use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{date::wall_clock, table::Peers};
use crate::{
    storage::machine::RaftHandle,
    timing::Timing,
    types::{TypeConfig, Vote, server_metrics::ServerMetrics},
};

/// How many elections are remembered.
const MAX_ELECTIONS: usize = 64;

/// The first pause before a new leader that was not heard yet is checked again. It doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// A leader in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderTerm {
    pub leader: u64,
    pub term: u64,
}

impl From<&Vote> for LeaderTerm {
    fn from(vote: &Vote) -> Self {
        Self {
            leader: vote.leader_id.voted_for,
            term: vote.leader_id.term.0,
        }
    }
}

/// The leader that this member knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Known {
    /// The leader by the last vote.
    elected: Option<u64>,
    /// When this member noticed that vote. `None` for the vote that was stored before the start.
    since: Option<Instant>,
    /// The same leader, if it is heard.
    heard: Option<u64>,
}

/// Tells other tasks who leads. [`follow`](Self::follow) keeps it up to date.
pub(crate) struct Leadership {
    node_id: u64,
    known: watch::Sender<Known>,
    elections: Mutex<Elections>,
    round_trip: Mutex<Duration>,
}

impl Leadership {
    pub fn new(node_id: u64, election_timeout: Duration) -> Self {
        Self {
            node_id,
            known: watch::Sender::default(),
            round_trip: Mutex::default(),
            elections: Mutex::new(Elections::new(Instant::now(), election_timeout)),
        }
    }

    /// Returns the leader that this member hears, or itself if a majority replies.
    pub fn leader(&self) -> Option<u64> {
        self.known.borrow().heard
    }

    /// Returns the round trip to the leader, or from the leader to a majority. It is zero if it is unknown.
    pub(crate) fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    pub(crate) fn set_round_trip(&self, time: Duration) {
        *self.round_trip.lock() = time;
    }

    /// Returns how many batches may be in progress.
    pub(crate) fn overlap(&self) -> usize {
        raftnoded_base::process::overlap::batches(self.round_trip())
    }

    /// Returns how long this member has led. It is zero if this member is not the elected leader.
    pub(crate) fn led_for(&self) -> Duration {
        let known = *self.known.borrow();
        let since = known.since.filter(|_| known.elected == Some(self.node_id));
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns whether this member is the elected leader, but does not count as heard.
    fn is_lost(&self, known: &Known) -> bool {
        known.elected == Some(self.node_id) && known.heard.is_none()
    }

    /// Returns whether this member leads, but a majority no longer replies.
    pub fn has_lost_quorum(&self) -> bool {
        self.is_lost(&self.known.borrow())
    }

    /// Waits until [`has_lost_quorum`](Self::has_lost_quorum).
    pub(crate) async fn quorum_lost(&self) {
        // The wait cannot fail, because `self` has the sender.
        let _ = self
            .known
            .subscribe()
            .wait_for(|known| self.is_lost(known))
            .await;
    }

    /// Waits until the leader differs from `before`.
    pub async fn changed(&self, before: Option<u64>) {
        let _ = self
            .known
            .subscribe()
            .wait_for(|known| known.heard != before)
            .await;
    }

    /// Notes that the process of a leader ended.
    pub(crate) fn process_ended(&self, leader: LeaderTerm) {
        let cause = ElectionCause::ProcessEnded;
        self.elections
            .lock()
            .evidence(leader, cause, Instant::now());
    }

    /// Notes that a leader hands over, or tries to.
    pub(crate) fn handed_over(&self, leader: LeaderTerm) {
        let cause = ElectionCause::HandedOver;
        self.elections
            .lock()
            .evidence(leader, cause, Instant::now());
    }

    /// Returns the latest elections, oldest first.
    pub(crate) fn latest_elections(&self) -> Vec<Election> {
        let elections = self.elections.lock();
        let list = elections.list.iter();
        list.map(|(election, _)| election.clone()).collect()
    }

    pub fn election_totals(&self) -> ElectionTotals {
        self.elections.lock().totals_at(Instant::now())
    }

    /// Keeps track of the leader until consensus stops, and of the addresses in the membership. A
    /// leader that has long been silent does not count.
    pub(crate) async fn follow(
        self: Arc<Self>,
        raft: RaftHandle,
        mut metrics: ServerMetrics,
        peers: Peers,
        timing: Arc<Timing>,
    ) {
        // The stored vote names a leader from before the restart, which counts only once it is heard. So `since`, the
        // time of the last change of the vote, starts empty.
        let mut known_vote = metrics.borrow_watched().vote;
        let mut since: Option<Instant> = None;
        let mut membership_version = None;
        let mut pause = FIRST_PAUSE;
        let mut max_silence = timing.timeouts().silence();

        loop {
            // Read openraft's state, and update the addresses and the round trip from it.
            let (elected, vote) = {
                let metrics = metrics.borrow_watched();
                let current = &metrics.membership_config;
                if membership_version != Some(*current.log_id()) {
                    membership_version = Some(*current.log_id());
                    peers.set_members(current);
                }

                let round_trip = metrics
                    .current_leader
                    .and_then(|id| match id == self.node_id {
                        true => peers.majority_round_trip(id, current, max_silence),
                        false => peers.round_trip(id),
                    });
                self.set_round_trip(round_trip.unwrap_or_default());
                (metrics.current_leader, metrics.vote)
            };

            // A new vote counts as a sign of life, because it comes from a message of its leader or from a majority.
            if vote != known_vote {
                known_vote = vote;
                pause = FIRST_PAUSE;
                since = Some(Instant::now());
            }
            let leader = LeaderTerm::from(&vote);

            // Update the limit only while the leader is heard, or for a new vote. Otherwise a limit that grows would make a
            // silent leader count as heard again.
            let known = *self.known.borrow();
            if known.heard.is_some() || known.since != since {
                max_silence = timing.timeouts().silence();
            }

            // The elected leader counts as heard if its last sign of life is recent, and its process has not ended.
            let mut silent_for = None;
            let mut heard = None;
            if let Some(id) = elected {
                let message_age = if id == self.node_id {
                    quorum_age(self.node_id, &raft.metrics().borrow_watched())
                } else {
                    peers.led(id).map(|at| at.elapsed())
                };
                let vote_age = since.map(|at| at.elapsed());
                silent_for = [message_age, vote_age].into_iter().flatten().min();

                let has_ended = self.elections.lock().has_ended(leader, peers.led(id));
                if !has_ended && silent_for.is_some_and(|time| time < max_silence) {
                    heard = Some(id);
                }
            }

            // Update the history of elections.
            if heard.is_some() {
                let former = self.elections.lock().last_leader;
                let former = former.filter(|former| former.leader != self.node_id);
                let former_heard = former.and_then(|former| peers.led(former.leader));
                self.elections
                    .lock()
                    .elected(leader, former_heard, Instant::now());
            } else {
                let silent_since = Instant::now().checked_sub(silent_for.unwrap_or_default());
                self.elections.lock().no_leader(silent_since);
            }

            // Wake the tasks that wait for a change of the leader.
            let latest = Known {
                elected,
                since,
                heard,
            };
            self.known.send_if_modified(|known| {
                let changed = *known != latest;
                *known = latest;
                changed
            });

            // Neither silence nor a heartbeat wakes this task, so poll. An elected leader that is not heard is checked
            // sooner, because requests wait for it.
            pause = if elected == heard {
                max_silence / 4
            } else {
                (pause * 2).min(max_silence / 4)
            };
            tokio::select! {
                changed = metrics.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

/// Returns how long ago a majority replied to a leader.
pub(crate) fn quorum_age(
    node_id: u64,
    metrics: &openraft::RaftMetrics<TypeConfig>,
) -> Option<Duration> {
    // A single voter is its own majority, but openraft does not count the leader's reply to itself.
    let mut voters = metrics.membership_config.voter_ids();
    let is_only_voter = voters.next() == Some(node_id) && voters.next().is_none();
    if is_only_voter {
        return (metrics.current_leader == Some(node_id)).then_some(Duration::ZERO);
    }

    metrics.last_quorum_acked.map(|at| at.elapsed())
}

/// The leader changes that a member noticed since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ElectionTotals {
    /// Planned changes.
    pub transfers: u64,
    /// Changes because the leader died or did not respond.
    pub failures: u64,
    /// The time without a leader.
    pub leaderless: Duration,
}

/// A sign that a leader has stopped leading.
#[derive(Clone, Copy)]
struct Evidence {
    leader: LeaderTerm,
    cause: ElectionCause,
    at: Instant,
}

/// The history of the elections that this member has noticed.
struct Elections {
    /// When this member started. The time without a leader before the first election counts from then.
    started: Instant,
    /// Evidence does not count if the leader is heard this long after it: a handover can fail, and
    /// somebody else can refuse a connection.
    grace: Duration,
    /// The latest elections, oldest first, each with the leader before it.
    list: VecDeque<(Election, Option<LeaderTerm>)>,
    /// The totals, including a failure that is still in doubt.
    totals: ElectionTotals,
    /// If the last election counts as a failure, the time until which the notice of a handover can change that.
    in_doubt_until: Option<Instant>,
    /// The last leader that was heard.
    last_leader: Option<LeaderTerm>,
    /// The start of the current time without a leader. `None` while one is heard.
    leaderless_since: Option<Instant>,
    /// The evidence for the next election.
    evidence: Option<Evidence>,
}

impl Elections {
    fn new(started: Instant, grace: Duration) -> Self {
        Self {
            started,
            grace,
            list: VecDeque::new(),
            totals: ElectionTotals::default(),
            in_doubt_until: None,
            last_leader: None,
            leaderless_since: None,
            evidence: None,
        }
    }

    /// Notes evidence that a `leader` stops leading, with the `cause` that the next election should have.
    fn evidence(&mut self, leader: LeaderTerm, cause: ElectionCause, now: Instant) {
        // Keep recent evidence about the same leader, unless the new one is the first sign of a handover. A process that
        // shuts down hands over and then ends, which must count as a handover.
        let keeps_earlier = self.evidence.is_some_and(|earlier| {
            let is_same_event = earlier.leader == leader && now <= earlier.at + self.grace;
            let adds_nothing =
                earlier.cause == ElectionCause::HandedOver || cause == ElectionCause::ProcessEnded;
            is_same_event && adds_nothing
        });
        if !keeps_earlier {
            self.evidence = Some(Evidence {
                leader,
                cause,
                at: now,
            });
        }

        // Other members may have elected a new leader before this one had the evidence. Then correct the cause of that
        // election.
        if let Some((last_election, Some(former))) = self.list.back_mut()
            && *former == leader
            && last_election.cause != ElectionCause::HandedOver
        {
            last_election.cause = cause;

            if cause == ElectionCause::HandedOver && self.is_in_doubt(now) {
                self.in_doubt_until = None;
                self.totals.failures -= 1;
                self.totals.transfers += 1;
            }
        }
    }

    /// Returns whether the last election counts as a failure, but may still turn out to be a handover.
    fn is_in_doubt(&self, now: Instant) -> bool {
        self.in_doubt_until.is_some_and(|until| now < until)
    }

    /// Returns the totals for the metrics. They omit a failure that is in doubt, because a counter must never decrease.
    fn totals_at(&self, now: Instant) -> ElectionTotals {
        ElectionTotals {
            failures: self.totals.failures - u64::from(self.is_in_doubt(now)),
            ..self.totals
        }
    }

    /// Returns whether the process of a leader has ended, and the leader was not heard after that.
    fn has_ended(&self, leader: LeaderTerm, last_heard: Option<Instant>) -> bool {
        self.evidence.is_some_and(|evidence| {
            evidence.leader == leader
                && evidence.cause == ElectionCause::ProcessEnded
                && last_heard <= Some(evidence.at)
        })
    }

    /// Notes that no leader is heard. The first call of an outage decides `since` when.
    fn no_leader(&mut self, since: Option<Instant>) {
        self.leaderless_since = self.leaderless_since.or(since);
    }

    /// Notes that a `leader` is heard. Only the first call for a term adds an election.
    ///
    /// `former_heard` says when the leader before it was last heard, if that was another member.
    fn elected(&mut self, leader: LeaderTerm, former_heard: Option<Instant>, now: Instant) {
        let missed_since = self.leaderless_since.take().unwrap_or(now);
        let former = self.last_leader.replace(leader);
        let former_term = former.map_or(0, |former| former.term);
        debug_assert!(former_term <= leader.term, "a term must never fall");

        // A term that is already listed needed no election. If its leader was missed for a while, count only that time.
        if former_term == leader.term {
            self.totals.leaderless += now.saturating_duration_since(missed_since);
            return;
        }

        // Describe the election.
        let (cause, outage_began) = match former {
            None => (ElectionCause::First, self.started),
            Some(former) => {
                let last_heard = former_heard.unwrap_or(missed_since);
                self.cause_of(former, last_heard, missed_since)
            }
        };
        let election = Election {
            term: leader.term,
            at_ms: u64::try_from(wall_clock().as_millis()).unwrap_or(u64::MAX),
            from: former.map(|former| former.leader),
            to: leader.leader,
            leaderless: now.saturating_duration_since(outage_began),
            cause,
        };
        tracing::debug!(?election, "there is a leader");

        // Add it to the totals and to the list. The notice of a handover may arrive after the new leader's first
        // message, so a failure stays in doubt for a while.
        self.in_doubt_until = None;
        match cause {
            ElectionCause::First => {}
            ElectionCause::HandedOver => self.totals.transfers += 1,
            ElectionCause::ProcessEnded | ElectionCause::Silence => {
                self.totals.failures += 1;
                self.in_doubt_until = Some(now + self.grace);
            }
        }
        self.totals.leaderless += election.leaderless;

        if self.list.len() == MAX_ELECTIONS {
            self.list.pop_front();
        }
        self.list.push_back((election, former));
    }

    /// Returns why the `former` leader no longer leads, and when the time without a leader began.
    ///
    /// `missed_since` is the time from which this member had no leader.
    fn cause_of(
        &self,
        former: LeaderTerm,
        last_heard: Instant,
        missed_since: Instant,
    ) -> (ElectionCause, Instant) {
        let evidence = self
            .evidence
            .filter(|evidence| evidence.leader == former && last_heard <= evidence.at + self.grace);
        let Some(Evidence { cause, at, .. }) = evidence else {
            return (ElectionCause::Silence, last_heard);
        };

        // A leader still counts while it hands over, but not after its process has ended.
        if cause == ElectionCause::HandedOver {
            (cause, missed_since)
        } else {
            (cause, at)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(leader: u64, term: u64) -> LeaderTerm {
        LeaderTerm { leader, term }
    }

    struct Test {
        elections: Elections,
        start: Instant,
    }

    impl Test {
        /// A member that heard of leader 1 in term 1, 200 ms after its start.
        fn new() -> Self {
            let start = Instant::now();
            let mut elections = Elections::new(start, Duration::from_millis(500));
            elections.elected(leader(1, 1), None, start + Duration::from_millis(200));
            Self { elections, start }
        }

        fn at(&self, millis: u64) -> Instant {
            self.start + Duration::from_millis(millis)
        }

        fn ended(&mut self, of: LeaderTerm, at: u64) {
            let at = self.at(at);
            self.elections.evidence(of, ElectionCause::ProcessEnded, at);
        }

        fn handed_over(&mut self, of: LeaderTerm, at: u64) {
            let at = self.at(at);
            self.elections.evidence(of, ElectionCause::HandedOver, at);
        }

        /// Leader 2 in term 2 at 2,000 ms, after the old vote was replaced at `gone`.
        fn second(&mut self, heard: Option<u64>, gone: Option<u64>) {
            let (heard, now) = (heard.map(|at| self.at(at)), self.at(2000));
            self.elections.no_leader(gone.map(|at| self.at(at)));
            self.elections.elected(leader(2, 2), heard, now);
        }

        /// Returns the numbers of failures and of transfers that the metrics show.
        fn counted(&self, at: u64) -> (u64, u64) {
            let totals = self.elections.totals_at(self.at(at));
            (totals.failures, totals.transfers)
        }

        #[track_caller]
        fn is(&self, from: Option<u64>, to: u64, cause: ElectionCause, leaderless: u64) {
            let (last, _) = self.elections.list.back().unwrap();
            let leaderless = Duration::from_millis(leaderless);
            assert_eq!((last.from, last.to), (from, to));
            assert_eq!((last.cause, last.leaderless), (cause, leaderless));
        }
    }

    #[test]
    fn the_time_without_a_leader_depends_on_the_evidence() {
        Test::new().is(None, 1, ElectionCause::First, 200);

        let mut test = Test::new();
        test.second(Some(1000), Some(1900));
        test.is(Some(1), 2, ElectionCause::Silence, 1000);

        // The last message of a process may be read after its end.
        let mut test = Test::new();
        test.ended(leader(1, 1), 1010);
        test.second(Some(1030), Some(1900));
        test.is(Some(1), 2, ElectionCause::ProcessEnded, 990);

        for (gone, leaderless) in [(Some(1900), 100), (None, 0)] {
            let mut test = Test::new();
            test.handed_over(leader(1, 1), 1890);
            test.second(Some(1895), gone);
            test.is(Some(1), 2, ElectionCause::HandedOver, leaderless);
        }

        // This member handed over.
        let mut test = Test::new();
        test.handed_over(leader(1, 1), 1890);
        test.second(None, Some(1900));
        test.is(Some(1), 2, ElectionCause::HandedOver, 100);
    }

    #[test]
    fn an_outage_counts_without_an_election() {
        let mut test = Test::new();
        test.elections.no_leader(Some(test.at(1000)));
        test.elections.elected(leader(1, 1), None, test.at(9000));
        assert_eq!(test.elections.totals.leaderless.as_millis(), 8200);
    }

    #[test]
    fn a_process_that_stops_hands_over_first() {
        let mut test = Test::new();
        test.handed_over(leader(1, 1), 1890);
        test.ended(leader(1, 1), 1900);
        test.second(Some(1890), Some(1900));
        test.is(Some(1), 2, ElectionCause::HandedOver, 100);

        let mut test = Test::new();
        test.handed_over(leader(1, 1), 300);
        test.ended(leader(1, 1), 1900);
        test.second(Some(1890), Some(1900));
        test.is(Some(1), 2, ElectionCause::ProcessEnded, 100);
    }

    #[test]
    fn evidence_does_not_count_if_the_leader_went_on_or_in_another_term() {
        let mut test = Test::new();
        test.ended(leader(1, 1), 300);
        test.second(Some(1000), Some(1900));
        test.is(Some(1), 2, ElectionCause::Silence, 1000);

        let mut test = Test::new();
        test.ended(leader(1, 0), 1000);
        test.handed_over(leader(3, 1), 1000);
        test.second(Some(1000), Some(1900));
        test.is(Some(1), 2, ElectionCause::Silence, 1000);
    }

    #[test]
    fn late_evidence_corrects_the_last_election_once() {
        let mut test = Test::new();
        test.second(Some(1000), Some(1900));
        test.handed_over(leader(2, 2), 2010);
        test.is(Some(1), 2, ElectionCause::Silence, 1000);
        test.handed_over(leader(1, 1), 2010);
        test.ended(leader(1, 1), 2020);
        test.is(Some(1), 2, ElectionCause::HandedOver, 1000);
        assert_eq!(test.elections.list[0].0.cause, ElectionCause::First);
    }

    #[test]
    fn a_late_notice_of_a_handover_counts_as_one_transfer() {
        for has_ended in [false, true] {
            let mut test = Test::new();
            if has_ended {
                test.ended(leader(1, 1), 1900);
            }
            test.second(Some(1890), Some(1900));
            assert_eq!(test.counted(2005), (0, 0));

            test.handed_over(leader(1, 1), 2010);
            test.handed_over(leader(1, 1), 2020);
            assert_eq!(test.counted(2020), (0, 1));
            assert_eq!(test.counted(9000), (0, 1));
        }
    }

    #[test]
    fn a_failure_counts_after_the_grace_or_the_next_election_and_then_stays() {
        let mut test = Test::new();
        test.second(Some(1000), Some(1900));
        assert_eq!(test.counted(2499), (0, 0));
        assert_eq!(test.counted(2500), (1, 0));
        test.handed_over(leader(1, 1), 2500);
        assert_eq!(test.counted(2500), (1, 0));

        let mut test = Test::new();
        test.second(Some(1000), Some(1900));
        test.handed_over(leader(2, 2), 2050);
        let now = test.at(2100);
        test.elections.elected(leader(3, 3), None, now);
        assert_eq!(test.counted(2100), (1, 1));
    }

    #[test]
    fn each_term_is_listed_once_and_the_oldest_are_dropped() {
        let mut test = Test::new();
        for term in 1..=100 {
            for _ in 0..2 {
                let now = test.at(2000);
                test.elections.elected(leader(1, term), None, now);
            }
        }
        let terms: Vec<u64> = test.elections.list.iter().map(|(it, _)| it.term).collect();
        assert_eq!(terms, (37..=100).collect::<Vec<_>>());
    }
}
