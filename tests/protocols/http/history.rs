//! Past reads, the history, diffs, undo and purge.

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
async fn a_diff_shows_what_an_undo_to_a_moment_discards() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let diff = |query: &str| http.get(&format!("/v1/diff/default?{query}"));
    let undo = |query: &str| http.send("POST", &format!("/v1/undo/default?{query}"), &[]);
    let [.., good] = ["a", "b"].map(|key| put(&http, key, "old"));
    let changed = put(&http, "a", "new");
    write(&http, "DELETE", "/v1/kv/default/b", "");
    put(&http, "c", "new");
    let plan = undo(&format!("to={good}&dry_run")).expect(200).json();
    assert_eq!(
        columns(
            &json!([plan]),
            &["undone", "restored", "deleted", "changes", "authors"]
        ),
        json!([[good, 2, 1, 3, [{"changes": 3}]]])
    );

    let rows = |page: &Value| {
        columns(
            &page["differences"],
            &["type", "key", "before/value", "after/value"],
        )
    };
    let first = diff(&format!("from={good}&values&limit=2"))
        .expect(200)
        .json();
    assert_eq!(
        rows(&first),
        json!([
            ["changed", "a", "old", "new"],
            ["removed", "b", "old", null]
        ])
    );
    let later = put(&http, "c", "later");
    // The page keeps both states, although a duration moves.
    let rest = diff(&format!("from=1ms&values&page={}", text(&first["next"])))
        .expect(200)
        .json();
    assert_eq!(rows(&rest), json!([["added", "c", null, "new"]]));
    assert_eq!((&rest["to"], rest.get("next")), (&first["to"], None));
    for options in [&format!("to={changed}"), "key=a", "prefix=a"] {
        let page = diff(&format!("from={good}&{options}")).expect(200).json();
        assert_eq!(rows(&page), json!([["changed", "a", null, null]]));
    }

    for query in [
        "",
        "from=",
        "from=soon",
        &format!("from={later}&to={good}"),
        &format!("from={good}&page=AA"),
    ] {
        diff(query).fails(400, "invalid");
    }
    for query in [
        "to=",
        "to=1s&prefix=",
        "to=1s&key=",
        "to=1s&revision=1",
        "to=1s&unless_changed_since=",
    ] {
        undo(query).fails(400, "invalid");
    }
    undo("to=2001-01-01T01:00+01:00").fails(410, "compacted");
    undo("to=1000000").fails(409, "future_revision");
    let guarded = |revision: &str| undo(&format!("to={good}&unless_changed_since={revision}"));
    let outdated = guarded(&text(&plan["revision"])).fails(409, "undo_conflict");
    assert_eq!(
        columns(&json!([outdated]), &["key", "later"]),
        json!([["c", later]])
    );
    assert_eq!(guarded(&later).expect(200).json()["keys"], plan["keys"]);
    assert_eq!(rows(&diff(&format!("from={good}")).json()), json!([]));

    // A retry names a later time, and is the same request nevertheless.
    let once = || {
        http.send(
            "POST",
            "/v1/undo/default?to=1ms",
            &["-H", "Idempotency-Key: back"],
        )
    };
    let first = once().expect(200).json();
    put(&http, "a", "newest");
    assert_eq!(once().expect(200).json(), first);
}

#[tokio::test]
async fn the_undo_of_a_key_reverts_one_change_of_a_revision() {
    let cluster = Cluster::single(&[]).await;
    let http = Http::new(&cluster);
    let puts =
        ["red", "green", "blue"].map(|value| json!({"put": {"key": "color", "value": value}}));
    let txn = json!({"namespace": "default", "then": puts}).to_string();
    for is_guarded in [false, true] {
        write(&http, "POST", "/v1/txn", &txn);
        let mut undo = "/v1/undo/default?key=color".to_owned();
        if is_guarded {
            let seen = write(&http, "POST", &format!("{undo}&dry_run"), "");
            undo += &format!("&unless_changed_since={seen}");
        }
        write(&http, "POST", &undo, "");
        assert_eq!(http.get("/v1/kv/default/color").body, b"green");
    }
}

#[tokio::test]
async fn a_large_delete_is_previewed_and_undone_once() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    for batch in 0..25 {
        let put = |number| json!({"put": {"key": format!("k/{batch}/{number}"), "value": "v"}});
        let txn = json!({"namespace": "default", "then": Vec::from_iter((0..100).map(put))});
        write(&http, "POST", "/v1/txn", &txn.to_string());
    }
    write(&http, "POST", "/v1/kv/default/seen?op=bloom-create", "");
    let preview = |prefix: &str| {
        let path = format!("/v1/kv/default?prefix={prefix}&dry_run");
        let reply = http.send("DELETE", &path, &[]).expect(200).json();
        let names = [
            "deleted",
            "preview/undoable",
            "preview/irreversible",
            "preview/not_kept_keys/0/key",
        ];
        columns(&json!([reply]), &names)[0].clone()
    };
    assert_eq!(preview("k/"), json!([2500, true, null, null]));
    assert_eq!(preview(""), json!([2501, false, null, "seen"]));

    for (method, route, count) in [("DELETE", "kv", "deleted"), ("POST", "undo", "restored")] {
        let (path, key) = (
            format!("/v1/{route}/default?prefix=k/"),
            format!("Idempotency-Key: {route}"),
        );
        let send = || http.send(method, &path, &["-H", &key]).expect(200).json();
        let first = send();
        assert_eq!(first[count], 2500);
        assert_eq!(send(), first);
        assert_eq!(
            http.get("/v1/progress/default").json(),
            json!({"running": false})
        );
    }
    http.send("PATCH", "/v1/ns/default?history=off", &[])
        .expect(200);
    assert_eq!(preview("k/"), json!([2500, false, "no_history", null]));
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
