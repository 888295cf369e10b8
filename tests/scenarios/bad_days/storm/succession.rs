//! Changes the leader of a sound cluster in fair weather. No election timeout may pass, and a near member must lead.

use std::time::Duration;

use common::types::{Role, TransferLeaderRequest};
use rand::{RngExt, seq::IteratorRandom};
use tokio::time::{Instant, sleep};

use super::{Promise, Storm, plan::one_of};
use crate::harness::{faults::list::Fault, simulation::tell};

/// A new leader takes this long, besides some syncs and round trips. An election timeout takes about a second.
const CHANGE_TIME: Duration = Duration::from_millis(150);
const SYNCS: u32 = 6;
const ROUND_TRIPS: u32 = 10;

/// The time between two looks for a new leader.
const GLANCE: Duration = Duration::from_millis(10);

/// The followers are connected to a new leader within this time.
const CONNECTED_WITHIN: Duration = Duration::from_secs(1);

/// The members have measured a new distance and acted on it within this time.
const MOVED_WITHIN: Duration = Duration::from_secs(25);

/// A leader hands over only after a gain has lasted this long.
const LASTING: Duration = Duration::from_secs(4);

impl Storm {
    pub(super) async fn change_the_leader(&mut self) {
        self.apply_at_once();
        self.pass(CONNECTED_WITHIN).await;
        let Some((term, leader)) = self.leader().await else {
            return;
        };

        let is_chosen = self.rng.random_ratio(1, 3);
        match is_chosen {
            true => self.choose_a_leader().await,
            false => self.end_the_leader(term, leader).await,
        }

        self.end(|_| true).await;
        self.await_sound().await;
        if !self.has_failed && self.rng.random_ratio(1, 3) {
            self.move_the_leader_away(is_chosen).await;
        }
    }

    /// Hands the leadership to any member, even the leader. The reply must name it, and it must lead by then.
    async fn choose_a_leader(&mut self) {
        let member = self.rng.random_range(0..self.plan.members);
        let to = self.cluster.status(member).await.map(|status| status.id);
        tell(format_args!("the operator chooses n{}", member + 1));

        let request = TransferLeaderRequest { to };
        let reply = self.client().transfer_leader(request).await;
        let leader = self.leader().await.map(|(_, leader)| leader);
        if reply.as_ref().ok().map(|it| it.id) != to || leader != Some(member) {
            let what = format!("a handover to {to:?} returns {reply:?}");
            self.violated(Promise::Succession, None, what);
        }
    }

    /// Kills or stops the leader. A follower may lack its last writes, and its process may return at once.
    async fn end_the_leader(&mut self, term: u64, leader: usize) {
        if self.rng.random_ratio(1, 3) {
            let followers = (0..self.plan.members).filter(|it| *it != leader);
            let laggard = followers.choose(&mut self.rng).expect("a follower");
            self.begin(laggard, Fault::Deaf).await;
            let _ = self.client().namespace("default").put("probe", "").await;
        }

        let began = Instant::now();
        match one_of(
            &mut self.rng,
            &[Fault::Killed, Fault::Killed, Fault::Stopped],
        ) {
            Fault::Stopped => {
                self.end(|_| true).await;
                tell(format_args!("n{} stops", leader + 1));
                self.cluster.member(leader).terminate();
                self.await_successor(term, began).await;
                self.cluster.member(leader).exited().await;
            }
            fault => {
                self.begin(leader, fault).await;
                let restarts = self.rng.random_ratio(1, 3);
                self.end(|it| restarts || it.member != leader).await;
                self.await_successor(term, began).await;
            }
        }
    }

    /// Waits for the leader of a later term.
    async fn await_successor(&mut self, term: u64, began: Instant) {
        let limit =
            CHANGE_TIME + SYNCS * self.weather.sync_time + ROUND_TRIPS * self.weather.round_trip;

        while began.elapsed() <= limit {
            let mut statuses = self.statuses().await.into_iter().flatten();
            if statuses.any(|it| it.role == Role::Leader && it.term > term) {
                return tell(format_args!(
                    "another one leads after {:?}",
                    began.elapsed()
                ));
            }
            sleep(GLANCE).await;
        }

        let what = format!("no member takes over within {limit:?}");
        self.violated(Promise::Succession, None, what);
    }

    /// Delays the links of the leader. It must hand over once, unless an operator has chosen it.
    async fn move_the_leader_away(&mut self, is_chosen: bool) {
        let Some(before @ (term, leader)) = self.leader().await else {
            return;
        };
        let degree = self.rng.random_range(2..=4);
        self.begin_to_a_degree(leader, Fault::Delayed, degree).await;

        self.pass(LASTING).await;
        let early = self.leader().await;
        self.pass(MOVED_WITHIN).await;
        let late = self.leader().await;

        let is_right = match is_chosen {
            true => late == Some(before),
            false => late.is_some_and(|(now, near)| now == term + 1 && near != leader),
        };
        if early != Some(before) || !is_right {
            let what = format!("term and leader go from {before:?} to {early:?} and {late:?}");
            self.violated(Promise::Succession, None, what);
        }
        self.end(|_| true).await;

        // A member that still counts as distant could split the votes of the next failover.
        self.pass(2 * LASTING).await;
    }
}
