//! The table of the other members: one record each, with everything this member knows about them.
//!
//! The network code and the membership update it. Status, elections, membership changes and disk
//! space checks read it.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use common::types::{SnapshotTransfer, TransferDirection};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use raftnoded_base::process::{connections::LogLimit, disk::Level, overlap::RoundTrip};

use super::catch_up::{CatchUp, Obstacle};
use crate::{
    space::capacity::Capacity,
    storage::machine::RaftHandle,
    types::{LogId, StoredMembership},
};

/// The interval between two samples of the log's end.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);

const MAX_SAMPLES: usize = 1024;

/// The table. Clones share it.
#[derive(Clone, Default)]
pub struct Peers(Arc<Mutex<BTreeMap<u64, Peer>>>);

#[derive(Default)]
struct Peer {
    /// The peer address in the membership.
    address: Option<String>,
    /// Where the member was found, if that differs from the membership. Only a leader can change
    /// the membership, and members that have moved must find each other to elect one.
    found_at: Option<String>,
    /// When it last sent something as the leader.
    led: Option<Instant>,
    /// When it last replied to this member as the leader.
    replied: Option<Instant>,
    /// The last entry that it has acknowledged to this member as the leader of `term`.
    matched: Option<LogId>,
    term: u64,
    /// Whether it lacks an entry that it has acknowledged.
    lost_log: bool,
    disk: Level,
    /// Whether its disk has been full, but not exhausted, since it last had space.
    was_full: bool,
    transfer: Option<SnapshotTransfer>,
    catch_up: CatchUp,
    unreachable: bool,
    /// The last log id in the vote request that it has yet to answer.
    vote_request: Weak<Option<LogId>>,
    /// The last term in which its pre-vote has crossed such a request.
    crossed_in: u64,
    round_trip: RoundTrip,
    checks: Checks,
    capacity: Option<Capacity>,
    rejections: LogLimit,
    /// Whether the node at its address may not know this member.
    needs_introduction: bool,
}

/// A follower lacks an entry that it has acknowledged.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LostLog {
    pub acknowledged: LogId,
    /// Whether this was unknown until now.
    pub new: bool,
}

impl Peers {
    fn update<T>(&self, id: u64, update: impl FnOnce(&mut Peer) -> T) -> T {
        update(self.0.lock().entry(id).or_default())
    }

    fn read<T: Default>(&self, id: u64, read: impl FnOnce(&Peer) -> T) -> T {
        self.0.lock().get(&id).map(read).unwrap_or_default()
    }

    /// Takes over the addresses of a membership. A new address replaces one that was found.
    pub(crate) fn set_members(&self, membership: &StoredMembership) {
        let mut peers = self.0.lock();
        peers.retain(|id, _| membership.get_node(id).is_some());
        for (id, info) in membership.nodes() {
            let peer = peers.entry(*id).or_default();
            if peer.address.as_ref() != Some(&info.peer_address) {
                peer.address = Some(info.peer_address.clone());
                peer.found_at = None;
            }
        }
    }

    pub fn address(&self, id: u64) -> Option<String> {
        self.read(id, |peer| {
            peer.found_at.clone().or_else(|| peer.address.clone())
        })
    }

    /// Notes an address at which a member has identified itself.
    pub fn found(&self, id: u64, address: &str) {
        if self.address(id).as_deref() != Some(address) {
            tracing::info!(peer = id, address, "member found at another address");
            self.update(id, |peer| peer.found_at = Some(address.to_owned()));
        }
    }

    /// Notes a message from the leader.
    pub(crate) fn heard_leader(&self, id: u64) {
        self.update(id, |peer| peer.led = Some(Instant::now()));
    }

    /// Returns when a member last sent something as the leader.
    pub fn led(&self, id: u64) -> Option<Instant> {
        self.read(id, |peer| peer.led)
    }

    /// Returns the time since the last message from any leader.
    pub fn since_leader(&self) -> Option<Duration> {
        let last = self.0.lock().values().filter_map(|peer| peer.led).max();
        last.map(|at| at.elapsed())
    }

    /// Notes the results of the checks of the link to a member.
    pub(crate) fn set_checks(&self, id: u64, checks: Checks) {
        self.update(id, |peer| peer.checks = checks);
    }

