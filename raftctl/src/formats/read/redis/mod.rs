//! A running Redis. Its keys are read with their TTLs, and nothing is written to it.
//!
//! Each key of the scan arrives, or is counted as skipped. A warning names whatever a key loses. The copy is not a
//! snapshot: `SCAN` may miss keys that are added while it runs.

mod collection;
mod commands;
mod eviction;
mod field_ttls;
mod groups;
mod survey;

use std::time::{Duration, Instant};

use common::types::{CollectionKind, Element, Lifetime, MAX_TTL, ValueType};
use redis::{Connection, RedisError, RedisResult, Value, cmd, from_redis_value, pipe};

use self::{
    collection::{MAX_JSON_BYTES, Pages, read_short, stream_info, to_json, whole_short},
    eviction::Eviction,
    field_ttls::FieldTtls,
};
use super::{Sink, excerpt, seen::Seen};
use crate::{
    formats::{Item, collection::Parts},
    output::Failure,
    redis_server::Server,
};

/// The number of keys that a request asks for.
const PAGE: usize = 200;

/// The size of the elements that one command reads at any member, with this much more for each. See the page on limits.
const READABLE_BYTES: u64 = 32 << 20;
const ELEMENT_OVERHEAD: u64 = 96;

/// The reason for a key that is gone when its content is read.
const GONE: &str = "it has expired or changed during the import";

/// Reads all keys. A dry run also tells which commands of the server's clients raftnode lacks.
///
/// # Errors
/// If the server cannot be reached or rejects a command.
pub(crate) fn read(server: &Server, is_dry_run: bool, sink: &mut Sink) -> Result<(), Failure> {
    let failure = |error| server.failure("read", &error);
    let mut redis = server.connect().map_err(failure)?;
    // A wrong address or password must not cause the remarks below.
    cmd("SCAN").arg(0).exec(&mut redis).map_err(failure)?;
    if is_dry_run {
        commands::report(&mut redis, sink);
    }
    survey::warn_of_the_rest(&mut redis, server.database(), sink);
    let mut reader = Reader {
        eviction: Eviction::of(&mut redis),
        field_ttls: FieldTtls::new(&mut redis),
        redis,
        sink,
        number: 0,
    };
    reader.scan().map_err(|stop| match stop {
        Stop::Redis(error) => failure(error),
        Stop::Import(failure) => failure,
    })
}

