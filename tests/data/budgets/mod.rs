//! The most expensive form of each command stops no member and causes no election.
//!
//! Each protocol has a table. A command that is missing from its table fails the test.
//!
//! `make test-load` runs these tests one at a time, because other clusters could delay heartbeats. Each table uses only
//! one of the stores.

mod collections;
mod etcd;
mod native;
mod redis;
mod together;

use crate::harness::cluster::{Cluster, FAST_ELECTIONS, wait_for};

/// The memory of each member.
const MEMORY: u64 = 512 << 20;

/// Three members with little memory, and the term in which they started.
struct Limited {
    cluster: Cluster,
    term: u64,
}

impl Limited {
    async fn start(store: &str) -> Self {
        // No command may cause an election with the default settings of the product.
        Self::with(&[["--store", store], FAST_ELECTIONS].concat()).await
    }

    async fn with(settings: &[&str]) -> Self {
        let mut cluster = Cluster::prepare(3, settings);
        for member in cluster.members_mut() {
            member.limit_memory(MEMORY);
        }
        cluster.start_all();
        let term = wait_for("the new cluster has its feature level", async || {
            let leader = cluster.leader().await;
            let details = cluster.details(leader).await?;
            let term = cluster.status(leader).await?.term;
            (details.level == details.supported_level).then_some(term)
        })
        .await;
        Self { cluster, term }
    }

    /// Asserts that all members run, and are still in the first term.
    async fn assert_unharmed(&mut self, after: &str) {
        for index in 0..3 {
            let member = self.cluster.member(index);
            assert!(!member.has_exited(), "{after} ends {}", member.name());
            let peak = member.peak_memory();
            assert!(peak < MEMORY, "{after} takes {peak} bytes");
            let status = wait_for("the member responds", async || {
                self.cluster.status(index).await
            });
            assert_eq!(status.await.term, self.term, "{after} causes an election");
        }
        // Otherwise the next request could time out behind this one.
        self.cluster.settled().await;
    }
}
