//! A running Redis. Its keys are read with their TTLs, and nothing is written to it.
//!
//! Each key arrives as one state of it, or the import fails, unless the user lets it skip such keys. The states of two
//! keys may be of different moments, and `SCAN` may miss keys that are added while it runs.

mod collection;
mod commands;
mod eviction;
mod field_ttls;
mod groups;
mod survey;

use std::time::{Duration, Instant};

use common::types::{Collection, CollectionKind, Element, Lifetime, MAX_TTL, ValueType};
use redis::{Connection, RedisError, RedisResult, Value, cmd, from_redis_value, pipe};

use self::{
    collection::{Page, is_unchanged, to_json, watch},
    eviction::portions,
};
use super::{Sink, excerpt, seen::Seen};
use crate::{
    formats::{Item, collection::Parts},
    output::Failure,
    redis_server::{Info, Server},
};

/// The number of keys that a request asks for.
const PAGE: usize = 200;

/// The largest collection that is read with one command. That command blocks Redis, which also needs room for the reply.
const MAX_WHOLE_BYTES: u64 = 32 << 20;

const CHANGED: &str =
    "it has changed while it was read, or this user may not send WATCH and MULTI to check that";

const FIELD_TTLS: &str = "some of its fields expire, and raftnode has no TTLs for fields";

