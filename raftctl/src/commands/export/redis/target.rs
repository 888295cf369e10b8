//! The Redis that an export writes to.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bytes::Bytes;
use redis::{Connection, Pipeline, RedisResult, Value, cmd, pipe};
use tokio::task::spawn_blocking;

use super::OnConflict;
use crate::{
    connection::redis::{Server, info},
    formats::read::excerpt,
    output::{Exit, Failure},
};

/// A key that is ready to be stored.
pub(super) struct Key {
    pub(super) name: Bytes,
    pub(super) content: Content,
    /// When it expires.
    pub(super) end: Option<Instant>,
}

pub(super) enum Content {
    String(Bytes),
    /// The name of the key that has all its elements.
    Draft(Bytes),
}

pub(super) struct Target {
    server: Server,
    /// Only one thread uses it at a time.
    redis: Arc<Mutex<Connection>>,
    pub(super) on_conflict: OnConflict,
    pub(super) has_keys: bool,
    /// Whether a consumer group knows how many items it has read, as from Redis 7 on.
    pub(super) counts_reads: bool,
    /// The number of evictions before the export, if the server tells it.
    evicted: Option<u64>,
}

/// Returns the error for a key that Redis already has.
pub(super) fn exists(key: &[u8]) -> Failure {
    let message = format!("key {} exists in Redis", excerpt(key));
    Failure::new(Exit::PRECONDITION, "exists", message)
        .with_hint("--on-conflict skip keeps existing keys, --on-conflict overwrite replaces them")
}

fn evicted(redis: &mut Connection) -> Option<u64> {
    info(redis, "stats").get("evicted_keys")?.parse().ok()
}

impl Target {
    /// Connects to a server.
    ///
    /// # Errors
    /// If it cannot be reached, or is a node of a cluster.
    pub(super) async fn open(server: Server, on_conflict: OnConflict) -> Result<Self, Failure> {
        let open = move || {
            let failure = |error| server.failure(&format!("use {}", server.name), &error);
            let mut redis = server.connect().map_err(failure)?;
            let keys: u64 = cmd("DBSIZE").query(&mut redis).map_err(failure)?;
            let fields = info(&mut redis, "default");
            if fields.get("cluster_enabled").is_some_and(|it| it == "1") {
                return Err(Failure::usage(
                    format!("{} is one node of a Redis Cluster", server.name),
                    "export to a single Redis, and move its keys with `redis-cli --cluster import`",
                ));
            }
            let version = fields
                .get("redis_version")
                .and_then(|it| it.split('.').next()?.parse().ok());
            Ok(Self {
                evicted: evicted(&mut redis),
                redis: Arc::new(Mutex::new(redis)),
                has_keys: keys > 0,
                counts_reads: version.is_some_and(|major: u32| major >= 7),
                server,
                on_conflict,
            })
        };
        spawn_blocking(open).await?
    }

    async fn call<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut Connection) -> RedisResult<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let redis = Arc::clone(&self.redis);
        let call = move || request(&mut redis.lock().unwrap_or_else(PoisonError::into_inner));
        spawn_blocking(call).await?.map_err(|error| {
            let failure = self
                .server
                .failure(&format!("write to {}", self.server.name), &error);
            failure.with_hint(
                "Redis must be a primary with room for the keys, and let this user write",
            )
        })
    }

    /// Sends commands, and returns their replies.
    pub(super) async fn run(&self, commands: Pipeline) -> Result<Vec<Value>, Failure> {
        match commands.is_empty() {
            true => Ok(Vec::new()),
            false => self.call(move |redis| commands.query(redis)).await,
        }
    }

    pub(super) async fn first_existing<'k>(
        &self,
        keys: &'k [Bytes],
    ) -> Result<Option<&'k Bytes>, Failure> {
        let mut questions = pipe();
        for key in keys {
            questions.cmd("EXISTS").arg(&key[..]);
        }
        let mut found = keys.iter().zip(self.run(questions).await?);
        Ok(found
            .find(|(_, reply)| *reply != Value::Int(0))
            .map(|(key, _)| key))
    }

    /// Stores keys in one transaction. Returns for each whether it was stored, or another one was in its way.
    pub(super) async fn store(&self, keys: &[Key]) -> Result<Vec<bool>, Failure> {
        let (overwrites, now) = (self.on_conflict == OnConflict::Overwrite, Instant::now());
        let (mut commands, mut deciding) = (pipe(), Vec::new());
        commands.atomic();
        for Key { name, content, end } in keys {
            // A key that has expired since it was read does so at once.
            let ttl = end.map(|end| end.saturating_duration_since(now).as_millis().max(1) as u64);
            match content {
                Content::String(value) => {
                    deciding.push(commands.len());
                    commands.cmd("SET").arg(&name[..]).arg(&value[..]);
                    commands
                        .arg(ttl.map(|ttl| ("PX", ttl)))
                        .arg((!overwrites).then_some("NX"));
                }
                Content::Draft(draft) => {
                    commands
                        .cmd(ttl.map_or("PERSIST", |_| "PEXPIRE"))
                        .arg(&draft[..])
                        .arg(ttl);
                    deciding.push(commands.len());
                    commands.cmd(if overwrites { "RENAME" } else { "RENAMENX" });
                    commands.arg(&draft[..]).arg(&name[..]);
                    commands.cmd("UNLINK").arg(&draft[..]);
                }
            }
        }
        let replies = self.run(commands).await?;
        let is_stored =
            |at: usize| !matches!(replies.get(at), None | Some(Value::Nil | Value::Int(0)));
        Ok(deciding.into_iter().map(is_stored).collect())
    }

    /// Returns the number of keys that the server has evicted since the export began, if it tells that.
    pub(super) async fn evictions(&self) -> Option<u64> {
        let now = self.call(|redis| Ok(evicted(redis))).await.ok()??;
        now.checked_sub(self.evicted?)
    }
}
