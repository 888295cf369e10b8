//! The HTTP API, with curl as the client. The script `http` has the ordinary requests.

mod discovery;
mod headers;
mod history;
mod memory;
mod proxies;
mod schema;

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use crate::harness::{
    background::BackgroundClient,
    cluster::{Cluster, free_port},
    curl::{Http, curl},
    wire::{connect, is_closed},
};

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
