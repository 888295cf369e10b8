//! Replies, in version 2 or 3 of the protocol.

use bytes::{BufMut, Bytes, BytesMut};
use common::{Error, ErrorCode, Rejection, protocol::Fault, types::Score};

use super::float;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// A short text.
    Text(&'static str),
    Integer(i64),
    Bytes(Bytes),
    Null,
    /// A missing array, for version 2.
    NullArray,
    Array(Vec<Reply>),
    /// An array with the number of its items, which are encoded already.
    EncodedArray(usize, Vec<Bytes>),
    /// An encoded reply, or encoded items of an array.
    Encoded(Bytes),
    /// Pairs, which are an array in version 2.
    Map(Vec<(Reply, Reply)>),
    /// Pairs in order: an array of arrays, or a flat array in version 2.
    Pairs(Vec<(Reply, Reply)>),
    /// A map, or an array of arrays in version 2.
    Groups(Vec<(Reply, Reply)>),
    /// Text in version 2.
    Double(Score),
    /// An array in version 2.
    Set(Vec<Reply>),
    /// A message, or the confirmation of a subscription. It is an array in version 2.
    Push(Vec<Reply>),
    /// The replies to a command that has one for each argument.
    Several(Vec<Reply>),
    /// A code in capital letters, then a message.
    Error(String),
    /// An error for a limit that Redis lacks. No program expects it, so it fails a whole script or transaction.
    Limit(String),
}

impl Reply {
    pub(crate) const OK: Self = Self::Text("OK");

    pub(crate) fn error(message: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {message}"))
    }

    /// Returns the error of a later request of a command. `done` says what the earlier ones have changed.
    pub(crate) fn after(error: &Error, done: &str) -> Self {
        Self::Error(format!("{} {}; {done}", code_of(error), error.cause()))
    }

    pub(crate) fn limit(message: impl std::fmt::Display) -> Self {
        Self::Limit(format!("ERR {message}"))
    }

    pub(crate) fn too_large() -> Self {
        Self::limit("the reply is too large; read fewer keys")
    }

    pub(crate) fn too_many() -> Self {
        Self::limit(
            "the command needs too many elements, and changed nothing; use a smaller range or count, or scan",
        )
    }

    pub(crate) fn too_long() -> Self {
        Self::limit(
            "the value is too long for one reply; read up to 32 MiB at a time with GETRANGE",
        )
    }

    pub(crate) fn too_many_bits() -> Self {
        Self::limit(
            "the command needs too many bits, and changed nothing; use fewer sources, or split the bitmap over several keys",
        )
    }

    pub(crate) fn too_slow() -> Self {
        Self::limit("the pattern takes too long to match; use a shorter one")
    }

    pub(crate) fn is_limit(&self) -> bool {
        matches!(self, Self::Limit(_))
    }

    /// Returns whether this error has the code for a lack of room.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Error(message) if message.starts_with("OOM "))
            || matches!(self, Self::Encoded(reply) if reply.starts_with(b"-OOM "))
    }

    /// Returns whether this error has the code for a key of another type.
    pub(crate) fn is_wrong_type(&self) -> bool {
        matches!(self, Self::Error(message) if message.starts_with("WRONGTYPE "))
    }

    pub(crate) fn forgotten() -> Self {
        Self::Error("TRYAGAIN the leader changed and the value was lost; read it again".to_owned())
    }

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Bytes(text.into().into())
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(crate) fn maybe(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bytes)
    }

    /// Returns the memory of the reply if it shares nothing, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = match self {
            Self::Text(_) | Self::Integer(_) | Self::Double(_) | Self::Null | Self::NullArray => 0,
            Self::Bytes(bytes) | Self::Encoded(bytes) => bytes.len(),
            Self::Error(message) | Self::Limit(message) => message.len(),
            Self::Array(items) | Self::Set(items) | Self::Push(items) | Self::Several(items) => {
                items.iter().map(Self::size).sum()
            }
            Self::EncodedArray(_, parts) => parts.iter().map(Bytes::len).sum(),
            Self::Map(pairs) | Self::Pairs(pairs) | Self::Groups(pairs) => pairs
                .iter()
                .map(|(key, value)| key.size() + value.size())
                .sum(),
        };
        size_of::<Self>() + content
    }

    /// Writes the reply without its items. They are pushed on `rest`, the first one last.
    pub(crate) fn write(self, out: &mut BytesMut, version: Version, rest: &mut Vec<Self>) {
        match self {
            Self::Text(text) => line(out, b'+', text),
            Self::Error(message) | Self::Limit(message) => {
                line(out, b'-', &message.replace(['\r', '\n'], " "))
            }
            Self::Integer(number) => head(out, b':', number),
            Self::Bytes(bytes) => Self::write_bytes(out, &bytes),

            Self::Null | Self::NullArray if version == Version::Three => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullArray => out.put_slice(b"*-1\r\n"),

            Self::Double(score) if version == Version::Three => {
                line(out, b',', &float::text(score))
            }
            Self::Double(score) => Self::write_bytes(out, float::text(score).as_bytes()),

            Self::Set(items) if version == Version::Three => aggregate(out, b'~', items, rest),
            Self::Push(items) if version == Version::Three => aggregate(out, b'>', items, rest),
            Self::Array(items) | Self::Set(items) | Self::Push(items) => {
                aggregate(out, b'*', items, rest)
            }

            Self::Several(replies) => rest.extend(replies.into_iter().rev()),

            // `Pairs` in version 3 and `Groups` in version 2 are arrays of two-element arrays. In the other version,
            // the last arm writes them like a map.
            Self::Pairs(pairs) if version == Version::Three => {
                aggregate(out, b'*', nested(pairs), rest)
            }
            Self::Groups(pairs) if version == Version::Two => {
                aggregate(out, b'*', nested(pairs), rest)
            }

            Self::EncodedArray(count, parts) => {
                head(out, b'*', count);
                rest.extend(parts.into_iter().rev().map(Self::Encoded));
            }
            Self::Encoded(items) => out.put_slice(&items),

            // Version 2 has no maps, so it gets a flat array of keys and values.
            Self::Map(pairs) | Self::Pairs(pairs) | Self::Groups(pairs) => {
                match version {
                    Version::Two => head(out, b'*', pairs.len() * 2),
                    Version::Three => head(out, b'%', pairs.len()),
                }
                let pairs = pairs.into_iter().rev();
                rest.extend(pairs.flat_map(|(key, value)| [value, key]));
            }
        }
    }

    /// Returns the bytes of the whole reply.
    pub(crate) fn encode(self, version: Version) -> Bytes {
        if let Self::Encoded(bytes) = self {
            return bytes;
        }
        let (mut out, mut rest) = (BytesMut::new(), vec![self]);
        while let Some(part) = rest.pop() {
            part.write(&mut out, version, &mut rest);
        }
        out.freeze()
    }

    /// Writes a byte string.
    pub(crate) fn write_bytes(out: &mut BytesMut, bytes: &[u8]) {
        head(out, b'$', bytes.len());
        // Otherwise the line break would double the capacity.
        out.reserve(bytes.len() + 2);
        out.put_slice(bytes);
        out.put_slice(b"\r\n");
    }
}

