//! Which accounts of its machine an open member serves.

use std::{
    fs::{self, Permissions},
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    process::Command,
    thread,
};

use common::{Client, ClientConfig};
use rustix::{
    process::{Uid, geteuid},
    thread::set_thread_uid,
};

use crate::{
    harness::{
        cluster::{Cluster, DEFAULT_TIMEOUT, free_port},
        curl::curl,
        grpc::{Grpc, NAMESPACE, messages::Range},
        resp, skip,
    },
    operations::volume::install,
};

const ROOT: u32 = 0;
const OWNER: u32 = 1234;
const OTHER: u32 = 4321;

const SECRET: &str = "hunter2";

/// Runs `work` on a thread that belongs to an account, as do its sockets and its child processes.
fn as_account<T: Send>(account: u32, work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let working = scope.spawn(|| {
            set_thread_uid(Uid::from_raw(account)).expect("root can change its account");
            work()
        });
        working.join().expect("no panic")
    })
}

/// Lets a member run as an account from its next start on.
fn run_as(cluster: &mut Cluster, index: usize, account: u32) {
    let directory = cluster.directory().to_owned();
    let script = directory.join(format!("as-{account}"));
    let text = format!(
        r#"#!/bin/sh
exec setpriv --reuid {account} --regid {account} --clear-groups env LD_LIBRARY_PATH="${{0%/*}}" "${{0%/*}}/raftnoded" "$@"
"#
    );
    fs::write(&script, text).expect("file");
    fs::set_permissions(&script, Permissions::from_mode(0o755)).expect("mode");
    cluster.member(index).set_program(script);
}

/// Reads the secret in each protocol. Returns the text of each reply or error.
fn read_in_each_protocol(address: &str) -> [String; 6] {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let http = |arguments: &[&str]| text(&curl(arguments).expect("response").body);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("runtime");

    let native = runtime.block_on(async {
        let client = Client::connect(ClientConfig::new([address])).await?;
        client.namespace("default").get("k").await
    });
    let grpc = runtime.block_on(Grpc::new(address).call(Range::key("k")));

    let mut classic = String::new();
    let mut socket = TcpStream::connect(address).expect("connection");
    socket
        .set_read_timeout(Some(DEFAULT_TIMEOUT))
        .expect("timeout");
    socket
        .write_all(br#"{"type": "get", "key": "k"}"#)
        .expect("request");
    socket.read_to_string(&mut classic).expect("reply");

    let etcd = format!("http://{address}/v3/kv/range");
    [
        native.map_or_else(
            |error| error.to_string(),
            |entry| text(&entry.expect("key").value),
        ),
        grpc.map_or_else(
            |error| error.text().to_owned(),
            |found| text(&found.pairs[0].value),
        ),
        http(&["-d", r#"{"key": "aw=="}"#, &etcd]).replace("aHVudGVyMg==", SECRET),
        http(&[&format!("http://{address}/v1/kv/default/k")]),
        resp::Client::connect(address).run("AUTH any; RESET; GET k"),
        classic,
    ]
}

#[track_caller]
fn assert_served(account: u32, address: &str) {
    for reply in as_account(account, || read_in_each_protocol(address)) {
        assert!(reply.contains(SECRET), "{account}: {reply}");
    }
}

#[tokio::test]
#[ignore = "test-all: needs root"]
async fn an_open_member_serves_other_accounts_only_with_insecure() {
    if !geteuid().is_root() || Command::new("setpriv").arg("--version").output().is_err() {
        return skip("it needs root and setpriv");
    }
    let health = format!("127.0.0.1:{}", free_port());
    let mut cluster = Cluster::prepare(1, &["--health-listen", &health]);
    fs::set_permissions(cluster.directory(), Permissions::from_mode(0o1777)).expect("mode");
    install(cluster.directory());
    run_as(&mut cluster, 0, OWNER);

    let mut cluster = cluster.started().await.with_etcd().await;
    let address = &cluster.address(0).to_owned();
    for namespace in ["default", NAMESPACE] {
        let put = cluster
            .raftctl(0)
            .run(&["put", "-q", namespace, "k", SECRET]);
        assert_eq!(put.code, 0, "{put:?}");
    }

    // The client port.
    assert_served(OWNER, address);
    assert_served(ROOT, address);
    for reply in as_account(OTHER, || read_in_each_protocol(address)) {
        assert!(
            reply.contains("--insecure") && !reply.contains(SECRET),
            "{reply}"
        );
    }

    // Monitoring gets what it gets from a secured cluster without a token.
    let get = |url: String| as_account(OTHER, || curl(&[&url])).expect("response");
    get(format!("http://{address}/readyz")).expect(200);
    get(format!("http://{address}/metrics")).fails(401, "unauthenticated");
    get(format!("http://{health}/metrics")).expect(200);

    // The peer port. A node that joins would get all data.
    let peer = cluster.member(0).peer().to_owned();
    let joining = cluster.add(&["--join", &peer, "--insecure"]);
    run_as(&mut cluster, joining, OTHER);
    let (code, log) = cluster.member(joining).refused().await;
    assert!(
        code == Some(5) && log.contains("--insecure"),
        "{code:?}: {log}"
    );

    cluster.member(0).kill();
    cluster.member(0).set(&["--insecure"]);
    cluster.start_all();
    cluster.await_voters().await;
    assert_served(OTHER, address);
}
