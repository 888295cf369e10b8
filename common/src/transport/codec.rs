//! Encodes and decodes frames.
//!
//! For example, this frame cancels request 7:
//!
//! ```text
//! 00 00 00 02    the length of the message, big-endian
//! 01             the variant `WireRequest::Cancel`
//! 07             the id, as a varint
//! ```

use std::{
    io,
    marker::PhantomData,
    sync::OnceLock,
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tarpc::{ClientMessage, Request, Response, ServerError};
use tokio_util::codec::{Decoder, Encoder};

use super::{Hello, HelloReply, LATEST_PROTOCOL, MAX_TIMEOUT};

/// The size of the length that starts each frame.
const LENGTH_BYTES: usize = size_of::<u32>();

/// The error for a message that is too large for the other side. The encoder returns it inside an
/// [`io::Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message of {size} bytes exceeds the limit of {limit} bytes")]
pub struct OversizedMessage {
    /// The size of the message in bytes.
    pub size: usize,
    /// The limit in bytes.
    pub limit: usize,
}

/// Encodes messages of type `Out` and decodes messages of type `In`.
pub struct MessageCodec<In, Out> {
    max_in: usize,
    max_out: usize,
    received: u64,
    types: PhantomData<fn(Out) -> In>,
}

impl<In, Out> MessageCodec<In, Out> {
    /// Creates a codec that rejects received frames of more than `max_in` bytes.
    pub fn new(max_in: usize) -> Self {
        Self {
            max_in,
            max_out: u32::MAX as usize,
            received: 0,
            types: PhantomData,
        }
    }

    /// Rejects messages to send of more than `max_out` bytes with [`OversizedMessage`]. The connection
    /// remains usable.
    pub fn limit_sent(&mut self, max_out: usize) {
        self.max_out = max_out.min(u32::MAX as usize);
    }

    /// Returns the size of all received frames.
    pub fn received(&self) -> u64 {
        self.received
    }
}

/// A message that a frame can contain.
pub trait Wire: Sized {
    /// Appends the message to `buffer`.
    ///
    /// # Errors
    /// If the message cannot be encoded. The buffer may then end with a part of it.
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()>;

    /// Decodes a message from exactly these bytes.
    ///
    /// # Errors
    /// If the bytes are not such a message.
    fn read(bytes: &[u8]) -> io::Result<Self>;
}

/// Lets postcard append to a buffer. Its own adapters call `memcpy` for each number, and most have one byte.
///
/// Only `raftnoded` may use it.
#[doc(hidden)]
pub struct Appender<'a, B>(pub &'a mut B);

/// Implements [`Appender`] for buffers, each with its method to append a byte.
macro_rules! append_to {
    ($($buffer:ty => $push:expr),*) => {$(
        impl Flavor for Appender<'_, $buffer> {
            type Output = ();

            #[inline]
            fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
                $push(self.0, byte);
                Ok(())
            }

            #[inline]
            fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
                match bytes {
                    [byte] => $push(self.0, *byte),
                    _ => self.0.extend_from_slice(bytes),
                }
                Ok(())
            }

            fn finalize(self) -> postcard::Result<()> {
                Ok(())
            }
        }
    )*};
}
append_to!(
    Vec<u8> => Vec::push,
    BytesMut => |buffer: &mut BytesMut, byte| buffer.extend_from_slice(&[byte])
);

/// Appends a value to `buffer`, encoded with postcard.
///
/// # Errors
/// If the value cannot be encoded.
pub fn write_postcard<T: Serialize>(value: &T, buffer: &mut BytesMut) -> io::Result<()> {
    postcard::serialize_with_flavor(value, Appender(buffer))
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Decodes a value from exactly these bytes with postcard.
///
/// # Errors
/// If the bytes are not such a value.
pub fn read_postcard<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> io::Result<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} bytes after the end of a message", rest.len()),
        )),
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

/// Implements [`Wire`] with postcard.
#[macro_export]
macro_rules! wire_as_postcard {
    ($($message:ty),+ $(,)?) => {$(
        impl $crate::transport::Wire for $message {
            fn write(&self, buffer: &mut ::bytes::BytesMut) -> ::std::io::Result<()> {
                $crate::transport::write_postcard(self, buffer)
            }
            fn read(bytes: &[u8]) -> ::std::io::Result<Self> {
                $crate::transport::read_postcard(bytes)
            }
        }
    )+};
}
wire_as_postcard!(HelloReply);

/// New versions only append fields, so a server can read any greeting.
impl Wire for Hello {
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        write_postcard(self, buffer)
    }

    fn read(bytes: &[u8]) -> io::Result<Self> {
        match postcard::take_from_bytes::<Self>(bytes) {
            // Ignore the bytes after the known fields, but only if the client is newer than this release.
            Ok((hello, _)) if hello.protocol > LATEST_PROTOCOL => Ok(hello),
            _ => read_postcard(bytes),
        }
    }
}

