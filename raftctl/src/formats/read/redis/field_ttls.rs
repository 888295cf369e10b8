//! Finds the fields of hashes that expire. raftnode has no TTLs for fields, so they would become permanent.

use common::types::Element;
use redis::{Connection, RedisError, RedisResult, cmd, pipe};

/// Returns whether fields can expire in this server. They can from Redis 7.4 on.
pub(super) fn are_possible(redis: &mut Connection) -> bool {
    // Without arguments, because the error for an unknown command repeats them, and must be text.
    let probe = cmd("HPTTL").exec(redis);
    !probe.is_err_and(|error| is_unknown_command(&error))
}

/// Returns the keys of the hashes in which one of these fields has a TTL.
pub(super) fn find<'a>(
    redis: &mut Connection,
    hashes: impl IntoIterator<Item = (&'a [u8], &'a [Element])>,
) -> RedisResult<Vec<Vec<u8>>> {
    let (mut keys, mut questions) = (Vec::new(), pipe());
    for (key, fields) in hashes.into_iter().filter(|(_, fields)| !fields.is_empty()) {
        let names = Vec::from_iter(fields.iter().map(|field| &field.name()[..]));
        questions
            .cmd("HPTTL")
            .arg((key, "FIELDS", names.len(), names));
        keys.push(key);
    }
    if keys.is_empty() {
        return Ok(Vec::new());
    }

    let ttls: Vec<Vec<i64>> = questions.query(redis)?;
    let hashes = keys.into_iter().zip(ttls);
    let expiring = hashes.filter(|(_, ttls)| ttls.iter().any(|ttl| *ttl >= 0));
    Ok(expiring.map(|(key, _)| key.to_vec()).collect())
}

/// Returns whether the server lacks a command. Only the text tells that, because wrong arguments have the same code.
fn is_unknown_command(error: &RedisError) -> bool {
    error.to_string().contains("unknown command")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_command_differs_from_wrong_arguments() {
        let is_unknown = |reply: &str| {
            let value = redis::parse_redis_value(reply.as_bytes());
            is_unknown_command(&value.and_then(redis::Value::extract_error).unwrap_err())
        };
        let unknown = "-ERR unknown command 'HPTTL', with args beginning with: \r\n";
        assert!(is_unknown(unknown));

        let known = "-ERR wrong number of arguments for 'hpttl' command\r\n";
        assert!(!is_unknown(known));
    }
}
