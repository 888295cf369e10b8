//! Elects a new leader at once when the leader's process has died, instead of after the election
//! timeout.
//!
//! # The proof
//!
//! Every member keeps an idle connection to its leader ([`Channel::Watch`]). The kernel closes it
//! when the process ends. Then the member connects again, and only two results prove that the
//! process is gone: the connection is refused, or another process answers. A timeout or a broken
//! connection proves nothing, so a suspended process, a dead machine and a network partition still
//! take the election timeout.
//!
//! # The election
//!
//! With that proof, a member drops the leader's lease (its promise not to vote for anybody else
//! while that leader is heard) and runs for leader, pre-vote first. Members without proof refuse, so a mistake
//! changes nothing, not even the term. Safety depends on votes, terms and logs as always, and reads
//! use the read index and not the lease.
//!
//! The survivors run in the order of their ids, one election apart, so that they do not split the
//! votes. A member does not wait for one with a shorter log, which cannot win. Nor does it wait for one that is
//! much farther away than its own majority, so a near member wins. If the pre-votes of two members with equal logs cross
//! anyway, the one with the lower id refuses once.
//!
//! For example, member 2 of {1, 2, 3, 4, 5} dies. Member 1 runs at once, 3 after one [`TURN`], and 4 after two. If 1 asks
//! for votes with a shorter log than theirs, each of them moves up by one turn.
//!
//! A slow survivor may still raise the term just after the election. That deposes the winner, which alone has the entry of
//! its term, so nobody else can win. The winner therefore stays ready to run again until it has committed that entry.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use common::protocol::term_number;
use futures::StreamExt;
use openraft::{async_runtime::WatchReceiver, raft::TransferLeaderRequest};
use tokio::{sync::watch, time::Instant};

use super::{consensus::Consensus, keyring::Keyring};
use crate::{
    peer::{
        leadership::LeaderTerm,
        protocol::{self, Channel, ControlConnection, Expected, Reply, Request},
    },
    timing::{Timeouts, distance},
    types::{LogId, StoredMembership, Vote},
};

/// The least time between the turns of two survivors: more than an election takes in a fast cluster.
const TURN: Duration = Duration::from_millis(15);

/// The first pause between two attempts to be elected. An attempt is repeated, because other members may get their proof
/// later.
const FIRST_PAUSE: Duration = Duration::from_millis(3);

/// The longest such pause.
const MAX_PAUSE: Duration = Duration::from_millis(40);

/// How long another member's election is left alone in a fast cluster.
const ELECTION: Duration = Duration::from_millis(100);

/// The pause after a call that proves nothing.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The pause after a connection that broke at once: the kernel may still accept connections for a
/// process that is ending.
const ENDING_PAUSE: Duration = Duration::from_millis(1);

/// How many calls in a row get that short pause.
const ENDING_CALLS: u32 = 20;

/// How long to wait for proof after another member has won the election. A leader that was
/// suspended and replaced may be killed later.
const LATE_PROOF: Duration = Duration::from_millis(100);

/// Replaces a leader whose process has died.
pub(crate) struct Failover {
    consensus: Arc<Consensus>,
    keyring: Arc<Keyring>,
    /// The last log ids of the members that asked for votes.
    vote_requests: watch::Sender<BTreeMap<u64, Option<LogId>>>,
}

