//! Reads the messages of a call from its body.

use std::time::Duration;

use axum::body::HttpBody;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftnoded_base::limits::MAX_ETCD_STREAM_REQUEST;
use tokio::time::{Instant, timeout};

use super::{
    connection::Connection,
    encoding::{Encoding, Message},
    status::{self, Status},
};
use crate::service::budget::{ALLOWANCE, Reserved};

/// The longest pause between two parts of a request.
const PAUSE: Duration = Duration::from_secs(10);

/// How many times a request takes its size: as bytes, as a command, and as a log entry.
const GROWTH: usize = 3;

/// Returns the next bytes of a body, or `None` at its end.
async fn next_bytes(body: &mut Incoming) -> Result<Option<Bytes>, Status> {
    let frame = body.frame().await.transpose().map_err(Status::malformed)?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Reads the body of a call with one request of up to `limit` bytes, and reserves its memory until `deadline`. A longer
/// one is refused as soon as its length is known.
pub(super) async fn whole(
    mut body: Incoming,
    (encoding, limit): (Encoding, usize),
    connection: &Connection,
    deadline: Instant,
) -> Result<(Bytes, Reserved), Status> {
    let limit = encoding.max_body(limit);
    let declared = body.size_hint().exact();
    let declared = declared.map(|size| usize::try_from(size).unwrap_or(usize::MAX));

    // Most requests arrive in one part, which stays in `first` without a copy. A second part moves all bytes to
    // `joined`. `upload` has the memory of a large request.
    let (mut first, mut joined, mut upload) = (Bytes::new(), Vec::new(), None);
    loop {
        // Check the size as far as it is known. HTTP may declare it, and the prefix of a gRPC message announces it.
        let received = if joined.is_empty() {
            &first[..]
        } else {
            &joined
        };
        let announced = encoding.announced(received).or(declared);
        let size = announced.max(declared).unwrap_or(0).max(received.len());
        if size > limit {
            return Err(status::TOO_LARGE);
        }
        if announced.is_some_and(|announced| announced < size) {
            return Err(Status::malformed("it has more than one message"));
        }

        // Reserve the memory of a large request before reading more of it. If its size is unknown, assume the limit.
        if size > ALLOWANCE && upload.is_none() {
            let most = GROWTH * announced.unwrap_or(limit);
            // Boxed to keep the request's future small.
            let memory = Box::pin(connection.reserve_upload(most, deadline)).await?;
            upload = Some((memory.transfer(), memory));
        }

        if body.is_end_stream() {
            break;
        }
        let late = |_| Status::malformed("it did not arrive in time");
        match timeout(PAUSE, next_bytes(&mut body))
            .await
            .map_err(late)??
        {
            None => break,
            Some(bytes) if bytes.is_empty() => {}
            Some(bytes) if first.is_empty() && joined.is_empty() => first = bytes,
            Some(bytes) => {
                joined.reserve(size - joined.len());
                joined.extend_from_slice(&std::mem::take(&mut first));
                joined.extend_from_slice(&bytes);
            }
        }
    }

    let bytes = if joined.is_empty() {
        first
    } else {
        joined.into()
    };

    // Free the memory that was reserved in excess.
    let (_, mut memory) = upload.unwrap_or_default();
    memory.shrink(GROWTH * bytes.len());
    Ok((bytes, memory))
}

/// The requests of a stream.
pub(super) struct Requests {
    /// `None` after its end.
    body: Option<Incoming>,
    encoding: Encoding,
    received: BytesMut,
}

impl Requests {
    pub(super) fn new(body: Incoming, encoding: Encoding) -> Self {
        Self {
            body: Some(body),
            encoding,
            received: BytesMut::new(),
        }
    }

    /// Returns the next request, or `None` if the client sends no more. Dropping the future loses nothing.
    pub(super) async fn next<M: Message>(&mut self) -> Result<Option<M>, Status> {
        let (encoding, limit) = (self.encoding, MAX_ETCD_STREAM_REQUEST);
        loop {
            if let Some(message) = encoding.split(&mut self.received, limit)? {
                return encoding.decode(message, limit).map(Some);
            }
            if self.received.is_empty() {
                // An idle stream keeps no buffer.
                self.received = BytesMut::new();
            }
            let Some(body) = &mut self.body else {
                return match self.received.is_empty() {
                    true => Ok(None),
                    false => Err(Status::malformed("its last message is incomplete")),
                };
            };
            match next_bytes(body).await? {
                Some(bytes) => self.received.extend_from_slice(&bytes),
                None => self.body = None,
            }
        }
    }
}
