//! Watches for a second cluster, so that none is silent.
//!
//! A member [looks](crate::peer::neighbourhood) at the addresses where clients may expect its cluster:
//!
//! - those of its members that answer wrongly,
//! - those in its settings, while it is the only member,
//! - those of the cluster that it was recovered from, and of its last member that has called.
//!
//! It also notices the members of another cluster that keep calling it. A finding raises an alarm, because both
//! clusters may have data. Only a recovery without writes stops, and only for a cluster with no less data.

use std::{
    cmp::Ordering,
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Problem, ProblemCode};
use parking_lot::Mutex;
use raftnoded_state::state_machine::Position;

use super::{predecessor::Predecessor, recurring::Recurring};
use crate::{
    core::consensus::Consensus,
    peer::neighbourhood::{Neighbourhood, Relative, Viewpoint},
    timing::Timeouts,
    types::{MemberId, errors::StopReason},
};

/// The pause between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The pause between two looks for the old cluster, once the recovered one has grown and found nothing.
const LATER_EVERY: Duration = Duration::from_secs(60);

/// The remedy if both clusters have the data from before a recovery.
const KEEP_ONE: &str =
    "stop the clients, export what you need from one cluster, and stop its members";

/// The remedy at a member of the cluster from before a recovery or a restore.
const GIVE_UP_OLD: &str = "if that was intended, stop this member and keep its data directory; otherwise stop the new cluster";

/// Looks for other clusters.
pub(crate) struct Neighbours {
    consensus: Arc<Consensus>,
    predecessor: Arc<Predecessor>,
    /// The result of the last look.
    found: Mutex<Option<Problem>>,
    /// The members of other clusters that expect one of theirs here.
    callers: Mutex<Recurring<MemberId>>,
    /// The address of a member of the old cluster, and when it has called. It may have joined or moved while the survivor
    /// was down.
    old_caller: Mutex<Option<(String, Instant)>>,
}

impl Neighbours {
    pub(crate) fn new(consensus: &Arc<Consensus>, predecessor: &Arc<Predecessor>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            predecessor: Arc::clone(predecessor),
            found: Mutex::default(),
            callers: Mutex::new(Recurring::new()),
            old_caller: Mutex::default(),
        })
    }

    /// Looks once before the member serves, if the result could stop it.
    pub(crate) async fn check_before_start(&self) {
        if self.predecessor.is_unused() {
            let timeout = Timeouts::first_call(self.consensus.settings().election_timeout);
            self.check(true, timeout).await;
        }
    }

    /// Looks regularly, until consensus stops.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut asked_old = Instant::now();
        while self.consensus.is_running() {
            tokio::time::sleep(LOOK_EVERY).await;

            let is_urgent =
                self.is_alone() || self.found.lock().is_some() || self.old_caller().is_some();
            let asks_old = is_urgent || asked_old.elapsed() >= LATER_EVERY;
            self.check(asks_old, Timeouts::CALL).await;
            if asks_old {
                asked_old = Instant::now();
            }
        }
    }

    /// Returns the address of a member of the old cluster that has called lately.
    fn old_caller(&self) -> Option<String> {
        let (address, called) = self.old_caller.lock().clone()?;
        (called.elapsed() < LATER_EVERY).then_some(address)
    }

    /// Returns whether the cluster has never had another member. One that has just joined knows no member at all.
    fn is_alone(&self) -> bool {
        self.consensus.node_id() == 1 && self.consensus.highest_id() == 1
    }

    /// Returns the addresses at which no other cluster belongs.
    fn own_addresses(&self) -> BTreeSet<String> {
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
            addresses.extend(self.predecessor.addresses().iter().cloned());
        }
        addresses.remove(&self.consensus.settings().peer_address);
        addresses
    }

    async fn check(&self, asks_old: bool, timeout: Duration) {
        // Look.
        let own_addresses = self.own_addresses();
        let mut addresses = own_addresses.clone();
        if asks_old {
            addresses.extend(self.predecessor.addresses().iter().cloned());
            addresses.extend(self.old_caller());
        }
        let cluster = self.consensus.id().cluster;
        let viewpoint = Viewpoint {
            keys: self.consensus.keys(),
            own: Some(cluster),
            old: self.predecessor.cluster(),
        };
        let mut found = viewpoint.look(&Vec::from_iter(addresses), timeout).await;
        found
            .strangers
            .retain(|stranger| own_addresses.contains(&stranger.address));

        // Act.
        let own = Origin {
            cluster,
            predecessor: self.predecessor.cluster(),
            recovered_at: self.predecessor.recovered_at(),
        };
        if self.predecessor.is_unused()
            && let Some(reason) = reason_to_give_way(own, &found)
        {
            return self.consensus.request_stop(reason);
        }
        *self.found.lock() = alarm(own, &found);
        if let Some(majority) = found.old_majority {
            self.predecessor.drop_claim(majority).await;
        }
    }

    /// Records a call from another cluster that lists this address as a member.
    pub(crate) fn note_caller(&self, caller: MemberId, address: Option<String>) {
        if Some(caller.cluster) != self.predecessor.cluster() {
            return self.callers.lock().note(caller, Instant::now());
        }

        // A minority of the old cluster also keeps calling, until it gives way. The next look tells it from a majority.
        if let Some(address) = address {
            *self.old_caller.lock() = Some((address, Instant::now()));
        }
    }

    /// Reports that clients may find two clusters.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.found.lock().clone().or_else(|| {
            let MemberId { cluster, node, .. } = self.callers.lock().get(Instant::now())?;
            let message = format!(
                "member {node} of cluster {cluster:032x} expects a member of that cluster here, and may have data \
                 that this one lacks"
            );
            Some(Problem::new(ProblemCode::SecondCluster, message))
        })
    }
}

