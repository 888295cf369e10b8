//! Watches for a second cluster, so that none is silent.
//!
//! A member [looks](crate::peer::neighbourhood) at the addresses where clients may expect its cluster:
//!
//! - those of its members that answer wrongly,
//! - those in its settings, while it is the only member,
//! - those of the cluster that it was recovered from, and of its last member that has called.
//!
//! It also notices the members of another cluster that call it. Then [`decide`] raises an alarm, because both clusters
//! may have data. Only a recovery without writes stops, and only for a cluster with no less data.

use std::{
    cmp::Ordering,
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Problem, ProblemCode};
use parking_lot::Mutex;

use super::predecessor::Predecessor;
use crate::{
    core::consensus::Consensus,
    peer::{
        neighbourhood::{Family, Neighbour, find_family, find_foreign},
        protocol::Standing,
    },
    timing::Timeouts,
    types::{MemberId, errors::StopReason},
};

/// The pause between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The pause between two looks for the old cluster, once the recovered one has grown and found nothing.
const LATER_EVERY: Duration = Duration::from_secs(60);

/// How long a call from another cluster counts. Members check their links more often.
const CALL_COUNTS_FOR: Duration = Duration::from_secs(6);

/// The remedy if both clusters have the data from before a recovery.
const KEEP_ONE: &str =
    "stop the clients, export what you need from one cluster, and stop its members";

/// The remedy at a member of the cluster from before a recovery or a restore.
const GIVE_UP_OLD: &str = "if that was intended, stop this member and keep its data directory; otherwise stop the new cluster";

/// Looks for other clusters.
pub(crate) struct Neighbours {
    consensus: Arc<Consensus>,
    predecessor: Option<Predecessor>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The result of the last look.
    alarm: Option<Problem>,
    /// The last call from a cluster other than the predecessor.
    call: Option<(MemberId, Instant)>,
    /// The address of the last old member that has called. It may have joined or moved while the survivor was down.
    old_caller: Option<String>,
    /// The predecessor is not asked before this time.
    pause_until: Option<Instant>,
}