    pub(crate) fn checks(&self, id: u64) -> Checks {
        self.read(id, |peer| peer.checks.clone())
    }

    pub(crate) fn set_capacity(&self, id: u64, capacity: Option<Capacity>) {
        self.update(id, |peer| peer.capacity = capacity);
    }

    /// Returns the capacity that a member has last reported.
    pub(crate) fn capacity(&self, id: u64) -> Option<Capacity> {
        self.read(id, |peer| peer.capacity.clone())
    }

    /// Returns whether that report is from the latest check.
    pub(crate) fn is_measured(&self, id: u64) -> bool {
        self.read(id, |peer| peer.checks.failures == 0)
    }

    /// Notes a reply to this member as the leader.
    pub fn replied(&self, id: u64, disk: Level) {
        self.update(id, |peer| {
            peer.replied = Some(Instant::now());
            peer.disk = disk;
            peer.was_full = disk == Level::Full || (disk == Level::Exhausted && peer.was_full);
        });
    }

    /// Marks a vote request as unanswered until the guard is dropped. `last` is the end of this member's log.
    #[must_use]
    pub(super) fn start_vote_request(&self, id: u64, last: Option<LogId>) -> impl Sized + use<> {
        let request = Arc::new(last);
        self.update(id, |peer| peer.vote_request = Arc::downgrade(&request));
        request
    }

    /// Returns whether a member has yet to answer a vote request.
    pub(super) fn owes_vote(&self, id: u64) -> bool {
        self.read(id, |peer| peer.vote_request.strong_count() > 0)
    }

    /// Notes the pre-vote of a member. Returns whether it crosses a request of this member with an equal log.
    ///
    /// That counts only once per term, because this member may be unable to win.
    pub(crate) fn pre_vote_crosses(&self, id: u64, term: u64, last: Option<LogId>) -> bool {
        self.update(id, |peer| {
            peer.vote_request.upgrade().is_some_and(|own| *own == last)
                && std::mem::replace(&mut peer.crossed_in, term) != term
        })
    }

    /// Notes that a member has answered a request.
    pub(crate) fn answered(&self, id: u64, sent: Instant) {
        self.update(id, |peer| peer.round_trip.record(sent, Instant::now()));
    }

    pub(crate) fn round_trip(&self, id: u64) -> Option<Duration> {
        self.read(id, |peer| peer.round_trip.get())
    }

    /// Returns the round trip from the leader to the nearest majority of the voters that are not `silent`.
    pub(crate) fn majority_round_trip(
        &self,
        leader: u64,
        membership: &StoredMembership,
        silent: Duration,
    ) -> Option<Duration> {
        let trips = membership.voter_ids().filter_map(|id| match id == leader {
            true => Some(Duration::ZERO),
            false => self
                .since_reply(id)
                .filter(|it| *it < silent)
                .and(self.round_trip(id)),
        });
        let mut trips = Vec::from_iter(trips);
        trips.sort_unstable();
        trips.get(membership.voter_ids().count() / 2).copied()
    }

    /// Returns the time since a member last replied to this one as the leader.
    pub(crate) fn since_reply(&self, id: u64) -> Option<Duration> {
        self.read(id, |peer| peer.replied.map(|at| at.elapsed()))
    }

    /// Returns how full a member's disk was when it last replied.
    pub fn disk(&self, id: u64) -> Level {
        self.read(id, |peer| peer.disk)
    }

    /// Returns whether a member's disk is full, and has at times kept a part of its reserve. A compaction that finds no
    /// room exhausts such a disk for a moment.
    pub fn is_full_with_reserve(&self, id: u64) -> bool {
        self.read(id, |peer| peer.was_full)
    }

    /// Notes that a follower has every entry up to `last` on disk. Returns whether it is [cut](CatchUp::cut).
    pub fn acknowledged(&self, id: u64, term: u64, last: LogId) -> bool {
        self.update(id, |peer| {
            // Acknowledgements of an earlier term no longer count, because another leader may have replaced those entries.
            if term > peer.term {
                peer.term = term;
                peer.matched = None;
                peer.lost_log = false;
            }

            // Replies on two connections may overtake each other, so only move forward.
            if term == peer.term && peer.matched <= Some(last) {
                peer.matched = Some(last);
                // If the log was lost, it has been restored.
                peer.lost_log = false;
            }

            peer.catch_up.is_cut(Some(last.index()))
        })
    }

