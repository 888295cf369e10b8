//! The wire protocol byte by byte, to send what a correct client cannot.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use bytes::BytesMut;
use common::{
    protocol::DataRequest,
    transport::{Hello, HelloReply, Service, Wire, write_postcard},
    types::Put,
};
use socket2::SockRef;

pub(crate) fn frame(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).expect("small frame");
    [&length.to_be_bytes(), bytes].concat()
}

pub(crate) fn message(message: &impl Wire) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    message.write(&mut bytes).expect("it can be encoded");
    frame(&bytes)
}

pub(crate) fn hello() -> Vec<u8> {
    message(&Hello::new(Service::Data, false))
}

/// Encodes a request with any timeout.
pub(crate) fn request(id: u64, timeout_ms: u64, request: DataRequest) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    write_postcard(&(0_u32, id, timeout_ms, request), &mut bytes).expect("it can be encoded");
    frame(&bytes)
}

pub(crate) fn put(key: String) -> DataRequest {
    DataRequest::Write {
        on_behalf_of: None,
        tag: None,
        command: Put::new("default", key, "v").into(),
    }
}

pub(crate) fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).expect("connection");
    let timeout = Some(Duration::from_secs(30));
    socket.set_read_timeout(timeout).expect("timeout");
    socket
}

/// Closes a connection with a reset instead of an orderly shutdown.
pub(crate) fn reset(socket: TcpStream) {
    let options = SockRef::from(&socket);
    options.set_linger(Some(Duration::ZERO)).expect("option");
}

/// Reads one frame. Returns `None` if the connection is closed.
pub(crate) fn read_frame(socket: &mut TcpStream) -> Option<Vec<u8>> {
    let mut head = [0; 4];
    socket.read_exact(&mut head).ok()?;
    let mut body = vec![0; u32::from_be_bytes(head) as usize];
    socket.read_exact(&mut body).ok()?;
    Some(body)
}

/// Connects and performs the handshake.
pub(crate) fn greeted(address: &str) -> TcpStream {
    let mut socket = connect(address);
    socket.write_all(&hello()).expect("greeting is sent");
    let reply = read_frame(&mut socket).expect("reply");
    assert!(matches!(
        HelloReply::read(&reply),
        Ok(HelloReply::Welcome(_))
    ));
    socket
}

/// Returns whether the other side closes the connection within the read timeout.
pub(crate) fn is_closed(socket: &mut TcpStream) -> bool {
    let mut chunk = [0; 4096];
    loop {
        match socket.read(&mut chunk) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => {
                return !matches!(
                    error.kind(),
                    std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut
                );
            }
        }
    }
}

/// A deterministic generator of random bytes (xorshift, Marsaglia 2003).
pub(crate) struct Noise(pub(crate) u64);

impl Noise {
    pub(crate) fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count)
            .map(|_| {
                self.0 ^= self.0 << 13;
                self.0 ^= self.0 >> 7;
                self.0 ^= self.0 << 17;
                self.0.to_le_bytes()[3]
            })
            .collect()
    }
}
