//! Scenario 20: clients of all members add unique numbers to a stream, and consume them as one group.
//!
//! Some consumers die with their items, and others claim those.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use redis::{Connection, RedisResult, Value, from_redis_value};

use super::queues::{Running, TIMEOUT, cause_faults, connect, distinct};
use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, wait_for},
    resp::{Client, command},
    run::Plan,
};

/// What a client knows, by the numbers of the items.
#[derive(Default)]
struct Account {
    added: Vec<u64>,
    /// The items that it got as new ones.
    delivered: Vec<u64>,
    claimed: Vec<u64>,
    /// The items whose acknowledgement has counted.
    acknowledged: Vec<u64>,
    maybe_acknowledged: Vec<u64>,
}

/// Returns the ids and the numbers of items.
fn items(replies: Vec<Value>) -> Vec<(String, u64)> {
    let items = replies
        .into_iter()
        .map(|it| from_redis_value::<(String, (String, u64))>(it).expect("item"));
    items.map(|(id, (_, number))| (id, number)).collect()
}

impl Account {
    /// Takes new items, and those that were idle for some milliseconds.
    fn take(
        &mut self,
        connection: &mut Connection,
        consumer: u64,
        idle: u64,
    ) -> RedisResult<Vec<(String, u64)>> {
        let read = command(&format!(
            "XREADGROUP GROUP g {consumer} COUNT 3 BLOCK 10 STREAMS s >"
        ));
        let streams: Option<((String, Vec<Value>),)> = read.query(connection)?;
        let new = items(streams.map(|(it,)| it.1).unwrap_or_default());
        self.delivered.extend(new.iter().map(|it| it.1));
        let claim = command(&format!("XAUTOCLAIM s g {consumer} {idle} 0"));
        let (_, claimed, lost): (String, Vec<Value>, Vec<String>) = claim.query(connection)?;
        assert_eq!(lost, [""; 0]);
        let claimed = items(claimed);
        self.claimed.extend(claimed.iter().map(|it| it.1));
        Ok([new, claimed].concat())
    }

    fn acknowledge(
        &mut self,
        connection: &mut Connection,
        items: Vec<(String, u64)>,
    ) -> RedisResult<()> {
        for (id, number) in items {
            let counted = command(&format!("XACK s g {id}")).query::<bool>(connection);
            if counted.inspect_err(|_| self.maybe_acknowledged.push(number))? {
                self.acknowledged.push(number);
            }
        }
        Ok(())
    }
}

/// Adds and consumes numbers above `next`, and counts its turns.
fn work(address: &str, mut next: u64, running: &AtomicBool, turns: &AtomicUsize) -> Account {
    let mut account = Account::default();
    let mut live = || -> RedisResult<()> {
        let (mut connection, consumer) = (connect(address, TIMEOUT)?, next);
        while running.load(Relaxed) {
            next += 1;
            command(&format!("XADD s * n {next}")).exec(&mut connection)?;
            account.added.push(next);
            let taken = account.take(&mut connection, consumer, 100)?;
            // The consumer dies with its items.
            if turns.fetch_add(1, Relaxed) % 7 == 6 {
                break;
            }
            account.acknowledge(&mut connection, taken)?;
        }
        Ok(())
    };
    while running.load(Relaxed) {
        if live().is_err() {
            thread::sleep(Duration::from_millis(20));
        }
    }
    account
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s20_a_group_accounts_for_each_item() {
    let mut cluster = Cluster::start(&Plan::new("rocksdb").with_fast_elections().arguments()).await;
    assert_eq!(
        Client::connect(cluster.address(0)).run("XGROUP CREATE s g $ MKSTREAM"),
        "OK"
    );
    let running = Running(Arc::new(AtomicBool::new(true)));
    let workers = Vec::from_iter((0..6).map(|number| {
        let (address, running) = (
            cluster.address(number % 3).to_owned(),
            Arc::clone(&running.0),
        );
        let turns = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&turns);
        (
            turns,
            thread::spawn(move || work(&address, (number as u64) << 32, &running, &counted)),
        )
    }));
    cause_faults(&mut cluster, async |cluster| {
        for (member, (turns, thread)) in cluster.members().iter().cycle().zip(&workers) {
            let goal =
                turns.load(Relaxed) + 10 * usize::from(member.is_running() && !member.is_paused());
            wait_for("each client takes more turns", async || {
                assert!(!thread.is_finished(), "a client failed");
                (turns.load(Relaxed) >= goal).then_some(())
            })
            .await;
        }
    })
    .await;

    drop(running);
    let mut accounts = Vec::from_iter(
        workers
            .into_iter()
            .map(|(_, it)| it.join().expect("client")),
    );
    let mut connection = connect(cluster.address(0), DEFAULT_TIMEOUT).expect("connection");
    let mut last = Account::default();
    while let taken = last.take(&mut connection, 0, 0).expect("items")
        && !taken.is_empty()
    {
        last.acknowledge(&mut connection, taken)
            .expect("acknowledgement");
    }
    accounts.push(last);
    let all = |part: fn(&Account) -> &Vec<u64>| accounts.iter().flat_map(part);
    let stored = items(
        command("XRANGE s - +")
            .query(&mut connection)
            .expect("items"),
    );
    let stored = distinct("stored", stored.iter().map(|it| &it.1));
    assert_eq!(
        all(|it| &it.added).find(|it| !stored.contains(it)),
        None,
        "an item is lost"
    );
    let mut received = distinct("delivered", all(|it| &it.delivered));
    received.extend(all(|it| &it.claimed));
    assert_eq!(
        stored.symmetric_difference(&received).next(),
        None,
        "no consumer got it"
    );
    let mut finished: BTreeSet<u64> = distinct("acknowledged", all(|it| &it.acknowledged));
    finished.extend(all(|it| &it.maybe_acknowledged));
    assert_eq!(
        stored.difference(&finished).next(),
        None,
        "it left the group without an acknowledgement"
    );
    assert!(all(|it| &it.claimed).next().is_some());
    cluster.assert_replicas_equal("default").await;
}
