//! Scenario 13: the clock of one member is changed by ten minutes in both directions, while it is a
//! follower and while it leads. Keys and leases expire on time.

use std::time::{Duration, Instant};

use common::{
    Client,
    types::{Consistency, Get, GrantLease, Lifetime, Put},
};

use super::failpoints::promote;
use crate::harness::{
    cluster::wait_for,
    faults::clocks::WallClock,
    run::{Plan, Run},
    skip,
};

/// The wall clock of a member is changed.
const CLOCK: &str = "clock changed";

/// TTL of keys and leases.
const TTL: Duration = Duration::from_secs(4);

/// How much earlier they may expire. The clock of a new leader may be a second ahead.
const EARLY: Duration = Duration::from_secs(1);

/// Keys that expire.
struct ExpiringKeys {
    client: Client,
    keys: [&'static str; 2],
    created: Instant,
}

impl ExpiringKeys {
    /// Writes a key with a TTL, and a key with a lease.
    async fn new(run: &Run) -> Self {
        let client = run.cluster.client().await;
        let keys = ["with a TTL", "with a lease"];
        let created = Instant::now();
        let lease = client.write(GrantLease { ttl: TTL }).await;
        let lease = lease.expect("lease").id;
        for (key, lifetime) in keys
            .into_iter()
            .zip([Lifetime::Ttl(TTL), Lifetime::Lease(lease)])
        {
            let mut put = Put::new("default", key, "v");
            put.lifetime = lifetime;
            client.write(put).await.expect("put");
        }
        Self {
            client,
            keys,
            created,
        }
    }

    async fn exists(&self, key: &'static str) -> bool {
        let get = Get::new("default", key);
        let found = self
            .client
            .read(get, Consistency::Linearizable)
            .await
            .expect("get");
        found.entry.is_some()
    }

    /// Waits until both keys have expired, and asserts that they did not expire early.
    async fn assert_expiry(&self) {
        for key in self.keys {
            wait_for("the key expires", async || {
                let exists = self.exists(key).await;
                let age = self.created.elapsed();
                assert!(exists || age > TTL - EARLY, "{key}: expired after {age:?}");
                (!exists).then_some(())
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s13_clock_is_changed() {
    let plan = Plan::new("rocksdb");
    let mut cluster = plan.prepare();
    let shifted = 0;
    let mut clock = match WallClock::of(&mut cluster, shifted) {
        Ok(clock) => clock,
        Err(why) => {
            skip(format!("scenario 13, changed clocks: {why}"));
            return;
        }
    };
    let mut run = Run::start_prepared(cluster, plan).await;
    // Each step changes the clock by ten or twenty minutes.
    for (leads, ahead) in [(false, -600), (true, 600)] {
        let leader = if leads { shifted } else { 1 };
        promote(&run, leader).await;
        let expiring = ExpiringKeys::new(&run).await;
        run.start_fault(CLOCK, format!("n1 {ahead:+} s, leader: {leads}"));
        clock.set(ahead);
        // Members log each leader change, so the log shows the new time.
        promote(&run, 2).await;
        promote(&run, leader).await;
        if clock.is_seen(&run.cluster.members()[shifted]) {
            run.confirm_fault(CLOCK);
        }
        expiring.assert_expiry().await;
        run.recover().await;
    }
    run.finish(60).await;
}
