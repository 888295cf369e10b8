//! Sends puts and linearizable gets as an etcd client.

use std::{cell::Cell, time::Instant};

use bytes::Bytes;
use futures::future::join_all;

use super::{Load, Sent};
use crate::harness::grpc::{
    Grpc,
    messages::{Put, Range},
};

async fn send(client: &Grpc, load: Load, number: u64, value: &Bytes) {
    let key = format!("k{number:011}");
    match load.is_put {
        true => drop(
            client
                .call(Put::new(key, value.clone()))
                .await
                .expect("put"),
        ),
        false => assert_eq!(client.call(Range::key(key)).await.expect("get").count, 1),
    }
}

/// Sends requests until `next` returns no key.
async fn send_all(server: &Grpc, load: Load, next: impl Fn() -> Option<u64>) {
    let connect = async |_| {
        let client = server.unshared();
        client.call(Range::key("connected")).await.expect("get");
        client
    };
    let connections = join_all((0..load.connections).map(connect)).await;
    let client = async |connection| {
        let mut value = vec![0; load.value_bytes];
        rand::fill(&mut value[..]);
        let value = value.into();
        while let Some(number) = next() {
            send(connection, load, number, &value).await;
        }
    };
    join_all(connections.iter().cycle().take(load.clients).map(client)).await;
}

pub(super) async fn fill(server: &Grpc, load: Load) {
    let load = Load {
        is_put: true,
        // A member refuses more waiting writes than it has memory for.
        clients: ((2 << 20) / load.value_bytes.max(1)).clamp(1, 512),
        connections: 4,
        ..load
    };
    let count = Cell::new(0);
    let next = || Some(count.replace(count.get() + 1)).filter(|number| *number < load.keys);
    send_all(server, load, next).await;
}

pub(super) async fn run(server: &Grpc, load: Load) -> Sent {
    let (began, count) = (Cell::new(None), Cell::new(0.0));
    let next = || {
        let now = Instant::now();
        let first = began.get().unwrap_or(now);
        began.set(Some(first));
        (now - first < load.duration).then(|| {
            count.set(count.get() + 1.0);
            rand::random_range(0..load.keys)
        })
    };
    send_all(server, load, next).await;
    Sent {
        requests: count.get(),
        per_second: count.get() / began.get().expect("a request").elapsed().as_secs_f64(),
    }
}
