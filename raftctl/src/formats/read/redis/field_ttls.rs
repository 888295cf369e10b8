//! Finds the fields of hashes that expire. raftnode has no TTLs for fields, so they become permanent.

use common::types::Element;
use redis::{Connection, RedisError, RedisResult, cmd, pipe};

use crate::formats::read::{Sink, excerpt};

pub(super) struct FieldTtls {
    /// Whether the server does not answer the question. Redis does from version 7.4 on.
    is_refused: bool,
}

impl FieldTtls {
    pub(super) fn new(redis: &mut Connection) -> Self {
        // Without arguments, because the error for an unknown command repeats them, and must be text.
        let probe = cmd("HPTTL").exec(redis);
        Self {
            is_refused: probe.is_err_and(|error| is_unknown_command(&error)),
        }
    }

    /// Warns of each hash in which one of these fields has a TTL.
    pub(super) fn check<'a>(
        &mut self,
        redis: &mut Connection,
        hashes: impl IntoIterator<Item = (&'a [u8], &'a [Element])>,
        sink: &mut Sink,
    ) -> RedisResult<()> {
        let (mut keys, mut questions) = (Vec::new(), pipe());
        let hashes = hashes.into_iter().filter(|(_, fields)| !fields.is_empty());
        for (key, fields) in hashes.take_while(|_| !self.is_refused) {
            let names = Vec::from_iter(fields.iter().map(|it| &it.name()[..]));
            questions
                .cmd("HPTTL")
                .arg(key)
                .arg("FIELDS")
                .arg(names.len())
                .arg(names);
            keys.push(key);
        }
        if keys.is_empty() {
            return Ok(());
        }
        let ttls: Vec<Vec<i64>> = match questions.query(redis) {
            Err(error) if !error.is_unrecoverable_error() => {
                self.is_refused = true;

                let text =
                    "fields of hashes lose any TTLs, and HPTTL has failed to tell which have one";
                sink.warn(text.to_owned());
                return Ok(());
            }
            ttls => ttls?,
        };
        for (key, _) in keys
            .iter()
            .zip(ttls)
            .filter(|(_, ttls)| ttls.iter().any(|ttl| *ttl >= 0))
        {
            let text = format!(
                "fields of hash {} lose their TTLs, and never expire; delete them, or give the key a TTL",
                excerpt(key)
            );
            sink.warn_of("field TTL", text);
        }
        Ok(())
    }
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
