//! Lets another node take the name and the addresses of a voter that is down, as after a restart with an empty volume.
//!
//! The others still call those addresses. Neither side may take the other for its own, and neither may be silent.

use std::time::Duration;

use common::types::Consistency;
use rand::{RngExt, seq::IteratorRandom};
use simulator::Ending;

use super::{
    Checked, History,
    ledger::{read_at, write_at},
};
use crate::harness::{cluster::Access, simulation::tell};

const PROMISE: &str = "a node is a member only with its data directory";

/// A node has started and met the others within this time.
const STARTED_WITHIN: Duration = Duration::from_secs(3);

/// The exit code of a node that refuses its data directory.
const REFUSES_DATA: u8 = 3;

impl History {
    pub(super) async fn meet_a_stranger(&mut self) -> Checked<bool> {
        if self.voters.len() < 3 {
            return Ok(false);
        }
        self.wake_all().await?;

        // The others forward requests to a leader until they miss it.
        let absent = match self.leader().await {
            Some((leader, _)) if self.rng.random() => leader,
            _ => *self.voters.iter().choose(&mut self.rng).expect("a voter"),
        };
        self.crash(absent);

        let stranger = self.cluster.add_open(&self.plan.settings());
        let (name, [client, peer]) = (format!("n{}", absent + 1), self.place_of(absent));
        tell(format_args!("STEP: n{} poses as {name}", stranger + 1));
        self.cluster.member(stranger).rename(&name);
        self.cluster.member(stranger).move_to(&client, &peer);
        self.never_joined.insert(stranger);

        match self.plan.access == Access::Open && self.rng.random_ratio(1, 3) {
            true => self.refuse_a_founder(stranger).await?,
            false => self.report_a_cluster(stranger).await?,
        }

        self.crash(stranger);
        self.wake_all().await?;
        self.await_healthy().await?;
        Ok(true)
    }

    /// Starts the stranger with the list of a founder. It has forgotten its votes, so it must exit.
    async fn refuse_a_founder(&mut self, stranger: usize) -> Checked {
        let members = self.voters.iter().map(|it| &self.cluster.members()[*it]);
        let peers = Vec::from_iter(members.map(|it| format!("{}={}", it.name(), it.peer())));
        self.cluster
            .member(stranger)
            .set(&["--peers", &peers.join(",")]);

        self.boot(stranger);
        self.pass(STARTED_WITHIN).await?;
        match self.machine(stranger).ending() {
            Some(Ending::Exited(REFUSES_DATA)) => Ok(()),
            other => Err(format!("{PROMISE}: an empty founder ends with {other:?}")),
        }
    }

    /// Starts the stranger as a cluster of one. Both clusters must keep serving their own data, and raise an alarm.
    async fn report_a_cluster(&mut self, stranger: usize) -> Checked {
        self.boot(stranger);
        self.pass_up_to(Duration::from_secs(1)).await?;
        self.write_beside(stranger).await;
        self.pass(STARTED_WITHIN).await?;
        self.await_sound("a majority serves beside a stranger")
            .await?;

        // The test has no credentials for a stranger at the address of a secured member.
        if self.plan.access == Access::Closed {
            return Ok(());
        }
        let voters = Vec::from_iter(self.running_voters());
        self.await_one_cluster(&[], &voters).await?;
        self.await_one_cluster(&[], &[stranger]).await?;

        let address = self.cluster.address(stranger);
        let keys = match write_at(address, "stranger").await {
            Ok(_) => read_at(address, Consistency::Linearizable).await,
            Err(error) => Err(error),
        };
        match keys.map(|keys| keys.len()) {
            Ok(1) => Ok(()),
            other => Err(format!("{PROMISE}: a stranger has {other:?} keys")),
        }
    }
}
