//! Checks that each member can connect to each voter, and reads the voter's [date](crate::raft::date).
//!
//! Only the links of the leader are in use, and those only in one direction. A firewall that blocks another link would
//! go unnoticed until the next election fails. A member needs both ports: it forwards requests to the client port.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::future::join_all;

use super::protocol::{self, Expected, Reply, Request};
use crate::raft::{Consensus, date::wall_clock, types::MemberInfo};

/// The pause between two checks. It is also their timeout.
const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a failure, so that a report ends soon after its cause.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A link is broken after this many failures in a row.
const FAILURES: u32 = 3;

/// The results of the checks of the link to a voter.
#[derive(Clone, Default)]
pub(super) struct Checks {
    /// How many have failed in a row.
    failures: u32,
    /// The address at which the last one failed.
    address: String,
    /// The voters to which that voter could not connect.
    reported: Vec<u64>,
}

impl Consensus {
    /// Checks the links to the other voters. Ends with consensus.
    pub(crate) async fn check_links(self) {
        let mut metrics = self.server_metrics.clone();
        let stopped = async { while metrics.changed().await.is_ok() {} };
        let checking = async {
            loop {
                let is_well = self.check_all_links().await && self.date.is_known();
                let pause = if is_well { INTERVAL } else { RETRY_INTERVAL };
                let _ = tokio::time::timeout(pause, self.date.wanted()).await;
            }
        };
        tokio::select! {
            () = stopped => {}
            () = checking => {}
        }
    }

    /// Returns whether all links work, also those that the voters report on.
    async fn check_all_links(&self) -> bool {
        let membership = self.metrics().membership_config;
        let voters = Vec::from_iter(membership.voter_ids());
        self.date.set_voters(&voters, self.id.node);
        let others = membership
            .nodes()
            .filter(|(id, _)| voters.contains(id) && **id != self.id.node);
        let checks = others.map(|(id, info)| self.check_link(*id, info));
        !join_all(Vec::from_iter(checks)).await.contains(&false)
    }

    async fn check_link(&self, id: u64, info: &MemberInfo) -> bool {
        let mut checks = Checks::default();
        match self.try_ports(id, info).await {
            Ok(reported) => checks.reported = reported,
            Err(address) => {
                checks.failures = self.peers.checks(id).failures.saturating_add(1);
                checks.address = address;
            }
        }
        let is_well = checks.failures == 0 && checks.reported.is_empty();
        self.peers.set_checks(id, checks);
        is_well
    }

    /// Returns the voters to which a voter cannot connect, or else its address that does not work.
    async fn try_ports(&self, to: u64, info: &MemberInfo) -> Result<Vec<u64>, String> {
        let address = self
            .peers
            .address(to)
            .unwrap_or_else(|| info.peer_address.clone());
        let (cluster, asked) = (self.id.cluster, Instant::now());
        let (expected, request) = (Expected::member(info), Request::Check { cluster, to });
        let (date, reported) =
            match protocol::ask(self.keys(), &address, expected, request, INTERVAL).await {
                Ok(Reply::Checked { date, unreachable }) => (Some(date), unreachable),
                // It runs an earlier release.
                Ok(Reply::Refused { .. }) => (None, Vec::new()),
                Ok(_) | Err(_) => return Err(address),
            };
        self.date.note(to, asked, date);
        match protocol::connect(&info.client_address).await {
            Ok(_) => Ok(reported),
            Err(_) => Err(info.client_address.clone()),
        }
    }

    pub(super) fn answer_check(&self) -> Reply {
        Reply::Checked {
            unreachable: self.unreachable_voters().iter().map(|it| it.0).collect(),
            date: wall_clock(),
        }
    }

    /// Returns the voters to which this member cannot connect, each with the address that fails. They may also be down.
    pub fn unreachable_voters(&self) -> Vec<(u64, String)> {
        let membership = self.metrics().membership_config;
        let all = membership.voter_ids().map(|id| (id, self.peers.checks(id)));
        let broken = all.filter(|(_, checks)| checks.failures >= FAILURES);
        broken.map(|(id, checks)| (id, checks.address)).collect()
    }

    /// Returns whether one of these voters cannot connect to another one.
    pub(crate) fn has_broken_link(&self, voters: &BTreeSet<u64>) -> bool {
        let mut all = voters.iter().map(|id| self.peers.checks(*id));
        all.any(|it| it.failures >= FAILURES || it.reported.iter().any(|to| voters.contains(to)))
    }
}
