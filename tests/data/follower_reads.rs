//! Linearizable reads on a follower are never older than an acknowledged write.

use std::time::Duration;

use common::{
    protocol::{DataClient, Witness},
    transport::{Hello, HelloReply, LATEST_PROTOCOL, MAX_REPLY_BYTES, Service, reframe},
    types::{Consistency, Put},
};
use tarpc::client::Config;

use crate::harness::cluster::{Cluster, greet, wait_for, within};

#[tokio::test]
async fn a_follower_shows_each_acknowledged_write_even_if_it_lags() {
    let (cluster, links) = Cluster::prepare_behind_links(3, &[], 1);
    let cluster = cluster.started().await;
    let (client, follower) = (cluster.client().await, cluster.follower().await);
    let direct = cluster.direct(follower).await;
    for number in 0..100 {
        if number == 90 {
            links.isolate(follower);
        }
        let value = number.to_string();
        let put = Put::new("default", "k", value.clone());
        client.write(put).await.expect("put");
        match direct.get("default", "k", Consistency::Linearizable).await {
            Ok(found) => assert_eq!(found.entry.expect("the key").value, value),
            // After some seconds, it knows no leader.
            Err(error) => return assert!(number >= 90 && error.is_retryable(), "{error}"),
        }
    }
}

async fn only_a_voter_in_the_same_term_replaces_the_round_of_the_leader() {
    let mut cluster = Cluster::start(&["--election-timeout", "3s"]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.settled().await;
    let status = wait_for("a status", async || cluster.status(follower).await).await;
    let hello = Hello {
        protocol: LATEST_PROTOCOL,
        ..Hello::new(Service::Data, true)
    };
    let (connection, reply) = greet(cluster.address(leader), hello).await.expect("hello");
    assert!(matches!(reply, HelloReply::Welcome(_)), "{reply:?}");
    let data = DataClient::new(Config::default(), reframe(connection, MAX_REPLY_BYTES)).spawn();
    let ask = async |witness, timeout| {
        let reply = data.read_index(within(timeout), witness).await;
        reply.ok()?.ok()
    };
    let valid = Witness {
        cluster: u128::from_str_radix(&status.cluster_id, 16).expect("id"),
        id: status.id,
        term: status.term,
    };

    for index in (0..3).filter(|index| *index != leader) {
        cluster.member(index).kill();
    }
    let confirmed = ask(valid, Duration::from_secs(30)).await;
    assert!(confirmed.is_some_and(|it| it.index >= status.applied));
    let (cluster, id, term) = (!valid.cluster, 9, valid.term + 1);
    for witness in [
        Witness { cluster, ..valid },
        Witness { id, ..valid },
        Witness { term, ..valid },
    ] {
        assert_eq!(ask(witness, Duration::from_millis(300)).await, None);
    }
}

simulated!(only_a_voter_in_the_same_term_replaces_the_round_of_the_leader);