/// A [`ClientMessage`] with a timeout instead of a deadline, and without a trace context.
#[derive(Serialize, Deserialize)]
pub(super) enum WireRequest<T> {
    Request {
        id: u64,
        timeout_ms: u64,
        message: T,
    },
    Cancel {
        id: u64,
    },
}

impl<T: Serialize + DeserializeOwned> Wire for ClientMessage<T> {
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        let wire = match self {
            ClientMessage::Request(request) => {
                // Send the time that is left, because the two sides share no clock. Round it up, so that the rest of a
                // timeout does not become zero.
                let deadline = request.context.deadline;
                let timeout = deadline.saturating_duration_since(Instant::now());
                let timeout_ms = timeout.as_micros().div_ceil(1000);

                WireRequest::Request {
                    id: request.id,
                    timeout_ms: u64::try_from(timeout_ms).unwrap_or(u64::MAX),
                    message: &request.message,
                }
            }
            ClientMessage::Cancel { request_id, .. } => WireRequest::Cancel { id: *request_id },
            _ => {
                return Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    "a tarpc message of an unknown kind",
                ));
            }
        };
        write_postcard(&wire, buffer)
    }

    fn read(bytes: &[u8]) -> io::Result<Self> {
        Ok(match read_postcard(bytes)? {
            WireRequest::Request {
                id,
                timeout_ms,
                message,
            } => {
                let timeout = Duration::from_millis(timeout_ms).min(MAX_TIMEOUT);
                let context = context_until(Instant::now() + timeout);
                ClientMessage::Request(Request {
                    context,
                    id,
                    message,
                })
            }
            WireRequest::Cancel { id } => ClientMessage::Cancel {
                trace_context: tarpc::trace::Context::default(),
                request_id: id,
            },
        })
    }
}

/// Creates a context with a deadline. tarpc's own constructor also looks up the tracing span, which is
/// not used here.
pub(crate) fn context_until(deadline: Instant) -> tarpc::context::Context {
    static BLANK: OnceLock<tarpc::context::Context> = OnceLock::new();
    let mut context = *BLANK.get_or_init(tarpc::context::current);
    context.deadline = deadline;
    context
}

/// A [`Response`] as it is sent.
#[derive(Serialize, Deserialize)]
struct WireResponse<T> {
    id: u64,
    message: Result<T, ServerError>,
}

impl<T: Serialize + DeserializeOwned> Wire for Response<T> {
    fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        write_postcard(
            &WireResponse {
                id: self.request_id,
                message: self.message.as_ref().map_err(Clone::clone),
            },
            buffer,
        )
    }

    fn read(bytes: &[u8]) -> io::Result<Self> {
        let wire: WireResponse<T> = read_postcard(bytes)?;
        Ok(Response {
            request_id: wire.id,
            message: wire.message,
        })
    }
}

impl<In: Wire, Out> Decoder for MessageCodec<In, Out> {
    type Item = In;
    type Error = io::Error;

    fn decode(&mut self, source: &mut BytesMut) -> io::Result<Option<In>> {
        let Some(head) = source.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };

        // Check the length before reserving memory for it, because the other side may be anyone.
        let length = u32::from_be_bytes(*head) as usize;
        if length > self.max_in {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "a frame of {length} bytes exceeds the limit of {} bytes",
                    self.max_in
                ),
            ));
        }

        // Wait for the rest of the frame, and make room for all of it at once.
        let frame_bytes = LENGTH_BYTES + length;
        if source.len() < frame_bytes {
            source.reserve(frame_bytes - source.len());
            return Ok(None);
        }

        let message = In::read(&source[LENGTH_BYTES..frame_bytes]);
        source.advance(frame_bytes);
        self.received += frame_bytes as u64;
        message.map(Some)
    }
}

impl<In, Out: Wire> Encoder<Out> for MessageCodec<In, Out> {
    type Error = io::Error;

    fn encode(&mut self, message: Out, buffer: &mut BytesMut) -> io::Result<()> {
        // The length is only known after the message is encoded, so leave room for it.
        let start = buffer.len();
        let message_start = start + LENGTH_BYTES;
        buffer.put_u32(0);

        let written = message.write(buffer).and_then(|()| {
            let size = buffer.len() - message_start;
            let limit = self.max_out;
            match u32::try_from(size) {
                Ok(length) if size <= limit => Ok(length),
                _ => Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    OversizedMessage { size, limit },
                )),
            }
        });

        match written {
            Ok(length) => buffer[start..message_start].copy_from_slice(&length.to_be_bytes()),
            // Remove only this frame, so that the earlier ones are still sent.
            Err(_) => buffer.truncate(start),
        }
        written.map(drop)
    }
}
