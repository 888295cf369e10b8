use bytes::{BufMut, BytesMut};
use std::time::Instant;
use tarpc::{ClientMessage, Request, Response};
use tokio_util::codec::{Decoder, Encoder};

use super::{codec::WireRequest, *};
use crate::protocol::{DataRequest, DataResponse};
use crate::types::{Command, Put};

type ServerEnd = MessageCodec<ClientMessage<DataRequest>, Response<DataResponse>>;
type ClientEnd = MessageCodec<Response<DataResponse>, ClientMessage<DataRequest>>;

fn write() -> DataRequest {
    DataRequest::Write {
        on_behalf_of: None,
        tag: None,
        command: Put::new("default", "k", "v").into(),
    }
}

fn put(timeout: Duration) -> ClientMessage<DataRequest> {
    let context = context_until(Instant::now() + timeout);
    ClientMessage::Request(Request {
        context,
        id: 7,
        message: write(),
    })
}

#[test]
fn a_request_survives_the_wire_in_any_fragmentation() {
    let mut bytes = BytesMut::new();
    ClientEnd::new(1024)
        .encode(put(Duration::from_secs(5)), &mut bytes)
        .unwrap();
    for cut in 0..bytes.len() {
        let mut server = ServerEnd::new(1024);
        let mut received = BytesMut::from(&bytes[..cut]);
        assert!(server.decode(&mut received).unwrap().is_none());
        received.extend_from_slice(&bytes[cut..]);
        let Some(ClientMessage::Request(request)) = server.decode(&mut received).unwrap() else {
            panic!("not a request");
        };
        assert_eq!(request.id, 7);
        let DataRequest::Write { command, .. } = request.message else {
            panic!("not a write");
        };
        assert_eq!(command, Command::from(Put::new("default", "k", "v")));
        assert!(received.is_empty());
    }
}

#[test]
fn an_absurd_deadline_is_clamped() {
    let mut bytes = BytesMut::new();
    write_postcard(
        &WireRequest::Request {
            id: 1,
            timeout_ms: u64::MAX,
            message: write(),
        },
        &mut bytes,
    )
    .unwrap();
    let ClientMessage::Request(request) = ClientMessage::<DataRequest>::read(&bytes).unwrap()
    else {
        panic!("not a request");
    };
    assert!(request.context.deadline <= Instant::now() + MAX_TIMEOUT);
}

#[test]
fn a_frame_beyond_the_limit_is_rejected_before_it_is_read() {
    let mut head = BytesMut::from(&1025u32.to_be_bytes()[..]);
    let error = ServerEnd::new(1024).decode(&mut head).err().unwrap();
    assert!(
        error
            .to_string()
            .contains("1025 bytes exceeds the limit of 1024")
    );
}

#[test]
fn a_message_beyond_the_limit_does_not_affect_others() {
    let mut client = ClientEnd::new(1024);
    let mut whole = BytesMut::new();
    client
        .encode(put(Duration::from_secs(5)), &mut whole)
        .unwrap();
    client.limit_sent(whole.len() - 4);
    let mut bytes = BytesMut::new();
    client
        .encode(put(Duration::from_secs(5)), &mut bytes)
        .unwrap();
    let before = bytes.clone();
    client.limit_sent(whole.len() - 5);
    let error = client
        .encode(put(Duration::from_secs(5)), &mut bytes)
        .unwrap_err();
    let found = error.get_ref().and_then(|inner| inner.downcast_ref());
    let expected = OversizedMessage {
        size: whole.len() - 4,
        limit: whole.len() - 5,
    };
    assert_eq!(found, Some(&expected));
    assert_eq!(bytes, before);
}

fn bytes_of(message: &impl Wire) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    message.write(&mut bytes).unwrap();
    bytes.to_vec()
}

/// Asserts that a frame with `garbage` is an error, and that the next frame is still decoded.
fn assert_is_rejected<T: Wire>(garbage: &[u8], next: &[u8]) {
    let mut stream = BytesMut::new();
    for frame in [garbage, next] {
        stream.put_u32(frame.len() as u32);
        stream.extend_from_slice(frame);
    }
    let mut codec = MessageCodec::<T, ()>::new(1024);
    let error = codec.decode(&mut stream).err().map(|error| error.kind());
    assert_eq!(error, Some(io::ErrorKind::InvalidData), "{garbage:?}");
    assert!(codec.decode(&mut stream).unwrap().is_some());
    assert!(stream.is_empty());
}

/// Random bytes can be a valid message, so this uses damage that never is. The module `fuzz` covers the rest.
fn assert_damage_is_rejected<T: Wire>(message: &T) {
    let valid = bytes_of(message);
    for cut in 0..valid.len() {
        assert_is_rejected::<T>(&valid[..cut], &valid);
    }
    for byte in 0..=u8::MAX {
        assert_is_rejected::<T>(&[&valid[..], &[byte]].concat(), &valid);
    }
    // Every message starts with a number, and this one never ends.
    assert_is_rejected::<T>(&[0xff; 64], &valid);
}

#[test]
fn garbage_is_an_error_and_does_not_affect_the_next_frame() {
    assert_damage_is_rejected(&put(Duration::from_secs(5)));
    assert_damage_is_rejected(&Hello::new(Service::Control, true));
    assert_damage_is_rejected(&HelloReply::Refused {
        message: "reason".to_owned(),
    });
}

#[test]
fn a_longer_greeting_of_a_later_version_can_be_read() {
    let hello = Hello {
        protocol: LATEST_PROTOCOL + 1,
        ..Hello::new(Service::Control, true)
    };
    let mut bytes = BytesMut::new();
    write_postcard(&(&hello, "and more"), &mut bytes).unwrap();
    assert_eq!(Hello::read(&bytes).unwrap(), hello);
    // A greeting of this version has no unknown bytes.
    let mut bytes = BytesMut::new();
    write_postcard(&(Hello::new(Service::Control, true), 1_u8), &mut bytes).unwrap();
    let error = Hello::read(&bytes).unwrap_err().to_string();
    assert!(error.contains("after the end of a message"), "{error}");
}

#[tokio::test]
async fn a_large_read_counts_as_many_operations() {
    use tokio::{io::AsyncReadExt, net::TcpListener, task::coop};

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut sender = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let mut socket = Socket::Plain(listener.accept().await.unwrap().0);
    let mut message = vec![0; 32 << 10];
    std::io::Write::write_all(&mut sender, &message).unwrap();
    while socket.peek(&mut message).await.unwrap() < message.len() {}

    let operations_left = async || {
        let mut left = 0;
        while coop::has_budget_remaining() {
            coop::consume_budget().await;
            left += 1;
        }
        tokio::task::yield_now().await;
        left
    };
    operations_left().await;
    let all = operations_left().await;
    socket.read_exact(&mut message).await.unwrap();
    assert_eq!(all - operations_left().await, 1 + 2);
}

#[test]
fn an_error_of_the_system_is_described_without_its_number() {
    let error = std::io::Error::from_raw_os_error(2);
    assert!(error.to_string().contains('2'), "{error}");

    let described = super::describe_io_error(&error);
    assert_eq!(described, "No such file or directory");
}
