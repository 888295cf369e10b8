//! Replication goes on over a link that needs longer for an entry than a member usually waits. The time is simulated.

use std::time::Duration;

use crate::harness::{
    cluster::Cluster,
    simulation::{self, change_link},
};

#[test]
fn a_large_value_crosses_slow_links() {
    simulation::run(async || {
        let cluster = Cluster::start(&[]).await;
        cluster.settled().await;
        let members = cluster.members();
        for (from, step) in (0..3).flat_map(|from| [(from, 1), (from, 2)]) {
            change_link(&members[from], &members[(from + step) % 3], |it| {
                it.rate = Some(330_000)
            });
        }
        let client = cluster.client().await.with_timeout(Duration::from_secs(60));
        let space = client.namespace("default");
        space.put("large", vec![1; 1_000_000]).await.unwrap();
        space.put("small", "v").await.unwrap();
        cluster.assert_replicas_equal("default").await;
    });
}
