//! The two forms of a call: gRPC, and JSON.
//!
//! gRPC puts five bytes before each message: whether it is compressed, and its length. The status follows the
//! last one. In JSON, a stream has one `result` in each line, and an error is a message, too.

use std::convert::Infallible;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftnoded_base::limits::MAX_ETCD_PARTS;
use serde::de::IgnoredAny;
use serde_json::json;

use super::{
    json::Json,
    status::{self, Code, Status},
};
use crate::{
    server::http::attach,
    service::budget::{Reserved, Transfer},
};

/// The bytes before a message of gRPC.
const PREFIX: usize = 5;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The characters that are escaped in [`GRPC_MESSAGE`], beside those outside ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// See [`json_parts`]. An operation has two objects, and up to 13 fields.
const MAX_JSON_PARTS: usize = 32 * MAX_ETCD_PARTS;

/// A request or a response.
pub(super) trait Message: prost::Message + Json + Send + 'static {}

impl<T: prost::Message + Json + Send + 'static> Message for T {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Grpc,
    Json,
}

impl Encoding {
    /// Returns how many times data takes its size while it is in memory together with its encoded form.
    pub(super) fn growth(self) -> usize {
        match self {
            Self::Grpc => 2,
            Self::Json => 3,
        }
    }

    /// Returns the longest body for a message of up to `limit` bytes.
    pub(super) fn max_body(self, limit: usize) -> usize {
        match self {
            Self::Grpc => PREFIX + limit,
            Self::Json => 2 * limit,
        }
    }

    /// Returns the length of a message with its prefix, if the bytes at its start tell that.
    pub(super) fn announced(self, start: &[u8]) -> Option<usize> {
        let [_, length @ ..] = *start.first_chunk::<PREFIX>()?;
        (self == Self::Grpc).then(|| PREFIX.saturating_add(u32::from_be_bytes(length) as usize))
    }

    /// Takes the first message out of the bytes of a stream, if it is complete. It may have `limit` bytes.
    pub(super) fn split(self, bytes: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, Status> {
        let length = match self {
            Self::Grpc => self.announced(bytes),
            Self::Json => {
                bytes.advance(bytes.len() - bytes.trim_ascii_start().len());
                let mut values = serde_json::Deserializer::from_slice(bytes).into_iter();
                match values.next() {
                    Some(Ok(IgnoredAny)) => Some(values.byte_offset()),
                    Some(Err(error)) if !error.is_eof() => return Err(Status::malformed(error)),
                    Some(Err(_)) | None => None,
                }
            }
        };
        if length.unwrap_or(bytes.len()) > self.max_body(limit) {
            return Err(status::TOO_LARGE);
        }
        let complete = length.filter(|length| *length <= bytes.len());
        Ok(complete.map(|length| bytes.split_to(length).freeze()))
    }

    /// Decodes exactly one message of up to `limit` bytes.
    pub(super) fn decode<M: Message>(self, bytes: Bytes, limit: usize) -> Result<M, Status> {
        match self {
            Self::Grpc if self.announced(&bytes) != Some(bytes.len()) => {
                Err(Status::malformed("it is not one whole message"))
            }
            Self::Grpc if bytes[0] != 0 => Err(Status::own(
                Code::Unimplemented,
                "compressed requests are not supported; turn compression off in the client",
            )),
            Self::Grpc => M::decode(bytes.slice(PREFIX..)).map_err(Status::malformed),
            Self::Json if bytes.trim_ascii().is_empty() => Ok(M::default()),
            Self::Json if json_parts(&bytes) > MAX_JSON_PARTS => Err(status::TOO_MANY_OPERATIONS),
            Self::Json => {
                let value = serde_json::from_slice(&bytes).map_err(Status::malformed)?;
                let message = M::read(value, &[]).map_err(Status::malformed)?;
                match message.encoded_len() > limit {
                    true => Err(status::TOO_LARGE),
                    false => Ok(message),
                }
            }
        }
    }

    /// Encodes the response to a call, or one of the responses in a stream.
    pub(super) fn encode(self, message: &impl Message, is_in_stream: bool) -> Vec<u8> {
        let length = message.encoded_len();
        match self {
            Self::Grpc => {
                let mut bytes = Vec::with_capacity(PREFIX + length);
                append_prefix(&mut bytes, length);
                message.encode_raw(&mut bytes);
                bytes
            }
            Self::Json => {
                // Base64 adds a third, and the names of the fields add the rest.
                let mut bytes = Vec::with_capacity(length + length / 2 + 256);
                bytes.extend_from_slice(if is_in_stream { b"{\"result\":" } else { b"" });
                message.write(&[], &mut bytes);
                bytes.extend_from_slice(if is_in_stream { b"}\n" } else { b"" });
                bytes
            }
        }
    }

    /// Returns the response with an [encoded](Self::encode) message. It keeps the memory until the client has it.
    pub(super) fn respond(self, message: Vec<u8>, memory: Reserved) -> Response {
        match self {
            Self::Grpc => {
                let data = Frame::data(keeping(message, memory));
                let frames = [data, Frame::trailers(trailers(None))];
                self.with_frames(stream::iter(frames))
            }
            Self::Json => attach(memory, self.with_body(message.into())),
        }
    }

    /// Returns the response with a small message.
    pub(super) fn reply(self, message: &impl Message) -> Response {
        self.respond(self.encode(message, false), Reserved::default())
    }

    /// Returns the response that sends encoded messages until the first error.
    pub(super) fn stream(
        self,
        messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
    ) -> Response {
        let next = move |messages: Option<std::pin::Pin<Box<_>>>| async move {
            let mut messages = messages?;
            let end = match StreamExt::next(&mut messages).await {
                Some(Ok(message)) => return Some((Frame::data(message), Some(messages))),
                Some(Err(status)) => Some(status),
                None => None,
            };
            let last = match self {
                Self::Grpc => Frame::trailers(trailers(end.as_ref())),
                Self::Json => Frame::data(error_in_stream(&end?)),
            };
            Some((last, None))
        };
        self.with_frames(stream::unfold(Some(Box::pin(messages)), next))
    }

    /// Returns the response to a call that has failed.
    pub(super) fn fail(self, status: &Status) -> Response {
        let Status { code, message } = status;
        let mut response;
        match self {
            Self::Grpc => {
                response = self.with_body(Body::empty());
                response.headers_mut().extend(trailers(Some(status)));
            }
            Self::Json => {
                let error = json!({"error": message, "code": *code as u8, "message": message});
                response = self.with_body(error.to_string().into());
                *response.status_mut() = code.http();
            }
        }
        response
    }

    fn with_frames(self, frames: impl Stream<Item = Frame<Bytes>> + Send + 'static) -> Response {
        self.with_body(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))))
    }

    fn with_body(self, body: Body) -> Response {
        let mut response = Response::new(body);
        let content_type = HeaderValue::from_static(match self {
            Self::Grpc => "application/grpc",
            Self::Json => "application/json",
        });
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }
}

