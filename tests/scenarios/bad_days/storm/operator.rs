//! What an operator does: changes of the membership, and large changes.

use std::time::Duration;

use common::{
    Client,
    types::{Member, Operation, Put, RemoveMemberRequest, TransferLeaderRequest, Txn},
};
use rand::RngExt;
use tokio::{
    task::spawn_local,
    time::{Instant, interval, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Promise, SOUND_WITHIN, Storm, TICK, clients::RENEWED};
use crate::harness::simulation::{change_link, tell};

/// The namespace of large values. It has no history.
pub(super) const BULK: &str = "bulk";

/// The size of a large value.
const LARGE: usize = 100_000;

/// The bytes per second of the link to a member that joins under load.
const SLOW_LINK: u64 = 15 * LARGE as u64;

/// A change of the membership must end within this time. Three transfers over the slow link take less.
const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// Returns the members that the cluster has now.
async fn members(client: &Client) -> Vec<Member> {
    // The reply to a write names the leader.
    let _ = client.namespace("default").put("probe", "").await;
    let mut statuses = Vec::new();
    for address in client.addresses() {
        statuses.extend(client.status_of(&address, Duration::from_secs(1)).await);
    }
    let latest = statuses.into_iter().max_by_key(|it| it.applied);
    latest.map(|it| it.members).unwrap_or_default()
}

/// Tries once to remove the members that are no founders.
async fn remove_newcomers(client: Client, founders: usize) {
    for member in members(&client).await {
        if member.name[1..].parse::<usize>().expect("number") > founders {
            let (id, force) = (member.id, false);
            let _ = client
                .remove_member(RemoveMemberRequest { id, force })
                .await;
        }
    }
}

impl Storm {
    /// Begins a random change of the membership. The faults may delay or prevent it.
    pub(super) fn change_members(&mut self) {
        let client = self.client();
        match self.rng.random_range(0..3) {
            0 if self.cluster.members().len() < self.plan.members + 2 => _ = self.add_member(),
            1 => {
                tell("the operator removes the new members");
                self.requests
                    .spawn_local(remove_newcomers(client, self.plan.members));
            }
            _ => {
                tell("the operator transfers the leadership");
                let transfer = TransferLeaderRequest { to: None };
                self.requests
                    .spawn_local(async move { _ = client.transfer_leader(transfer).await });
            }
        }
    }

    fn add_member(&mut self) -> usize {
        let peers = self.peers_of(usize::MAX);
        let index = self
            .cluster
            .add(&[&["--join", &peers], &self.plan.settings()[..]].concat());
        tell(format_args!("n{} joins", index + 1));
        if self.plan.has_host_names {
            self.cluster.member(index).use_host_name();
        }
        self.apply_faults();
        self.cluster.member(index).start();
        index
    }

    /// Removes the new members, and waits until the founders are the only ones, and all vote.
    pub(super) async fn settle_members(&mut self) {
        self.requests.abort_all();
        let (founders, began) = (self.plan.members, Instant::now());
        loop {
            // While the first founder waits to join, a client gets its local token, which a restart replaces.
            let client = self.client();
            self.tend().await;
            remove_newcomers(client.clone(), founders).await;
            let members = members(&client).await;
            let mut is_settled = members.len() == founders && members.iter().all(|it| it.voter);
            // A founder with an empty disk is listed under its old id until it has joined again.
            for founder in 0..founders {
                let id = self.cluster.status(founder).await.map(|it| it.id);
                is_settled &= members.iter().any(|it| Some(it.id) == id);
            }
            if is_settled && self.cluster.running().len() == founders {
                return;
            } else if is_settled {
                // One that has not joined yet must not do so later.
                (founders..self.cluster.members().len())
                    .for_each(|it| _ = self.cluster.member(it).kill());
            } else if began.elapsed() > self.stretch(ENDS_WITHIN) {
                let members = Vec::from_iter(members.iter().map(|it| (&it.name, it.id, it.voter)));
                let what = format!(
                    "the members are still {members:?}; health says {:?}",
                    self.problems().await
                );
                return self.violated(Promise::LoopsEnd, None, what);
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Stores large values, as far as the cluster takes them.
    pub(super) async fn fill(&mut self, values: usize, bytes: usize) {
        tell(format_args!(
            "clients store {values} values of {bytes} bytes"
        ));
        let space = self.client().namespace(BULK);
        for number in 0..values {
            if let Err(error) = space.put(number.to_string(), vec![1; bytes]).await {
                return tell(format_args!("value {number} is refused: {error}"));
            }
        }
    }

    pub(super) async fn create_bulk(&self) {
        self.cluster.turn_off_history(BULK).await;
    }

    /// Adds a member, whose link is three times as fast as the writes.
    pub(super) async fn join_under_load(&mut self) {
        let values = self.rng.random_range(20..80);
        self.fill(values, LARGE).await;
        let space = self.client().namespace(BULK);
        let _writer = AbortOnDropHandle::new(spawn_local(async move {
            let mut pace = interval(Duration::from_secs(3 * LARGE as u64) / SLOW_LINK as u32);
            loop {
                pace.tick().await;
                let _ = space.put("busy", vec![2; LARGE]).await;
            }
        }));
        let (index, began) = (self.add_member(), Instant::now());
        let (founders, new) = self.cluster.members().split_at(index);
        for founder in founders {
            change_link(founder, &new[0], |link| link.rate = Some(SLOW_LINK));
        }
        let (client, name) = (self.client(), new[0].name().to_owned());
        while !members(&client)
            .await
            .iter()
            .any(|it| it.name == name && it.voter)
        {
            if began.elapsed() > ENDS_WITHIN {
                let count = self.snapshots_received(index);
                let what = format!("{name} has received {count} snapshots, and is still no voter");
                return self.violated(Promise::LoopsEnd, Some(index), what);
            }
            self.pass(Duration::from_secs(1)).await;
        }
        tell(format_args!("{name} is a voter"));
    }

    /// Imports keys beside those that clients renew, and takes them back with an undo or a delete.
    pub(super) async fn large_change(&mut self, keys: usize, is_undo: bool) {
        // The faults may have let those keys expire, and an undo rightly deletes a key that is younger than its target.
        let began = Instant::now();
        while !self.clients.have_renewed(began) {
            if began.elapsed() > SOUND_WITHIN {
                let what = "a client cannot renew its key".to_owned();
                return self.violated(Promise::Progress, None, what);
            }
            self.pass(TICK).await;
        }
        let client = self.cluster.client().await;
        let before = client.revision().await.expect("revision");
        for first in (0..keys).step_by(1000) {
            let put = |number| Operation::Put(Put::new(RENEWED, format!("wrong/{number}"), "x"));
            let then = (first..first + 1000).map(put).collect();
            client
                .write(Txn {
                    then,
                    ..Txn::default()
                })
                .await
                .expect("import");
        }
        let space = client.namespace(RENEWED);
        if is_undo {
            tell(format_args!("the operator undoes an import of {keys} keys"));
            space.undo_prefix("").to(before).await.expect("undo");
        } else {
            tell(format_args!("the operator deletes {keys} keys"));
            space.delete_prefix("wrong/").await.expect("delete");
        }
        tell("the large change has ended");
        assert_eq!(space.count("wrong/").await, Ok(0));
    }
}
