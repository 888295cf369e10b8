//! The consensus status of a member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use common::types::{
    Election, Lag, Latencies, Leader, Member, Problem, ProblemCode, Role, SnapshotTransfer,
};
use openraft::{ServerState, async_runtime::WatchReceiver};

use super::term_proof::is_majority;
use crate::{
    process::disk::Level,
    raft::{
        Consensus,
        membership::quorum,
        peer::{
            date::Date,
            leadership::{ElectionTotals, quorum_age},
        },
        types::{AppliedMembers, LogId},
    },
    state_machine,
};

/// The state of consensus on this member.
#[derive(Clone, Debug)]
pub struct View {
    pub role: Role,
    pub term: u64,
    pub leader: Option<u64>,
    /// The index of the last log entry.
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// The last index in the latest snapshot.
    pub snapshot: u64,
    /// The last index removed from the log.
    pub purged: u64,
    /// For a leader, the time since a majority replied.
    pub since_quorum: Option<Duration>,
}

impl Consensus {
    /// Returns the leader that this member hears, itself included.
    pub fn leader(&self) -> Option<Leader> {
        let id = self.leadership.leader()?;
        let membership = self.server_state().membership_config;
        Some(membership.get_node(&id)?.to_leader(id))
    }

    /// Returns the members, including those of a change in progress. The voters are those before
    /// that change: until it is complete, the cluster needs a majority of them.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.server_state();
        let (committed, latest) = (
            &metrics.committed_membership_config,
            &metrics.membership_config,
        );
        let configs = committed.membership().get_joint_config();
        let configs = match configs.first() {
            Some(voters) if !voters.is_empty() => configs,
            _ => latest.membership().get_joint_config(),
        };
        let voters = configs.first();
        let all: BTreeMap<_, _> = committed.nodes().chain(latest.nodes()).collect();
        let members = all.into_iter().map(|(id, info)| {
            let voter = voters.is_some_and(|voters| voters.contains(id));
            info.to_member(*id, voter)
        });
        members.collect()
    }

    pub fn view(&self) -> View {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index());
        View {
            role: match metrics.state {
                ServerState::Leader => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                _ => Role::Follower,
            },
            term: metrics.current_term,
            // Another task tracks the leader, and may still have that of the previous term.
            leader: self
                .leadership
                .leader()
                .filter(|id| metrics.current_leader == Some(*id)),
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: index(metrics.cluster_committed),
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            since_quorum: quorum_age(self.id.node, &metrics),
        }
    }

    /// Returns the time since a majority replied to this member.
    pub(crate) fn since_quorum(&self) -> Option<Duration> {
        quorum_age(self.id.node, &self.raft.metrics().borrow_watched())
    }

    /// Returns the time since this member last heard from a leader, or for a leader, since a
    /// majority replied.
    pub fn since_leader(&self) -> Option<Duration> {
        if self.leads() {
            self.since_quorum()
        } else {
            self.peers.since_leader()
        }
    }

    /// Returns the time since the state had everything that was committed, if it ever had. See
    /// [`freshness`](super::freshness).
    pub fn state_age(&self) -> Option<Duration> {
        // A new leader may still apply what its predecessor has committed.
        let has_taken_over = || {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_applied.map(|id| id.committed_leader_id().term)
                == Some(metrics.current_term)
        };
        match self.leads() && has_taken_over() {
            true => self.since_quorum(),
            false => self.freshness.age(self.applied(), Instant::now()),
        }
    }

    /// Returns whether this member has long known of an entry that it has not applied or stored.
    pub fn is_behind(&self) -> bool {
        // A follower whose disk hangs still applies entries, but only each time that the leader reconnects.
        self.freshness.behind(self.applied(), Instant::now()) > Some(self.timeouts().commit())
            || (self.disk_hangs() && !self.leads())
    }

    /// Returns whether several heartbeats are overdue. This is known long before an election.
    pub fn misses_heartbeats(&self) -> bool {
        let Some(age) = self.since_leader() else {
            return true;
        };
        let limit = 3 * self.settings.heartbeat;
        if !self.leads() {
            // The leader sends a heartbeat only after the reply to the previous one.
            return age > limit && age > limit + self.timeouts().round_trip();
        }
        if age <= limit || self.has_lost_quorum() {
            return age > limit;
        }
        // A leader counts from when it sent the request, so on a slow link even a new reply exceeds the limit. The next
        // heartbeat leaves after that reply, and is overdue only after another round trip.
        let is_in_time = |since_reply: Duration| {
            let round_trip = age.saturating_sub(since_reply);
            since_reply <= round_trip + limit
        };
        let membership = self.server_state().membership_config;
        let mut heard = Vec::from_iter(membership.voter_ids());
        heard.retain(|&id| self.peers.since_reply(id).is_some_and(is_in_time));
        heard.push(self.id.node);
        !is_majority(&membership, &heard)
    }

    /// Returns how far the other members lag behind, ordered by id; empty unless this member leads.
    pub fn lags(&self) -> Vec<Lag> {
        if !self.leads() {
            return Vec::new();
        }
        let term = self.view().term;
        let members = self.effective_members();
        let others = members.keys().filter(|id| **id != self.id.node);
        others
            .map(|&id| {
                let matched = self.peers.matched(id, term).map(|last| last.index());
                Lag {
                    id,
                    matched,
                    behind: self.samples.age_after(matched.unwrap_or(0)),
                    last_contact: self.peers.since_reply(id),
                }
            })
            .collect()
    }

    /// Returns the members that can acknowledge an entry of this leader in time, and whose disks are
    /// no fuller than `fullest`.
    pub(crate) fn acknowledging(&self, fullest: Level) -> BTreeSet<u64> {
        let lags = self.lags().into_iter();
        let others = lags.filter(|lag| self.timeouts().keeps_up(lag));
        let others = others.map(|lag| (lag.id, self.peers.disk(lag.id)));
        let own =
            (self.log.waiting() <= Lag::MAX_BEHIND).then(|| (self.id.node, self.space.level()));
        let all = others.chain(own).filter(|(_, level)| *level <= fullest);
        all.map(|(id, _)| id).collect()
    }

    /// Returns how many more voters can fail before this leader accepts no writes.
    pub fn failures_tolerated(&self) -> usize {
        let able = self.acknowledging(Level::Low);
        let mut voters = self.members();
        voters.retain(|member| member.voter);
        let able = &able & &voters.iter().map(|it| it.id).collect();
        // The members that remain may be unable to elect a leader.
        match self.has_broken_link(&able) {
            true => 0,
            false => able.len().saturating_sub(quorum(voters.len())),
        }
    }

    /// Returns the snapshots in transfer.
    pub fn transfers(&self) -> Vec<SnapshotTransfer> {
        self.peers.transfers()
    }

    /// Returns the latest elections that this member noticed, oldest first.
    pub fn elections(&self) -> Vec<Election> {
        self.leadership.latest_elections()
    }

    /// Returns how long each batch of log entries took to apply.
    pub fn apply_durations(&self) -> Latencies {
        self.progress.apply_durations.load()
    }

    /// Returns the memory of the writes that wait for replication, in bytes.
    pub fn waiting_bytes(&self) -> usize {
        self.batcher.waiting_bytes()
    }

    /// Returns the leader changes since the start of this member.
    pub fn election_totals(&self) -> ElectionTotals {
        self.leadership.election_totals()
    }

    /// Returns the problems of all parts of consensus.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = self.space.problems();
        problems.extend(self.file_problem());
        problems.extend(self.lost_logs());
        problems.extend(self.catch_up_problems());
        problems.extend(self.refusal_problem());
        problems.extend(self.date.problem());
        problems.extend(self.upgrade_problem());
        problems.extend(self.stranger_problem());
        problems.extend(self.comparison_problems());
        problems.extend(self.authority_problem());
        problems
    }

    /// Reports the followers that no longer have entries which they have acknowledged.
    fn lost_logs(&self) -> impl Iterator<Item = Problem> {
        let term = self.view().term;
        let mut members = self.members();
        members.retain(|member| self.leads() && self.peers.has_lost_log(member.id, term));
        members.into_iter().map(move |member| {
            let last = self.peers.matched(member.id, term);
            let message = format!(
                "{} has lost acknowledged log entries, up to index {}",
                member.name,
                last.map_or(0, |last| last.index())
            );
            Problem::new(ProblemCode::LogLost, message)
        })
    }

    /// Waits until the state contains an index. Returns whether it does.
    pub async fn wait_for_applied(&self, index: u64, until: Instant) -> bool {
        let mut applied = self.progress.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        let waited = tokio::time::timeout_at(until.into(), reached).await;
        matches!(waited, Ok(Ok(_)))
    }

    /// Waits until the leader differs from `before`, or until the timeout.
    pub async fn leader_changed(&self, before: Option<u64>, timeout: Duration) {
        // A node that joins can hear a leader before it knows that member. Its caller sees no leader, and would spin.
        let heard = self.leadership.leader();
        let before = before.or_else(|| heard.filter(|_| self.leader().is_none()));
        let _ = tokio::time::timeout(timeout, self.leadership.changed(before)).await;
    }

    /// Waits for another membership.
    pub async fn membership_changed(&self) {
        let mut metrics = self.server_metrics.clone();
        let before = *metrics.borrow_watched().membership_config.log_id();
        while metrics.changed().await.is_ok() {
            if *metrics.borrow_watched().membership_config.log_id() != before {
                return;
            }
        }
        // Consensus has stopped.
        std::future::pending().await
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// Returns the highest index that reads are certain to show.
    pub fn applied(&self) -> u64 {
        *self.progress.applied.borrow()
    }

    /// Returns the cluster's clock in milliseconds.
    pub fn clock(&self) -> u64 {
        self.clock.now()
    }

    /// Returns the date of the cluster.
    pub fn date(&self) -> &Date {
        &self.date
    }

    /// Returns whether the date has jumped after the last log entry.
    pub fn has_new_jump(&self) -> bool {
        let (clock, date) = (&self.clock, &self.date);
        date.has_jumped() && clock.due_jump(clock.now(), date.millis()).is_some()
    }

    /// Returns the time until the leader must write a tick of the clock, if something has a deadline or the date has
    /// jumped.
    pub fn until_tick(&self) -> Option<Duration> {
        if self.has_new_jump() {
            return Some(Duration::ZERO);
        }
        // If the state cannot be read, the member stops when it applies the next entry.
        let left = self.clock.until_tick().ok()??;
        let is_due =
            state_machine::is_date_outdated(&*self.engine, self.clock(), self.date.millis());
        Some(if is_due.ok()? { Duration::ZERO } else { left })
    }

    /// Returns the bytes of the state on disk.
    pub fn state_bytes(&self) -> u64 {
        self.progress.snapshot_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn applied_members(&self) -> AppliedMembers {
        self.progress.members.lock().clone()
    }
}
