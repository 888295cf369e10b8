//! Keys and leases that expire.

use std::time::{Duration, Instant};

use common::{
    Client, Error, Rejection,
    types::{
        Consistency, Get, GrantLease, KeepAliveLease, Lifetime, Put, RevokeLease,
        TransferLeaderRequest,
    },
};

use crate::harness::cluster::{Cluster, contents, wait_for};

fn put(key: impl Into<bytes::Bytes>, lifetime: Lifetime) -> Put {
    let mut request = Put::new("default", key, "v");
    request.lifetime = lifetime;
    request
}

fn ttl(millis: u64) -> Lifetime {
    Lifetime::Ttl(Duration::from_millis(millis))
}

async fn exists(client: &Client, key: &'static str) -> bool {
    let request = Get::new("default", key);
    client
        .read(request, Consistency::Linearizable)
        .await
        .expect("get")
        .entry
        .is_some()
}

async fn an_expired_key_does_not_reappear() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let began = Instant::now();
    client.write(put("k", ttl(700))).await.expect("put");
    let mut members = Vec::new();
    for index in 0..3 {
        members.push(cluster.direct(index).await);
    }
    // Read through all members in turn. Once the key is missing, it stays missing.
    let mut gone = None;
    let deadline = Instant::now() + Duration::from_secs(30);
    for member in members.iter().cycle() {
        let found = member.get("default", "k", Consistency::Linearizable).await;
        match (found.expect("get").entry, gone) {
            (Some(entry), None) => {
                let left = entry.ttl.expect("TTL");
                assert!(left <= Duration::from_millis(700), "{left:?}");
            }
            (Some(entry), Some(since)) => panic!("expired after {since:?}, but found {entry:?}"),
            (None, None) => {
                assert!(
                    began.elapsed() >= Duration::from_millis(650),
                    "expired early"
                );
                gone = Some(began.elapsed());
            }
            (None, Some(since)) if began.elapsed() > since + Duration::from_millis(300) => break,
            (None, Some(_)) => {}
        }
        assert!(Instant::now() < deadline, "the key does not expire");
    }
    // It is deleted on every member, without a read.
    wait_for("every member deletes the key", async || {
        for member in &members {
            if !contents(member, "default", Consistency::STALE)
                .await
                .is_empty()
            {
                return None;
            }
        }
        Some(())
    })
    .await;
}

simulated!(an_expired_key_does_not_reappear);

async fn expiry_survives_a_leader_change_and_a_restart(store: &str) {
    let mut cluster = Cluster::start(&["--store", store]).await;
    let client = cluster.client().await;
    let began = Instant::now();
    client.write(put("short", ttl(3_000))).await.expect("put");
    client
        .write(put("long", ttl(3_600_000)))
        .await
        .expect("put");
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    cluster.leader().await;
    assert!(exists(&client, "short").await || began.elapsed() > Duration::from_secs(3));
    wait_for("the key expires", async || {
        (!exists(&client, "short").await).then_some(())
    })
    .await;
    assert!(began.elapsed() > Duration::from_secs(3), "expired early");
    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
    let long = client.namespace("default").get("long").await.expect("get");
    assert!(long.expect("key").ttl.is_some(), "the TTL is lost");
}

on_both_stores!(expiry_survives_a_leader_change_and_a_restart);

async fn keys_expire_with_their_lease() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let grant = |seconds| GrantLease {
        ttl: Duration::from_secs(seconds),
    };
    cluster.followers_connected().await;
    // Nothing renews the lease until the leader is killed.
    let lease = client.write(grant(3)).await.expect("lease").id;
    for n in 0..10 {
        let request = put(format!("k{n}"), Lifetime::Lease(lease));
        client.write(request).await.expect("put");
    }
    let described = client.describe_lease(lease).await.expect("lease");
    assert_eq!((described.lease.keys, described.keys.len()), (10, 10));
    // Keep the lease alive for longer than its TTL, across a leader change.
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    let began = Instant::now();
    wait_for("more than the TTL has passed", async || {
        let request = KeepAliveLease { id: lease };
        let kept = client.write(request).await;
        kept.expect("lease is kept alive");
        (began.elapsed() > Duration::from_secs(4)).then_some(())
    })
    .await;
    assert!(exists(&client, "k9").await);
    wait_for("the keys expire", async || {
        (!exists(&client, "k0").await).then_some(())
    })
    .await;
    assert!(!exists(&client, "k9").await, "all keys expire together");
    let gone = client.describe_lease(lease).await;
    assert_eq!(
        gone,
        Err(Error::Rejected(Rejection::LeaseNotFound { id: lease }))
    );
    let late = client.write(put("k", Lifetime::Lease(lease))).await;
    assert_eq!(
        late,
        Err(Error::Rejected(Rejection::LeaseNotFound { id: lease }))
    );

    let lease = client.write(grant(3600)).await.expect("lease").id;
    client
        .write(put("k", Lifetime::Lease(lease)))
        .await
        .expect("put");
    let listed = client.leases(None).await;
    let listed = listed.expect("leases").leases;
    assert_eq!(listed.len(), 1);
    assert_eq!((listed[0].id, listed[0].keys), (lease, 1));
    let revoke = RevokeLease { id: lease };
    let revoked = client.write(revoke).await.expect("revoked");
    assert_eq!(revoked.deleted, 1);
    assert!(!exists(&client, "k").await);
    let again = client.write(revoke).await;
    assert_eq!(
        again,
        Err(Error::Rejected(Rejection::LeaseNotFound { id: lease }))
    );
}

// With real processes, ten syncs of a busy disk outlast the lease.
simulated!(keys_expire_with_their_lease);

async fn a_new_leader_gives_no_time_back() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let hour = Duration::from_secs(3600);
    let request = put("k", Lifetime::Ttl(hour));
    client.write(request).await.expect("put");
    let age = async || {
        let read = client.read(Get::new("default", "k"), Consistency::Linearizable);
        let entry = read.await.expect("get").entry.expect("entry");
        hour - entry.ttl.expect("TTL")
    };
    // The next leader counts from the moment at which it applied the put.
    cluster.settled().await;
    let applied = age().await;
    wait_for("the cluster has been idle for 3 s", async || {
        (age().await > applied + Duration::from_secs(3)).then_some(())
    })
    .await;
    let transfer = client.transfer_leader(TransferLeaderRequest { to: None });
    transfer.await.expect("transfer");
    let age = age().await;
    assert!(age > Duration::from_secs(2), "{age:?}");
}

simulated!(a_new_leader_gives_no_time_back);

async fn a_lease_survives_an_outage_that_is_longer_than_its_ttl() {
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(leader).await;
    let ttl = Duration::from_secs(4);
    let id = client.write(GrantLease { ttl }).await.expect("lease").id;
    let others = || (0..3).filter(|index| *index != leader);
    for index in others() {
        cluster.member(index).kill();
    }
    // The survivor may have lost an election, and then reports no time since a quorum.
    let began = Instant::now();
    wait_for("the outage is longer than the TTL", async || {
        (began.elapsed() > ttl).then_some(())
    })
    .await;
    // With one more member, there is a majority again.
    for index in others().take(1) {
        cluster.member(index).start();
    }
    let renewed = client.write(KeepAliveLease { id }).await;
    renewed.expect("the lease is live");
}

simulated!(a_lease_survives_an_outage_that_is_longer_than_its_ttl);
