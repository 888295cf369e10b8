//! The histories of the recorded clusters, from feature level 1 on. Backups omit them.

use common::{
    Client, Error,
    types::{Change, Consistency, MAX_TTL},
};
use serde_json::json;

use super::content::PARTS;

/// Turns the history of a namespace on, and makes each kind of change.
pub(super) async fn fill(client: &Client, part: &str) {
    let space = client.namespace(part);
    // The highest limit. A history ages by the date, so this check ends ten years after the recording.
    let limits = space.set_history(Change::Set(MAX_TTL), Change::Set(1 << 20));
    limits.await.expect("history");
    for key in ["changed", "secret"] {
        for value in ["first", "second"] {
            space.put(key, value).await.expect("put");
        }
        space.delete(key).await.expect("delete");
    }
    space.undo("changed").await.expect("undo");
    space.purge_key_history("secret").await.expect("purge");
    space.hll_add("visitors", ["c"]).await.expect("sketch");
    // The tail continues the history of the snapshot.
    let first = client.namespace(PARTS[0]);
    first.put("changed", part.to_owned()).await.expect("put");
}

/// Returns the limits and changes of the histories, and the value of a key after each change, as lines of JSON.
pub(super) async fn dump(client: &Client) -> String {
    let mut lines = Vec::new();
    for part in PARTS {
        let space = client.namespace(part);
        lines.push(json!(space.describe_history().await.expect("limits")));
        let page = space.history("").with_values().await.expect("history");
        assert_eq!(page.next, None);
        for change in page.changes {
            let past = space.get("changed").at(change.event.revision).await;
            let past = past.expect("read of the past").map(|entry| entry.value);
            lines.push(json!({ "change": change, "past": past }));
        }
    }
    super::content::text(lines)
}

/// Checks that the namespaces of level 0 have no history until it is turned on, unlike a new one.
pub(super) async fn turn_on(client: &Client) {
    let all = client.describe_histories(None, Consistency::Linearizable);
    assert_eq!(all.await, Ok(Vec::new()));
    let space = client.namespace("default");
    let put = space.put("overwritten", "unrecorded").await.expect("put");
    let past = space.get("overwritten").at(put.revision - 1).await;
    assert!(matches!(past, Err(Error::NoHistory { .. })), "{past:?}");

    client.create_namespace("new").await.expect("namespace");
    let new = client.namespace("new").describe_history().await;
    assert!(matches!(new, Ok(Some(_))), "{new:?}");

    // An entry that the release wrote comes back.
    let turned_on = space.set_history(Change::Keep, Change::Keep).await;
    turned_on.expect("history");
    let recorded = space.get("tail").await.expect("get").expect("key");
    space.delete_prefix("").await.expect("delete");
    space.undo_prefix("").await.expect("undo");
    let restored = space.get("tail").await.expect("get").expect("key");
    assert_eq!(restored.value, recorded.value);
}
