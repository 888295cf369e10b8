//! Sends puts and linearizable gets to etcd.
//!
//! The two requests are encoded here (`etcdserverpb.PutRequest` and `RangeRequest`), because a client library needs
//! `protoc`.

use std::{cell::Cell, time::Instant};

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::{BodyExt, Full};
use hyper::{Request, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use super::{Load, Sent};

type Connection = http2::SendRequest<Full<Bytes>>;

async fn connect(address: &str) -> Connection {
    let socket = TcpStream::connect(address).await.expect("etcd listens");
    socket.set_nodelay(true).expect("option");
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(socket));
    let (connection, driver) = handshake.await.expect("HTTP/2");
    tokio::spawn(driver);
    connection
}

/// Returns a gRPC frame with a message whose fields 1, 2, ... are these bytes.
fn frame(fields: &[&[u8]]) -> Bytes {
    let mut frame = vec![0; 5];
    for (number, field) in (1..).zip(fields) {
        frame.push(number << 3 | 2);
        let mut length = field.len();
        while length >= 0x80 {
            frame.push(length as u8 | 0x80);
            length >>= 7;
        }
        frame.push(length as u8);
        frame.extend_from_slice(field);
    }
    let length = u32::try_from(frame.len() - 5).expect("small message");
    frame[1..5].copy_from_slice(&length.to_be_bytes());
    frame.into()
}

async fn send(connection: &mut Connection, load: Load, number: u64, value: &[u8]) {
    let key = format!("k{number:011}");
    let (uri, body) = match load.is_put {
        true => (
            "http://etcd/etcdserverpb.KV/Put",
            frame(&[key.as_bytes(), value]),
        ),
        false => (
            "http://etcd/etcdserverpb.KV/Range",
            frame(&[key.as_bytes()]),
        ),
    };
    let request = Request::post(uri).header("content-type", "application/grpc");
    let request = request.body(Full::new(body)).expect("request");
    let response = connection.send_request(request).await.expect("response");
    let body = response.into_body().collect().await.expect("body");
    let status = body.trailers().and_then(|it| it.get("grpc-status"));
    assert!(status.is_some_and(|status| status == "0"), "{body:?}");
    assert!(
        load.is_put || body.to_bytes().len() > value.len(),
        "{key} is missing"
    );
}

/// Sends requests until `next` returns no key.
async fn send_all(address: &str, load: Load, next: impl Fn() -> Option<u64>) {
    let connections = join_all((0..load.connections).map(|_| connect(address))).await;
    let client = async |connection: &Connection| {
        let (mut connection, mut value) = (connection.clone(), vec![0; load.value_bytes]);
        rand::fill(&mut value[..]);
        while let Some(number) = next() {
            send(&mut connection, load, number, &value).await;
        }
    };
    join_all(connections.iter().cycle().take(load.clients).map(client)).await;
}

pub(super) async fn fill(address: &str, load: Load) {
    let load = Load {
        is_put: true,
        clients: 512,
        connections: 4,
        ..load
    };
    let count = Cell::new(0);
    let next = || Some(count.replace(count.get() + 1)).filter(|number| *number < load.keys);
    send_all(address, load, next).await;
}

pub(super) async fn run(address: &str, load: Load) -> Sent {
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
    send_all(address, load, next).await;
    Sent {
        requests: count.get(),
        per_second: count.get() / began.get().expect("a request").elapsed().as_secs_f64(),
    }
}
