//! A command that can do only a part of its work fails.

use std::{
    io::{self, Write},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

use bytes::BytesMut;
use common::{
    protocol::{DataRequest, HistoryQuery},
    transport::write_postcard,
    types::Consistency,
};

use super::{history::run, members::waiting, undo::has};
use crate::harness::{
    cluster::{Cluster, Raftctl},
    wire::{frame, read_frame},
};

/// Starts a proxy, and returns its address. `loses` gets the number of a connection and each frame of its client.
fn lossy_proxy(target: &str, loses: fn(usize, &[u8]) -> bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("port");
    let address = listener.local_addr().expect("address").to_string();
    let target = target.to_owned();

    thread::spawn(move || {
        for (number, mut client) in listener.incoming().flatten().enumerate() {
            let Ok(mut server) = TcpStream::connect(&target) else {
                continue;
            };
            let [mut from, mut to] = [&server, &client].map(|end| end.try_clone().expect("socket"));
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || {
                while let Some(body) = read_frame(&mut client) {
                    if !loses(number, &body) {
                        server.write_all(&frame(&body))?;
                    }
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    address
}

#[tokio::test]
async fn a_list_of_all_members_fails_if_one_is_down() {
    let mut cluster = Cluster::start(&["--slow-request", "0ms"]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.settled().await;
    let raftctl = cluster.raftctl(leader);
    run(&raftctl, "put -q default k v").prints("");
    cluster.member(follower).kill();

    for command in ["slow", "clients"] {
        let ran = run(&raftctl, command);
        assert_eq!(ran.code, 1, "{command}: {ran:?}");
        has(&ran.text(), &format!("n{}", leader + 1));
        has(&ran.stderr, &format!("n{}", follower + 1));
    }
}

#[tokio::test]
async fn the_list_of_namespaces_fails_without_their_histories() {
    let mut cluster = Cluster::prepare(1, &[]);
    let proxy = lossy_proxy(cluster.address(0), |_, body| {
        let request = DataRequest::History {
            on_behalf_of: None,
            consistency: Consistency::Linearizable,
            query: HistoryQuery::Describe(None),
        };
        let mut end = BytesMut::new();
        write_postcard(&request, &mut end).expect("it can be encoded");
        body.ends_with(&end)
    });
    cluster.member(0).set(&["--advertise", &proxy]);
    let _cluster = cluster.started().await;

    let raftctl = Raftctl::new(&proxy);
    run(&raftctl, "count default").prints("0\n");
    let ran = run(&raftctl, "ns ls --timeout 1s");
    assert_eq!((ran.code, ran.text().as_str()), (7, ""), "{ran:?}");
}

#[tokio::test]
async fn a_node_that_only_the_leader_reaches_must_have_the_given_name() {
    let mut cluster = Cluster::single(&[]).await;
    let node = waiting(&mut cluster).await;

    // The first connection is that of raftctl, and the leader makes the others.
    let proxy = lossy_proxy(cluster.members()[node].peer(), |number, _| number == 0);
    let ran = run(&cluster.raftctl(0), &format!("members add n7 {proxy}"));
    assert_eq!(ran.code, 1, "{ran:?}");
    has(&ran.stderr, r#"is named "n2", not "n7""#);
    has(&ran.stderr, "members remove id:2");
}
