//! Reads a collection from Redis, a page at a time.

use bytes::Bytes;
use common::{
    json::Fields,
    types::{CollectionKind, DEFAULT_MAX_VALUE_BYTES, Element, StreamId},
};
use redis::{Cmd, Connection, ErrorKind, RedisError, RedisResult, Value, from_redis_value, pipe};

/// The number of elements that a request asks for.
pub(super) const PAGE: u64 = 500;

/// The length up to which a collection is read together with other keys.
const SHORT: u64 = 64;

/// A count that asks for all elements at once.
const WHOLE: u64 = i32::MAX as u64;

/// A request for some elements of a collection.
#[derive(Clone, Copy)]
pub(super) struct Page {
    pub(super) kind: CollectionKind,
    /// The index, cursor or id at which it starts.
    at: u128,
    /// The number of elements that it asks for.
    count: u64,
}

impl Page {
    /// Returns the page that is read together with other keys. Most collections fit into it.
    ///
    /// A stream has none, because its groups are read first.
    pub(super) fn short(kind: CollectionKind) -> Option<Self> {
        let count = match kind {
            CollectionKind::Stream => return None,
            CollectionKind::Hash => PAGE,
            _ => SHORT,
        };
        Some(Self { kind, at: 0, count })
    }

    /// Returns the first page. If replies have a limit, only a first element tells how many fit.
    pub(super) fn first(kind: CollectionKind, max_bytes: Option<u64>) -> Self {
        let count = if max_bytes.is_some() { 1 } else { PAGE };
        Self { kind, at: 0, count }
    }

    /// Returns the page that asks for all elements, unless this one does so already.
    pub(super) fn widen(self) -> Option<Self> {
        (self.count < WHOLE).then_some(Self {
            count: WHOLE,
            ..self
        })
    }

    /// Lowers or raises the count, so that elements like these stay within `max_bytes`.
    pub(super) fn fit(mut self, elements: &[Element], max_bytes: Option<u64>) -> Self {
        let largest = elements.iter().map(Element::size).max();
        if let Some((max_bytes, largest)) = max_bytes.zip(largest) {
            self.count = (max_bytes / largest).clamp(1, PAGE);
        }
        self
    }

    pub(super) fn request(self, key: &[u8]) -> Cmd {
        let (at, count) = (self.at as u64, self.count);
        let mut request = Cmd::new();
        match self.kind {
            CollectionKind::List => request.arg(("LRANGE", key, at, at + count - 1)),
            CollectionKind::Stream => {
                let id = StreamId::from(self.at).to_string();
                request.arg(("XRANGE", key, id, "+", "COUNT", count))
            }
            CollectionKind::Set => request.arg(("SSCAN", key, at, "COUNT", count)),
            CollectionKind::Hash => request.arg(("HSCAN", key, at, "COUNT", count)),
            _ => request.arg(("ZSCAN", key, at, "COUNT", count)),
        };
        request
    }

    /// Returns the elements of the reply, and the next page. A scan may return an element twice.
    pub(super) fn parse(self, reply: Value) -> RedisResult<(Vec<Element>, Option<Self>)> {
        let (elements, next) = match self.kind {
            CollectionKind::List => {
                let elements = plain(from_redis_value(reply)?);
                let is_full = elements.len() as u64 == self.count;
                (elements, is_full.then(|| self.at + u128::from(self.count)))
            }
            CollectionKind::Stream => {
                let (items, next) = items(from_redis_value(reply)?)?;
                let is_full = items.len() as u64 == self.count;
                (items, next.filter(|_| is_full).map(u128::from))
            }
            kind => {
                let (cursor, words): (u64, Vec<Vec<u8>>) = from_redis_value(reply)?;
                let elements = match kind {
                    CollectionKind::Set => plain(words),
                    CollectionKind::Hash => fields(words),
                    _ => scored(words)?,
                };
                (elements, (cursor != 0).then(|| cursor.into()))
            }
        };
        Ok((elements, next.map(|at| Self { at, ..self })))
    }
}

/// Starts to watch a key instead of an earlier one. Returns false if the user lacks the right.
pub(super) fn watch(redis: &mut Connection, key: &[u8]) -> bool {
    pipe()
        .cmd("UNWATCH")
        .cmd("WATCH")
        .arg(key)
        .exec(redis)
        .is_ok()
}

/// Returns whether Redis confirms that the watched key has not changed. It runs a transaction only then.
pub(super) fn is_unchanged(redis: &mut Connection, key: &[u8]) -> bool {
    let replies = pipe().atomic().cmd("TYPE").arg(key).query(redis);
    matches!(replies, Ok(Value::Array(_)))
}

/// Returns a hash as the JSON object that the Redis protocol of raftnode stores, if a value can hold it.
///
/// A hash that exceeds the default limit of a value, or is not UTF-8, becomes a collection instead.
pub(super) fn to_json(fields: &[Element]) -> Option<Vec<u8>> {
    let (mut object, mut bytes) = (Fields::default(), 0);
    for field in fields {
        if let Element::Field(name, value) = field {
            bytes += name.len() + value.len();
            let is_text = str::from_utf8(name).and(str::from_utf8(value)).is_ok();
            if !is_text || bytes > DEFAULT_MAX_VALUE_BYTES {
                return None;
            }
            object.0.insert(name.to_vec(), value.to_vec());
        }
    }
    Some(object.to_json())
        .filter(|json| json.len() <= DEFAULT_MAX_VALUE_BYTES && !fields.is_empty())
}

/// Returns the items of a stream, and the id that follows them.
fn items(replies: Vec<Value>) -> RedisResult<(Vec<Element>, Option<StreamId>)> {
    let (mut items, mut next) = (Vec::new(), None);
    for reply in replies {
        let (id, words): (String, Vec<Vec<u8>>) = from_redis_value(reply)?;
        let id = StreamId::parse(&id).ok_or_else(|| unexpected("an item has no valid id"))?;
        next = id.next();
        items.push(Element::Item(id, pairs(words).collect()));
    }
    Ok((items, next))
}

fn scored(words: Vec<Vec<u8>>) -> RedisResult<Vec<Element>> {
    let element = |(member, score): (Bytes, Bytes)| {
        let score = str::from_utf8(&score)
            .ok()
            .and_then(|text| text.parse().ok());
        let score = score.ok_or_else(|| unexpected("a score is not a number"))?;
        Ok(Element::Scored(member, score))
    };
    pairs(words).map(element).collect()
}

fn fields(words: Vec<Vec<u8>>) -> Vec<Element> {
    pairs(words)
        .map(|(name, value)| Element::Field(name, value))
        .collect()
}

fn plain(values: Vec<Vec<u8>>) -> Vec<Element> {
    let values = values.into_iter();
    values.map(|value| Element::Plain(value.into())).collect()
}

fn pairs(words: Vec<Vec<u8>>) -> impl Iterator<Item = (Bytes, Bytes)> {
    let mut words = words.into_iter().map(Bytes::from);
    std::iter::from_fn(move || words.next().zip(words.next()))
}

pub(super) fn unexpected(reason: &'static str) -> RedisError {
    (ErrorKind::UnexpectedReturnType, reason).into()
}