impl Neighbours {
    /// `predecessor` is the cluster that this one was recovered from.
    pub(crate) fn new(consensus: &Arc<Consensus>, predecessor: Option<u128>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            predecessor: predecessor.map(|cluster| Predecessor::read(consensus, cluster)),
            seen: Mutex::default(),
        })
    }

    /// Returns the fields of this member's [`Standing`] that describe its recovery.
    pub(crate) fn recovery(&self) -> Standing {
        let old = self.predecessor.as_ref();
        Standing {
            predecessor: old.map(|old| old.cluster),
            recovered_at: old.and_then(|old| old.recovered_at),
            is_unused: old.is_some_and(|old| old.is_recovery_unused(&self.consensus)),
            ..Standing::default()
        }
    }

    /// Returns the cluster whose members must stop for this one.
    pub(crate) fn replaces(&self) -> Option<u128> {
        let old = self.predecessor.as_ref()?;
        old.is_replaced(&self.consensus).then_some(old.cluster)
    }

    /// Looks once before the member serves, if the result could stop it.
    pub(crate) async fn check_before_start(&self) {
        if self.recovery().is_unused {
            let timeout = Timeouts::first_call(self.consensus.settings().election_timeout);
            self.check(timeout).await;
        }
    }

    /// Looks regularly, until consensus stops.
    pub(crate) async fn watch(self: Arc<Self>) {
        while self.consensus.is_running() {
            tokio::time::sleep(LOOK_EVERY).await;
            self.check(Timeouts::CALL).await;
        }
    }

    /// Looks, and acts on the verdict.
    async fn check(&self, timeout: Duration) {
        let (keys, cluster) = (self.consensus.keys(), self.consensus.id().cluster);
        let mut known = vec![cluster];
        known.extend(self.predecessor.as_ref().map(|old| old.cluster));
        let addresses = self.own_addresses();
        let (family, foreign) = tokio::join!(
            self.look_for_family(&addresses, timeout),
            find_foreign(keys, &known, &addresses, timeout)
        );

        self.seen.lock().alarm = match decide(cluster, &self.recovery(), &family, &foreign) {
            Some(Verdict::Stop(reason)) => return self.consensus.request_stop(reason),
            Some(Verdict::Alarm(problem)) => Some(problem),
            None => None,
        };
        if let Some((old, majority)) = self.predecessor.as_ref().zip(family.majority) {
            old.note_majority(&self.consensus, majority).await;
        }
    }

    /// Returns whether the cluster has never had another member. One that has just joined knows no member at all.
    fn is_alone(&self) -> bool {
        self.consensus.node_id() == 1 && self.consensus.highest_id() == 1
    }

    /// Returns the addresses at which no other cluster belongs.
    fn own_addresses(&self) -> Vec<String> {
        let mut members = self.consensus.effective_members();
        members.retain(|id, _| {
            let checks = self.consensus.peers().checks(*id);
            checks.failures > 0 && !checks.is_down
        });
        let mut addresses =
            BTreeSet::from_iter(members.into_values().map(|info| info.peer_address));

        // Once the cluster has grown, its operator may give these addresses to anything else.
        if self.is_alone() {
            addresses.extend(self.consensus.settings().hints.iter().cloned());
            addresses.extend(
                self.predecessor
                    .iter()
                    .flat_map(|old| old.addresses.clone()),
            );
        }
        addresses.remove(&self.consensus.settings().peer_address);
        Vec::from_iter(addresses)
    }

    /// Looks for the predecessor and its other descendants: always at the `own` addresses, and at times at the old ones.
    async fn look_for_family(&self, own: &[String], timeout: Duration) -> Family {
        let Some(old) = &self.predecessor else {
            return Family::default();
        };

        let mut addresses = own.to_vec();
        {
            let (mut seen, now) = (self.seen.lock(), Instant::now());
            if self.is_alone() || seen.alarm.is_some() || seen.pause_until <= Some(now) {
                addresses.extend(old.addresses.iter().chain(&seen.old_caller).cloned());
                seen.pause_until = Some(now + LATER_EVERY);
            }
        }
        find_family(self.consensus.keys(), old.cluster, addresses, timeout).await
    }

    /// Records a call from another cluster that lists this address as a member.
    pub(crate) fn note_caller(&self, caller: MemberId, address: Option<String>) {
        let mut seen = self.seen.lock();
        match &self.predecessor {
            // A minority of the old cluster also calls, until it stops. The next look tells it from a majority.
            Some(old) if old.cluster == caller.cluster => {
                seen.old_caller = address.or(seen.old_caller.take());
                seen.pause_until = None;
            }
            _ => seen.call = Some((caller, Instant::now())),
        }
    }

    /// Reports that clients may find two clusters.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let seen = self.seen.lock();
        seen.alarm.clone().or_else(|| {
            let (MemberId { cluster, node, .. }, called) = seen.call?;
            let message = format!(
                "member {node} of cluster {cluster:032x} expects a member of that cluster here, and may have data \
                 that this one lacks"
            );
            let problem = Problem::new(ProblemCode::SecondCluster, message);
            (called.elapsed() < CALL_COUNTS_FOR).then_some(problem)
        })
    }
}

/// What a member does about a second cluster.
#[derive(Debug)]
enum Verdict {
    Stop(StopReason),
    Alarm(Problem),
}

/// Decides for a member of `cluster`. `own` describes its recovery, and `family` is that of its predecessor.
fn decide(
    cluster: u128,
    own: &Standing,
    family: &Family,
    foreign: &[Neighbour],
) -> Option<Verdict> {
    let stop_for = |other: &Neighbour, by: &str| StopReason::Replaced {
        by: by.to_owned(),
        address: other.address.clone(),
        cluster_id: other.cluster.expect("the family tells its clusters"),
    };
    let problem = |what: String| {
        let message = format!("{what}: clients may write to both");
        Problem::new(ProblemCode::SecondCluster, message)
    };

    // The recovery was needless. A minority of the old cluster does not count, because it accepts no writes.
    if let Some((majority, member)) = family.majority.as_ref().zip(family.survivors.first()) {
        let what = format!("{majority} still run the cluster from before the recovery");
        return Some(match own.is_unused {
            true => Verdict::Stop(stop_for(member, majority)),
            false => Verdict::Alarm(problem(what).with_remedy(KEEP_ONE)),
        });
    }

    // The old cluster has another descendant.
    let descendants = family.descendants.iter();
    let mut siblings = descendants.filter(|other| other.cluster != Some(cluster));
    let better = siblings
        .clone()
        .find(|other| is_better(other, cluster, own));
    if let Some(other) = better.filter(|_| own.is_unused) {
        return Some(Verdict::Stop(stop_for(other, &other.name)));
    }
    if let Some(other @ Neighbour { name, address, .. }) = siblings.next() {
        let comparison = match compare_survivors(other, own) {
            Some(Ordering::Greater) => ", from a survivor with more data",
            Some(Ordering::Less) => ", from a survivor with less data",
            Some(Ordering::Equal) | None => "",
        };
        let what = format!(
            "{name} at {address} also continues the cluster from before the recovery{comparison}"
        );
        return Some(Verdict::Alarm(problem(what).with_remedy(KEEP_ONE)));
    }

    // This cluster is the old one. The usual remedy would stop the cluster that the operator has just created.
    if let Some(later) = foreign.iter().find(|other| other.supersedes(cluster)) {
        let what = format!("{later}, a later recovery or restore of this data");
        return Some(Verdict::Alarm(problem(what).with_remedy(GIVE_UP_OLD)));
    }
    Some(Verdict::Alarm(problem(foreign.first()?.to_string())))
}

