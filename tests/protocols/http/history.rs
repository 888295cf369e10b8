//! Past reads, the history, undo and purge.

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
async fn all_pages_of_a_past_list_show_one_revision() {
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

#[tokio::test]
async fn the_history_lists_changes_until_they_are_purged() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let get = |query: &str| http.get(&format!("/v1/history/default?{query}"));
    let changes =
        |query: &str, names: &[&str]| columns(&get(query).expect(200).json()["changes"], names);
    let leaked = put(&http, "app/key", "secret");
    put(&http, "app/key", "");
    put(&http, "other", "1");
    write(&http, "DELETE", "/v1/kv/default/other", "");

    let values = ["value", "size", "previous/value"];
    assert_eq!(
        changes("key=app/key&values", &values),
        json!([["", 0, "secret"], ["secret", 6, null]])
    );
    assert_eq!(
        changes("prefix=app/", &values),
        json!([[null, 0, null], [null, 6, null]])
    );
    assert_eq!(changes("key=app/", &values), json!([]));
    assert_eq!(
        changes("deleted", &["type", "key"]),
        json!([["delete", "other"]])
    );
    assert_eq!(
        changes(&format!("revision={leaked}"), &["revision"]),
        json!([[leaked]])
    );
    let first = get("limit=3").json();
    let rest = get(&format!("page={}", text(&first["next"]))).json();
    assert_eq!(columns(&rest["changes"], &["revision"]), json!([[leaked]]));
    assert_eq!(rest.get("next"), None);
    let stale = get("consistency=stale").expect(200);
    assert!(stale.header("raftnode-age-ms").is_some(), "{}", stale.head);
    for query in ["key=a&prefix=a", "key=", "page=AA"] {
        get(query).fails(400, "invalid");
    }

    let purge = |query: &str| http.send("DELETE", &format!("/v1/history/default?{query}"), &[]);
    for query in ["", "key=", "all=false", "all&key=other", "prefix=app/"] {
        purge(query).fails(400, "invalid");
    }
    let past = || http.get(&format!("/v1/kv/default/app/key?revision={leaked}"));
    assert_eq!(past().body, b"secret");
    purge("key=app/key").expect(200);
    assert_eq!(
        changes(
            "key=app/key&values",
            &["value", "lacks_value", "previous/value", "lacks_previous"]
        ),
        json!([["", null, null, true], [null, true, null, null]])
    );
    let gone = past().fails(410, "compacted");
    assert_eq!(
        (text(&gone["key"]), text(&gone["revision"])),
        ("app/key".to_owned(), leaked.clone())
    );
    let purged = purge("all").expect(200).json();
    assert_eq!(changes("", &["key"]), json!([]));
    assert_eq!(
        past().fails(410, "compacted")["available"]["oldest"],
        purged["revision"]
    );
}

#[tokio::test]
async fn an_undo_reverts_only_what_it_names() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let undo = |query: &str| http.send("POST", &format!("/v1/undo/default?{query}"), &[]);
    let keys = || {
        columns(
            &http.get("/v1/kv/default").json()["entries"],
            &["key", "value"],
        )
    };
    for key in ["a/1", "a/2", "b"] {
        put(&http, key, "old");
    }
    let all = keys();
    let deleted = write(&http, "DELETE", "/v1/kv/default?prefix=", "");

    for query in [
        "",
        "prefix=",
        "key=",
        "revision=",
        "dry_run=false",
        "key=b&prefix=a/",
        "key=b&dryrun",
    ] {
        undo(query).fails(400, "invalid");
    }
    let plan = undo("dry_run").expect(200).json();
    assert_eq!(
        (&plan["undone"], &plan["restored"], &plan["dry_run"]),
        (&json!(deleted), &json!(3), &json!(true))
    );
    assert_eq!(keys(), json!([]));

    let later = put(&http, "b", "new");
    let conflict = undo(&format!("revision={deleted}")).fails(409, "undo_conflict");
    assert_eq!(
        columns(&json!([conflict]), &["key", "revision", "later"]),
        json!([["b", deleted, later]])
    );
    assert_eq!(keys(), json!([["b", "new"]]));

    let undone = undo("prefix=a/").expect(200).json();
    assert_eq!(
        columns(&undone["keys"], &["key", "effect"]),
        json!([["a/1", "recreate"], ["a/2", "recreate"]])
    );
    assert_eq!(undo("key=b").expect(200).json()["deleted"], 1);
    assert_eq!(keys(), json!([["a/1", "old"], ["a/2", "old"]]));

    put(&http, "b", "old");
    let deleted = write(&http, "DELETE", "/v1/kv/default?prefix=", "");
    let missing = undo(&format!("key=c&revision={deleted}")).fails(404, "change_not_found");
    assert_eq!(missing["revision"], deleted);
    undo(&format!("revision={deleted}")).expect(200);
    assert_eq!(keys(), all);
}

#[tokio::test]
async fn a_namespace_has_the_history_that_its_options_name() {
    let cluster = Cluster::single(&[]).await;
    let http = Http::new(&cluster);
    let send = |method, path: &str| http.send(method, &format!("/v1/ns/{path}"), &[]);
    let names = ["history/max_age_ms", "history/max_bytes"];
    let limits = |method, path| {
        let response = send(method, path);
        assert!(response.status < 300, "{path}: {}", response.json());
        columns(&json!([response.json()]), &names)[0].clone()
    };
    assert_eq!(limits("PUT", "a"), json!([86_400_000, null]));
    assert_eq!(limits("PUT", "b?history=off"), json!([null, null]));
    assert_eq!(
        limits("PUT", "c?history=1h&history_bytes=1MiB"),
        json!([3_600_000, 1 << 20])
    );
    assert_eq!(limits("PATCH", "c?max_keys=5"), json!([3_600_000, 1 << 20]));
    assert_eq!(
        limits("PATCH", "c?history_bytes=default"),
        json!([3_600_000, null])
    );
    http.get("/v1/history/b").fails(409, "no_history");
    send("PUT", "a?history=off").fails(409, "namespace_exists");

    for options in [
        "history=",
        "history=1ms",
        "history=100y",
        "history_bytes=1",
        "history_bytes=2GiB",
        "history=off&history_bytes=1MiB",
    ] {
        send("PUT", &format!("d?{options}")).fails(400, "invalid");
        send("PATCH", &format!("c?max_keys=1&{options}")).fails(400, "invalid");
    }
    let all = http.get("/v1/ns").json();
    assert_eq!(
        columns(
            &all["namespaces"],
            &["name", "max_keys", "history/max_age_ms"]
        ),
        json!([
            ["a", null, 86_400_000],
            ["b", null, null],
            ["c", 5, 3_600_000],
            ["default", null, 86_400_000]
        ])
    );
}
