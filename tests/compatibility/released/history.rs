//! The histories of the recorded clusters, from feature level 1 on. Backups omit them.

use common::{
    Client,
    types::{Change, MAX_TTL},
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