/// Reads all keys. A dry run also tells which commands of the server's clients raftnode lacks.
///
/// # Errors
/// If the server cannot be reached, rejects a command, or is not up to date, or if a key cannot arrive.
pub(crate) fn read(server: &Server, is_dry_run: bool, sink: &mut Sink) -> Result<(), Failure> {
    let failure = |error| server.failure("read", &error);
    let mut redis = server.connect().map_err(failure)?;
    let before = Info::read(&mut redis, "all");
    survey::check_state(&before)?;

    // A wrong address or password must not cause the remarks below.
    cmd("SCAN").arg(0).exec(&mut redis).map_err(failure)?;
    if is_dry_run {
        commands::report(&mut redis, sink);
    }
    survey::check_the_rest(&mut redis, server, &before, sink)?;

    let mut reader = Reader {
        max_reply_bytes: eviction::max_reply_bytes(&before),
        has_field_ttls: field_ttls::are_possible(&mut redis),
        redis,
        sink,
        is_dry_run,
        number: 0,
    };
    reader.scan().map_err(|stop| match stop {
        Stop::Redis(error) => failure(error),
        Stop::Import(failure) => failure,
    })?;

    let after = Info::read(&mut reader.redis, "all");
    survey::check_scan(&before, &after, is_dry_run, reader.sink)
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
    /// The size that a reply should not exceed, if the server is a cache.
    max_reply_bytes: Option<u64>,
    /// Whether the fields of a hash can expire in this server.
    has_field_ttls: bool,
    is_dry_run: bool,
    /// The number of the current key.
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
            let types = types(&mut self.redis, &keys)?;
            for range in portions(&mut self.redis, &keys, &types, self.max_reply_bytes)? {
                self.portion(&keys[range.clone()], &types[range])?;
            }
        }
        Ok(())
    }

    /// Reads and passes on some keys of these types.
    fn portion(&mut self, keys: &[Vec<u8>], types: &[String]) -> Result<(), Stop> {
        let fetched = fetch(&mut self.redis, keys, types)?;
        let read_at = Instant::now();

        let contents = keys.iter().zip(&fetched);
        let hashes = contents.filter_map(|(key, (content, _))| match content {
            Content::Short(CollectionKind::Hash, all) => Some((&key[..], &all[..])),
            _ => None,
        });
        let expiring = field_ttls::find(&mut self.redis, hashes.filter(|_| self.has_field_ttls))?;

        for (key, (content, ttl)) in keys.iter().zip(fetched) {
            self.number += 1;
            let Some(item) = self.item(key, ttl, read_at) else {
                continue;
            };
            match content {
                _ if expiring.contains(key) => self.sink.skip(key, FIELD_TTLS)?,
                Content::String(value) => self.string(item, value)?,
                Content::Short(kind, elements) => {
                    self.finish(item.clone(), Parts::new(item, kind, None), elements)?;
                }
                Content::Collection(kind) => {
                    self.collection(key, Page::first(kind, self.max_reply_bytes))?;
                }
                Content::Unfit(reason) => self.sink.skip(key, &reason)?,
                Content::Gone => self.sink.skip_gone(key),
            }
        }
        Ok(())
    }

    /// Returns a key without its content, or skips it if the reply to `PTTL` says that it is gone.
    fn item(&mut self, key: &[u8], ttl: i64, read_at: Instant) -> Option<Item> {
        let lifetime = match ttl {
            -1 => Lifetime::Forever,
            // A TTL above the limit is shortened to the limit, as in a SET.
            1.. => Lifetime::Ttl(Duration::from_millis(ttl.unsigned_abs()).min(MAX_TTL)),
            _ => {
                self.sink.skip_gone(key);
                return None;
            }
        };
        Some(Item {
            lifetime,
            read_at: Some(read_at),
            ..Item::new(self.number, key.to_vec(), "")
        })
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

    /// Reads a collection in pages, so that Redis keeps serving its programs.
    ///
    /// Several pages are one state only if the key does not change between them. If it does, it is read again as one page.
    fn collection(&mut self, key: &[u8], first: Page) -> Result<(), Stop> {
        let is_watched = watch(&mut self.redis, key);
        let ttl = cmd("PTTL").arg(key).query(&mut self.redis)?;
        let Some(item) = self.item(key, ttl, Instant::now()) else {
            return Ok(());
        };

        // Before the items, so that no group is ahead of them.
        let stream = match first.kind {
            CollectionKind::Stream => groups::read(&mut self.redis, key)?,
            _ => Some((None, Vec::new())),
        };
        let Some((last_id, groups)) = stream else {
            if !self.is_gone(key)? {
                let reason = "XINFO has failed to read its last id and consumer groups";
                self.sink.skip(key, reason)?;
            }
            return Ok(());
        };

        // Hold the elements back while a second read is possible.
        let mut parts = Parts::new(item.clone(), first.kind, last_id);
        let (mut held, mut bytes) = (Vec::new(), 0);
        let (mut next, mut pages) = (Some(first), 0);
        while let Some(page) = next {
            let (elements, following) = page.parse(page.request(key).query(&mut self.redis)?)?;
            next = following.map(|page| page.fit(&elements, self.max_reply_bytes));
            pages += 1;

            if first.kind == CollectionKind::Hash
                && self.has_field_ttls
                && !field_ttls::find(&mut self.redis, [(key, &elements[..])])?.is_empty()
            {
                return Ok(self.sink.skip(key, FIELD_TTLS)?);
            }

            bytes += elements.iter().map(Element::size).sum::<u64>();
            held.extend(elements);
            if bytes > MAX_WHOLE_BYTES {
                for element in held.drain(..) {
                    parts.push(item.line, element, self.sink)?;
                }
            }
        }

        // Without its last part, the writer drops the earlier ones.
        if self.is_gone(key)? {
            return Ok(());
        }

        // A dry run stores nothing, so any pages will do.
        if pages == 1 || self.is_dry_run || is_watched && is_unchanged(&mut self.redis, key) {
            held.extend(groups.into_iter().map(Element::from));
            return self.finish(item, parts, held);
        }

        drop(held);
        match first.widen().filter(|_| bytes <= MAX_WHOLE_BYTES) {
            Some(whole) => self.collection(key, whole),
            None => Ok(self.sink.skip(key, CHANGED)?),
        }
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

    /// Passes on the remaining elements of a collection. A whole hash becomes a value if it fits.
    fn finish(&mut self, item: Item, mut parts: Parts, rest: Vec<Element>) -> Result<(), Stop> {
        if parts.so_far() == Collection::new(CollectionKind::Hash, 0)
            && let Some(json) = to_json(&rest)
        {
            return Ok(self.sink.item(Item {
                value: json.into(),
                value_type: Some(ValueType::Hash),
                ..item
            })?);
        }

        for element in rest {
            parts.push(item.line, element, self.sink)?;
        }
        match parts.into_last() {
            Some(last) => self.sink.item(last)?,
            None => self.sink.skip_gone(&item.key),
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

/// Reads some keys of these types with one request.
fn fetch(redis: &mut Connection, keys: &[Vec<u8>], types: &[String]) -> RedisResult<Vec<Fetched>> {
    // Send two commands for each key, so that the replies come in pairs: the content and the TTL. `EXISTS` only fills
    // the place of a content that is not read.
    let mut reads = pipe();
    for (key, kind) in keys.iter().zip(types) {
        match CollectionKind::from_name(kind).and_then(Page::short) {
            Some(page) => reads.add_command(page.request(key)),
            None if kind == "string" => reads.cmd("GET").arg(key),
            None => reads.cmd("EXISTS").arg(key),
        };
        reads.cmd("PTTL").arg(key);
    }
    let mut replies = reads.query::<Vec<Value>>(redis)?.into_iter();

    // A collection that is incomplete in its reply becomes `Content::Collection`, and is read in pages later.
    let mut fetched = Vec::new();
    for (key, kind) in keys.iter().zip(types) {
        let reply = replies.next().unwrap_or(Value::Nil);
        let ttl: i64 = from_redis_value(replies.next().unwrap_or(Value::Nil))?;
        let content = match (misfit(key, kind), CollectionKind::from_name(kind), reply) {
            (Some(reason), ..) => Content::Unfit(reason),
            (_, _, Value::BulkString(value)) if kind == "string" => Content::String(value),
            (_, Some(kind), reply) => match Page::short(kind).map(|page| page.parse(reply)) {
                Some(Ok((elements, None))) => Content::Short(kind, elements),
                _ => Content::Collection(kind),
            },
            _ => Content::Gone,
        };
        fetched.push((content, ttl));
    }

    Ok(fetched)
}