impl Failover {
    pub(crate) fn new(consensus: &Arc<Consensus>, keyring: &Arc<Keyring>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            vote_requests: watch::Sender::default(),
        })
    }

    /// Notes that another member runs for leader, with a log that ends at `last`.
    pub(crate) fn note_vote_request(&self, from: u64, last: Option<LogId>) {
        self.vote_requests.send_modify(|all| {
            all.insert(from, last);
        });
    }

    /// Watches the leader's process, and runs for leader when it has died. Ends with consensus.
    pub(crate) async fn watch_leader_process(self: Arc<Self>) {
        let mut metrics = self.consensus.server_metrics().clone();
        loop {
            // Wait until this member follows another one. The metrics name a leader at once, but its vote only after the sync.
            let (leader, vote) = {
                let metrics = metrics.borrow_watched();
                (metrics.current_leader, metrics.vote)
            };
            let followed =
                leader.filter(|leader| *leader != self.consensus.node_id() && vote.is_committed());
            let Some(leader) = followed else {
                if metrics.changed().await.is_err() {
                    return;
                }
                continue;
            };

            // Watch that leader until its process dies, or until the vote changes.
            let mut changes = self.consensus.server_metrics().clone();
            let vote_changed = async {
                while changes.changed().await.is_ok() {
                    if changes.borrow_watched().vote != vote {
                        return true;
                    }
                }
                false
            };
            let failover = Arc::clone(&self);
            let mut death = Box::pin(async move { failover.process_death(leader).await });
            let proof = tokio::select! {
                changed = vote_changed => {
                    let has_consensus_stopped = !changed;
                    if has_consensus_stopped {
                        return;
                    }

                    // Another member may have had its proof first. Watch a little longer, so that the history of
                    // elections names the right cause.
                    let leadership = self.consensus.leadership().clone();
                    common::task::spawn(async move {
                        if tokio::time::timeout(LATE_PROOF, death).await.is_ok() {
                            leadership.process_ended(LeaderTerm::from(&vote));
                        }
                    });
                    continue;
                }
                proof = &mut death => proof,
            };

            self.consensus
                .leadership()
                .process_ended(LeaderTerm::from(&vote));
            let term = term_number(vote.leader_id().term.0);
            tracing::warn!(leader, proof, term, "the leader's process is gone");
            self.run_for_leader(leader, &vote).await;
        }
    }

    /// Waits until the process of a member is certainly gone. Returns the proof.
    async fn process_death(&self, leader: u64) -> &'static str {
        // Identifies the process that has answered. Before its first answer, a failure proves nothing: the address may
        // be wrong.
        let mut known_boot = None;
        let mut broken_calls = 0;

        loop {
            let pause = match self.call_leader(leader).await {
                Ok((Reply::Welcome { boot, .. }, mut connection)) => {
                    match known_boot.replace(boot) {
                        None => tracing::info!(leader, "connected to the leader"),
                        Some(known) if known != boot => return "another process answers",
                        Some(_) => {}
                    }
                    broken_calls = 0;

                    // Wait until the connection closes, and then call again at once.
                    while let Some(Ok(_)) = connection.next().await {}
                    Duration::ZERO
                }
                // A process that has taken part never returns to this state, so this is another one.
                Ok((Reply::NotReady, _)) if known_boot.is_some() => return "a new process answers",
                Err(error) if known_boot.is_some() => match error.kind() {
                    io::ErrorKind::ConnectionRefused => return "connection refused",
                    io::ErrorKind::ConnectionReset
                    | io::ErrorKind::UnexpectedEof
                    | io::ErrorKind::BrokenPipe
                        if broken_calls < ENDING_CALLS =>
                    {
                        broken_calls += 1;
                        ENDING_PAUSE
                    }
                    _ => RETRY_PAUSE,
                },
                Ok(_) | Err(_) => RETRY_PAUSE,
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits for the address of a member. A new follower knows its leader before it has the membership.
    async fn wait_for_address(&self, id: u64) -> io::Result<String> {
        let mut metrics = self.consensus.server_metrics().clone();
        loop {
            let membership = metrics.borrow_watched().membership_config.clone();

            // The table of peers may lag, because another task updates it. So fall back on the membership.
            let listed = || Some(membership.get_node(&id)?.peer_address.clone());
            if let Some(address) = self.consensus.peers().address(id).or_else(listed) {
                return Ok(address);
            }
            metrics.changed().await.map_err(io::Error::other)?;
        }
    }

    /// Opens the idle connection to the leader.
    async fn call_leader(&self, leader: u64) -> io::Result<(Reply, ControlConnection)> {
        let address = self.wait_for_address(leader).await?;
        let request = Request::Open {
            from: self.consensus.id(),
            to: leader,
            channel: Channel::Watch,
        };
        let expected = self
            .keyring
            .key_of(leader)
            .map_or(Expected::Certified, Expected::Key);

        let call = protocol::call(
            self.consensus.keys(),
            &address,
            expected,
            request,
            Timeouts::CALL,
        );
        let (connection, reply) = call.await?;
        Ok((reply, protocol::open(connection)))
    }

    /// Returns the voters that are much farther from this member than its majority is. They would be slower leaders.
    fn distant_survivors(&self, membership: &StoredMembership, dead: u64) -> Vec<u64> {
        let survivors = membership.voter_ids().filter(|id| *id != dead);
        let mut trips = self.consensus.timing().round_trips(survivors);
        let Some(to_majority) = distance::to_majority(&trips, membership.voter_ids().count())
        else {
            return Vec::new();
        };

        trips.retain(|_, trip| distance::is_much_longer(*trip, to_majority));
        trips.into_keys().collect()
    }

    /// Counts the survivors that run before this member. They have lower ids, can win, and are not `distant`.
    fn survivors_ahead(
        &self,
        membership: &StoredMembership,
        dead: u64,
        distant: &[u64],
        can_win: impl Fn(u64) -> bool,
    ) -> u32 {
        let ahead = membership
            .voter_ids()
            .filter(|id| *id < self.consensus.node_id() && *id != dead && can_win(*id))
            .filter(|id| !distant.contains(id));
        u32::try_from(ahead.count()).unwrap_or(u32::MAX)
    }

    /// Runs for leader until there is a settled one, or until the election timeout takes over. `dead_vote` is the vote
    /// with which the member `dead` has led.
    async fn run_for_leader(&self, dead: u64, dead_vote: &Vote) {
        let own_id = self.consensus.node_id();
        let raft = self.consensus.raft();
        debug_assert_ne!(dead, own_id, "a member must not watch its own process");
        self.consensus.timing().expect_election();

        // openraft has no call that drops a lease. But a handover does just that on all members except the successor. So
        // pretend that the dead leader hands over to itself.
        let drop_lease = TransferLeaderRequest::new(*dead_vote, dead, None);
        if raft.handle_transfer_leader(drop_lease).await.is_err() {
            return;
        }

        // Forget the requests of earlier elections, because the logs have grown since.
        self.vote_requests.send_modify(BTreeMap::clear);

        let began = Instant::now();
        let mut metrics = self.consensus.server_metrics().clone();
        let mut requests = self.vote_requests.subscribe();
        let mut seen_vote = *dead_vote;
        let mut first_turn = began;
        let mut pause = FIRST_PAUSE;

        while began.elapsed() < self.consensus.timeouts().reply() {
            // Stop if there is nothing left to do.
            let timeouts = self.consensus.timeouts();
            let (vote, membership) = {
                let metrics = metrics.borrow_watched();
                (metrics.vote, metrics.membership_config.clone())
            };
            let (own_last, committed) = {
                let data = raft.data_metrics();
                let data = data.borrow_watched();
                (data.last_log, data.local_committed)
            };
            if is_settled(own_id, dead_vote, &vote, committed) {
                return;
            }

            // Do not disturb a vote that is being synced, which the metrics do not show yet. Do not run again after a
            // victory either, but stay ready until the first entry is committed.
            let is_voting = self.consensus.log().vote() != Some(vote);
            let has_won = vote != *dead_vote && vote.is_committed();
            if is_voting || has_won {
                tokio::time::sleep(FIRST_PAUSE).await;
                continue;
            }

            // Find this member's turn.
            let distant = self.distant_survivors(&membership, dead);
            let own_turn = {
                // A member can win unless its request has shown a shorter log.
                let requests = requests.borrow_and_update();
                let can_win = |id: u64| requests.get(&id).is_none_or(|last| *last >= own_last);

                // A new vote means that an election runs. If its candidate can win, the turns begin after it.
                if vote != seen_vote {
                    seen_vote = vote;
                    if can_win(vote.leader_id().voted_for) {
                        first_turn = Instant::now() + ELECTION + timeouts.allowance();
                    }
                }

                let ahead = self.survivors_ahead(&membership, dead, &distant, can_win);
                first_turn + TURN.max(timeouts.allowance()) * ahead
            };

            // Run if the turn has come. openraft ignores that on a member without a vote.
            let wake_at = if Instant::now() < own_turn {
                own_turn
            } else {
                tracing::debug!(
                    term = term_number(vote.leader_id().term.0),
                    "running for leader"
                );
                let pre_vote = true;
                if raft.trigger().elect(pre_vote).await.is_err() {
                    return;
                }

                // Another attempt discards the pre-votes that this one has collected. So allow more than a round trip.
                let next_attempt = Instant::now() + pause.max(timeouts.round_trip() * 5 / 4);
                pause = (pause * 3 / 2).min(MAX_PAUSE);
                next_attempt
            };

            // Sleep, but wake up for news. The request of another member may move the turn up.
            tokio::select! {
                () = tokio::time::sleep_until(wake_at) => {}
                changed = metrics.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                _ = requests.changed(), if Instant::now() < own_turn => {}
            }
        }
    }
}

/// Returns whether a member has nothing left to do about the dead leader of `old`: it follows another leader, or a later
/// one has committed an entry.
fn is_settled(own_id: u64, old: &Vote, now: &Vote, committed: Option<LogId>) -> bool {
    let follows_another = now != old && now.is_committed() && now.leader_id().voted_for != own_id;
    let has_later_commit =
        committed.is_some_and(|id| id.committed_leader_id().term.0 > old.leader_id().term.0);
    follows_another || has_later_commit
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn the_winner_runs_until_it_has_committed_an_entry() {
        let old = Vote::new_committed(2.into(), 3);
        let won = Vote::new_committed(3.into(), 1);
        let deposed = Vote::new(4.into(), 2);
        let before = Some(log_id(2, 7));
        let after = Some(log_id(3, 8));
        for now in [old, won, deposed] {
            assert!(!is_settled(1, &old, &now, before), "{now}");
        }
        // A later candidate may be the target of a transfer.
        for now in [won, deposed] {
            assert!(is_settled(1, &old, &now, after), "{now}");
        }
        assert!(is_settled(2, &old, &won, before));
    }
}
