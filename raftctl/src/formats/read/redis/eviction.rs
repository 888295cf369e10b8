//! Reads a Redis that is a cache without making it evict many keys.
//!
//! Redis counts the replies that wait to be sent against its `maxmemory`. So a request for many large values evicts keys,
//! and a scan never finds those.

use std::ops::Range;

use redis::{Connection, RedisResult, Value, pipe};

use crate::redis_server::Info;

/// A request to a cache ends before its replies exceed this size.
const PORTION_BYTES: u64 = 64 << 10;

/// The assumed size of the first page of a collection. No command that every user may run tells it.
const COLLECTION_BYTES: u64 = 8 << 10;

/// Returns the size that a reply should not exceed. There is none if the server says that it never evicts.
pub(super) fn max_reply_bytes(info: &Info) -> Option<u64> {
    let is_cache = !info.is("maxmemory", "0") && !info.is("maxmemory_policy", "noeviction");
    is_cache.then_some(PORTION_BYTES)
}

/// Splits keys of these types into the groups that one request may read.
pub(super) fn portions(
    redis: &mut Connection,
    keys: &[Vec<u8>],
    types: &[String],
    max_bytes: Option<u64>,
) -> RedisResult<Vec<Range<usize>>> {
    let (mut portions, mut start, mut bytes) = (Vec::new(), 0, 0);
    if let Some(max_bytes) = max_bytes.filter(|_| !keys.is_empty()) {
        for (at, size) in sizes(redis, keys, types)?.into_iter().enumerate() {
            if at > start && bytes + size > max_bytes {
                portions.push(start..at);
                (start, bytes) = (at, 0);
            }
            bytes += size;
        }
    }
    portions.extend(Some(start..keys.len()).filter(|last| !last.is_empty()));
    Ok(portions)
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