    /// Checks a follower's reply that it lacks an entry.
    ///
    /// A follower must keep what it has acknowledged, at least until there is another leader. One
    /// that does not was tampered with, or its disk lied about a sync. It must not catch up as if
    /// nothing had happened: it may vote for a leader that lacks committed entries. openraft does
    /// not check this in release builds.
    pub fn lacks(&self, id: u64, term: u64, entry: LogId) -> Option<LostLog> {
        self.update(id, |peer| {
            let matched = peer.matched.filter(|_| term == peer.term);
            let acknowledged = matched.filter(|matched| entry <= *matched)?;
            let new = !std::mem::replace(&mut peer.lost_log, true);
            Some(LostLog { acknowledged, new })
        })
    }

    /// Returns the last entry that a follower has acknowledged in a term.
    pub fn matched(&self, id: u64, term: u64) -> Option<LogId> {
        self.read(id, |peer| peer.matched.filter(|_| peer.term == term))
    }

    pub(crate) fn has_lost_log(&self, id: u64, term: u64) -> bool {
        self.read(id, |peer| peer.lost_log && peer.term == term)
    }

    pub(crate) fn catch_up<T>(&self, id: u64, update: impl FnOnce(&mut CatchUp) -> T) -> T {
        self.update(id, |peer| update(&mut peer.catch_up))
    }

    pub(crate) fn all_catch_ups(&self, update: impl FnMut(&mut CatchUp)) {
        let mut peers = self.0.lock();
        let all = peers.values_mut().map(|peer| &mut peer.catch_up);
        all.for_each(update);
    }

    pub(crate) fn catch_up_obstacle(&self, id: u64) -> Option<Obstacle> {
        self.read(id, |peer| peer.catch_up.obstacle())
    }

    /// Returns the first index that a member needs after its snapshot.
    fn first_needed(&self) -> Option<u64> {
        let peers = self.0.lock();
        peers.values().filter_map(|it| it.catch_up.needs()).min()
    }

    /// Notes the start of a snapshot transfer. It ends when the result is dropped.
    pub(crate) fn begin_transfer(
        &self,
        id: u64,
        direction: TransferDirection,
        bytes: u64,
    ) -> TransferGuard {
        let transfer = SnapshotTransfer {
            direction,
            peer: id,
            bytes: 0,
            total: (bytes > 0).then_some(bytes),
        };
        self.update(id, |peer| peer.transfer = Some(transfer));
        TransferGuard(self.clone(), id)
    }

    pub fn transfers(&self) -> Vec<SnapshotTransfer> {
        let peers = self.0.lock();
        let transfers = peers.values().filter_map(|peer| peer.transfer.clone());
        transfers.collect()
    }

    /// Logs when a member becomes unreachable, and when it is reachable again.
    pub(crate) fn log_reachable(&self, id: u64, name: &str, error: Option<&io::Error>) {
        let before = self.update(id, |peer| {
            std::mem::replace(&mut peer.unreachable, error.is_some())
        });
        match error {
            Some(error) if !before => {
                tracing::warn!(peer = id, name, %error, "member unreachable");
            }
            None if before => tracing::info!(peer = id, name, "member reachable again"),
            _ => {}
        }
    }

    /// Logs that a member rejected this one, or is not the one that it should be.
    pub(crate) fn log_rejection(&self, id: u64, name: &str, message: &str) {
        if self.update(id, |peer| peer.rejections.is_due()) {
            tracing::warn!(peer = id, name, message, "member refused");
        }
    }

    /// Notes that the node at the address of a member may not know this one.
    pub(crate) fn request_introduction(&self, id: u64) {
        self.update(id, |peer| peer.needs_introduction = true);
    }

    /// Returns the members that were noted since the last call.
    pub(crate) fn take_introductions(&self) -> Vec<u64> {
        let mut peers = self.0.lock();
        let take = |(id, peer): (&u64, &mut Peer)| {
            std::mem::take(&mut peer.needs_introduction).then_some(*id)
        };
        peers.iter_mut().filter_map(take).collect()
    }