fn append_prefix(bytes: &mut Vec<u8>, length: usize) {
    bytes.push(0);
    bytes.extend_from_slice(&(length as u32).to_be_bytes());
}

/// Appends one message of gRPC with the `encoded` fields and those of `more`. Their order does not matter in Protobuf.
pub(super) fn append_merged(bytes: &mut Vec<u8>, encoded: &[u8], more: &impl Message) {
    append_prefix(bytes, encoded.len() + more.encoded_len());
    bytes.extend_from_slice(encoded);
    more.encode_raw(bytes);
}

/// Returns a measure for the memory of parsed JSON. An object of seven bytes takes hundreds. Base64 counts nothing.
fn json_parts(text: &[u8]) -> usize {
    let weight =
        |byte: &u8| 8 * usize::from(*byte == b'{') + usize::from(matches!(byte, b'[' | b','));
    text.iter().map(weight).sum()
}

/// Returns the bytes of a message, which free its memory when the connection drops them.
pub(super) fn keeping(message: Vec<u8>, mut memory: Reserved) -> Bytes {
    struct Kept {
        message: Vec<u8>,
        _memory: (Transfer, Reserved),
    }

    impl AsRef<[u8]> for Kept {
        fn as_ref(&self) -> &[u8] {
            &self.message
        }
    }

    // A connection with HTTP/1 copies the message once more.
    memory.shrink(2 * message.capacity());
    match memory.transfer() {
        Some(transfer) => Bytes::from_owner(Kept {
            message,
            _memory: (transfer, memory),
        }),
        None => message.into(),
    }
}

fn trailers(failure: Option<&Status>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    let Some(Status { code, message }) = failure else {
        trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
        return trailers;
    };
    trailers.insert(GRPC_STATUS, (*code as u16).into());
    let escaped = HeaderValue::try_from(utf8_percent_encode(message, ESCAPED).to_string());
    trailers.extend(escaped.map(|it| (GRPC_MESSAGE, it)));
    trailers
}

fn error_in_stream(Status { code, message }: &Status) -> Bytes {
    let error = json!({"error": {
        "grpc_code": *code as u8,
        "http_code": code.http().as_u16(),
        "message": message,
        "http_status": code.http().canonical_reason(),
    }});
    format!("{error}\n").into()
}
