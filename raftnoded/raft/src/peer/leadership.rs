//! The current leader, and the causes of elections.
//!
//! openraft names the leader of the last vote, even if that leader is silent, and names itself even
//! if no majority replies. Here a leader counts only while it is heard. One task checks this and
//! publishes every change, so that waiting requests continue at once.
//!
//! The reason for an election comes from evidence about the old leader: its process ended
//! ([`failover`](crate::core::failover)), or it handed over. Without evidence it was silent.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use common::types::{Election, ElectionCause};
use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::table::Peers;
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
            term: vote.leader_id.term,
        }
    }
}

/// The leader that this member knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Known {
    /// The leader by the last vote.
    elected: Option<u64>,
    /// When this member noticed that vote.
    since: Option<Instant>,
    /// The same leader, if it is heard.
    heard: Option<u64>,
}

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

    /// Returns how long this member has led.
    pub(crate) fn led_for(&self) -> Duration {
        let known = *self.known.borrow();
        let since = known.since.filter(|_| known.elected == Some(self.node_id));
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn is_lost(&self, known: &Known) -> bool {
        known.elected == Some(self.node_id) && known.heard.is_none()
    }

    /// Returns whether this member leads, but a majority no longer replies.
    pub fn has_lost_quorum(&self) -> bool {
        self.is_lost(&self.known.borrow())
    }

    /// Waits until [`has_lost_quorum`](Self::has_lost_quorum).
    pub(crate) async fn quorum_lost(&self) {
        // The sender is in `self`.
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
        elections.list.iter().map(|(it, _)| it.clone()).collect()
    }

    pub fn election_totals(&self) -> ElectionTotals {
        self.elections.lock().totals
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
        let mut membership = None;
        let mut pause = FIRST_PAUSE;
        let mut silence = timing.timeouts().silence();

        loop {
            // Read openraft's state, and update the addresses and the round trip from it.
            let (elected, vote) = {
                let metrics = metrics.borrow_watched();
                let current = &metrics.membership_config;
                if membership != Some(*current.log_id()) {
                    membership = Some(*current.log_id());
                    peers.set_members(current);
                }

                let round_trip = metrics
                    .current_leader
                    .and_then(|id| match id == self.node_id {
                        true => peers.majority_round_trip(id, current, silence),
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

            // Keep the timeout while a leader is missed, because a longer one would bring that leader back.
            let known = *self.known.borrow();
            if known.heard.is_some() || known.since != since {
                silence = timing.timeouts().silence();
            }

            // The elected leader counts as heard if its last sign of life is recent, and its leadership has not ended.
            let mut silent = None;
            let heard = elected.filter(|id| {
                let last = if *id == self.node_id {
                    quorum_age(self.node_id, &raft.metrics().borrow_watched())
                } else {
                    peers.led(*id).map(|at| at.elapsed())
                };
                silent = [last, since.map(|at| at.elapsed())]
                    .into_iter()
                    .flatten()
                    .min();

                let ended = self.elections.lock().has_ended(leader, peers.led(*id));
                !ended && silent.is_some_and(|silent| silent < silence)
            });

            // Update the history of elections.
            if heard.is_some() {
                let last = self.elections.lock().last;
                let former = last.filter(|last| last.leader != self.node_id);
                let former_heard = former.and_then(|former| peers.led(former.leader));
                self.elections
                    .lock()
                    .elected(leader, former_heard, Instant::now());
            } else {
                let gone = Instant::now().checked_sub(silent.unwrap_or_default());
                self.elections.lock().no_leader(gone);
            }

            // Wake the tasks that wait for a change of the leader.
            let now = Known {
                elected,
                since,
                heard,
            };
            self.known.send_if_modified(|known| {
                let changed = *known != now;
                *known = now;
                changed
            });

            pause = if elected == heard {
                silence / 4
            } else {
                (pause * 2).min(silence / 4)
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
    let mut voters = metrics.membership_config.voter_ids();
    // openraft does not count the leader's reply to itself.
    if voters.next() == Some(node_id) && voters.next().is_none() {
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

struct Elections {
    started: Instant,
    /// Evidence does not count if the leader is heard this long after it: a handover can fail, and
    /// somebody else can refuse a connection.
    grace: Duration,
    /// The latest elections, each with the leader before it.
    list: VecDeque<(Election, Option<LeaderTerm>)>,
    totals: ElectionTotals,
    last: Option<LeaderTerm>,
    /// Since when there is no leader.
    gone: Option<Instant>,
    evidence: Option<(LeaderTerm, ElectionCause, Instant)>,
}

impl Elections {
    fn new(started: Instant, grace: Duration) -> Self {
        Self {
            started,
            grace,
            list: VecDeque::new(),
            totals: ElectionTotals::default(),
            last: None,
            gone: None,
            evidence: None,
        }
    }

    fn evidence(&mut self, leader: LeaderTerm, cause: ElectionCause, now: Instant) {
        // A process that stops hands over first.
        let known = self.evidence.is_some_and(|(known, before, at)| {
            known == leader
                && now <= at + self.grace
                && (before == ElectionCause::HandedOver || cause == ElectionCause::ProcessEnded)
        });
        if !known {
            self.evidence = Some((leader, cause, now));
        }
        // Other members may have elected a new leader before this one had the evidence.
        if let Some((last, Some(from))) = self.list.back_mut()
            && *from == leader
            && last.cause == ElectionCause::Silence
        {
            last.cause = cause;
        }
    }

    /// Returns whether the process of a leader ended after the leader was last heard.
    fn has_ended(&self, leader: LeaderTerm, heard: Option<Instant>) -> bool {
        self.evidence.is_some_and(|(known, cause, at)| {
            (known, cause) == (leader, ElectionCause::ProcessEnded) && heard <= Some(at)
        })
    }

    fn no_leader(&mut self, since: Option<Instant>) {
        self.gone = self.gone.or(since);
    }

    /// Notes a leader. `heard` says when the one before it was last heard, if that was another
    /// member.
    fn elected(&mut self, leader: LeaderTerm, heard: Option<Instant>, now: Instant) {
        let gone = self.gone.take();
        let from = self.last.replace(leader);
        let last = self.list.back().map_or(0, |(last, _)| last.term);
        if from == Some(leader) || leader.term <= last {
            // The same leader has its majority again.
            self.totals.leaderless += now.saturating_duration_since(gone.unwrap_or(now));
            return;
        }
        let (cause, since) = match from {
            None => (ElectionCause::First, self.started),
            Some(from) => self.cause_of(from, heard.or(gone).unwrap_or(now), gone.unwrap_or(now)),
        };
        let at = SystemTime::now().duration_since(UNIX_EPOCH);
        let election = Election {
            term: leader.term,
            at_ms: u64::try_from(at.unwrap_or_default().as_millis()).unwrap_or(u64::MAX),
            from: from.map(|from| from.leader),
            to: leader.leader,
            leaderless: now.saturating_duration_since(since),
            cause,
        };
        tracing::debug!(?election, "there is a leader");
        match cause {
            ElectionCause::First => {}
            ElectionCause::HandedOver => self.totals.transfers += 1,
            ElectionCause::ProcessEnded | ElectionCause::Silence => self.totals.failures += 1,
        }
        self.totals.leaderless += election.leaderless;
        if self.list.len() == MAX_ELECTIONS {
            self.list.pop_front();
        }
        self.list.push_back((election, from));
    }

    /// Returns why `from` no longer leads, and since when there was no leader.
    fn cause_of(&self, from: LeaderTerm, led: Instant, gone: Instant) -> (ElectionCause, Instant) {
        match self.evidence {
            Some((leader, cause, at)) if leader == from && led <= at + self.grace => {
                let handed_over = cause == ElectionCause::HandedOver;
                (cause, if handed_over { gone } else { at })
            }
            _ => (ElectionCause::Silence, led),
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
