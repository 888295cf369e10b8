//! A running Redis. Its keys are read with their TTLs, and nothing is written to it.
//!
//! Each key of the scan arrives whole, or the import fails, unless the user lets it skip such keys. The copy is not a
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
};
use super::{Sink, excerpt, seen::Seen};
use crate::{
    formats::{Item, collection::Parts},
    output::Failure,
    redis_server::{Server, info},
};

/// The number of keys that a request asks for.
const PAGE: usize = 200;

const FIELD_TTLS: &str = "some of its fields expire, and raftnode has no TTLs for fields";

/// Reads all keys. A dry run also tells which commands of the server's clients raftnode lacks.
///
/// # Errors
/// If the server cannot be reached, rejects a command, or is not up to date, or if a key cannot arrive.
pub(crate) fn read(server: &Server, is_dry_run: bool, sink: &mut Sink) -> Result<(), Failure> {
    let failure = |error| server.failure("read", &error);
    let mut redis = server.connect().map_err(failure)?;
    let fields = info(&mut redis, "default");
    survey::check_state(&fields)?;

    // A wrong address or password must not cause the remarks below.
    cmd("SCAN").arg(0).exec(&mut redis).map_err(failure)?;
    if is_dry_run {
        commands::report(&mut redis, sink);
    }
    survey::check_the_rest(&mut redis, server, &fields, sink)?;

    let mut reader = Reader {
        eviction: Eviction::of(&mut redis),
        has_field_ttls: field_ttls::are_possible(&mut redis),
        redis,
        sink,
        number: 0,
    };
    reader.scan().map_err(|stop| match stop {
        Stop::Redis(error) => failure(error),
        Stop::Import(failure) => failure,
    })?;

    // A replica may have lost its primary during the scan.
    survey::check_state(&info(&mut reader.redis, "default"))?;
    reader.eviction.check(&mut reader.redis, reader.sink)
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
    /// Whether the fields of a hash can expire in this server.
    has_field_ttls: bool,
    /// The number of keys that were passed on.
    number: u64,
}

impl Reader<'_, '_> {
    /// Fails at a key whose name or type cannot arrive. This reads no values, so it is quick.
    fn check_types(&mut self) -> Result<(), Stop> {
        let mut cursor = Some(0);
        while let Some(keys) = next_keys(&mut self.redis, &mut cursor)? {
            for (key, kind) in keys.iter().zip(types(&mut self.redis, &keys)?) {
                if let Some(reason) = misfit(key, &kind) {
                    self.sink.skip(key, &reason)?;
                }
            }
        }
        Ok(())
    }

    fn scan(&mut self) -> Result<(), Stop> {
        // Keys are written as they arrive, so look for a reason to refuse before the first one.
        if !self.sink.target.skips_unfit {
            self.check_types()?;
        }

        // A scan may return a key twice.
        let (mut cursor, mut seen) = (Some(0), Seen::default());
        while let Some(mut keys) = next_keys(&mut self.redis, &mut cursor)? {
            keys.retain(|key| seen.replace(key, 0).is_none());
            let fetched = fetch(&mut self.redis, &keys, &self.eviction)?;
            let read_at = Instant::now();

            let contents = keys.iter().zip(&fetched);
            let hashes = contents.filter_map(|(key, (content, _))| match content {
                Content::Short(CollectionKind::Hash, all) => Some((&key[..], &all[..])),
                _ => None,
            });
            let expiring =
                field_ttls::find(&mut self.redis, hashes.filter(|_| self.has_field_ttls))?;

            for (key, fetched) in keys.into_iter().zip(fetched) {
                match expiring.contains(&key) {
                    true => self.sink.skip(&key, FIELD_TTLS)?,
                    false => self.key(key, fetched, read_at)?,
                }
            }
        }
        Ok(())
    }

