//! The Redis that an export writes to.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bytes::Bytes;
use common::types::Entry;
use redis::{Cmd, Connection, Pipeline, RedisError, RedisResult, Value, cmd, pipe};

use super::OnConflict;
use crate::{
    formats::read::excerpt,
    operations::{export::refuse, transfer::place::conflict},
    output::{Exit, Failure},
    redis_server::{Info, Server},
};

/// Redis deletes a key at once if its TTL passes within `PEXPIRE`. The rename of a draft would then fail.
const MIN_DRAFT_TTL_MS: u64 = 100;

/// A key that is ready to be stored.
pub(super) struct Key {
    pub(super) name: Bytes,
    pub(super) content: Content,
    /// When it expires.
    pub(super) end: Option<Instant>,
}

pub(super) enum Content {
    String(Bytes),
    /// The name of a draft that does not exist yet, and the command that gives it all elements.
    Short {
        draft: Bytes,
        fill: Cmd,
    },
    /// The name of a draft that has got all elements, the command that counts them, and the right count.
    Draft {
        draft: Bytes,
        counter: &'static str,
        count: u64,
    },
}

impl Key {
    /// Returns the name of its draft, if Redis has that already.
    pub(super) fn draft(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Draft { draft, .. } => Some(draft),
            Content::String(_) | Content::Short { .. } => None,
        }
    }
}

pub(super) struct Target {
    server: Arc<Server>,
    /// Only one thread uses it at a time. It is dropped after a request without a reply, which may still arrive.
    redis: Arc<Mutex<Option<Connection>>>,
    pub(super) on_conflict: OnConflict,
    /// Whether a key may lose its lease.
    is_inexact: bool,
    pub(super) has_keys: bool,
    /// Whether a consumer group knows how many items it has read, as from Redis 7 on.
    pub(super) counts_reads: bool,
    /// The number of evictions before the export, if the server tells it.
    evicted: Option<u64>,
}

/// Returns the error for a key that Redis already has.
pub(super) fn exists(key: &[u8]) -> Failure {
    conflict(format!("key {} exists in Redis", excerpt(key)))
}

/// Returns the error for a key that Redis has evicted, before or after it was complete.
pub(super) fn no_room(key: &[u8]) -> Failure {
    let message = format!("Redis has evicted key {}", excerpt(key));
    Failure::new(Exit::LIMIT, "incomplete", message).with_hint("raise its maxmemory")
}

/// Returns the number of keys that the server has evicted since its start, if it tells that.
fn evicted(redis: &mut Connection) -> Option<u64> {
    Info::read(redis, "stats").number("evicted_keys")
}

impl Target {
    /// Connects to a server.
    ///
    /// # Errors
    /// If it cannot be reached, or is a replica or a node of a cluster.
    pub(super) async fn open(
        server: Server,
        on_conflict: OnConflict,
        is_inexact: bool,
    ) -> Result<Self, Failure> {
        let open = move || {
            let failure = |error| server.failure(&format!("use {}", server.name), &error);
            let mut redis = server.connect().map_err(failure)?;
            let keys: u64 = cmd("DBSIZE").query(&mut redis).map_err(failure)?;

            // If Redis refused only the start of a transaction, it would run the commands in it one by one.
            cmd("MULTI").exec(&mut redis).map_err(failure)?;
            cmd("EXEC").exec(&mut redis).map_err(failure)?;

            let hello = Info::hello(&mut redis);
            if hello.is("mode", "cluster") {
                return Err(Failure::usage(
                    format!("{} is one node of a Redis Cluster", server.name),
                    "export to a single Redis, and move its keys with `redis-cli --cluster import`",
                ));
            }
            if hello.is("role", "replica") {
                return Err(Failure::usage(
                    format!(
                        "{} is a replica, which loses its own keys at its next sync",
                        server.name
                    ),
                    "export to its primary",
                ));
            }

            let major = |version: &str| version.split('.').next()?.parse::<u32>().ok();
            Ok(Self {
                evicted: evicted(&mut redis),
                redis: Arc::new(Mutex::new(Some(redis))),
                has_keys: keys > 0,
                counts_reads: hello.get("version").and_then(major) >= Some(7),
                server: Arc::new(server),
                on_conflict,
                is_inexact,
            })
        };
        common::task::blocking(open).await?
    }

    /// Fails for a key that Redis cannot hold.
    pub(super) fn check_fit(&self, entry: &Entry) -> Result<(), Failure> {
        let reason = if entry.bloom.is_some() {
            "Redis cannot take a Bloom filter of raftnode"
        } else if entry.lease.is_some() && !self.is_inexact {
            "Redis has no leases; --inexact gives the key a TTL that nothing renews"
        } else {
            return Ok(());
        };
        Err(refuse(&format!("key {}: {reason}", excerpt(&entry.key))))
    }

