//! A running Redis. Its keys are read with their TTLs, and nothing is written to it.
//!
//! The copy is not a snapshot: `SCAN` may miss keys that are added while it runs. No message contains the password.

mod collection;
mod groups;

use std::{
    collections::{BTreeMap, HashSet},
    env,
    time::Duration,
};

use common::types::{CollectionKind, Element, Lifetime, MAX_TTL, ValueType};
use redis::{
    Client, Connection, IntoConnectionInfo, RedisError, RedisResult, Value, cmd, from_redis_value,
    pipe,
};

use self::collection::{MAX_JSON_BYTES, Pages, stream_info, to_json, whole_hash};
use super::Sink;
use crate::{
    formats::{Item, collection::Parts},
    output::{
        Exit, Failure,
        text::{counted, quote},
    },
};

/// The number of keys that a request asks for.
const PAGE: usize = 200;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of skipped keys that are named for each reason.
const EXAMPLES: usize = 10;

/// A database of a server.
pub(crate) struct Server {
    client: Client,
    /// The URL without user and password.
    pub(crate) name: String,
}

impl Server {
    /// Parses a URL. Without a password in it, `REDISCLI_AUTH` counts, as for `redis-cli`.
    ///
    /// # Errors
    /// If it is not a URL of Redis.
    pub(crate) fn parse(url: &str) -> Result<Self, Failure> {
        let invalid = || {
            Failure::usage(
                "the URL is not supported",
                "use redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], without TLS; \
                 REDISCLI_AUTH can hold a password with special characters",
            )
        };
        let rest = url.strip_prefix("redis://").ok_or_else(invalid)?;
        // These would turn a part of the password into the host.
        let credentials = rest.rsplit_once('@').unwrap_or_default().0;
        if credentials.contains(['/', '?', '#']) {
            return Err(invalid());
        }
        let mut info = url.into_connection_info().map_err(|_| invalid())?;
        let settings = info.redis_settings().clone();
        let name = format!("redis://{}/{}", info.addr(), settings.db());
        if let (None, Ok(password)) = (settings.password(), env::var("REDISCLI_AUTH")) {
            info = info.set_redis_settings(settings.set_password(password));
        }
        let client = Client::open(info).map_err(|_| invalid())?;
        Ok(Self { client, name })
    }

    /// Reads all keys.
    ///
    /// # Errors
    /// If the server cannot be reached or rejects a command.
    pub(crate) fn read(&self, sink: &mut Sink) -> Result<(), Failure> {
        let mut connection = self.connect().map_err(|error| self.failure(&error))?;
        self.warn_of_other_keys(&mut connection, sink);
        let mut skipped = BTreeMap::<String, (u64, Vec<String>)>::new();
        // A scan may return a key twice.
        let mut seen = HashSet::new();
        let (mut cursor, mut number) = (0, 0);
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("COUNT").arg(PAGE);
            let reply = scan.query::<(u64, Vec<Vec<u8>>)>(&mut connection);
            let (next, mut keys) = reply.map_err(|error| self.failure(&error))?;
            keys.retain(|key| seen.insert(key.clone()));
            let values = fetch(&mut connection, &keys).map_err(|error| self.failure(&error))?;
            for (key, (value, ttl)) in keys.into_iter().zip(values) {
                let lifetime = match ttl {
                    -1 => Lifetime::Forever,
                    ..=0 => continue,
                    _ => Lifetime::Ttl(Duration::from_millis(ttl.unsigned_abs())),
                };
                let value = match lifetime {
                    Lifetime::Ttl(ttl) if ttl > MAX_TTL => Err("with a TTL over 10 years".into()),
                    _ if key.is_empty() => Err("without a name".into()),
                    _ => value,
                };
                match value {
                    Ok(content) => {
                        number += 1;
                        let item = Item {
                            lifetime,
                            ..Item::new(number, key, "")
                        };
                        match content {
                            Content::Value(value_type, value) => sink.item(Item {
                                value_type,
                                value: value.into(),
                                ..item
                            })?,
                            Content::Collection(kind) => {
                                self.copy(&mut connection, item, kind, sink)?
                            }
                        }
                    }
                    Err(reason) => {
                        let (count, names) = skipped.entry(reason).or_default();
                        *count += 1;
                        names.extend((names.len() < EXAMPLES).then(|| quote(&key)));
                    }
                }
            }
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        for (reason, (count, names)) in skipped {
            let more = if count > EXAMPLES as u64 { ", ..." } else { "" };
            let (count, names) = (counted(count, "key"), names.join(", "));
            sink.warn(format!("skipped {count} {reason}: {names}{more}"));
        }
        Ok(())
    }