    fn key(&mut self, key: Vec<u8>, (content, ttl): Fetched, read_at: Instant) -> Result<(), Stop> {
        // A TTL above the limit is shortened to the limit, as in a SET.
        let ttl = u64::try_from(ttl).ok().map(Duration::from_millis);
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
            Content::Unfit(reason) => Ok(self.sink.skip(&item.key, &reason)?),
            Content::Gone => {
                self.sink.skip_gone(&item.key);
                Ok(())
            }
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
                None if self.is_gone(&key)? => return Ok(()),
                None => {
                    return Ok(self.sink.skip(
                        &key,
                        "XINFO has failed to read its last id and consumer groups",
                    )?);
                }
            }
        }

        // A hash may fit into a value, so hold back its first fields.
        let mut pages = Pages::new(&key, kind, self.eviction.max_reply_bytes());
        let mut parts = Parts::new(item.clone(), kind, last_id);
        let (mut held, mut bytes) = (Vec::new(), 0);
        let is_hash = kind == CollectionKind::Hash;
        while let Some(page) = pages.read(&mut self.redis)? {
            if is_hash
                && self.has_field_ttls
                && !field_ttls::find(&mut self.redis, [(&key[..], &page[..])])?.is_empty()
            {
                return Ok(self.sink.skip(&key, FIELD_TTLS)?);
            }

            let length = |field: &Element| match field {
                Element::Field(name, value) => name.len() + value.len(),
                _ => 0,
            };
            bytes += page.iter().map(length).sum::<usize>();
            held.extend(page);
            if !is_hash || bytes > MAX_JSON_BYTES {
                for element in held.drain(..) {
                    parts.push(line, element, self.sink)?;
                }
            }
        }

        // Without its last part, the writer drops the earlier ones.
        if self.is_gone(&key)? {
            return Ok(());
        }
        if is_hash && bytes <= MAX_JSON_BYTES {
            return self.hash(item, held);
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
            self.sink.skip_gone(key);
        }
        Ok(is_gone)
    }

    fn finish(&mut self, key: &[u8], parts: Parts) -> Result<(), Stop> {
        match parts.into_last() {
            Some(last) => self.sink.item(last)?,
            None => self.sink.skip_gone(key),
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
    /// The reason why it cannot arrive.
    Unfit(String),
    /// The key has expired or was deleted since the scan found it.
    Gone,
}

/// The content of a key, and the reply to `PTTL`.
type Fetched = (Content, i64);

/// Returns the next keys of a scan. The cursor is `None` at its end.
fn next_keys(
    redis: &mut Connection,
    cursor: &mut Option<u64>,
) -> RedisResult<Option<Vec<Vec<u8>>>> {
    let Some(at) = *cursor else { return Ok(None) };
    let (next, keys): (u64, Vec<Vec<u8>>) = cmd("SCAN").arg((at, "COUNT", PAGE)).query(redis)?;
    *cursor = (next != 0).then_some(next);
    Ok(Some(keys))
}

fn types(redis: &mut Connection, keys: &[Vec<u8>]) -> RedisResult<Vec<String>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut types = pipe();
    for key in keys {
        types.cmd("TYPE").arg(key);
    }
    types.query(redis)
}

/// Returns why a key of this type cannot arrive, if it cannot.
fn misfit(key: &[u8], kind: &str) -> Option<String> {
    if key.is_empty() {
        return Some("a key needs a name".to_owned());
    }
    let is_known = matches!(kind, "string" | "none") || CollectionKind::from_name(kind).is_some();
    (!is_known).then(|| format!("raftnode lacks its type, {}", excerpt(kind)))
}

fn fetch(
    connection: &mut Connection,
    keys: &[Vec<u8>],
    eviction: &Eviction,
) -> RedisResult<Vec<Fetched>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let types = types(connection, keys)?;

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
    for (key, kind) in keys.iter().zip(types) {
        let reply = replies.next().unwrap_or(Value::Nil);
        let ttl: i64 = from_redis_value(replies.next().unwrap_or(Value::Nil))?;
        let value = match (misfit(key, kind), CollectionKind::from_name(kind), reply) {
            _ if ttl == 0 || ttl < -1 => Content::Gone,
            (Some(reason), ..) => Content::Unfit(reason),
            (_, _, Value::BulkString(value)) if kind == "string" => Content::String(value),
            (_, Some(kind), reply) => match whole_short(reply, kind) {
                Some(elements) => Content::Short(kind, elements),
                None => Content::Collection(kind),
            },
            _ => Content::Gone,
        };
        fetched.push((value, ttl));
    }

    Ok(fetched)
}
