//! Life goes on after a restore.

use common::{
    Client,
    client::{Changes, WatchItem},
    types::Revision,
};
use futures::StreamExt;
use tokio::time::timeout;

use super::world::World;
use crate::harness::cluster::{DEFAULT_TIMEOUT, wait_for};

const NAMESPACE: &str = "restored";

/// Restores one backup twice. Revisions, leases and fencing tokens grow, and a watch starts over each time.
pub(super) async fn revisions_grow_and_watches_start_over(world: &mut World) {
    let client = world.client().with_timeout(DEFAULT_TIMEOUT);
    let space = client.namespace(NAMESPACE);
    space.put("key", "saved").await.expect("put");
    let backup = world.cluster.save_backup().await;
    let mut watch = world
        .client()
        .namespace(NAMESPACE)
        .watch_key("key")
        .initial();
    assert_lists_saved_key(&mut watch).await;
    let mut highest = write_beyond(0, &client, &mut watch).await;
    for _ in 0..2 {
        world.cluster.restore(&backup).await;
        assert_eq!(next(&mut watch).await, WatchItem::Resync);
        assert_lists_saved_key(&mut watch).await;
        highest = write_beyond(highest, &client, &mut watch).await;
    }
    world.delete_namespace(NAMESPACE).await;
}

/// Takes a lock and changes the watched key. Returns the last revision.
async fn write_beyond(highest: Revision, client: &Client, watch: &mut Changes) -> Revision {
    let space = client.namespace(NAMESPACE);
    let lock = space.lock("lock").await.expect("lock");
    assert!(lock.lease() > highest && lock.token() > highest);
    lock.release().await.expect("release");
    let revision = space.put("key", "lost").await.expect("put").revision;
    assert!((highest + 1..1 << 53).contains(&revision));
    let item = next(watch).await;
    assert!(
        matches!(&item, WatchItem::Event(it) if it.revision == revision),
        "{item:?}"
    );
    revision
}

async fn assert_lists_saved_key(watch: &mut Changes) {
    let item = next(watch).await;
    assert!(
        matches!(&item, WatchItem::Entry(it) if it.value == "saved"),
        "{item:?}"
    );
    assert_eq!(next(watch).await, WatchItem::Ready);
}

async fn next(watch: &mut Changes) -> WatchItem {
    wait_for("the watch has an item", async || {
        match timeout(DEFAULT_TIMEOUT, watch.next()).await.ok()?? {
            Err(error) if error.is_retryable() => None,
            item => Some(item.expect("item")),
        }
    })
    .await
}
