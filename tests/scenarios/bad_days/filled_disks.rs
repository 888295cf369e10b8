//! Disks that the members fill themselves.

use std::{pin::pin, time::Duration};

use common::{
    Client, Error,
    protocol::{Configure, Recipient},
    transport::connect,
    types::{SetNamespace, TransferLeaderRequest},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{sleep, timeout};

use super::world::Redis;
use crate::harness::{
    cluster::Cluster,
    resp::{command, show},
    simulation::{machine, tell},
};

const VALUE: usize = 128 << 10;

async fn start(mebibytes: [u64; 3]) -> Cluster {
    tell(format_args!("the disks have {mebibytes:?} MiB"));
    let cluster = Cluster::prepare(3, &[]);
    for (member, size) in cluster.members().iter().zip(mebibytes) {
        machine(member).set_capacity(size << 20);
    }
    cluster.started().await
}

/// Fills the disks as far as `health` allows. Then a member loses its disk, and another one misses much log.
pub(super) async fn a_member_can_be_replaced(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = start([rng.random_range(48..100); 3]).await;
    cluster.turn_off_history("default").await;
    let client = cluster.client().await;
    let space = client.namespace("default");
    let mut keys = 0;
    loop {
        match space.put(keys.to_string(), vec![1; VALUE]).await {
            Ok(_) => keys += 1,
            Err(Error::ReadOnly { .. }) => break,
            Err(error) => panic!("{error}"),
        }
        sleep(Duration::from_millis(50)).await;
    }
    while !raftctl::problems(&client, &client.addresses())
        .await
        .expect("health")
        .is_empty()
    {
        keys -= 1;
        space.delete(keys.to_string()).await.expect("delete");
        sleep(Duration::from_millis(500)).await;
    }
    tell(format_args!("the cluster is healthy with {keys} values"));
    assert!(keys > 50);

    let lost = rng.random_range(0..3);
    cluster.member(lost).kill();
    cluster.member(lost).wipe();
    cluster.allow_rejoin(lost);
    cluster.member(lost).start();
    cluster.await_voters().await;

    cluster.member(rng.random_range(0..3)).kill();
    for _ in 0..80 {
        // The log alone may fill the disk for a moment.
        let _ = space.put("0", vec![2; VALUE]).await;
        sleep(Duration::from_millis(200)).await;
    }
    cluster.start_all();
    cluster.assert_replicas_equal("default").await;
    assert_eq!(cluster.replica(lost, "default").await.len(), keys);
}

/// Starts a cluster that has the cache `pages`.
async fn with_cache(mebibytes: [u64; 3]) -> (Cluster, Client) {
    let cluster = start(mebibytes).await;
    let client = cluster.client().await;
    let limits = SetNamespace {
        name: "pages".to_owned(),
        ..SetNamespace::default()
    };
    let cache = Configure {
        recipient: Recipient::New,
        limits,
        evict: Some(true),
        ..Configure::default()
    };
    client.configure(&cache).await.expect("namespace");
    (cluster, client)
}

async fn a_cache_leaves_the_disks_to_other_namespaces() {
    let (cluster, client) = with_cache([1000, 100, 100]).await;
    // The leader has space, so it must act on what the others report.
    if cluster.leader().await != 0 {
        let transfer = TransferLeaderRequest { to: Some(1) };
        client.transfer_leader(transfer).await.expect("transfer");
    }
    for number in 0..1000 {
        client
            .namespace("pages")
            .put(number.to_string(), vec![1; VALUE])
            .await
            .expect("the writer of a cache waits");
        client
            .namespace("default")
            .put("order", "paid")
            .await
            .expect("no cache takes the disk");
    }
    assert!(client.namespace("pages").count("").await.expect("count") > 100);
}

async fn a_redis_client_does_not_wait_behind_the_writer_of_a_cache() {
    let (cluster, _) = with_cache([100; 3]).await;
    let address = cluster.address(cluster.leader().await);
    let open = async || Redis(connect(address, None).await.expect("connection"));
    let (mut pages, mut orders) = (open().await, open().await);
    assert_eq!(pages.run("SELECT pages").await, "OK");
    let (page, mut overtaken) = ("p".repeat(VALUE), 0);
    for number in 0..1000 {
        pages.send(&command(&format!("SET {number} {page}"))).await;
        let mut stored = pin!(pages.receive());
        let mut waits = 0;
        let reply = loop {
            if let Ok(reply) = timeout(Duration::from_millis(50), &mut stored).await {
                break reply;
            }
            assert_eq!(orders.run("SET order paid").await, "OK");
            waits += 1;
        };
        assert_eq!(show(&reply), "OK");
        overtaken = overtaken.max(waits);
    }
    assert!(
        overtaken > 2,
        "at most {overtaken} writes have passed one that waited"
    );
}

simulated!(a_cache_leaves_the_disks_to_other_namespaces);
simulated!(a_redis_client_does_not_wait_behind_the_writer_of_a_cache);