/// Compares the survivor of another recovery with ours. Entries of different clusters cannot be compared.
fn compare_survivors(other: &Neighbour, own: &Standing) -> Option<Ordering> {
    let other = other.standing.as_ref()?;
    let (theirs, ours) = other.recovered_at.zip(own.recovered_at)?;
    (other.predecessor == own.predecessor).then(|| theirs.cmp(&ours))
}

/// Returns whether another recovery should stay instead of the unused recovery `cluster`.
fn is_better(other: &Neighbour, cluster: u128, own: &Standing) -> bool {
    // Two recoveries with equal data and no writes see each other, so their ids decide.
    let is_used = matches!(&other.standing, Some(theirs) if !theirs.is_unused);
    let wins_tie = is_used || other.cluster > Some(cluster);
    compare_survivors(other, own).is_some_and(|order| order.is_gt() || (order.is_eq() && wins_tie))
}

#[cfg(test)]
mod tests {
    use common::protocol::Descent;
    use raftnoded_state::state_machine::Position;

    use super::*;

    /// The cluster that decides. It was recovered from cluster 1.
    const OWN: u128 = 5;

    fn recovery(index: Option<u64>, is_unused: bool) -> Standing {
        Standing {
            predecessor: Some(1),
            recovered_at: index.map(|index| Position { term: 1, index }),
            is_unused,
            ..Standing::default()
        }
    }

    fn member(cluster: u128, standing: Option<Standing>) -> Vec<Neighbour> {
        vec![Neighbour {
            cluster: Some(cluster),
            standing,
            ..Neighbour::default()
        }]
    }

    /// Returns whether the verdict is to stop, or `None` if there is none.
    fn stops(own: &Standing, family: &Family) -> Option<bool> {
        decide(OWN, own, family, &[]).map(|verdict| matches!(verdict, Verdict::Stop(_)))
    }

    #[test]
    fn a_recovery_stops_only_without_writes_and_for_one_with_no_less_data() {
        let of_another_cluster = Standing {
            predecessor: Some(2),
            ..recovery(Some(10), true)
        };
        let staying = [
            recovery(Some(10), false),
            recovery(None, true),
            of_another_cluster,
        ];

        for (cluster, theirs, expected) in [
            (4, recovery(Some(11), true), true),
            (4, recovery(Some(10), false), true),
            (6, recovery(Some(10), true), true),
            (4, recovery(Some(10), true), false),
            (6, recovery(Some(9), false), false),
            (6, recovery(None, false), false),
        ] {
            let family = Family {
                descendants: member(cluster, Some(theirs)),
                ..Family::default()
            };
            assert_eq!(
                stops(&recovery(Some(10), true), &family),
                Some(expected),
                "{family:?}"
            );
            for own in &staying {
                assert_eq!(stops(own, &family), Some(false), "{family:?}");
            }
        }
    }

    #[test]
    fn the_old_cluster_counts_only_with_a_majority() {
        let mut family = Family {
            survivors: member(1, None),
            majority: None,
            descendants: member(OWN, None),
        };
        assert_eq!(stops(&recovery(Some(10), true), &family), None);

        family.majority = Some("n1, n2".to_owned());
        for is_unused in [false, true] {
            assert_eq!(
                stops(&recovery(Some(10), is_unused), &family),
                Some(is_unused)
            );
        }
    }

    #[test]
    fn a_foreign_cluster_only_raises_an_alarm() {
        for (cluster, is_later) in [(9, false), (Descent::descendant(OWN, 100), true)] {
            let foreign = member(cluster, None);
            let verdict = decide(OWN, &recovery(Some(10), true), &Family::default(), &foreign);
            let Some(Verdict::Alarm(problem)) = verdict else {
                panic!("{verdict:?}");
            };
            assert_eq!(problem.message.contains("a later recovery"), is_later);
        }
    }
}
