//! The HTTP API, with curl as the client.

mod discovery;
mod headers;
mod history;
mod memory;
mod proxies;
mod schema;

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;

use crate::harness::{
    background::BackgroundClient,
    cluster::{Cluster, free_port},
    curl::{Http, curl},
    wire::{connect, is_closed},
};

#[tokio::test]
async fn curl_reads_and_writes_keys_through_any_member() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let file = cluster.directory().join("logo");
    let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(100_000).collect();
    fs::write(&file, &bytes).expect("file");
    let logo = "/v1/kv/default/logo";
    let stored = http
        .send("PUT", logo, &["-T", file.to_str().expect("text")])
        .expect(201);
    let found = http.get(logo).expect(200);
    assert_eq!(found.body, bytes);
    assert_eq!(
        found.header("content-type"),
        Some("application/octet-stream")
    );
    let tag = found.header("etag").expect("ETag").to_owned();
    assert_eq!(tag, format!("{}", stored.json()["revision"]));
    http.send("GET", logo, &["-H", &format!("If-None-Match: {tag}")])
        .expect(304);

    // Conditions by ETag.
    let replace = |condition: &str| http.send("PUT", logo, &["-d", "new", "-H", condition]);
    replace("If-None-Match: *").fails(412, "condition_failed");
    replace(&format!("If-Match: {tag}")).expect(200);
    let failed = replace(&format!("If-Match: {tag}")).fails(412, "condition_failed");
    assert_eq!(failed["current"]["version"], 2);

    // Any bytes are a key, and no part of the path is normalized.
    let odd = "/v1/kv/personal%20info/a//b/../%ff%2F+";
    http.send("PUT", odd, &["-d", ""]).expect(201);
    let entry = http.get(&format!("{odd}?meta")).expect(200).json();
    assert_eq!(entry["key_b64"], "YS8vYi8uLi//Lys=", "{entry}");

    // Expiry and counters.
    let counter = "/v1/kv/default/visits";
    http.send("POST", &format!("{counter}?op=incr&by=5&ttl=1h"), &[])
        .expect(200);
    let sum = http.send("POST", &format!("{counter}?op=incr&by=-2&ttl=1m"), &[]);
    assert_eq!(sum.expect(200).json()["value"], "3");
    let ttl = || http.get(&format!("{counter}?meta")).expect(200).json()["ttl_ms"].as_u64();
    assert!(
        ttl() > Some(3_000_000),
        "the TTL of an existing counter stays"
    );
    http.send("PATCH", &format!("{counter}?no_ttl"), &[])
        .expect(200);
    assert_eq!(ttl(), None);

    // A retry is not applied again.
    let once = ["-H", "Idempotency-Key: \"order-1\""];
    let add = |by| http.send("POST", &format!("{counter}?op=incr&by={by}"), &once);
    assert_eq!(add(1).expect(200).json(), add(1).expect(200).json());
    add(2).fails(422, "idempotency_key_reused");

    // Lists.
    let mut keys = Vec::new();
    let mut page = String::new();
    loop {
        let list = http
            .get(&format!("/v1/kv/default?limit=1&keys_only{page}"))
            .expect(200)
            .json();
        keys.extend(
            list["entries"]
                .as_array()
                .expect("list")
                .iter()
                .map(|entry| entry["key"].clone()),
        );
        match list["next"].as_str() {
            Some(next) => page = format!("&page={next}"),
            None => break,
        }
    }
    assert_eq!(keys, [json!("logo"), json!("visits")]);
    let stale = http
        .get("/v1/kv/default?count&consistency=stale")
        .expect(200);
    assert!(stale.header("raftnode-age-ms").is_some(), "{}", stale.head);
    http.send("DELETE", "/v1/kv/default", &[])
        .fails(400, "invalid");
    let deleted = http
        .send("DELETE", "/v1/kv/default?prefix=", &[])
        .expect(200);
    assert_eq!(deleted.json()["deleted"], 2);
    http.get(logo).fails(404, "key_not_found");
    http.get(&format!("{logo}?meat")).fails(400, "invalid");
}

