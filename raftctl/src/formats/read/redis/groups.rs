//! Reads the last id and the consumer groups of a stream from Redis.

use std::collections::HashMap;

use bytes::Bytes;
use common::{
    protocol::{Consumer, Group, GroupRow, Pending},
    types::StreamId,
};
use redis::{Connection, FromRedisValue, RedisResult, Value, cmd, from_redis_value};

use super::collection::{PAGE, unexpected};

/// An item of a reply to `XINFO` or `FUNCTION LIST`. Older servers lack some fields.
pub(super) type Fields = HashMap<String, Value>;

pub(super) fn field<T: FromRedisValue>(fields: &mut Fields, name: &str) -> Option<T> {
    from_redis_value(fields.remove(name)?).ok()
}

fn name(fields: &mut Fields) -> Bytes {
    field::<Vec<u8>>(fields, "name").unwrap_or_default().into()
}

fn id(text: &str) -> RedisResult<StreamId> {
    StreamId::parse(text).ok_or_else(|| unexpected("a group has an invalid id"))
}

/// The last id of a stream, and each of its groups, followed by its consumers and its pending items.
type Stream = (Option<StreamId>, Vec<GroupRow>);

/// Returns all of a stream but its items, unless it is gone or the user lacks the right to ask.
pub(super) fn read(redis: &mut Connection, key: &[u8]) -> RedisResult<Option<Stream>> {
    let Ok(mut stream) = cmd("XINFO").arg(("STREAM", key)).query::<Fields>(redis) else {
        return Ok(None);
    };
    let last_id = field::<String>(&mut stream, "last-generated-id");
    let last_id = last_id.and_then(|text| StreamId::parse(&text));

    let mut rows = Vec::new();
    if field::<u64>(&mut stream, "groups") > Some(0) {
        let groups: Vec<Fields> = cmd("XINFO").arg(("GROUPS", key)).query(redis)?;
        for fields in groups {
            rows.extend(read_group(redis, key, fields)?);
        }
    }
    Ok(Some((last_id, rows)))
}

/// Consumers may be at work. A position is read before the pending items, so an item is rather delivered again than lost.
fn read_group(
    redis: &mut Connection,
    key: &[u8],
    mut fields: Fields,
) -> RedisResult<Vec<GroupRow>> {
    let group = name(&mut fields);
    let position: String = field(&mut fields, "last-delivered-id").unwrap_or_default();
    let mut rows = vec![GroupRow::Group(Group {
        name: group.clone(),
        last_delivered: id(&position)?,
        lag: field(&mut fields, "lag"),
        ..Group::default()
    })];

    let names = (key, &group[..]);
    let consumers: Vec<Fields> = cmd("XINFO").arg(("CONSUMERS", names)).query(redis)?;
    for mut fields in consumers {
        rows.push(GroupRow::Consumer(Consumer {
            group: group.clone(),
            name: name(&mut fields),
            pending: 0,
            idle: field(&mut fields, "idle").unwrap_or(0),
            inactive: field::<i64>(&mut fields, "inactive").and_then(|ms| ms.try_into().ok()),
        }));
    }

    // Read the pending items in pages. An empty page leaves `next` unset, which ends the loop.
    let mut next = Some(StreamId::MIN);
    while let Some(first) = next.take() {
        let range = (first.to_string(), "+", PAGE);
        let replies: Vec<Value> = cmd("XPENDING").arg((names, range)).query(redis)?;
        for reply in replies {
            let (text, consumer, idle, deliveries): (String, Vec<u8>, _, _) =
                from_redis_value(reply)?;
            let id = id(&text)?;
            rows.push(GroupRow::Pending(Pending {
                group: group.clone(),
                id,
                consumer: consumer.into(),
                idle,
                deliveries,
            }));
            next = id.next();
        }
    }

    Ok(rows)
}
