//! No request ignores a part that changes its meaning.

use std::{
    io::{Read, Write},
    thread,
};

use crate::harness::{
    cluster::{Cluster, wait_for},
    curl::Http,
    wire::connect,
};

const KEY: &str = "/v1/kv/default/k";

#[tokio::test]
async fn the_body_of_a_request_never_runs_as_redis_commands() {
    let cluster = Cluster::single(&[]).await;
    let http = Http::new(&cluster);
    http.send("PUT", KEY, &["-d", "kept"]).expect(201);
    let address = cluster.address(0);
    for (line, status) in [
        ("PUT http://localhost/v1/kv/default/a HTTP/1.1", " 201 "),
        ("\r\n\r\nPUT /v1/kv/default/b HTTP/1.0", " 201 "),
        ("put /v1/kv/default/c HTTP/1.1", " 405 "),
        ("VERSION-CONTROL /v1/kv/default/d HTTP/1.1", " 405 "),
        ("OPTIONS * HTTP/1.1", " 200 "),
        ("PRI * HTTP/2.0\r\n\r\nSM", ""),
    ] {
        let head = "Host: localhost\r\nConnection: close\r\nContent-Length: 9";
        let mut socket = connect(address);
        let request = format!("{line}\r\n{head}\r\n\r\nFLUSHALL\n");
        socket.write_all(request.as_bytes()).expect("request");
        let mut response = String::new();
        // The member may reset the connection.
        let _ = socket.read_to_string(&mut response);
        let first = response.lines().next().unwrap_or_default();
        assert!(first.contains(status), "{line}: {response}");
        assert_eq!(http.get(KEY).expect(200).body, b"kept", "{line}");
    }
}

#[tokio::test]
async fn what_a_route_cannot_honor_is_refused() {
    let cluster = Cluster::single(&[]).await;
    let http = Http::new(&cluster);
    let charset = ["-d", "1", "-H", "Content-Encoding: UTF-8"];
    http.send("PUT", KEY, &charset).expect(201);
    // The revision of the cluster also moves without a request.
    let entries = || http.get("/v1/kv/default").json()["entries"].clone();
    let before = entries();
    assert_eq!(before.as_array().map(Vec::len), Some(1));
    let (lock, txn) = ("/v1/locks/default/l?ttl=1m", "/v1/txn");
    for path in [KEY, lock, txn] {
        let method = if path == KEY { "PUT" } else { "POST" };
        for (header, status) in [
            ("Content-Range: bytes 6-7/8", 400),
            ("Content-Encoding: identity, gzip", 415),
            ("Transfer-Encoding: gzip, chunked", 501),
            ("X-HTTP-Method-Override: DELETE", 400),
            ("If-None-Match: true", 400),
        ] {
            (http.send(method, path, &["-d", "{}", "-H", header])).expect(status);
        }
    }
    (http.send("POST", lock, &["-H", "If-Match: *"])).fails(400, "invalid");
    let items = r#"{"items": ["a"]}"#;
    for (method, path, body) in [
        ("PUT", "/v1/ns/cache", r#"{"max_keys": 1}"#),
        ("PATCH", "/v1/kv/default/k?ttl=1h", "new value"),
        ("DELETE", "/v1/kv/default?prefix=", r#"{"keys": ["a"]}"#),
        ("POST", "/v1/kv/default/k?op=incr", items),
        ("POST", "/v1/kv/default/h?op=hll-add&ttl=1m", items),
        ("POST", "/v1/kv/default/b?op=bloom-add&capacity=9", items),
        ("POST", "/v1/kv/default/b?op=bloom-create", items),
        ("GET", "/v1/kv/default?count&start=x", ""),
    ] {
        (http.send(method, path, &["-d", body])).fails(400, "invalid");
    }
    assert_eq!(entries(), before);
    http.send("PUT", "/v1/ns/cache", &["-d", "{}"]).expect(201);
}

#[tokio::test]
async fn each_write_repeats_its_first_response() {
    let cluster = Cluster::start(&[]).await;
    // The followers must know the feature level.
    cluster.settled().await;
    let http = Http::new(&cluster);
    let items = r#"{"items": ["a"]}"#;
    let txn = r#"{"namespace": "default", "then": [{"put": {"key": "t", "value": "v"}}]}"#;
    for (method, path, body) in [
        ("PUT", KEY, "1"),
        ("POST", "/v1/kv/default/k?op=incr", ""),
        ("PATCH", "/v1/kv/default/k?ttl=1h", ""),
        ("DELETE", KEY, ""),
        ("POST", "/v1/kv/default/h?op=hll-add", items),
        ("POST", "/v1/kv/default/h?op=hll-merge", items),
        ("POST", "/v1/kv/default/b?op=bloom-create", ""),
        ("POST", "/v1/kv/default/c?op=bloom-add", items),
        ("DELETE", "/v1/kv/default?prefix=", ""),
        ("POST", "/v1/txn", txn),
        ("POST", "/v1/undo/default?key=t", ""),
        ("DELETE", "/v1/history/default?all", ""),
        ("PUT", "/v1/ns/logs?history=1h", ""),
        ("PATCH", "/v1/ns/logs?history=off", ""),
        ("PUT", "/v1/ns/cache", ""),
        ("PATCH", "/v1/ns/cache?max_keys=1", ""),
        ("DELETE", "/v1/ns/cache", ""),
        ("POST", "/v1/leases?ttl=1m", ""),
        ("POST", "/v1/locks/default/l?ttl=1m", "me"),
    ] {
        let key = format!("Idempotency-Key: {method} {path}");
        let send = || http.send(method, path, &["-d", body, "-H", &key]);
        let first = send();
        assert!(first.status < 300, "{path}: {}", first.json());
        assert_eq!(send().expect(first.status).json(), first.json(), "{path}");
    }
}

#[tokio::test]
async fn a_retry_keeps_its_place_in_the_queue_of_a_lock() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let lock = |key, options| {
        let path = format!("/v1/locks/default/{options}&ttl=1m");
        http.send("POST", &path, &["-H", &format!("Idempotency-Key: {key}")])
    };
    let queue = async |length: u64| {
        wait_for("the queue has its length", async || {
            let count = http.get("/v1/kv/default?count").json();
            (count["count"] == length).then_some(())
        })
        .await;
    };
    let first = lock("first", "l?").expect(200).json();
    lock("first", "other?").fails(422, "idempotency_key_reused");
    lock("late", "l?").fails(409, "locked");
    queue(1).await;

    let mut waiting = connect(cluster.address(0));
    let request =
        "POST /v1/locks/default/l?wait=1m&ttl=1m HTTP/1.1\r\nIdempotency-Key: next\r\n\r\n";
    waiting.write_all(request.as_bytes()).expect("request");
    queue(2).await;
    let place = http.get("/v1/kv/default").json()["entries"][1].clone();
    drop(waiting);
    let release = |lock: &serde_json::Value| {
        let lease = format!("/v1/leases/{}", lock["lease"].as_str().expect("lease"));
        http.send("DELETE", &lease, &[]).expect(200);
    };
    let [next, twin] = thread::scope(|scope| {
        let retries = [(); 2].map(|()| scope.spawn(|| lock("next", "l?wait=1m")));
        release(&first);
        retries.map(|retry| retry.join().expect("response").expect(200).json())
    });
    assert_eq!(next, twin);
    assert_eq!(next["token"], place["revision"]);

    release(&next);
    assert_eq!(lock("first", "l?").expect(200).json(), first);
    lock("late", "l?").fails(409, "locked");
    queue(0).await;
}
