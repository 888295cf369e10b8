//! nginx and HAProxy with their default settings, in front of members.

use std::{
    fs,
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    process::{Command, Stdio},
};

use tokio::time::timeout;

use crate::{
    harness::{
        cluster::{Cluster, DEFAULT_TIMEOUT, Http, free_port, wait_for},
        curl::curl,
        packages, skip,
    },
    operations::packaging::Server,
    security::closed,
};

/// Starts nginx, which passes all requests to a member. Returns it and its address.
async fn nginx(cluster: &Cluster, scheme: &str) -> (Server, String) {
    let (address, member) = (format!("127.0.0.1:{}", free_port()), cluster.address(0));
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = kinds
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .concat();
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {temporary}
            upstream store {{ server {member}; }}
            server {{ listen {address}; location / {{ proxy_pass {scheme}://store; }} }}
        }}"
    );
    fs::write(cluster.directory().join("nginx.conf"), config).expect("file");
    let nginx = Command::new(packages::debian("nginx").join("usr/sbin/nginx"))
        .args(["-e", "nginx.log", "-c", "nginx.conf", "-p"])
        .arg(cluster.directory())
        .spawn();
    let nginx = Server(nginx.expect("nginx starts"));
    let url = format!("http://{address}/livez");
    let live = wait_for("nginx responds", async || curl(&[&url])).await;
    live.expect(200);
    (nginx, address)
}

/// Stores a value through a proxy, and expects it in a watch through that proxy.
async fn assert_events_pass(proxy: &str) {
    let mut http = Http::new(proxy);
    let events = timeout(DEFAULT_TIMEOUT, http.events("/v1/watch/default", None)).await;
    let mut events = events.expect("no delay").expect("response").into_body();
    let url = format!("http://{proxy}/v1/kv/default/colour");
    let stored = curl(&[
        "-X",
        "PUT",
        "-d",
        "green",
        &url,
        "-H",
        "Host: store.example",
    ]);
    stored.expect("response").expect(201);
    loop {
        let event = timeout(DEFAULT_TIMEOUT, events.next()).await;
        let event = event.expect("no delay").expect("stream").expect("event");
        if event.name == "put" {
            return assert_eq!(event.data["value"], "green");
        }
    }
}

#[tokio::test]
#[ignore = "test-clients: needs nginx"]
async fn nginx_passes_requests_and_events() {
    let cluster = Cluster::single(&[]).await;
    let (_nginx, address) = nginx(&cluster, "http").await;
    assert_events_pass(&address).await;
}

#[tokio::test]
#[ignore = "test-clients: needs nginx"]
async fn nginx_reaches_a_closed_cluster() {
    let cluster = closed::start(1, &["--tls-min-version", "1.2"]).await;
    let (_nginx, address) = nginx(&cluster, "https").await;
    let token = closed::local(&cluster, 0, &["user", "add", "app", "write:default"]).text();
    let url = format!("http://{address}/v1/kv/default/k");
    let put = |token| curl(&["-X", "PUT", "--oauth2-bearer", token, &url]).expect("response");
    put("wrong").expect(401);
    put(token.trim()).expect(201);
}

/// Returns the result of the last health check of each server, such as `L7OK`.
fn checks(socket: &Path) -> Option<Vec<String>> {
    let (mut socket, mut table) = (UnixStream::connect(socket).ok()?, String::new());
    socket.write_all(b"show stat -1 4 -1\n").ok()?;
    socket.read_to_string(&mut table).ok()?;
    let mut rows = table.trim().lines().map(|line| line.split(','));
    let column = rows.next()?.position(|name| name == "check_status")?;
    rows.map(|mut row| Some(row.nth(column)?.to_owned()))
        .collect()
}

#[tokio::test]
#[ignore = "test-clients: needs HAProxy"]
async fn haproxy_uses_only_members_that_are_ready() {
    let program = Path::new("/usr/sbin/haproxy");
    if !program.exists() {
        return skip("haproxy is not installed");
    }
    // With --cors, other requests with OPTIONS always succeed.
    let settings = [
        "--tls-name",
        "store.example",
        "--cors",
        "https://app.example",
    ];
    let mut cluster = Cluster::single(&settings).await;
    let waiting = cluster.add_open(&[&settings[..], &["--wait"]].concat());
    cluster.member(waiting).start();
    let mut closed = Cluster::prepare(1, &[]);
    closed.close();
    closed.start_all();
    let address = format!("127.0.0.1:{}", free_port());
    let socket = cluster.directory().join("haproxy.socket");
    let config = format!(
        "global
            stats socket {}
        defaults
            mode http
            timeout connect 5s
            timeout client 50s
            timeout server 50s
            option httpchk
            default-server check fall 1 rise 1 inter 200ms
        listen open
            bind {address}
            server ready {}
            server waiting {}
        backend closed
            mode tcp
            server ready {}\n",
        socket.display(),
        cluster.address(0),
        cluster.address(waiting),
        closed.address(0),
    );
    let file = cluster.directory().join("haproxy.cfg");
    fs::write(&file, config).expect("file");
    let mut haproxy = Command::new(program);
    let haproxy = haproxy.arg("-f").arg(file).stderr(Stdio::null()).spawn();
    let _haproxy = Server(haproxy.expect("haproxy starts"));
    wait_for("haproxy has checked the members", async || {
        (checks(&socket)? == ["L7OK", "L7STS", "L7OK"]).then_some(())
    })
    .await;
    assert_events_pass(&address).await;
}
