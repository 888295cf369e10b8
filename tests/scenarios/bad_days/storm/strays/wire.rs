//! Speaks the protocol between members, without the types of the daemon.

use std::time::Duration;

use bytes::BytesMut;
use common::transport::{Credentials, Socket, write_postcard};
use serde::Serialize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::harness::wire::frame;

/// The start of each hello: "RNP1", and the version of the protocol.
const PREFIX: (u32, u32) = (0x524e_5031, 10);

// The numbers of the requests, channels and replies. They never change.
pub(super) const OPEN: u8 = 0;
pub(super) const IDENTIFY: u8 = 1;
pub(super) const ADMIT: u8 = 3;
pub(super) const UPDATE_ADDRESSES: u8 = 4;
pub(super) const DISMISS: u8 = 5;
pub(super) const LOG_LOST: u8 = 6;
pub(super) const LEVEL: u8 = 7;
pub(super) const COMPARE: u8 = 9;
pub(super) const DIFFERS: u8 = 10;
pub(super) const MEASURE: u8 = 11;
pub(super) const DESCRIBE: u8 = 12;
pub(super) const CHOSEN: u8 = 13;
pub(super) const ENDORSE: u8 = 14;

pub(super) const APPEND_CHANNEL: u8 = 0;
pub(super) const CONTROL_CHANNEL: u8 = 1;
pub(super) const STATE_CHANNEL: u8 = 5;
pub(super) const ENTRIES_CHANNEL: u8 = 6;

/// A question that any member may ask another.
pub(super) const DISPUTES: u8 = 2;

/// The request for the term on a control channel, and its reply.
pub(super) const ASK_TERM: u8 = 2;
pub(super) const TERM: u8 = 4;

/// `Refused`, `NotReady` and `Later`.
pub(super) const REFUSALS: [u8; 3] = [1, 4, 7];

/// The encoding of `None`, and of an empty list.
pub(super) const NOTHING: u8 = 0;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The frames of one connection.
pub(super) type Call = Vec<Vec<u8>>;

pub(super) fn encode(message: impl Serialize) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    write_postcard(&message, &mut bytes).expect("it can be encoded");
    bytes.into()
}

pub(super) fn hello(request: impl Serialize) -> Vec<u8> {
    encode((PREFIX, request))
}

/// Sends frames one by one, and returns the reply to the last. A caller with `keys` uses TLS.
pub(super) async fn call(
    keys: Option<&Credentials>,
    address: &str,
    frames: &[Vec<u8>],
) -> Option<Vec<u8>> {
    let calling = async {
        let socket = TcpStream::connect(address).await.ok()?;
        let mut socket = match keys {
            Some(keys) => keys.encrypt(socket).await.ok()?,
            None => Socket::from(socket),
        };

        let mut reply = Vec::new();
        for bytes in frames {
            socket.write_all(&frame(bytes)).await.ok()?;
            socket.flush().await.ok()?;
            reply = vec![0; socket.read_u32().await.ok()? as usize];
            socket.read_exact(&mut reply).await.ok()?;
        }
        Some(reply)
    };
    timeout(TIMEOUT, calling).await.ok()?
}