#[tokio::test]
async fn curl_uses_transactions_namespaces_leases_and_locks() {
    let cluster = Cluster::start(&[]).await;
    let http = Http::new(&cluster);
    let claim = r#"{"namespace": "default", "compare": [{"key": "owner", "exists": false}],
        "then": [{"put": {"key": "owner", "value": "n1"}}], "else": [{"get": {"key": "owner"}}]}"#;
    let run = || {
        http.send("POST", "/v1/txn", &["-d", claim])
            .expect(200)
            .json()
    };
    assert_eq!(run()["succeeded"], true);
    assert_eq!(run()["results"][0]["value"], "n1");

    http.send("PUT", "/v1/ns/cache?max_keys=1&default_ttl=10m", &[])
        .expect(201);
    http.send("PUT", "/v1/ns/cache", &[])
        .fails(409, "namespace_exists");
    http.send("PUT", "/v1/kv/cache/a", &["-d", "1"]).expect(201);
    http.send("PUT", "/v1/kv/cache/b", &["-d", "1"])
        .fails(507, "quota_exceeded");
    let changed = http
        .send("PATCH", "/v1/ns/cache?max_keys=none", &[])
        .expect(200)
        .json();
    assert_eq!(
        (&changed["max_keys"], &changed["default_ttl_ms"]),
        (&json!(null), &json!(600_000))
    );
    http.send("DELETE", "/v1/ns/cache?if_empty", &[])
        .fails(409, "namespace_not_empty");
    http.send("DELETE", "/v1/ns/cache", &[]).expect(200);
    http.get("/v1/ns/cache").fails(404, "namespace_not_found");

    let lease = http
        .send("POST", "/v1/leases?ttl=1m", &[])
        .expect(201)
        .json();
    let lease = format!("/v1/leases/{}", lease["id"].as_str().expect("id"));
    let id = lease.rsplit('/').next().expect("id");
    http.send(
        "PUT",
        &format!("/v1/kv/default/alive?lease={id}"),
        &["-d", ""],
    )
    .expect(201);
    http.send("POST", &lease, &[]).expect(200);
    assert_eq!(
        http.get(&lease).expect(200).json()["attached"][0]["key"],
        "alive"
    );
    assert_eq!(
        http.send("DELETE", &lease, &[]).expect(200).json()["deleted"],
        1
    );
    http.get("/v1/kv/default/alive").fails(404, "key_not_found");

    let lock = "/v1/locks/default/deploy?ttl=1m";
    let first = http.send("POST", lock, &[]).expect(200).json();
    http.send("POST", lock, &[]).fails(409, "locked");
    let second = thread::scope(|scope| {
        let waiting = scope.spawn(|| http.send("POST", &format!("{lock}&wait=30s"), &[]));
        let lease = first["lease"].as_str().expect("lease");
        http.send("DELETE", &format!("/v1/leases/{lease}"), &[])
            .expect(200);
        waiting.join().expect("response").expect(200).json()
    });
    let token = |lock: &serde_json::Value| {
        let token = lock["token"].as_str().expect("token");
        token.parse::<u64>().expect("number")
    };
    assert!(token(&second) > token(&first), "{first} {second}");
}

