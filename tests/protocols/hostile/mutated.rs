//! Mutated handshakes and frames on thousands of connections.

use std::{
    io::{Read, Write},
    net::Shutdown,
    time::Duration,
};

use bytes::BytesMut;
use common::transport::{Hello, Service, write_postcard};
use fuzzing::Mutator;

use super::{BackgroundClient, blocking, memory_bytes, ports};
use crate::harness::{
    cluster::Cluster,
    seed,
    wire::{connect, frame, message, reset},
};

/// Connections to each port.
const CONNECTIONS: usize = 1000;

/// Time to wait for a reply. Some mutated requests wait, such as watches.
const READ_TIMEOUT: Duration = Duration::from_millis(100);

/// Returns the inputs of a fuzzing corpus as frames.
fn frames(package: &str, name: &str) -> Vec<Vec<u8>> {
    let directory = format!("{}/../{package}", env!("CARGO_MANIFEST_DIR"));
    let inputs = fuzzing::corpus(&directory, name);
    assert!(!inputs.is_empty(), "{package} has a corpus {name}");
    inputs.iter().map(|input| frame(input)).collect()
}

/// Skips requests with an address, because the member would connect to it.
fn without_addresses(mut frames: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    frames.retain(|it| !it.windows(3).any(|some| some == b"127"));
    frames
}

/// What to send on a connection: mutated handshakes, or a valid handshake and then mutated frames.
struct Attack {
    /// `None` if the handshake itself is mutated.
    greeting: Option<Vec<u8>>,
    frames: Vec<Vec<u8>>,
}

impl Attack {
    fn stream(&self, mutator: &mut Mutator) -> Vec<u8> {
        let mut stream = self.greeting.clone().unwrap_or_default();
        for _ in 0..=mutator.below(3) {
            let mut bytes = mutator.mutate(&self.frames);
            // Mostly with a valid length, so that the content is parsed.
            if bytes.len() >= 4 && !mutator.one_in(8) {
                bytes = frame(&bytes[4..]);
            }
            stream.extend(bytes);
        }
        stream
    }
}

/// Sends the bytes and reads any reply.
fn send(address: &str, stream: &[u8], mutator: &mut Mutator) {
    let mut socket = connect(address);
    // The member may close the connection early.
    let _ = socket.write_all(stream);
    if mutator.one_in(8) {
        return reset(socket);
    }
    let _ = socket.shutdown(Shutdown::Write);
    socket
        .set_read_timeout(Some(READ_TIMEOUT))
        .expect("read timeout");
    let mut replies = Vec::new();
    let _ = socket.take(1 << 20).read_to_end(&mut replies);
}

/// Returns the handshake of a member that sends a snapshot. The fields are magic number, protocol,
/// purpose, cluster, sender, incarnation, receiver and channel.
fn snapshot_greeting(cluster_id: &str) -> Vec<u8> {
    let cluster_id = u128::from_str_radix(cluster_id, 16).expect("cluster id");
    let (magic, protocol, purpose, channel) = (0x524e_5031_u32, 5_u32, 0_u32, 2_u32);
    let (from, incarnation, to) = (9_u64, 7_u64, 1_u64);
    let mut bytes = BytesMut::new();
    let greeting = (
        magic,
        protocol,
        purpose,
        cluster_id,
        from,
        incarnation,
        to,
        channel,
    );
    write_postcard(&greeting, &mut bytes).expect("encoded handshake");
    frame(&bytes)
}

#[tokio::test]
async fn mutated_handshakes_and_frames_do_no_harm() {
    // A single member, because a mutated request may remove members or transfer leadership.
    let cluster = Cluster::single(&[]).await;
    let status = cluster.status(0).await.expect("status");
    let [client, peer] = ports(&cluster, 0);
    let greeting = |service| Some(message(&Hello::new(service, true)));
    // Members trust each other's Raft messages, but verify snapshots.
    let snapshots = frames("raftnoded/raft", "channel")
        .into_iter()
        .filter(|it| it[4] == 0);
    let on_clients = [
        Attack {
            greeting: None,
            frames: frames("common", "hello"),
        },
        Attack {
            greeting: greeting(Service::Data),
            frames: frames("common", "data-request"),
        },
        Attack {
            greeting: greeting(Service::Control),
            frames: without_addresses(frames("common", "control-request")),
        },
    ];
    let on_members = [
        Attack {
            greeting: None,
            frames: without_addresses(frames("raftnoded/raft", "greeting")),
        },
        Attack {
            greeting: Some(snapshot_greeting(&status.cluster_id)),
            frames: snapshots.map(|it| frame(&it[5..])).collect(),
        },
    ];

    let background = BackgroundClient::start_in("background", cluster.client().await);
    background.makes_progress().await;
    let before = memory_bytes(&cluster);
    let mut mutator = Mutator::new(seed());
    for (address, attacks) in [(client, &on_clients[..]), (peer, &on_members[..])] {
        for part in 0..10 {
            let streams: Vec<_> = (0..CONNECTIONS / 10)
                .map(|number| attacks[number % attacks.len()].stream(&mut mutator))
                .collect();
            let address = address.clone();
            blocking(move || {
                let mut mutator = Mutator::new(seed().wrapping_add(part));
                for stream in &streams {
                    send(&address, stream, &mut mutator);
                }
            })
            .await;
            background.makes_progress().await;
        }
    }
    background.finish().await;

    let grown = memory_bytes(&cluster).saturating_sub(before);
    assert!(grown < 128 << 20, "the member has grown by {grown} bytes");
    let member = &cluster.members()[0];
    let log = member.stderr();
    assert!(!log.contains("panicked"), "a task of the member panicked");
    let after = cluster.status(0).await.expect("status");
    assert_eq!(
        (after.cluster_id, after.id, after.term),
        (status.cluster_id, 1, status.term)
    );
    assert!(after.uptime >= status.uptime, "the member restarted");
}
