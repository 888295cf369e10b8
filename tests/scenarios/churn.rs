//! Scenario 21: a secured cluster goes through random changes of its members, with kills in between.
//!
//! The three founders keep their addresses, because some clients know no others. Up to two more members come and go.

use std::time::Duration;

use common::{Error, types::RemoveMemberRequest};
use rand::{RngExt, seq::IndexedRandom};

use crate::{
    cluster::membership::{members, operator},
    harness::{
        cluster::wait_for,
        run::{Plan, Run},
        variable,
    },
};

const FOUNDERS: usize = 3;
const MOST_MEMBERS: usize = 5;

/// A member is killed this long after a change has begun, at most. A change takes about as long.
const LATEST_KILL_MS: u64 = 600;

struct Churn {
    run: Run,
    plan: Plan,
    /// The indexes of the nodes that are to be members.
    wanted: Vec<usize>,
}

impl Churn {
    fn any_member(&mut self) -> usize {
        *self.wanted.choose(&mut self.run.rng).expect("a member")
    }

    /// Lets a node with an empty directory join through the other members.
    async fn join(&mut self, index: usize) {
        let cluster = &mut self.run.cluster;
        let others = self.wanted.iter().filter(|other| **other != index);
        let peers = Vec::from_iter(others.map(|other| cluster.members()[*other].peer())).join(",");
        for flag in ["--peers", "--ca", "--join", "--token"] {
            cluster.member(index).unset(flag);
        }
        cluster.member(index).set(&["--join", &peers]);
        cluster.give_token(index);
        self.run.restart(index).await;
    }

    async fn add(&mut self) {
        let index = self.run.cluster.add(&self.plan.arguments());
        self.run.note(format!("n{} joins", index + 1));
        self.run.cluster.member(index).set(&["--rejoin"]);
        self.wanted.push(index);
        self.join(index).await;
    }

    async fn replace(&mut self, index: usize) {
        self.run.note(format!("n{} loses its disk", index + 1));
        self.run.kill(index).await;

        // A node may have been killed before it created its directory.
        let member = self.run.cluster.member(index);
        if member.data().exists() {
            member.wipe();
        }
        self.join(index).await;
    }

    /// Removes the youngest member, while another one is killed and restarted.
    async fn remove(&mut self) {
        let index = self.wanted.pop().expect("a member");
        self.run.note(format!("n{} is removed", index + 1));
        let id = self.run.cluster.status(index).await.expect("status").id;
        let client = operator(&self.run.cluster).await;

        let request = RemoveMemberRequest { id, force: false };
        let removing = wait_for("the member is removed", async || {
            let reply = client.remove_member(request).await;
            matches!(reply, Ok(_) | Err(Error::MemberNotFound { .. })).then_some(())
        });
        tokio::join!(removing, self.kill_one());
        assert_eq!(
            self.run.cluster.member(index).exited().await.code(),
            Some(6)
        );
    }

    async fn pause(&mut self) {
        let millis = self.run.rng.random_range(0..LATEST_KILL_MS);
        self.run.wait(Duration::from_millis(millis)).await;
    }

    async fn kill_one(&mut self) {
        self.pause().await;
        let victim = self.any_member();
        self.run.kill(victim).await;
        self.pause().await;
        self.run.restart(victim).await;
    }

    async fn change(&mut self) {
        match self.run.rng.random_range(0..4) {
            0 if self.wanted.len() < MOST_MEMBERS => self.add().await,
            1 if self.wanted.len() > FOUNDERS => return self.remove().await,
            kind => {
                let index = self.any_member();
                self.replace(index).await;

                // The replacement may fail, too.
                if kind == 2 {
                    self.pause().await;
                    self.replace(index).await;
                }
            }
        }
        self.kill_one().await;
    }

    /// Waits until the wanted nodes are the voters, and there is no other member.
    async fn settle(&mut self) {
        let cluster = &self.run.cluster;
        wait_for("the change is complete", async || {
            let listed = members(cluster).await?;
            for index in &self.wanted {
                let id = cluster.status(*index).await?.id;
                listed
                    .iter()
                    .find(|member| member.id == id && member.voter)?;
            }
            (listed.len() == self.wanted.len()).then_some(())
        })
        .await;
        self.run.recover().await;
    }
}

/// `RAFTNODE_CHANGES` sets the number of changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s21_members_come_and_go() {
    let plan = Plan::new("rocksdb");
    let mut cluster = plan.prepare();
    for member in cluster.members_mut() {
        member.set(&["--rejoin"]);
    }
    let mut churn = Churn {
        run: Run::start_prepared(cluster, plan.clone()).await,
        plan,
        wanted: (0..FOUNDERS).collect(),
    };

    for _ in 0..variable("RAFTNODE_CHANGES", 4) {
        churn.change().await;
        churn.settle().await;
    }
    churn.run.finish(200).await;
}