    /// Reads a collection. A hash becomes a value if it fits.
    fn copy(
        &self,
        redis: &mut Connection,
        item: Item,
        kind: CollectionKind,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let (key, line) = (item.key.clone(), item.line);
        let (last_id, has_groups) = match kind {
            CollectionKind::Stream => stream_info(redis, &key),
            _ => (None, false),
        };
        // Before the items, so that no group is ahead of them.
        let groups = has_groups.then(|| groups::read(redis, &key)).transpose();
        let groups = groups.map_err(|error| self.failure(&error))?;
        let mut pages = Pages::new(&key, kind);
        let mut next = || pages.read(redis).map_err(|error| self.failure(&error));
        let (mut first, mut bytes) = (Vec::new(), 0);
        while kind == CollectionKind::Hash && bytes <= MAX_JSON_BYTES {
            let Some(page) = next()? else {
                let Some(json) = to_json(&first) else { break };
                return sink.item(Item {
                    value: json.into(),
                    value_type: Some(ValueType::Hash),
                    ..item
                });
            };
            let length = |field: &Element| match field {
                Element::Field(name, value) => name.len() + value.len(),
                _ => 0,
            };
            bytes += page.iter().map(length).sum::<usize>();
            first.extend(page);
        }
        let mut parts = Parts::new(item, kind, last_id);
        let mut page = Some(first);
        while let Some(elements) = page {
            for element in elements {
                parts.push(line, element, sink)?;
            }
            page = next()?;
        }
        for row in groups.into_iter().flatten() {
            parts.push(line, row.into(), sink)?;
        }
        parts.finish(sink)
    }

    fn connect(&self) -> RedisResult<Connection> {
        let connection = self.client.get_connection_with_timeout(CONNECT_TIMEOUT)?;
        connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
        connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
        Ok(connection)
    }

    /// Names the keys that a scan does not see. A user may lack the right to ask.
    fn warn_of_other_keys(&self, connection: &mut Connection, sink: &mut Sink) {
        let own = self.client.get_connection_info().redis_settings().db();
        let info: String = cmd("INFO").query(connection).unwrap_or_default();
        for (name, value) in info.lines().filter_map(|line| line.split_once(':')) {
            let database = name
                .strip_prefix("db")
                .and_then(|it| it.parse::<i64>().ok());
            if let Some(other) = database.filter(|database| *database != own) {
                sink.warn_of(
                    "database",
                    format!("skipped database {other}; a URL that ends with /{other} imports it"),
                );
            } else if (name, value) == ("cluster_enabled", "1") {
                sink.warn("this is one node of a Redis Cluster; import each primary".to_owned());
            }
        }
    }

    fn failure(&self, error: &RedisError) -> Failure {
        let mut message = format!("cannot read: {error}");
        // A server that does not know a command repeats its arguments.
        let settings = self.client.get_connection_info().redis_settings();
        if settings.password().is_some_and(|it| message.contains(it)) {
            message = format!("cannot read: {}", error.category());
        }
        Failure::new(Exit::ERROR, "invalid_input", message)
            .with_hint("check the address, and the password in the URL or in REDISCLI_AUTH")
    }
}

/// The content of a key.
enum Content {
    Value(Option<ValueType>, Vec<u8>),
    /// Its elements are not read yet.
    Collection(CollectionKind),
}

/// The content of a key or the reason to skip it, and the reply to `PTTL`.
type Fetched = (Result<Content, String>, i64);

fn fetch(connection: &mut Connection, keys: &[Vec<u8>]) -> RedisResult<Vec<Fetched>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut types = pipe();
    for key in keys {
        types.cmd("TYPE").arg(key);
    }
    let types: Vec<String> = types.query(connection)?;
    let mut reads = pipe();
    for (key, kind) in keys.iter().zip(&types) {
        match kind.as_str() {
            "string" => reads.cmd("GET").arg(key),
            // Most hashes fit into one page, and need no further request.
            "hash" => reads
                .cmd("HSCAN")
                .arg(key)
                .arg(0)
                .arg("COUNT")
                .arg(collection::PAGE),
            _ => reads.cmd("EXISTS").arg(key),
        };
        reads.cmd("PTTL").arg(key);
    }
    let mut replies = reads.query::<Vec<Value>>(connection)?.into_iter();
    let mut fetched = Vec::new();
    for kind in &types {
        let reply = replies.next().unwrap_or(Value::Nil);
        let ttl = from_redis_value(replies.next().unwrap_or(Value::Nil))?;
        let value = match (kind.as_str(), reply) {
            ("string", Value::BulkString(value)) => {
                Ok(Content::Value(ValueType::of_string(&value), value))
            }
            ("string" | "none", _) => Err("that changed during import".to_owned()),
            ("hash", reply) => match whole_hash(reply).and_then(|fields| to_json(&fields)) {
                Some(json) => Ok(Content::Value(Some(ValueType::Hash), json)),
                None => Ok(Content::Collection(CollectionKind::Hash)),
            },
            _ => CollectionKind::from_name(kind)
                .map(Content::Collection)
                .ok_or_else(|| format!("of type {kind}")),
        };
        fetched.push((value, ttl));
    }
    Ok(fetched)
}