fn aggregate(out: &mut BytesMut, kind: u8, items: Vec<Reply>, rest: &mut Vec<Reply>) {
    head(out, kind, items.len());
    rest.extend(items.into_iter().rev());
}

fn nested(pairs: Vec<(Reply, Reply)>) -> Vec<Reply> {
    let pairs = pairs.into_iter();
    pairs
        .map(|(one, other)| Reply::Array(vec![one, other]))
        .collect()
}

pub(crate) fn line(out: &mut BytesMut, kind: u8, text: &str) {
    out.put_u8(kind);
    out.put_slice(text.as_bytes());
    out.put_slice(b"\r\n");
}

pub(crate) fn head(out: &mut BytesMut, kind: u8, number: impl itoa::Integer) {
    line(out, kind, itoa::Buffer::new().format(number));
}

/// The version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Two = 2,
    Three = 3,
}

impl From<&Error> for Reply {
    fn from(error: &Error) -> Self {
        match error {
            Error::Rejected(rejection) => rejection.into(),
            _ => Self::Error(format!("{} {error}", code_of(error))),
        }
    }
}

/// Returns the first word of the reply. Clients act on it: they wait after LOADING, and never retry after UNKNOWN.
fn code_of(error: &Error) -> &'static str {
    match error.code() {
        _ if error.is_retryable() => "LOADING",
        ErrorCode::OutcomeUnknown | ErrorCode::SessionExpired => "UNKNOWN",
        _ if matches!(error, Error::ReplyErased { .. }) => "UNKNOWN",
        ErrorCode::ReadOnly | ErrorCode::QuotaExceeded => "OOM",
        ErrorCode::WrongType => "WRONGTYPE",
        ErrorCode::Unauthenticated => "NOAUTH",
        ErrorCode::Forbidden => "NOPERM",
        _ => "ERR",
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
            Rejection::NotAHyperLogLog { .. } => Self::Error(NO_HYPERLOGLOG.to_owned()),
            Rejection::NoFields { .. }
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

impl From<Fault> for Reply {
    fn from(fault: Fault) -> Self {
        Self::error(match fault {
            Fault::WrongKind => return Self::Error(WRONG_TYPE.to_owned()),
            Fault::NoKey => "no such key",
            Fault::NoRank => "index out of range",
            Fault::NotAFloat => "value is not a valid float",
            Fault::NotANumber => "resulting score is not a number (NaN)",
            Fault::IdTooLow => {
                "The ID specified in XADD is equal or smaller than the target stream top item"
            }
            Fault::NoIdLeft => {
                "The stream has exhausted the last possible ID, unable to add more items"
            }
            Fault::CountTooLow => {
                "The entries_added specified in XSETID is smaller than the target stream length"
            }
            Fault::NoGroup(_) => return Self::Error(format!("NOGROUP {fault}")),
            Fault::Unsupported => return Self::error(fault),
        })
    }
}

pub(crate) const WRONG_TYPE: &str =
    "WRONGTYPE Operation against a key holding the wrong kind of value";

pub(crate) const NO_HYPERLOGLOG: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