/// Each client retries at the next member with the same Idempotency-Key.
#[tokio::test]
async fn increments_are_applied_once_while_the_leader_is_killed() {
    const CLIENTS: u32 = 4;
    const EACH: u32 = 40;
    let mut cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let addresses: Vec<_> = (0..3)
        .map(|index| cluster.address(index).to_owned())
        .collect();
    let done = AtomicU32::new(0);
    thread::scope(|scope| {
        for client in 0..CLIENTS {
            let (addresses, done) = (&addresses, &done);
            scope.spawn(move || {
                for number in 0..EACH {
                    let key = format!("Idempotency-Key: {client}-{number}");
                    let mut members = addresses.iter().cycle().skip((client + number) as usize);
                    let counted = members.by_ref().take(9).find_map(|address| {
                        let url = format!("http://{address}/v1/kv/default/n?op=incr");
                        curl(&["-X", "POST", "-H", &key, &url])
                    });
                    // One of the running members succeeds.
                    counted.expect("running member").expect(200);
                    done.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        while done.load(Ordering::Relaxed) < CLIENTS * EACH / 4 {
            thread::sleep(Duration::from_millis(1));
        }
        cluster.member(leader).kill();
    });
    let survivor = &addresses[(leader + 1) % 3];
    let url = format!("http://{survivor}/v1/kv/default/n");
    let sum = curl(&[&url]).expect("response").expect(200);
    assert_eq!(sum.body, (CLIENTS * EACH).to_string().as_bytes());
}

/// Sends bytes and reads the response that arrives within a short time.
fn exchange(socket: &mut TcpStream, request: &[u8]) -> String {
    // The member may close the connection before it has read everything.
    let _ = socket.write_all(request);
    let mut response = [0; 4096];
    let length = socket.read(&mut response).unwrap_or(0);
    String::from_utf8_lossy(&response[..length]).into_owned()
}

#[tokio::test]
async fn malformed_requests_do_not_affect_other_clients() {
    let cluster = Cluster::single(&[]).await;
    let background = BackgroundClient::start(cluster.client().await);
    let address = cluster.address(0).to_owned();
    let attack = tokio::task::spawn_blocking(move || {
        let put = "PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n";
        let status = |request: String, expected: &str| {
            let response = exchange(&mut connect(&address), request.as_bytes());
            assert!(response.starts_with(expected), "{expected}: {response}");
        };
        // Rejected because of its length.
        status(
            format!("{put}Content-Length: 9999999999\r\n\r\n"),
            "HTTP/1.1 413",
        );
        let endless = "100000\r\n".to_owned() + &"v".repeat(1 << 20) + "\r\n1\r\nv\r\n";
        status(
            format!("{put}Transfer-Encoding: chunked\r\n\r\n{endless}"),
            "HTTP/1.1 413",
        );
        status(
            format!("{put}X: {}\r\n\r\n", "x".repeat(40_000)),
            "HTTP/1.1 431",
        );
        status("GET / SMTP\r\n\r\n".to_owned(), "HTTP/1.1 400");
        status(
            "GET /livez HTTP/1.1\r\nHost: evil.example\r\n\r\n".to_owned(),
            "HTTP/1.1 403",
        );
        let evil = "Origin: https://evil.example\r\nContent-Length: 1\r\n\r\nv";
        status(format!("{put}{evil}"), "HTTP/1.1 403");

        let live = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let mut idle = connect(&address);
        assert!(exchange(&mut idle, live).contains("ok"));
        let mut slow: Vec<_> = (0..50)
            .map(|_| {
                let mut socket = connect(&address);
                socket.write_all(put.as_bytes()).expect("it is sent");
                socket
            })
            .collect();
        assert!(slow.iter_mut().all(is_closed));
        assert!(
            exchange(&mut idle, live).contains("ok"),
            "an idle connection stays open"
        );
    });
    attack.await.expect("attack");
    background.finish().await;
}

async fn only_the_redis_port_waits_for_the_first_request() {
    let redis = format!("127.0.0.1:{}", free_port());
    let cluster = Cluster::single(&["--redis-listen", &redis]).await;
    let mut pooled = connect(&redis);
    assert!(is_closed(&mut connect(cluster.address(0))));
    assert_eq!(exchange(&mut pooled, b"PING\r\n"), "+PONG\r\n");
}

simulated!(only_the_redis_port_waits_for_the_first_request);

#[tokio::test]
async fn probes_work_at_the_connection_limit() {
    let probes = format!("127.0.0.1:{}", free_port());
    let settings = [
        "--max-connections",
        "4",
        "--http-listen",
        &probes,
        "--cors",
        "https://app.example",
    ];
    let cluster = Cluster::single(&settings).await;
    let http = Http::new(&cluster);
    http.send("PUT", "/v1/kv/default/k", &["-d", "v"])
        .expect(201);
    let allowed = http.send(
        "GET",
        "/v1/kv/default/k",
        &["-H", "Origin: https://app.example"],
    );
    assert_eq!(
        allowed.header("access-control-allow-origin"),
        Some("https://app.example")
    );

    // Earlier connections may still have places, and silent ones would time out.
    let mut idle = Vec::new();
    for _ in 0..4 {
        idle.push(cluster.direct(0).await);
    }
    http.get("/v1/kv/default/k").fails(503, "overloaded");
    http.get("/readyz").expect(200);
    let url = |path| format!("http://{probes}{path}");
    curl(&[&url("/readyz")]).expect("response").expect(200);
    let mut rpc = connect(&probes);
    rpc.write_all(&[0, 0, 0, 1, 0]).expect("it is sent");
    assert!(is_closed(&mut rpc), "the port speaks only HTTP");
    drop(idle);
}
