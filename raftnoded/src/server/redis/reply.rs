//! Replies, in version 2 or 3 of the protocol.

use bytes::{BufMut, Bytes, BytesMut};
use common::{Error, ErrorCode, Rejection};

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// A short text.
    Text(&'static str),
    Integer(i64),
    Bytes(Bytes),
    Null,
    /// A missing array, for version 2.
    NullArray,
    Array(Vec<Reply>),
    /// Pairs, which are an array in version 2.
    Map(Vec<(Reply, Reply)>),
    /// A code in capital letters, then a message.
    Error(String),
}

impl Reply {
    pub(super) const OK: Self = Self::Text("OK");

    pub(super) fn error(message: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {message}"))
    }

    pub(super) fn text(text: impl Into<String>) -> Self {
        Self::Bytes(text.into().into())
    }

    pub(super) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(super) fn maybe(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bytes)
    }

    pub(super) fn write(&self, out: &mut BytesMut, version: Version) {
        let mut line = |kind: u8, text: &str| {
            out.extend_from_slice(&[kind]);
            out.extend_from_slice(text.as_bytes());
            out.extend_from_slice(b"\r\n");
        };
        let mut head = |kind, value: i64| line(kind, itoa::Buffer::new().format(value));
        let length = |length: usize| i64::try_from(length).unwrap_or(i64::MAX);
        match self {
            Self::Text(text) => line(b'+', text),
            Self::Error(message) => line(b'-', &message.replace(['\r', '\n'], " ")),
            Self::Integer(number) => head(b':', *number),
            Self::Bytes(bytes) => {
                head(b'$', length(bytes.len()));
                out.put_slice(bytes);
                out.put_slice(b"\r\n");
            }
            Self::Null | Self::NullArray if version == Version::Three => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullArray => out.put_slice(b"*-1\r\n"),
            Self::Array(items) => {
                head(b'*', length(items.len()));
                items.iter().for_each(|item| item.write(out, version));
            }
            Self::Map(pairs) => {
                match version {
                    Version::Two => head(b'*', length(pairs.len() * 2)),
                    Version::Three => head(b'%', length(pairs.len())),
                }
                for (key, value) in pairs {
                    key.write(out, version);
                    value.write(out, version);
                }
            }
        }
    }
}

/// The version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Two = 2,
    Three = 3,
}

/// Clients know some errors by their code: they wait after LOADING, and never retry after UNKNOWN.
impl From<&Error> for Reply {
    fn from(error: &Error) -> Self {
        if let Error::Rejected(rejection) = error {
            return rejection.into();
        }
        let code = match error.code() {
            _ if error.is_retryable() => "LOADING",
            ErrorCode::OutcomeUnknown => "UNKNOWN",
            ErrorCode::ReadOnly => "OOM",
            ErrorCode::Unauthenticated => "NOAUTH",
            ErrorCode::Forbidden => "NOPERM",
            _ => "ERR",
        };
        Self::Error(format!("{code} {error}"))
    }
}

impl From<&Rejection> for Reply {
    fn from(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::NotAnInteger { .. } => {
                Self::error("value is not an integer or out of range")
            }
            Rejection::IntegerOverflow { .. } => {
                Self::error("increment or decrement would overflow")
            }
            Rejection::NoFields { .. }
            | Rejection::NotAHyperLogLog { .. }
            | Rejection::NoValue { .. }
            | Rejection::NotABloomFilter { .. } => Self::Error(WRONG_TYPE.to_owned()),
            Rejection::ValueTooLarge { .. } => {
                Self::error("string exceeds maximum allowed size (--max-value-bytes)")
            }
            Rejection::FilterFull { .. } => Self::error("non scaling filter is full"),
            Rejection::QuotaExceeded { .. } => Self::Error(format!("OOM {rejection}")),
            Rejection::SessionExpired { .. } => Self::Error(format!("UNKNOWN {rejection}")),
            _ => Self::error(rejection),
        }
    }
}

pub(super) const WRONG_TYPE: &str =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
