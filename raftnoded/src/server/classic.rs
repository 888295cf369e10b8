//! The messages of the original raftnode, the Python package 0.1.
//!
//! A client opens a connection for each message and sends one JSON object without a length or a
//! newline, so we read until the object is complete. The client reads the reply once, at most 1,024
//! bytes of it, and closes the connection.

use std::{io, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use common::{
    Client, Error, Rejection,
    protocol::TypedPut,
    transport::Socket,
    types::{Get, Put, ValueType},
};
use raftnoded_base::process::connections::Capacity;
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use serde_json::{
    Value, json, to_vec,
    value::{RawValue, to_raw_value},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout},
};
use tokio_util::{io::InspectWriter, sync::CancellationToken};

use super::{Gateway, peer::Newcomer};
use crate::service::{
    Identity,
    budget::{Account, Reserved, size},
};

/// The longest message. The original reads at most 1 KiB.
const MAX_MESSAGE: usize = 64 * 1024;

/// The time limit for each of: receiving the message, the operation, and sending the reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long the client may take to close the connection after the reply.
const LINGER: Duration = Duration::from_secs(1);

/// The namespace of messages without one.
const DEFAULT_NAMESPACE: &str = "default";

/// Answers one message and closes the connection. Nothing has been read from it.
pub(super) async fn serve(
    mut socket: Socket,
    newcomer: Newcomer<'_>,
    gateway: &Arc<Gateway>,
    stopping: CancellationToken,
) -> io::Result<()> {
    let received = tokio::select! {
        () = stopping.cancelled() => return Ok(()),
        received = timeout(TIMEOUT, receive(&mut socket)) => received??,
    };
    // These messages have no token, so a closed cluster rejects them all.
    let account = newcomer.account;
    let mut reserved = Reserved::default();
    let login = gateway.service.authenticate(newcomer.caller, None).await;
    let reply = match (login, newcomer.capacity, received) {
        (Err(error), ..) => to_vec(&failure(error.to_string())),
        (_, Capacity::Exceeded, _) => to_vec(&failure("the member has too many connections")),
        (_, Capacity::Available, None) => to_vec(&failure(format!(
            "a message has at most {MAX_MESSAGE} bytes"
        ))),
        (_, Capacity::Available, Some(message)) => {
            reply(&message, gateway, account, &mut reserved).await
        }
    };
    timeout(TIMEOUT, send(&mut socket, reply?, account, reserved)).await??;
    socket.shutdown().await?;
    // Closing a connection with unread bytes resets it, and the client could lose the reply.
    let _ = timeout(LINGER, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await;
    Ok(())
}

/// Sends a reply, and then frees its memory.
async fn send(
    socket: &mut Socket,
    reply: Vec<u8>,
    account: &Account,
    mut reserved: Reserved,
) -> io::Result<()> {
    reserved.shrink(reply.capacity());
    let _transfer = reserved.transfer();
    let mut socket = InspectWriter::new(socket, |sent| account.count(sent.len()));
    socket.write_all(&reply).await
}

/// Reads until a JSON object is complete or the client stops sending. Returns `None` if the message
/// is too long.
async fn receive(socket: &mut Socket) -> io::Result<Option<BytesMut>> {
    let mut message = BytesMut::with_capacity(1024);
    let mut is_complete = false;
    while !is_complete && message.len() <= MAX_MESSAGE {
        let received = socket.read_buf(&mut message).await?;
        is_complete =
            received == 0 || !matches!(parse::<IgnoredAny>(&message), Err(error) if error.is_eof());
    }
    Ok((message.len() <= MAX_MESSAGE).then_some(message))
}

/// Parses a JSON object, and ignores everything after it.
fn parse<'a, T: Deserialize<'a>>(message: &'a [u8]) -> serde_json::Result<T> {
    T::deserialize(&mut serde_json::Deserializer::from_slice(message))
}

/// A request. Keys and values can be any JSON.
#[derive(Deserialize)]
struct Message<'a> {
    r#type: String,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "with_null")]
    value: Option<&'a RawValue>,
    namespace: Option<String>,
}

/// Reads a field in which `null` is a value.
fn with_null<'de, D: Deserializer<'de>>(field: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

/// A reply to `put`, `get` or `delete`. Some clients check `data` and others `success`.
#[derive(Serialize)]
struct Reply<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'a str>,
    data: Data<'a>,
    success: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    /// Whether a `put` or `delete` was applied, or false for an error.
    Done(bool),
    /// The request of a `get` with the value, or null if the key does not exist.
    Found {
        r#type: &'static str,
        key: &'a RawValue,
        namespace: &'a str,
        value: Option<Box<RawValue>>,
    },
}

fn failure(error: impl Into<String>) -> Reply<'static> {
    Reply {
        r#type: None,
        data: Data::Done(false),
        success: false,
        error: Some(error.into()),
    }
}

/// Returns the reply to a message, as JSON. `reserved` gets its memory.
async fn reply(
    message: &[u8],
    gateway: &Gateway,
    account: &Account,
    reserved: &mut Reserved,
) -> serde_json::Result<Vec<u8>> {
    let message: Message<'_> = match parse(message) {
        Ok(message) => message,
        Err(error) => return to_vec(&failure(format!("cannot read the message: {error}"))),
    };
    let client = gateway.client(Identity::Cluster).with_timeout(TIMEOUT);
    let done = match message.r#type.as_str() {
        "put" => put(&message, &client).await,
        "get" => get(&message, &client, account, reserved).await,
        "delete" => delete(&message, &client).await,
        "peers" => return to_vec(&peers(gateway)),
        "ping" => return to_vec(&ping(gateway)),
        other => Err(format!(
            "unknown type {other:?}: send put, get, delete, peers or ping"
        )),
    };
    to_vec(&match done {
        Ok(data) => Reply {
            r#type: Some(&message.r#type),
            data,
            success: true,
            error: None,
        },
        Err(error) => Reply {
            r#type: Some(&message.r#type),
            ..failure(error)
        },
    })
}

