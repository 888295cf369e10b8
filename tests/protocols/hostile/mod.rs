//! Malformed input on both ports does not affect other clients.

mod mutated;

use std::io::Write;

use bytes::{BufMut, BytesMut};
use common::{
    protocol::DataRequest,
    transport::{Hello, HelloReply, PROTOCOL_VERSION, Service},
    types::{Consistency, Get},
};

use crate::harness::background::BackgroundClient;
use crate::harness::{
    cluster::{Cluster, greet},
    wire::{Noise, connect, frame, greeted, is_closed, put, read_frame, request},
};

/// Returns the client and peer addresses of a member.
fn ports(cluster: &Cluster, index: usize) -> [String; 2] {
    let member = &cluster.members()[index];
    [member.client().to_owned(), member.peer().to_owned()]
}

/// Runs blocking code on another thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work)
        .await
        .expect("blocking task")
}

/// Returns the resident memory of the first member.
pub(crate) fn memory_bytes(cluster: &Cluster) -> u64 {
    let path = format!("/proc/{}/status", cluster.members()[0].process_id());
    let text = std::fs::read_to_string(path).expect("state of the process");
    let kibibytes: u64 = text
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .expect("its resident memory");
    kibibytes * 1024
}

#[tokio::test]
async fn random_bytes_close_only_their_own_connection() {
    let cluster = Cluster::start(&[]).await;
    let leader = cluster.leader().await;
    let term = cluster.status(leader).await.expect("status").term;
    let background = BackgroundClient::start(cluster.client().await);
    for index in 0..3 {
        let targets = ports(&cluster, index);
        blocking(move || {
            let mut noise = Noise(0x2545_f491_4f6c_dd1d);
            for address in &targets {
                for size in [1, 3, 4, 7, 64, 1000, 70_000] {
                    let mut socket = connect(address);
                    // The member may close the connection early.
                    let _ = socket.write_all(&noise.bytes(size));
                    let _ = socket.shutdown(std::net::Shutdown::Write);
                    assert!(is_closed(&mut socket), "{size} random bytes");
                    // Random bytes in a valid frame.
                    let mut socket = connect(address);
                    let _ = socket.write_all(&frame(&noise.bytes(size)));
                    let _ = socket.shutdown(std::net::Shutdown::Write);
                    assert!(is_closed(&mut socket), "a frame of {size} random bytes");
                }
            }
            let mut socket = connect(&targets[1]);
            let _ = socket.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
            assert!(is_closed(&mut socket), "HTTP on the peer port");
            for size in [0, 1, 5, 100, 5000] {
                let mut socket = greeted(&targets[0]);
                let _ = socket.write_all(&frame(&noise.bytes(size)));
                assert!(is_closed(&mut socket), "{size} random bytes as a request");
            }
        })
        .await;
        background.makes_progress().await;
    }
    background.finish().await;
    let status = cluster.status(leader).await.expect("status");
    assert_eq!(
        (cluster.leader().await, status.term),
        (leader, term),
        "there was an election"
    );
}

#[tokio::test]
async fn extreme_deadlines_are_accepted() {
    let cluster = Cluster::start(&[]).await;
    let background = BackgroundClient::start(cluster.client().await);
    for index in 0..3 {
        let address = cluster.address(index).to_owned();
        blocking(move || {
            let mut socket = greeted(&address);
            // tarpc's timer wheel holds up to 2^36 ms.
            let extreme = [
                u64::MAX,
                u64::MAX / 2,
                1 << 36,
                (1 << 36) + 1,
                3_155_760_000_000,
            ];
            for (id, timeout) in extreme.into_iter().enumerate() {
                let sent = request(id as u64, timeout, put(format!("extreme {timeout}")));
                socket.write_all(&sent).expect("it is sent");
                let reply = read_frame(&mut socket).expect("reply");
                assert_eq!(u64::from(reply[0]), id as u64, "the id of the request");
                assert_eq!(reply[1], 0, "the tag of `Ok`");
            }
            // A deadline in the past. Any reply is allowed.
            socket
                .write_all(&request(9, 0, put("expired".to_owned())))
                .expect("it is sent");
            socket
                .write_all(&request(10, 10_000, put("last".to_owned())))
                .expect("it is sent");
            loop {
                let reply = read_frame(&mut socket).expect("reply");
                if reply[0] == 10 {
                    break;
                }
            }
        })
        .await;
        background.makes_progress().await;
    }
    background.finish().await;
    let direct = cluster.direct(0).await;
    let found = direct
        .get(
            "default",
            format!("extreme {}", u64::MAX),
            Consistency::Linearizable,
        )
        .await;
    assert_eq!(found.expect("get").entry.expect("key").version, 3);
}

#[tokio::test]
async fn older_protocol_versions_are_rejected() {
    let cluster = Cluster::single(&[]).await;
    for protocol in [0, PROTOCOL_VERSION - 1] {
        for service in [Service::Data, Service::Control] {
            let hello = Hello {
                protocol,
                program: "an early raftctl".to_owned(),
                ..Hello::new(service, true)
            };
            let (_, reply) = greet(cluster.address(0), hello).await.expect("reply");
            let HelloReply::Refused { message } = reply else {
                panic!("{reply:?}");
            };
            for words in [
                format!("an early raftctl speaks protocol {protocol}"),
                format!("speaks {PROTOCOL_VERSION}"),
                "upgrade the client".to_owned(),
            ] {
                assert!(message.contains(&words), "{words:?} is not in {message}");
            }
        }
    }
    let stranger = Hello {
        magic: 0x1234_5678,
        ..Hello::new(Service::Data, true)
    };
    let (_, reply) = greet(cluster.address(0), stranger).await.expect("reply");
    assert!(matches!(reply, HelloReply::Refused { .. }), "{reply:?}");
}

#[tokio::test]
async fn a_client_that_never_reads_does_not_block_others() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    let value = vec![7; 1024 * 1024];
    direct.put("default", "large", value).await.expect("put");
    let background = BackgroundClient::start(cluster.client().await);
    let before = memory_bytes(&cluster);
    let address = cluster.address(0).to_owned();
    let held = blocking(move || {
        let get = || DataRequest::Read {
            on_behalf_of: None,
            consistency: Consistency::STALE,
            query: Get::new("default", "large").into(),
        };
        let mut held = Vec::new();
        for _ in 0..4 {
            let mut socket = greeted(&address);
            let mut burst = BytesMut::new();
            for id in 0..100 {
                burst.put_slice(&request(id, 5000, get()));
            }
            socket.write_all(&burst).expect("it is sent");
            held.push(socket);
        }
        held
    })
    .await;
    background.makes_progress().await;
    let grown = memory_bytes(&cluster).saturating_sub(before);
    assert!(
        grown < 256 << 20,
        "400 pending replies of 1 MiB need {grown} bytes"
    );
    drop(held);
    background.makes_progress().await;
    background.finish().await;
}
