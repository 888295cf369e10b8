//! Stale reads report their staleness, and fail if it exceeds the limit of the caller.

use std::time::Duration;

use common::{
    Error,
    types::{Consistency, Get, List, Put, Staleness},
};

use crate::harness::cluster::{Cluster, Direct, free_port, wait_for};

/// Far above the staleness of a member that is in contact with its leader.
const CONNECTED: Duration = Duration::from_secs(20);

fn at_most(max_age: Duration) -> Consistency {
    Consistency::Stale {
        max_age: Some(max_age),
    }
}

async fn staleness(direct: &Direct, consistency: Consistency) -> Result<Staleness, Error> {
    let reply = direct.get("default", "k", consistency).await?;
    Ok(reply.staleness.expect("stale reads report their staleness"))
}

#[tokio::test]
async fn stale_reads_report_their_staleness() {
    let cluster = Cluster::start(&[]).await;
    let put = cluster
        .client()
        .await
        .write(Put::new("default", "k", "v"))
        .await;
    let written = put.expect("put").revision;
    cluster.settled().await;
    for index in 0..3 {
        let direct = cluster.direct(index).await;
        let listing = || List {
            namespace: "default".to_owned(),
            ..List::default()
        };
        for consistency in [Consistency::STALE, at_most(CONNECTED)] {
            let got = direct.get("default", "k", consistency).await.expect("get");
            let listed = direct.read(listing(), consistency).await.expect("list");
            let counted = direct.count("default", consistency).await.expect("count");
            for reported in [got.staleness, listed.staleness, counted.staleness] {
                let reported = reported.expect("stale reads report their staleness");
                assert!(reported.applied >= written, "{reported:?}");
                assert!(
                    reported.age.is_some_and(|age| age < CONNECTED),
                    "{reported:?}"
                );
            }
        }
        let fresh = Consistency::Linearizable;
        let got = direct.get("default", "k", fresh).await.expect("get");
        let listed = direct.read(listing(), fresh).await.expect("list");
        let counted = direct.count("default", fresh).await.expect("count");
        for reported in [got.staleness, listed.staleness, counted.staleness] {
            assert_eq!(reported, None);
        }
    }
}

#[tokio::test]
async fn an_isolated_member_becomes_stale() {
    let mut cluster = Cluster::start(&[]).await;
    let put = cluster
        .client()
        .await
        .write(Put::new("default", "k", "v"))
        .await;
    put.expect("put");
    cluster.settled().await;
    let leader = cluster.leader().await;
    let last = (leader + 1) % 3;
    for index in (0..3).filter(|index| *index != last) {
        cluster.member(index).kill();
    }
    let direct = cluster.direct(last).await;
    let max_age = Duration::from_millis(500);
    let age = wait_for("the staleness exceeds the limit", async || match staleness(
        &direct,
        at_most(max_age),
    )
    .await
    {
        Ok(_) => None,
        Err(Error::TooStale {
            age,
            max_age: limit,
        }) => {
            assert_eq!(limit, max_age);
            Some(age.expect("member had contact with a leader"))
        }
        Err(error) => panic!("{error}"),
    })
    .await;
    assert!(age > max_age, "{age:?}");
    // Without a limit, the read still succeeds.
    let reported = staleness(&direct, Consistency::STALE).await;
    let reported = reported.expect("stale read");
    assert!(
        reported.age.is_some_and(|later| later >= age),
        "{reported:?}"
    );

    let raftctl = cluster.raftctl(last);
    let stale = ["get", "default", "k", "--consistency", "stale"];
    let limited = [&stale[..], &["--max-age", "100ms", "--timeout", "300ms"]].concat();
    let run = wait_for("the member replies within the short timeout", async || {
        let run = raftctl.run(&limited);
        (!matches!(run.code, 5..=7)).then_some(run)
    })
    .await;
    assert_eq!(run.text(), "");
    assert!(run.code == 4 && run.stderr.contains("old"), "{run:?}");
    let run = raftctl.run(&[&stale[..], &["--max-age", "1h", "-o", "json"]].concat());
    let object = &run.objects()[0];
    assert_eq!(object["value"], "v");
    assert!(
        object["age_ms"].as_u64().is_some_and(|age| age > 500),
        "{object}"
    );
    assert!(object["applied"].is_string(), "{object}");
    let run = raftctl.run(&[&stale[..], &["--meta"]].concat());
    assert!(run.text().contains("\nage  "), "{run:?}");
    let run = raftctl.run(&["count", "default", "--consistency", "stale", "-o", "json"]);
    assert!(run.objects()[0]["age_ms"].is_u64(), "{run:?}");
    let run = raftctl.run(&["ls", "default", "--consistency", "stale", "-o", "plain"]);
    assert!(run.stderr.contains("age"), "{run:?}");

    // After a restart the staleness is unknown.
    cluster.member(last).kill();
    cluster.member(last).start();
    let direct = cluster.direct(last).await;
    let reported = wait_for("the member serves reads", async || {
        staleness(&direct, Consistency::STALE).await.ok()
    })
    .await;
    assert_eq!(reported.age, None);
    let refused = staleness(&direct, at_most(Duration::from_secs(3600))).await;
    assert!(
        matches!(refused, Err(Error::TooStale { age: None, .. })),
        "{refused:?}"
    );
}

async fn a_client_skips_a_member_that_is_too_stale() {
    let mut cluster = Cluster::start(&[]).await;
    let put = cluster
        .client()
        .await
        .write(Put::new("default", "k", "v"))
        .await;
    put.expect("put");
    let lost = cluster.follower().await;
    cluster.settled().await;
    // The others use its old address, so it never hears from a leader again.
    cluster.member(lost).kill();
    let elsewhere = format!("127.0.0.1:{}", free_port());
    cluster.member(lost).set_peer(&elsewhere);
    cluster.member(lost).start();
    let direct = cluster.direct(lost).await;
    let too_stale = async || {
        let read = staleness(&direct, at_most(CONNECTED)).await;
        matches!(read, Err(Error::TooStale { age: None, .. })).then_some(())
    };
    wait_for("the member reports unknown staleness", too_stale).await;
    // The client knows only this member at first.
    let client = cluster.client_of(lost).await;
    let request = Get::new("default", "k");
    let reply = client
        .read(request, at_most(CONNECTED))
        .await
        .expect("read from another member");
    let age = reply.staleness.expect("staleness").age;
    assert!(age.is_some_and(|age| age < CONNECTED), "{age:?}");
}

simulated!(a_client_skips_a_member_that_is_too_stale);