/// The id of this cluster, and the recovery that created it.
#[derive(Clone, Copy)]
struct Origin {
    cluster: u128,
    /// The cluster that it was recovered from.
    predecessor: Option<u128>,
    /// The last log entry of the survivor.
    recovered_at: Option<Position>,
}

impl Origin {
    /// Compares the survivor of another recovery with ours. Entries of different clusters cannot be compared.
    fn compare(self, other: &Relative) -> Option<Ordering> {
        let (theirs, own) = other.standing.recovered_at.zip(self.recovered_at)?;
        (other.standing.predecessor == self.predecessor).then(|| theirs.cmp(&own))
    }
}

/// Returns why a recovered cluster without writes must stop.
fn reason_to_give_way(own: Origin, found: &Neighbourhood) -> Option<StopReason> {
    if let Some(majority) = found.old_majority.clone() {
        return Some(StopReason::NeedlessRecovery { majority });
    }

    // Two recoveries with equal data and no writes see each other, so their ids decide which one stays.
    let is_better = |other: &&Relative| match own.compare(other) {
        Some(Ordering::Greater) => true,
        Some(Ordering::Equal) => !other.standing.is_unused || other.cluster > own.cluster,
        Some(Ordering::Less) | None => false,
    };
    let better = found.successors.iter().find(is_better)?;
    Some(StopReason::SecondRecovery {
        name: better.name.clone(),
        address: better.address.clone(),
    })
}

/// Returns the alarm for another cluster that may accept writes. A minority of the old cluster accepts none.
fn alarm(own: Origin, found: &Neighbourhood) -> Option<Problem> {
    let problem = |what: String| {
        let message = format!("{what}: clients may write to both");
        Problem::new(ProblemCode::SecondCluster, message)
    };

    if let Some(majority) = &found.old_majority {
        let what = format!("{majority} still run the cluster from before the recovery");
        return Some(problem(what).with_remedy(KEEP_ONE));
    }

    if let Some(other @ Relative { name, address, .. }) = found.successors.first() {
        let comparison = match own.compare(other) {
            Some(Ordering::Greater) => ", from a survivor with more data",
            Some(Ordering::Less) => ", from a survivor with less data",
            Some(Ordering::Equal) | None => "",
        };
        let what = format!(
            "{name} at {address} also continues the cluster from before the recovery{comparison}"
        );
        return Some(problem(what).with_remedy(KEEP_ONE));
    }

    // The usual remedy would stop the cluster that the operator has just created.
    let mut strangers = found.strangers.iter();
    if let Some(successor) = strangers.find(|other| other.succeeds(own.cluster)) {
        let what = format!("{successor}, a later recovery or restore of this data");
        return Some(problem(what).with_remedy(GIVE_UP_OLD));
    }

    let stranger = found.strangers.first()?;
    Some(problem(stranger.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::protocol::Standing;

    fn at(index: u64) -> Option<Position> {
        Some(Position { term: 1, index })
    }

    fn beside(cluster: u128, recovered_at: Option<Position>, is_unused: bool) -> Neighbourhood {
        let successor = Relative {
            name: "n2".to_owned(),
            address: "h:1".to_owned(),
            cluster,
            standing: Standing {
                predecessor: Some(1),
                recovered_at,
                is_unused,
                ..Standing::default()
            },
        };
        Neighbourhood {
            successors: vec![successor],
            ..Neighbourhood::default()
        }
    }

    #[test]
    fn a_recovery_never_gives_way_to_one_with_less_data() {
        let own = Origin {
            cluster: 5,
            predecessor: Some(1),
            recovered_at: at(10),
        };
        let incomparable = [
            Origin {
                recovered_at: None,
                ..own
            },
            Origin {
                predecessor: Some(2),
                ..own
            },
        ];

        for (other, gives_way) in [
            (beside(4, at(11), true), true),
            (beside(4, at(10), false), true),
            (beside(6, at(10), true), true),
            (beside(4, at(10), true), false),
            (beside(6, at(9), false), false),
            (beside(6, None, false), false),
        ] {
            let reason = reason_to_give_way(own, &other);
            assert_eq!(reason.is_some(), gives_way, "{other:?}");
            assert!(alarm(own, &other).is_some(), "{other:?}");
            for own in incomparable {
                assert_eq!(reason_to_give_way(own, &other), None);
            }
        }
    }
}
