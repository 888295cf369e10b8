//! Scenarios 3 and 4: network partitions, including one-way cuts.

use common::{Error, types::Consistency};

use crate::harness::{
    cluster::{Direct, wait_at_most},
    faults::links::Links,
    run::{LEADER_WITHIN, Plan, Run},
};

/// Number of acknowledged calls before and during a cut.
const CALLS: usize = 100;

const CUT_OFF: &str = "leader cut off";
const FROM_LEADER: &str = "one-way cut from the leader to a follower";
const TO_LEADER: &str = "one-way cuts from the followers to the leader";

/// The namespace of the additional writes.
const NAMESPACE: &str = "partition";

/// Returns how many messages were held back on these links.
fn held(links: &Links, pairs: &[(usize, usize)]) -> u64 {
    pairs
        .iter()
        .map(|(from, to)| links.stats(*from, *to).held)
        .sum()
}

/// Waits until a majority follows another leader.
async fn another_leader(run: &Run, old: usize) -> usize {
    wait_at_most(LEADER_WITHIN, "the others elect one of them", async || {
        let leader = run.cluster.leader_now().await?;
        (leader != old).then_some(leader)
    })
    .await
}

/// Scenario 3: the leader is cut off, with clients on both sides. It serves no linearizable reads and
/// acknowledges no writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s03_leader_is_cut_off() {
    let plan = Plan::new("rocksdb").with_fast_elections();
    let (cluster, links) = plan.prepare_behind_links();
    let mut run = Run::start_prepared(cluster, plan).await;
    run.wait_for_calls(CALLS).await;
    let old = run.leader().await;
    let pairs: Vec<_> = (0..3).filter(|other| *other != old).collect();
    let pairs: Vec<_> = pairs.iter().map(|other| (old, *other)).collect();
    let address = run.cluster.address(old);
    let inside = Direct::open(address, true).await.expect("connection");
    inside.put(NAMESPACE, "k", "before").await.expect("put");

    let already = held(&links, &pairs);
    run.start_fault(CUT_OFF, run.cluster.members()[old].name().to_owned());
    links.isolate(old);
    let new = another_leader(&run, old).await;
    let outside = run.cluster.direct(new).await;
    let put = outside.put(NAMESPACE, "k", "after").await;
    let revision = put.expect("put on the side of the majority").revision;
    let read = inside.get(NAMESPACE, "k", Consistency::Linearizable).await;
    let is_refused = matches!(read, Err(Error::NotLeader { .. } | Error::NoLeader { .. }));
    assert!(is_refused, "a read of the isolated leader: {read:?}");
    let write = inside.put(NAMESPACE, "lost", "x").await;
    assert!(
        write.is_err(),
        "the isolated leader acknowledged a write: {write:?}"
    );
    run.wait_for_calls(CALLS).await;
    if held(&links, &pairs) > already {
        run.confirm_fault(CUT_OFF);
    }

    links.heal();
    run.recover().await;
    let found = inside.get(NAMESPACE, "k", Consistency::STALE).await;
    let found = found.expect("get").entry.expect("key");
    assert_eq!((found.value, found.revision), ("after".into(), revision));
    run.finish(2 * CALLS).await;
}

/// Scenario 4: first a follower receives nothing from the leader, which must stay leader. Then the leader
/// receives nothing from the followers, and must step down.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-all: a fault scenario"]
async fn s04_one_way_cuts() {
    let plan = Plan::new("rocksdb").with_fast_elections();
    let (cluster, links) = plan.prepare_behind_links();
    let mut run = Run::start_prepared(cluster, plan).await;
    run.wait_for_calls(CALLS).await;
    let leader = run.leader().await;
    let term = run.cluster.status(leader).await.expect("status").term;
    let deaf = run.cluster.follower().await;
    let link = [(leader, deaf)];
    let already = held(&links, &link);
    run.start_fault(FROM_LEADER, format!("n{} to n{}", leader + 1, deaf + 1));
    links.cut_one_way(leader, deaf);
    wait_at_most(LEADER_WITHIN, "it misses the leader", async || {
        run.cluster
            .status(deaf)
            .await?
            .leader
            .is_none()
            .then_some(())
    })
    .await;
    run.wait_for_calls(CALLS).await;
    if held(&links, &link) > already {
        run.confirm_fault(FROM_LEADER);
    }
    // The other follower hears the leader, and rejects the vote requests.
    let status = run.cluster.status(leader).await.expect("status");
    assert_eq!(status.term, term, "there was an election");
    links.heal();
    run.recover().await;

    run.wait_for_calls(CALLS).await;
    let old = run.leader().await;
    let pairs: Vec<_> = (0..3).filter(|from| *from != old).collect();
    let pairs: Vec<_> = pairs.iter().map(|from| (*from, old)).collect();
    let already = held(&links, &pairs);
    run.start_fault(TO_LEADER, run.cluster.members()[old].name().to_owned());
    for (from, to) in &pairs {
        links.cut_one_way(*from, *to);
    }
    another_leader(&run, old).await;
    run.wait_for_calls(CALLS).await;
    if held(&links, &pairs) > already {
        run.confirm_fault(TO_LEADER);
    }
    links.heal();
    run.recover().await;
    run.finish(2 * CALLS).await;
}