/// Why reading ends early.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error(transparent)]
    Redis(#[from] RedisError),
    #[error(transparent)]
    Import(#[from] Failure),
}

struct Reader<'a, 's> {
    redis: Connection,
    sink: &'a mut Sink<'s>,
    eviction: Eviction,
    field_ttls: FieldTtls,
    /// The number of keys that were passed on.
    number: u64,
}

impl Reader<'_, '_> {
    fn scan(&mut self) -> Result<(), Stop> {
        // A scan may return a key twice.
        let (mut cursor, mut seen) = (0, Seen::default());
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("COUNT").arg(PAGE);
            let (next, mut keys): (u64, Vec<Vec<u8>>) = scan.query(&mut self.redis)?;
            keys.retain(|key| seen.replace(key, 0).is_none());
            let fetched = fetch(&mut self.redis, &keys, &self.eviction)?;
            let read_at = Instant::now();
            let hashes = keys
                .iter()
                .zip(&fetched)
                .filter_map(|(key, it)| match &it.0 {
                    Ok(Content::Short(CollectionKind::Hash, all)) => Some((&key[..], &all[..])),
                    _ => None,
                });
            self.field_ttls.check(&mut self.redis, hashes, self.sink)?;
            for (key, fetched) in keys.into_iter().zip(fetched) {
                self.key(key, fetched, read_at)?;
            }
            cursor = next;
            if cursor == 0 {
                self.eviction.warn(&mut self.redis, self.sink);
                return Ok(());
            }
        }
    }

    fn key(&mut self, key: Vec<u8>, (content, ttl): Fetched, read_at: Instant) -> Result<(), Stop> {
        let content = match content {
            _ if key.is_empty() => Err("a key needs a name".to_owned()),
            _ if ttl == 0 || ttl < -1 => Err(GONE.to_owned()),
            content => content,
        };
        let content = match content {
            Ok(content) => content,
            Err(reason) => {
                self.sink.skip(&key, &reason);
                return Ok(());
            }
        };
        let ttl = u64::try_from(ttl).ok().map(Duration::from_millis);
        if ttl.is_some_and(|ttl| ttl > MAX_TTL) {
            let key = excerpt(&key);
            let text = format!("the TTL of key {key} is shortened to the limit of ten years");
            self.sink.warn_of("long TTL", text);
        }
        self.number += 1;
        let item = Item {
            lifetime: ttl.map_or(Lifetime::Forever, |ttl| Lifetime::Ttl(ttl.min(MAX_TTL))),
            read_at: Some(read_at),
            ..Item::new(self.number, key, "")
        };
        match content {
            Content::String(value) => self.string(item, value),
            Content::Short(CollectionKind::Hash, fields) => self.hash(item, fields),
            Content::Short(kind, elements) => self.whole(item, kind, elements),
            Content::Collection(kind) => self.collection(item, kind),
        }
    }

    fn string(&mut self, mut item: Item, value: Vec<u8>) -> Result<(), Stop> {
        (item.value_type, item.value) = (ValueType::of_string(&value), value.into());

        // Its program may want to store it again as a whole.
        if item.is_long_binary() {
            let text = format!(
                "key {} has more than 1 MiB; it becomes a bitmap unless --max-value-bytes is higher, and a SET of that size then fails",
                excerpt(&item.key)
            );
            self.sink.warn_of("bitmap", text);
        }
        Ok(self.sink.item(item)?)
    }

    /// Passes on a hash with all its fields. It becomes a value if it fits.
    fn hash(&mut self, item: Item, fields: Vec<Element>) -> Result<(), Stop> {
        if let Some(json) = to_json(&fields) {
            return Ok(self.sink.item(Item {
                value: json.into(),
                value_type: Some(ValueType::Hash),
                ..item
            })?);
        }
        self.whole(item, CollectionKind::Hash, fields)
    }

    /// Passes on a collection with all its elements.
    fn whole(
        &mut self,
        item: Item,
        kind: CollectionKind,
        elements: Vec<Element>,
    ) -> Result<(), Stop> {
        let (key, line) = (item.key.clone(), item.line);
        let mut parts = Parts::new(item, kind, None);
        for element in elements {
            parts.push(line, element, self.sink)?;
        }
        self.finish(&key, parts)
    }

    /// Reads a collection, a page at a time.
    fn collection(&mut self, item: Item, kind: CollectionKind) -> Result<(), Stop> {
        let (key, line) = (item.key.clone(), item.line);
        let (mut last_id, mut groups) = (None, Vec::new());
        if kind == CollectionKind::Stream {
            match stream_info(&mut self.redis, &key) {
                // Before the items, so that no group is ahead of them.
                Some((id, true)) => (last_id, groups) = (id, groups::read(&mut self.redis, &key)?),
                Some((id, false)) => last_id = id,
                None => {
                    let key = excerpt(&key);
                    let text = format!(
                        "stream {key} loses its last id and any consumer groups, because XINFO has failed"
                    );
                    self.sink.warn_of("groups", text);
                }
            }
        }
        let mut pages = Pages::new(&key, kind, self.eviction.max_reply_bytes());
        let (mut first, mut bytes) = (Vec::new(), 0);
        while kind == CollectionKind::Hash && bytes <= MAX_JSON_BYTES {
            let Some(page) = self.next_page(&mut pages)? else {
                return match self.is_gone(&key)? {
                    true => Ok(()),
                    false => self.hash(item, first),
                };
            };
            let length = |field: &Element| match field {
                Element::Field(name, value) => name.len() + value.len(),
                _ => 0,
            };
            bytes += page.iter().map(length).sum::<usize>();
            first.extend(page);
        }
        let mut parts = Parts::new(item, kind, last_id);
        let (mut page, mut reply_bytes) = (Some(first), 0);
        while let Some(elements) = page {
            for element in elements {
                reply_bytes += element.size() + ELEMENT_OVERHEAD;
                parts.push(line, element, self.sink)?;
            }
            page = self.next_page(&mut pages)?;
        }

        // Without its last part, the writer drops the earlier ones.
        if self.is_gone(&key)? {
            return Ok(());
        }

        if reply_bytes > READABLE_BYTES {
            let text = format!(
                "key {} has more than 32 MiB, which a small member does not return at once; a program must read it in parts",
                excerpt(&key)
            );
            self.sink.warn_of("large", text);
        }

        for row in groups {
            parts.push(line, row.into(), self.sink)?;
        }
        self.finish(&key, parts)
    }

    /// Skips a collection if it has vanished while it was read. Its pages have then ended early.
    fn is_gone(&mut self, key: &[u8]) -> RedisResult<bool> {
        let kind: String = cmd("TYPE").arg(key).query(&mut self.redis)?;
        let is_gone = kind == "none";
        if is_gone {
            self.sink.skip(
                key,
                "it has expired, or was evicted or deleted, while it was read",
            );
        }
        Ok(is_gone)
    }

    fn next_page(&mut self, pages: &mut Pages) -> RedisResult<Option<Vec<Element>>> {
        let page = pages.read(&mut self.redis)?;
        if pages.kind == CollectionKind::Hash {
            let fields = page.as_deref().map(|fields| (pages.key, fields));
            self.field_ttls.check(&mut self.redis, fields, self.sink)?;
        }
        Ok(page)
    }

    fn finish(&mut self, key: &[u8], parts: Parts) -> Result<(), Stop> {
        match parts.into_last() {
            Some(last) => self.sink.item(last)?,
            None => self.sink.skip(key, GONE),
        }
        Ok(())
    }
}

