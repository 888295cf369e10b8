//! Reads a collection from Redis, a page at a time.

use std::collections::HashMap;

use bytes::Bytes;
use common::{
    json::Fields,
    types::{CollectionKind, Element, StreamId},
};
use redis::{
    Connection, ErrorKind, Pipeline, RedisError, RedisResult, Value, cmd, from_redis_value,
};

/// The number of elements that a request asks for.
pub(super) const PAGE: u64 = 500;

/// The length up to which a collection is read together with other keys.
const SHORT: u64 = 64;

/// The default limit of a value. A larger hash becomes a collection.
pub(super) const MAX_JSON_BYTES: usize = 1 << 20;

/// The remaining pages of a collection.
pub(super) struct Pages<'a> {
    pub(super) key: &'a [u8],
    pub(super) kind: CollectionKind,
    /// The index, cursor or id of the next page.
    next: Option<u128>,
    /// The number of elements that the next request asks for.
    count: u64,
    /// The size that a page should have at most.
    max_bytes: Option<u64>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(key: &'a [u8], kind: CollectionKind, max_bytes: Option<u64>) -> Self {
        Self {
            key,
            kind,
            next: Some(0),
            // Only a first element tells how many fit.
            count: if max_bytes.is_some() { 1 } else { PAGE },
            max_bytes,
        }
    }

    /// Returns the next page, or `None` at the end. A scan may return an element twice.
    pub(super) fn read(&mut self, redis: &mut Connection) -> RedisResult<Option<Vec<Element>>> {
        let Some(at) = self.next else {
            return Ok(None);
        };
        let elements = match self.kind {
            CollectionKind::List => self.list(redis, at as u64)?,
            CollectionKind::Stream => self.stream(redis, at.into())?,
            CollectionKind::Set => plain(self.scan(redis, "SSCAN", at as u64)?),
            CollectionKind::Hash => fields(self.scan(redis, "HSCAN", at as u64)?),
            _ => scored(self.scan(redis, "ZSCAN", at as u64)?)?,
        };

        if let Some((max_bytes, largest)) =
            self.max_bytes.zip(elements.iter().map(Element::size).max())
        {
            self.count = (max_bytes / largest).clamp(1, PAGE);
        }
        Ok(Some(elements))
    }

    fn list(&mut self, redis: &mut Connection, at: u64) -> RedisResult<Vec<Element>> {
        let mut range = cmd("LRANGE");
        range.arg(self.key).arg(at).arg(at + self.count - 1);
        let values: Vec<Vec<u8>> = range.query(redis)?;
        self.next = (values.len() as u64 == self.count).then(|| (at + self.count).into());
        Ok(plain(values))
    }

    fn scan(&mut self, redis: &mut Connection, name: &str, at: u64) -> RedisResult<Vec<Vec<u8>>> {
        let mut scan = cmd(name);
        scan.arg(self.key).arg(at).arg("COUNT").arg(self.count);
        let (next, words): (u64, Vec<Vec<u8>>) = scan.query(redis)?;
        self.next = (next != 0).then(|| next.into());
        Ok(words)
    }

    fn stream(&mut self, redis: &mut Connection, at: StreamId) -> RedisResult<Vec<Element>> {
        let mut range = cmd("XRANGE");
        range.arg(self.key).arg(at.to_string()).arg("+");
        let replies: Vec<Value> = range.arg("COUNT").arg(self.count).query(redis)?;
        let (mut items, mut next) = (Vec::new(), None);
        for reply in replies {
            let (id, words): (String, Vec<Vec<u8>>) = from_redis_value(reply)?;
            let id = StreamId::parse(&id).ok_or_else(|| unexpected("an item has no valid id"))?;
            next = id.next();
            items.push(Element::Item(id, pairs(words).collect()));
        }
        self.next = next
            .filter(|_| items.len() as u64 == self.count)
            .map(u128::from);
        Ok(items)
    }
}

/// Returns the last id of a stream, and whether it has consumer groups. A user may lack the right to ask.
pub(super) fn stream_info(redis: &mut Connection, key: &[u8]) -> Option<(Option<StreamId>, bool)> {
    let info = cmd("XINFO").arg("STREAM").arg(key).query(redis);
    let mut info: HashMap<String, Value> = info.ok()?;
    let mut text = |name: &str| from_redis_value::<String>(info.remove(name)?).ok();
    let last_id = text("last-generated-id").and_then(|id| StreamId::parse(&id));
    Some((last_id, text("groups").is_some_and(|groups| groups != "0")))
}

/// Returns a hash as the JSON object that the Redis protocol of raftnode stores, if a value can hold it.
pub(super) fn to_json(fields: &[Element]) -> Option<Vec<u8>> {
    let mut object = Fields::default();
    for field in fields {
        if let Element::Field(name, value) = field {
            // A hash with bytes that are not UTF-8 becomes a collection.
            str::from_utf8(name).and(str::from_utf8(value)).ok()?;
            object.0.insert(name.to_vec(), value.to_vec());
        }
    }
    Some(object.to_json()).filter(|json| json.len() <= MAX_JSON_BYTES && !object.0.is_empty())
}

/// Adds the command that reads a list, set, sorted set or hash if it is short. Most are, and need no further request.
pub(super) fn read_short(reads: &mut Pipeline, key: &[u8], kind: CollectionKind) {
    match kind {
        CollectionKind::List => reads.cmd("LRANGE").arg((key, 0, SHORT)),
        CollectionKind::Set => reads.cmd("SSCAN").arg((key, 0, "COUNT", SHORT)),
        CollectionKind::SortedSet => reads.cmd("ZSCAN").arg((key, 0, "COUNT", SHORT)),
        // Most hashes fit into one page.
        CollectionKind::Hash => reads.cmd("HSCAN").arg((key, 0, "COUNT", PAGE)),
        _ => reads.cmd("EXISTS").arg(key),
    };
}

/// Returns the elements of a collection, if the reply to [`read_short`] has all of them.
pub(super) fn whole_short(reply: Value, kind: CollectionKind) -> Option<Vec<Element>> {
    if kind == CollectionKind::List {
        let values: Vec<Vec<u8>> = from_redis_value(reply).ok()?;
        return (values.len() as u64 <= SHORT).then(|| plain(values));
    }

    let (next, words): (u64, Vec<Vec<u8>>) = from_redis_value(reply).ok()?;
    match kind {
        CollectionKind::Set if next == 0 => Some(plain(words)),
        CollectionKind::SortedSet if next == 0 => scored(words).ok(),
        CollectionKind::Hash if next == 0 => Some(fields(words)),
        _ => None,
    }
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
    pairs(words).map(|it| Element::Field(it.0, it.1)).collect()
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
