//! The services for locks and elections.

use std::time::Duration;

use super::{assert_fails, start};
use crate::harness::{
    cluster::wait_for,
    grpc::{Grpc, messages::*},
};

async fn grant(client: &Grpc) -> i64 {
    client.call(Grant { id: 0, ttl: 600 }).await.unwrap().id
}

async fn await_contenders(client: &Grpc, count: i64) {
    wait_for("the lock has its contenders", async || {
        (client.call(Range::prefix("l/")).await.unwrap().count == count).then_some(())
    })
    .await;
}

async fn a_lock_goes_in_order_to_those_that_still_wait() {
    let (cluster, client) = start(&[]).await;
    let lock = |lease| Lock {
        name: "l".into(),
        lease,
    };
    let holder = lock(grant(&client).await);
    let held = client.call(holder.clone()).await.unwrap();
    let mut waiting = Vec::new();
    for index in 0..3 {
        let (other, lease) = (cluster.grpc(index), grant(&client).await);
        waiting.push((
            lease,
            tokio::spawn(async move { other.call(lock(lease)).await }),
        ));
        await_contenders(&client, 2 + index as i64).await;
    }
    let [(_, leaving), (revoked, losing), (lease, staying)] = waiting.try_into().unwrap();
    leaving.abort();
    client.call(Revoke { id: revoked }).await.unwrap();
    assert_fails(losing.await.unwrap(), 2, "session is expired");
    await_contenders(&client, 2).await;
    assert_eq!(client.call(holder).await.unwrap(), held);
    assert!(!staying.is_finished());
    client.call(Unlock { key: held.key }).await.unwrap();
    assert_eq!(staying.await.unwrap().unwrap().key, format!("l/{lease:x}"));

    let hasty = client.clone().with_timeout(Duration::from_millis(500));
    hasty.call(lock(grant(&client).await)).await.unwrap_err();
    await_contenders(&client, 1).await;
}

simulated!(a_lock_goes_in_order_to_those_that_still_wait);

async fn an_observer_sees_each_winner_and_its_values() {
    let (cluster, client) = start(&[]).await;
    let name = || "l".into();
    assert_fails(
        client.call(Leader { name: name() }).await,
        2,
        "election: no leader",
    );
    let campaign = async |value: &'static str| {
        let (lease, value) = (grant(&client).await, value.into());
        client
            .call(Campaign {
                name: name(),
                lease,
                value,
            })
            .await
            .unwrap()
            .winner
    };
    let first = campaign("one").await;
    let mut observer = cluster
        .grpc(0)
        .open(Observe { name: name() })
        .await
        .unwrap();
    assert_eq!(observer.next().await.unwrap().pair.value, "one");
    let proclaim = || {
        client.call(Proclaim {
            winner: first.clone(),
            value: "moved".into(),
        })
    };
    let resign = async {
        await_contenders(&client, 2).await;
        proclaim().await.unwrap();
        client
            .call(Resign {
                winner: first.clone(),
            })
            .await
            .unwrap();
    };
    let (second, ()) = tokio::join!(campaign("two"), resign);
    for value in ["moved", "two"] {
        assert_eq!(observer.next().await.unwrap().pair.value, value);
    }
    assert_fails(proclaim().await, 2, "election: not leader");
    assert_eq!(
        client.call(Leader { name: name() }).await.unwrap().pair.key,
        second.key
    );
}

simulated!(an_observer_sees_each_winner_and_its_values);