    /// Lowers the last index of a purge, so that members can continue after their snapshots.
    pub(crate) fn spare_needed(&self, upto: Option<u64>) -> Option<u64> {
        match self.first_needed() {
            Some(next) => upto.min(next.checked_sub(1)),
            None => upto,
        }
    }
}

/// Keeps a snapshot transfer in the table.
pub(crate) struct TransferGuard(Peers, u64);

impl TransferGuard {
    pub fn add(&self, bytes: usize) {
        self.0.update(self.1, |peer| {
            if let Some(transfer) = &mut peer.transfer {
                transfer.bytes += bytes as u64;
            }
        });
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        self.0.update(self.1, |peer| peer.transfer = None);
    }
}

/// The last log index at recent moments, oldest first. It turns the index that a follower has
/// acknowledged into a lag in time.
///
/// A list that grows too long loses every second sample, so it reaches back twice as far with half
/// the precision.
#[derive(Default)]
pub(crate) struct LogSamples(Mutex<VecDeque<(Instant, u64)>>);

impl LogSamples {
    /// Takes samples until consensus stops.
    pub async fn run(&self, raft: &RaftHandle) {
        let mut metrics = raft.data_metrics();
        loop {
            let last = metrics.borrow_watched().last_log;
            self.add(Instant::now(), last.map_or(0, |id| id.index()));
            tokio::time::sleep(SAMPLE_EVERY).await;
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn add(&self, now: Instant, last: u64) {
        let mut samples = self.0.lock();
        // A follower's log may be truncated.
        while samples.back().is_some_and(|(_, end)| *end > last) {
            samples.pop_back();
        }
        if samples.back().is_some_and(|(_, end)| *end == last) {
            return;
        }
        samples.push_back((now, last));
        if samples.len() > MAX_SAMPLES {
            let mut odd = false;
            samples.retain(|_| {
                odd = !odd;
                odd
            });
        }
    }

    /// Returns how long the log has had the entry after an index; zero if it has none.
    pub(crate) fn age_after(&self, index: u64) -> Duration {
        let samples = self.0.lock();
        let first = samples.partition_point(|(_, end)| *end <= index);
        samples
            .get(first)
            .map_or(Duration::ZERO, |(at, _)| at.elapsed())
    }

    /// Returns whether a follower has every entry that is older than `round`.
    pub(crate) fn has_caught_up(&self, matched: u64, round: Duration) -> bool {
        let oldest = self.0.lock().front().copied();
        // Entries of the first sample may have any age.
        oldest.is_some_and(|(_, end)| matched >= end) && self.age_after(matched) < round
    }
}

/// The results of the checks of the link to a voter.
#[derive(Clone, Default)]
pub(crate) struct Checks {
    /// How many have failed in a row.
    pub failures: u32,
    /// The address at which the last one failed.
    pub address: String,
    /// Whether both of its ports refuse connections, so that its process has probably ended.
    pub is_down: bool,
    /// The voters to which that voter could not connect.
    pub reported: Vec<u64>,
    /// Whether that voter has another CA than this member.
    pub has_other_ca: bool,
}

impl Checks {
    pub(crate) fn failed_at(address: &str, is_down: bool) -> Self {
        Self {
            address: address.to_owned(),
            is_down,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::types::{MemberInfo, Membership, log_id};

    #[test]
    fn a_pre_vote_crosses_an_unanswered_request_once_per_term() {
        let peers = Peers::default();
        let unanswered = peers.start_vote_request(2, None);
        let crosses = |term| peers.pre_vote_crosses(2, term, None);
        assert_eq!([5, 5, 6].map(crosses), [true, false, true]);
        assert!(!peers.pre_vote_crosses(2, 7, Some(log_id(1, 1))));
        drop(unanswered);
        assert!(!crosses(7) && !peers.owes_vote(2));
    }

    #[test]
    fn a_found_address_is_valid_until_the_membership_has_a_new_one() {
        let peers = Peers::default();
        let set = |all: [(u64, &str); 2]| {
            let info = |address: &str| MemberInfo {
                peer_address: address.to_owned(),
                ..MemberInfo::default()
            };
            let nodes: BTreeMap<_, _> = all.map(|(id, address)| (id, info(address))).into();
            let membership = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
            peers.set_members(&StoredMembership::new(None, membership));
        };
        let known = || [1, 2, 3].map(|id| peers.address(id).unwrap_or_default());
        set([(1, "a"), (2, "b")]);
        peers.found(1, "c");
        peers.found(2, "d");
        assert_eq!(known(), ["c", "d", ""]);
        set([(1, "e"), (2, "b")]);
        assert_eq!(known(), ["e", "d", ""]);
    }

    #[test]
    fn a_full_disk_stays_full_while_it_is_exhausted() {
        use Level::{Exhausted, Full, Low};
        let peers = Peers::default();
        let verdicts = [Exhausted, Full, Exhausted, Low, Exhausted].map(|level| {
            peers.replied(2, level);
            peers.is_full_with_reserve(2)
        });
        assert_eq!(verdicts, [false, true, true, false, false]);
    }

    #[test]
    fn only_entries_acknowledged_in_the_same_term_can_be_lost() {
        let peers = Peers::default();
        let loss = |term, id| peers.lacks(2, term, id).map(|loss| loss.new);
        assert_eq!(loss(3, log_id(3, 10)), None);
        peers.acknowledged(2, 3, log_id(2, 10));
        peers.acknowledged(2, 3, log_id(3, 20));
        // A late reply on another connection.
        peers.acknowledged(2, 3, log_id(3, 15));
        assert_eq!(loss(3, log_id(3, 21)), None);
        assert!(!peers.has_lost_log(2, 3));
        assert_eq!(loss(3, log_id(3, 20)), Some(true));
        assert_eq!(loss(3, log_id(2, 10)), Some(false));
        assert!(peers.has_lost_log(2, 3) && !peers.has_lost_log(2, 4));
        peers.acknowledged(2, 3, log_id(3, 19));
        assert!(peers.has_lost_log(2, 3));
        peers.acknowledged(2, 3, log_id(3, 20));
        assert!(!peers.has_lost_log(2, 3));
        // A later leader may have truncated the log.
        assert_eq!(loss(4, log_id(3, 20)), None);
        peers.acknowledged(2, 4, log_id(3, 12));
        assert_eq!(loss(3, log_id(3, 12)), None);
        assert_eq!(loss(4, log_id(3, 13)), None);
        assert_eq!(loss(4, log_id(3, 12)), Some(true));
    }

    #[test]
    fn a_transfer_is_listed_until_it_ends() {
        let peers = Peers::default();
        let transfer = peers.begin_transfer(2, TransferDirection::Sending, 100);
        transfer.add(30);
        transfer.add(12);
        let expected = SnapshotTransfer {
            direction: TransferDirection::Sending,
            peer: 2,
            bytes: 42,
            total: Some(100),
        };
        assert_eq!(peers.transfers(), [expected]);
        drop(transfer);
        assert!(peers.transfers().is_empty());
    }

    #[test]
    fn an_entry_is_as_old_as_the_first_sample_that_has_it() {
        let samples = LogSamples::default();
        assert_eq!(samples.age_after(0), Duration::ZERO);
        let now = Instant::now();
        let ago = |seconds| now.checked_sub(Duration::from_secs(seconds)).unwrap();
        for (seconds, last) in [(30, 5), (20, 10), (15, 10), (10, 20)] {
            samples.add(ago(seconds), last);
        }
        let seconds = |index| samples.age_after(index).as_secs();
        assert_eq!([0, 5, 9, 10, 19, 20].map(seconds), [30, 20, 20, 10, 10, 0]);
        // The log was truncated and has new entries.
        samples.add(ago(5), 8);
        samples.add(ago(2), 12);
        assert_eq!([5, 8, 12].map(seconds), [5, 2, 0]);
        let round = Duration::from_secs(3);
        let caught_up = [4, 5, 8, 12].map(|index| samples.has_caught_up(index, round));
        assert_eq!(caught_up, [false, false, true, true]);
    }

    #[test]
    fn a_long_list_of_samples_stays_short_and_reaches_back() {
        let samples = LogSamples::default();
        let began = Instant::now()
            .checked_sub(Duration::from_secs(1000))
            .unwrap();
        for step in 1..10_000_u32 {
            samples.add(began + SAMPLE_EVERY * step, u64::from(step));
        }
        assert!(samples.0.lock().len() <= MAX_SAMPLES);
        let age = samples.age_after(0).as_secs();
        assert!((995..=1001).contains(&age), "{age}");
    }
}
