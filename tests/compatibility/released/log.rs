//! A recorded base and its log give the states that their cluster has had, from feature level 4 on.

use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use common::{
    Client,
    json::time,
    types::{Consistency, ListSchedules, Put, Retention, Run, ScheduleSettings, Step, Timing},
};
use fuzzing::released::{self, RELEASES};
use tokio::time::sleep;

use super::setup::unpack;
use crate::harness::{
    cluster::{Cluster, daemon, finish, wait_for},
    resp,
};

/// The first commit that could keep a log. It is no release, so it has only these fixtures.
const FIRST: &str = "0.5-dev";

/// The folder of the schedule, and the [`State`]s in it.
pub(super) const STORAGE: &str = "log/storage.tar.gz";
pub(super) const STATES: &str = "log/states.json";

/// The name of the folder in [`STORAGE`].
pub(super) const FOLDER: &str = "backups";

/// So many keys that their delete and its undo run in pieces.
const BULK_KEYS: usize = 1200;

const READS: [&str; 12] = [
    "SELECT shop",
    "DBSIZE",
    "LRANGE jobs 0 -1",
    "SMEMBERS tags",
    "XRANGE events - +",
    "XPENDING events workers",
    "MGET price brief",
    "EVAL_RO return(redis.call('ttl','session')>0) 0",
    "SELECT bulk",
    "DBSIZE",
    "SELECT carts",
    "GET ada",
];

/// The options of `restore` that choose a state, and its [`dump`] in the live cluster.
type State = (String, Vec<String>);

fn dump(cluster: &Cluster) -> Vec<String> {
    let mut redis = resp::Client::connect(cluster.address(0));
    Vec::from_iter(READS.map(|read| format!("{read}: {}", redis.run(read))))
}

fn write(cluster: &Cluster, commands: &str) {
    let replies = resp::Client::connect(cluster.address(0)).run(commands);
    assert!(!replies.contains("; -"), "{replies}");
}

/// Writes the data of the base. Returns the revision of a delete that only its history can undo.
async fn fill_base(cluster: &Cluster, client: &Client) -> u64 {
    let put = |number: usize| Step::Put(Put::new("bulk", number.to_string(), ""));
    let run = Run {
        steps: (0..BULK_KEYS).map(put).collect(),
        ..Run::default()
    };
    client.write(run).await.expect("bulk");
    write(
        cluster,
        "SELECT shop; RPUSH jobs a b c; SADD tags x y z; SET price 1; SET session ada EX 86400; \
         XADD events * number 1; XGROUP CREATE events workers 0; XREADGROUP GROUP workers w STREAMS events >",
    );
    let shop = client.namespace("shop");
    shop.delete_prefix("").await.expect("delete").revision
}

async fn keep_log(client: &Client, folder: &Path) {
    let settings = ScheduleSettings {
        url: format!("file://{}", folder.display()),
        timing: Timing::Cron("0 0 29 2 *".to_owned()),
        keep: Retention::default(),
    };
    let set = client.set_continuous_schedule("nightly", settings, Duration::from_secs(3600));
    set.await.expect("schedule");
    wait_for("the base is verified", async || {
        let schedules = client.read(ListSchedules, Consistency::default()).await;
        schedules.ok()?.pop()?.schedule.last
    })
    .await;
}

/// Returns a date after all earlier writes, and before all later ones.
async fn quiet_moment() -> String {
    // The date of the cluster may differ a little from that of this process.
    let margin = Duration::from_millis(100);
    sleep(margin).await;
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    sleep(margin).await;
    time::date(since.expect("date").as_millis() as u64)
}

/// Stops a cluster of one, which uploads the rest of its log.
async fn stop(cluster: &mut Cluster) {
    cluster.member(0).terminate();
    assert!(cluster.member(0).exited().await.success());
}

/// Makes a cluster of one store a base and a log in a folder, and stops it.
pub(super) async fn fill(cluster: &mut Cluster, folder: &Path) -> Vec<State> {
    let client = cluster.client().await;
    let (shop, bulk) = (client.namespace("shop"), client.namespace("bulk"));
    let deleted = fill_base(cluster, &client).await;
    keep_log(&client, folder).await;

    write(cluster, "SELECT shop; RPUSH jobs d; SET brief x PX 50");
    let undo = shop.undo_prefix("").revision(deleted).merge();
    undo.await.expect("undo");
    bulk.delete_prefix("").await.expect("delete");
    let is_gone = async || shop.get("brief").await.ok()?.is_none().then_some(());
    wait_for("the key expires", is_gone).await;
    let next = client.revision().await.expect("revision") + 1;
    let mut states = vec![(format!("--before {next}"), dump(cluster))];

    stop(cluster).await;
    cluster.start_all();
    cluster.leader().await;
    bulk.undo_prefix("").await.expect("undo");
    write(
        cluster,
        "SELECT shop; SPOP tags; SET price 2; XADD events * number 2; \
         EVAL return(redis.call('rpush','jobs',redis.call('time')[1])) 0; SELECT carts; SET ada book",
    );
    states.push((format!("--before {}", quiet_moment().await), dump(cluster)));

    shop.undo("price").await.expect("undo");
    client.delete_namespace("carts").await.expect("delete");
    states.push(("--latest".to_owned(), dump(cluster)));
    stop(cluster).await;
    states
}

#[tokio::test]
async fn a_base_and_its_log_are_replayed() {
    let with_log = RELEASES
        .iter()
        .filter(|release| released::level(release) >= 4);
    for release in [FIRST].iter().chain(with_log) {
        let storage = tempfile::tempdir().expect("temporary directory");
        unpack(release, STORAGE, storage.path());
        let states = serde_json::from_str::<Vec<State>>(&released::read(release, STATES));
        for (choice, recorded) in states.expect("JSON") {
            let cluster = Cluster::prepare(1, &[]);
            let mut restore = daemon();
            restore.arg("restore").arg(storage.path().join(FOLDER));
            restore
                .args(choice.split(' '))
                .args(["--name", "n1", "--keep-expired"]);
            restore.arg("--data-dir").arg(cluster.members()[0].data());
            let restored = finish(&mut restore, None);
            assert_eq!(restored.code, 0, "{release} {choice}: {restored:?}");
            let cluster = cluster.started().await;
            assert_eq!(dump(&cluster), recorded, "{release} {choice}");
        }
    }
}
