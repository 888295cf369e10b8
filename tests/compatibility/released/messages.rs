//! The frames between clients and members, as the previous release sends and reads them.

use std::{
    io,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use common::{
    protocol,
    transport::{Hello, HelloReply, MAX_REPLY_BYTES, MessageCodec, Wire},
    types::{ConnectedClient, Latencies, MemberDetails},
};
use fuzzing::released::{self, PREVIOUS, check_message};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tarpc::{ClientMessage, Request, Response, ServerError};
use tokio_util::codec::{Decoder, Encoder};

use crate::harness::cluster::within;

/// The id of all requests.
const ID: u64 = 300;

fn variants<T: DeserializeOwned>() -> Vec<T> {
    let mut latencies = json!(Latencies::default());
    latencies["index"] = json!([3, 130]);
    latencies["count"] = json!([5, 7]);
    released::variants(&json!({
        "Grant": ["read:a", "write:a/b", "manage:a*", "monitor", "operate", "backup", "admin", "role:r", "script"],
        "Latencies": [latencies],
        "Token": [format!("rnt_{}", "a".repeat(84))],
    }))
}

fn encode<M: Wire>(message: M) -> Vec<u8> {
    let mut frame = BytesMut::new();
    MessageCodec::<M, M>::new(0)
        .encode(message, &mut frame)
        .expect("frame");
    frame.into()
}

fn decode<M: Wire>(frame: &[u8]) -> io::Result<M> {
    let message = MessageCodec::<M, M>::new(MAX_REPLY_BYTES).decode(&mut frame.into())?;
    message.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// `None` stands for a cancellation.
fn check_requests<T: Serialize + DeserializeOwned>(name: &str) {
    // Other timeouts would depend on the clock.
    let context = within(Duration::ZERO);
    check_message(
        name,
        || {
            variants::<T>()
                .into_iter()
                .map(Some)
                .chain([None])
                .collect()
        },
        |message| {
            encode(match message {
                Some(message) => ClientMessage::Request(Request {
                    context,
                    id: ID,
                    message,
                }),
                None => ClientMessage::Cancel {
                    trace_context: context.trace_context,
                    request_id: ID,
                },
            })
        },
        |frame| match decode(frame)? {
            ClientMessage::Request(Request {
                id: ID, message, ..
            }) => Ok(Some(message)),
            ClientMessage::Cancel { request_id: ID, .. } => Ok(None),
            _ => Err(io::Error::other("another id")),
        },
    );
}

fn check_responses<T: Serialize + DeserializeOwned>(name: &str) {
    // tarpc writes the kind as a signed number and reads it as an unsigned one. Only this kind, 0, survives.
    let error = ServerError::new(io::ErrorKind::NotFound, "failed".to_owned());
    check_message(
        name,
        || {
            variants::<T>()
                .into_iter()
                .map(Ok)
                .chain([Err(error)])
                .collect()
        },
        |message| {
            encode(Response {
                request_id: ID,
                message,
            })
        },
        |frame| match decode(frame)? {
            Response {
                request_id: ID,
                message,
            } => Ok(message),
            _ => Err(io::Error::other("another id")),
        },
    );
}

#[test]
fn handshakes_keep_their_bytes() {
    check_message("hello", variants::<Hello>, encode, decode);
    check_message("hello-reply", variants::<HelloReply>, encode, decode);
}

#[test]
fn requests_keep_their_bytes() {
    check_requests::<protocol::DataRequest>("data-request");
    check_requests::<protocol::ControlRequest>("control-request");
}

#[test]
fn responses_keep_their_bytes() {
    check_responses::<protocol::DataResponse>("data-response");
    check_responses::<protocol::ControlResponse>("control-response");
}

/// Checks a reply that travels as JSON: each recorded field keeps its name and its value.
fn check_fields<T: Serialize + DeserializeOwned>(name: &str) {
    let line = |value: T| format!("{}\n", json!(value));
    released::record(name, || String::from_iter(variants().into_iter().map(line)));

    for line in released::read(PREVIOUS, name).lines() {
        let recorded: Value = serde_json::from_str(line).expect("JSON");
        let read = json!(serde_json::from_str::<T>(line).expect(line));
        for (field, value) in recorded.as_object().expect("object") {
            assert_eq!(read[field], *value, "{field} in {name}");
        }
    }
}

#[test]
fn replies_in_json_keep_their_fields() {
    check_fields::<MemberDetails>("messages/details.jsonl");
    check_fields::<ConnectedClient>("messages/clients.jsonl");
}

#[test]
fn timeouts_are_in_milliseconds() {
    let before = Instant::now();
    // A request with the id 1 and the timeout 100.
    let Ok(ClientMessage::<()>::Request(request)) = Wire::read(&[0, 1, 100]) else {
        panic!("not a request");
    };
    let read_at = request.context.deadline - Duration::from_millis(100);
    assert!((before..=Instant::now()).contains(&read_at));
}