/// The content of a key.
enum Content {
    String(Vec<u8>),
    /// All elements of a short list, set, sorted set or hash.
    Short(CollectionKind, Vec<Element>),
    /// Its elements are not read yet.
    Collection(CollectionKind),
}

/// The content of a key or the reason to skip it, and the reply to `PTTL`.
type Fetched = (Result<Content, String>, i64);

fn fetch(
    connection: &mut Connection,
    keys: &[Vec<u8>],
    eviction: &Eviction,
) -> RedisResult<Vec<Fetched>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut types = pipe();
    for key in keys {
        types.cmd("TYPE").arg(key);
    }
    let types: Vec<String> = types.query(connection)?;

    let mut fetched = Vec::new();
    for portion in eviction.portions(connection, keys, &types)? {
        fetched.extend(fetch_contents(
            connection,
            &keys[portion.clone()],
            &types[portion],
        )?);
    }
    Ok(fetched)
}

/// Reads some keys of these types with one request.
fn fetch_contents(
    connection: &mut Connection,
    keys: &[Vec<u8>],
    types: &[String],
) -> RedisResult<Vec<Fetched>> {
    // Send two commands for each key, so that the replies come in pairs: the content and the TTL. `EXISTS` only fills
    // the place of a content that is not read.
    let mut reads = pipe();
    for (key, kind) in keys.iter().zip(types) {
        match (kind.as_str(), CollectionKind::from_name(kind)) {
            ("string", _) => _ = reads.cmd("GET").arg(key),
            (_, Some(kind)) => read_short(&mut reads, key, kind),
            (_, None) => _ = reads.cmd("EXISTS").arg(key),
        }
        reads.cmd("PTTL").arg(key);
    }
    let mut replies = reads.query::<Vec<Value>>(connection)?.into_iter();

    // A collection that is incomplete in its reply becomes `Content::Collection`, and is read in pages later.
    let mut fetched = Vec::new();
    for kind in types {
        let reply = replies.next().unwrap_or(Value::Nil);
        let ttl = from_redis_value(replies.next().unwrap_or(Value::Nil))?;
        let value = match (kind.as_str(), reply) {
            ("string", Value::BulkString(value)) => Ok(Content::String(value)),
            ("string" | "none", _) => Err(GONE.to_owned()),
            (_, reply) => match CollectionKind::from_name(kind) {
                Some(kind) => Ok(match whole_short(reply, kind) {
                    Some(elements) => Content::Short(kind, elements),
                    None => Content::Collection(kind),
                }),
                None => Err(format!(
                    "raftnode cannot import its type, {}",
                    excerpt(kind)
                )),
            },
        };
        fetched.push((value, ttl));
    }

    Ok(fetched)
}
