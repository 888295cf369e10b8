//! The reply to each call of etcd clients, in gRPC and in JSON.
//!
//! Each file in `replies` is a script for a new member:
//!
//! ```text
//! > /v3/kv/put {"key":"aw=="}    a call
//!     200 {"header":...}         its status, in gRPC or HTTP, and its reply
//! = first /header/revision       names a number in the last reply; requests and replies then have `$first` for it
//! ~ /v3/maintenance/status {}    a call whose reply varies or may grow; `#` stands for any number
//! * /v3/watch {...}              opens a stream, and receives its first message
//! + {...}                        sends another request in that stream, and receives a message; only in gRPC
//! <                              receives a message
//! ```
//!
//! A message of gRPC is written as JSON, too, but with its tags as names. No schema is involved, so a changed tag fails.
//!
//! The numbers of a header, and revisions without a name, are `#`. etcd's libraries compare the texts of errors, so
//! those are pinned, except for the ones that etcd does not have.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use hyper::{Method, body::Incoming};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use crate::{
    harness::{
        cluster::{Cluster, DEFAULT_TIMEOUT, Http, daemon, finish},
        grpc::{Failed, Stream, framed},
    },
    protocols::transcript::{Step, mask, steps},
};

const SCRIPTS: [&str; 2] = [
    include_str!("replies/grpc.txt"),
    include_str!("replies/json.txt"),
];

/// Revisions start above this number, so that no other field of a script looks like one.
const FIRST_REVISION: u64 = 1_000_000_000;

/// The start of the errors that etcd does not have.
const OWN_ERROR: &str = "raftnode:";

/// Encodes an object whose names are tags. An array is a repeated field.
fn encode(message: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (tag, field) in message.as_object().expect("message") {
        let tag = tag.parse().expect("tag");
        let values = field
            .as_array()
            .map_or(std::slice::from_ref(field), |it| it);
        for value in values {
            if let Some(number) = value.as_i64() {
                encode_key(tag, WireType::Varint, &mut bytes);
                encode_varint(number.cast_unsigned(), &mut bytes);
            } else {
                let content = value.as_str().map_or_else(|| encode(value), Vec::from);
                encode_key(tag, WireType::LengthDelimited, &mut bytes);
                encode_varint(content.len() as u64, &mut bytes);
                bytes.extend(content);
            }
        }
    }
    bytes
}

/// The inverse of [`encode`]. The scripts have only printable keys and values, so other bytes are a message.
fn decode(mut bytes: Bytes) -> Value {
    let mut fields = BTreeMap::<u32, Vec<Value>>::new();
    while bytes.has_remaining() {
        let (tag, kind) = decode_key(&mut bytes).expect("tag");
        let number = decode_varint(&mut bytes).expect("number or length");
        let value = match kind {
            WireType::Varint => json!(number.cast_signed()),
            WireType::LengthDelimited => match bytes.split_to(number as usize) {
                text if !text.is_empty() && text.iter().all(|it| (b' '..=b'~').contains(it)) => {
                    json!(String::from_utf8_lossy(&text))
                }
                message => decode(message),
            },
            _ => panic!("etcd has no field of the type {kind:?}"),
        };
        fields.entry(tag).or_default().push(value);
    }
    let field = |(tag, values): (u32, Vec<Value>)| match <[Value; 1]>::try_from(values) {
        Ok([value]) => (tag.to_string(), value),
        Err(values) => (tag.to_string(), values.into()),
    };
    Map::from_iter(fields.into_iter().map(field)).into()
}

/// Returns a string without its quotes, or another value as JSON.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), Into::into)
}

/// A status and a message.
type Reply = (u16, Value);

fn grpc_reply(result: Result<Bytes, Failed>) -> Reply {
    match result {
        Ok(message) => (0, decode(message)),
        Err(Failed::Status(code, text)) => (code.into(), text.into()),
        Err(broken) => panic!("{broken:?}"),
    }
}

/// The stream that a script has opened last.
enum Open {
    Grpc(Stream<()>),
    /// The status, the body, and what it has received of the next lines.
    Json(u16, Incoming, Vec<u8>),
}

impl Open {
    async fn receive(&mut self) -> Reply {
        match self {
            Self::Grpc(stream) => grpc_reply(stream.next_bytes().await),
            Self::Json(status, body, received) => loop {
                if let Some(end) = received.iter().position(|it| *it == b'\n') {
                    let line = Vec::from_iter(received.drain(..=end));
                    return (*status, serde_json::from_slice(&line).expect("JSON"));
                }
                let frame = timeout(DEFAULT_TIMEOUT, body.frame()).await;
                let frame = frame.expect("a message").expect("an open stream");
                received.extend(frame.expect("frame").into_data().expect("data"));
            },
        }
    }
}

/// The state of a running script.
struct Session {
    cluster: Cluster,
    open: Option<Open>,
    /// The last reply, with all its numbers.
    last: Value,
    /// The names of numbers, by their digits.
    names: BTreeMap<String, String>,
}

