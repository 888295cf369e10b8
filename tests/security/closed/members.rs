//! Members join and leave a closed cluster, and fail over in it.

use std::{collections::BTreeSet, fs, net::SocketAddr, sync::Arc};

use common::{Client, ClientConfig, transport::Credentials, types::RemoveMemberRequest};
use rustls::{
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{invite, local, openssl, start, wait_for_voters};
use crate::harness::cluster::{Cluster, client_of, wait_for};

#[tokio::test]
async fn three_members_are_set_up_with_the_printed_commands_while_the_leader_is_killed() {
    let mut cluster = start(1, &[]).await;
    for index in [1, 2] {
        let printed = invite(&cluster, index - 1);
        let settings: Vec<&str> = printed.iter().map(String::as_str).collect();
        assert_eq!(cluster.add(&settings), index);
        if index == 2 {
            // The second member leads or lacks a majority until the first one is back.
            cluster.member(0).kill();
        }
        cluster.member(index).start();
        if index == 2 {
            cluster.member(0).start();
        }
        wait_for_voters(&cluster, index + 1).await;
    }
    assert_eq!(local(&cluster, 2, &["put", "default", "k", "v"]).code, 0);
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    let other = (leader + 1) % 3;
    local(&cluster, other, &["get", "default", "k"]).prints("v");
    // A member needs its flags only once.
    cluster.member(leader).forget_settings();
    cluster.member(leader).start();
    cluster.settled().await;
}

/// Returns a client that identifies itself with the key of a member.
fn impersonate(cluster: &Cluster, index: usize, address: &str) -> Client {
    let key = cluster.members()[index].data().join("tls/member.key");
    let path = key.to_str().expect("path");
    let (_, pem) = openssl(&["req", "-x509", "-subj", "/CN=thief", "-key", path]);
    let chain = vec![CertificateDer::from_pem_slice(pem.as_bytes()).expect("certificate")];
    let key = PrivateKeyDer::from_pem_file(key).expect("key");
    let pair = CertifiedKey::from_der(chain, key, &default_provider()).expect("matching key");
    let ca = client_of(address).credentials().expect("token").ca();
    let mut config = ClientConfig::new([address]);
    config.credentials = Some(Credentials::member(
        ca,
        Arc::new(SingleCertAndKey::from(pair)),
    ));
    Client::new(config)
}

#[tokio::test]
#[ignore = "test-all: needs openssl"]
async fn a_removed_member_loses_its_connections_and_cannot_come_back() {
    let mut cluster = start(3, &[]).await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let removed = (leader + 1) % 3;
    let copy = cluster.directory().join("copy");
    cluster.member(removed).kill();
    cluster.members()[removed].copy_data(&copy);
    let thief = impersonate(&cluster, removed, cluster.address(leader));
    thief.revision().await.expect("the key is still valid");
    let client = cluster.client().await;
    let request = RemoveMemberRequest {
        id: removed as u64 + 1,
        force: false,
    };
    client.remove_member(request).await.expect("removal");
    wait_for("the open connection ends", async || {
        thief.revision().await.err()
    })
    .await;
    cluster.member(removed).set_data(&copy);
    let (code, stderr) = cluster.member(removed).refused().await;
    assert_eq!(code, Some(6), "{stderr}");
    assert!(stderr.contains("was removed from the cluster"), "{stderr}");
}

#[tokio::test]
async fn an_operator_removes_the_local_member() {
    let mut cluster = start(3, &[]).await;
    cluster.settled().await;
    let index = cluster.follower().await;
    let name = cluster.members()[index].name();
    let run = local(&cluster, index, &["members", "remove", name, "--yes"]);
    assert_eq!(run.code, 0, "{}", run.stderr);
    cluster.member(index).exited().await;
    wait_for_voters(&cluster, 2).await;
}

fn port_of(address: &str) -> u16 {
    address.parse::<SocketAddr>().expect("address").port()
}

/// Returns the remote ports of the established connections to an address (proc_net(5)).
fn callers(address: &str) -> BTreeSet<u16> {
    let port = port_of(address);
    let table = fs::read_to_string("/proc/net/tcp").expect("table");
    let callers =
        table.lines().filter_map(
            |line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [_, local, remote, "01", ..] if local.ends_with(&format!(":{port:04X}")) => {
                    u16::from_str_radix(remote.split_once(':')?.1, 16).ok()
                }
                _ => None,
            },
        );
    callers.collect()
}

#[tokio::test]
async fn members_and_clients_fail_over_on_standby_connections() {
    let mut cluster = start(3, &["--log-level", "debug"]).await;
    let leader = cluster.leader().await;
    let [one, other] = [1, 2].map(|step| (leader + step) % 3);
    let token = local(&cluster, leader, &["user", "add", "app", "write:default"]).text();
    let mut config = ClientConfig::new([cluster.address(leader)]);
    config.credentials = Some(Credentials::new(token.trim().parse().expect("token")));
    let space = Client::new(config).namespace("default");
    space.put("k", "before").await.expect("put");
    let standby = |cluster: &Cluster, event: &str| {
        [(one, other), (other, one)].map(|(from, to)| {
            let events = cluster.members()[from].events(&format!("standby connection {event}"));
            let address = cluster.members()[to].peer();
            events.iter().filter(|it| it["address"] == address).count()
        })
    };
    let used = wait_for("the followers have standby connections", async || {
        let (kept, used) = (standby(&cluster, "kept"), standby(&cluster, "used"));
        (kept[0] > used[0] && kept[1] > used[1]).then_some(used)
    })
    .await;
    let mut before = BTreeSet::new();
    for index in [one, other] {
        let login = wait_for("the client logs in at a follower", async || {
            let logins = cluster.members()[index].events("login");
            logins.into_iter().find(|it| it["user"] == "app")
        })
        .await;
        assert_eq!(login["protocol"], "rpc");
        before.insert(port_of(login["from"].as_str().expect("address")));
    }
    cluster.settled().await;
    cluster.followers_connected().await;

    cluster.member(leader).kill();
    space.put("k", "after").await.expect("put");
    wait_for("a member has used a standby connection", async || {
        (standby(&cluster, "used") != used).then_some(())
    })
    .await;
    wait_for("the client still has its standby connections", async || {
        let now = &callers(cluster.address(one)) | &callers(cluster.address(other));
        now.is_superset(&before).then_some(())
    })
    .await;
}