    async fn call<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut Connection) -> RedisResult<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let (slot, server) = (Arc::clone(&self.redis), Arc::clone(&self.server));
        let call = move || {
            let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
            let mut redis = slot.take().map_or_else(|| server.connect(), Ok)?;

            let reply = request(&mut redis);
            if !reply.as_ref().is_err_and(RedisError::is_io_error) {
                *slot = Some(redis);
            }
            reply
        };

        common::task::blocking(call).await?.map_err(|error| {
            let hint = match error.is_io_error() {
                true => "Redis has not replied, so it may have further keys; check that it runs",
                false => "Redis must be a primary with room for the keys, and let this user write",
            };
            let action = format!("write to {}", self.server.name);
            self.server.failure(&action, &error).with_hint(hint)
        })
    }

    /// Returns whether the last request has got a reply.
    fn has_replied(&self) -> bool {
        let slot = self.redis.lock().unwrap_or_else(PoisonError::into_inner);
        slot.is_some()
    }

    /// Sends commands, and returns their replies.
    pub(super) async fn run(&self, commands: Pipeline) -> Result<Vec<Value>, Failure> {
        match commands.is_empty() {
            true => Ok(Vec::new()),
            false => self.call(move |redis| commands.query(redis)).await,
        }
    }

    /// Returns for each key whether Redis has it.
    pub(super) async fn has(
        &self,
        keys: impl Iterator<Item = &Bytes>,
    ) -> Result<Vec<bool>, Failure> {
        let mut questions = pipe();
        for key in keys {
            questions.cmd("EXISTS").arg(&key[..]);
        }

        let replies = self.run(questions).await?;
        let is_found = |reply: &Value| *reply != Value::Int(0);
        Ok(replies.iter().map(is_found).collect())
    }

    pub(super) async fn remove(&self, keys: &[Bytes]) -> Result<(), Failure> {
        let mut commands = pipe();
        for key in keys {
            commands.cmd("UNLINK").arg(&key[..]);
        }
        self.run(commands).await.map(drop)
    }

    /// Stores keys in one transaction. A key that has a [draft](Key::draft) must be the only one.
    ///
    /// Returns for each key whether it was stored. It is not if another key is in its way.
    pub(super) async fn store(&self, keys: &[Key]) -> Result<Vec<bool>, Failure> {
        let [Key { name, content, .. }] = keys else {
            return self.commit(keys).await;
        };
        let Content::Draft {
            draft,
            counter,
            count,
        } = content
        else {
            return self.commit(keys).await;
        };

        // Nothing adds to the draft any more. So after this count, it is either whole or gone.
        let mut question = pipe();
        question.cmd(counter).arg(&draft[..]);
        if self.run(question).await? != [Value::Int(count.cast_signed())] {
            return Err(no_room(name));
        }

        // The rename of a draft that is gone fails. Any other refusal leaves the draft.
        // Without a reply, the draft may be gone because the rename has worked.
        let stored = self.commit(keys).await;
        if stored.is_err() && self.has_replied() {
            let found = self.has([draft].into_iter()).await;
            if found.is_ok_and(|found| found == [false]) {
                return Err(no_room(name));
            }
        }
        stored
    }

    async fn commit(&self, keys: &[Key]) -> Result<Vec<bool>, Failure> {
        let (overwrites, now) = (self.on_conflict == OnConflict::Overwrite, Instant::now());
        let (mut commands, mut deciding) = (pipe(), Vec::new());
        commands.atomic();

        for Key { name, content, end } in keys {
            // A key that has expired since it was read does so at once.
            let ttl = end.map(|end| end.saturating_duration_since(now).as_millis().max(1) as u64);

            let draft = match content {
                Content::String(value) => {
                    deciding.push(commands.len());
                    commands.cmd("SET").arg(&name[..]).arg(&value[..]);
                    commands
                        .arg(ttl.map(|ttl| ("PX", ttl)))
                        .arg((!overwrites).then_some("NX"));
                    continue;
                }
                Content::Short { draft, fill } => {
                    commands.add_command(fill.clone());
                    &draft[..]
                }
                Content::Draft { draft, .. } => {
                    commands.cmd("PERSIST").arg(&draft[..]);
                    &draft[..]
                }
            };

            if let Some(ttl) = ttl {
                commands
                    .cmd("PEXPIRE")
                    .arg((draft, ttl.max(MIN_DRAFT_TTL_MS)));
            }
            deciding.push(commands.len());
            match overwrites {
                true => commands.cmd("RENAME").arg((draft, &name[..])),
                false => commands
                    .cmd("RENAMENX")
                    .arg((draft, &name[..]))
                    .cmd("UNLINK")
                    .arg(draft),
            };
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