impl Session {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(1, &["--fsync", "never"]);
        let member = cluster.member(0);
        let mut init = daemon();
        init.args(["init", "--name", "n1", "--bump-revision"]);
        init.arg(FIRST_REVISION.to_string()).arg("--data-dir");
        let created = finish(init.arg(member.data()), None);
        assert_eq!(created.code, 0, "{}", created.stderr);
        Self {
            cluster: cluster.started().await.with_etcd().await,
            open: None,
            last: Value::Null,
            names: BTreeMap::new(),
        }
    }

    /// Replaces the names in a request by their numbers.
    fn expand(&self, request: &str) -> String {
        let replace = |text: String, (digits, name): (&String, &String)| {
            text.replace(&format!("\"{name}\""), digits)
        };
        self.names.iter().fold(request.to_owned(), replace)
    }

    fn message(&self, request: &str) -> Bytes {
        let request = serde_json::from_str(&self.expand(request)).expect(request);
        framed(&encode(&request))
    }

    /// Sends the request of a step. Without a body, it is a GET.
    async fn call(&mut self, call: &str, is_stream: bool) -> Reply {
        let (path, request) = call.split_once(' ').unwrap_or((call, ""));
        // The name of a service has its package.
        let open = if path.contains('.') {
            let (client, message) = (self.cluster.grpc(0), self.message(request));
            if !is_stream {
                return grpc_reply(client.send(path, message).await);
            }
            Open::Grpc(client.open_path(path, message).await.expect("stream"))
        } else {
            let (mut client, body) = (Http::new(self.cluster.address(0)), self.expand(request));
            let method = match body.is_empty() {
                true => Method::GET,
                false => Method::POST,
            };
            let response = client.start(method, path, &[], body.into()).await;
            let (head, body) = response.expect("response").into_parts();
            if !is_stream {
                let body = body.collect().await.expect("body").to_bytes();
                let message = serde_json::from_slice(&body).expect("JSON");
                return (head.status.as_u16(), message);
            }
            Open::Json(head.status.as_u16(), body, Vec::new())
        };
        self.open.insert(open).receive().await
    }

    /// Removes what differs between runs.
    fn normalize(&self, name: &str, value: &mut Value, mut varies: bool) {
        match value {
            Value::Object(fields) => {
                varies |= name == "header" || name == "1" && fields.values().all(Value::is_number);
                fields.sort_keys();
                for (name, field) in fields {
                    self.normalize(name, field, varies);
                }
            }
            Value::Array(items) => {
                for item in items {
                    self.normalize(name, item, varies);
                }
            }
            Value::String(text) if text.starts_with(OWN_ERROR) => text.truncate(OWN_ERROR.len()),
            Value::String(_) | Value::Number(_) => {
                let text = plain(value);
                let is_revision = text.parse().is_ok_and(|it: u64| it >= FIRST_REVISION);
                match self.names.get(&text) {
                    Some(name) if !varies => *value = json!(name),
                    // An id of the cluster may look negative.
                    _ if varies && value.is_number() || is_revision => *value = json!("#"),
                    _ if varies => *value = json!(mask(&text)),
                    _ => {}
                }
            }
            Value::Bool(_) | Value::Null => {}
        }
    }

    /// Returns the reply to a step, if it has one.
    async fn run(&mut self, line: &str) -> Option<String> {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let (status, mut message) = match verb {
            "" | "#" => return None,
            "=" => {
                let (name, place) = rest.split_once(' ').expect("name and place");
                let number = plain(self.last.pointer(place).expect(line));
                self.names.insert(number, format!("${name}"));
                return None;
            }
            ">" | "~" | "*" => self.call(rest, verb == "*").await,
            "+" | "<" => {
                if let ("+", Some(Open::Grpc(stream))) = (verb, &self.open) {
                    stream.send_bytes(self.message(rest));
                }
                self.open.as_mut().expect("stream").receive().await
            }
            _ => panic!("unknown step: {line}"),
        };
        self.last.clone_from(&message);
        self.normalize("", &mut message, verb == "~");
        Some(format!("{status} {message}"))
    }
}

/// Returns whether a reply has the status and all fields of an expected one.
fn has_fields(reply: &str, expected: &str) -> bool {
    fn contains(new: &Value, old: &Value) -> bool {
        match old.as_object() {
            Some(fields) => fields.iter().all(|(name, old)| contains(&new[name], old)),
            None => new == old,
        }
    }
    let [new, old] = [reply, expected].map(|text| {
        let (status, message) = text.split_once(' ').expect("status");
        json!({ status: serde_json::from_str::<Value>(message).expect("JSON") })
    });
    contains(&new, &old)
}

#[tokio::test]
async fn each_call_has_its_reply() {
    let mut report = String::new();
    for script in SCRIPTS {
        let mut session = Session::start().await;
        for Step { line, replies } in steps(script) {
            let Some(reply) = session.run(line).await else {
                continue;
            };
            let expected = *replies.first().expect("an expected reply");
            if reply != expected && !(line.starts_with('~') && has_fields(&reply, expected)) {
                report += &format!("{line}\n{expected}\n{reply}\n\n");
            }
        }
    }
    assert!(report.is_empty(), "expected and actual replies:\n{report}");
}

#[test]
fn a_reply_that_varies_may_gain_fields_but_not_lose_one() {
    let passes = |reply| has_fields(reply, r#"0 {"1":{"2":"a"}}"#);
    assert!(passes(r#"0 {"1":{"2":"a","3":"b"},"4":5}"#));
    assert!(!passes(r#"0 {"1":{"3":"a"}}"#));
    assert!(!passes(r#"3 {"1":{"2":"a"}}"#));
}
