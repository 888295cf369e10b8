//! The frames of a connection. Large ones are announced before they are received, and are not decoded here.
//!
//! A frame is a length of four bytes and a message. A small one becomes a [`Received::Message`]. A large one becomes a
//! [`Received::Start`], so that the conversation can reserve its memory, and later a [`Received::Frame`].

use std::io;

use bytes::{Buf, BytesMut};
use common::transport::{MessageCodec, Wire};
use tokio_util::codec::{Decoder, Encoder};

use crate::service::budget::Account;

/// The size above which a frame is large.
const LARGE: usize = 64 << 10;

/// The size of the length before a frame.
const HEAD: usize = 4;

/// A decoded message, or a large frame that is not decoded yet.
pub(super) enum Received<In> {
    Message(In),
    /// The start of a large frame of this size. Reading on takes that much memory.
    Start(usize),
    /// All of that frame.
    Frame(BytesMut),
}

/// Wraps the codec of a connection.
pub(super) struct Frames<In, Out> {
    pub(super) codec: MessageCodec<In, Out>,
    max_frame: usize,
    account: Account,
    /// The bytes of the announced frame that the account has counted.
    counted: Option<usize>,
}

impl<In, Out> Frames<In, Out> {
    /// `max_frame` is the limit of `codec`.
    pub(super) fn new(codec: MessageCodec<In, Out>, max_frame: usize, account: Account) -> Self {
        Self {
            codec,
            max_frame,
            account,
            counted: None,
        }
    }
}

impl<In: Wire, Out> Decoder for Frames<In, Out> {
    type Item = Received<In>;
    type Error = io::Error;

    fn decode(&mut self, source: &mut BytesMut) -> io::Result<Option<Received<In>>> {
        let head = source.first_chunk::<HEAD>();
        let length = head.map_or(0, |head| u32::from_be_bytes(*head) as usize);

        // The inner codec decodes a small frame, waits for an incomplete length, and rejects a frame above its limit.
        if length <= LARGE || length > self.max_frame {
            return Ok(self.codec.decode(source)?.map(Received::Message));
        }

        // Announce a large frame once, before the buffer grows for it.
        let Some(counted) = self.counted.replace(source.len()) else {
            return Ok(Some(Received::Start(length)));
        };

        // Report the progress of the client, and wait for the rest.
        self.account.count(source.len() - counted);
        if source.len() < HEAD + length {
            source.reserve(HEAD + length - source.len());
            return Ok(None);
        }
        self.counted = None;

        // The frame takes the large buffer with it. The connection gets a new one for the bytes after the frame.
        let rest = BytesMut::from(&source[HEAD + length..]);
        let mut frame = std::mem::replace(source, rest);
        frame.truncate(HEAD + length);
        frame.advance(HEAD);
        Ok(Some(Received::Frame(frame)))
    }
}

impl<In, Out: Wire> Encoder<Out> for Frames<In, Out> {
    type Error = io::Error;

    fn encode(&mut self, message: Out, buffer: &mut BytesMut) -> io::Result<()> {
        self.codec.encode(message, buffer)
    }
}