async fn put<'a>(message: &Message<'a>, client: &Client) -> Result<Data<'a>, String> {
    let value = required(message.value, "value")?;
    let put = Put::new(message.namespace(), message.key()?.1, to_bytes(value)?);
    let typed = TypedPut {
        put,
        value_type: Some(type_of(value)),
    };
    client
        .put_typed(typed)
        .await
        .map(|_| Data::Done(true))
        .map_err(|error| error.to_string())
}

async fn get<'a>(
    message: &'a Message<'a>,
    client: &Client,
    account: &Account,
    reserved: &mut Reserved,
) -> Result<Data<'a>, String> {
    let (key, bytes) = message.key()?;
    let namespace = message.namespace();
    let get = Get::new(namespace, bytes);
    let read = || client.get_typed(&get);
    let needed = |found: &_| size::grown(size::encoded(found), size::JSON_GROWTH);
    let (entry, value_type) = match account.read(Instant::now() + TIMEOUT, read, needed).await {
        Ok((found, memory)) => {
            *reserved = memory;
            found
        }
        Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => (None, None),
        Err(error) => return Err(error.to_string()),
    };
    Ok(Data::Found {
        r#type: "get",
        key,
        namespace,
        value: entry
            .map(|entry| to_json(&entry.value, value_type))
            .transpose()?,
    })
}

async fn delete<'a>(message: &Message<'a>, client: &Client) -> Result<Data<'a>, String> {
    let namespace = client.namespace(message.namespace());
    match namespace.delete(message.key()?.1).await {
        Ok(_) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(Data::Done(true)),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the client addresses of the other members.
fn peers(gateway: &Gateway) -> Value {
    let welcome = gateway.service.welcome();
    let others = welcome.members.iter();
    let others = others.filter(|member| member.id != welcome.node_id);
    let peers: Vec<_> = others.map(|member| &member.client_address).collect();
    json!({"type": "peers", "peers": peers})
}

fn ping(gateway: &Gateway) -> Value {
    let address = gateway.service.status().client_address;
    json!({"type": "ping", "is_alive": true, "addr": address})
}

impl<'a> Message<'a> {
    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns the key as it was sent and as it is stored.
    fn key(&self) -> Result<(&'a RawValue, Bytes), String> {
        let key = required(self.key, "key")?;
        Ok((key, to_bytes(key)?))
    }
}

fn required<'a>(field: Option<&'a RawValue>, name: &str) -> Result<&'a RawValue, String> {
    field.ok_or_else(|| format!("the message has no {name:?}"))
}

/// Returns a string as its UTF-8 bytes, and any other JSON as it was written.
fn to_bytes(json: &RawValue) -> Result<Bytes, String> {
    let text = json.get();
    if text.starts_with('"') {
        let text: String = serde_json::from_str(text).map_err(|error| error.to_string())?;
        return Ok(text.into());
    }
    Ok(Bytes::copy_from_slice(text.as_bytes()))
}

fn type_of(json: &RawValue) -> ValueType {
    match json.get().starts_with('"') {
        true => ValueType::Text,
        false => ValueType::Json,
    }
}

/// Returns a value as its type says. Without one, objects and arrays are JSON, and all other values are strings.
fn to_json(value: &[u8], value_type: Option<ValueType>) -> Result<Box<RawValue>, String> {
    let text = str::from_utf8(value).map_err(|_| "the value is not text; read it over HTTP")?;
    let is_json = value_type.map_or(text.starts_with(['{', '[']), |it| it != ValueType::Text);
    if is_json && let Ok(json) = RawValue::from_string(text.to_owned()) {
        return Ok(json);
    }
    to_raw_value(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn returned(value: &[u8], value_type: Option<ValueType>) -> String {
        to_json(value, value_type).unwrap().get().to_owned()
    }

    #[test]
    fn values_come_back_as_they_were_sent() {
        for sent in [
            r#""a \"b\"\n""#,
            r#"{"b": 1.50, "a": 99999999999999999999}"#,
            r#""{\"a\": 1}""#,
            r#""false""#,
            "[]",
            "1.50",
            "false",
            "null",
        ] {
            let message = format!(r#"{{"type": "put", "value": {sent} }}"#);
            let json = parse::<Message>(message.as_bytes()).unwrap().value.unwrap();
            assert_eq!(
                returned(&to_bytes(json).unwrap(), Some(type_of(json))),
                sent
            );
        }
    }

    #[test]
    fn without_a_type_only_objects_and_arrays_are_json() {
        assert_eq!(returned(b"[1.50]", None), "[1.50]");
        assert_eq!(returned(b"1.50", None), r#""1.50""#);
        assert_eq!(returned(b"{not JSON", None), r#""{not JSON""#);
        assert_eq!(
            returned(b"not JSON", Some(ValueType::Json)),
            r#""not JSON""#
        );
        assert!(to_json(b"\xff", None).is_err());
    }
}
