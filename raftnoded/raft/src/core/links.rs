//! Checks that each member can connect to each voter. A check also measures the [round trip](crate::timing), and
//! reads the voter's [date](crate::peer::date) and [capacity](crate::housekeeping::voters).
//!
//! Only the links of the leader are in use, and those only in one direction. A firewall that blocks another link would
//! go unnoticed until the next election fails. A member needs both ports: it forwards requests to the client port.

use std::{
    collections::BTreeSet,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    transport::names,
    types::{Problem, ProblemCode},
};
use futures::future::join_all;
use raftnoded_base::process::disk::Level;

use super::consensus::Consensus;
use crate::{
    peer::{
        date::wall_clock,
        protocol::{self, Expected, Reply, Request},
        table::Checks,
    },
    space::capacity::Capacity,
    timing::Timeouts,
    types::{MemberInfo, majority::is_majority},
};

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a failure, so that a report ends soon after its cause.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A link is broken after this many failures in a row.
const FAILURES: u32 = 3;

fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionRefused
}

/// Checks the links of this member. The table of peers has the results.
pub struct Links {
    consensus: Arc<Consensus>,
}

impl Links {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
        })
    }

    /// Checks the links to the other voters. Ends with consensus.
    pub(crate) async fn check_links(self: Arc<Self>) {
        let mut metrics = self.consensus.server_metrics().clone();
        let stopped = async { while metrics.changed().await.is_ok() {} };
        let checking = async {
            let mut synced_commit = self.consensus.log().committed();
            loop {
                // An idle cluster has no sync. But only a sync can show that a slow disk has recovered. And without its
                // last commit, a member that crashes would let a rolled-back majority replace that write in silence.
                let committed = self.consensus.log().committed();
                let needs_sync =
                    self.consensus.timing().doubts_sync() || committed != synced_commit;

                // An election has its own syncs, and must not wait for another.
                if needs_sync && self.consensus.leader().is_some() {
                    self.consensus.log().probe_sync();
                    synced_commit = committed;
                }

                let is_well = self.check_all_links().await && self.consensus.date().is_known();
                let pause = if is_well { INTERVAL } else { RETRY_INTERVAL };
                let _ = tokio::time::timeout(pause, self.consensus.date().wanted()).await;
            }
        };
        tokio::select! {
            () = stopped => {}
            () = checking => {}
        }
    }

    /// Returns whether all links work, also those that the voters report on, and no measurement is urgent.
    async fn check_all_links(&self) -> bool {
        let membership = self.consensus.server_state().membership_config;
        let voters = Vec::from_iter(membership.voter_ids());
        self.consensus
            .date()
            .set_voters(&voters, self.consensus.node_id());
        // Only the leader connects to learners, and the next one may have no name server.
        for (_, learner) in membership.nodes().filter(|(id, _)| !voters.contains(id)) {
            names::refresh(&learner.peer_address);
        }
        let others = membership
            .nodes()
            .filter(|(id, _)| voters.contains(id) && **id != self.consensus.node_id());
        let checks = others.map(|(id, info)| self.check_link(*id, info));
        !join_all(Vec::from_iter(checks)).await.contains(&false)
    }

    /// Returns whether the next check can wait for the usual interval.
    async fn check_link(&self, id: u64, info: &MemberInfo) -> bool {
        let checks = self
            .try_ports(id, info)
            .await
            .unwrap_or_else(|failed| Checks {
                failures: self.consensus.peers().checks(id).failures.saturating_add(1),
                ..failed
            });
        let is_well = checks.failures == 0 && checks.reported.is_empty();
        self.consensus.peers().set_checks(id, checks);
        // Writes to caches wait until the leader knows how much space a follower lacks.
        is_well && !(self.consensus.leads() && self.consensus.peers().disk(id) == Level::Low)
    }

    /// Checks both ports of a voter once.
    async fn try_ports(&self, to: u64, info: &MemberInfo) -> Result<Checks, Checks> {
        let address = self
            .consensus
            .peers()
            .address(to)
            .unwrap_or_else(|| info.peer_address.clone());
        let cluster = self.consensus.id().cluster;

        // Call the peer port, and measure the round trip.
        let asked = Instant::now();
        let called = protocol::call(
            self.consensus.keys(),
            &address,
            Expected::member(info),
            Request::Measure { cluster, to },
            Timeouts::CALL,
        );
        let called = called.await;
        let called = called.map(|(connection, reply)| (connection.get_ref().peer(), reply));
        if called.is_ok() {
            // The handshakes of TCP and TLS take a round trip each, in addition to the request.
            let trips = 2 + u32::from(self.consensus.keys().is_some());
            self.consensus.timing().replied(to, asked, trips);
        }

        // Any of these replies shows that the peer port works, even a refusal. `reported` has the voters that the other
        // member cannot reach.
        let (peer, date, reported, capacity) = match called {
            Ok((
                peer,
                Reply::Measured {
                    date,
                    unreachable,
                    capacity,
                },
            )) => (peer, Some(date), unreachable, Some(capacity)),
            Ok((peer, Reply::Refused { .. })) => (peer, None, Vec::new(), None),
            Err(error) if is_refusal(&error) => {
                // The voter counts as down only if its client port refuses connections, too.
                let other_port = protocol::connect(&info.client_address).await;
                let is_down = other_port.is_err_and(|error| is_refusal(&error));
                return Err(Checks::failed_at(&address, is_down));
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                // The node with the wrong key may be an old image of a member that was replaced. It may not know this
                // member, so request an introduction.
                self.consensus.peers().request_introduction(to);
                return Err(Checks::failed_at(&address, false));
            }
            Ok(_) | Err(_) => return Err(Checks::failed_at(&address, false)),
        };

        self.consensus.peers().set_capacity(to, capacity);
        let has_other_ca = peer
            .zip(self.consensus.keys())
            .is_some_and(|(peer, keys)| peer.ca_certificate(keys.ca()).is_none());
        self.consensus.date().note(to, asked, date);

        // The check passes only if the client port accepts connections, too.
        match protocol::connect(&info.client_address).await {
            Ok(_) => Ok(Checks {
                reported,
                has_other_ca,
                ..Checks::default()
            }),
            Err(_) => Err(Checks::failed_at(&info.client_address, false)),
        }
    }

    /// Answers the check of another member. If this one could not restart, it names itself among the unreachable
    /// voters, so that no release counts on it.
    pub(crate) fn answer_check(&self, capacity: Capacity) -> Reply {
        let unreachable = self.unreachable_voters().into_iter().map(|(id, _)| id);
        let own = (!self.consensus.can_restart()).then_some(self.consensus.node_id());
        Reply::Measured {
            date: wall_clock(),
            unreachable: unreachable.chain(own).collect(),
            capacity,
        }
    }

    /// Returns whether a voter could restart, as it has last reported.
    pub(super) fn can_restart(&self, id: u64) -> bool {
        match id == self.consensus.node_id() {
            true => self.consensus.can_restart(),
            false => !self.consensus.peers().checks(id).reported.contains(&id),
        }
    }

    /// Returns the voters to which this member cannot connect, each with the address that fails. They may also be down.
    pub fn unreachable_voters(&self) -> Vec<(u64, String)> {
        let membership = self.consensus.server_state().membership_config;
        let all = membership
            .voter_ids()
            .map(|id| (id, self.consensus.peers().checks(id)));
        let broken = all.filter(|(_, checks)| checks.failures >= FAILURES);
        broken.map(|(id, checks)| (id, checks.address)).collect()
    }

    /// Returns whether this member hears a leader, but its last attempt to connect to it has failed.
    pub fn doubts_link_to_leader(&self) -> bool {
        self.consensus
            .leadership()
            .leader()
            .is_some_and(|id| !self.consensus.peers().is_measured(id))
    }

    /// Returns whether so many processes have ended that no member can have a majority.
    pub fn is_majority_down(&self) -> bool {
        let membership = self.consensus.server_state().membership_config;
        let others = membership
            .voter_ids()
            .filter(|id| !self.consensus.peers().checks(*id).is_down);
        !is_majority(&membership, &Vec::from_iter(others))
    }

    /// Reports that the replacement of the CA is not complete.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let membership = self.consensus.server_state().membership_config;
        let voters = membership.voter_ids();
        let others = voters.filter(|id| self.consensus.peers().checks(*id).has_other_ca);
        let names = Vec::from_iter(others.filter_map(|id| Some(&*membership.get_node(&id)?.name)));
        (!names.is_empty()).then(|| {
            let names = names.join(", ");
            let message =
                format!("has another CA than {names}, so each client can use only some members");
            Problem::new(ProblemCode::CaDiffers, message)
        })
    }

    /// Returns whether one of these voters cannot connect to another one.
    pub(super) fn has_broken_link(&self, voters: &BTreeSet<u64>) -> bool {
        let mut all = voters.iter().map(|id| self.consensus.peers().checks(*id));
        all.any(|it| it.failures >= FAILURES || it.reported.iter().any(|to| voters.contains(to)))
    }
}
