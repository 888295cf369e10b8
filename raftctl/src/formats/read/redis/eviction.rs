//! Reads a Redis that is a cache without making it evict many keys.
//!
//! Redis counts the replies that wait to be sent against its `maxmemory`. So a request for many large values evicts keys,
//! and a scan never finds those.

use std::ops::Range;

use redis::{Connection, RedisResult, Value, pipe};

use crate::{
    formats::read::Sink,
    output::{Failure, text::counted},
    redis_server::{evicted, info},
};

/// A request to a cache ends before its replies exceed this size.
const PORTION_BYTES: u64 = 64 << 10;

/// The assumed size of the first page of a collection. No command that every user may run tells it.
const COLLECTION_BYTES: u64 = 8 << 10;

pub(super) struct Eviction {
    /// Whether the server has a limit and a policy that evicts, or does not tell.
    is_possible: bool,
    /// The number of evictions before the import, if the server tells it.
    before: Option<u64>,
}

impl Eviction {
    pub(super) fn of(redis: &mut Connection) -> Self {
        let memory = info(redis, "memory");
        let has = |name: &str, wanted: &str| memory.get(name).is_some_and(|value| value == wanted);
        Self {
            is_possible: !has("maxmemory", "0") && !has("maxmemory_policy", "noeviction"),
            before: evicted(redis),
        }
    }

    /// Returns the size that a reply should not exceed, if there is one.
    pub(super) fn max_reply_bytes(&self) -> Option<u64> {
        self.is_possible.then_some(PORTION_BYTES)
    }

    /// Splits keys of these types into the groups that one request may read.
    pub(super) fn portions(
        &self,
        redis: &mut Connection,
        keys: &[Vec<u8>],
        types: &[String],
    ) -> RedisResult<Vec<Range<usize>>> {
        let sizes = match self.is_possible {
            true => sizes(redis, keys, types)?,
            false => vec![0; keys.len()],
        };

        let (mut portions, mut start, mut bytes) = (Vec::new(), 0, 0);
        for (at, size) in sizes.into_iter().enumerate() {
            if at > start && bytes + size > PORTION_BYTES {
                portions.push(start..at);
                (start, bytes) = (at, 0);
            }
            bytes += size;
        }
        portions.push(start..keys.len());
        Ok(portions)
    }

    /// Checks that the server has evicted no key since the import began.
    pub(super) fn check(&self, redis: &mut Connection, sink: &mut Sink) -> Result<(), Failure> {
        let counts = evicted(redis).zip(self.before);
        let Some(count @ 1..) = counts.map(|(now, before)| now.saturating_sub(before)) else {
            return Ok(());
        };
        let loss = format!(
            "Redis has evicted {} while it was read, so the import may lack some; raise its maxmemory first",
            counted(count, "key")
        );
        sink.leave_behind("eviction", loss)
    }
}

/// Returns the size of the reply for each key.
fn sizes(redis: &mut Connection, keys: &[Vec<u8>], types: &[String]) -> RedisResult<Vec<u64>> {
    // A key may have changed its type, and a user may lack the right to ask.
    let mut questions = pipe();
    questions.ignore_errors();
    for (key, kind) in keys.iter().zip(types) {
        questions
            .cmd(if kind == "string" { "STRLEN" } else { "TYPE" })
            .arg(key);
    }

    let size = |reply| match reply {
        Value::Int(length) => length.unsigned_abs(),
        _ => COLLECTION_BYTES,
    };
    let replies: Vec<Value> = questions.query(redis)?;
    Ok(replies.into_iter().map(size).collect())
}
