//! The name of a backup has the date of its state.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use common::{json::time, types::ScheduleChange};

use super::{SCHEDULE, Storage, backup_after, change, first_plain_backup, load, schedule};
use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, wait_for};

pub(super) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("date").as_millis() as u64
}

async fn a_backup_that_has_waited_is_not_newer_than_its_name() {
    let storage = Storage::new();
    let mut cluster = Cluster::single(&["--backup-dir", &storage.path]).await;
    let client = cluster.client().await;
    let (bulk, shop) = (client.namespace(load::BULK), client.namespace("shop"));
    let earlier = first_plain_backup(&client, &storage).await;
    for batch in 0..15 {
        load::fill(&client, batch).await;
    }

    // Each piece of the delete needs a sync.
    cluster.set_sync_time(Duration::from_secs(1));
    let mistake = async {
        let progress = async || bulk.large_change("").await.expect("progress");
        wait_for("the delete runs", progress).await;
        change(&client, ScheduleChange::Run).await;
        let claim = async || schedule(&client).await?.running;
        let began = wait_for("the backup is claimed", claim).await.began;
        let is_later = async || Some(now()).filter(|now| now / 1000 > began / 1000);
        let date = wait_for("the second of the claim is over", is_later).await;
        (date, shop.put("price", "0").await.expect("put").revision)
    };
    let delete = async { bulk.delete_prefix("").await.expect("delete") };
    let (_, (date, revision)) = tokio::join!(delete, mistake);
    let file = backup_after(&client, earlier.revision).await;
    assert!(file.revision >= revision, "it has not waited: {file:?}");

    let listed = client.list_backups_from(cluster.address(0), SCHEDULE, DEFAULT_TIMEOUT);
    let named = listed.await.expect("backups").remove(0);
    assert!(named.date / 1000 >= date / 1000, "{named:?} has {date}");
    cluster.kill_all();
    assert_eq!(storage.before(&time::date(date)).revision, earlier.revision);
}

simulated!(a_backup_that_has_waited_is_not_newer_than_its_name);
