//! Past reads. The script `http_history` has the history, diffs, undo and purge.

use serde_json::{Value, json};

use crate::harness::{
    cluster::{Cluster, wait_for},
    curl::Http,
};

/// Sends a write that succeeds, and returns its revision.
fn write(http: &Http, method: &str, path: &str, body: &str) -> String {
    let response = http.send(method, path, &["-d", body]);
    assert!(response.status < 300, "{path}: {}", response.json());
    text(&response.json()["revision"])
}

fn put(http: &Http, key: &str, value: &str) -> String {
    write(http, "PUT", &format!("/v1/kv/default/{key}"), value)
}

fn text(value: &Value) -> String {
    value.as_str().expect("text").to_owned()
}

/// Returns some fields of each object in an array. A name may be a path, such as `previous/value`.
fn columns(objects: &Value, names: &[&str]) -> Value {
    let row = |object: &Value| -> Value {
        let field = |name| object.pointer(&format!("/{name}")).cloned();
        names.iter().map(field).collect()
    };
    objects.as_array().expect("array").iter().map(row).collect()
}

#[tokio::test]
async fn all_pages_of_a_list_show_one_revision() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let get = |query: &str| http.get(&format!("/v1/kv/default{query}"));
    let [.., revision] = ["a", "b", "c"].map(|key| put(&http, key, "old"));
    let first = wait_for("the writes are in the past", async || {
        let page = get("?limit=1&at=10ms").json();
        let shown: u64 = page["revision"].as_str()?.parse().ok()?;
        (shown >= revision.parse().expect("number")).then_some(page)
    })
    .await;
    assert_eq!(columns(&first["entries"], &["key"]), json!([["a"]]));
    let current = get("?limit=1").expect(200).json();

    put(&http, "b", "new");
    put(&http, "bb", "new");
    write(&http, "DELETE", "/v1/kv/default/c", "");
    wait_for("the same time names a later state", async || {
        (get("/c?at=10ms").status == 404).then_some(())
    })
    .await;
    for (start, options) in [
        (&first, "at=10ms".to_owned()),
        (&first, String::new()),
        (&current, String::new()),
        (&current, format!("revision={}", text(&current["revision"]))),
    ] {
        let mut page = start.clone();
        for key in ["b", "c"] {
            let next = text(&page["next"]);
            page = get(&format!("?limit=1&page={next}&{options}"))
                .expect(200)
                .json();
            assert_eq!(
                columns(&page["entries"], &["key", "value"]),
                json!([[key, "old"]])
            );
            assert_eq!(page["revision"], start["revision"], "{options}");
        }
    }

    let past = get(&format!("/c?revision={revision}")).expect(200);
    assert_eq!(past.body, b"old");
    assert_eq!(past.header("etag"), Some(&*format!("\"{revision}\"")));
    assert_eq!(
        get(&format!("/b?meta&revision={revision}")).json()["version"],
        1
    );
    get(&format!("/bb?revision={revision}")).fails(404, "key_not_found");
    let count = get(&format!("?count&prefix=b&revision={revision}"));
    assert_eq!(count.json(), json!({"count": 1, "revision": revision}));

    let other = format!("?revision=1&page={}", text(&first["next"]));
    for query in [
        &other,
        "?revision=1&at=1s",
        "?page=x.",
        "/a?revision=",
        "/a?at=1200",
    ] {
        get(query).fails(400, "invalid");
    }
    let future = get("/a?revision=1000000").fails(409, "future_revision");
    let old = get("/a?at=2001-01-01").fails(410, "compacted");
    let history = &http.get("/v1/ns/default").json()["history"];
    for available in [&future["available"], &old["available"]] {
        assert_eq!(available["oldest"], history["oldest"]);
        assert_eq!(available["since"], history["since"]);
        assert_eq!(
            get(&format!("/b?revision={}", text(&available["newest"]))).body,
            b"new"
        );
    }
}
