//! TLS connections, checked with other implementations, large values and wrong clocks.

use std::time::SystemTime;

use common::transport::{self, Credentials};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{local, openssl, start};
use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, client_of, wait_for},
    curl::curl,
    faults::clocks::WallClock,
    skip,
};

#[tokio::test]
async fn large_redis_values_pass_through_tls() {
    let cluster = start(3, &[]).await;
    let address = cluster.address(cluster.follower().await);
    let client = client_of(address);
    let token = client
        .credentials()
        .and_then(Credentials::token)
        .expect("token")
        .reveal();
    let mut socket = transport::connect(address, client.credentials())
        .await
        .expect("connection");
    let value: String = (0..100_000).map(|number| format!("{number:06} ")).collect();
    let value = format!("${}\r\n{value}\r\n", value.len());
    let gets = "get k\r\n".repeat(20);
    let request = format!("auth {token}\r\n*3\r\n$3\r\nset\r\n$1\r\nk\r\n{value}{gets}");
    socket.write_all(request.as_bytes()).await.expect("request");
    socket.flush().await.expect("request");
    let expected = format!("+OK\r\n+OK\r\n{}", value.repeat(20));
    let mut replies = vec![0; expected.len()];
    let read = tokio::time::timeout(DEFAULT_TIMEOUT, socket.read_exact(&mut replies)).await;
    read.expect("all replies arrive").expect("replies");
    assert!(replies == expected.as_bytes());
}

#[tokio::test]
async fn an_open_cluster_with_a_certificate_serves_tls_and_plaintext() {
    let directory = tempfile::tempdir().expect("directory");
    let file = |name| directory.path().join(name).display().to_string();
    let (key, certificate) = (file("own.key"), file("own.pem"));
    issue("open.example", &key, &certificate);
    let cluster = Cluster::single(&["--tls-cert", &certificate, "--tls-key", &key]).await;
    assert_eq!(
        cluster.raftctl(0).run(&["put", "default", "k", "v"]).code,
        0
    );
    let route = format!("::{}", cluster.address(0));
    let url = "https://open.example/v1/kv/default/k";
    let response = curl(&[
        "--noproxy",
        "*",
        "--cacert",
        &certificate,
        "--connect-to",
        &route,
        url,
    ]);
    assert_eq!(response.expect("response").expect(200).body, b"v");
}

#[tokio::test]
#[ignore = "test-all: needs faketime"]
async fn clocks_of_1970_and_2100_change_nothing() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.close();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = i64::try_from(now.expect("date").as_secs()).expect("date");
    for (index, date) in [(0, 86_400), (1, 4_102_444_800)] {
        match WallClock::of(&mut cluster, index) {
            Ok(mut clock) => clock.set(date - now),
            Err(why) => return skip(why),
        }
    }
    cluster.start_all();
    let leader = cluster.leader().await;
    let log = cluster.members()[0].stderr();
    assert!(
        log.contains("\"1970-01-0"),
        "the clock is not changed: {log}"
    );
    cluster.member(leader).kill();
    let other = (leader + 1) % 3;
    cluster.leader().await;
    let put = local(&cluster, other, &["put", "default", "k", "v"]);
    assert_eq!(put.code, 0, "{}", put.stderr);
}

#[tokio::test]
#[ignore = "test-all: needs openssl"]
async fn openssl_confirms_protocol_and_chain() {
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.close();
    let directory = cluster.directory().to_owned();
    let file = |name: &str| directory.join(name).display().to_string();
    let issue = |name| issue(name, &file("own.key"), &file("own.pem"));
    let address = cluster.address(0).to_owned();
    let authority = cluster.members()[0].data().join("tls/ca.pem");
    let authority = authority.display().to_string();
    let client = [
        "s_client",
        "-connect",
        &address,
        "-CAfile",
        &authority,
        "-verify_return_error",
    ];
    let greet = |more: &[&str]| openssl(&[&client, more].concat());
    cluster.start_all();
    cluster.leader().await;
    let (accepted, reply) = greet(&["-verify_ip", "127.0.0.1"]);
    assert!(accepted && reply.contains("TLSv1.3"), "{reply}");
    assert!(reply.contains("Verify return code: 0 (ok)"), "{reply}");
    let (accepted, reply) = greet(&["-tls1_2"]);
    assert!(!accepted && reply.contains("alert"), "{reply}");

    // Other clients than ours get the operator's own certificate, also after it has changed.
    issue("first.example");
    cluster.member(0).set(&[
        "--tls-cert",
        &file("own.pem"),
        "--tls-key",
        &file("own.key"),
    ]);
    cluster.member(0).kill();
    cluster.member(0).start();
    cluster.leader().await;
    for name in ["first.example", "second.example"] {
        issue(name);
        wait_for("the member uses the new certificate", async || {
            let own = ["s_client", "-connect", &address, "-servername", name];
            let (_, reply) = openssl(&own);
            reply.contains(name).then_some(())
        })
        .await;
    }
    let token = local(&cluster, 0, &["user", "add", "prometheus", "monitor"]).text();
    let url = format!("https://{address}/metrics");
    let metrics = curl(&["--insecure", "--oauth2-bearer", token.trim(), &url]).expect("response");
    let metrics = String::from_utf8(metrics.expect(200).body).expect("text");
    let name = "raftnode_certificate_expiry_timestamp_seconds ";
    let expiry = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("date").as_secs();
    // The default of openssl is 30 days.
    assert_eq!((expiry.expect("metric") - now).div_ceil(86_400), 30);
}

/// Writes a key and a self-signed certificate for a host name.
fn issue(name: &str, key: &str, certificate: &str) {
    let subject = format!("/CN={name}");
    let (issued, output) = openssl(&[
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
        "-nodes",
        "-subj",
        &subject,
        "-keyout",
        key,
        "-out",
        certificate,
    ]);
    assert!(issued, "{output}");
}
